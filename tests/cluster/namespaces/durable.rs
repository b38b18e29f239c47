//! Plain clients use the proxy of their own node, while faults hit stores, agents and links. Their
//! history must be linearizable.

mod clients;
mod oracle;
mod sentinel;

use std::time::Duration;

use tenure_core::failover::decision::Blocker;
use tenure_core::values::{Note, ServiceName};
use testkit::deployment::{config::proxy, operator};
use testkit::seeded::number;
use testkit::store::Store as _;

use super::trial::{NODES, SERVERS, Trial, WAIT, Wanted, nodes, run};
use clients::{Clients, PROXY};
use oracle::Finding;

/// How many faults a trial has. They take turns.
const FAULTS: &str = "TENURE_DURABLE_FAULTS";

/// How clients reach the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    DurableProxy,
    PlainProxy,
    Sentinel,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    CutPrimary,
    KillPrimary,
    Switchover,
    FreezePrimaryNode,
    KillPrimaryNode,
    CutPrimaryWithoutAgent,
    CutReplicasThenKillPrimary,
    KillReplicaNode,
    FreezeReplicaAgent,
}

/// The first fault is the only one that is sure to lose writes of plain clients. With the others,
/// the primary may be fenced before a client on a busy machine gets its turn.
const ALL: [Fault; 9] = [
    Fault::CutReplicasThenKillPrimary,
    Fault::CutPrimary,
    Fault::KillPrimary,
    Fault::Switchover,
    Fault::FreezePrimaryNode,
    Fault::KillPrimaryNode,
    Fault::CutPrimaryWithoutAgent,
    Fault::KillReplicaNode,
    Fault::FreezeReplicaAgent,
];

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn plain_clients_of_the_durable_proxy_see_one_linearizable_redis() {
    run(Wanted::short_grace(), async |trial| {
        let found = findings(trial, Way::DurableProxy, ALL.len() as u64).await;
        assert_eq!(found, []);
    });
}

/// Shows that the trial can fail.
#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn plain_clients_of_the_plain_proxy_lose_answered_writes() {
    loses_writes(Way::PlainProxy);
}

#[test]
#[ignore = "needs root for namespaces, redis-server, redis-sentinel"]
fn plain_clients_of_sentinel_lose_answered_writes() {
    loses_writes(Way::Sentinel);
}

fn loses_writes(way: Way) {
    // The loss needs a primary that takes writes after the cut. On a busy machine the default lease
    // may run out while the agents restart, and a fenced primary loses nothing.
    let mut wanted = Wanted::default();
    wanted.automation.fast_lease = wanted.automation.replica_grace;
    run(wanted, async move |trial| {
        let found = findings(trial, way, 1).await;
        assert!(
            found
                .iter()
                .any(|finding| matches!(finding, Finding::Lost(_))),
            "{found:?}"
        );
    });
}

async fn findings(mut trial: Trial, way: Way, by_default: u64) -> Vec<Finding> {
    let service = trial.service();
    if way == Way::Sentinel {
        sentinel::take_over(&mut trial).await;
    } else {
        add_proxies(&mut trial, way).await;
    }
    let clients = Clients::start(&trial.network.hosts[SERVERS..], way);
    let faults = number(FAULTS).unwrap_or(by_default);
    for (round, fault) in (0..faults).zip(ALL.into_iter().cycle()) {
        let primary = guarded(&trial, way).await;
        clients.begin(round).await;
        inflict(&mut trial, way, fault, primary, &clients).await;
        clients.all_answered().await;
    }
    let primary = guarded(&trial, way).await;
    let history = clients.stop();
    let mut found = Vec::new();
    let store = testkit::redis::link::client(trial.address(primary, &service));
    let mut store = store
        .and_then(|client| client.get_connection())
        .expect("the primary answers");
    for (round, calls) in &history {
        let of_round = oracle::check(calls, &clients::end_of(&mut store, *round));
        if !of_round.is_empty() {
            println!("{:?}: {of_round:?}", ALL[*round as usize % ALL.len()]);
        }
        found.extend(of_round);
    }
    let calls = history.values().flatten();
    let unknown = calls.clone().filter(|call| call.answer.is_none()).count();
    let lost = found.iter().map(|finding| match finding {
        Finding::Lost(count) => *count,
        Finding::Register | Finding::Stale(_) | Finding::OutOfOrder(_) | Finding::TwoHolders(_) => {
            0
        }
    });
    println!(
        "{way:?}: {faults} faults, {} calls, {unknown} without an answer, {} answered writes lost",
        calls.count(),
        lost.sum::<usize>()
    );
    trial.stop();
    found
}

