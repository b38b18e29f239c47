//! Failed switchovers: the old primary keeps serving, and the leader says why.

use tenure_core::Note;
use tenure_core::controller::HoldCode;

use super::site::node;
use super::site::{Site, service};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_switchover_is_aborted_if_the_candidate_stalls_and_refused_if_it_lags() {
    let mut site = Site::start().await;
    let load = site.busy().await;
    let (primary, epoch) = site.primary().await;
    let candidate = primary % 3 + 1;
    let name = format!("db-{candidate}");
    // The agent has not noticed the freeze yet, and reports its last observation.
    site.freeze(candidate);
    let (code, why) = site.switchover_refused(candidate).await;
    println!("{why}");
    assert_eq!(code, HoldCode::Aborted, "{why}");
    assert!(why.contains(&format!("{name} did not catch up")), "{why}");
    assert!(
        why.contains(&format!("db-{primary} stays primary")),
        "{why}"
    );
    load.acknowledged(200).await;
    assert_eq!(site.primary().await, (primary, epoch));

    // Now the candidate does not follow. After its grace it leaves the in-sync set.
    let (code, why) = site.switchover_refused(candidate).await;
    println!("{why}");
    assert_eq!(code, HoldCode::NotThatOne, "{why}");
    assert!(why.contains(&name), "{why}");
    let other = 6 - primary - candidate;
    site.in_sync(&[primary, other]).await;
    let (code, why) = site.switchover_refused(candidate).await;
    println!("{why}");
    assert_eq!(code, HoldCode::NotThatOne, "{why}");
    load.acknowledged(200).await;
    assert_eq!(site.primary().await, (primary, epoch));

    site.thaw(candidate);
    site.whole().await;
    let admin = site.client.admin();
    let to = Some(node(candidate));
    let moved = admin.switchover(&service(), to, Note::default()).await;
    assert_eq!(moved.expect("moved").node.0, candidate);
    load.acknowledged(200).await;
    site.nothing_lost(load).await;
    site.stop().await;
}
