//! Decides when a new primary's agent fences the primary before it.
//!
//! The former primary's own agent may be dead. A client that is connected there would then stay for
//! ever, and where writes need no replica, it would go on writing. The leader does not count on
//! this fence, because the instance may be out of reach. So the greater danger is a late fence that
//! hits an instance which has become primary again.
//!
//! # Invariants
//!
//! 1. A fence directly follows a look on the claimed connection for steps. An agent must claim that
//!    connection before it promotes its instance, which ends ours. So the look is still true when
//!    the fence takes effect.
//! 2. An instance is left alone for good once it has moved on to another epoch, or takes writes
//!    after it was seen not to.
//! 3. The claim disturbs an agent that is at work there. So it follows a look without a claim, and
//!    an agent that may be fencing gets some time first.
//! 4. An attempt that fails is repeated, and a fence that was begun is completed. Only an answer of
//!    the former primary, or a refused connection, shows that nothing is left to do.
//! 5. The deposal ends when the successor loses its role, its process or any of its data, because
//!    the former primary may then get the role back.

use tenure_core::failover::Presence;
use tenure_core::failover::store::{Aspect, Goal, Observation, StoreRequest};
use tenure_core::values::{Endpoint, Millis, Moment};

/// How long the former primary's own agent gets to complete its fence.
const OWN_AGENT_WITHIN: Millis = Millis(2_000);
/// The pause after a failed attempt doubles from the first to the longest.
const FIRST_PAUSE: Millis = Millis(250);
const LONGEST_PAUSE: Millis = Millis(2_000);

/// What a look at the former primary has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FormerState {
    /// It takes writes in the epoch that has ended.
    Writable,
    /// Its own agent is connected, and two fences at once would end each other's commands. A store
    /// whose fence is a single command never needs this. It counts only at the first look, and as
    /// [`Self::Writable`] at any other.
    Attended,
    /// It holds its writers back, as in a switchover. Without its agent they would wait for ever.
    Paused,
    /// It refuses writes, and is still in the epoch that has ended.
    Fenced,
    /// It has another history, or has reached the successor's epoch.
    MovedOn,
    /// Its port refuses connections.
    Gone,
}

/// Which look of an attempt this is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeposalLook {
    /// On a connection that disturbs nobody.
    First,
    /// The same, after the former primary's own agent has had its time.
    AfterWait,
    /// On the connection for steps, which the driver claims for this.
    Claimed,
}

/// What the driver must do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeposalAction {
    /// Read the former primary, and pass the result to [`Deposal::saw`].
    Look(DeposalLook),
    /// Do nothing until then, and ask again.
    Wait(Moment),
    /// Fence it and disconnect its clients, on the claimed connection. Then call
    /// [`Deposal::fenced`].
    Fence,
    /// The attempt has failed. From this moment on, [`Deposal::retry`] begins another.
    Retry(Moment),
    /// Nothing is left to do.
    Done,
}

/// The fence of one former primary by its successor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deposal {
    former: Endpoint,
    /// The successor's [`Observation::run`] at its promotion.
    own_run: u64,
    action: DeposalAction,
    /// Whether the former primary was ever seen to take no writes.
    was_closed: bool,
    /// Whether a fence was sent. It may have stopped the writes and left the clients connected.
    was_fence_begun: bool,
    pause: Millis,
}

impl Deposal {
    /// Begins at the promotion of an instance that has followed `former`. `own_run` is the
    /// [`Observation::run`] of the promoted data.
    #[must_use]
    pub fn new(former: Endpoint, own_run: u64) -> Self {
        Self {
            former,
            own_run,
            action: DeposalAction::Look(DeposalLook::First),
            was_closed: false,
            was_fence_begun: false,
            pause: FIRST_PAUSE,
        }
    }

    /// The address of the former primary.
    #[must_use]
    pub fn former(&self) -> &Endpoint {
        &self.former
    }

    /// What the driver must do at this moment.
    #[must_use]
    pub fn next(&self, now: Moment) -> DeposalAction {
        if matches!(self.action, DeposalAction::Wait(until) if now >= until) {
            return DeposalAction::Look(DeposalLook::AfterWait);
        }
        self.action
    }

