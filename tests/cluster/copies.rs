//! The storage nodes of files and repositories on a real cluster, under load. Nodes are lost,
//! return, drain, join and are removed, and a leader dies during each event. Afterwards every item
//! must have three fresh copies of its last acknowledged write.

#![allow(clippy::print_stdout, reason = "the trial prints its figures")]

mod damage;
mod faults;
mod files;
mod git;
mod git_clients;
mod odd_pushes;
mod operators;
mod oracle;
mod page;
mod ranges;
mod rights;
mod slips;
mod traffic;

use testkit::cluster::Options;
use testkit::deployment::storage_nodes::{Deployment, FILES, Wanted};
use traffic::Traffic;

const ITEMS: &str = "TENURE_COPIES_ITEMS";
const ITEMS_BY_DEFAULT: usize = 50;

/// The number of reads and writes to wait for after each event.
const MORE: u64 = 20;

/// How many items there are.
fn items() -> usize {
    let Ok(text) = std::env::var(ITEMS) else {
        return ITEMS_BY_DEFAULT;
    };
    let number = text.parse().ok().filter(|number| *number > 0);
    number.unwrap_or_else(|| panic!("{ITEMS} = {text:?} is no number of items"))
}

/// One server is enough for a test that is about the storage nodes. Three would double its
/// processor time.
async fn start(wanted: Wanted) -> Deployment {
    Deployment::start(Options::servers(1), wanted).await
}

/// For tests that lose a node or the leader, which only a timeout reveals.
async fn start_with_production_timing(wanted: Wanted) -> Deployment {
    Deployment::start(Options::default().production_timing(), wanted).await
}

async fn set_up(wanted: Wanted) -> (Deployment, Traffic) {
    let deployment = start_with_production_timing(wanted).await;
    let traffic = Traffic::start(&deployment, items()).await;
    traffic.goes_on(MORE).await;
    (deployment, traffic)
}

/// Stops the traffic, waits for all repairs, and checks every copy.
async fn judge(deployment: Deployment, traffic: Traffic) {
    let acknowledged = traffic.stop().await;
    deployment.whole(FILES).await;
    oracle::all_is_there(&deployment, &acknowledged).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_is_lost_for_good_is_replaced() {
    let (mut deployment, traffic) = set_up(Wanted::FIVE).await;
    deployment.stores[4].process.kill().expect("it ran");
    traffic.speak_with(deployment.ports(FILES));
    deployment.lose_leader().await;
    deployment.whole(FILES).await;
    traffic.goes_on(MORE).await;
    judge(deployment, traffic).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_returns_with_old_data_catches_up() {
    let (mut deployment, traffic) = set_up(Wanted::FIVE).await;
    deployment.stores[0].process.kill().expect("it ran");
    traffic.speak_with(deployment.ports(FILES));
    traffic.goes_on(MORE).await;
    deployment.stores[0].process.start().expect("it starts");
    deployment.lose_leader().await;
    deployment.joined(5).await;
    traffic.speak_with(deployment.ports(FILES));
    traffic.goes_on(MORE).await;
    judge(deployment, traffic).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_zone_that_is_lost_fails_no_read() {
    let (mut deployment, traffic) = set_up(Wanted::FIVE).await;
    deployment.stores[2].process.kill().expect("it ran");
    deployment.stores[3].process.kill().expect("it ran");
    traffic.speak_with(deployment.ports(FILES));
    deployment.lose_leader().await;
    traffic.goes_on(MORE).await;
    judge(deployment, traffic).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_returns_without_its_data_is_given_all_of_it_again() {
    let (mut deployment, traffic) = set_up(Wanted::FIVE).await;
    deployment.stores[1].process.kill().expect("it ran");
    deployment.stores[1].new_disk();
    traffic.speak_with(deployment.ports(FILES));
    deployment.stores[1].process.start().expect("it starts");
    deployment.joined(5).await;
    traffic.speak_with(deployment.ports(FILES));
    traffic.goes_on(MORE).await;
    judge(deployment, traffic).await;
}
