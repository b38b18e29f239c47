//! The task that owns the controller.
//!
//! A leader with an old state could grant a lease to a second primary. So the driver tells the
//! controller about a change of leadership before anything else. The controller leads only once the
//! state has everything that earlier leaders committed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tenure_core::failover::controller::OperatorRequest;
use tenure_core::failover::controller::{Controller, ControllerInput, ControllerOutput, Moved};
use tenure_core::failover::decision::{Blocker, Notice};
use tenure_core::records::Cause;
use tenure_core::records::Phase;
use tenure_core::state::{Command, Outcome, State};
use tenure_core::values::{Epoch, Moment, Timestamp};
use tenure_proto::v1;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio::{sync::mpsc, task::unconstrained};
use tracing::Span;

use super::{Answer, ControlError, Request};
use crate::clock::{self, Clock};
use crate::consensus::{Consensus, LeaderStatus};
use crate::hub::HeartbeatHub;
use crate::spans;

/// Longest interval between two ticks of the controller.
const TICK: Duration = Duration::from_millis(20);
/// Shortest interval between two ticks.
const TICK_MIN: Duration = Duration::from_millis(1);
/// Shortest interval between two `Applied` inputs: commands can change the state all the time.
const APPLIED_MIN: Duration = Duration::from_millis(2);
/// How long the state may take to catch up before the quorum is asked again.
const FOLLOW_WITHIN: Duration = Duration::from_secs(1);

/// Results of the work that the driver waits for.
enum TaskResult {
    /// The state has everything that earlier leaders committed.
    Settled { term: u64 },
    /// The term ended before the state had caught up.
    Deposed,
    /// The outcome of a proposal.
    Outcome {
        term: u64,
        proposal: u64,
        outcome: Option<Outcome>,
    },
}

/// Whether the state has changed since the last `Applied` input, and the time of that input.
struct Applied {
    pending: bool,
    reported: Instant,
}

const CONTROLLER: &str = "controller";

/// An operator's request that the controller has not answered yet.
struct OpenAsk {
    /// The service whose primary the request would move.
    moves: Option<tenure_core::values::ServiceName>,
    actor: tenure_core::values::Note,
    answer: Answer<Result<Moved, Blocker>>,
}

pub(super) struct ControlDriver {
    consensus: Consensus,
    hub: Arc<HeartbeatHub>,
    controller: Controller,
    clock: Clock,
    /// The last inputs to the controller: leadership and voters in `leads`, the quorum's
    /// acknowledgement in `quorum`.
    leads: Option<LeaderStatus>,
    quorum: Moment,
    /// `settling` is the latest term for which a `settle` task was started, `settled` the latest
    /// for which one succeeded.
    settling: u64,
    settled: u64,
    asks: BTreeMap<u64, OpenAsk>,
    next_ask: u64,
    ticked: Instant,
    applied: Applied,
    out: Vec<ControllerOutput>,
    /// The work that the driver waits for. Spawned tasks would deliver their results one by one.
    /// In a mass failover, each result would then cause its own round of grants.
    pending: FuturesUnordered<BoxFuture<'static, TaskResult>>,
}

