//! Which steps of a plan may be taken: by their kind, maintenance, their preconditions and the
//! journal.

use tenure_core::failover::store::{
    Admitted, Intent, Intents, Maintenance, Planned, Precondition, Repair, StepKind, StoreVersion,
    Withheld,
};
use tenure_core::values::{Endpoint, Timestamp};

const NOW: Timestamp = Timestamp(1);

/// The answer of `admit`, without its texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Harmless,
    Begins,
    Continues,
    Waits,
    Unmet,
    JournalLost,
    TriedTooOften,
}

fn answer(admitted: &Result<Admitted, Withheld>) -> Answer {
    match admitted {
        Ok(Admitted::Harmless) => Answer::Harmless,
        Ok(Admitted::Begins) => Answer::Begins,
        Ok(Admitted::Continues) => Answer::Continues,
        Err(Withheld::Maintenance { .. } | Withheld::MaintenanceUnknown { .. }) => Answer::Waits,
        Err(Withheld::Unmet { .. }) => Answer::Unmet,
        Err(Withheld::JournalLost(_)) => Answer::JournalLost,
        Err(Withheld::TriedTooOften(_)) => Answer::TriedTooOften,
    }
}

fn intent(why: &str) -> Intent {
    Intent {
        what: "copying all data".to_owned(),
        why: why.to_owned(),
        detail: String::new(),
    }
}

fn destructive() -> StepKind {
    StepKind::Destructive(intent("it has diverged in epoch 2"))
}

fn space(free: Option<u64>) -> Precondition {
    Precondition::FreeSpace {
        directory: "data".to_owned(),
        needed: 10,
        free,
    }
}

/// A journal in which acts of this kind have begun, and the last one is still open.
fn begun(kind: &StepKind, times: usize) -> Intents {
    let mut intents = Intents::default();
    for _ in 0..times {
        intents.close();
        let admitted =
            Planned::new(kind.clone(), "a step").admit(Maintenance::Off, &mut intents, NOW);
        assert_eq!(admitted, Ok(Admitted::Begins));
    }
    intents
}

fn closed(mut intents: Intents) -> Intents {
    intents.close();
    intents
}

/// Each state of the journal, with its answer to a destructive step that nothing else withholds.
fn journals() -> [(Intents, Answer); 6] {
    let earlier = StepKind::Destructive(intent("it has diverged in epoch 1"));
    [
        (Intents::default(), Answer::Begins),
        (
            closed(begun(&destructive(), Intent::TIMES_MAX - 1)),
            Answer::Begins,
        ),
        (begun(&destructive(), Intent::TIMES_MAX), Answer::Continues),
        (
            closed(begun(&destructive(), Intent::TIMES_MAX)),
            Answer::TriedTooOften,
        ),
        (begun(&earlier, Intent::TIMES_MAX), Answer::Begins),
        (Intents::lost(), Answer::JournalLost),
    ]
}

/// Checks one way to admit a step, for every kind, maintenance, precondition and journal.
fn check(
    taken_in_maintenance: &[StepKind],
    admit: impl Fn(Planned<&'static str>, Maintenance, &mut Intents) -> Result<Admitted, Withheld>,
) {
    let kinds = [
        StepKind::Fence,
        StepKind::Role,
        StepKind::Routine,
        destructive(),
    ];
    let cases = kinds
        .iter()
        .flat_map(|kind| [(kind, Maintenance::Off), (kind, Maintenance::On)]);
    for (kind, maintenance) in cases {
        for free in [Some(10), Some(9), None] {
            for (before, if_destructive) in journals() {
                let expected =
                    if maintenance == Maintenance::On && !taken_in_maintenance.contains(kind) {
                        Answer::Waits
                    } else if free != Some(10) {
                        Answer::Unmet
                    } else if *kind == destructive() {
                        if_destructive
                    } else {
                        Answer::Harmless
                    };
                let planned =
                    Planned::new(kind.clone(), "a step").needing([space(Some(11)), space(free)]);
                let mut intents = before.clone();
                let found = answer(&admit(planned, maintenance, &mut intents));
                let case = format!("{kind:?}, {maintenance:?}, {free:?} free, {before:?}");
                assert_eq!(found, expected, "{case}");
                if expected == Answer::Begins {
                    let open = intents.open().cloned().map(StepKind::Destructive);
                    assert_eq!(open, Some(destructive()), "{case}");
                } else {
                    assert_eq!(intents, before, "{case}");
                }
            }
        }
    }
}

#[test]
fn in_maintenance_a_goal_takes_only_the_steps_of_a_fence_or_a_role() {
    check(
        &[StepKind::Fence, StepKind::Role],
        |planned, maintenance, intents| planned.admit(maintenance, intents, NOW),
    );
}

#[test]
fn in_maintenance_only_the_fence_is_repaired() {
    check(&[StepKind::Fence], |planned, maintenance, intents| {
        Repair::new("a problem", planned).admit(maintenance, intents, NOW)
    });
}

#[test]
fn an_unknown_fact_meets_no_precondition() {
    let instance = || Endpoint::new("n2:1").expect("a valid value");
    let save = |works| Precondition::WorkingSave {
        instance: instance(),
        works,
    };
    let version = |text| Precondition::Version {
        instance: instance(),
        at_least: StoreVersion { major: 8, minor: 4 },
        found: StoreVersion::parse(text),
    };
    let rows = [
        (space(Some(10)), space(Some(9)), space(None)),
        (save(Some(true)), save(Some(false)), save(None)),
        (version("8.4.3-log"), version("8.0.40"), version("unstable")),
        (version("10.0"), version("7.9"), version("9")),
    ];
    for (met, unmet, unknown) in rows {
        assert!(met.is_met(), "{met:?}");
        assert!(!unmet.is_met(), "{unmet:?}");
        assert!(!unknown.is_met(), "{unknown:?}");
    }
}
