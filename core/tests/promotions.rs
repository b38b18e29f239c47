//! Promotions: the parts of a leader's decision that `apply` checks again.

use crate::fixture::*;
use std::collections::BTreeSet;
use tenure_core::records::{
    Account, Assignment, Cause, Completeness, Considered, Evidence, FenceProof, Lifecycle, Mode,
    PinKind, Policy, PrimaryPolicy, Subject, Timeline,
};
use tenure_core::state::{Command, RejectCode};
use tenure_core::values::limits::{CONSIDERED_MAX, EVIDENCE_MAX, IN_SYNC_MAX};
use tenure_core::values::{Epoch, HistoryId, Loss, Member, NodeId, Position};

use Expect::{Changes, Rejects};

/// The fields of a valid promotion, which tests then alter.
#[derive(Clone)]
pub struct Said {
    pub service: &'static str,
    pub to: Member,
    pub succeeds: u64,
    pub in_sync: Vec<u64>,
    pub syncing: Vec<u64>,
    /// The acknowledgements in force under the new primary.
    pub acks: u32,
    pub account: Account,
}

pub fn nodes(of: &[u64]) -> BTreeSet<NodeId> {
    of.iter().copied().map(NodeId).collect()
}

pub fn at(offset: u64) -> Position {
    Position::at(HistoryId::of_epoch(Epoch(1)), offset)
}

/// The row of a candidate that has all of the old primary's writes.
pub fn considered(node: NodeId) -> Considered {
    Considered {
        node,
        position: at(100),
        passed_over: None,
        restarted: false,
    }
}

/// An account in which every candidate has the same position as the old primary.
pub fn account(cause: Cause, fence: FenceProof, completeness: Completeness) -> Account {
    Account {
        cause,
        fence,
        completeness,
        evidence: vec![Evidence::Exited {
            service: service("sql"),
            node: crate::fixture::node_name("a"),
        }],
        considered: (1..=9).map(|node| considered(NodeId(node))).collect(),
        timeline: Timeline::new(),
        old_primary: at(100),
    }
}

pub fn heard(of: &[u64]) -> Completeness {
    Completeness::Proven { heard: nodes(of) }
}

/// The small world, in which the writes of `sql` wait for a replica. Only then can there be a
/// proof.
pub fn strict() -> World {
    let mut world = World::small();
    world.must(policy_of(&world, Mode::STRICT));
    world.must(set_members(&world.state, "sql", &[1, 2], &[]));
    world
}

/// In the [`strict`] world: b takes `sql` over from a, which has exited.
pub fn said() -> Said {
    Said {
        service: "sql",
        to: member(2, 1),
        succeeds: 1,
        in_sync: vec![2],
        syncing: vec![3],
        acks: 1,
        account: account(Cause::Exited, FenceProof::Exited, heard(&[2])),
    }
}

impl Said {
    pub fn command(self) -> Command {
        Command::Promote {
            service: service(self.service),
            to: self.to,
            succeeds: Epoch(self.succeeds),
            expected: crate::fixture::JUST_READ,
            members: membership(&self.in_sync, &self.syncing, self.acks),
            account: self.account,
            reason: note("it exited"),
        }
    }
}

pub fn with(change: impl FnOnce(&mut Said)) -> Command {
    let mut said = said();
    change(&mut said);
    said.command()
}

pub fn resting_on(fence: FenceProof, completeness: Completeness) -> Command {
    with(|said| {
        said.account.fence = fence;
        said.acks = u32::from(completeness.is_lossless());
        said.account.completeness = completeness;
    })
}

pub fn now(world: &World, name: &str) -> Assignment {
    let assignment = world.state.assignment(&service(name));
    assignment
        .expect("the service has an assignment")
        .as_ref()
        .clone()
}

#[test]
fn a_promotion_must_match_the_current_state() {
    table_on(
        &strict(),
        [
            (
                "as it should be",
                said().command(),
                Changes("assignment of sql"),
            ),
            (
                "decided on an old epoch",
                with(|said| said.succeeds = 0),
                Rejects(RejectCode::WrongEpoch, of_service("sql"), Some((0, 1))),
            ),
            (
                "decided on a future epoch",
                with(|said| said.succeeds = 2),
                Rejects(RejectCode::WrongEpoch, of_service("sql"), Some((2, 1))),
            ),
            (
                "in a past or future incarnation",
                with(|said| said.to = member(2, 2)),
                Rejects(
                    RejectCode::WrongIncarnation,
                    Subject::Node(named("b")),
                    Some((2, 1)),
                ),
            ),
            (
                "primary already",
                with(|said| {
                    said.to = member(1, 1);
                    said.in_sync = vec![1, 2];
                }),
                Rejects(
                    RejectCode::AlreadyPrimary,
                    of_instance("sql", named("a")),
                    None,
                ),
            ),
            (
                "preference 0",
                with(|said| {
                    said.to = member(4, 0);
                    said.in_sync = vec![4];
                }),
                Rejects(
                    RejectCode::NeverPrimary,
                    of_instance("sql", named("d")),
                    None,
                ),
            ),
        ],
    );
}

#[test]
fn a_missing_instance_is_not_promoted() {
    table_on(
        &strict(),
        [
            (
                "no instance there",
                with(|said| said.service = "idle"),
                Rejects(RejectCode::WrongEpoch, of_service("idle"), Some((1, 0))),
            ),
            (
                "a node that was removed",
                with(|said| said.to = member(5, 0)),
                Rejects(RejectCode::NotFound, Subject::Node(named("e")), None),
            ),
            (
                "unknown node",
                with(|said| said.to = member(9, 1)),
                Rejects(RejectCode::NotFound, Subject::Node(id(9)), None),
            ),
            (
                "unknown service",
                with(|said| said.service = "none"),
                Rejects(RejectCode::NotFound, of_service("none"), None),
            ),
            (
                "peers have none",
                with(|said| said.service = "web"),
                Rejects(RejectCode::NotAPrimaryService, of_service("web"), None),
            ),
            (
                "an instance elsewhere",
                with(|said| {
                    said.service = "safe";
                    said.to = member(3, 1);
                }),
                Rejects(RejectCode::NotFound, of_instance("safe", named("c")), None),
            ),
        ],
    );
}

