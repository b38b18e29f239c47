//! A primary is killed or frozen, or its agent is killed.

use tenure_core::{Cause, Completeness, Millis, Phase};
use testkit::failover::moment::Moment;

use super::site::{ALL, Plan, Site, eventually, rounds};
use super::tally::Tally;
use testkit::mariadb::dialect::Dialect;

pub async fn a_killed_primary_is_replaced_and_nothing_committed_is_lost(dialect: Dialect) {
    let mut site = Site::of_store(dialect).await;
    let mut tally = Tally::of("the primary is killed");
    let load = site.load().await;
    load.acknowledged(300).await;
    for _ in 0..rounds(2) {
        let (primary, epoch) = site.primary().await;
        let before = Moment::now();
        site.kill(primary);
        let (_, next) = site.serves_after(epoch).await;
        load.acknowledged(200).await;
        let receipt = site.receipt(next).await;
        tally.moved(&receipt);
        tally.gap(&load, before);
        assert_eq!(receipt.account.cause, Cause::Exited);
        let proven = matches!(receipt.account.completeness, Completeness::Proven { .. });
        assert!(proven, "{receipt:?}");
        assert!(receipt.account.timeline.contains_key(&Phase::Committed));
        let returns = Moment::now();
        site.start_store(primary);
        site.whole().await;
        tally.since("back in sync", returns);
        println!("it returned: {}", site.returned(next).await);
    }
    site.nothing_lost(load).await;
    site.all_alike().await;
    site.stop().await;
}

pub async fn a_frozen_primary_is_replaced_and_commits_nothing_after_the_thaw(dialect: Dialect) {
    let mut site = Site::of_store(dialect).await;
    let mut tally = Tally::of("the primary hangs");
    let load = site.load().await;
    load.acknowledged(300).await;
    for _ in 0..rounds(1) {
        let (primary, epoch) = site.primary().await;
        let before = Moment::now();
        site.freeze(primary);
        let (_, next) = site.serves_after(epoch).await;
        load.acknowledged(200).await;
        let receipt = site.receipt(next).await;
        tally.moved(&receipt);
        tally.gap(&load, before);
        assert_eq!(receipt.account.cause, Cause::Stuck);
        assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        let said = receipt.account.evidence[0].to_string();
        assert!(said.contains("has made no progress"), "{said}");
        let returns = Moment::now();
        site.thaw(primary);
        site.whole().await;
        tally.since("back in sync", returns);
        println!("it returned: {}", site.returned(next).await);
    }
    site.nothing_lost(load).await;
    site.all_alike().await;
    site.stop().await;
}

/// The `stop` program stops a server in order. MariaDB would then report success for commits that no replica has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_whose_fence_fails_is_killed_before_its_stop_program_runs() {
    let folder = tempfile::tempdir().expect("a folder");
    let record = |node: u64| folder.path().join(node.to_string());
    let mut site = Site::unattended(Plan::default()).await;
    for node in ALL {
        let pid = site.stores[&node].pid().expect("the server runs");
        let record = record(node).display().to_string();
        let script = format!("echo $(grep State: /proc/{pid}/status) > {record}");
        site.plan.agent = format!("stop = ['sh', '-c', '{script}']\n");
        site.start_agent(node).await;
    }
    site.serving().await;
    let (primary, _) = site.primary().await;
    site.freeze(primary);
    let state = eventually("the stop program has run", async || {
        let text = std::fs::read_to_string(record(primary)).ok();
        text.filter(|text| text.ends_with('\n'))
    })
    .await;
    // The server is this test's child. It is a zombie until the test has seen its exit.
    assert!(state == "\n" || state.contains("zombie"), "{state}");
    site.stop().await;
}

pub async fn an_agent_that_is_killed_costs_nothing_when_it_is_back_within_its_grace(
    dialect: Dialect,
) {
    let mut site = Site::of_store(dialect).await;
    let mut tally = Tally::of("the primary's agent is killed for a moment");
    let load = site.load().await;
    load.acknowledged(300).await;
    let (primary, epoch) = site.primary().await;
    for _ in 0..rounds(1) {
        let before = Moment::now();
        site.drop_agent(primary);
        // The agent stays away for over a lease. But the replicas' agents see that the primary
        // answers.
        let hold = site.held(|hold| hold.why().contains("agent")).await;
        tally.decided(hold.kind());
        load.acknowledged(500).await;
        site.start_agent(primary).await;
        load.acknowledged(500).await;
        site.whole().await;
        assert_eq!(site.primary().await, (primary, epoch));
        tally.gap(&load, before);
        // The lease had expired, so the new agent fences the primary before it promotes it again.
        for _ in 0..load.unknown_since(before) {
            tally.also("a commit with an unknown outcome");
        }
    }
    site.nothing_lost(load).await;
    site.all_alike().await;
    site.stop().await;
}

/// No agent can fence this primary. It still commits nothing once its replicas have detached.
pub async fn a_primary_whose_agent_is_gone_for_good_is_replaced_after_its_grace(dialect: Dialect) {
    let mut site = Site::of_store(dialect).await;
    site.decide_by(|it| it.agent_grace = Millis(3_000)).await;
    let mut tally = Tally::of("the primary's agent is killed for good");
    let load = site.load().await;
    load.acknowledged(300).await;
    for _ in 0..rounds(1) {
        let (primary, epoch) = site.primary().await;
        let before = Moment::now();
        site.drop_agent(primary);
        let hold = site.held(|hold| hold.why().contains("agent")).await;
        println!("{hold}");
        let (_, next) = site.serves_after(epoch).await;
        load.acknowledged(200).await;
        let receipt = site.receipt(next).await;
        tally.moved(&receipt);
        tally.gap(&load, before);
        assert_eq!(receipt.account.cause, Cause::AgentLost);
        assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        let returns = Moment::now();
        site.start_agent(primary).await;
        site.whole().await;
        tally.since("back in sync", returns);
        println!("it returned: {}", site.returned(next).await);
    }
    site.nothing_lost(load).await;
    site.all_alike().await;
    site.stop().await;
}
