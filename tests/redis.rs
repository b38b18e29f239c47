//! Real `redis-server` processes under in-process agents and servers, over loopback. The tests make
//! a primary fail, and check what its clients see.

mod fenced;
mod looks;
mod operators;
mod power;
mod proxied;
mod restarted;
mod returns;
mod site;
mod stuck;
mod switching;
mod twice;
mod writer;

use site::Site;
use tenure_core::{Cause, Completeness, Note, Phase};
use testkit::failover::moment::Moment;
use writer::Writer;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_primary_is_replaced_and_nothing_acknowledged_is_lost() {
    let mut site = Site::start().await;
    let mut writer = site.writer().await;
    writer.acknowledged(500).await;
    for _ in 0..3 {
        let (primary, epoch) = site.primary().await;
        site.kill_store(primary);
        let (_, next) = site.serves_after(epoch).await;
        writer.acknowledged(200).await;
        let receipt = site.receipt(next).await;
        println!("{:?}", receipt.account.timeline);
        assert_eq!(receipt.account.cause, Cause::Exited);
        assert!(matches!(
            receipt.account.completeness,
            Completeness::Proven { .. }
        ));
        assert!(receipt.account.timeline.contains_key(&Phase::Committed));
        site.start_store(primary);
        site.whole().await;
    }
    writer.stop().await;
    assert_eq!(site.lost(&writer).await, Vec::<u64>::new());
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switchover_under_load_fails_no_write() {
    let mut site = Site::start().await;
    let mut writer = site.writer().await;
    writer.acknowledged(300).await;
    let begun = Moment::now();
    for _ in 0..4 {
        let (_, epoch) = site.primary().await;
        let moved = site
            .client
            .admin()
            .switchover(&site::service(), None, Note::default())
            .await
            .expect("moved");
        assert!(moved.epoch > epoch);
        let receipt = site.receipt(moved.epoch).await;
        writer.acknowledged(200).await;
        println!("{:?}", receipt.account.timeline);
        assert_eq!(receipt.account.completeness, Completeness::Equal);
        site.whole().await;
    }
    writer.stop().await;
    let seen = writer.seen();
    assert_eq!(seen.unknown_since(begun), 0);
    assert!(seen.unreplicated.iter().all(|at| *at < begun));
    assert_eq!(site.lost(&writer).await, Vec::<u64>::new());
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_any_server_a_primary_keeps_serving_on_the_pledges_of_its_replicas() {
    let mut site = Site::start().await;
    let mut writer = site.writer().await;
    writer.acknowledged(300).await;
    let begun = Moment::now();
    let (primary, epoch) = site.primary().await;
    site.servers.stop_all().await;
    // Longer than any lease.
    writer.outlasts(3).await;
    // A restarted agent remembers whom to ask for pledges.
    site.stop_agent(primary).await;
    site.restart_agent(primary).await;
    writer.outlasts(2).await;
    site.servers.start_all().await;
    writer.outlasts(2).await;
    assert_eq!(site.primary().await, (primary, epoch));
    writer.stop().await;
    // A fenced primary would refuse writes. A late acknowledgement by a replica is not the
    // primary's fault.
    let seen = writer.seen();
    assert_eq!(seen.refusals_since(begun), [].into());
    assert_eq!(seen.unknown_since(begun), 0);
    assert_eq!(site.lost(&writer).await, Vec::<u64>::new());
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_primary_is_replaced_and_acknowledges_nothing_when_it_wakes() {
    let mut site = Site::start().await;
    let mut writer = site.writer().await;
    writer.acknowledged(300).await;
    let (primary, epoch) = site.primary().await;
    let mut beside = Writer::beside(site.port(primary));
    beside.acknowledged(50).await;
    site.freeze_store(primary, true);
    let (_, next) = site.serves_after(epoch).await;
    let before = beside.count();
    let receipt = site.receipt(next).await;
    println!("{:?}", receipt.account.timeline);
    assert_eq!(receipt.account.cause, Cause::Stuck);
    let proven = matches!(receipt.account.completeness, Completeness::Proven { .. });
    assert!(proven, "{receipt:?}");
    writer.acknowledged(200).await;
    site.freeze_store(primary, false);
    site.whole().await;
    beside.stop().await;
    assert_eq!(beside.count(), before, "acknowledged when it woke");
    writer.stop().await;
    assert_eq!(site.lost(&beside).await, Vec::<u64>::new());
    assert_eq!(site.lost(&writer).await, Vec::<u64>::new());
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_that_restarts_is_not_noticed_and_one_that_is_killed_has_its_grace() {
    let mut site = Site::start().await;
    let mut writer = site.writer().await;
    writer.acknowledged(300).await;
    let (primary, epoch) = site.primary().await;
    site.stop_agent(primary).await;
    site.restart_agent(primary).await;
    writer.outlasts(2).await;
    site.drop_agent(primary);
    writer.outlasts(2).await;
    site.restart_agent(primary).await;
    writer.outlasts(2).await;
    assert_eq!(site.primary().await, (primary, epoch));
    writer.stop().await;
    assert_eq!(site.lost(&writer).await, Vec::<u64>::new());
    site.stop().await;
}
