//! What the plan of a store returns, and the rules by which a step may be taken.
//!
//! A plan says what kind of step it wants and what the step needs. It postpones nothing for
//! maintenance, and it cannot write to the journal. [`Planned::admit`] alone applies both.
//!
//! A step can also name preconditions, such as free space or the version of another instance. If
//! one of them is not met, or is unknown, the step is not tried and the instance's remark says why.

use super::intents::{Admitted, Withheld};
use super::{Aspect, Goal, Intent, Intents, Observed, Precondition};
use crate::records::Rejoin;
use crate::values::{Note, Position, Timestamp};
use std::{fmt, time::Duration};

/// What a step does to a store. This decides when the step may be taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepKind {
    /// The step keeps writes or acknowledgements out. It is always taken.
    Fence,
    /// The step belongs to a change of role that the leader has decided. It is taken in maintenance
    /// too, because otherwise a replica would stay with a dead primary, and a primary without a
    /// successor would stay fenced. A repair never counts as this kind.
    Role,
    /// Any other step that destroys nothing, such as a start or the repair of a setting. It waits
    /// during maintenance.
    Routine,
    /// The step destroys data or logs. It waits during maintenance, and the journal records it
    /// before it begins.
    Destructive(Intent),
}

/// A step, with all that the reconciler must know about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned<Step> {
    /// The step. It must be safe to repeat.
    pub step: Step,
    /// What the step does to the store.
    pub kind: StepKind,
    /// What must be true for the step to succeed. If one of these is not, the step is not tried.
    pub needs: Vec<Precondition>,
    /// What operators read after the step has succeeded. Empty unless the step affects somebody
    /// else.
    pub notices: Vec<String>,
}

/// Whether an operator is working on the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Maintenance {
    /// The agent has the instance to itself.
    #[default]
    Off,
    /// The node is in maintenance.
    On,
    /// No leader has said it since the machine booted. An operator may have rebooted it during a
    /// maintenance, so this allows no more than [`Self::On`].
    Unknown,
}

impl<Step> Planned<Step> {
    /// A step without preconditions and notices.
    pub fn new(kind: StepKind, step: Step) -> Self {
        Self {
            step,
            kind,
            needs: Vec::new(),
            notices: Vec::new(),
        }
    }

    /// Adds preconditions.
    #[must_use]
    pub fn needing(mut self, needs: impl IntoIterator<Item = Precondition>) -> Self {
        self.needs.extend(needs);
        self
    }

    /// Adds sentences for operators.
    #[must_use]
    pub fn telling(mut self, notices: impl IntoIterator<Item = String>) -> Self {
        self.notices.extend(notices);
        self
    }
}

impl<Step: fmt::Display> Planned<Step> {
    /// Decides whether this step towards a goal may be taken now, and records a destructive one in
    /// `intents`.
    ///
    /// # Errors
    /// Why the step must not be taken. `intents` is unchanged then.
    pub fn admit(
        &self,
        maintenance: Maintenance,
        intents: &mut Intents,
        now: Timestamp,
    ) -> Result<Admitted, Withheld> {
        let waits_in_maintenance = match self.kind {
            StepKind::Fence | StepKind::Role => false,
            StepKind::Routine | StepKind::Destructive(_) => true,
        };
        if waits_in_maintenance {
            self.check_maintenance(maintenance)?;
        }
        if let Some(unmet) = self.needs.iter().find(|need| !need.is_met()) {
            return Err(Withheld::Unmet {
                what: self.activity(),
                precondition: Box::new(unmet.clone()),
            });
        }
        match &self.kind {
            StepKind::Destructive(intent) => intents.begin(intent, now),
            StepKind::Fence | StepKind::Role | StepKind::Routine => Ok(Admitted::Harmless),
        }
    }

    fn check_maintenance(&self, maintenance: Maintenance) -> Result<(), Withheld> {
        let what = self.activity();
        match maintenance {
            Maintenance::Off => Ok(()),
            Maintenance::On => Err(Withheld::Maintenance { what }),
            Maintenance::Unknown => Err(Withheld::MaintenanceUnknown { what }),
        }
    }

    fn activity(&self) -> String {
        match &self.kind {
            StepKind::Destructive(intent) => intent.what.clone(),
            StepKind::Fence | StepKind::Role | StepKind::Routine => self.step.to_string(),
        }
    }
}

/// What the facts show once a request is fulfilled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proof {
    /// The position of the instance. The leader relies on it after a fence, a pause or a change of
    /// the members, when the instance is idle, and when it has asked for the position.
    pub position: Position,
    /// For a former primary that follows now: how its history compares with its successor's, and
    /// what became of the writes that only it had.
    pub rejoin: Option<(Rejoin, Note)>,
    /// After a probe: whether the primary answers. None if the store cannot tell.
    pub sees_primary: Option<bool>,
}

impl Proof {
    /// A proof with nothing but a position.
    #[must_use]
    pub fn at(position: Position) -> Self {
        Self {
            position,
            rejoin: None,
            sees_primary: None,
        }
    }

