//! Nodes in the test's own process.

use std::time::Duration;

use tenure_client::access::Terms;
use tenure_client::{Client, Lease, Node, NodeError, Role};
use tenure_core::{Kind, Note, Policy, access};
use testkit::failover::network::Host;
use testkit::site::{operator, secure};

use super::site::{Site, WAIT, name, says, soon};

async fn join(client: &Client, node: &str) -> Node {
    soon("a join", client.node(node).instance("cron").join())
        .await
        .expect("it joins")
}

async fn lease_of(node: &Node) -> Lease {
    soon("a lease", node.next_lease("cron"))
        .await
        .expect("a lease")
}

/// With this lease, only a handover can move a role within the time of a wait.
async fn lengthen_leases(site: &Site) {
    let args = [
        "cluster",
        "set",
        "fast_lease=60s",
        "agent_grace=60s",
        "replica_grace=60s",
    ];
    let mut set = site.spawn(&Host::LOOPBACK, "set", &site.tenure, &args);
    says(
        WAIT.eventually("the setting", async || set.check().err())
            .await,
        "exit status: 0",
    );
}

#[tokio::test]
async fn a_dropped_lease_or_node_hands_over_and_each_lease_has_a_new_epoch() {
    let site = Site::small().await;
    lengthen_leases(&site).await;
    let a = join(&site.client, "a").await;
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

    let b = join(&site.client, "b").await;
    site.settled("cron", 2).await;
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
        !site.findings().await.contains("failed over"),
        "a handover is no fault"
    );
    drop(join(&site.client, "b").await);
}

#[tokio::test]
async fn a_successor_begins_only_after_the_holder_has_dropped_its_lease() {
    let site = Site::small().await;
    lengthen_leases(&site).await;
    let a = join(&site.client, "a").await;
    let held = lease_of(&a).await;
    let b = join(&site.client, "b").await;
    site.settled("cron", 2).await;
    let (admin, cron) = (site.client.admin(), name("cron"));
    let hand_over = async {
        soon("the request to stop", held.lost()).await;
        let early = tokio::time::timeout(Duration::from_millis(300), b.next_lease("cron")).await;
        assert!(early.is_err() && !held.remaining().is_zero());
        drop(held);
        lease_of(&b).await
    };
    let (moved, next) = tokio::join!(admin.switchover(&cron, None, Note::default()), hand_over);
    assert_eq!(moved.expect("it moves").epoch, next.epoch());
}

#[tokio::test]
async fn a_node_comes_back_with_other_settings() {
    let site = Site::small().await;
    for port in 1..=3 {
        let at = format!("127.0.0.1:{port}");
        let node = site
            .client
            .node("a")
            .instance_at("cron", &at)
            .preference(port);
        let node = soon("a join", node.join()).await.expect("it joins");
        drop(lease_of(&node).await);
        node.leave().await;
    }
}

#[tokio::test]
async fn a_holder_that_fails_or_never_asks_is_replaced() {
    let site = Site::small().await;
    let _deaf = join(&site.client, "deaf").await;
    WAIT.eventually("a finding", async || {
        site.findings()
            .await
            .contains("does not ask for its lease")
            .then_some(())
    })
    .await;
    let a = join(&site.client, "a").await;
    let held = lease_of(&a).await;
    let b = site
        .client
        .node("b")
        .instance("cron")
        .preference(200)
        .join()
        .await
        .expect("it joins");
    site.settled("cron", 3).await;
    a.set_failing("cron", Some("its disk is full"))
        .expect("it has that instance");
    let ((), next) = tokio::join!(async move { held.lost().await }, lease_of(&b));
    assert!(next.is_valid());
    says(site.findings().await, "its disk is full");
}

#[tokio::test]
async fn a_holder_outlives_the_servers_while_its_standby_pledges() {
    let mut site = Site::start(&[Host::LOOPBACK], true).await;
    let mut nodes = Vec::new();
    for node in ["a", "b"] {
        nodes.push(join(&client_of(&site, node, &["cron"]).await, node).await);
    }
    let held = lease_of(&nodes[0]).await;
    site.settled("cron", 2).await;
    site.servers[0].kill().expect("a signal");
    let three_leases = tokio::time::timeout(Duration::from_secs(3), held.lost()).await;
    assert!(three_leases.is_err(), "the lease has ended");
    nodes.truncate(1);
    soon("the end of the lease", held.lost()).await;
}

async fn client_of(site: &Site, node: &str, services: &[&str]) -> Client {
    let terms = Terms::new(access::Role::Node, node)
        .with_services(services.iter().map(|it| name(it)).collect());
    let login = secure::enrol(
        &site.client,
        &terms,
        &site.launcher.dir.join(format!("{node}.pem")),
    )
    .await;
    operator::connect_as(&site.apis, Some(login.expect("a login")), WAIT)
        .await
        .expect("a client")
}

async fn refused(node: tenure_client::NodeBuilder, advice: &str) {
    says(
        soon("a refusal", node.join()).await.expect_err(advice),
        advice,
    );
}

#[tokio::test]
async fn each_mistake_of_a_join_is_told_with_what_to_do() {
    let site = Site::start(&[Host::LOOPBACK], true).await;
    site.add("db", Policy::default_for(Kind::Primary)).await;
    site.add("web", Policy::default_for(Kind::Peers)).await;
    let a = client_of(&site, "a", &["cron", "db"]).await;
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
        site.client.node("a").instance("cron"),
        "is not the login of node a",
    )
    .await;
    refused(
        a.node("a").instance_at("web", "127.0.0.1:80"),
        "`tenure access set node a allow=web`",
    )
    .await;
    let nobody = Client::new([site.apis[0].to_string()], Default::default()).expect("a client");
    refused(nobody.node("a").instance("cron"), "TENURE_LOGIN").await;

    let first = join(&a, "a").await;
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

#[tokio::test]
async fn a_peer_is_picked_until_it_fails_and_ends_with_its_node() {
    let site = Site::small().await;
    site.add("web", Policy::default_for(Kind::Peers)).await;
    let peer = site
        .client
        .node("w")
        .instance_at("web", "127.0.0.1:80")
        .join()
        .await
        .expect("it joins");
    assert!(matches!(peer.next_role("web").await, Ok(Role::Peer)));
    let balance = site
        .client
        .balance(name("web"), Default::default())
        .await
        .expect("a balance");
    WAIT.eventually("a peer", async || balance.pick()).await;
    peer.set_failing("web", Some("overloaded"))
        .expect("it has that instance");
    WAIT.eventually("no peer", async || balance.pick().is_none().then_some(()))
        .await;
    let removal =
        "$0 node drain w && $0 service instance remove web w && $0 node remove w --reason sold";
    let tenure = site.tenure.display().to_string();
    let _removal = site.spawn(
        &Host::LOOPBACK,
        "remove",
        "sh".as_ref(),
        &["-c", removal, &tenure],
    );
    assert!(matches!(
        soon("its end", peer.ended()).await,
        NodeError::Removed { .. }
    ));
}
