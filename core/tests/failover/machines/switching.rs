//! A switchover, message by message.

use super::controller::{Bench, answering, beat, idle, message, position, serving};
use super::scene::{Scene, exited, strict};
use crate::failover::world::service;
use crate::fixture::{DATA, OTHER_DATA};
use tenure_core::failover::controller::{ControllerInput, ControllerOutput, OperatorRequest};
use tenure_core::failover::decision::{Activity, Blocker, BlockerKind, SwitchoverStep};
use tenure_core::failover::{DesiredRole, InstanceStatus, Presence, PrimaryState, Surveyed};
use tenure_core::records::{Completeness, InstanceRole, NodeRef, Sameness};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, Millis, NodeId, Note};

/// A leader that is asked to move the primary from n1 to n2.
struct Move {
    bench: Bench,
    sequence: u64,
    /// What the candidate reports of its comparison.
    sameness: Option<Sameness>,
}

impl Move {
    /// The candidate is close behind the primary.
    fn new() -> Self {
        let mut of = Self::asked_for();
        let asked = of.to(90, None).expect("the candidate is asked first");
        of.to(90, Some(asked));
        of.bench.pass_log_check();
        of
    }

    /// The candidate has not answered a survey yet.
    fn asked_for() -> Self {
        let mut of = Self {
            bench: Bench::new(),
            sequence: 0,
            sameness: None,
        };
        of.bench.pass(20);
        of.from(PrimaryState::Primary(Epoch(1)), 90);
        of.to(90, None);
        of.bench.tell(ControllerInput::Ask {
            ask: 1,
            request: OperatorRequest::Switchover {
                service: service(),
                discard: Default::default(),
                to: Some(NodeRef::Id(NodeId(2))),
                reason: Note::default(),
            },
        });
        of
    }

    fn checks_the_log(&self) -> bool {
        let mut proposed = self.bench.proposed.iter();
        proposed.any(|(_, command)| *command == Command::Batch(Vec::new()))
    }

    /// Lets time pass, 20 ms at each tick.
    fn ticks(&mut self, count: u64) -> Vec<ControllerOutput> {
        let mut out = Vec::new();
        for _ in 0..count {
            self.bench.now = self.bench.now.after(Millis(20));
            self.bench.quorum();
            out.extend(self.bench.tell(ControllerInput::Tick));
        }
        out
    }

    /// Sends the old primary's heartbeat. Returns whether it should serve, and whether it should
    /// pause writes.
    fn from(&mut self, primary_state: PrimaryState, offset: u64) -> (bool, bool) {
        self.sequence += 1;
        let mut status = serving(1);
        status.primary_state = primary_state;
        status.report.position = position(offset);
        let grant = self.bench.answer(1, beat(7, self.sequence, (5, 1), status));
        let directive = message(&grant).0;
        let serves = matches!(directive.wanted, DesiredRole::Primary { .. });
        (serves, directive.quiesce.is_some())
    }

    /// Sends the candidate's heartbeat, with an answer to `survey_id`. Returns the next survey id.
    fn to(&mut self, offset: u64, survey_id: Option<u64>) -> Option<u64> {
        self.sequence += 1;
        let mut status = following(offset);
        status.report.facts.sameness = self.sameness.clone().map(Box::new);
        status.surveyed = survey_id.map(|survey_id| Surveyed {
            position: position(offset),
            ..answering(survey_id, 0).surveyed.expect("it answers")
        });
        let grant = self.bench.answer(2, beat(7, self.sequence, (5, 1), status));
        message(&grant).0.survey
    }
}

/// Why the leader did not move the primary, if it has answered.
fn refusal(out: &[ControllerOutput]) -> Option<Blocker> {
    out.iter().find_map(|output| {
        if let ControllerOutput::Answer { answer, .. } = output {
            Some(answer.clone().expect_err("a blocker"))
        } else {
            None
        }
    })
}

fn following(offset: u64) -> InstanceStatus {
    let mut status = idle();
    status.linked = true;
    status.report.role = Some((InstanceRole::Replica, Epoch(1)));
    status.report.position = position(offset);
    status
}

const HOLDS: PrimaryState = PrimaryState::Primary(Epoch(1));
const PAUSED: PrimaryState = PrimaryState::Quiesced(Epoch(1));
const FENCED: PrimaryState = PrimaryState::Idle(Epoch(1));

/// A switchover whose candidate has caught up, and has not ended its comparison.
fn awaiting_a_comparison() -> Move {
    let mut of = Move::asked_for();
    of.sameness = Some(Sameness {
        awaited: Some(Note::truncated("the definitions")),
        ..Sameness::default()
    });
    let asked = of.to(90, None);
    of.to(90, asked);
    assert!(!of.checks_the_log());
    of
}

