//! For which standbys the commits wait in each mode.

use tenure_core::health::Severity;
use tenure_core::records::{Cause, Mode};

use super::deployment::{Deployment, Plan};
use super::sessions::others;

impl Deployment {
    /// Waits until each commit at `primary` waits for `count` of exactly these nodes.
    pub async fn waits_for(&self, primary: u64, count: u32, nodes: &[u64]) {
        let epoch = self.assignment().await.epoch.0;
        let name = |node: &u64| format!("{}_e{epoch}", self.slot_of(*node));
        let mut names = Vec::from_iter(nodes.iter().map(name));
        names.sort();
        let list = match count {
            0 => String::new(),
            _ => format!("ANY {count} ({})", names.join(", ")),
        };
        self.shows(primary, "SHOW synchronous_standby_names", &list)
            .await;
    }

    /// Shortens the time for which an absent standby stays a member.
    pub async fn with_short_replica_grace() -> Self {
        let deployment = Self::of(Plan::default()).await;
        deployment
            .decide_by(|automation| automation.replica_grace = automation.fast_lease)
            .await;
        deployment
    }

    /// Asks for the removal of a node's instance, as `tenure service instance remove` does.
    async fn remove(&self, number: u64) -> Result<(), String> {
        let (ops, instance) = (self.client.ops(), self.instance(number).await);
        let removed = ops.remove_instance(&self.service, instance.node, instance.modified);
        removed.await.map(drop).map_err(|why| why.to_string())
    }

    async fn shut_down(&mut self, number: u64) {
        self.stop_agent(number).await;
        self.kill(number);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_strict_primary_never_goes_on_alone() {
    let mut deployment = Deployment::with_short_replica_grace().await;
    let load = deployment.busy().await;
    deployment.waits_for(1, 1, &[2, 3]).await;
    for (away, left) in [(2, 3), (3, 2)] {
        deployment.kill(away);
        deployment.waits_for(1, 1, &[left]).await;
        load.acknowledged(50).await;
        deployment.start_store(away);
        deployment.whole().await;
        deployment.waits_for(1, 1, &[2, 3]).await;
    }

    // The last of three takes over, and waits for a standby that is away.
    deployment.settled().await;
    let (_, epoch) = deployment.primary().await;
    deployment.kill(1);
    let (second, epoch) = deployment.serves_after(epoch).await;
    let last = 5 - second;
    deployment.in_sync(&[second, last]).await;
    load.acknowledged(50).await;
    deployment.kill(second);
    assert_eq!(deployment.serves_after(epoch).await.0, last);
    let waiting = deployment.waiting_commit(last, 1).await;
    deployment.judged(Severity::Critical).await;
    assert!(!waiting.is_finished());
    deployment.start_store(1);
    waiting.await.expect("no panic").expect("committed");
    deployment.start_store(second);
    deployment.whole().await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn commits_wait_for_as_many_standbys_as_the_policy_says() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    deployment
        .policy(|policy| policy.mode = Mode::Strict { acks: 2 })
        .await;
    deployment.waits_for(1, 2, &[2, 3]).await;
    let is_in_force = async || (deployment.assignment().await.acks == 2).then_some(());
    deployment.until("the log has it", is_in_force).await;
    load.acknowledged(50).await;
    deployment.kill(3);
    let waiting = deployment.waiting_commit(1, 1).await;
    deployment.judged(Severity::Critical).await;
    assert!(!waiting.is_finished(), "one standby is not enough");
    deployment.policy(|policy| policy.mode = Mode::STRICT).await;
    waiting.await.expect("no panic").expect("committed");
    deployment.start_store(3);
    deployment.all_stream_from(1).await;
    deployment.waits_for(1, 1, &[2, 3]).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_synchronous_primary_goes_on_alone_and_is_then_the_only_choice() {
    let mut deployment = Deployment::with_short_replica_grace().await;
    deployment
        .policy(|policy| policy.mode = Mode::SYNCHRONOUS)
        .await;
    let load = deployment.busy().await;
    deployment.waits_for(1, 1, &[2, 3]).await;
    deployment.kill(2);
    deployment.kill(3);
    deployment.waits_for(1, 0, &[]).await;
    load.acknowledged(100).await;

    let (_, epoch) = deployment.primary().await;
    deployment.kill(1);
    for standby in [2, 3] {
        deployment.start_store(standby);
        deployment.is_up(standby).await;
    }
    deployment.blocked_without_proof().await;
    deployment.start_store(1);
    assert_eq!(deployment.serves_after(epoch).await.0, 1);
    deployment.whole().await;
    deployment.waits_for(1, 1, &[2, 3]).await;
    deployment.settled().await;
    deployment.survives_a_kill(&load).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn an_asynchronous_primary_waits_for_nobody_and_its_receipt_admits_a_loss() {
    let mut deployment = Deployment::start().await;
    deployment
        .policy(|policy| policy.mode = Mode::ASYNCHRONOUS)
        .await;
    deployment.waits_for(1, 0, &[]).await;
    deployment.settled().await;
    let (_, epoch) = deployment.primary().await;
    let frozen = deployment.freeze_senders(1).await;
    let write = "INSERT INTO writes (writer, number) VALUES ('alone', 1)";
    deployment.tell(1, &[write]).await;
    deployment.kill(1);
    drop(frozen);
    let (primary, next) = deployment.serves_after(epoch).await;
    let receipt = deployment.receipt(next).await;
    assert_eq!(receipt.account.cause, Cause::Exited);
    assert!(!receipt.account.completeness.is_lossless(), "{receipt:?}");
    deployment.waits_for(primary, 0, &[]).await;
    // The key is free only because the first row is lost.
    deployment.tell(primary, &[write]).await;
    deployment.start_store(1);
    let said = deployment.returned(next).await;
    assert!(said.rejoin.shows_lost_writes(), "{said}");

    deployment.policy(|policy| policy.mode = Mode::STRICT).await;
    deployment.whole().await;
    deployment.waits_for(primary, 1, &others(primary)).await;
    deployment.settled().await;
    let load = deployment.busy().await;
    deployment.survives_a_kill(&load).await;
    deployment.finish(load).await;
}

/// Commits would hang if a removed standby stayed in the list (hapostgres/pg_auto_failover#445).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_removed_standby_leaves_the_list() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    deployment.shut_down(3).await;
    deployment.remove(3).await.expect("one standby is left");
    deployment.waits_for(1, 1, &[2]).await;
    load.acknowledged(50).await;

    // A strict primary cannot do without the last one, until an operator says so.
    let why = deployment.remove(2).await.expect_err("a refusal");
    assert!(why.contains("would take no writes without db-2"), "{why}");
    load.acknowledged(50).await;
    deployment
        .policy(|policy| policy.mode = Mode::SYNCHRONOUS)
        .await;
    deployment.shut_down(2).await;
    deployment.remove(2).await.expect("the mode allows it");
    deployment.waits_for(1, 0, &[]).await;
    load.acknowledged(50).await;
    deployment.nothing_lost(load).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn commits_go_on_waiting_although_the_agents_database_has_its_own_setting() {
    let deployment = Deployment::start().await;
    let own = "ALTER DATABASE postgres SET synchronous_commit = on";
    let reconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'tenure-agent'";
    let off = "ALTER SYSTEM SET synchronous_commit = off";
    deployment
        .tell(1, &[own, reconnect, off, "SELECT pg_reload_conf()"])
        .await;
    let in_files = "SELECT setting FROM pg_file_settings WHERE name = 'synchronous_commit' ORDER BY seqno DESC LIMIT 1";
    deployment.shows(1, in_files, "on").await;
    deployment.stop().await;
}
