//! A Redis that runs but makes no progress.

use tenure_core::records::Cause;
use testkit::redis::Redis;
use tokio::sync::oneshot;

use super::deployment::{DURABLE, Deployment, Plan, ask};
use crate::stores::scenarios::{hangs, the_disk_fills};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_primary_that_sleeps_is_replaced_and_acknowledges_nothing_when_it_wakes() {
    let mut deployment =
        Deployment::of(Plan::with("enable-debug-command local").production_timing()).await;
    let (load, port) = (deployment.busy().await, deployment.port(1));
    let (wakes, mut woke) = oneshot::channel();
    let sleep = async move { wakes.send(ask(port, &["DEBUG", "SLEEP", "9"]).await) };
    let wake = async |_: &Deployment| {
        assert!(woke.try_recv().is_err(), "it moved while the primary slept");
        woke.await.expect("asked").expect("it woke");
    };
    hangs(&mut deployment, &load, |_| drop(tokio::spawn(sleep)), wake).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server, root for mounts"]
async fn a_primary_whose_disk_is_full_is_replaced_and_follows_when_there_is_room() {
    the_disk_fills::<Redis>(Plan::with(DURABLE), 16, &[Cause::Stuck]).await;
}
