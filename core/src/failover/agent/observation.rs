//! Takes in the reports of a store, and builds the status of its instance for the heartbeat.

use super::{KnownData, instance::Instance};
use crate::failover::store::{Conclusion, Observed, Promotion, StoreReport};
use crate::failover::{InstanceStatus, Presence, Surveyed, Writes};
use crate::records::{Health, InstanceFacts, InstanceRole, Report, StopReason};
use crate::values::{Epoch, Millis, Moment, Position, ServiceName};

/// A driver that hangs makes no new observation. So the test write of an older one counts as
/// unknown.
const WRITES_FRESH: Millis = Millis(2_000);

impl Instance {
    /// Takes in a report. Without a conclusion, it has a new observation. `next` is the number of
    /// the next heartbeat.
    pub(super) fn reported(
        &mut self,
        now: Moment,
        report: StoreReport,
        conclusion: Option<Conclusion>,
        next: u64,
    ) {
        self.report = report;
        let since = self.seen.partly_fenced_at.unwrap_or(now);
        self.seen.partly_fenced_at = self.report.is_partly_fenced.then_some(since);
        match conclusion {
            Some(conclusion) => self.concluded(now, conclusion, next),
            None => self.observed(now, next),
        }
    }

    fn observed(&mut self, now: Moment, next: u64) {
        let run = self.report.seen.run;
        let other = run != 0 && self.seen.run != 0 && run != self.seen.run;
        if run != 0 {
            self.seen.run = run;
        }
        if other {
            self.seen.has_restarted = true;
            // The answer is about the data of the process before.
            self.answers.surveyed = None;
        }
        // The fence has left the process running, so a later exit is not the agent's work.
        if run != 0
            && !self.seen.has_restarted
            && self.report.seen.presence == Presence::Running
            && !self.is_fencing()
        {
            self.seen
                .stopped_for
                .take_if(|why| *why == StopReason::Lease);
        }
        if other || self.report.seen.presence == Presence::Exited {
            self.let_go(next);
            // The leader gave all earlier grants to the old process. They are void for this one.
            self.lease.idle_since = next;
        }
        // Only a running instance probes, so its last answer would count as evidence for ever.
        if self.report.seen.presence != Presence::Running {
            self.answers.sees_primary = None;
            self.answers.reaches = None;
        }
        let is_following = matches!(self.report.seen.role, Observed::Following { .. });
        let has_strayed = self.promoted_in().is_some() && is_following;
        let (run, incarnation) = (self.seen.run, self.seen.incarnation);
        self.seen.data = KnownData::after(self.seen.data, &self.report.seen, run, incarnation);
        // A primary that somebody has made a replica may have another's data. Redis's own fence
        // looks the same.
        let may_be_fence = self.is_fencing() || self.report.is_partly_fenced;
        if has_strayed && self.seen.strayed_at.is_none() && !may_be_fence {
            self.seen.data = self.seen.data.map(KnownData::replaced);
        }
        self.seen.strayed_at = has_strayed.then(|| self.seen.strayed_at.unwrap_or(now));
        self.seen.at = now;
    }

    /// The epoch in which the instance may take writes, if its promotion is in force.
    fn promoted_in(&self) -> Option<Epoch> {
        let primary = self.report.proven.primary_in(self.writes_in?)?;
        (primary.promotion != Promotion::Undone).then_some(primary.epoch)
    }

    /// The epoch of the primary that the instance is proven to follow. A promotion ends that from
    /// its beginning.
    fn follows_in(&self) -> Option<Epoch> {
        self.proven().follows_in()
    }

    /// Whether the replica must get no reads. Without a directive, as after a restart of the agent,
    /// the store's own estimate and the default limit decide.
    pub(super) fn lags(&self) -> bool {
        let limit = crate::records::PrimaryPolicy::default().max_lag();
        let is_late = self.report.seen.facts.apply_lag >= Some(limit);
        let directive = self.directive.as_ref();
        directive.map_or(is_late, |directive| directive.lags)
            || self.report.seen.facts.difference().is_some()
    }