#[test]
fn writes_are_paused_only_once_the_candidate_is_compared() {
    let mut of = awaiting_a_comparison();
    of.sameness = Some(Sameness::default());
    let asked = of.to(90, None);
    of.to(90, asked);
    of.bench.pass_log_check();
    assert_eq!(of.from(HOLDS, 90), (true, true));
}

#[test]
fn a_switchover_ends_without_a_pause_if_the_comparison_finds_a_difference() {
    let mut of = awaiting_a_comparison();
    of.sameness = Some(Sameness {
        differs: Some(Note::truncated("the routine shop.checkout")),
        ..Sameness::default()
    });
    let asked = of.to(90, None);
    assert_eq!((of.to(90, asked), of.checks_the_log()), (None, false));
    assert_eq!(of.from(HOLDS, 90), (true, false));
}

#[test]
fn a_check_of_the_log_without_an_outcome_is_repeated() {
    let mut of = Move::asked_for();
    let asked = of.to(90, None);
    of.to(90, asked);
    let (proposal, _) = of.bench.proposed.pop().expect("the check");
    let outcome = None;
    of.bench
        .tell(ControllerInput::Outcome { proposal, outcome });
    assert_eq!(of.from(HOLDS, 90), (true, false), "writes go on");
    of.ticks(2);
    of.bench.pass_log_check();
    assert_eq!(of.from(HOLDS, 90), (true, true));
}

#[test]
fn a_void_promotion_is_proposed_again_on_new_positions() {
    let mut of = Move::new();
    of.from(PAUSED, 100);
    let caught_up = of.to(100, None);
    of.to(100, caught_up);
    of.from(FENCED, 100);
    let before = of.to(100, None);
    of.to(100, before);
    assert_eq!(of.bench.promotions(), [2]);
    of.bench.commit(Command::VoidProposals {
        service: service(),
        expected: of.bench.state.assignment().modified,
    });
    assert_eq!(refusal(&of.ticks(1)), None);
    assert_eq!(of.from(FENCED, 100), (false, false), "the fence holds");
    let after = of.to(100, before);
    assert_eq!(of.bench.promotions(), [2], "the old answer does not count");
    of.to(100, after);
    assert_eq!(of.bench.promotions(), [2, 2]);
}

#[test]
fn the_steps_of_a_switchover_wait_for_one_another() {
    let mut of = Move::new();
    assert_eq!(
        of.from(HOLDS, 95),
        (true, true),
        "the primary must pause writes"
    );
    assert_eq!(of.to(95, None), None);
    of.from(PAUSED, 100);
    let first = of.to(98, None).unwrap();
    let second = of.to(98, Some(first)).unwrap();
    assert!(second > first, "the candidate is surveyed again");
    assert_eq!(
        of.from(PAUSED, 100),
        (true, true),
        "the primary is not fenced yet"
    );
    of.to(100, Some(second));
    assert_eq!(
        of.from(PAUSED, 100),
        (false, false),
        "the primary must be fenced"
    );
    assert_eq!(of.bench.promotions(), [0_u64; 0]);
    // At the fence, the primary is further ahead than it had reported.
    of.from(FENCED, 120);
    let third = of.to(110, None).unwrap();
    let fourth = of.to(110, Some(third)).unwrap();
    assert_eq!(
        of.bench.promotions(),
        [0_u64; 0],
        "the candidate lacks writes from before the fence"
    );
    of.to(120, Some(fourth));
    assert_eq!(of.bench.promotions(), [2]);
    let Some((_, Command::Promote { account, .. })) = of.bench.proposed.pop() else {
        panic!("the last proposal is the promotion");
    };
    assert_eq!(account.completeness, Completeness::Equal);
}

/// A replica that is in sync may still have seconds of work to apply. Pausing writes meanwhile
/// would block clients needlessly.
#[test]
fn writes_continue_until_the_candidate_is_close_behind() {
    let mut of = Move::asked_for();
    let first = of.to(10, None).unwrap();
    assert_eq!(of.to(20, Some(first)), Some(first), "the next survey waits");
    of.bench.pass(600);
    assert_eq!(
        of.from(HOLDS, 500),
        (true, false),
        "the candidate is far behind"
    );
    let second = of.to(30, Some(first)).unwrap();
    assert!(second > first);
    // The candidate took 600 ms to reach the primary's position. That is more than half of the
    // allowed write pause.
    let third = of.to(90, Some(second)).unwrap();
    assert!(
        third > second,
        "the candidate must reach the current position"
    );
    assert_eq!(of.from(HOLDS, 510), (true, false));
    of.to(500, Some(third));
    assert_eq!(
        of.from(HOLDS, 515),
        (true, false),
        "the log is not checked yet"
    );
    of.bench.pass_log_check();
    assert_eq!(
        of.from(HOLDS, 520),
        (true, true),
        "the candidate is close behind"
    );
}

