use super::*;

const EQUAL: Found = Found::Equal { restless: 0 };

/// Takes every step that is due. The tables `a` and `b` are defined as `digests` says, and
/// `of_b` is the result for the rows of `b`. Returns the tables in the order of their steps.
fn run(ledger: &mut Ledger, at: u64, digests: [&str; 2], of_b: impl Fn() -> Found) -> String {
    let (now, mut order) = (Instant::now() + Duration::from_secs(at), String::new());
    while let Ok(job) = ledger.next(now, Timestamp(at)) {
        let defined = |(name, digest): (&str, &str)| {
            let digest = digest.to_owned();
            (
                name.to_owned(),
                Defined {
                    digest,
                    rolls_back: true,
                },
            )
        };
        let tables = ["a", "b"].into_iter().zip(digests).map(defined).collect();
        let mut found = EQUAL;
        match &job.subject {
            Subject::Schemas => ledger.discover(
                &job,
                Discovery::Schemas(["app".to_owned()].into(), BTreeMap::new()),
            ),
            Subject::Definitions(schema) => {
                ledger.discover(&job, Discovery::Tables(schema.clone(), tables))
            }
            Subject::Rows(table) => {
                order += &table.name;
                found = if table.name == "b" { of_b() } else { EQUAL };
            }
        }
        ledger.note(&job, found, Duration::ZERO, now);
    }
    order
}

fn compared() -> Ledger {
    let mut ledger = Ledger::new(Saved::default());
    assert!(ledger.is_unknown() && ledger.sameness().equal_at.is_none());
    assert_eq!(run(&mut ledger, 0, ["1", "1"], || EQUAL), "ab");
    assert_eq!(ledger.sameness().equal_at, Some(Timestamp(0)));
    assert!(!ledger.is_unknown());
    ledger
}

fn restarted(ledger: &mut Ledger) -> Ledger {
    let json = serde_json::to_string(&ledger.saved()).unwrap();
    Ledger::new(serde_json::from_str(&json).unwrap())
}

fn differs(is_outvoted: bool) -> Found {
    let what = "the rows of app.b".to_owned();
    Found::Differs {
        what,
        cursor: None,
        is_outvoted,
    }
}

#[test]
fn a_table_whose_definition_has_changed_does_not_wait_for_its_turn() {
    let mut ledger = compared();
    assert_eq!(run(&mut ledger, 6, ["1", "1"], || EQUAL), "");
    assert_eq!(run(&mut ledger, 12, ["1", "2"], || EQUAL), "b");
}

fn lagging() -> Found {
    Found::Postponed("the replica is too far behind".to_owned())
}

#[test]
fn a_switchover_waits_for_the_definitions_and_for_a_table_that_has_changed() {
    let mut ledger = compared();
    assert_eq!(ledger.awaited(), None);
    ledger.doubt_definitions();
    assert_eq!(ledger.awaited().as_deref(), Some("the definitions"));
    run(&mut ledger, 1, ["1", "2"], lagging);
    let mut ledger = restarted(&mut ledger);
    assert_eq!(ledger.awaited().as_deref(), Some("the rows of app.b"));
    run(&mut ledger, 2, ["1", "2"], || EQUAL);
    assert_eq!(ledger.awaited(), None);
}

#[test]
fn only_an_adopted_replica_is_unknown_until_each_table_was_compared() {
    let mut ledger = Ledger::new(Saved::default());
    run(&mut ledger, 0, ["1", "1"], lagging);
    assert!(restarted(&mut ledger).is_unknown());
    ledger.forget();
    ledger.doubt_definitions();
    run(&mut ledger, 1, ["1", "1"], lagging);
    assert_eq!((ledger.is_unknown(), ledger.awaited()), (false, None));
}

#[test]
fn a_doubt_and_a_difference_survive_a_restart() {
    let mut ledger = compared();
    ledger.note_replication_error("no such row in b");
    let mut ledger = restarted(&mut ledger);
    assert_eq!(run(&mut ledger, 1, ["1", "1"], || differs(true)), "ba");
    assert!(ledger.outvoted().is_some());
    let mut ledger = restarted(&mut ledger);
    assert_eq!(
        (ledger.sameness().differs.is_some(), ledger.outvoted()),
        (true, None)
    );
    run(&mut ledger, 2, ["1", "1"], || EQUAL);
    assert_eq!(ledger.sameness().differs, None);
}

#[test]
fn a_value_that_changes_too_often_is_not_taken_for_equal() {
    let mut ledger = compared();
    run(&mut ledger, 20, ["1", "1"], || differs(false));
    ledger.verify(Timestamp(21));
    run(&mut ledger, 21, ["1", "1"], || Found::Equal { restless: 1 });
    let found = ledger.sameness();
    assert!(
        found.differs.is_some() && found.obstacle.is_some(),
        "{found:?}"
    );

    let mut ledger = compared();
    run(&mut ledger, 20, ["1", "1"], || Found::Equal { restless: 1 });
    assert_eq!(ledger.sameness().equal_at, Some(Timestamp(0)));
}

#[test]
fn a_table_that_cannot_be_read_ends_a_verification_with_its_name() {
    let mut ledger = compared();
    ledger.verify(Timestamp(1));
    for at in [1, 4, 7] {
        assert!(ledger.is_verifying() && ledger.warning().is_none());
        run(&mut ledger, at, ["1", "1"], || {
            Found::Failed("app.b is corrupt".to_owned())
        });
    }
    let found = ledger.sameness();
    assert_eq!(found.verification.map(|ordered| ordered.percent), Some(100));
    assert_eq!(found.obstacle, Some(Note::truncated("app.b is corrupt")));
    assert_eq!(found.equal_at, Some(Timestamp(0)));
}
