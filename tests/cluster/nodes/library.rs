//! Nodes in the test's own process.

use std::time::Duration;

use tenure_client::{Client, Lease, Node, NodeError, Role};
use tenure_core::access;
use tenure_core::records::{Policy, ServiceKind};
use tenure_core::values::{Millis, Note};

use testkit::cluster::{Cluster, Options};

use super::programs::{Programs as _, WAIT, name, says, soon, start};
use crate::simulated::in_process;

pub async fn join(cluster: &Cluster, node: &str) -> Node {
    let client = cluster.node_client(node, "cron").await;
    soon("a join", client.node(node).instance("cron").join())
        .await
        .expect("it joins")
}

pub async fn lease_of(node: &Node) -> Lease {
    soon("a lease", node.next_lease("cron"))
        .await
        .expect("a lease")
}

/// With this lease, only a handover can move a role within the time of a wait.
async fn lengthen_leases(cluster: &Cluster) {
    const WHOLE_WAIT: Millis = Millis(60_000);
    let changed = cluster.admin().change_automation(|settings| {
        settings.fast_lease = WHOLE_WAIT;
        settings.agent_grace = WHOLE_WAIT;
        settings.replica_grace = WHOLE_WAIT;
    });
    changed.await.expect("the settings are taken");
}

#[test]
fn a_dropped_lease_or_node_hands_over_and_each_lease_has_a_new_epoch() {
    in_process(async || {
        let cluster = start(Options::servers(1)).await;
        lengthen_leases(&cluster).await;
        let a = join(&cluster, "a").await;
        let first = lease_of(&a).await;
        let (handle, epoch) = (first.validity(), first.epoch());
        drop(first);
        assert!(!handle.is_valid());
        let second = lease_of(&a).await;
        assert_eq!(
            second.epoch(),
            epoch.next(),
            "a lone instance goes on in a new epoch"
        );

        let b = join(&cluster, "b").await;
        cluster.settled("cron", 2).await;
        assert!(matches!(
            b.next_role("cron").await,
            Ok(Role::Replica { .. })
        ));
        drop(second);
        let third = lease_of(&b).await;
        assert!(third.epoch() > epoch.next());
        tokio::join!(b.leave(), async move { third.lost().await });
        assert!(lease_of(&a).await.is_valid());
        assert!(
            !cluster.findings().await.contains("failed over"),
            "a handover is no fault"
        );
        drop(join(&cluster, "b").await);
    });
}