    /// The proof that an instance follows its primary.
    #[must_use]
    pub fn following(rejoin: Option<(Rejoin, Note)>) -> Self {
        Self {
            rejoin,
            ..Self::at(Position::Unknown)
        }
    }
}

/// What the reconciler must do next to reach a goal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next<Step> {
    /// Take this step, and read again.
    Take(Planned<Step>),
    /// The facts prove the goal.
    Reached(Proof),
    /// The facts show that the [open act](Attempt::open_intent) has ended. Close it in the journal,
    /// and read again.
    CloseIntent,
    /// Read again after this time. The plan must limit its waits by [`Attempt::waited`].
    Wait(Duration),
    /// The goal cannot be reached now, for this reason. The agent tries again.
    NotYet(String),
    /// Only an operator can help. The text says how.
    Blocked(String),
}

impl<Step> Next<Step> {
    /// A step without preconditions and notices.
    pub fn step(kind: StepKind, step: Step) -> Self {
        Self::Take(Planned::new(kind, step))
    }
}

/// What the reconciler has done so far for the present request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt<Step> {
    /// The part of the goal that is to be proven.
    pub aspect: Aspect,
    /// The time since the request began.
    pub waited: Duration,
    /// The time since the latest step ended, or else since the request began.
    pub since_step: Duration,
    /// The steps that were sent, the latest last.
    pub taken: Vec<Step>,
    /// The destructive act that has begun and is not known to have ended, also under an earlier
    /// process of the agent.
    pub open_intent: Option<Intent>,
}

impl<Step> Attempt<Step> {
    /// An attempt ends after this many steps, because its steps evidently have no effect.
    pub const STEPS_MAX: usize = 64;

    /// An attempt that has just begun, without an open act.
    #[must_use]
    pub fn new(aspect: Aspect) -> Self {
        Self {
            aspect,
            waited: Duration::ZERO,
            since_step: Duration::ZERO,
            taken: Vec::new(),
            open_intent: None,
        }
    }

    /// How many of the steps so far are of this kind.
    pub fn count(&self, is_of_kind: impl Fn(&Step) -> bool) -> usize {
        self.taken.iter().filter(|step| is_of_kind(step)).count()
    }
}

/// What a plan knows between requests, beside the facts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Upkeep<'a> {
    /// What the instance should be. It has a goal even while its process is stopped. None if no
    /// leader has named one.
    pub goal: Option<&'a Goal>,
    /// As [`Attempt::open_intent`].
    pub open_intent: Option<&'a Intent>,
    /// Tells an operator's work from an accident. A plan need not leave any step out for it,
    /// because [`Repair::admit`] does.
    pub maintenance: Maintenance,
}

/// What a plan wants between requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repairs<Step> {
    /// The repairs, in order. None may let writes in, because nobody has checked the lease.
    pub steps: Vec<Repair<Step>>,
    /// Whether the facts show that the open act has ended.
    pub closes_intent: bool,
}

impl<Step> From<Vec<Repair<Step>>> for Repairs<Step> {
    fn from(steps: Vec<Repair<Step>>) -> Self {
        Self {
            steps,
            closes_intent: false,
        }
    }
}

/// A step that restores something on which the agent relies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair<Step> {
    /// What is wrong. If the step fails or is not tried, the report has this and the reason.
    pub problem: String,
    /// The step.
    pub planned: Planned<Step>,
}

impl<Step> Repair<Step> {
    /// A repair of this problem.
    pub fn new(problem: impl Into<String>, planned: Planned<Step>) -> Self {
        Self {
            problem: problem.into(),
            planned,
        }
    }
}

impl<Step: fmt::Display> Repair<Step> {
    /// As [`Planned::admit`], except that maintenance allows only the fence.
    ///
    /// # Errors
    /// As there.
    pub fn admit(
        &self,
        maintenance: Maintenance,
        intents: &mut Intents,
        now: Timestamp,
    ) -> Result<Admitted, Withheld> {
        if self.planned.kind != StepKind::Fence {
            self.planned.check_maintenance(maintenance)?;
        }
        self.planned.admit(maintenance, intents, now)
    }
}

/// The plan of a store that takes a whole goal as one step. `role` and `proof` are what the store
/// shows now.
#[must_use]
pub fn in_one_step(
    goal: &Goal,
    attempt: &Attempt<Goal>,
    role: Observed,
    proof: Proof,
) -> Next<Goal> {
    if attempt.aspect == Aspect::Position {
        return Next::Reached(proof);
    }
    // The step applies the whole goal, so for any other part it would promote an instance that is
    // no longer primary.
    let may_step = attempt.aspect == Aspect::Role || role == Observed::Writable;
    if attempt.taken.is_empty() && may_step {
        return Next::step(StepKind::Role, goal.clone());
    }
    let is_reached = match goal {
        Goal::Primary(_) => role == Observed::Writable,
        Goal::Replica { .. } => matches!(role, Observed::Following { .. }),
        Goal::Idle => matches!(role, Observed::Fenced | Observed::Nothing),
    };
    if is_reached {
        return Next::Reached(proof);
    }
    Next::NotYet(crate::failover::store::role_not_shown(role))
}
