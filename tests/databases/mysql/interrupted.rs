//! A request to the driver ends halfway, as it does after a timeout. Its retry must reach the same
//! result.

use std::path::PathBuf;
use std::task::Poll;

use tenure_agent::driver::InstanceAt;
use tenure_client::store::Reconciler;
use tenure_core::failover::store::{
    Acks, Aspect, Goal, PrimaryGoal, Proof, ReplicaKind, StoreRequest,
};
use tenure_core::records::Rejoin;
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId};
use testkit::mariadb::config::{AGENT, OPERATOR};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;

use super::deployment::{ALL, Deployment, service};
use super::setup::shown;

pub const DETACH: StoreRequest = StoreRequest::Reach {
    goal: Goal::Idle,
    aspect: Aspect::Role,
};

impl Deployment {
    /// The request to follow this node as a member.
    pub fn following(&self, primary: u64, epoch: Epoch) -> StoreRequest {
        self.following_as(ReplicaKind::Member, primary, epoch)
    }

    pub fn following_as(&self, kind: ReplicaKind, primary: u64, epoch: Epoch) -> StoreRequest {
        let primary = self.endpoint(primary);
        StoreRequest::Reach {
            goal: Goal::Replica {
                epoch,
                primary,
                kind,
            },
            aspect: Aspect::Role,
        }
    }

    /// The goal that the leader gives this node as primary.
    pub fn primary_goal(&self, primary: u64, epoch: Epoch) -> PrimaryGoal {
        let replicas = ALL.into_iter().filter(|node| *node != primary);
        PrimaryGoal {
            epoch,
            acks: Acks::WaitFor(1),
            members: replicas
                .map(|node| (NodeId(node), self.endpoint(node)))
                .collect(),
            pause: None,
        }
    }

    fn endpoint(&self, node: u64) -> Endpoint {
        Endpoint::new(&self.address(node).to_string()).expect("an address")
    }

    fn driver_directory(&self, node: u64) -> PathBuf {
        let services = self.agent_config(node).state_dir.join("services");
        services.join(service().as_str())
    }

    /// Makes a driver that goes on from the files of a node's agent. That agent must not run.
    pub fn bare_driver(&self, node: u64, more_settings: &str) -> Reconciler {
        let instance = InstanceAt {
            service: service(),
            endpoint: self.endpoint(node),
            directory: self.driver_directory(node),
        };
        let settings = format!("password = {:?}\n{more_settings}", AGENT.password);
        (tenure_mysql::KIND.make)(instance, settings.parse().expect("TOML"))
            .expect("valid")
            .reconciler
    }

    /// Repeats a request until it succeeds.
    pub async fn act(&self, driver: &mut Reconciler, request: &StoreRequest) -> Proof {
        self.until(&format!("{request:?}"), async || {
            driver.observe().await;
            driver.carry_out(request.clone(), None).await.ok()
        })
        .await
    }

    /// Interrupts a request to follow as soon as the node's server has started its receiver.
    async fn follow_halfway(&self, node: u64, driver: &mut Reconciler, follow: &StoreRequest) {
        let receives = async || self.receives(node).await;
        self.until("the receiver starts", async || {
            driver.observe().await;
            let ended = interrupted(driver.carry_out(follow.clone(), None), receives).await;
            ended.is_none().then_some(())
        })
        .await;
    }

    /// The statement that deletes all binary logs and GTIDs.
    pub async fn reset_master(&self) -> &'static str {
        let is_old = self.plan.dialect == Dialect::MariaDb
            || shown(self, 1, "VARIABLES LIKE 'version'")
                .await
                .starts_with("8.0");
        if is_old {
            "RESET MASTER"
        } else {
            "RESET BINARY LOGS AND GTIDS"
        }
    }

    async fn receives(&self, node: u64) -> bool {
        let running = self.replica_column(node, "Slave_IO_Running").await;
        running.is_some_and(|running| running != "No")
    }
}

/// Runs a future one step at a time, and drops it as soon as it has taken effect. None if it was
/// dropped.
async fn interrupted<T>(
    doing: impl Future<Output = T>,
    has_effect: impl AsyncFn() -> bool,
) -> Option<T> {
    let mut doing = std::pin::pin!(doing);
    while !has_effect().await {
        let mut is_woken = false;
        let step = std::future::poll_fn(|context| match std::mem::replace(&mut is_woken, true) {
            true => Poll::Ready(None),
            false => doing.as_mut().poll(context).map(Some),
        });
        if let Some(ended) = step.await {
            return Some(ended);
        }
    }
    None
}

