//! The control of the trial: a Redis Sentinel takes the place of each agent. Redis has the settings
//! that Sentinel's manual gives against the loss of writes.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use testkit::redis::link;

use testkit::store::Store as _;

use crate::namespaces::trial::{NODES, SERVERS, Trial, WAIT};

pub const PORT: u16 = 26_379;
pub const NAME: &str = "trial";
const CAREFUL: &str = "min-replicas-to-write 1\nmin-replicas-max-lag 1\n";

/// Stops all of Tenure, and starts the stores again under Sentinels.
pub async fn take_over(trial: &mut Trial) {
    trial.kill_servers();
    let first = trial.store(0).address();
    let (ip, port) = (first.ip(), first.port());
    for (at, node) in trial.nodes.iter_mut().enumerate() {
        let store = &mut node.stores[0];
        node.agent.kill().and(store.kill()).expect("killed");
        let follow = (at > 0).then(|| format!("replicaof {ip} {port}\n"));
        let settings = follow.unwrap_or_default() + CAREFUL;
        store.reset_config(&settings).expect("written");
        store.start().expect("started");
    }
    // A Sentinel looks for replicas only every 10 s.
    let attached = async || trial.nodes[0].stores[0].replicates(first).await;
    WAIT.until("replicas", attached).await.expect("attached");
    let launcher = trial.cluster.launcher().clone();
    let text = format!(
        "port {PORT}\nprotected-mode no\nsentinel monitor {NAME} {ip} {port} 2\n\
         sentinel down-after-milliseconds {NAME} 1000\nsentinel failover-timeout {NAME} 3000\n"
    );
    for node in 0..NODES {
        let host = &trial.network.hosts[SERVERS + node];
        let (name, program) = (format!("sentinel-{node}.conf"), "redis-sentinel".as_ref());
        let started = launcher.start(host, &name, program, &[], &text);
        trial.nodes[node].agent = started.expect("a Sentinel");
    }
}

fn address(trial: &Trial, node: usize) -> SocketAddr {
    (trial.network.hosts[SERVERS + node].ip, PORT).into()
}

/// The primary that a node's Sentinel names, if that Sentinel knows all others and runs no
/// failover.
pub async fn primary_by(trial: &Trial, node: usize) -> Option<usize> {
    let words = ["SENTINEL", "MASTER", NAME];
    let fields = link::ask::<BTreeMap<String, String>>(address(trial, node), &words);
    let fields = fields.await.ok()?;
    let counts = ["num-other-sentinels", "num-slaves"].map(|name| fields[name].as_str());
    (fields["flags"] == "master" && counts == ["2", "2"]).then_some(())?;
    let is_named = |at: &usize| address(trial, *at).ip().to_string() == fields["ip"];
    (0..NODES).find(is_named)
}

/// The primary's node, if all Sentinels and all stores agree.
pub async fn agreed(trial: &Trial) -> Option<usize> {
    let primary = primary_by(trial, 0).await?;
    for (at, node) in trial.nodes.iter().enumerate() {
        (primary_by(trial, at).await? == primary).then_some(())?;
        let source = trial.nodes[primary].stores[0].address();
        node.stores[0].replicates(source).await.ok()?;
    }
    Some(primary)
}

/// Sentinel refuses until it has heard of a good replica.
pub async fn switchover(trial: &Trial) {
    let (at, words) = (address(trial, 0), ["SENTINEL", "FAILOVER", NAME]);
    let begin = async || link::ask::<String>(at, &words).await.ok();
    WAIT.eventually("Sentinel's failover", begin).await;
}
