//! The oracle. It reads the disks of the copies that count as fresh, and shares no code with the
//! storage nodes.

use std::path::PathBuf;

use tenure_client::{Consistency, copies::CopyOf};
use tenure_core::copies::{CopyState, ItemName};
use testkit::deployment::storage_nodes::{Deployment, FILES};

use super::traffic::is_write;

/// The catalog's version of an item, and each fresh copy: its node's place in the deployment, and
/// its directory.
pub async fn fresh(
    deployment: &Deployment,
    service: &str,
    item: &str,
) -> (u64, Vec<(usize, Option<PathBuf>)>) {
    let counts =
        |copy: &CopyOf| matches!(copy.state, CopyState::InSync | CopyState::Leaving) && !copy.lost;
    copies_where(deployment, service, item, counts).await
}

/// Whether a copy is gone from its disk because the catalog has given it up.
///
/// The leader drops surplus copies even while nobody writes, so one that was fresh at the lookup
/// can be gone when it is read. A copy that vanishes without an order stays in the catalog, as a
/// fresh or a stale one.
pub async fn was_dropped(deployment: &Deployment, service: &str, item: &str, at: usize) -> bool {
    if deployment.stores[at].directory_of(service, item).is_some() {
        return false;
    }
    let is_kept = |copy: &CopyOf| copy.state != CopyState::Dropping;
    let (_, kept) = copies_where(deployment, service, item, is_kept).await;
    kept.iter().all(|(node, _)| *node != at)
}

async fn copies_where(
    deployment: &Deployment,
    service: &str,
    item: &str,
    is_wanted: impl Fn(&CopyOf) -> bool,
) -> (u64, Vec<(usize, Option<PathBuf>)>) {
    let (copies, names) = (
        deployment.copies(service),
        [ItemName::new(item).expect("a name")],
    );
    let found = deployment
        .wait("the catalog answers", async || {
            copies
                .items(&names, Consistency::Linearizable)
                .await
                .map_err(|why| why.to_string())
        })
        .await;
    let known = found
        .items
        .first()
        .unwrap_or_else(|| panic!("the catalog lacks {item}"));
    let wanted = known.copies.iter().filter(|copy| is_wanted(copy));
    let place = |node| {
        let name = found.storage_nodes[&node]
            .name
            .as_ref()
            .expect("it has a name");
        let at = deployment
            .stores
            .iter()
            .position(|store| store.name == name.as_str())
            .expect("a node of the deployment");
        (at, deployment.stores[at].directory_of(service, item))
    };
    (known.version, wanted.map(|copy| place(copy.node)).collect())
}

/// What the fresh copies of a file have under the catalog's version.
pub async fn contents(deployment: &Deployment, item: &str) -> Vec<(usize, Option<Vec<u8>>)> {
    let (version, copies) = fresh(deployment, FILES, item).await;
    let read = |directory: PathBuf| {
        let mut files = Vec::from_iter(
            std::fs::read_dir(directory)
                .ok()?
                .flatten()
                .map(|entry| entry.path()),
        );
        // The current version has no suffix.
        files.sort_by_key(|path| path.extension().is_some());
        let is_it = |path: &&PathBuf| {
            path.file_name()
                .is_some_and(|name| name.to_string_lossy().starts_with(&format!("{version}-")))
        };
        std::fs::read(files.iter().find(is_it)?).ok()
    };
    copies
        .into_iter()
        .map(|(at, directory)| (at, directory.and_then(read)))
        .collect()
}

/// Checks that each file has three fresh copies of its last acknowledged write.
pub async fn all_is_there(deployment: &Deployment, acknowledged: &[(String, u64)]) {
    for (item, number) in acknowledged {
        let copies = contents(deployment, item).await;
        assert_eq!(copies.len(), 3, "{item}");
        for (at, data) in copies {
            assert!(
                data.is_some_and(|data| is_write(item, *number, &data)),
                "{item} on node {at} is not write {number}"
            );
        }
    }
}
