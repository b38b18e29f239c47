//! All instances lose power at once, and restart from their disks.

use std::net::SocketAddr;

use tenure_client::FailoverOptions;
use tenure_client::ops::{End, Scoped};
use tenure_core::controller::BlockerKind;
use tenure_core::{Completeness, Epoch, Mode, Note, Rejoin};
use testkit::redis::link::Info;
use testkit::store::Store as _;

use super::deployment::node;
use super::deployment::{DURABLE, Deployment, Plan, eventually, service};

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

    /// Why a failover that an operator asked for was refused.
    async fn failover_refused(&self, accept_loss: bool) -> String {
        let options = FailoverOptions::default().with_accept_loss(accept_loss);
        let service = service();
        let moved = self.client.admin().failover(&service, options).await;
        moved.expect_err("refused").to_string()
    }
}

/// The old primary returns with every acknowledged write. But Redis forgets its history, so nothing
/// proves that. The primary resumes once loss is allowed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_power_cut_of_every_copy_is_held_until_an_operator_allows_loss() {
    let mut deployment = Deployment::of(Plan::with(DURABLE)).await;
    let load = deployment.load().await;
    load.acknowledged(500).await;
    deployment.is_stored().await;
    let (primary, epoch) = deployment.primary().await;
    deployment.cut_power(primary);
    for id in 1..=3 {
        deployment.start_store(id);
    }
    let blocker = deployment
        .blocked(|blocker| blocker.kind() == BlockerKind::NotProven)
        .await;
    println!("{blocker}");
    assert!(blocker.why().contains("restarted"), "{blocker}");
    let verb = "`tenure service reseed redis-server --from NODE`";
    assert!(blocker.to_string().contains(verb), "{blocker}");
    assert_eq!(
        deployment.assignment().await.epoch,
        epoch,
        "nobody was promoted"
    );
    deployment
        .policy(|policy| policy.mode = Mode::ASYNCHRONOUS)
        .await;
    load.acknowledged(200).await;
    println!("{:?}, epoch {epoch} before", deployment.primary().await);
    assert_eq!(
        deployment.primary().await.0,
        primary,
        "the old primary has the most data"
    );
    deployment.policy(|policy| policy.mode = Mode::STRICT).await;
    deployment.whole().await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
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
