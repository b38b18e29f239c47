//! The rules that a model can leave out, to show that each is needed and that the model would
//! notice its absence.
//!
//! The product has no such switches. A model omits the rule from its own steps, or gives the
//! product's function the input with which the rule has no effect.

use crate::members::Subject;
use crate::search::{History, shortest};
use crate::{addresses, first, leases, members, recovery};
use tenure_core::records::Mode;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    NameTheRevision,
    NewLeaderKnowsTheLog,
    HoldSurvey,
    HoldOrders,
    AdmitBeforeAttaching,
    LowerInLogFirst,
    BarrierAfterOrders,
    BarrierAfterIdentities,
    ConfirmAtBarrier,
    ReplaceAtBarrier,
    RemoveAtBarrier,
    NewIdentityAfterRestart,
    NewIdentityAfterRollback,
    DetachToAnswer,
    CountAcksInForce,
    NewIdentityIsMissing,
    AwaitEveryMember,
    PromoteNamedData,

    AwaitDroppedCopy,
    BoundAtBarrier,
    FormerMachineIsAbsentCopy,
    LockedMayTakeOver,
    LockedIsLastChoice,

    SilenceIsNotEmpty,
    FirstCoversOthers,
    KeepForeignData,

    AddDrift,
    CountFromHeartbeat,
    VoidEarlierGrants,
    InheritLease,
    AwaitLeaseLimit,
    AskEveryMember,
    WitnessInSync,
    LatePledgeIsVoid,
    AssumePledgeAtBoot,
    ConfirmOnceCovered,
    ReplacementIsNoFence,
    NewMachineIsNotInSync,
    NewMachineIsNewMember,

    StayWithLeader,
    OneLogPerEra,
    RememberOtherLeader,
    AwaitEveryAgent,
    LeaveGoneAlone,
    StopOnlyUnfollowed,

    AwaitVoucher,
    VouchForNamedData,
    SaveDoubt,
}

/// The rules of the protocol, without one at most.
#[derive(Debug, Clone, Copy)]
pub struct Rules(Option<Rule>);

impl Rules {
    pub const ALL: Self = Self(None);