impl ControlDriver {
    pub(super) fn new(
        consensus: Consensus,
        hub: Arc<HeartbeatHub>,
        controller: Controller,
    ) -> ControlDriver {
        ControlDriver {
            consensus,
            hub,
            controller,
            clock: Clock::new(),
            leads: None,
            quorum: Moment(0),
            settling: 0,
            settled: 0,
            asks: BTreeMap::new(),
            next_ask: 0,
            ticked: Instant::now(),
            applied: Applied {
                pending: false,
                reported: Instant::now(),
            },
            out: Vec::new(),
            pending: FuturesUnordered::new(),
        }
    }

    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        let (consensus, hub) = (self.consensus.clone(), self.hub.clone());
        let mut closed = std::pin::pin!(consensus.closed());
        let mut leadership = consensus.leadership();
        let mut transfers = consensus.transfers();
        let mut progress = consensus.reader().progress();
        loop {
            let leads = self.leads.is_some();
            let wake = self.wake();
            let (mut returned, mut asked) = (None, None);
            tokio::select! {
                () = &mut closed => break,
                Ok(()) = leadership.changed() => {}
                Ok(()) = transfers.changed() => {}
                Some(one) = self.pending.next() => returned = Some(one),
                Some(one) = requests.recv() => asked = Some(one),
                true = hub.heard.ready(), if leads => {}
                Ok(()) = progress.changed(), if leads && !self.applied.pending => {
                    self.applied.pending = true;
                }
                () = sleep_until(wake) => {}
            }
            let mut outcomes = Vec::new();
            while let Some(one) = returned {
                outcomes.extend(self.take_result(one));
                returned = unconstrained(self.pending.next()).now_or_never().flatten();
            }
            self.feed_all(outcomes);
            // Copy the value first. Holding the watch borrow across `check_leadership` deadlocks
            // with a leadership transfer.
            let upto = *transfers.borrow_and_update();
            self.check_leadership(upto);
            self.feed_waiting();
            while let Some(one) = asked {
                self.request(one);
                asked = requests.try_recv().ok();
            }
        }
        self.stop_leading();
        consensus.stopped_granting(u64::MAX);
    }

    /// When to wake up if no event arrives.
    fn wake(&self) -> Instant {
        let latest = self.ticked + TICK;
        if self.leads.is_none() {
            return latest.max(Instant::now() + TICK);
        }
        let now = clock::now();
        let wait = self.controller.next_tick(now).0.saturating_sub(now.0);
        let tick = Instant::now() + Duration::from_micros(wait);
        let tick = tick.clamp(self.ticked + TICK_MIN, latest);
        if self.applied.pending {
            tick.min(self.applied.reported + APPLIED_MIN)
        } else {
            tick
        }
    }

    /// Compares this server's leadership with what the controller knows, and tells the controller
    /// of changes.
    fn check_leadership(&mut self, ceded: u64) {
        let lead = self.consensus.leader_status();
        let known = self.leads.as_ref().map(|known| known.term);
        if known.is_some() && known != lead.as_ref().map(|lead| lead.term) {
            self.stop_leading();
        }
        // Earlier grants are on their way. The controller grants nothing more in a ceded term, so
        // the transfer may go on.
        self.consensus.stopped_granting(ceded);
        let Some(lead) = lead else { return };
        if self.leads.is_some() {
            self.feed_quorum(lead);
        } else if self.settled == lead.term {
            self.begin_leading(lead);
        } else if self.settling != lead.term {
            self.settling = lead.term;
            let settle = settle(self.consensus.clone(), lead.term);
            self.pending.push(settle.boxed());
        }
    }

    fn begin_leading(&mut self, lead: LeaderStatus) {
        self.hub.heard.open();
        self.quorum = Moment(0);
        self.ticked = Instant::now();
        self.leads = Some(LeaderStatus {
            quorum: None,
            voters: Default::default(),
            ..lead
        });
        self.feed(ControllerInput::Lead { term: lead.term });
        if let Some(since) = lead.leaderless_since.and_then(|at| self.clock.moment(at)) {
            self.feed(ControllerInput::LeaderlessSince(since));
        }
        self.feed_quorum(lead);
    }

    fn stop_leading(&mut self) {
        if self.leads.take().is_none() {
            return;
        }
        self.hub.heard.close();
        for OpenAsk { answer, .. } in std::mem::take(&mut self.asks).into_values() {
            // The caller may have gone away.
            let _gone = answer.send(Err(ControlError::LostLead));
        }
        self.feed(ControllerInput::Follow);
    }

    fn feed_quorum(&mut self, lead: LeaderStatus) {
        let Some(known) = &mut self.leads else { return };
        if known.voters != lead.voters {
            known.voters.clone_from(&lead.voters);
            self.feed(ControllerInput::Voters(lead.voters));
        }
        let quorum = lead.quorum.and_then(|at| self.clock.moment(at));
        if let Some(quorum) = quorum.filter(|quorum| *quorum > self.quorum) {
            self.quorum = quorum;
            self.feed(ControllerInput::Quorum(quorum));
        }
    }

    /// Feeds the controller with heartbeats, changes of the state, and ticks.
    fn feed_waiting(&mut self) {
        if self.leads.is_none() {
            return;
        }
        if self.applied.pending && self.applied.reported.elapsed() >= APPLIED_MIN {
            self.applied.pending = false;
            self.applied.reported = Instant::now();
            self.feed(ControllerInput::Applied);
        }
        for input in self.hub.heard.take().into_values() {
            self.feed(input);
        }
        let now = clock::now();
        let due = self.controller.next_tick(now) <= now && self.ticked.elapsed() >= TICK_MIN;
        if due || self.ticked.elapsed() >= TICK {
            self.ticked = Instant::now();
            self.feed(ControllerInput::RelayAlive(self.consensus.id()));
            self.feed(ControllerInput::Tick);
        }
    }

    fn take_result(&mut self, returned: TaskResult) -> Option<ControllerInput> {
        match returned {
            TaskResult::Settled { term } => self.settled = self.settled.max(term),
            TaskResult::Deposed => {}
            TaskResult::Outcome {
                term,
                proposal,
                outcome,
            } => {
                // The controller remembers nothing of earlier terms, so it does not need their
                // outcomes.
                if self.leads.as_ref().is_some_and(|lead| lead.term == term) {
                    return Some(ControllerInput::Outcome { proposal, outcome });
                }
            }
        }
        None
    }

    fn request(&mut self, request: Request) {
        match request {
            Request::Ask {
                request,
                actor,
                answer,
            } => {
                if self.leads.is_none() {
                    let _gone = answer.send(Err(ControlError::NotLeading));
                    return;
                }
                self.next_ask += 1;
                let ask = self.next_ask;
                let moves = matches!(
                    request,
                    OperatorRequest::Switchover { .. }
                        | OperatorRequest::Failover { .. }
                        | OperatorRequest::Reseed { .. }
                );
                let moves = moves.then(|| request.service().clone());
                self.asks.insert(
                    ask,
                    OpenAsk {
                        moves,
                        actor,
                        answer,
                    },
                );
                self.feed(ControllerInput::Ask { ask, request });
                self.asks.retain(|_, open| !open.answer.is_closed());
            }
            Request::Query(query) => query(self),
        }
    }

    /// Asks the controller about the present state.
    pub(super) fn query<T>(
        &mut self,
        query: impl FnOnce(&mut Controller, Moment, Timestamp, &State) -> Option<T>,
    ) -> Result<super::AtRevision<T>, ControlError> {
        if self.leads.is_none() {
            return Err(ControlError::NotLeading);
        }
        let (now, wall) = (clock::now(), clock::wall());
        let controller = &mut self.controller;
        let reader = self.consensus.reader();
        let answer = reader.read(|state| {
            let answer = query(controller, now, wall, state)?;
            Some((state.revision(), answer))
        });
        answer.ok_or(ControlError::NotLeading)
    }

    fn feed(&mut self, input: ControllerInput) {
        self.feed_all(vec![input]);
    }

    fn feed_all(&mut self, inputs: Vec<ControllerInput>) {
        if inputs.is_empty() {
            return;
        }
        let (now, wall) = (clock::now(), clock::wall());
        let ControlDriver {
            consensus,
            controller,
            out,
            ..
        } = self;
        let reader = consensus.reader();
        reader.read(|state| controller.handle_all(now, wall, state, inputs, out));
        let mut out = std::mem::take(&mut self.out);
        for output in out.drain(..) {
            self.carry_out(output);
        }
        self.out = out;
    }

    fn carry_out(&mut self, output: ControllerOutput) {
        match output {
            ControllerOutput::Grant { via, grant } => {
                let member = grant.member;
                self.hub.grant(via, member, v1::Grant::from(&grant));
            }
            ControllerOutput::Propose { proposal, command } => self.propose(proposal, command),
            ControllerOutput::Answer { ask, answer } => {
                if let Some(asked) = self.asks.remove(&ask) {
                    let _gone = asked.answer.send(Ok(answer));
                }
            }
            ControllerOutput::Note(notice) => self.log(&notice),
        }
    }

    fn log(&self, notice: &Notice) {
        let span = match notice {
            Notice::Failed { service, .. } | Notice::Blocked { service, .. } => {
                let reader = self.consensus.reader();
                let epoch = reader
                    .read(|state| state.assignment(service).map(|assignment| assignment.epoch));
                spans::service(service, epoch.unwrap_or_default())
            }
            Notice::UnorderedCopy { .. } | Notice::OrderFailed { .. } => Span::none(),
        };
        span.in_scope(|| tracing::info!(server = %self.consensus.id(), "{notice}"));
    }

    /// Counts and logs a change of primary when the controller completes its receipt.
    /// A service's first primary does not count, because no outage came before it.
    fn count_change(&self, command: &Command) {
        if let Command::CompleteReceipt {
            service,
            epoch,
            timeline,
        } = command
        {
            let (reader, meters) = (self.consensus.reader(), self.consensus.meters());
            let receipt = reader.read(|state| state.receipt(service, *epoch).cloned());
            if let Some(receipt) = receipt.filter(|receipt| receipt.from.is_some()) {
                meters.change(&receipt, timeline);
                let ms = timeline.get(&Phase::Confirmed).map(|confirmed| confirmed.0);
                spans::service(service, *epoch)
                    .in_scope(|| tracing::info!(after_ms = ms, "the new primary takes writes"));
            }
        }
    }

    /// The history's name for whoever has caused a command.
    fn author_of(&self, command: &Command) -> &str {
        let Command::Promote {
            service, account, ..
        } = command
        else {
            return CONTROLLER;
        };
        let was_asked = matches!(
            account.cause,
            Cause::First | Cause::Switchover | Cause::Operator
        );
        let mut open = self.asks.values();
        let asked = open.find(|open| was_asked && open.moves.as_ref() == Some(service));
        asked.map_or(CONTROLLER, |asked| asked.actor.as_str())
    }

    /// Submits a command. Consensus receives commands in the order of these calls.
    fn propose(&mut self, proposal: u64, command: Command) {
        let Some(lead) = &self.leads else { return };
        let term = lead.term;
        self.count_change(&command);
        let promotion = log_promotion(&self.consensus, &command);
        let submitted = self.consensus.submit_own(self.author_of(&command), command);
        let server = self.consensus.id();
        self.pending.push(Box::pin(async move {
            let outcome = match submitted {
                Ok(outcome) => outcome.await.map_err(|error| error.to_string()),
                Err(why) => Err(why),
            };
            let _entered = promotion.as_ref().map(Span::enter);
            match &outcome {
                Err(why) => {
                    tracing::info!(%server, why, "the leader could not confirm that one of its decisions was \
                        committed. No action is needed, because the current leader decides again from the committed \
                        state")
                }
                Ok(Outcome::Done(_)) if promotion.is_some() => {
                    tracing::info!("committed the change of primary")
                }
                // The controller answers a rejected promotion with a blocker, which has its own
                // line.
                Ok(_) => {}
            }
            let outcome = outcome.ok();
            TaskResult::Outcome {
                term,
                proposal,
                outcome,
            }
        }));
    }
}

/// Logs a command that promotes, and returns the span of the new epoch. None for any other command.
fn log_promotion(consensus: &Consensus, command: &Command) -> Option<Span> {
    let Command::Promote {
        service,
        to,
        succeeds,
        account,
        ..
    } = command
    else {
        return None;
    };
    let span = spans::service(service, Epoch(succeeds.0.saturating_add(1)));
    let node = consensus.node_name(to.node);
    let cause = account.cause.code();
    span.in_scope(|| tracing::info!(%node, cause, "proposing a new primary"));
    Some(span)
}

/// Waits until the state has everything that was committed before this server was elected. Gives up
/// when this server no longer leads in `term`.
async fn settle(consensus: Consensus, term: u64) -> TaskResult {
    while consensus
        .leader_status()
        .is_some_and(|lead| lead.term == term)
        && !consensus.is_shutting_down()
    {
        if let Ok(index) = consensus.read_index().await {
            let followed = consensus.reader().wait_applied(index);
            if timeout(FOLLOW_WITHIN, followed).await.is_ok() {
                return TaskResult::Settled { term };
            }
        }
        sleep(TICK).await;
    }
    TaskResult::Deposed
}
