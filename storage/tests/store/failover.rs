//! Receipts, pauses, automation and the `syncing` set survive a restart, and so does their removal.

use tenure_core::records::{
    Account, Automation, Cause, Completeness, Considered, Evidence, FenceProof, Membership,
    NodeRef, PassedOver, Phase, Policy, Rejoin, Returned, Scope, ServiceKind,
};
use tenure_core::state::{Command, State};
use tenure_core::values::{
    Ancestor, DataId, Endpoint, Epoch, HistoryId, Incarnation, Member, Millis, NodeId, Note,
    Position, Revision, ServiceName, limits,
};
use tenure_storage::format::encode_key;

use super::fixture::{Fixture, add_node};

fn redis() -> ServiceName {
    ServiceName::new("redis-server").expect("name")
}

fn note(text: &str) -> Note {
    Note::new(text).expect("note")
}

fn member(node: u64) -> Member {
    Member {
        node: NodeId(node),
        incarnation: Incarnation(1),
    }
}

/// The largest account that a receipt may have.
fn account() -> Account {
    let long = note(&"x".repeat(limits::NOTE_BYTES_MAX));
    let history = HistoryId::new(&"x".repeat(limits::HISTORY_ID_BYTES_MAX)).expect("a short name");
    let ancestor = Ancestor {
        history: history.clone(),
        until: u64::MAX,
    };
    let position = Position::descended(history, u64::MAX, vec![ancestor; limits::ANCESTRY_MAX]);
    let considered = Considered {
        node: NodeId(u64::MAX),
        position: position.clone(),
        passed_over: Some(PassedOver::PinnedDown {
            reason: long.clone(),
        }),
        restarted: false,
    };
    let name = "x".repeat(limits::NAME_BYTES_MAX).parse().expect("a name");
    let replicas = vec![name; limits::CONSIDERED_MAX];
    Account {
        cause: Cause::First,
        fence: FenceProof::Nobody,
        completeness: Completeness::First,
        evidence: vec![Evidence::Answers { replicas }; limits::EVIDENCE_MAX],
        considered: vec![considered; limits::CONSIDERED_MAX],
        timeline: [(Phase::Detected, Millis(0))].into(),
        old_primary: position,
    }
}

/// A service of three nodes whose primary was chosen on evidence.
fn a_world() -> Vec<Command> {
    let mut all = vec![Command::AddService {
        name: redis(),
        policy: Policy::default_for(ServiceKind::Primary),
    }];
    for number in 1..=3 {
        let node = NodeRef::Id(NodeId(number));
        all.push(add_node(number));
        all.push(Command::JoinNode {
            node: node.clone(),
            last: Incarnation(0),
        });
        all.push(Command::AddInstance {
            service: redis(),
            endpoint: Endpoint::new(&format!("{node}:6379")).expect("endpoint"),
            node,
            preference: 100,
        });
    }
    all.push(Command::Promote {
        service: redis(),
        to: member(1),
        succeeds: Epoch(0),
        // The service was added by the first entry.
        expected: Revision(1),
        members: Membership {
            in_sync: [NodeId(1)].into(),
            syncing: [NodeId(2), NodeId(3)].into(),
            identities: (1..=3)
                .map(|node| (NodeId(node), DataId(node).into()))
                .collect(),
            acks: 0,
            bounds: Default::default(),
        },
        account: account(),
        reason: note("first"),
    });
    all.push(Command::SetAutomation {
        expected: Revision(0),
        automation: Automation {
            storm_budget: 5,
            ..Automation::default()
        },
    });
    for scope in [
        Scope::Node(NodeId(2)),
        Scope::Service(redis()),
        Scope::Cluster,
    ] {
        all.push(Command::SetPause {
            scope,
            expected: None,
            until: None,
            reason: note("upgrade"),
        });
    }
    all
}

fn later() -> Vec<Command> {
    vec![
        Command::CompleteReceipt {
            service: redis(),
            epoch: Epoch(1),
            timeline: [(Phase::Confirmed, Millis(40))].into(),
        },
        Command::NoteReturn {
            service: redis(),
            returned: Returned {
                epoch: Epoch(1),
                rejoin: Rejoin::Identical,
                tail: note(""),
            },
        },
        Command::Review {
            service: redis(),
            epoch: Epoch(1),
        },
    ]
}

fn remove_pauses(state: &State) -> Vec<Command> {
    let pauses = state.pauses().values();
    let remove = pauses.map(|pause| Command::RemovePause {
        scope: pause.scope.clone(),
        expected: pause.modified,
    });
    remove.collect()
}

#[tokio::test]
async fn failover_records_survive_a_restart() {
    let mut fixture = Fixture::new();
    fixture.apply(a_world()).await;
    let state = fixture.state();
    let assignment = state.assignment(&redis()).expect("an assignment");
    assert_eq!(assignment.syncing, [NodeId(2), NodeId(3)].into());
    assert_eq!(state.receipts(&redis()).count(), 1);
    assert_eq!(state.pauses().len(), 3);
    assert_eq!(state.automation().storm_budget, 5);
    let keys: Vec<_> = state.records().map(|one| encode_key(&one.key())).collect();
    assert!(keys.is_sorted(), "rows come in the order of the records");
    fixture.checkpoint().await;
    fixture.reopen();
    assert_eq!(fixture.state(), state);

    fixture.apply(later()).await;
    let removals = remove_pauses(&state);
    fixture.apply(removals).await;
    fixture.checkpoint().await;
    let (state, digest) = (fixture.state(), fixture.store().reader.digest());
    fixture.reopen();
    assert_eq!(fixture.state(), state);
    assert_eq!(fixture.store().reader.digest(), digest);
    let receipt = state.receipt(&redis(), Epoch(1)).expect("a receipt");
    assert!(receipt.reviewed);
    assert_eq!(
        receipt.returned.as_ref().map(|returned| returned.rejoin),
        Some(Rejoin::Identical)
    );
    assert_eq!(receipt.account.timeline.len(), 2);
    assert!(state.pauses().is_empty());
}