    fn is_linked(&self) -> bool {
        self.follows_in().is_some() && self.report.seen.role == Observed::Following { linked: true }
    }

    fn role(&self) -> Option<(InstanceRole, Epoch)> {
        if let Some(epoch) = self.promoted_in() {
            return Some((InstanceRole::Primary, epoch));
        }
        match self.report.seen.shown_role()? {
            InstanceRole::Replica if self.writes_in.is_none() => {
                Some((InstanceRole::Replica, self.follows_in()?))
            }
            InstanceRole::Peer => Some((InstanceRole::Peer, Epoch(0))),
            InstanceRole::Primary | InstanceRole::Replica => None,
        }
    }

    /// The part of the status that goes into the log.
    fn logged(&self) -> Report {
        Report {
            health: self.report.seen.health,
            role: self.role(),
            // A primary that somebody has made a replica has another's data. The leader would
            // compare its replicas with those.
            position: match self.seen.strayed_at {
                Some(_) => Position::Unknown,
                None => self.report.seen.position.clone(),
            },
            note: self.report.seen.note.clone(),
            attributes: self.report.seen.attributes.clone(),
            facts: InstanceFacts {
                from_agent: true,
                lags: self.lags(),
                stopped_for: self.seen.stopped_for,
                ..self.report.seen.facts.clone()
            },
        }
    }

    /// How long the primary has made no progress. The leader replaces one that somebody has made a
    /// replica, or whose promotion keeps failing, as it does one whose writes are stuck.
    fn stalled(&self, now: Moment) -> Millis {
        let unpromoted = self.work.promotion_fails_since;
        let unpromoted = unpromoted.filter(|_| self.promoted_in().is_none());
        let seen = &self.report.seen;
        let is_unanswered = seen.role == Observed::Nothing && seen.health == Health::Failing;
        match self.seen.strayed_at.or(unpromoted) {
            Some(since) => now.since(since).max(Millis(1)),
            // Each observation of such a store lasts until its timeout, and the failover would be
            // late by as much.
            None if is_unanswered && seen.stalled > Millis(0) => {
                seen.stalled.plus(now.since(self.seen.at))
            }
            None => seen.stalled,
        }
    }

    /// The status of the instance for the heartbeat.
    pub(super) fn status(&self, service: &ServiceName, now: Moment) -> InstanceStatus {
        let surveyed = self.answers.surveyed.clone().map(|surveyed| Surveyed {
            pledged: now_to(now, self.pledge.until),
            ..surveyed
        });
        InstanceStatus {
            service: service.clone(),
            report: self.logged(),
            presence: if self.has_restarted_as_primary() {
                Presence::Exited
            } else {
                self.report.seen.presence
            },
            data: self.seen.identity(),
            primary_state: self.primary_state(now),
            permits: self.reported_permits(),
            has_uncovered_pledges: self.lease.pledges.are_uncovered(),
            linked: self.is_linked(),
            stalled: self.stalled(now),
            writes: match self.report.seen.role {
                _ if now.since(self.seen.at) >= WRITES_FRESH => Writes::Unknown,
                Observed::Fenced | Observed::Following { .. }
                    if self.report.seen.presence == Presence::Running =>
                {
                    Writes::Failing
                }
                Observed::Nothing
                | Observed::Writable
                | Observed::Fenced
                | Observed::Following { .. }
                | Observed::Peer => self.report.seen.writes,
            },
            sees_primary: self.answers.sees_primary,
            reaches: self.answers.reaches.clone(),
            operator_order: self.answers.operator_order.clone(),
            surveyed,
            returned: self.answers.returned.clone(),
            storage_node: self.storage_node.clone(),
            membership_record: self
                .membership_record
                .as_ref()
                .filter(|_| self.directive.is_none() || self.is_ahead_of_leader)
                .cloned(),
        }
    }
}

/// The time until a moment, rounded up.
fn now_to(now: Moment, until: Moment) -> Millis {
    Millis(until.0.saturating_sub(now.0).div_ceil(1_000))
}