    pub fn have(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    pub fn lack(self, rule: Rule) -> bool {
        !self.have(rule)
    }
}

/// A rule, and where to look for the harm that it prevents.
pub struct Case {
    pub rule: Rule,
    pub says: &'static str,
    /// The promise that breaks without the rule. P2 to P4 would break sooner, but would not show
    /// that a client is harmed.
    pub breaks: &'static str,
    within: Within,
}

#[derive(Debug, Clone, Copy)]
enum Within {
    Members(members::Bounds),
    Leases(leases::Bounds),
    Recovery(recovery::Bounds),
    First,
    Addresses,
}

impl Case {
    /// The shortest history that breaks the promise without the rule.
    pub fn history(&self) -> Option<History> {
        let rules = Rules(Some(self.rule));
        match self.within {
            Within::Members(bounds) => shortest(&members::Members::new(bounds, rules), self.breaks),
            Within::Recovery(bounds) => {
                shortest(&recovery::Recovery::new(bounds, rules), self.breaks)
            }
            Within::First => shortest(&first::First::new(rules), self.breaks),
            Within::Addresses => shortest(&addresses::Addresses::new(rules), self.breaks),
            Within::Leases(bounds) => shortest(&leases::Leases::new(bounds, rules), self.breaks),
        }
    }
}

/// Each search has the least bounds that it needs, so that all of them fit into `cargo test`.
#[rustfmt::skip]
#[expect(clippy::too_many_lines, reason = "one line for each rule")]
pub fn cases() -> Vec<Case> {
    use Rule::*;
    let data = |rule, (mode, nodes, restarts), says| {
        let bounds = members::Bounds { mode, nodes, writes: 1, restarts, promotions: 1, subject: Subject::Proof };
        let breaks = if rule == AwaitEveryMember { members::TRUE_RECEIPT } else { members::P5 };
        Case { rule, says, breaks, within: Within::Members(bounds) }
    };
    let copies = |rule, (mode, nodes, restarts), says| {
        let bounds = members::Bounds { mode, nodes, writes: 1, restarts, promotions: 1, subject: Subject::AbsentCopies };
        Case { rule, says, breaks: members::P6, within: Within::Members(bounds) }
    };
    let lock = |rule, breaks, says| {
        let (mode, subject) = (Mode::STRICT, Subject::PatchLock);
        let bounds = members::Bounds { mode, nodes: 3, writes: 1, restarts: 0, promotions: 1, subject };
        Case { rule, says, breaks, within: Within::Members(bounds) }
    };
    let start = |rule, breaks, says| Case { rule, says, breaks, within: Within::First };
    let time = |rule, (nodes, ticks, changes, events), says| {
        let has_replacements = matches!(rule, ReplacementIsNoFence | NewMachineIsNotInSync | NewMachineIsNewMember);
        let bounds = leases::Bounds { nodes, ticks, changes, events, has_replacements };
        Case { rule, says, breaks: leases::P1, within: Within::Leases(bounds) }
    };
    let restore = |rule, (restores, promotions, has_false_words), breaks, says| {
        let bounds = recovery::Bounds { restores, promotions, has_false_words };
        Case { rule, says, breaks, within: Within::Recovery(bounds) }
    };
    let address = |rule, says| Case { rule, says, breaks: addresses::NAMED_DATA, within: Within::Addresses };
    let (strict, synchronous) = (Mode::STRICT, Mode::SYNCHRONOUS);
    vec![
        // (mode, nodes, restarts)
        data(NameTheRevision, (strict, 2, 0), "A proposal is rejected at any other revision."),
        data(NewLeaderKnowsTheLog, (strict, 2, 0), "No proposal commits once a later leader has acted."),
        data(HoldSurvey, (strict, 3, 0), "The survey holds while `Promote` is open."),
        data(HoldOrders, (strict, 2, 0), "The primary's orders hold while `SetMembers` is open."),
        data(AdmitBeforeAttaching, (strict, 3, 0), "Only members acknowledge."),
        data(LowerInLogFirst, (synchronous, 2, 0), "`acks` falls in the log first."),
        data(BarrierAfterOrders, (strict, 2, 0), "A barrier is read after the orders are in force."),
        data(BarrierAfterIdentities, (strict, 2, 1), "A new identity needs a new barrier."),
        data(ConfirmAtBarrier, (strict, 2, 0), "`confirm` waits for the barrier."),
        data(ReplaceAtBarrier, (strict, 3, 1), "`replace` waits for the barrier."),
        data(RemoveAtBarrier, (strict, 3, 0), "`remove` waits for the barrier."),
        data(NewIdentityAfterRestart, (strict, 2, 1), "Only a store that syncs keeps its identity."),
        data(NewIdentityAfterRollback, (strict, 2, 1), "An identity from an older incarnation is void."),
        data(DetachToAnswer, (strict, 3, 0), "An instance detaches before it answers."),
        data(CountAcksInForce, (synchronous, 2, 0), "A proof counts `acks`, and not the mode's number."),
        data(NewIdentityIsMissing, (strict, 3, 1), "An answer under a new identity counts as missing."),
        data(AwaitEveryMember, (strict, 2, 1), "A best survivor needs every member's answer."),
        data(PromoteNamedData, (strict, 2, 1), "The agent promotes only the data that the log names."),
        copies(AwaitDroppedCopy, (synchronous, 2, 1), "A best survivor needs the answer of a dropped copy, or covers its bound."),
        copies(BoundAtBarrier, (synchronous, 2, 1), "`bound` takes its position from a barrier."),
        copies(FormerMachineIsAbsentCopy, (strict, 2, 2), "A machine that was replaced is an absent copy."),
        start(SilenceIsNotEmpty, first::STARTS_WITH_DATA, "A silent instance does not count as empty."),
        start(FirstCoversOthers, first::STARTS_WITH_DATA, "The first primary lacks no data that another instance reports."),
        start(KeepForeignData, first::KEEPS_FOREIGN_DATA, "An agent overwrites no foreign data."),
        lock(LockedMayTakeOver, members::LOCK_BLOCKS_NOTHING, "A locked machine takes over if no other can."),
        lock(LockedIsLastChoice, members::LOCKED_IS_LAST, "A locked machine is the last choice."),
        // (nodes, ticks, changes, events)
        time(AddDrift, (2, 2, 0, 0), "Whoever waits for a lease adds the drift."),
        time(CountFromHeartbeat, (2, 3, 0, 0), "A lease counts from the heartbeat, not from the grant."),
        time(VoidEarlierGrants, (2, 0, 0, 0), "A confirmed fence voids the grants on their way."),
        time(InheritLease, (2, 0, 0, 1), "A new leader assumes that a lease runs."),
        time(AwaitLeaseLimit, (2, 2, 0, 2), "A new leader waits for `lease_limit`, not the policy's lease."),
        time(AskEveryMember, (3, 3, 0, 0), "The primary needs every member's pledge."),
        time(WitnessInSync, (2, 3, 0, 0), "A fence by expiry needs the word of a member in sync."),
        time(LatePledgeIsVoid, (3, 3, 0, 1), "A late pledge is void if its member has booted."),
        time(AssumePledgeAtBoot, (2, 3, 0, 1), "A node that has booted assumes that it had pledged."),
        time(ConfirmOnceCovered, (2, 3, 2, 0), "`confirm` waits until a lease covers earlier pledges."),
        time(ReplacementIsNoFence, (2, 0, 0, 1), "The join of another machine is no fence."),
        time(NewMachineIsNotInSync, (2, 3, 0, 1), "A new machine is not in sync, whatever its node was."),
        time(NewMachineIsNewMember, (2, 3, 1, 1), "The pledges of a former machine do not cover the new one."),
        // (restores, promotions, false words)
        restore(StayWithLeader, (1, 0, false), recovery::STAYS_WITH_LEADER, "R2: an agent leaves no leader that it hears."),
        restore(OneLogPerEra, (2, 2, false), recovery::EPOCHS_GROW, "R2: an agent follows one log in each era."),
        restore(RememberOtherLeader, (1, 0, false), recovery::STAYS_WITH_LEADER, "R3: an agent that was known to hear another leader is not asked."),
        restore(AwaitEveryAgent, (1, 1, false), recovery::ONE_PRIMARY, "R4: the roll call waits for every node that is not gone."),
        restore(LeaveGoneAlone, (1, 2, true), recovery::NOTHING_DESTROYED, "R5: a node that is declared gone gets no grant."),
        restore(StopOnlyUnfollowed, (1, 0, false), recovery::SERVERS_GO_ON, "R7: a server goes on while an agent follows it."),
        address(AwaitVoucher, "An instance that has gone away is served only once an agent vouches for it."),
        address(VouchForNamedData, "An agent vouches only for the identity that the log names."),
        address(SaveDoubt, "A proxy saves that it has seen an instance go away."),
    ]
}
