//! Handles what a driver observes, and builds the report of an instance for the heartbeat.

use super::{Observation, Observed, instance::Instance};
use crate::{
    Epoch, Health, InstanceFacts, InstanceRole, InstanceStatus, Millis, Moment, Position, Presence,
    PrimaryState, Report, ServiceName, Surveyed, Writes,
};

/// A driver that hangs makes no new observation. So the test write of an older one counts as unknown.
const WRITES_FRESH: Millis = Millis(2_000);

impl Instance {
    /// Handles an observation of the driver. `next` is the number of the next heartbeat.
    pub(super) fn see(&mut self, now: Moment, seen: Observation, next: u64) {
        let other = seen.run != 0 && self.observation.run != 0 && seen.run != self.observation.run;
        if seen.run != 0 {
            self.observation.run = seen.run;
        }
        if other {
            self.observation.data_intact = false;
        }
        if other || seen.presence == Presence::Exited {
            self.let_go(next);
            // The leader gave all earlier grants to the old process. They are void for this one.
            self.lease.idle_since = next;
            self.effects.link.suspect();
        }
        if self.is_fallen_back(seen.role) {
            self.effects.promoted = None;
        }
        let is_promoted = self.effects.promoted.is_some()
            && self.effects.promoted == self.primary_state.writes_in();
        let has_strayed = is_promoted && matches!(seen.role, Observed::Following { .. });
        self.observation.strayed_at =
            has_strayed.then(|| self.observation.strayed_at.unwrap_or(now));
        // A linked replica that is still starting lacks writes that it has lost. A new leader would not know that.
        let follows = self.effects.link.epoch().is_some();
        let is_linked = follows && seen.role == Observed::Following { linked: true };
        if is_linked && seen.health != Health::Starting {
            self.observation.data_intact = true;
        }
        self.observation.is_stale = false;
        (self.observation.seen, self.observation.at) = (seen, now);
    }

    /// Whether the instance should take writes as primary but refuses them. An earlier agent process may
    /// have stopped during a promotion or a fence. The agent then promotes the instance again.
    fn is_fallen_back(&self, role: Observed) -> bool {
        let writes_in = self.primary_state.writes_in();
        let done = writes_in.is_some() && self.effects.promoted == writes_in && !self.is_fencing();
        done && match role {
            Observed::Fenced => true,
            Observed::Following { .. } => self.effects.taken_over,
            Observed::Nothing | Observed::Writable | Observed::Peer => false,
        }
    }

    /// The part of the status that goes into the log.
    fn report(&self, role: Option<(InstanceRole, Epoch)>) -> Report {
        Report {
            health: self.observation.seen.health,
            role,
            // A primary that somebody has made a replica has another's data. The leader would compare its replicas with those.
            position: match self.observation.strayed_at {
                Some(_) => Position::Unknown,
                None => self.observation.seen.position.clone(),
            },
            note: self.observation.seen.note.clone(),
            attributes: self.observation.seen.attributes.clone(),
            facts: InstanceFacts {
                from_agent: true,
                ..self.observation.seen.facts.clone()
            },
        }
    }

    /// The report of the instance for the heartbeat.
    pub(super) fn status(&self, service: &ServiceName, now: Moment) -> InstanceStatus {
        let follows = self.effects.link.epoch();
        let role = match (
            self.observation.seen.shown_role(),
            self.primary_state,
            follows,
        ) {
            (_, PrimaryState::Primary(epoch) | PrimaryState::Quiesced(epoch), _)
                if self.effects.promoted == Some(epoch) =>
            {
                Some((InstanceRole::Primary, epoch))
            }
            (Some(InstanceRole::Replica), PrimaryState::Idle(_), Some(epoch)) => {
                Some((InstanceRole::Replica, epoch))
            }
            (Some(InstanceRole::Peer), _, _) => Some((InstanceRole::Peer, Epoch(0))),
            (Some(InstanceRole::Primary | InstanceRole::Replica) | None, _, _) => None,
        };
        let surveyed = self.answers.surveyed.clone().map(|surveyed| Surveyed {
            pledged: now_to(now, self.pledge.until),
            ..surveyed
        });
        InstanceStatus {
            service: service.clone(),
            report: self.report(role),
            presence: if self.has_lost_acked_data() {
                Presence::Exited
            } else {
                self.observation.seen.presence
            },
            data_intact: self.observation.data_intact,
            primary_state: match self.primary_state {
                PrimaryState::Idle(_) => PrimaryState::Idle(self.epoch),
                state @ (PrimaryState::Primary(_) | PrimaryState::Quiesced(_)) => state,
            },
            permits: self.reported_permits(),
            linked: follows.is_some()
                && self.observation.seen.role == Observed::Following { linked: true },
            // Such a primary may have lost its data, so the agent does not promote it again. The leader replaces it.
            stalled: self
                .observation
                .strayed_at
                .map_or(self.observation.seen.stalled, |at| {
                    now.since(at).max(Millis(1))
                }),
            writes: match self.observation.seen.role {
                _ if now.since(self.observation.at) >= WRITES_FRESH => Writes::Unknown,
                Observed::Fenced | Observed::Following { .. }
                    if self.observation.seen.presence == Presence::Running =>
                {
                    Writes::Failing
                }
                Observed::Nothing
                | Observed::Writable
                | Observed::Fenced
                | Observed::Following { .. }
                | Observed::Peer => self.observation.seen.writes,
            },
            sees_primary: self.answers.sees_primary,
            surveyed,
            returned: self.answers.returned.clone(),
            storage_node: self.storage_node.clone(),
            membership_record: self
                .membership_record
                .as_ref()
                .filter(|_| self.directive.is_none())
                .cloned(),
        }
    }
}

/// The time until a moment, rounded up.
fn now_to(now: Moment, until: Moment) -> Millis {
    Millis(until.0.saturating_sub(now.0).div_ceil(1_000))
}
