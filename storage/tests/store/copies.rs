//! Items and copies survive restarts and transfers. A checkpoint writes only the changed items.

use bytes::Bytes;
use futures::StreamExt;
use openraft::storage::RaftStateMachine;
use tenure_core::copies::{
    Checksum, CopiesCommand, ItemName, OneCopy, Placing, RebalanceStep, Removing, Reported,
};
use tenure_core::records::{CopiesPolicy, Lifecycle, NodeRef, Policy};
use tenure_core::state::{Command, State};
use tenure_core::values::{Incarnation, Member, NodeId, Note, Revision, ServiceName};

use super::fixture::{Fixture, add_node};

const ITEMS: u64 = 1_500;

fn service() -> ServiceName {
    ServiceName::new("git-server").expect("name")
}

fn item(of: u64) -> ItemName {
    ItemName::new(&format!("répo/{of}")).expect("a name")
}

fn on(what: CopiesCommand) -> Command {
    let service = service();
    Command::Copies { service, what }
}

fn storage_nodes(of: u64) -> Vec<NodeId> {
    (0..3).map(|step| NodeId(1 + (of + step) % 5)).collect()
}

fn wrote(of: u64, replaces: u64, storage_nodes: Vec<NodeId>) -> Reported {
    Reported {
        item: item(of),
        replaces,
        version: replaces + 1,
        checksum: Checksum::new(&replaces.to_be_bytes()).ok(),
        size: of,
        storage_nodes,
        directories: Vec::new(),
    }
}

/// Five nodes that have joined, and items that are written to three of them each.
fn deployment() -> Vec<Command> {
    let mut all = vec![Command::AddService {
        name: service(),
        policy: Policy::Copies(CopiesPolicy::default()),
    }];
    for node in 1..=5 {
        all.push(add_node(node));
        let named = NodeRef::Id(NodeId(node));
        all.push(Command::JoinNode {
            node: named.clone(),
            last: Incarnation(0),
        });
        all.push(Command::AddInstance {
            service: service(),
            endpoint: tenure_core::values::Endpoint::new(&format!("{named}:80")).expect("endpoint"),
            node: named,
            preference: 100,
        });
    }
    let placing = |of| Placing {
        item: item(of),
        wanted: if of % 3 == 0 { 3 } else { 0 },
        nodes: storage_nodes(of),
    };
    all.push(on(CopiesCommand::Place((0..ITEMS).map(placing).collect())));
    let reports = (0..ITEMS - 100).map(|of| wrote(of, 0, storage_nodes(of)));
    all.push(on(CopiesCommand::Report(reports.collect())));
    all
}

fn member(node: u64) -> Member {
    Member {
        node: NodeId(node),
        incarnation: Incarnation(1),
    }
}

/// A little of everything that may happen to items.
fn changes(state: &State) -> Vec<Command> {
    let one = |of: u64, node: u64| OneCopy {
        item: item(of),
        node: NodeId(node),
    };
    let removing = |of| Removing {
        item: item(of),
        version: 1,
    };
    let drained = state.nodes()[&NodeId(5)].modified;
    vec![
        on(CopiesCommand::Renew {
            member: member(2),
            directory: 77,
        }),
        on(CopiesCommand::Lose { member: member(1) }),
        on(CopiesCommand::Report(
            (0..20).map(|of| wrote(of, 1, storage_nodes(of))).collect(),
        )),
        on(CopiesCommand::Report(
            (40..60)
                .map(|of| wrote(of, 1, storage_nodes(of)[..2].to_vec()))
                .collect(),
        )),
        on(CopiesCommand::Assign(vec![one(200, 4), one(201, 5)])),
        on(CopiesCommand::Remove((300..310).map(removing).collect())),
        on(CopiesCommand::Rebalance(RebalanceStep::Start)),
        Command::SetLifecycle {
            node: NodeRef::Id(NodeId(5)),
            expected: drained,
            to: Lifecycle::Draining,
            reason: Note::default(),
            accept_loss: true,
        },
    ]
}

fn summary(state: &State) -> String {
    let catalog = state.catalog(&service()).expect("a catalog");
    format!("{:?}", catalog.summary())
}

#[tokio::test]
async fn items_and_their_counts_survive_a_restart() {
    let mut fixture = Fixture::new();
    fixture.apply(deployment()).await;
    fixture.checkpoint().await;
    let state = fixture.state();
    fixture.reopen();
    assert_eq!(fixture.state(), state);
    let changes = changes(&state);
    fixture.apply(changes).await;
    let (state, digest) = (fixture.state(), fixture.store().reader.digest());
    let catalog = state.catalog(&service()).expect("a catalog");
    assert_eq!(catalog.count(), ITEMS - 10);
    assert!(catalog.summary().under_replicated > 0);
    assert!(
        catalog
            .storage_nodes()
            .any(|storage_node| storage_node.is_lost())
    );
    fixture.checkpoint().await;
    fixture.reopen();
    assert_eq!(fixture.state(), state);
    assert_eq!(summary(&fixture.state()), summary(&state));
    assert_eq!(fixture.store().reader.digest(), digest);
    assert!(tenure_core::state::invariants::check(&fixture.state()).is_empty());
    let regained = [
        on(CopiesCommand::Regain { member: member(1) }),
        on(CopiesCommand::Empty {
            node: NodeId(2),
            accept_loss: true,
        }),
        on(CopiesCommand::Rebalance(RebalanceStep::Stop)),
    ];
    fixture.apply(regained).await;
    fixture.checkpoint().await;
    let state = fixture.state();
    fixture.reopen();
    assert_eq!(fixture.state(), state);
    assert_eq!(state.rebalance(&service()), None);
}

#[tokio::test]
async fn a_follower_is_sent_the_items_too() {
    let (mut leader, mut follower) = (Fixture::new(), Fixture::new());
    leader.apply(deployment()).await;
    let changes = changes(&leader.state());
    leader.apply(changes).await;
    leader.checkpoint().await;
    let (meta, snapshot) = leader.current().await;
    let chunks: Vec<_> = snapshot.chunks().collect().await;
    let mut receiver = follower.store().inbox.begin();
    for chunk in chunks {
        let chunk: Bytes = chunk.expect("chunk");
        receiver.write(chunk).await.expect("taken");
    }
    let received = receiver.finish().await.expect("received");
    let machine = &mut follower.store().machine;
    machine
        .install_snapshot(&meta, received)
        .await
        .expect("installed");
    assert_eq!(follower.state(), leader.state());
    follower.next = leader.next;
    let more = || {
        [on(CopiesCommand::Report(vec![wrote(
            7,
            2,
            storage_nodes(7),
        )]))]
    };
    leader.apply(more()).await;
    follower.apply(more()).await;
    follower.checkpoint().await;
    follower.reopen();
    assert_eq!(follower.state(), leader.state());
    assert!(leader.state().revision() > Revision(0));
}
