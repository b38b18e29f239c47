//! Promotions need a fence proof and a proof of completeness.

use crate::{
    fixture::*,
    promotions::{account, at, considered, heard, now, policy_of, resting_on, strict, with},
};
use tenure_core::records::{
    Cause, Completeness, Considered, FenceProof, Mode, Policy, PrimaryPolicy, Subject,
};
use tenure_core::state::{Command, Created, RejectCode};
use tenure_core::values::{Epoch, HistoryId, Loss, Millis, NodeId, Position};

use Expect::{Changes, Rejects};

/// Promise 2: a promotion needs a valid fence proof.
#[test]
fn a_promotion_needs_a_valid_fence_proof() {
    let silent = Millis(1_100);
    let proven = || heard(&[2]);
    let unfenced = || {
        Rejects(
            RejectCode::NotFenced,
            Subject::Primary(service("sql")),
            None,
        )
    };
    table_on(
        &strict(),
        [
            (
                "confirmed",
                resting_on(FenceProof::Confirmed, proven()),
                Changes("assignment of sql"),
            ),
            (
                "its lease ran out",
                resting_on(FenceProof::LeaseOver { silent }, proven()),
                Changes("assignment of sql"),
            ),
            (
                "claims no primary, but there is one",
                resting_on(FenceProof::Nobody, proven()),
                unfenced(),
            ),
            (
                "an operator vouches, and asked for it",
                with(|said| {
                    said.account.cause = Cause::Operator;
                    said.account.fence = FenceProof::Operator;
                }),
                Changes("assignment of sql"),
            ),
            (
                "an operator vouches, but did not ask",
                resting_on(FenceProof::Operator, proven()),
                unfenced(),
            ),
        ],
    );
}

/// Promise 2, for a service that never had a primary.
#[test]
fn a_first_promotion_needs_no_fence_proof() {
    let silent = Millis(1_100);
    let idle = |fence: FenceProof| {
        with(|said| {
            (said.service, said.succeeds) = ("idle", 0);
            said.syncing = Vec::new();
            said.account = account(Cause::First, fence, Completeness::First);
        })
    };
    let unfenced = || {
        Rejects(
            RejectCode::NotFenced,
            Subject::Primary(service("idle")),
            None,
        )
    };
    table_on(
        &strict(),
        [
            (
                "the first",
                idle(FenceProof::Nobody),
                Changes("assignment of idle"),
            ),
            (
                "confirmed, but there was no primary",
                idle(FenceProof::Confirmed),
                unfenced(),
            ),
            ("nobody exited", idle(FenceProof::Exited), unfenced()),
            (
                "a lease expired, but there was no primary",
                idle(FenceProof::LeaseOver { silent }),
                unfenced(),
            ),
            (
                "vouched, but there was no primary",
                idle(FenceProof::Operator),
                unfenced(),
            ),
            (
                "an operator asked and vouched, but there was no primary",
                with(|said| {
                    (said.service, said.succeeds) = ("idle", 0);
                    said.syncing = Vec::new();
                    said.account =
                        account(Cause::Operator, FenceProof::Operator, Completeness::First);
                }),
                unfenced(),
            ),
        ],
    );
}

/// Promise 3, in the strict mode.
#[test]
fn a_promotion_must_be_as_complete_as_the_policy_requires() {
    let unproven = || Rejects(RejectCode::NotProven, of_instance("sql", named("b")), None);
    let exited = |completeness| resting_on(FenceProof::Exited, completeness);
    let lease_over = || FenceProof::LeaseOver {
        silent: Millis(1_100),
    };
    table_on(
        &strict(),
        [
            (
                "heard from all",
                exited(heard(&[2])),
                Changes("assignment of sql"),
            ),
            (
                "heard from others too",
                exited(heard(&[2, 3])),
                Changes("assignment of sql"),
            ),
            ("no instance answered", exited(heard(&[])), unproven()),
            (
                "the candidate did not answer",
                exited(heard(&[3])),
                unproven(),
            ),
            (
                "equal to one whose lease is over",
                resting_on(lease_over(), Completeness::Equal),
                unproven(),
            ),
            (
                "equal to one that an operator vouches for",
                with(|said| {
                    said.account =
                        account(Cause::Operator, FenceProof::Operator, Completeness::Equal);
                }),
                unproven(),
            ),
            (
                "claims that nothing was written",
                exited(Completeness::First),
                unproven(),
            ),
            (
                "equal to one without an orderly fence",
                exited(Completeness::Equal),
                unproven(),
            ),
            (
                "equal to one that confirmed its fence",
                resting_on(FenceProof::Confirmed, Completeness::Equal),
                Changes("assignment of sql"),
            ),
        ],
    );
}

/// Another replica proves that nothing is missing, but not that the new primary has it.
#[test]
fn a_promotion_needs_the_answer_of_the_new_primary() {
    let mut world = strict();
    world.must(set_members(&world.state, "sql", &[1, 3], &[]));
    let by = |nodes: &[u64]| resting_on(FenceProof::Exited, heard(nodes));
    let unproven = Rejects(RejectCode::NotProven, of_instance("sql", named("b")), None);
    table_on(&world, [("heard from another one", by(&[3]), unproven)]);
}