    /// Takes the result of the look that [`Self::next`] has asked for.
    pub fn saw(&mut self, state: FormerState, now: Moment) {
        use FormerState::{Attended, Fenced, Gone, MovedOn, Paused, Writable};
        let DeposalAction::Look(look) = self.next(now) else {
            return;
        };
        self.action = match (state, look) {
            (Attended | Paused, DeposalLook::First) => {
                DeposalAction::Wait(now.after(OWN_AGENT_WITHIN))
            }
            (Gone | MovedOn, _) => DeposalAction::Done,
            (Writable | Attended, _) if self.was_closed => DeposalAction::Done,
            (Fenced, _) if !self.was_fence_begun => DeposalAction::Done,
            (_, DeposalLook::First | DeposalLook::AfterWait) => {
                DeposalAction::Look(DeposalLook::Claimed)
            }
            (_, DeposalLook::Claimed) => DeposalAction::Fence,
        };
        self.was_closed |= matches!(state, Paused | Fenced);
        self.was_fence_begun |= self.action == DeposalAction::Fence;
    }

    /// Notes that the fence has succeeded.
    pub fn fenced(&mut self) {
        self.action = DeposalAction::Done;
    }

    /// Notes that a look or the fence has failed.
    pub fn failed(&mut self, now: Moment) {
        self.action = DeposalAction::Retry(now.after(self.pause));
        self.pause = Millis(self.pause.0 * 2).min(LONGEST_PAUSE);
    }

    /// Whether the latest attempt has failed, and the pause after it is over.
    #[must_use]
    pub fn is_retry_due(&self, now: Moment) -> bool {
        matches!(self.action, DeposalAction::Retry(from) if now >= from)
    }

    /// Begins another attempt if one is due. Call this only as a repair, so that the successor has
    /// just answered. One that is silent may have been replaced.
    pub fn retry(&mut self, now: Moment) {
        if self.is_retry_due(now) {
            self.action = DeposalAction::Look(DeposalLook::First);
        }
    }

    /// Whether this request to the successor ends any deposal.
    #[must_use]
    pub fn is_ended_by_request(request: &StoreRequest) -> bool {
        match request {
            StoreRequest::Fence(_)
            | StoreRequest::Rebuild(_)
            | StoreRequest::Restart
            | StoreRequest::Verify => true,
            StoreRequest::Reach { goal, aspect } => {
                *aspect == Aspect::Role && !matches!(goal, Goal::Primary(_))
            }
            StoreRequest::Probe(_) => false,
        }
    }

