//! Ends pauses, pins, join tokens and users by a clock that does not jump.
//!
//! Each of them has a time of the wall clock as its end. If that clock was ahead when the record
//! was made, or has gone back since, the record could last for years. So every server counts its
//! length on the monotonic clock, and the leader ends it.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_core::access::{AccessCommand, Fingerprint, Principal};
use tenure_core::records::NodeRef;
use tenure_core::state::{Command, State};
use tenure_core::values::{Millis, Revision, Timestamp};
use tokio::time::Instant;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Limited {
    /// A pause or a pin, by its revision and its end.
    Restraint(Revision, Timestamp),
    /// What was left of a pause or a pin at the server's start. Only the wall clock can tell that.
    RestOfRestraint(Revision, Timestamp),
    JoinToken(Fingerprint),
    User(Principal, Timestamp),
}

/// When each limited record ends. Followers keep this too, because one of them may lead then.
pub(super) struct Ends {
    /// Both clocks at the previous look. A record that is new now was set after that.
    looked: (Timestamp, Instant),
    /// The revision of the state at the first look.
    first_revision: Option<Revision>,
    /// None if the end is too far away for the clock.
    known: BTreeMap<Limited, Option<Instant>>,
}

impl Ends {
    pub(super) fn new(wall: Timestamp) -> Self {
        let (looked, known) = ((wall, Instant::now()), BTreeMap::new());
        Self {
            looked,
            first_revision: None,
            known,
        }
    }

    pub(super) fn look(&mut self, state: &State, wall: Timestamp) {
        let now = Instant::now();
        let (then, at) = std::mem::replace(&mut self.looked, (wall, now));
        let after = |start: Instant, length: u64| start.checked_add(Duration::from_millis(length));
        let first_revision = *self.first_revision.get_or_insert(state.revision());
        let mut seen = Vec::new();
        let pins = state.pins().values().map(|pin| (pin.modified, pin.until));
        let pauses = state
            .pauses()
            .values()
            .map(|pause| (pause.modified, pause.until));
        for (set, until) in pins
            .chain(pauses)
            .filter_map(|(set, until)| Some((set, until?)))
        {
            // A jump forward since the previous look must not allow the failover that the operator
            // has forbidden.
            let by_wall = after(at, until.0.saturating_sub(then.0));
            let began = state.history().get(&set).map(|entry| entry.stamp);
            let by_length = began.and_then(|began| after(now, until.0.saturating_sub(began.0)));
            seen.push((Limited::Restraint(set, until), by_length.or(by_wall)));
            if set <= first_revision {
                seen.push((Limited::RestOfRestraint(set, until), by_wall));
            }
        }
        // The wall clock ends these by itself. It must not end them for good, because it may be
        // ahead only for a moment.
        let in_full = |length: Option<Millis>| after(now, length?.0);
        for invite in state.access().invites.values() {
            seen.push((Limited::JoinToken(invite.id), in_full(invite.valid)));
        }
        for (who, identity) in &state.access().identities {
            seen.extend(
                identity
                    .until
                    .map(|until| (Limited::User(who.clone(), until), in_full(identity.lasts))),
            );
        }
        let first_seen = |(key, end)| {
            let end = self.known.get(&key).copied().unwrap_or(end);
            (key, end)
        };
        self.known = seen.into_iter().map(first_seen).collect();
    }

    fn is_over(&self, what: &Limited) -> bool {
        self.known
            .get(what)
            .copied()
            .flatten()
            .is_some_and(|end| end <= Instant::now())
    }

