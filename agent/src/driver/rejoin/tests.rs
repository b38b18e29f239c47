//! Tries every combination of evidence against the invariants of a rejoin.
//!
//! | # | Invariant |
//! |---|---|
//! | R1 | Nothing is overwritten unless it is empty, covered, kept, or given up by an operator. |
//! | R2 | Under an outdated goal nothing is destroyed, and only what was just compared is attached. |
//! | R3 | Unknown is never favourable: data that were not compared are never attached or rewound, and never reported as covered. |
//! | R4 | With `on_diverged = "block"`, only an order or an empty instance gets a copy, and no write of a client is given up. |
//! | R5 | A rewind and a copy are journalled under the epoch, and an attach is not. |
//! | R6 | No copy takes a replica that the primary may need, and nothing follows a failed copy at once. |
//! | R7 | The last copy of what a primary has lost stays, unless an operator gives it up. |
//! | R8 | A loss is reported exactly if positions show writes that change data. |
//! | R9 | Nothing is saved that is covered, and a block names its remedy. |
//! | R10 | A replacement that was not verified is made again as a copy. |
//! | R11 | With the default setting, a rejoin goes on by itself unless something above forbids it. |

use std::collections::BTreeSet;

use tenure_core::failover::store::{Planned, StepKind};
use tenure_core::values::{Endpoint, Epoch};

use super::*;

/// A decision without its sentences.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Does {
    Wait,
    Block,
    SetAside,
    AskToLeave,
    Attach,
    Rewind,
    Copy,
}

/// One combination of evidence, and what the machine makes of it.
#[derive(Debug)]
struct Case<'a> {
    evidence: RejoinEvidence<'a>,
    does: Does,
    sentence: String,
    planned: Option<Planned<RejoinPermit>>,
}

impl<'a> Case<'a> {
    fn of(evidence: RejoinEvidence<'a>) -> Self {
        let (does, sentence, permission) = match decide(&evidence) {
            RejoinDecision::Wait(why) => (Does::Wait, why, None),
            RejoinDecision::Block(why) => (Does::Block, why, None),
            RejoinDecision::SetAside => (Does::SetAside, String::new(), None),
            RejoinDecision::AskToLeave => (Does::AskToLeave, String::new(), None),
            RejoinDecision::Attach(permission) => (Does::Attach, String::new(), Some(permission)),
            RejoinDecision::Rewind(permission) => (Does::Rewind, String::new(), Some(permission)),
            RejoinDecision::Copy(permission) => (Does::Copy, String::new(), Some(permission)),
        };
        Self {
            evidence,
            does,
            sentence,
            planned: permission.map(|permission| permission.plan(|permit| permit)),
        }
    }

    /// An attach counts, because a store may fetch all data by itself.
    fn overwrites(&self) -> bool {
        self.planned.is_some()
    }

    fn destroys(&self) -> bool {
        matches!(self.does, Does::Rewind | Does::Copy)
    }

    fn has_nothing_to_lose(&self) -> bool {
        match self.evidence.data {
            OwnData::Empty | OwnData::Covered(_) | OwnData::BadCopy { .. } => true,
            OwnData::Extra { .. } => self.evidence.set_aside == SetAside::Harmless,
            OwnData::NotCompared { .. }
            | OwnData::Foreign { .. }
            | OwnData::LostByPrimary { .. } => false,
        }
    }

    fn is_kept(&self) -> bool {
        matches!(
            self.evidence.set_aside,
            SetAside::Harmless | SetAside::Saved(_) | SetAside::ByReplacement { .. }
        )
    }

    /// What the leader hears once the instance follows.
    fn reported(&self) -> Option<Rejoin> {
        let mut pending = PendingRejoin::default();
        pending.note(&self.planned.as_ref()?.step);
        pending.proof().rejoin.map(|(rejoin, _)| rejoin)
    }
}

fn all_data() -> Vec<OwnData> {
    let mut all = vec![
        OwnData::Empty,
        OwnData::Covered(Coverage::Contents),
        OwnData::Covered(Coverage::Replicated),
        OwnData::NotCompared { why: "why".into() },
        OwnData::Foreign { why: "why".into() },
        OwnData::BadCopy { why: "why".into() },
        OwnData::LostByPrimary {
            finding: needs_operator("lost"),
        },
    ];
    for lacks_writes in [false, true] {
        all.push(OwnData::Covered(Coverage::Position { lacks_writes }));
        all.push(OwnData::Extra {
            writes: "writes".into(),
            lacks_writes,
        });
    }
    all
}

