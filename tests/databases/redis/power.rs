//! All instances stop at once, in order or by a loss of power, and restart from their disks.
#![allow(
    clippy::print_stdout,
    reason = "the tests show how long the choice took"
)]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Instant;

use tenure_client::FailoverOptions;
use tenure_client::ops::{End, Scoped};
use tenure_core::failover::decision::BlockerKind;
use tenure_core::records::{Cause, Completeness, Mode, Rejoin};
use tenure_core::values::{Epoch, Note};
use testkit::redis::link::Info;
use testkit::store::Store as _;
use testkit::wait::Wait;

use super::deployment::{DURABLE, Deployment, Plan, SNAPSHOTS, ask, eventually, node, service};
use crate::stores::deployment::ALL;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    Orderly,
    Kill,
}

impl Deployment {
    /// Kills all stores at once. The primary dies last, so that no replica can take over.
    fn cut_power(&mut self, primary: u64) {
        let others = (1..=3).filter(|id| *id != primary);
        for id in others.chain([primary]) {
            let process = &self.stores[&id].process;
            process.kill_without_waiting().expect("signalled");
        }
        for id in 1..=3 {
            let _exited = self.store(id).kill();
        }
    }

    /// Waits until the append-only files are complete. After a full resync, that needs a rewrite of
    /// the file.
    async fn is_stored(&self) {
        for id in 1..=3 {
            let address = SocketAddr::from(([127, 0, 0, 1], self.port(id)));
            eventually("the append-only file", || async {
                let info = Info::of(address, "persistence").await.ok()?;
                let idle = ["aof_rewrite_in_progress", "aof_rewrite_scheduled"];
                idle.iter()
                    .all(|field| info.get(field) == "0")
                    .then_some(())
            })
            .await;
        }
    }

    /// The writers' keys in one store.
    async fn keys(&self, id: u64) -> BTreeSet<String> {
        let keys = ask(self.port(id), &["KEYS", "w*:*"]).await;
        redis::from_redis_value(keys.expect("it answers")).expect("a list")
    }

    /// Why a failover that an operator asked for was refused.
    async fn failover_refused(&self, accept_loss: bool) -> String {
        let options = FailoverOptions::default().with_accept_loss(accept_loss);
        let service = service();
        let moved = self.client.admin().failover(&service, options).await;
        moved.expect_err("refused").to_string()
    }
}

/// An append-only file has no position, so only the agent's notes can show that these data are
/// covered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_planned_reboot_of_the_primary_saves_nothing_and_raises_no_alarm() {
    let mut deployment = Deployment::of(Plan::with(DURABLE)).await;
    let load = deployment.busy().await;
    let (primary, epoch) = deployment.primary().await;
    deployment.hand_over(primary).await;
    deployment.store(primary).shut_down().await;
    let receipt = deployment.moved(epoch, Cause::Drain).await;
    load.acknowledged(50).await;
    deployment.start_store(primary);
    deployment.start_agent(primary).await;
    let returned = deployment.rejoined(&receipt).await;
    assert!(
        matches!(returned.rejoin, Rejoin::Identical | Rejoin::Behind),
        "{returned:?}"
    );
    assert_eq!(deployment.saved(primary), Vec::<PathBuf>::new());
    deployment.finish(load).await;
}

/// Restarts all stores and agents under load, and checks the receipt against what has survived.
async fn restart_all(settings: &'static str, stop: Stop, expected: &Completeness) {
    let mut deployment = Deployment::of(Plan::with(settings).production_timing()).await;
    let mut load = deployment.busy().await;
    deployment.is_stored().await;
    // Each snapshot is later than the one before, and the primary's is not the last.
    for id in ALL.into_iter().filter(|_| settings == SNAPSHOTS) {
        ask(deployment.port(id), &["SAVE"]).await.expect("saved");
        load.acknowledged(20).await;
    }
    deployment.settled().await;
    let (primary, epoch) = deployment.primary().await;
    ALL.iter().for_each(|id| deployment.drop_agent(*id));
    match stop {
        Stop::Kill => deployment.cut_power(primary),
        Stop::Orderly => {
            for id in ALL.into_iter().rev() {
                deployment.store(id).shut_down().await;
            }
        }
    }
    let mut survived = BTreeSet::new();
    for id in ALL {
        deployment.start_store(id);
        let is_up = deployment.store(id).wait_until_up(Wait::DEFAULT).await;
        is_up.expect("it answers");
        survived.extend(deployment.keys(id).await);
    }
    deployment.restart_agents(&ALL).await;
    let returned = Instant::now();
    let is_chosen = async || (deployment.assignment().await.epoch > epoch).then_some(());
    deployment.until("a choice", is_chosen).await;
    println!(
        "{settings:?}, {stop:?}: chosen after {:.2?}",
        returned.elapsed()
    );

    let (successor, next) = deployment.serves_after(epoch).await;
    let receipt = deployment.receipt(next).await;
    assert_eq!(receipt.account.completeness, *expected, "{receipt:?}");
    assert!(deployment.keys(successor).await.is_superset(&survived));
    load.acknowledged(100).await;
    deployment.whole().await;
    let has_lost_writes = settings.is_empty() || (settings == SNAPSHOTS && stop == Stop::Kill);
    if has_lost_writes {
        load.rest().await;
        deployment.all_alike().await;
        deployment.stop().await;
    } else {
        deployment.finish(load).await;
    }
}

