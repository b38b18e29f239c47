//! Agents and servers, with the store in memory: how nodes join and leave, and what they do without
//! servers.

use std::net::SocketAddr;
use std::ops::ControlFlow;

use tenure_agent::Handle;
use tenure_client::member::{NodeSpec, Registrar, RegistrationProblem, join};
use tenure_client::{Consistency, FailoverOptions, Options};
use tenure_core::access::AccessRole;
use tenure_core::records::Cause;
use tenure_core::values::{Era, NodeName, Note};
use tenure_proto::v1::admin_client::AdminClient;
use testkit::cluster::Access;
use testkit::deployment::config::{self, AgentFile, CLUSTER};
use testkit::failover::{trace::Outcome, writer::Protocol as _};
use testkit::wait::{Wait, eventually};
use tokio::time::timeout;
use tonic::transport::Endpoint;

use crate::simulated::simulate;
use crate::stores::deployment::{Kind as _, Plan, node};
use crate::stores::memory::{Append, Memory};

type Deployment = crate::stores::deployment::Deployment<Memory>;

const BOUND: std::time::Duration = Wait::DEFAULT.bound;

impl Deployment {
    /// Starts an agent that the deployment does not know, for the store of node 3.
    async fn other_agent(&self, config: AgentFile, endpoint: SocketAddr) -> Handle {
        let config = config.parse(&config::service("store", "embedded", endpoint));
        let started = self.stores[&3].launch(config).start().await;
        started.expect("it starts")
    }

    /// Sends an HTTP GET to a node's agent.
    async fn ask(&mut self, node: u64, path: &str) -> hyper::Response<String> {
        let at = self.agent(node).checks().expect("it listens");
        testkit::http::get(at, path).await.expect("an answer")
    }