#[test]
fn only_its_own_committed_entry_lets_a_switchover_pause_the_writes() {
    let mut of = Move::asked_for();
    let asked = of.to(90, None);
    of.to(90, asked);
    for (proposal, command) in std::mem::take(&mut of.bench.proposed) {
        let is_check = command == Command::Batch(Vec::new());
        let outcome = (!is_check).then(|| of.bench.state.commit(command));
        of.bench
            .tell(ControllerInput::Outcome { proposal, outcome });
    }
    assert_eq!(of.from(HOLDS, 95), (true, false));
    let blocker = refusal(&of.ticks(50)).expect("the operator gets an answer");
    assert!(timed_out(&blocker, SwitchoverStep::CheckLog), "{blocker}");
}

#[test]
fn a_candidate_that_stays_behind_never_stops_writes() {
    let mut of = Move::asked_for();
    let mut answers = Vec::new();
    for step in 1..=110 {
        assert_eq!(of.from(HOLDS, 90 + step), (true, false));
        of.to(10, None);
        answers.extend(of.ticks(5));
    }
    let blocker = refusal(&answers).expect("the operator gets an answer");
    assert_eq!(blocker.kind(), BlockerKind::Aborted);
    assert!(timed_out(&blocker, SwitchoverStep::Approach), "{blocker}");
}

#[test]
fn reports_of_the_old_primary_from_before_its_directive_are_ignored() {
    let mut of = Move::new();
    of.bench.now = of.bench.now.after(Millis(10));
    of.from(PAUSED, 100);
    let asked = of.to(100, None).unwrap();
    of.to(100, Some(asked));
    assert_eq!(of.bench.promotions(), [0_u64; 0]);
    assert_eq!(of.from(PAUSED, 100), (false, false));
}

#[test]
fn a_switchover_that_times_out_is_rolled_back() {
    let mut of = Move::new();
    of.from(PAUSED, 100);
    of.bench.pass(900);
    of.from(PAUSED, 100);
    of.to(90, None);
    let answers = of.ticks(10);
    let blocker = refusal(&answers).expect("the operator gets an answer");
    assert_eq!(blocker.kind(), BlockerKind::Aborted);
    assert!(timed_out(&blocker, SwitchoverStep::CatchUp), "{blocker}");
    assert_eq!(
        of.from(PAUSED, 100),
        (true, false),
        "the primary keeps serving"
    );
}

fn timed_out(blocker: &Blocker, at: SwitchoverStep) -> bool {
    matches!(blocker, Blocker::SwitchoverTimedOut { to, step, .. } if to.as_str() == "n2" && *step == at)
}

/// A switchover to n3 whose fence has ended the primary's process.
fn fenced_by_an_exit() -> Scene {
    let mut scene = Scene::steady(&strict());
    let request = OperatorRequest::Switchover {
        service: service(),
        discard: Default::default(),
        to: Some(NodeId(3).into()),
        reason: Note::default(),
    };
    assert_eq!(scene.ask(request), None);
    scene.answer(0);
    scene.bench.pass_log_check();
    scene.run(20);
    let primary_state = PrimaryState::Quiesced(Epoch(1));
    scene.says(
        1,
        InstanceStatus {
            primary_state,
            ..serving(1)
        },
    );
    scene.answer(0);
    scene.says(1, exited());
    scene.run(100);
    assert!(
        matches!(scene.after(0), Ok(Activity::Switchover { .. })),
        "{:?}",
        scene.after(0)
    );
    scene
}

#[test]
fn a_switchover_whose_fence_is_a_restart_ends_at_its_target_with_one_proof_or_the_other() {
    let back = |data| InstanceStatus {
        presence: Presence::Exited,
        data: Some(data),
        ..idle()
    };
    let heard = crate::promotions::heard(&[2, 3]);
    for (status, after, proof) in [
        (back(DATA), 20, Completeness::Equal),
        (back(OTHER_DATA), 20, heard.clone()),
        (exited(), 1_000, heard),
    ] {
        let mut scene = fenced_by_an_exit();
        scene.says(1, status);
        scene.run(after);
        scene.answer(0);
        assert_eq!(scene.bench.promotions(), [3], "{:?}", scene.after(0));
        assert_eq!(scene.account().completeness, proof);
    }
}