async fn needs_no_operator(settings: &'static str, expected: Completeness) {
    for stop in [Stop::Orderly, Stop::Kill] {
        restart_all(settings, stop, &expected).await;
    }
}

fn best_survivor(has_all_that_survived: bool) -> Completeness {
    Completeness::BestSurvivor {
        has_all_that_survived,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn after_a_restart_of_all_the_latest_snapshot_is_chosen() {
    needs_no_operator(SNAPSHOTS, best_survivor(true)).await;
}

/// An append-only file has no replication id, so no position shows that the others have less.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn after_a_restart_of_all_the_latest_append_only_file_is_chosen() {
    needs_no_operator(DURABLE, best_survivor(false)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn after_a_restart_of_all_a_cache_starts_empty() {
    needs_no_operator("", best_survivor(true)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn after_a_restart_of_all_a_primary_that_syncs_each_write_has_a_proof() {
    needs_no_operator("appendonly yes\nappendfsync always", Completeness::Kept).await;
}

/// The old primary stays down. A replica takes over once an operator accepts the loss explicitly.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn after_a_power_cut_another_takes_over_where_loss_is_accepted() {
    let mut deployment = Deployment::of(Plan::with(DURABLE)).await;
    let mut load = deployment.load().await;
    load.acknowledged(500).await;
    let (primary, epoch) = deployment.primary().await;
    deployment.cut_power(primary);
    let others = [primary % 3 + 1, (primary + 1) % 3 + 1];
    for id in others {
        deployment.start_store(id);
    }
    deployment
        .blocked(|blocker| blocker.kind() == BlockerKind::NotProven)
        .await;
    let why = deployment.failover_refused(true).await;
    println!("{why}");
    assert!(why.contains("tenure service reseed"), "{why}");
    // The offsets have begun anew, so only the test writes tell the operator which data are newer.
    let (ops, from) = (deployment.client.ops(), node(others[0]));
    deployment
        .until("the preview has the test writes", || async {
            let plan = ops
                .plan_reseed(service().as_str(), &from, None)
                .await
                .ok()?;
            let all = plan.given_up.iter().chain([&plan.kept]);
            let writes = all.filter_map(|data| data.test_write);
            (writes.filter(|write| write.epoch == epoch).count() >= 2).then_some(())
        })
        .await;
    assert_eq!(
        deployment.assignment().await.epoch,
        epoch,
        "nobody was promoted"
    );

    let unmoved = deployment.assignment().await.loss;
    // The operator has checked the replicas, and knows better than the leader which has the most
    // data.
    let scope = Scoped::Service(service());
    let (admin, ops) = (deployment.client.admin(), deployment.client.ops());
    let paused = ops.pause(&scope, End::Never, Note::default(), None);
    let paused = paused.await.expect("paused");
    deployment
        .policy(|policy| policy.mode = Mode::ASYNCHRONOUS)
        .await;
    let options = FailoverOptions::default()
        .with_to(Some(node(others[1])))
        .with_accept_loss(true);
    let moved = admin.failover(&service(), options).await;
    assert_eq!(moved.expect("moved").node.0, others[1]);
    let resumed = ops.resume(&scope, Some(paused.revision)).await;
    resumed.expect("resumed");
    let (_, next) = deployment.serves_after(epoch).await;
    assert_eq!(next, Epoch(epoch.0 + 1));
    let receipt = deployment.receipt(next).await;
    assert_eq!(receipt.account.completeness, Completeness::Unknown);
    assert!(
        deployment.assignment().await.loss > unmoved,
        "the loss is counted"
    );
    load.acknowledged(200).await;
    deployment.policy(|policy| policy.mode = Mode::STRICT).await;
    deployment.start_store(primary);
    deployment.whole().await;
    let said = deployment.returned(next).await;
    println!("{said}");
    assert_eq!(said.rejoin, Rejoin::NotCompared, "{said}");
    assert!(said.tail.as_str().contains("so all its data"), "{said}");
    load.acknowledged(200).await;
    load.rest().await;
    deployment.stop().await;
}
