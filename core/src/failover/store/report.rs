//! The report of an instance, and the rules by which observations and requests change it.

use super::{
    Aspect, Attachable, FenceKind, Goal, Observation, Observed, PrimaryGoal, Promotion, Proof,
    Proven, ProvenPrimary, StoreRequest, WritePause,
};
use crate::failover::Presence;
use crate::values::{Moment, Note, Position};

/// All that the agent's state machine knows about an instance. Only the [`Reporter`] changes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreReport {
    /// The latest observation, with the role and the position that a request has proven since.
    pub seen: Observation,
    /// What the instance is proven to be.
    pub proven: Proven,
    /// Whether a fence may have left replicas attached, because it was for a switchover or its
    /// outcome is unknown.
    pub is_partly_fenced: bool,
    /// Whether the instance was told to follow a primary after the latest observation. It may have
    /// discarded data for that, and only an observation shows it.
    pub is_stale: bool,
}

/// The end of a request, as the agent's state machine hears of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conclusion {
    /// The number of the request.
    pub id: u64,
    /// What the facts have proven, or why they have not.
    pub outcome: Result<Proof, RequestError>,
}

/// Why a request has proven nothing. The text is for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestError {
    /// The request has changed nothing, and never will.
    Refused(Note),
    /// The request may have taken effect, wholly or in part. It may also take effect later.
    Unknown(Note),
    /// As [`Self::Unknown`], but the store is getting there, as while it applies its backlog.
    NotYet(Note),
}

impl RequestError {
    /// The text.
    #[must_use]
    pub fn why(&self) -> &Note {
        let (Self::Refused(why) | Self::Unknown(why) | Self::NotYet(why)) = self;
        why
    }
}

/// Keeps the [`StoreReport`] of one instance. Tell it of each observation, and of the beginning and
/// the end of each request.
#[derive(Debug, Clone)]
pub struct Reporter {
    report: StoreReport,
    /// The latest known [`Observation::run`].
    run: u64,
    pending: Option<Pending>,
}

/// A request that has begun and not ended.
#[derive(Debug, Clone)]
struct Pending {
    request: StoreRequest,
    began: Moment,
    /// Whether the process has exited or restarted since. The request then proves nothing about the
    /// present one.
    is_void: bool,
}

impl Reporter {
    /// Begins with what is known before the first observation. `run` is the process that an earlier
    /// agent saw last.
    pub(crate) fn new(report: StoreReport, run: u64) -> Self {
        Self {
            report,
            run,
            pending: None,
        }
    }

    /// The present report.
    #[must_use]
    pub fn report(&self) -> &StoreReport {
        &self.report
    }

    /// Takes an observation in. It replaces the previous one, and ends every proof that it
    /// contradicts.
    pub fn observed(&mut self, seen: Observation) {
        let is_restarted = seen.run != 0 && self.run != 0 && seen.run != self.run;
        if seen.run != 0 {
            self.run = seen.run;
        }
        if is_restarted || seen.presence == Presence::Exited {
            self.report.proven.forget();
            if let Some(pending) = &mut self.pending {
                pending.is_void = true;
            }
        }
        let is_fencing = self
            .pending
            .as_ref()
            .is_some_and(|pending| pending.request.is_fence());
        if let Proven::Primary(primary) = &mut self.report.proven
            && !is_fencing
            && has_fallen_back(primary, seen.role)
        {
            primary.promotion = Promotion::Undone;
        }
        self.report.is_stale = false;
        self.report.seen = seen;
    }

    /// Notes the beginning of a request. If the previous one has not ended, its outcome stays
    /// unknown for good.
    pub fn begin(&mut self, now: Moment, request: StoreRequest) {
        if let Some(replaced) = self.pending.take() {
            self.may_have_changed(&replaced.request);
        }
        self.report.proven.doubt_during(&request);
        if request.promotion().is_some() {
            self.report.is_partly_fenced = false;
        }
        self.pending = Some(Pending {
            request,
            began: now,
            is_void: false,
        });
    }

    /// Notes the end of the request that began last.
    pub fn conclude(&mut self, outcome: &Result<Proof, RequestError>) {
        let Some(pending) = self.pending.take() else {
            return;
        };
        self.report.is_stale |= is_attaching(&pending.request);
        match outcome {
            Ok(proof) => {
                self.prove(pending.request, pending.began, proof.position.clone());
                if pending.is_void {
                    self.report.proven.forget();
                }
            }
            Err(error) => {
                self.report.seen.note = error.why().clone();
                if !matches!(error, RequestError::Refused(_)) {
                    self.may_have_changed(&pending.request);
                }
            }
        }
    }