    /// The commands that end what has had its time.
    pub(super) fn due(&self, state: &State, wall: Timestamp) -> Vec<Command> {
        let is_over = |set, until: Option<Timestamp>| {
            until.is_some_and(|until| {
                self.is_over(&Limited::Restraint(set, until))
                    || (until <= wall && self.is_over(&Limited::RestOfRestraint(set, until)))
            })
        };
        let mut due = Vec::new();
        for pin in state
            .pins()
            .values()
            .filter(|pin| is_over(pin.modified, pin.until))
        {
            due.push(Command::RemovePin {
                node: NodeRef::Id(pin.node),
                expected: pin.modified,
            });
        }
        for pause in state
            .pauses()
            .values()
            .filter(|pause| is_over(pause.modified, pause.until))
        {
            due.push(Command::RemovePause {
                scope: pause.scope.clone(),
                expected: pause.modified,
            });
        }
        for what in self.known.keys().filter(|limited| self.is_over(limited)) {
            let command = match what {
                Limited::JoinToken(id)
                    if state
                        .access()
                        .invites
                        .get(id)
                        .is_some_and(|invite| wall < invite.until) =>
                {
                    AccessCommand::Withdraw(*id)
                }
                Limited::User(of, until) if wall < *until => AccessCommand::Expire {
                    of: of.clone(),
                    until: *until,
                },
                Limited::Restraint(..)
                | Limited::RestOfRestraint(..)
                | Limited::JoinToken(_)
                | Limited::User(..) => continue,
            };
            due.push(Command::Access(Box::new(command)));
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::access::{
        AccessRecord, AccessRole, Identity, JoinTokenRecord, KeyEntry, Rights,
    };
    use tenure_core::records::Scope;
    use tenure_core::state::{Envelope, Record};
    use tenure_core::values::Note;

    const HOUR: u64 = 3_600_000;
    const NOW: u64 = 500_000 * HOUR;
    const YEARS: u64 = 30_000 * HOUR;

    fn commit(state: &mut State, stamp: Timestamp, command: Command) {
        let envelope = Envelope {
            request: None,
            actor: Note::default(),
            stamp,
            command,
            by: None,
        };
        let applied = state.apply(state.applied().next(), &envelope);
        applied.outcome.into_result().expect("accepted");
    }

    /// A pause, a join token and a user, which all last for an hour from `made`.
    fn state_of_an_hour(made: Timestamp) -> (State, Principal) {
        let (mut state, until, hour) = (
            State::default(),
            Timestamp(made.0 + HOUR),
            Some(Millis(HOUR)),
        );
        let pause = Command::SetPause {
            scope: Scope::Cluster,
            expected: None,
            until: Some(until),
            reason: Note::default(),
        };
        commit(&mut state, made, pause);
        let (ann, id) = (
            Principal::User("ann".parse().expect("a name")),
            Fingerprint([1; 32]),
        );
        let rights = Rights {
            role: AccessRole::Admin,
            services: Default::default(),
        };
        let token = JoinTokenRecord {
            id,
            name: None,
            rights: rights.clone(),
            lasts: None,
            uses: 1,
            until,
            by: ann.clone(),
            replaces: false,
            valid: hour,
        };
        let user = Identity {
            principal: ann.clone(),
            rights,
            key: KeyEntry {
                key: id,
                ca: id,
                since: made,
            },
            next: None,
            until: Some(until),
            revoked: false,
            invite: None,
            modified: Revision(1),
            lasts: hour,
            keys_modified: None,
            sponsor: None,
        };
        state.put(Record::Access(AccessRecord::Invite(token.into())));
        state.put(Record::Access(AccessRecord::Identity(user.into())));
        (state, ann)
    }

    #[tokio::test(start_paused = true)]
    async fn everything_lasts_its_length_whatever_the_wall_clock_does() {
        for (made, later) in [(NOW, NOW - YEARS), (NOW, NOW + YEARS), (NOW + YEARS, NOW)] {
            let (mut state, ann) = state_of_an_hour(Timestamp(made));
            let (mut ends, later) = (Ends::new(Timestamp(NOW)), Timestamp(later));
            ends.look(&state, later);
            for is_over in [false, true] {
                tokio::time::advance(Duration::from_millis(HOUR / 2)).await;
                ends.look(&state, later);
                assert_eq!(
                    ends.due(&state, later).is_empty(),
                    !is_over,
                    "{made} {later}"
                );
            }
            for command in ends.due(&state, later) {
                commit(&mut state, later, command);
            }
            assert!(state.pauses().is_empty());
            assert!(state.identity(&ann, later).is_err());
            assert!(
                state
                    .access()
                    .invites
                    .values()
                    .all(|invite| invite.until <= later)
            );
        }
    }
}
