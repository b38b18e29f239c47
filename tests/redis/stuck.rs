//! A Redis that runs but makes no progress.

use tenure_core::{Cause, Completeness};
use testkit::small_disk::SmallDisk;

use super::looks::ask;
use super::site::{Plan, Site};
use super::writer::Writer;

/// The size of the disk. Redis's own files need little space.
const DISK_MIB: u32 = 16;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_sleeps_is_replaced_and_acknowledges_nothing_when_it_wakes() {
    let mut site = Site::of(Plan {
        redis: "enable-debug-command local",
        ..Plan::default()
    })
    .await;
    let mut writer = site.writer().await;
    writer.acknowledged(300).await;
    let (primary, epoch) = site.primary().await;
    let port = site.port(primary);
    let mut beside = Writer::beside(port);
    beside.acknowledged(50).await;
    let asleep = tokio::spawn(async move { ask(port, &["DEBUG", "SLEEP", "9"]).await });
    let (successor, next) = site.serves_after(epoch).await;
    assert!(!asleep.is_finished(), "it moved while the primary slept");
    assert_ne!(successor, primary);
    let before = beside.count();
    let receipt = site.receipt(next).await;
    println!("{:?}", receipt.account.timeline);
    assert_eq!(receipt.account.cause, Cause::Stuck);
    let proven = matches!(receipt.account.completeness, Completeness::Proven { .. });
    assert!(proven, "{receipt:?}");
    let evidence = receipt.account.evidence[0].to_string();
    assert!(evidence.contains("has made no progress"), "{evidence}");
    writer.acknowledged(500).await;
    asleep.await.expect("asked").expect("it woke");
    site.whole().await;
    println!("it returned: {}", site.returned(next).await);
    beside.stop().await;
    assert_eq!(beside.count(), before, "acknowledged when it woke");
    writer.stop().await;
    assert_eq!(site.lost(&writer).await, Vec::<u64>::new());
    assert_eq!(site.lost(&beside).await, Vec::<u64>::new());
    site.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_whose_disk_is_full_is_replaced_and_follows_when_there_is_room() {
    let place = tempfile::tempdir().expect("a folder");
    let Some(disk) = SmallDisk::mount(&place.path().join("disk"), DISK_MIB) else {
        return;
    };
    let mut site = Site::of(Plan {
        redis: "appendonly yes",
        first: Some(place.path().join("disk")),
    })
    .await;
    let (primary, epoch) = site.primary().await;
    assert_eq!(primary, 1, "the node with the small disk");
    let mut writer = site.writer().await;
    writer.acknowledged(300).await;
    // The last block of the append-only file has room for a while. A slow writer would take long to fill it.
    writer.hurry();
    let filler = disk.fill(0);
    let (_, next) = site.serves_after(epoch).await;
    let receipt = site.receipt(next).await;
    println!("{:?}", receipt.account.timeline);
    assert_eq!(receipt.account.cause, Cause::Stuck);
    assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
    writer.acknowledged(300).await;
    std::fs::remove_file(filler).expect("removed");
    let store = &mut site.store(1).process;
    // A Redis replica exits when its disk is full. Restart it, as a supervisor would.
    if store.check().is_err() {
        let log = store.log();
        assert!(log.contains("unable to write command to disk"), "{log}");
        store.start().expect("started");
    }
    site.whole().await;
    println!("it returned: {}", site.returned(next).await);
    writer.acknowledged(300).await;
    writer.stop().await;
    assert_eq!(site.lost(&writer).await, Vec::<u64>::new());
    site.stop().await;
    drop(disk);
}