fn all_saves() -> Vec<SetAside> {
    let file = SavedWrites {
        what: "writes".into(),
        bytes: 1,
        path: "/saved".into(),
    };
    let kept = |saved| SetAside::ByReplacement {
        place: "a directory",
        saved,
    };
    vec![
        SetAside::Due,
        SetAside::Harmless,
        SetAside::Counted,
        SetAside::Saved(file.clone()),
        kept(None),
        kept(Some(file)),
        SetAside::Impossible { why: "why" },
    ]
}

/// Replaces each combination by one for each of these values.
fn vary<'a, Value: Clone>(
    all: &mut Vec<RejoinEvidence<'a>>,
    values: &[Value],
    set: fn(&mut RejoinEvidence<'a>, Value),
) {
    for mut evidence in std::mem::take(all) {
        for value in values {
            set(&mut evidence, value.clone());
            all.push(evidence.clone());
        }
    }
}

/// Checks every combination for which `applies` is true. There must be one.
#[rustfmt::skip]
fn whenever(applies: impl Fn(&Case<'_>) -> bool, mut holds: impl FnMut(&Case<'_>) -> bool) {
    use Acknowledging::{AskedToLeave, MayBeNeeded, NotNeeded};
    let [here, primary] = ["here:1", "primary:1"].map(|text| Endpoint::new(text).unwrap());
    let mut all = vec![RejoinEvidence {
        here: &here,
        primary: &primary,
        epoch: Epoch(7),
        goal: GoalAge::Current,
        is_ordered: false,
        was_primary: false,
        data: OwnData::Empty,
        set_aside: SetAside::Due,
        method: RejoinMethod::Attach,
        on_diverged: OnDiverged::Block,
        acknowledging: NotNeeded,
        failed_copy: None,
    }];
    let rewind = RejoinMethod::Rewind { what: "rewinding", why: "why".into() };
    vary(&mut all, &[GoalAge::Current, GoalAge::Outdated], |evidence, value| evidence.goal = value);
    vary(&mut all, &[false, true], |evidence, value| evidence.is_ordered = value);
    vary(&mut all, &[false, true], |evidence, value| evidence.was_primary = value);
    vary(&mut all, &all_data(), |evidence, value| evidence.data = value);
    vary(&mut all, &all_saves(), |evidence, value| evidence.set_aside = value);
    vary(&mut all, &[RejoinMethod::Attach, rewind, RejoinMethod::copy("why")], |evidence, value| evidence.method = value);
    vary(&mut all, &[OnDiverged::Block, OnDiverged::SaveAndResync], |evidence, value| evidence.on_diverged = value);
    vary(&mut all, &[NotNeeded, MayBeNeeded, AskedToLeave], |evidence, value| evidence.acknowledging = value);
    vary(&mut all, &[None, Some("error".to_owned())], |evidence, value| evidence.failed_copy = value);
    assert_eq!(all.len(), 22_176);
    let mut cases = all.into_iter().map(Case::of).filter(applies).peekable();
    assert!(cases.peek().is_some(), "the invariant applies to no case");
    for case in cases {
        assert!(holds(&case), "{case:#?}");
    }
}

#[test]
fn r1_nothing_is_overwritten_unless_it_is_covered_kept_or_given_up() {
    whenever(
        |case| case.overwrites(),
        |case| case.evidence.is_ordered || case.has_nothing_to_lose() || case.is_kept(),
    );
    whenever(
        |case| case.does == Does::Attach,
        |case| case.has_nothing_to_lose() && !case.evidence.is_ordered,
    );
}

#[test]
fn r2_an_outdated_goal_destroys_nothing() {
    whenever(
        |case| case.evidence.goal == GoalAge::Outdated && case.does != Does::Wait,
        |case| {
            let data = &case.evidence.data;
            let is_compared = matches!(data, OwnData::Empty | OwnData::Covered(_));
            case.does == Does::Attach
                && is_compared
                && *data != OwnData::Covered(Coverage::Replicated)
        },
    );
}

#[test]
fn r3_data_that_were_not_compared_never_count_as_covered() {
    whenever(
        |case| matches!(case.evidence.data, OwnData::NotCompared { .. }) && case.overwrites(),
        |case| {
            let is_told = case.reported() == Some(Rejoin::NotCompared);
            let is_an_ordered_replica = case.evidence.is_ordered && case.reported().is_none();
            case.does == Does::Copy && (is_told || is_an_ordered_replica)
        },
    );
}

#[test]
fn foreign_data_go_only_by_an_order_however_well_they_are_saved() {
    whenever(
        |case| matches!(case.evidence.data, OwnData::Foreign { .. }) && case.overwrites(),
        |case| case.evidence.is_ordered,
    );
}

#[test]
fn r4_block_blocks() {
    whenever(
        |case| case.evidence.on_diverged == OnDiverged::Block && !case.evidence.is_ordered,
        |case| match case.does {
            Does::Copy | Does::AskToLeave => case.evidence.data == OwnData::Empty,
            Does::Attach | Does::Rewind => case.has_nothing_to_lose(),
            Does::Wait | Does::Block | Does::SetAside => true,
        },
    );
}