/// A replica that still received after its answer to a survey could acknowledge writes that the
/// failover loses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn after_an_interrupted_follow_an_old_primary_can_be_detached_and_says_how_it_returned() {
    let mut deployment = Deployment::start().await;
    let (old, epoch) = deployment.primary().await;
    deployment.kill(old);
    let (new, epoch) = deployment.serves_after(epoch).await;
    deployment.drop_agent(old);
    deployment.start_store(old);
    let answers = async || {
        link::tell(deployment.address(old), OPERATOR, &["DO 0"])
            .await
            .ok()
    };
    deployment.until("the old primary runs", answers).await;
    let mut driver = deployment.bare_driver(old, "");
    let follow = deployment.following(new, epoch);
    deployment.follow_halfway(old, &mut driver, &follow).await;

    deployment.act(&mut driver, &DETACH).await;
    assert!(!deployment.receives(old).await, "it is detached");
    let followed = deployment.act(&mut driver, &follow).await;
    let is_behind = matches!(followed.rejoin, Some((Rejoin::Behind, _)));
    assert!(is_behind, "{followed:?}");

    drop(driver);
    deployment.start_agent(old).await;
    deployment.whole().await;
    deployment.all_alike().await;
    deployment.stop().await;
}

/// The leader ignores the offset in an earlier epoch. It would pass over a replica that alone has
/// the latest writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn what_arrives_after_an_interrupted_follow_does_not_count_towards_the_old_epoch() {
    let mut deployment = Deployment::patient().await;
    let (_, epoch) = deployment.primary().await;
    deployment.drop_agent(3);
    let mut driver = deployment.bare_driver(3, "");

    deployment
        .act(&mut driver, &deployment.following(1, epoch))
        .await;
    let epoch = deployment
        .switchover(Some(2))
        .await
        .expect("node 2 is in sync");
    deployment.act(&mut driver, &DETACH).await;
    let old = deployment.until("node 3 has applied all", async || {
        let received = deployment.replica_status(3, "Gtid_IO_Pos").await;
        let applied = shown(&deployment, 3, "VARIABLES LIKE 'gtid_slave_pos'").await;
        Some(driver.observe().await.position)
            .filter(|position| position.offset().is_some() && received == applied)
    });
    let old = old.await;
    let delay = ["STOP SLAVE", "CHANGE MASTER TO MASTER_DELAY = 600"];
    deployment.tell(3, &delay).await;

    let follow = deployment.following(2, epoch);
    deployment.follow_halfway(3, &mut driver, &follow).await;
    let has_all = async || deployment.has_received_all(3, 2).await.then_some(());
    deployment.until("node 3 has the new epoch", has_all).await;
    let now = driver.observe().await.position;
    let is_wrong = now.history() == old.history() && now.offset() > old.offset();
    assert!(!is_wrong, "{now:?} after {old:?}");
    deployment.stop().await;
}

/// The driver is not told to end its pause, as when the leader dies during a switchover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn settings_are_still_restored_after_a_pause_that_ran_out() {
    let mut deployment = Deployment::patient().await;
    let (primary, epoch) = deployment.primary().await;
    deployment.drop_agent(primary);
    let mut driver = deployment.bare_driver(primary, "");
    let goal = Goal::Primary(PrimaryGoal {
        pause: Some(Millis(500)),
        ..deployment.primary_goal(primary, epoch)
    });
    let aspect = Aspect::Pause;
    deployment
        .act(&mut driver, &StoreRequest::Reach { goal, aspect })
        .await;
    deployment
        .tell(primary, &["SET GLOBAL sync_binlog = 0"])
        .await;
    deployment
        .until("sync_binlog is restored", async || {
            driver.observe().await;
            let value = shown(&deployment, primary, "VARIABLES LIKE 'sync_binlog'").await;
            (value == "1").then_some(())
        })
        .await;
    deployment.stop().await;
}

/// The agent removes its own transactions by deleting the log, and then sets the position again. It
/// ends in between.
pub async fn a_log_that_was_cut_halfway_gets_its_position_back(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let mut load = deployment.load().await;
    load.acknowledged(100).await;
    load.rest().await;
    deployment.all_alike().await;
    deployment.drop_agent(3);
    deployment
        .tell(3, &["STOP REPLICA", "RESET REPLICA ALL"])
        .await;
    let (position, delete) = match dialect {
        Dialect::MariaDb => ("gtid_binlog_pos", "RESET MASTER"),
        Dialect::MySql => ("gtid_executed", deployment.reset_master().await),
    };
    let fork = shown(&deployment, 3, &format!("VARIABLES LIKE '{position}'")).await;
    let path = deployment
        .driver_directory(3)
        .join(format!("{}.journal", service()));
    let read = || {
        serde_json::from_slice::<serde_json::Value>(&std::fs::read(&path).expect("a journal"))
            .expect("JSON")
    };
    let mut journal = read();
    journal["state"]["open"] =
        serde_json::json!({"what": "replacing its binary logs", "why": "", "detail": fork});
    journal["state"]["notes"]["is_replacing"] = true.into();
    std::fs::write(&path, journal.to_string()).expect("written");
    deployment.tell(3, &[delete]).await;

    let data = deployment.data_of(3);
    let after = deployment.load().await;
    after.acknowledged(100).await;
    deployment.start_agent(3).await;
    deployment.nothing_lost(after).await;
    deployment.all_alike().await;
    assert_eq!(deployment.data_of(3), data, "it needs no copy");
    deployment
        .until("the intent is closed", async || {
            read()["state"]["open"].is_null().then_some(())
        })
        .await;
    deployment.stop().await;
}
