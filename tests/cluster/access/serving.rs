//! A Redis under a secure cluster keeps serving: with forgers, during a rotation, and in a flood of
//! anonymous clients.

use std::cell::Cell;

use prost::Message;
use tenure_client::{Consistency, Credentials};
use tenure_core::values::Epoch;
use tenure_proto::net::Security;
use tenure_proto::v1;
use testkit::cluster::{Cluster, Options};
use testkit::deployment::config::{self, AgentFile};
use testkit::deployment::processes::Deployment;
use testkit::failover::network::Host;
use testkit::flood::Flood;
use testkit::redis::{Redis, link};
use testkit::store::Store;

use super::identities::{Identities, WAIT, findings, node_of, refused, says, start};
use super::raw;

async fn deployment(options: Options) -> Deployment<Redis> {
    let deployment = Deployment::with_redis(start(options).await, WAIT).await;
    let mut deployment = deployment.expect("a deployment");
    assert_eq!(deployment.replicating().await.expect("in sync"), 0);
    deployment
}

fn credentials_of(cluster: &Cluster, agent: usize) -> Credentials {
    Credentials::load(cluster.file(&format!("agent-{agent}/credentials")))
        .expect("a credentials file")
}

/// Forges a report that the primary's process has exited. The leader would accept that as proof of
/// a fence.
async fn forge_exit(cluster: &Cluster) {
    let status = v1::InstanceStatus {
        service: Redis::SERVICE.to_owned(),
        presence: v1::Presence::Exited.into(),
        ..Default::default()
    };
    let beat = v1::Heartbeat {
        session: u64::MAX,
        sequence: 1,
        statuses: vec![status],
        ..Default::default()
    };
    let beat = v1::MemberMessage {
        kind: Some(v1::member_message::Kind::Heartbeat(beat)),
    };
    let messages = vec![
        raw::hello(node_of(&credentials_of(cluster, 1))).encode_to_vec(),
        beat.encode_to_vec(),
    ];
    for (forger, why) in [
        (Security::Plain, "has no client certificate"),
        (
            raw::security(&credentials_of(cluster, 2)),
            "act only for itself",
        ),
        (
            raw::security(cluster.client().credentials().expect("a credentials file")),
            "act only for itself",
        ),
    ] {
        for api in cluster.apis() {
            refused(
                raw::call(
                    raw::channel(api, &forger),
                    "tenure.v1.Session/Attend",
                    messages.clone(),
                )
                .await,
                why,
            );
        }
    }
}