#[test]
fn r5_whatever_destroys_is_journalled() {
    whenever(
        |case| case.overwrites(),
        |case| match &case.planned.as_ref().unwrap().kind {
            StepKind::Destructive(intent) => {
                case.destroys()
                    && intent.why.ends_with("(epoch 7)")
                    && (intent.what == COPY) == (case.does == Does::Copy)
            }
            StepKind::Fence | StepKind::Role | StepKind::Routine => !case.destroys(),
        },
    );
}

#[test]
fn r6_a_copy_waits_until_the_primary_can_afford_it() {
    whenever(
        |case| case.does == Does::Copy,
        |case| case.evidence.acknowledging == Acknowledging::NotNeeded,
    );
    whenever(
        |case| case.evidence.failed_copy.is_some(),
        |case| !case.overwrites() && case.does != Does::AskToLeave,
    );
    // A replica must not leave the members for a copy that would then be refused.
    whenever(
        |case| case.does == Does::AskToLeave,
        |case| {
            let mut left = case.evidence.clone();
            left.acknowledging = Acknowledging::NotNeeded;
            Case::of(left).does == Does::Copy
        },
    );
}

#[test]
fn r7_the_last_copy_of_what_a_primary_has_lost_stays() {
    whenever(
        |case| matches!(case.evidence.data, OwnData::LostByPrimary { .. }),
        |case| case.evidence.is_ordered || matches!(case.does, Does::Wait | Does::Block),
    );
}

#[test]
fn r8_a_loss_is_reported_exactly_if_there_is_evidence_of_it() {
    whenever(
        |case| case.overwrites(),
        |case| {
            let has_evidence = matches!(case.evidence.data, OwnData::Extra { .. })
                && case.evidence.set_aside != SetAside::Harmless
                && !case.evidence.is_ordered;
            case.reported().is_some_and(Rejoin::shows_lost_writes) == has_evidence
        },
    );
    whenever(
        |case| case.overwrites() && case.evidence.was_primary,
        |case| case.reported().is_some() || matches!(case.evidence.data, OwnData::BadCopy { .. }),
    );
    whenever(
        |case| {
            let is_saved = matches!(case.evidence.set_aside, SetAside::Saved(_));
            case.overwrites() && is_saved && !case.has_nothing_to_lose()
        },
        |case| {
            let remark = case.planned.as_ref().unwrap().step.remark();
            case.evidence.is_ordered || remark.unwrap().contains("/saved")
        },
    );
}

#[test]
fn r9_nothing_is_saved_or_blocked_for_no_reason() {
    whenever(
        |case| case.does == Does::SetAside,
        |case| !case.has_nothing_to_lose() && !case.is_kept() && !case.evidence.is_ordered,
    );
    whenever(
        |case| case.does == Does::Block,
        |case| case.sentence.contains(RESEED) && !case.evidence.is_ordered,
    );
}

#[test]
fn r10_a_bad_copy_is_made_again() {
    whenever(
        |case| matches!(case.evidence.data, OwnData::BadCopy { .. }) && case.overwrites(),
        |case| case.does == Does::Copy,
    );
}

#[test]
fn r11_a_rejoin_goes_on_by_itself() {
    let mut seen = BTreeSet::new();
    whenever(
        |case| {
            let evidence = &case.evidence;
            let needs_order = matches!(
                evidence.data,
                OwnData::LostByPrimary { .. } | OwnData::Foreign { .. }
            );
            evidence.goal == GoalAge::Current
                && evidence.on_diverged == OnDiverged::SaveAndResync
                && evidence.acknowledging == Acknowledging::NotNeeded
                && evidence.failed_copy.is_none()
                && (evidence.is_ordered
                    || case.has_nothing_to_lose()
                    || (case.is_kept() && !needs_order))
        },
        |case| {
            seen.insert(case.does);
            case.overwrites()
        },
    );
    assert_eq!(seen, [Does::Attach, Does::Rewind, Does::Copy].into());
}

#[test]
fn a_goal_is_outdated_if_only_the_primary_records_a_later_epoch() {
    let age =
        |own: Option<u64>, primary| GoalAge::of(Epoch(2), own.map(Epoch), Some(Epoch(primary)));
    assert_eq!(age(Some(1), 2), GoalAge::Current);
    assert_eq!(age(Some(1), 3), GoalAge::Outdated);
    assert_eq!(age(None, 3), GoalAge::Outdated);
    assert_eq!(age(Some(7), 7), GoalAge::Current);
    assert_eq!(age(Some(7), 8), GoalAge::Outdated);
}
