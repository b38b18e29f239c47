//! Plain clients use the proxy of their own node, while faults hit stores, agents and links. Their history must be
//! linearizable.

mod clients;
mod oracle;

use std::time::Duration;

use tenure_core::controller::Hold;
use tenure_core::{Epoch, Note, ServiceName};
use testkit::seeded::number;
use testkit::site::{config::proxy, operator};
use testkit::store::Store as _;

use super::trial::{NODES, SERVERS, Trial, WAIT, Wanted, nodes, run};
use clients::{Clients, PROXY};
use oracle::Finding;

/// How many faults a trial has. They take turns.
const FAULTS: &str = "TENURE_DURABLE_FAULTS";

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

const ALL: [Fault; 9] = [
    Fault::CutPrimary,
    Fault::KillPrimary,
    Fault::Switchover,
    Fault::FreezePrimaryNode,
    Fault::KillPrimaryNode,
    Fault::CutPrimaryWithoutAgent,
    Fault::CutReplicasThenKillPrimary,
    Fault::KillReplicaNode,
    Fault::FreezeReplicaAgent,
];

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn plain_clients_of_the_durable_proxy_see_one_linearizable_redis() {
    run(Wanted::short_grace(), async |trial| {
        assert_eq!(findings(trial, true, ALL.len() as u64).await, []);
    });
}

/// Shows that the trial can fail.
#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn plain_clients_of_the_plain_proxy_lose_answered_writes() {
    run(Wanted::short_grace(), async |trial| {
        let found = findings(trial, false, 1).await;
        assert!(
            found.iter().any(|it| matches!(it, Finding::Lost(_))),
            "{found:?}"
        );
    });
}

async fn findings(mut trial: Trial, is_durable: bool, in_gate: u64) -> Vec<Finding> {
    let service = trial.service();
    let table = proxy(PROXY, service.as_str(), "primary");
    for node in 0..NODES {
        trial.restart_agent_with(node, &format!("{table}durable = {is_durable}\n"));
    }
    let clients = Clients::start(&trial.network.hosts[SERVERS..]);
    let faults = number(FAULTS).unwrap_or(in_gate);
    for (round, fault) in (0..faults).zip(ALL.into_iter().cycle()) {
        let primary = guarded(&trial, &service).await;
        clients.begin(round).await;
        inflict(&mut trial, &service, fault, primary, &clients).await;
        clients.all_answered().await;
    }
    let primary = guarded(&trial, &service).await;
    let history = clients.stop();
    let mut found = Vec::new();
    let store = testkit::redis::link::client(trial.address(primary, &service));
    let mut store = store
        .and_then(|it| it.get_connection())
        .expect("the primary answers");
    for (round, calls) in &history {
        let of_round = oracle::check(calls, &clients::end_of(&mut store, *round));
        if !of_round.is_empty() {
            println!("{:?}: {of_round:?}", ALL[*round as usize % ALL.len()]);
        }
        found.extend(of_round);
    }
    let calls = history.values().flatten();
    let unknown = calls.clone().filter(|it| it.answer.is_none()).count();
    println!(
        "{faults} faults, {} calls, {unknown} without an answer",
        calls.count()
    );
    trial.stop();
    found
}

/// Waits until a replica could take over. Returns the primary's node.
async fn guarded(trial: &Trial, service: &ServiceName) -> usize {
    let guarded = async || {
        let (primary, _) = trial.in_sync(service).await.ok()?;
        let (_, explained) = trial.client.admin().explain(service).await.ok()?;
        matches!(explained.decision, Err(Hold::Serving)).then_some(primary)
    };
    match WAIT.find(guarded).await {
        Some(primary) => primary,
        None => panic!(
            "no replica could take over; {}",
            trial.explained(service).await
        ),
    }
}

async fn replaced(trial: &Trial, service: &ServiceName, epoch: Epoch) {
    let moved = async || {
        let resolved = operator::resolve(&trial.client, service).await.ok()?;
        (resolved.assignment?.epoch > epoch).then_some(())
    };
    assert!(
        WAIT.find(moved).await.is_some(),
        "{}",
        trial.explained(service).await
    );
}

/// Causes a fault, waits until the clients of a healthy node are answered, and mends it.
async fn inflict(
    trial: &mut Trial,
    service: &ServiceName,
    fault: Fault,
    primary: usize,
    clients: &Clients,
) {
    let [replica, healthy] = [1, 2].map(|it| (primary + it) % NODES);
    let (_, epoch) = trial.settled(service).await;
    let hits_replica = matches!(fault, Fault::KillReplicaNode | Fault::FreezeReplicaAgent);
    let victim = if hits_replica { replica } else { primary };
    let links = (nodes([primary]), nodes([replica, healthy]));
    let node = &mut trial.nodes[victim];
    match fault {
        Fault::CutPrimary => trial.network.cut(SERVERS + victim).expect("cut"),
        Fault::KillPrimary => node.stores[0].kill().expect("killed"),
        Fault::Switchover => {
            let admin = trial.client.admin();
            admin
                .switchover(service, None, Note::default())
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
            // For this long the primary takes writes that no replica gets.
            tokio::time::sleep(Duration::from_millis(50)).await;
            trial.store(victim).kill().expect("killed");
        }
        Fault::FreezeReplicaAgent => node.agent.freeze().expect("frozen"),
    }
    if !hits_replica {
        replaced(trial, service, epoch).await;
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