#[test]
fn a_promotion_loses_no_more_than_the_policy_allows() {
    let forbidden = |subject| Rejects(RejectCode::LossForbidden, subject, None);
    let exited = |completeness| resting_on(FenceProof::Exited, completeness);
    let safe = |completeness| {
        with(|said| {
            said.service = "safe";
            said.syncing = Vec::new();
            said.account.completeness = completeness;
        })
    };
    table_on(
        &World::small(),
        [
            (
                "below the bound",
                exited(Completeness::Bounded { lacks: 9 }),
                Changes("assignment of sql"),
            ),
            (
                "at the bound",
                exited(Completeness::Bounded { lacks: 10 }),
                Changes("assignment of sql"),
            ),
            (
                "over the bound",
                exited(Completeness::Bounded { lacks: 11 }),
                forbidden(of_instance("sql", named("b"))),
            ),
            (
                "a proof, although no write has waited for a replica",
                exited(heard(&[2])),
                Rejects(RejectCode::NotProven, of_instance("sql", named("b")), None),
            ),
            (
                "not known",
                exited(Completeness::Unknown),
                forbidden(of_instance("sql", named("b"))),
            ),
            (
                "a loss of nothing, in the strict mode",
                safe(Completeness::Bounded { lacks: 0 }),
                forbidden(of_instance("safe", named("b"))),
            ),
            (
                "not known, in the strict mode",
                safe(Completeness::Unknown),
                forbidden(of_instance("safe", named("b"))),
            ),
            (
                "no replica was in sync, in the strict mode",
                safe(heard(&[2])),
                Rejects(RejectCode::NotProven, of_instance("safe", named("b")), None),
            ),
        ],
    );
}

#[test]
fn in_the_asynchronous_mode_every_loss_is_allowed_and_counted() {
    for completeness in [
        Completeness::Unknown,
        Completeness::Bounded { lacks: 1 << 40 },
    ] {
        let mut world = World::small();
        world.must(policy_of(&world, Mode::ASYNCHRONOUS));
        let lossy = resting_on(FenceProof::Exited, completeness);
        assert_eq!(world.must(lossy), Some(Created::Epoch(Epoch(2))));
        let sql = now(&world, "sql");
        assert_eq!((sql.epoch, sql.loss), (Epoch(2), Loss(1)));
    }
}

/// Promise 3: `apply` does not take the planner's word. The positions in the receipt must bear the
/// claim out.
#[test]
fn a_claim_that_nothing_is_lost_must_follow_from_the_positions() {
    let foreign = Position::at(HistoryId::of_epoch(Epoch(9)), 900);
    let rows = [
        (heard(&[2]), Position::Unknown),
        (heard(&[2]), Position::Empty),
        (heard(&[2]), foreign),
        (Completeness::Equal, at(99)),
    ];
    for (claim, position) in rows {
        let command = with(|said| {
            (said.account.fence, said.account.completeness) = (FenceProof::Confirmed, claim);
            said.account.considered = vec![Considered {
                position,
                ..considered(NodeId(2))
            }];
        });
        assert_eq!(strict().must_reject(command).code, RejectCode::NotProven);
    }
}

/// The old primary a goes on after a restart. `of_b` is the position of its only replica.
fn goes_on(completeness: Completeness, of_b: Position) -> Command {
    with(|said| {
        (said.to, said.in_sync, said.syncing) = (member(1, 1), vec![1], vec![2]);
        said.account.completeness = completeness;
        said.account.considered[1].position = of_b;
    })
}

fn refusal(world: &World, command: Command) -> Option<RejectCode> {
    let outcome = world.clone().apply(command).outcome;
    outcome.into_result().err().map(|reject| reject.code)
}

#[test]
fn a_primary_has_kept_all_only_with_its_identity_and_a_replica_that_is_back_with_data() {
    let (world, unproven) = (strict(), Some(RejectCode::NotProven));
    let kept = |of_b| goes_on(Completeness::Kept, of_b);
    assert_eq!(refusal(&world, kept(at(90))), None);
    assert_eq!(refusal(&world, kept(Position::Empty)), unproven);
    assert_eq!(refusal(&world, kept(Position::Unknown)), unproven);
    let mut with_other_data = kept(at(90));
    if let Command::Promote { members, .. } = &mut with_other_data {
        members.identities.insert(NodeId(1), OTHER_DATA.into());
    }
    assert_eq!(refusal(&world, with_other_data), unproven);
    let of_a_replica = resting_on(FenceProof::Exited, Completeness::Kept);
    assert_eq!(refusal(&world, of_a_replica), unproven);
}

#[test]
fn a_best_survivor_needs_the_answers_of_all_members_and_claims_no_more_than_they_show() {
    let foreign = || Position::at(HistoryId::new("x").expect("a short name"), 900);
    for (has_all_that_survived, of_b, is_accepted) in [
        (true, at(100), true),
        (true, Position::Empty, true),
        (true, foreign(), false),
        (false, foreign(), true),
        (false, at(101), false),
        (false, Position::Unknown, false),
    ] {
        let command = goes_on(
            Completeness::BestSurvivor {
                has_all_that_survived,
            },
            of_b.clone(),
        );
        let expected = (!is_accepted).then_some(RejectCode::NotProven);
        assert_eq!(
            refusal(&strict(), command),
            expected,
            "{has_all_that_survived} {of_b:?}"
        );
    }
}

#[test]
fn a_best_survivor_counts_as_a_loss_and_the_policy_can_forbid_it() {
    let has_all_that_survived = true;
    let command = goes_on(
        Completeness::BestSurvivor {
            has_all_that_survived,
        },
        at(90),
    );
    let mut world = strict();
    world.must(command.clone());
    assert_eq!(now(&world, "sql").loss, Loss(1));
    assert!(
        !world
            .state
            .receipt(&service("sql"), Epoch(2))
            .unwrap()
            .reviewed
    );

    let mut world = strict();
    world.must(Command::UpdateService {
        name: service("sql"),
        expected: world.at_service("sql"),
        policy: Policy::Primary(PrimaryPolicy {
            best_survivor: false,
            ..PrimaryPolicy::default()
        }),
    });
    assert_eq!(refusal(&world, command), Some(RejectCode::NotProven));
}
