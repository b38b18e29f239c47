//! Which standby takes over, and what a primary does while others are away.

use tenure_core::failover::decision::{Blocker, ReplicaState};
use tenure_core::health::Severity;
use tenure_core::records::{Cause, Mode, Scope};
use tenure_core::state::Command;
use tenure_core::values::{Millis, Note};
use testkit::failover::moment::Moment;
use testkit::http;
use testkit::postgres::{config::SERVICE, link};

use super::deployment::{Deployment, Load, Plan, WAIT};
use super::sessions::Frozen;
use crate::stores::deployment::Kind as _;

const IS_STANDBY: &str = "SELECT pg_is_in_recovery()";

impl Deployment {
    /// Starts a service whose only instance is node 1.
    pub async fn single(plan: Plan) -> Self {
        let mut deployment = Self::unattended(plan).await;
        deployment
            .policy(|policy| policy.mode = Mode::SYNCHRONOUS)
            .await;
        deployment.start_agent(1).await;
        deployment.choose_first().await;
        deployment.primary().await;
        deployment.stores[&1].admit_writers().await;
        deployment
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn the_preference_decides_among_equal_standbys_and_zero_excludes_one() {
    let mut deployment = Deployment::start().await;
    for (preferred, other) in [(3, 2), (2, 1)] {
        deployment.prefer(preferred, 200).await;
        deployment.prefer(other, 100).await;
        deployment.settled().await;
        let (primary, epoch) = deployment.primary().await;
        // A fast shutdown leaves both standbys at the same position.
        deployment.stores[&primary].terminate();
        assert_eq!(deployment.serves_after(epoch).await.0, preferred);
        deployment.start_store(primary);
        deployment.all_stream_from(preferred).await;
    }

    let load = deployment.busy().await;
    deployment.prefer(3, 0).await;
    deployment.replica_is(3, ReplicaState::Reader).await;
    deployment.waits_for(2, 1, &[1]).await;
    let uncounted = "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'async'";
    let name = deployment.slot_of(3) + "_reader";
    deployment.shows(2, uncounted, &name).await;
    deployment.switchover_refused(3).await;
    let (_, epoch) = deployment.primary().await;
    deployment.kill(2);
    let (primary, _) = deployment.serves_after(epoch).await;
    assert_eq!(primary, 1);
    deployment.start_store(2);
    load.acknowledged(100).await;
    deployment.finish(load).await;
}

/// Such a standby still puts WAL on its disk, so its acknowledgements are true.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_standby_whose_replay_is_paused_is_named_and_loses_nothing_when_it_takes_over() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    deployment.tell(3, &["SELECT pg_wal_replay_pause()"]).await;
    deployment.named("the replay is paused").await;
    let reads = format!("/replica/{SERVICE}");
    let at = deployment.agent(3).checks().expect("it listens");
    let is_left_out = async || (http::get(at, &reads).await.ok()?.status() == 503).then_some(());
    deployment.until("no more reads", is_left_out).await;

    // Only the paused standby gets the latest commits.
    let sender = format!("application_name LIKE '{}_e%'", deployment.slot_of(2));
    let _frozen = Frozen::of(deployment.processes(1, &sender).await);
    load.acknowledged(100).await;
    let (_, epoch) = deployment.primary().await;
    deployment.kill(1);
    deployment.moved(epoch, Cause::Exited).await;
    assert_eq!(deployment.primary().await.0, 3);
    load.acknowledged(100).await;
    deployment.start_store(1);
    deployment.all_stream_from(3).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_primary_that_is_shut_down_during_a_pause_is_replaced_afterwards() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let (_, epoch) = deployment.primary().await;
    let pause = Command::SetPause {
        scope: Scope::Cluster,
        expected: None,
        until: None,
        reason: Note::default(),
    };
    let paused = deployment.client.admin().execute(pause).await;
    deployment.stores[&1].terminate();
    deployment
        .blocked(|blocker| matches!(blocker, Blocker::Paused { .. }))
        .await;
    for standby in [2, 3] {
        assert_eq!(deployment.ask(standby, IS_STANDBY).await, "t");
    }
    deployment
        .execute(Command::RemovePause {
            scope: Scope::Cluster,
            expected: paused.expect("paused").revision,
        })
        .await;
    let receipt = deployment.moved(epoch, Cause::Exited).await;
    load.acknowledged(100).await;
    deployment.start_store(1);
    deployment.rejoined(&receipt).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_primary_that_cannot_start_after_a_crash_is_replaced_and_named() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let (_, epoch) = deployment.primary().await;
    let file = deployment.data(1).join("postgresql.conf");
    let sound = std::fs::read_to_string(&file).expect("its settings");
    std::fs::write(&file, format!("{sound}no_such_setting = 1\n")).expect("written");
    // The crash of any one process ends the server, and its agent tries to start it.
    let crash = "COPY (SELECT WHERE false) TO PROGRAM 'kill -KILL ";
    let victim = deployment
        .processes(1, "backend_type = 'checkpointer'")
        .await;
    let _ends_with_the_server =
        link::ask(deployment.address(1), &format!("{crash}{}'", victim[0])).await;
    let receipt = deployment.moved(epoch, Cause::Exited).await;
    load.acknowledged(100).await;
    let has_tried = async || deployment.stores[&1].log().find("contains errors");
    deployment.until("a start that fails", has_tried).await;
    deployment.named("db-1").await;
    deployment.judged(Severity::Warning).await;
    std::fs::write(&file, sound).expect("written");
    deployment.rejoined(&receipt).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_single_server_returns_after_a_crash_and_gains_standbys_one_by_one() {
    let mut deployment = Deployment::single(Plan::default()).await;
    let mut load = deployment.busy().await;
    deployment.waits_for(1, 0, &[]).await;
    load.rest().await;

    // The new server has the service's system identifier, but none of its commits.
    let (_, epoch) = deployment.primary().await;
    deployment.kill(1);
    deployment.start_agent(2).await;
    deployment.instance(2).await;
    deployment.blocked_without_proof().await;
    assert_eq!(deployment.ask(2, IS_STANDBY).await, "t");
    deployment.start_store(1);
    assert_eq!(deployment.serves_after(epoch).await.0, 1);
    deployment.waits_for(1, 1, &[2]).await;

    // This one comes straight from `initdb`.
    deployment.kill(3);
    deployment.stores[&3].empty().expect("new data");
    deployment.start_store(3);
    deployment.start_agent(3).await;
    deployment.all_stream_from(1).await;
    deployment.waits_for(1, 1, &[2, 3]).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn without_servers_a_primary_serves_only_while_every_member_pledges() {
    let mut deployment = Deployment::single(Plan::default().production_timing()).await;
    deployment
        .decide_by(|automation| automation.agent_grace = Millis(2_000))
        .await;
    let load = Load::at(deployment.address(1));
    for members in [&[1][..], &[1, 2]] {
        deployment.restart_agents(&members[1..]).await;
        deployment.in_sync(members).await;
        deployment.outlast_leases(&load, 2).await;
        let began = Moment::now();
        deployment.servers.stop_all().await;
        deployment.outlast_leases(&load, 4).await;
        let errors = (load.refused_since(began), load.unknown_since(began));
        assert_eq!(errors, (0, 0), "with {members:?}");
        deployment.servers.start_all().await;
    }

    // The primary cannot know whether the silent member has been promoted.
    deployment.outlast_leases(&load, 2).await;
    let (_, epoch) = deployment.primary().await;
    deployment.servers.stop_all().await;
    deployment.drop_agent(2);
    let is_fenced = async || {
        let answer = link::value(deployment.address(1), IS_STANDBY).await;
        (answer? == "t").then_some(())
    };
    WAIT.eventually("the fence", is_fenced).await;

    // A known member takes over once the servers are back.
    deployment.kill(1);
    deployment.servers.start_all().await;
    deployment.start_agent(2).await;
    assert_eq!(deployment.serves_after(epoch).await.0, 2);
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}
