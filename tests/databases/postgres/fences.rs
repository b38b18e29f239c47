//! The fence works wherever the data lie, and the health says so if it would not.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown, symlink};

use tenure_core::health::Severity;
use tenure_core::values::Millis;
use testkit::postgres::config::{SERVICE, create_owners_directory};
use testkit::store::Store as _;

use super::deployment::{ALL, Deployment, Plan, WAIT};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_data_directory_behind_a_link_of_its_user_is_fenced_and_replaced_on_its_own_disk() {
    let mut deployment = Deployment::unattended(Plan::default()).await;
    let (link, disk) = (deployment.data(1), deployment.directory.path().join("disk"));
    deployment.kill(1);
    create_owners_directory(&disk).expect("a directory");
    fs::rename(&link, disk.join("main")).expect("moved");
    symlink(disk.join("main"), &link).expect("a link");
    let user = link.metadata().expect("the data").uid();
    lchown(&link, Some(user), None).expect("given to the server's user");
    deployment.start_store(1);
    deployment
        .store(1)
        .wait_until_up(WAIT)
        .await
        .expect("it answers");
    deployment.restart_agents(&ALL).await;
    deployment.serving().await;
    let load = deployment.busy().await;

    deployment.switchover_when_possible(Some(2)).await;
    deployment.all_stream_from(2).await;
    deployment.settled().await;
    deployment.order_copy(2, 1).await;
    let is_copied = async || disk.join("main.tenure-old").is_dir().then_some(());
    deployment.until("a copy", is_copied).await;
    deployment.all_stream_from(2).await;
    deployment.settled().await;
    assert!(link.is_symlink());
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_helper_that_fails_is_named_and_leaves_no_second_primary() {
    let mut deployment = Deployment::of(Plan::default()).await;
    let load = deployment.busy().await;
    let absent = deployment.directory.path().join("no-helper");
    let table = deployment.stores[&1].agent_config(SERVICE)
        + &format!("helper = {{ socket = {absent:?}, credentials = {absent:?} }}\n");
    deployment.drop_agent(1);
    deployment.launch_agent(1, &table).await;
    deployment.named("cannot be relied on").await;
    deployment.named("no-helper does not respond").await;

    // Without the helper the server cannot start again, so the switchover ends as a failover.
    deployment
        .policy(|policy| policy.switchover_ms = Millis(2_000))
        .await;
    deployment.switchover_when_possible(Some(2)).await;
    assert!(!deployment.stores[&1].is_up().await);
    deployment.restart_agents(&[1]).await;
    deployment.all_stream_from(2).await;
    deployment.settled().await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_directory_in_which_the_start_after_a_fence_would_fail_is_named() {
    let deployment = Deployment::of(Plan::default()).await;
    let directory = deployment.stores[&1].files.directory.clone();
    let before = directory.metadata().expect("it exists").permissions();
    fs::set_permissions(&directory, Permissions::from_mode(0o555)).expect("changed");
    deployment
        .named(&format!("cannot write in {}", directory.display()))
        .await;
    fs::set_permissions(&directory, before).expect("changed");
    deployment.judged(Severity::Ok).await;
    deployment.stop().await;
}