async fn rotate(cluster: &Cluster) {
    let (access, old) = (
        cluster.client().access(),
        credentials_of(cluster, 1).cas_pem(),
    );
    access.rotate_ca().await.expect("rotated");
    says(
        findings(cluster.client()).await.expect("a status"),
        "[ca-rotation-unfinished]",
    );
    let finish = async || {
        access
            .finish_rotation(false)
            .await
            .map_err(|error| error.to_string())
    };
    WAIT.until("the renewal of all nodes", finish)
        .await
        .expect("finished");
    let forgotten = async || {
        (1..=3)
            .all(|node| !credentials_of(cluster, node).cas_pem().contains(&old))
            .then_some(())
    };
    WAIT.eventually("the end of all trust in the old CA", forgotten)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis-server"]
async fn no_write_fails_through_a_forged_exit_and_a_rotation() {
    // The revoked agent is replaced only after its lease.
    let mut deployment = deployment(Options::default().production_timing()).await;
    let (primary, is_over, service) = (
        deployment.store(0).address(),
        Cell::new(false),
        deployment.service(),
    );
    let cluster = &deployment.cluster;
    // This client shares its credentials file with an agent. So the agent's renewals replace the
    // client's key too.
    let reader = super::identities::client(&credentials_of(cluster, 3));
    let load = async {
        let mut rounds = 0;
        while !is_over.get() {
            rounds += 1;
            assert_eq!(
                link::ask::<u64>(primary, &["INCR", "count"])
                    .await
                    .expect("a write to Redis"),
                rounds
            );
            reader
                .discovery()
                .resolve(&service, Consistency::Linearizable)
                .await
                .expect("a read");
            cluster
                .client()
                .admin()
                .execute(tenure_core::state::Command::Batch(Vec::new()))
                .await
                .expect("a write to the log");
        }
        rounds
    };
    let error = async {
        forge_exit(cluster).await;
        rotate(cluster).await;
        is_over.set(true);
    };
    let (rounds, ()) = tokio::join!(load, error);
    println!("{rounds} rounds of a write to Redis, a read and a write to the log; none failed");
    assert_eq!(
        deployment.latest_receipt().await.expect("a receipt").epoch,
        Epoch(1)
    );
    assert!(
        !findings(cluster.client())
            .await
            .expect("a status")
            .contains("CRITICAL")
    );

    // The revoked agent gets no more grants, and its successor serves.
    let access = cluster.client().access();
    refused(access.revoke("node/db-1", false).await, "is the primary");
    access.revoke("node/db-1", true).await.expect("revoked");
    let moved = async || {
        deployment
            .latest_receipt()
            .await
            .ok()
            .filter(|receipt| receipt.epoch == Epoch(2))
    };
    WAIT.eventually("a failover", moved).await;
}

/// `cargo xtask bench failover --anonymous-clients N` measures the times, and counts elections.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis-server"]
async fn a_failover_and_a_join_succeed_among_anonymous_clients_on_every_port() {
    const ANONYMOUS_CLIENTS: usize = 2_000;
    let mut deployment = deployment(Options::default().production_timing()).await;
    let ports = deployment.cluster.ports().expect("ports");
    assert_eq!(ports.len(), 12);
    let flood = Flood::start(ports, ANONYMOUS_CLIENTS)
        .await
        .expect("a flood");
    WAIT.eventually("all anonymous clients", async || {
        (flood.connected() == ANONYMOUS_CLIENTS).then_some(())
    })
    .await;

    deployment
        .cluster
        .enrol(tenure_core::access::AccessRole::Reader, "ann", &[])
        .await;
    deployment.store(0).kill().expect("killed");
    let moved = async || {
        deployment
            .latest_receipt()
            .await
            .ok()
            .filter(|receipt| receipt.epoch > Epoch(1))
    };
    let receipt = WAIT.eventually("a failover", moved).await;
    assert_eq!(
        (receipt.epoch, receipt.account.cause),
        (Epoch(2), tenure_core::records::Cause::Exited)
    );
    WAIT.eventually(
        "the end of each anonymous client's connection",
        async || (flood.thrown_out() == ANONYMOUS_CLIENTS).then_some(()),
    )
    .await;
    for server in deployment.cluster.processes() {
        server.check().expect("it runs");
        assert!(
            server.log().matches("WARN audit:").count() < 20,
            "{}",
            server.log_tail()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis-server"]
async fn an_agent_finds_the_servers_of_its_credentials_when_those_in_its_file_are_gone() {
    let cluster = start(Options::servers(1)).await;
    let config = AgentFile {
        servers: vec!["127.0.0.1:1".to_owned()],
        ..cluster.agent_config(&Host::LOOPBACK, 1).expect("ports")
    };
    let service = config::service("web", "peer", "127.0.0.1:2") + "settings.check = 'tcp'\n";
    let agent = cluster
        .start_agent(&Host::LOOPBACK, &config, &service)
        .await;
    let mut agent = agent.expect("an agent");
    let joined = async || {
        agent.check().expect("it runs");
        let history = cluster
            .client()
            .admin()
            .history(9, Consistency::Linearizable)
            .await
            .ok()?;
        history
            .iter()
            .any(|entry| matches!(entry.what, tenure_core::records::HistoryEvent::Joined(_)))
            .then_some(())
    };
    WAIT.eventually("the agent's join", joined).await;
}