#[test]
fn a_promotion_names_the_replicas() {
    let many: Vec<u64> = (1..=IN_SYNC_MAX as u64 + 1).collect();
    let most = IN_SYNC_MAX as u64;
    table_on(
        &strict(),
        [
            (
                "everybody",
                with(|said| (said.in_sync, said.syncing) = (vec![2, 3], vec![1, 4])),
                Changes("assignment of sql"),
            ),
            (
                "without the new primary",
                with(|said| said.in_sync = vec![1, 3]),
                Rejects(RejectCode::BadInSyncSet, of_service("sql"), None),
            ),
            (
                "with an anonymous client in sync",
                with(|said| said.in_sync = vec![2, 5]),
                Rejects(RejectCode::BadInSyncSet, of_service("sql"), None),
            ),
            (
                "with an anonymous client syncing",
                with(|said| said.syncing = vec![9]),
                Rejects(RejectCode::BadInSyncSet, of_service("sql"), None),
            ),
            (
                "one in both",
                with(|said| (said.in_sync, said.syncing) = (vec![2, 3], vec![3])),
                Rejects(RejectCode::BadInSyncSet, of_service("sql"), None),
            ),
            (
                "too many",
                with(|said| (said.in_sync, said.syncing) = (vec![2], many)),
                Rejects(
                    RejectCode::LimitReached,
                    Subject::Members(service("sql")),
                    Some((most, most + 2)),
                ),
            ),
        ],
    );
}

pub fn policy_of(world: &World, mode: Mode) -> Command {
    Command::UpdateService {
        name: service("sql"),
        expected: world.at_service("sql"),
        policy: Policy::Primary(PrimaryPolicy {
            mode,
            replicas: 3,
            ..PrimaryPolicy::default()
        }),
    }
}

#[test]
fn a_lossless_promotion_counts_no_loss_and_leaves_a_receipt() {
    let mut world = strict();
    world.must(said().command());
    let sql = now(&world, "sql");
    assert_eq!(sql.primary, Some(member(2, 1)));
    assert_eq!((sql.epoch, sql.loss), (Epoch(2), Loss(0)));
    assert_eq!((sql.in_sync, sql.syncing), (nodes(&[2]), nodes(&[3])));
    assert_eq!(sql.reason.as_str(), "it exited");
    let receipt = world.state.receipt(&service("sql"), Epoch(2)).unwrap();
    assert_eq!(
        (receipt.from, receipt.to),
        (Some(member(1, 1)), member(2, 1))
    );
    assert_eq!(receipt.account, said().account);
    assert_eq!(receipt.stamp.0, 1_000);
    assert!(!receipt.reviewed && receipt.returned.is_none());
    let late = world.must_reject(said().command());
    assert_eq!(
        late.code,
        RejectCode::WrongEpoch,
        "only one of two takes effect"
    );
}

#[test]
fn a_node_that_takes_no_roles_is_not_promoted() {
    for lifecycle in [Lifecycle::Draining, Lifecycle::Maintenance] {
        let mut world = strict();
        world.must(set_lifecycle(2, world.at_node(2), lifecycle));
        let reject = world.must_reject(said().command());
        assert_eq!(reject.code, RejectCode::NodeNotPlaceable);
    }
    let mut world = strict();
    world.must(Command::SetPin {
        node: id(2),
        expected: None,
        kind: PinKind::Down,
        until: None,
        reason: note("bad disk"),
    });
    let reject = world.must_reject(said().command());
    assert_eq!(reject.code, RejectCode::NodePinnedDown);
}

#[test]
fn a_new_incarnation_of_the_same_node_may_be_promoted() {
    let mut world = strict();
    world.must(policy_of(&world, Mode::ASYNCHRONOUS));
    world.must(join(1, 1));
    let again = with(|said| {
        said.to = member(1, 2);
        said.in_sync = vec![1];
        said.acks = 0;
        said.account.completeness = Completeness::Unknown;
    });
    world.must(again);
    assert_eq!(now(&world, "sql").primary, Some(member(1, 2)));
}

#[test]
fn an_account_is_bounded() {
    let considered = considered(NodeId(2));
    let sized = |evidence: usize, candidates: usize| {
        with(|said| {
            said.account.evidence = vec![Evidence::OperatorAsked; evidence];
            said.account.considered = vec![considered.clone(); candidates];
        })
    };
    let over = |subject, max: usize| {
        let values = (max as u64, max as u64 + 1);
        Rejects(RejectCode::LimitReached, subject, Some(values))
    };
    table_on(
        &strict(),
        [
            (
                "most",
                sized(EVIDENCE_MAX, CONSIDERED_MAX),
                Changes("assignment of sql"),
            ),
            (
                "too much evidence",
                sized(EVIDENCE_MAX + 1, 0),
                over(Subject::Evidence, EVIDENCE_MAX),
            ),
            (
                "too many candidates",
                sized(0, CONSIDERED_MAX + 1),
                over(Subject::Candidates, CONSIDERED_MAX),
            ),
        ],
    );
}

#[test]
fn a_program_that_has_not_let_go_is_no_fence_for_a_service_with_data() {
    let reject = strict().must_reject(resting_on(FenceProof::LeaseRanOut, heard(&[2])));
    assert_eq!(reject.code, RejectCode::NotFenced);
}