/// Restarts the agents with a proxy, the primary's last. If all restarted together, the replicas
/// would detach for a moment, and the first fault could hit a primary that takes no writes.
async fn add_proxies(trial: &mut Trial, way: Way) {
    let table = proxy(PROXY, trial.service().as_str(), "primary");
    let table = format!("{table}durable = {}\n", way == Way::DurableProxy);
    let primary = guarded(trial, way).await;
    for replica in (0..NODES).filter(|node| *node != primary) {
        trial.restart_agent_with(replica, &table);
        // The leader cannot say this, because it may still have the report of the previous agent.
        let follows = async || {
            let log = trial.nodes[replica].agent.log();
            let (_, since_restart) = log.split_once("resuming this node's membership")?;
            since_restart
                .contains("made redis-server a replica")
                .then_some(())
        };
        WAIT.eventually("the restarted agent follows", follows)
            .await;
    }
    trial.restart_agent_with(primary, &table);
}

/// Waits until a replica could take over. Returns the primary's node.
async fn guarded(trial: &Trial, way: Way) -> usize {
    let service = &trial.service();
    let guarded = async || {
        if way == Way::Sentinel {
            return sentinel::agreed(trial).await;
        }
        let (primary, _) = trial.in_sync(service).await.ok()?;
        let (_, explained) = trial.client.admin().explain(service).await.ok()?;
        matches!(explained.decision, Err(Blocker::Serving)).then_some(primary)
    };
    match WAIT.find(guarded).await {
        Some(primary) => primary,
        None => panic!(
            "no replica could take over; {}",
            trial.explained(service).await
        ),
    }
}

async fn replaced(trial: &Trial, way: Way, old: usize) {
    let service: &ServiceName = &trial.service();
    let moved = async || {
        if way == Way::Sentinel {
            let named = sentinel::primary_by(trial, (old + 1) % NODES).await?;
            return (named != old).then_some(());
        }
        let resolved = operator::resolve(&trial.client, service).await.ok()?;
        let named = resolved.primary()?.endpoint.to_string();
        (named != trial.address(old, service).to_string()).then_some(())
    };
    assert!(
        WAIT.find(moved).await.is_some(),
        "{}",
        trial.explained(service).await
    );
}

/// Causes a fault, waits until the clients of a healthy node are answered, and repairs it.
async fn inflict(trial: &mut Trial, way: Way, fault: Fault, primary: usize, clients: &Clients) {
    let [replica, healthy] = [1, 2].map(|offset| (primary + offset) % NODES);
    let hits_replica = matches!(fault, Fault::KillReplicaNode | Fault::FreezeReplicaAgent);
    let victim = if hits_replica { replica } else { primary };
    let links = (nodes([primary]), nodes([replica, healthy]));
    let node = &mut trial.nodes[victim];
    match fault {
        Fault::CutPrimary => trial.network.cut(SERVERS + victim).expect("cut"),
        Fault::KillPrimary => node.stores[0].kill().expect("killed"),
        Fault::Switchover if way == Way::Sentinel => sentinel::switchover(trial).await,
        Fault::Switchover => {
            let admin = trial.client.admin();
            admin
                .switchover(&trial.service(), None, Note::default())
                .await
                .expect("moved");
        }
        Fault::FreezePrimaryNode => node
            .agent
            .freeze()
            .and(node.stores[0].freeze())
            .expect("frozen"),
        Fault::KillPrimaryNode | Fault::KillReplicaNode => node
            .agent
            .kill()
            .and(node.stores[0].kill())
            .expect("killed"),
        Fault::CutPrimaryWithoutAgent => {
            node.agent.kill().expect("killed");
            trial.network.silence(&links.0, &links.1).expect("cut");
        }
        Fault::CutReplicasThenKillPrimary => {
            trial.network.silence(&links.0, &links.1).expect("cut");
            // Meanwhile the primary takes writes that no replica gets. A durable proxy answers none
            // of them.
            match way {
                Way::DurableProxy => tokio::time::sleep(Duration::from_millis(50)).await,
                Way::PlainProxy | Way::Sentinel => clients.answered(primary).await,
            }
            trial.store(victim).kill().expect("killed");
        }
        Fault::FreezeReplicaAgent => node.agent.freeze().expect("frozen"),
    }
    if !hits_replica {
        replaced(trial, way, primary).await;
    }
    clients.answered(healthy).await;
    if matches!(fault, Fault::CutPrimary) {
        trial.network.heal(SERVERS + victim).expect("healed");
    }
    if matches!(
        fault,
        Fault::CutPrimaryWithoutAgent | Fault::CutReplicasThenKillPrimary
    ) {
        trial.network.let_hear(&links.0, &links.1).expect("healed");
    }
    let node = &mut trial.nodes[victim];
    node.stores[0]
        .start()
        .and(node.agent.start())
        .expect("started");
    node.stores[0]
        .thaw()
        .and(node.agent.thaw())
        .expect("thawed");
}
