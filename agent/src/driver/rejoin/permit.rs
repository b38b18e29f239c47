//! The values without which a driver cannot plan a step that overwrites data.

use tenure_core::failover::store::{Intent, Planned, StepKind};
use tenure_core::records::Rejoin;

/// What the receipt will say about the instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Comparison {
    pub(super) rejoin: Rejoin,
    /// What became of the writes that only this instance had.
    pub(super) remark: String,
}

impl Comparison {
    pub(super) fn new(rejoin: Rejoin, remark: impl Into<String>) -> Self {
        let remark = remark.into();
        Self { rejoin, remark }
    }
}

/// The machine's consent to one step.
#[derive(Debug, PartialEq, Eq)]
pub struct RejoinPermission {
    /// None if the step destroys nothing.
    intent: Option<Intent>,
    permit: RejoinPermit,
}

/// The part of a driver's step which shows that the machine has allowed it. The step passes it to
/// [`PendingRejoin::note`](super::PendingRejoin::note) before it changes the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejoinPermit {
    pub(super) result: Option<Comparison>,
    pub(super) was_primary: bool,
}

impl RejoinPermission {
    pub(super) fn new(
        intent: Option<Intent>,
        result: Option<Comparison>,
        was_primary: bool,
    ) -> Self {
        let permit = RejoinPermit {
            result,
            was_primary,
        };
        Self { intent, permit }
    }

    /// The consent to a later step of the journal's open act, which the machine has allowed to
    /// begin. The driver must have checked that the data have not changed since.
    #[must_use]
    pub fn to_finish(open: &Intent) -> Self {
        Self::new(Some(open.clone()), None, false)
    }

    /// Adds what a restarted agent needs to finish the act, as [`Intent::detail`].
    #[must_use]
    pub fn with_detail(mut self, detail: impl ToString) -> Self {
        if let Some(intent) = &mut self.intent {
            intent.detail = detail.to_string();
        }
        self
    }

    /// Makes the step a retry of the journal's open act, if that does the same. An interruption may
    /// change the reason, and the retry would then count as another act.
    #[must_use]
    pub fn retrying(mut self, open: Option<&Intent>) -> Self {
        if let (Some(intent), Some(open)) = (&mut self.intent, open)
            && intent.what == open.what
        {
            *intent = open.clone();
        }
        self
    }

    /// Plans the step. A rewind or a copy is destructive, so the journal records it first, and it
    /// waits during maintenance. An attach belongs to a change of role.
    pub fn plan<Step>(self, step: impl FnOnce(RejoinPermit) -> Step) -> Planned<Step> {
        let kind = self.intent.map_or(StepKind::Role, StepKind::Destructive);
        Planned::new(kind, step(self.permit))
    }
}

impl RejoinPermit {
    /// What the receipt will say became of the instance's own writes. None if nothing is reported.
    #[must_use]
    pub fn remark(&self) -> Option<&str> {
        self.result.as_ref().map(|result| result.remark.as_str())
    }

    /// Says where the instance's extra writes were saved, which is true even before the step. None
    /// if it has none.
    #[must_use]
    pub fn saved(&self) -> Option<&str> {
        let result = self.result.as_ref()?;
        result.rejoin.shows_lost_writes().then_some(&result.remark)
    }

    /// Adds what only the step itself knows, such as where it has kept the logs.
    #[must_use]
    pub fn adding(&self, clause: &str) -> Self {
        let mut permit = self.clone();
        if let Some(result) = &mut permit.result {
            result.remark = format!("{}; {clause}", result.remark);
        }
        permit
    }
}