    /// Whether this observation of the successor ends the deposal.
    #[must_use]
    pub fn is_ended_by_observation(&self, seen: &Observation) -> bool {
        seen.presence == Presence::Exited || ![0, self.own_run].contains(&seen.run)
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::failover::store::{Acks, FenceKind, PrimaryGoal, ReplicaKind};
    use tenure_core::values::Epoch;

    use super::FormerState::{Attended, Fenced, Gone, MovedOn, Paused, Writable};
    use super::*;

    /// The answer to one look or fence. None is a failure, and a fence takes any state for success.
    type Answer = Option<FormerState>;

    fn deposal() -> Deposal {
        Deposal::new(Endpoint::new("old:1").unwrap(), 7)
    }

    /// Every action of a deposal that gets these answers, with the answer to it.
    fn history(answers: &[Answer]) -> Vec<(DeposalAction, Answer)> {
        let (mut deposal, mut now) = (deposal(), Moment(0));
        let mut answers = answers.iter().copied();
        let mut history = Vec::new();
        loop {
            let action = deposal.next(now);
            let mut answer = None;
            match action {
                DeposalAction::Done => return [history, vec![(action, None)]].concat(),
                DeposalAction::Wait(until) => now = until,
                DeposalAction::Retry(from) => {
                    now = from;
                    deposal.retry(now);
                }
                DeposalAction::Look(_) | DeposalAction::Fence => {
                    let Some(next) = answers.next() else {
                        return history;
                    };
                    answer = next;
                    match answer {
                        None => deposal.failed(now),
                        Some(_) if action == DeposalAction::Fence => deposal.fenced(),
                        Some(state) => deposal.saw(state, now),
                    }
                }
            }
            history.push((action, answer));
        }
    }

    fn in_words(answers: &[Answer]) -> String {
        let word = |(action, _)| match action {
            DeposalAction::Look(DeposalLook::Claimed) => "claim",
            DeposalAction::Look(_) => "look",
            DeposalAction::Wait(_) => "wait",
            DeposalAction::Fence => "fence",
            DeposalAction::Retry(_) => "retry",
            DeposalAction::Done => "done",
        };
        Vec::from_iter(history(answers).into_iter().map(word)).join(" ")
    }

    #[test]
    #[rustfmt::skip]
    fn each_state_of_a_former_primary_has_its_course() {
        let [writable, attended, paused, fenced] = [Writable, Attended, Paused, Fenced].map(Some);
        let table: [(&[Answer], &str); 11] = [
            (&[Some(Gone)], "look done"),
            (&[fenced], "look done"),
            (&[writable, writable, fenced], "look claim fence done"),
            (&[writable, Some(MovedOn)], "look claim done"),
            (&[attended, fenced], "look wait look done"),
            (&[attended, writable, writable, fenced], "look wait look claim fence done"),
            (&[paused, paused, paused, fenced], "look wait look claim fence done"),
            // It has got its role back, which a failed attempt must not hide.
            (&[paused, writable], "look wait look done"),
            (&[paused, None, writable], "look wait look retry look done"),
            (&[None, writable, writable, fenced], "look retry look claim fence done"),
            // Half a fence has left the clients connected.
            (&[writable, writable, None, fenced, fenced, fenced], "look claim fence retry look claim fence done"),
        ];
        for (answers, course) in table {
            assert_eq!(in_words(answers), course, "{answers:?}");
        }
    }

    fn check_invariants(history: &[(DeposalAction, Answer)]) {
        let (mut was_closed, mut has_role_back) = (false, false);
        for pair in history.windows(2) {
            let [(action, answer), (next, _)] = [pair[0], pair[1]];
            let is_look = matches!(action, DeposalAction::Look(_));
            let state = answer.filter(|_| is_look);
            has_role_back |= state == Some(MovedOn) || (was_closed && state == Some(Writable));
            was_closed |= matches!(state, Some(Paused | Fenced));
            let holds = match next {
                DeposalAction::Done => answer.is_some(),
                _ if has_role_back => false,
                DeposalAction::Fence => {
                    action == DeposalAction::Look(DeposalLook::Claimed) && answer.is_some()
                }
                DeposalAction::Look(DeposalLook::Claimed) => {
                    action == DeposalAction::Look(DeposalLook::AfterWait)
                        || matches!(state, Some(Writable | Fenced))
                }
                DeposalAction::Look(_) | DeposalAction::Wait(_) | DeposalAction::Retry(_) => true,
            };
            assert!(holds, "{next:?} in {history:?}");
        }
    }

    #[test]
    fn no_sequence_of_six_answers_breaks_an_invariant() {
        let states = [Writable, Attended, Paused, Fenced, MovedOn, Gone];
        for number in 0..7_usize.pow(6) {
            let answer = |place| states.get(number / 7_usize.pow(place) % 7).copied();
            check_invariants(&history(&[0, 1, 2, 3, 4, 5].map(answer)));
        }
    }

    #[test]
    fn the_pause_between_attempts_doubles_up_to_two_seconds() {
        let (mut deposal, mut now) = (deposal(), Moment(0));
        for pause in [250, 500, 1_000, 2_000, 2_000] {
            deposal.failed(now);
            deposal.retry(now.after(Millis(pause - 1)));
            now = now.after(Millis(pause));
            assert!(deposal.is_retry_due(now), "{pause}");
            deposal.retry(now);
            assert_eq!(deposal.next(now), DeposalAction::Look(DeposalLook::First));
        }
    }

    #[test]
    fn a_deposal_ends_with_the_role_of_the_successor() {
        let other = Endpoint::new("other:1").unwrap();
        let reach = |goal, aspect| StoreRequest::Reach { goal, aspect };
        let primary = Goal::Primary(PrimaryGoal {
            epoch: Epoch(2),
            acks: Acks::RefuseWrites,
            members: Default::default(),
            pause: None,
        });
        let replica = Goal::Replica {
            epoch: Epoch(3),
            primary: other.clone(),
            kind: ReplicaKind::Member,
        };
        let table = [
            (StoreRequest::Fence(FenceKind::Switchover), true),
            (reach(replica, Aspect::Role), true),
            (reach(Goal::Idle, Aspect::Role), true),
            (reach(Goal::Idle, Aspect::Position), false),
            (reach(primary, Aspect::Role), false),
            (StoreRequest::Probe(other), false),
        ];
        for (request, ends) in table {
            assert_eq!(Deposal::is_ended_by_request(&request), ends, "{request:?}");
        }
    }

    #[test]
    fn a_deposal_ends_with_the_process_or_the_data_of_the_successor() {
        let table = [
            (Presence::Running, 7, false),
            (Presence::Unknown, 0, false),
            (Presence::Exited, 0, true),
            (Presence::Running, 8, true),
        ];
        for (presence, run, ends) in table {
            let seen = Observation {
                presence,
                run,
                ..Observation::nothing()
            };
            assert_eq!(deposal().is_ended_by_observation(&seen), ends, "{seen:?}");
        }
    }
}