    fn prove(&mut self, request: StoreRequest, began: Moment, position: Position) {
        let report = &mut self.report;
        match request {
            StoreRequest::Probe(_) | StoreRequest::Restart | StoreRequest::Verify => {}
            StoreRequest::Rebuild(_) => report.proven.forget(),
            StoreRequest::Fence(kind) => {
                report.proven.forget();
                report.is_partly_fenced = kind == FenceKind::Switchover;
                report.seen.role = Observed::Fenced;
                report.seen.position = position;
            }
            StoreRequest::Reach {
                aspect: Aspect::Position,
                ..
            } => report.seen.position = position,
            StoreRequest::Reach { goal, aspect } => match goal {
                Goal::Primary(goal) => self.prove_primary(goal, aspect, began, position),
                Goal::Replica {
                    epoch,
                    primary,
                    kind,
                } => {
                    report.proven = Proven::Replica {
                        epoch,
                        primary,
                        kind,
                    };
                    report.is_partly_fenced = false;
                    report.seen.role = Observed::Following { linked: false };
                }
                Goal::Idle => {
                    report.proven = Proven::Idle;
                    report.seen.role = Observed::Following { linked: false };
                    report.seen.position = position;
                }
            },
        }
    }

    fn prove_primary(
        &mut self,
        goal: PrimaryGoal,
        aspect: Aspect,
        began: Moment,
        position: Position,
    ) {
        let report = &mut self.report;
        if aspect == Aspect::Role {
            report.proven = Proven::Primary(newly_promoted(&goal));
            report.seen.role = Observed::Writable;
            // A new primary may begin a new history, so its old position is no longer valid.
            report.seen.position = Position::Unknown;
            return;
        }
        let Proven::Primary(primary) = &mut report.proven else {
            return;
        };
        if aspect == Aspect::Members {
            primary.members = Attachable::Only(goal.members);
            // Only the position after the other replicas were detached covers all that they
            // acknowledged.
            report.seen.position = position;
        } else if let Some(lasting) = goal.pause {
            // The store's own timer began later, so it cannot end earlier.
            primary.pause = WritePause::Until(began.after(lasting));
            report.seen.position = position;
        } else {
            primary.pause = WritePause::No;
        }
    }

    /// Gives up every proof that a request with an unknown outcome may have made untrue.
    fn may_have_changed(&mut self, request: &StoreRequest) {
        let report = &mut self.report;
        match request {
            StoreRequest::Fence(_) => {
                report.is_partly_fenced = true;
                // If the lease is renewed before a fence succeeds, only another promotion lets
                // writes in again.
                if let Proven::Primary(primary) = &mut report.proven {
                    primary.acks = None;
                }
            }
            StoreRequest::Rebuild(_) => report.proven.forget(),
            StoreRequest::Probe(_)
            | StoreRequest::Restart
            | StoreRequest::Verify
            | StoreRequest::Reach {
                aspect: Aspect::Position,
                ..
            } => {}
            StoreRequest::Reach { goal, aspect } => match (goal, &mut report.proven) {
                (Goal::Primary(_), Proven::Primary(primary)) if *aspect == Aspect::Pause => {
                    primary.pause = WritePause::Unknown;
                }
                // The other parts of a primary are in doubt from the beginning of the request.
                (Goal::Primary(_), _) => {}
                (Goal::Replica { .. }, proven) if proven.follows(goal) => {}
                (Goal::Replica { .. } | Goal::Idle, proven) => *proven = Proven::Unknown,
            },
        }
    }
}

/// A store may have applied the members and the pause together with the role, or not. So neither is
/// proven yet.
fn newly_promoted(goal: &PrimaryGoal) -> ProvenPrimary {
    ProvenPrimary {
        epoch: goal.epoch,
        promotion: Promotion::Complete,
        acks: Some(goal.acks),
        members: if goal.members.is_empty() {
            Attachable::NotSet
        } else {
            Attachable::Uncertain(Default::default())
        },
        pause: match goal.pause {
            Some(_) => WritePause::Unknown,
            None => WritePause::No,
        },
    }
}

/// Whether a primary refuses writes. An earlier process of the agent may have ended during a
/// promotion or a fence.
///
/// If somebody else has made a promoted instance a replica, it may have lost its data. It must not
/// be promoted again.
fn has_fallen_back(primary: &ProvenPrimary, role: Observed) -> bool {
    match role {
        Observed::Fenced => true,
        Observed::Following { .. } => primary.promotion == Promotion::Inherited,
        Observed::Nothing | Observed::Writable | Observed::Peer => false,
    }
}

fn is_attaching(request: &StoreRequest) -> bool {
    matches!(
        request,
        StoreRequest::Reach {
            goal: Goal::Replica { .. },
            aspect: Aspect::Role,
        }
    )
}