#[test]
fn a_successor_begins_only_after_the_holder_has_dropped_its_lease() {
    in_process(async || {
        let cluster = start(Options::servers(1)).await;
        lengthen_leases(&cluster).await;
        let a = join(&cluster, "a").await;
        let held = lease_of(&a).await;
        let b = join(&cluster, "b").await;
        cluster.settled("cron", 2).await;
        let (admin, cron) = (cluster.client().admin(), name("cron"));
        let hand_over = async {
            soon("the request to stop", held.lost()).await;
            let early =
                tokio::time::timeout(Duration::from_millis(300), b.next_lease("cron")).await;
            assert!(early.is_err() && !held.remaining().is_zero());
            drop(held);
            lease_of(&b).await
        };
        let (moved, next) = tokio::join!(admin.switchover(&cron, None, Note::default()), hand_over);
        assert_eq!(moved.expect("it moves").epoch, next.epoch());
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_comes_back_with_other_settings() {
    // A new process of a node waits for one lease, because its predecessor may have given a pledge.
    let cluster = start(Options::servers(1).production_timing()).await;
    for port in 1..=3 {
        let at = format!("127.0.0.1:{port}");
        let node = cluster
            .node_client("a", "cron")
            .await
            .node("a")
            .instance_at("cron", &at)
            .preference(port);
        let node = soon("a join", node.join()).await.expect("it joins");
        drop(lease_of(&node).await);
        node.leave().await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_holder_that_fails_or_never_asks_is_replaced() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let _deaf = join(&cluster, "deaf").await;
    WAIT.eventually("a finding", async || {
        cluster
            .findings()
            .await
            .contains("does not ask for its lease")
            .then_some(())
    })
    .await;
    let a = join(&cluster, "a").await;
    let held = lease_of(&a).await;
    let b = cluster
        .node_client("b", "cron")
        .await
        .node("b")
        .instance("cron")
        .preference(200)
        .join()
        .await
        .expect("it joins");
    cluster.settled("cron", 3).await;
    a.set_failing("cron", Some("its disk is full"))
        .expect("it has that instance");
    let ((), next) = tokio::join!(async move { held.lost().await }, lease_of(&b));
    assert!(next.is_valid());
    says(cluster.findings().await, "its disk is full");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_holder_outlives_the_servers_while_its_standby_pledges() {
    let mut cluster = start(Options::servers(1).production_timing()).await;
    let mut nodes = Vec::new();
    for node in ["a", "b"] {
        nodes.push(join(&cluster, node).await);
    }
    let held = lease_of(&nodes[0]).await;
    cluster.settled("cron", 2).await;
    cluster.kill(0).expect("a signal");
    let three_leases = tokio::time::timeout(Duration::from_secs(3), held.lost()).await;
    assert!(three_leases.is_err(), "the lease has ended");
    nodes.truncate(1);
    soon("the end of the lease", held.lost()).await;
}

async fn refused(node: tenure_client::NodeBuilder, advice: &str) {
    says(
        soon("a refusal", node.join()).await.expect_err(advice),
        advice,
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn each_mistake_of_a_join_is_told_with_what_to_do() {
    let cluster = start(Options::servers(1).production_timing()).await;
    cluster
        .add_service("db", Policy::default_for(ServiceKind::Primary))
        .await;
    cluster
        .add_service("web", Policy::default_for(ServiceKind::Peers))
        .await;
    let credentials = cluster
        .admin()
        .enrol(access::AccessRole::Node, "a", &["cron", "db"])
        .await;
    credentials.expect("a credentials file");
    let a = cluster.node_client("a", "cron").await;
    refused(a.node("A").instance("cron"), "use a-z").await;
    refused(a.node("a"), "call `instance`").await;
    refused(a.node("a").instance("corn"), "`tenure service add corn").await;
    refused(a.node("a").instance("db"), "stateless=true").await;
    refused(a.node("a").instance("web"), "`instance_at`").await;
    refused(
        a.node("b").instance("cron"),
        "`tenure invite node b --services cron`",
    )
    .await;
    refused(
        cluster.client().node("a").instance("cron"),
        "`tenure invite user NAME --role service --services cron`",
    )
    .await;
    refused(
        a.node("a").instance_at("web", "127.0.0.1:80"),
        "`tenure access set node a allow=web`",
    )
    .await;
    let nobody =
        Client::new([cluster.apis()[0].to_string()], Default::default()).expect("a client");
    refused(nobody.node("a").instance("cron"), "TENURE_CREDENTIALS").await;

    let first = join(&cluster, "a").await;
    let held = lease_of(&first).await;
    refused(
        a.node("a").instance("cron"),
        "give each process a node name of its own",
    )
    .await;
    refused(
        a.node("a").instance_at("web", "127.0.0.1:80"),
        "also runs cron",
    )
    .await;
    assert!(held.is_valid());
}

#[test]
fn a_peer_is_picked_until_it_fails_and_ends_with_its_node() {
    in_process(async || {
        let cluster = start(Options::servers(1)).await;
        cluster
            .add_service("web", Policy::default_for(ServiceKind::Peers))
            .await;
        let peer = cluster
            .node_client("w", "web")
            .await
            .node("w")
            .instance_at("web", "127.0.0.1:80")
            .join()
            .await
            .expect("it joins");
        assert!(matches!(peer.next_role("web").await, Ok(Role::Peer)));
        let balance = cluster
            .client()
            .balance("web", Default::default())
            .await
            .expect("a balance");
        WAIT.eventually("a peer", async || balance.pick()).await;
        peer.set_failing("web", Some("overloaded"))
            .expect("it has that instance");
        WAIT.eventually("no peer", async || balance.pick().is_none().then_some(()))
            .await;
        for line in [
            "node drain w",
            "service instance remove web w",
            "node remove w --reason sold",
        ] {
            let said = cluster.tenure(line).await;
            assert!(!said.contains("error"), "{said}");
        }
        assert!(matches!(
            soon("its end", peer.ended()).await,
            NodeError::Removed { .. }
        ));
    });
}
