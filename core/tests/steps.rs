//! Which steps of a store's plan may be taken, and what the journal records of the destructive ones
//! (promise 11).

use tenure_core::failover::store::{
    Admitted, Aspect, Attempt, Intent, Intents, Maintenance, Planned, Precondition, Repair,
    StepKind, Withheld,
};
use tenure_core::values::Timestamp;

const NOW: Timestamp = Timestamp(1_000_000);

fn intent(what: &str, why: &str) -> Intent {
    Intent {
        what: what.to_owned(),
        why: why.to_owned(),
        detail: String::new(),
    }
}

fn copying() -> Intent {
    intent("copying all data", "diverged in epoch 2")
}

fn begin(journal: &mut Intents, intent: Intent) -> Result<Admitted, Withheld> {
    Planned::new(StepKind::Destructive(intent), "a step").admit(Maintenance::Off, journal, NOW)
}

fn after_two_copies() -> Intents {
    let mut journal = Intents::default();
    for _ in 0..2 {
        assert_eq!(begin(&mut journal, copying()), Ok(Admitted::Begins));
        assert_eq!(begin(&mut journal, copying()), Ok(Admitted::Continues));
        journal.close();
    }
    journal
}

#[test]
fn data_are_destroyed_at_most_twice_for_one_reason() {
    let mut journal = after_two_copies();
    assert_eq!(
        begin(&mut journal, copying()),
        Err(Withheld::TriedTooOften(copying()))
    );
    for another in [
        intent("copying all data", "diverged in epoch 3"),
        intent("deleting the logs", "diverged in epoch 2"),
    ] {
        assert_eq!(begin(&mut journal, another), Ok(Admitted::Begins));
    }
}

#[test]
fn an_operator_can_allow_another_attempt() {
    let mut journal = after_two_copies();
    journal.reset();
    assert_eq!(begin(&mut journal, copying()), Ok(Admitted::Begins));
}

#[test]
fn an_act_that_the_store_has_refused_leaves_no_trace() {
    let mut journal = Intents::default();
    begin(&mut journal, copying()).unwrap();
    journal.withdraw();
    assert_eq!(journal, Intents::default());
}

#[test]
fn nothing_is_destroyed_after_a_lost_journal_until_an_operator_has_looked() {
    let mut journal = Intents::lost();
    assert!(journal.is_lost());
    assert_eq!(
        begin(&mut journal, copying()),
        Err(Withheld::JournalLost(copying()))
    );
    journal.reset();
    assert!(!journal.is_lost());
    assert_eq!(begin(&mut journal, copying()), Ok(Admitted::Begins));
}

#[test]
fn an_act_is_reported_for_ten_minutes() {
    let journal = after_two_copies();
    let after = |millis| journal.recent(Timestamp(NOW.0 + millis));
    assert_eq!(after(599_999), Some((&copying(), NOW)));
    assert_eq!(after(600_000), None);
}

#[test]
fn a_step_needs_preconditions_that_are_known_to_be_met() {
    let space = |free| Precondition::FreeSpace {
        directory: "/data".to_owned(),
        needed: 100,
        free,
    };
    let admit = |free| {
        let step = Planned::new(StepKind::Routine, "saving").needing([space(free)]);
        step.admit(Maintenance::Off, &mut Intents::default(), NOW)
    };
    assert_eq!(admit(Some(100)), Ok(Admitted::Harmless));
    for free in [Some(99), None] {
        let unmet = Withheld::Unmet {
            what: "saving".to_owned(),
            precondition: Box::new(space(free)),
        };
        assert_eq!(admit(free), Err(unmet));
    }
}

#[test]
fn the_only_repair_during_maintenance_is_a_fence() {
    let is_admitted = |kind| {
        let repair = Repair::new("a problem", Planned::new(kind, "a step"));
        repair
            .admit(Maintenance::On, &mut Intents::default(), NOW)
            .is_ok()
    };
    assert!(is_admitted(StepKind::Fence));
    assert!(!is_admitted(StepKind::Role));
    assert!(!is_admitted(StepKind::Routine));
    assert!(!is_admitted(StepKind::Destructive(copying())));
}

#[test]
fn an_attempt_counts_its_steps_by_kind() {
    let mut attempt = Attempt::new(Aspect::Role);
    attempt.taken = vec!["stop", "start", "stop"];
    assert_eq!(attempt.count(|step| *step == "stop"), 2);
}