    async fn write(&self, node: u64) -> Outcome {
        Append.write(&mut self.address(node), "test", 1).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restarted_agent_leaves_its_primary_alone() {
    let mut deployment = Deployment::with_production_timing().await;
    let (primary, epoch) = deployment.primary().await;
    let member = deployment.agent(primary).member().await;
    let received = deployment.stores[&primary].received();
    deployment.stop_agent(primary).await;
    deployment.start_agent(primary).await;
    let again = timeout(BOUND, deployment.agent(primary).member()).await;
    assert_eq!(again.expect("it has joined"), member);
    eventually("the check says yes", async || {
        let answer = deployment.ask(primary, "/primary/store").await;
        (answer.status() == 200).then_some(())
    })
    .await;
    assert_eq!(deployment.write(primary).await, Outcome::Acknowledged);
    assert_eq!(deployment.primary().await, (primary, epoch));
    assert_eq!(deployment.stores[&primary].received(), received);
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_loss_of_the_leader_moves_no_primary() {
    let mut deployment = Deployment::of(Plan {
        more_servers: 2,
        ..Plan::default().production_timing()
    })
    .await;
    let (load, before) = (deployment.busy().await, deployment.primary().await);
    let begun = testkit::failover::moment::Moment::now();
    let leader = eventually("a leader", async || deployment.servers.leader()).await;
    deployment.servers.stop(leader).await;
    deployment.outlast_leases(&load, 3).await;
    assert_eq!(load.refused_since(begun), 0);
    assert_eq!(deployment.primary().await, before);
    deployment.finish(load).await;
}

#[test]
fn every_server_shows_the_receipts_and_the_history_names_who_asked() {
    simulate(async || {
        let mut deployment = Deployment::unattended(Plan {
            more_servers: 2,
            ..Plan::default()
        })
        .await;
        deployment.start_agent(1).await;
        let ada = deployment
            .servers
            .admin
            .enrol(AccessRole::Operator, "ada", &[])
            .await;
        let options = Options::default().with_credentials(Some(ada.expect("a credentials file")));
        let apis = deployment.servers.apis.iter().map(ToString::to_string);
        let admin = tenure_client::Client::new(apis, options)
            .expect("a client")
            .admin();
        let first = FailoverOptions::default()
            .with_to(Some(node(1)))
            .with_reason(Note::new("the first").expect("short"));
        let choose = async || {
            admin
                .failover(&deployment.service, first.clone())
                .await
                .ok()
        };
        let epoch = deployment.until("the first primary", choose).await.epoch;
        assert_eq!(deployment.receipt(epoch).await.account.cause, Cause::First);
        let history = admin.history(0, Consistency::Linearizable).await;
        let history = history.expect("the history");
        let mut by_ada = history
            .iter()
            .filter(|entry| entry.actor.as_str() == "user ada from 127.0.0.1");
        let is_named =
            by_ada.any(|entry| entry.reason.as_str() == "user ada from 127.0.0.1: the first");
        assert!(is_named, "{history:?}");

        // The primary has no replica yet.
        let refused = deployment.switchover(None).await.expect_err("blocked");
        assert!(
            refused
                .blocked()
                .is_some_and(|blocked| blocked.code.is_some()),
            "{refused}"
        );
        let (_, forecasts) = admin.what_if_lost(&node(1)).await.expect("a forecast");
        assert!(
            matches!(&forecasts[..], [forecast] if forecast.decision.is_err()),
            "{forecasts:?}"
        );

        deployment.start_agent(2).await;
        deployment.in_sync(&[1, 2]).await;
        let second = deployment.switchover_when_possible(None).await;
        deployment.receipt(second).await;
        for api in &deployment.servers.apis {
            let endpoint = Endpoint::from_shared(format!("http://{api}")).expect("an address");
            let mut one =
                AdminClient::new(deployment.servers.admin.security().connect_lazy(&endpoint));
            let shown = one
                .receipts(tenure_proto::v1::ReceiptsRequest::default())
                .await;
            let shown = shown.expect("receipts").into_inner().receipts;
            assert_eq!(
                Vec::from_iter(shown.iter().map(|receipt| receipt.epoch)),
                [2, 1]
            );
        }
        deployment.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_primary_without_servers_and_pledges_stops_in_time() {
    let mut deployment = Deployment::with_production_timing().await;
    deployment.stop_agent(2).await;
    deployment.servers.stop_all().await;
    let is_fenced = async || matches!(deployment.write(1).await, Outcome::Refused(_)).then_some(());
    eventually("the primary is fenced", is_fenced).await;
    deployment.stop().await;
}

#[test]
fn a_node_that_leaves_hands_over_first() {
    simulate(async || {
        let mut deployment = Deployment::start().await;
        let (primary, epoch) = deployment.primary().await;
        assert!(
            deployment.agent(primary).leave(BOUND).await,
            "it hands over"
        );
        let (next, _) = deployment.serves_after(epoch).await;
        assert_ne!(next, primary);
        deployment.stop_agent(primary).await;
        let takes_it =
            async || (deployment.write(next).await == Outcome::Acknowledged).then_some(());
        eventually("a replica follows the successor", takes_it).await;
        deployment.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_of_another_cluster_or_with_a_taken_name_is_refused() {
    // The cluster is open. In a secure one, neither agent would have a credentials file that fits.
    let mut deployment = Deployment::of(Plan {
        access: Access::Open,
        ..Plan::default()
    })
    .await;
    let config = |cluster: &str| AgentFile {
        cluster: cluster.to_owned(),
        state_dir: deployment.directory.path().join(cluster),
        ..deployment.agent_config(3)
    };
    let anonymous_client = deployment
        .other_agent(config("elsewhere"), deployment.address(3))
        .await;
    let ended = timeout(BOUND, anonymous_client.ended())
        .await
        .expect("it ends");
    let error = ended.expect_err("it is refused").to_string();
    let expected =
        "the servers belong to cluster \"test\", but the configuration says \"elsewhere\"";
    assert!(error.starts_with(expected), "{error}");
    // A second agent with the same name is refused, and the leader names it. The first one keeps
    // the node.
    let double = deployment
        .other_agent(config(CLUSTER), deployment.address(3))
        .await;
    let admin = deployment.client.admin();
    eventually("the leader names the second agent", async || {
        let (_, heard) = admin.hearing().await.ok()?;
        let own = heard.into_iter().find(|hearing| hearing.node.0 == 3)?;
        own.doubled.map(drop)
    })
    .await;
    let status = deployment.ask(3, "/status").await.into_body();
    assert!(!status.contains("another agent has joined"), "{status}");
    double.stop().await.expect("the agent stops");
    deployment.stop().await;
}

#[test]
fn the_agent_sets_the_endpoint_of_its_instance() {
    simulate(async || {
        let mut deployment = Deployment::start().await;
        deployment.stop_agent(3).await;
        let elsewhere = SocketAddr::from(([127, 0, 0, 1], 9));
        let agent = deployment
            .other_agent(deployment.agent_config(3), elsewhere)
            .await;
        eventually("the cluster has the new endpoint", async || {
            let mut instances = deployment.resolved().await?.instances.into_iter();
            let own = instances.find(|instance| instance.node.0 == 3)?;
            (own.endpoint.as_str() == "127.0.0.1:9").then_some(())
        })
        .await;
        agent.stop().await.expect("the agent stops");
        deployment.stop().await;
    });
}

fn extra_node() -> NodeSpec {
    NodeSpec {
        cluster: CLUSTER.to_owned(),
        name: NodeName::new("extra").expect("a name"),
        former: None,
        zone: None,
        labels: None,
        weight: None,
    }
}

#[test]
fn a_node_with_a_changed_weight_joins_once() {
    simulate(async || {
        let deployment = Deployment::unattended(Plan::default()).await;
        let mut spec = extra_node();
        let first = join(&deployment.client, &spec)
            .await
            .expect("it joins")
            .member;
        (spec.former, spec.weight) = (Some(first), Some(7));
        let second = timeout(BOUND, join(&deployment.client, &spec)).await;
        let second = second.expect("the update is accepted").expect("it joins");
        assert_eq!(second.member.incarnation, first.incarnation.next());
        deployment.stop().await;
    });
}

#[test]
fn a_nodes_incarnation_grows_although_the_servers_have_lost_its_last_join() {
    simulate(async || {
        let deployment = Deployment::unattended(Plan::default()).await;
        let (client, ops) = (&deployment.client, deployment.client.ops());
        let mut spec = extra_node();
        let mut lost = join(client, &spec).await.expect("it joins").member;
        lost.incarnation.0 = Era(1).floor() + 5;
        spec.former = Some(lost);

        let ahead = join(client, &spec).await.expect("it goes on").member;
        assert_eq!(ahead.incarnation, lost.incarnation.next());

        let registrar = Registrar {
            client: client.clone(),
            member: ahead,
            name: spec.name,
            instances: Vec::new(),
            session_states: None,
            waits_for_placement: false,
            is_ephemeral: false,
        };
        let (publish, mut problems) = tokio::sync::watch::channel(Vec::new());
        let registering = tokio::spawn(registrar.run(move |found| {
            publish.send_replace(found.to_vec());
            match found {
                [] => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            }
        }));
        let advice = [RegistrationProblem::JoinedLaterRestore(Era(1))];
        let advised = timeout(BOUND, problems.wait_for(|problems| *problems == advice)).await;
        drop(advised.expect("advice").expect("the registrar runs"));

        let begin = tenure_core::health::RecoveryNeeds::in_era(Era(0)).next_era(Some(Era(1)));
        ops.execute("", begin.expect("a command"))
            .await
            .expect("era 2");
        let registered = timeout(BOUND, registering).await;
        registered
            .expect("the servers take it back")
            .expect("no panic");
        deployment.stop().await;
    });
}
