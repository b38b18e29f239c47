use super::*;
use crate::raft::Links;
use tenure_storage::{DataDirectory, DirectoryHistory, DirectoryOwner, Storage, StorageOptions};

/// The peers of server 1 with an empty state, at feature level 1.
fn peers(quiet: Duration) -> (tempfile::TempDir, DataDirectory, Peers) {
    let dir = tempfile::tempdir().unwrap();
    let identity = DirectoryOwner {
        cluster: "test".into(),
        server: 1,
    };
    let directory = DataDirectory::open(dir.path().join("data"), identity).unwrap();
    let store = Storage::open(&directory, StorageOptions::default()).unwrap();
    let past = DirectoryHistory::open(&directory).unwrap();
    let rollback = RollbackGuard::new(directory.directory_id(), store.log.reader(), past);
    let peers = Peers::new(
        "test".into(),
        1,
        directory.directory_id(),
        store.reader,
        quiet,
        rollback.into(),
        BTreeMap::new(),
    );
    peers.has_asked();
    (dir, directory, peers)
}

fn answer(feature_level: u32) -> pb::HelloResponse {
    pb::HelloResponse {
        cluster: "test".into(),
        server: 2,
        directory_id: vec![2; 16].into(),
        feature_level,
        ..pb::HelloResponse::default()
    }
}

#[test]
fn a_server_below_the_feature_level_of_the_cluster_is_refused() {
    let (_dir, _directory, peers) = peers(Duration::ZERO);
    let welcome = peers
        .check_answerer(2, &answer(1))
        .map(|hello| hello.feature_level);
    assert_eq!(welcome, Ok(1));
    let refused = peers.check_answerer(2, &answer(0)).map(drop);
    let too_old = PeerRefusal::TooOld {
        id: 2,
        theirs: 0,
        ours: 1,
    };
    assert_eq!(refused, Err(too_old.clone()));
    let calling = |feature_level| {
        let identity = pb::Identity {
            from: 2,
            to: 1,
            directory_id: answer(0).directory_id,
            feature_level,
            ..peers.identity(2)
        };
        peers.check_caller(Some(&identity))
    };
    assert_eq!((calling(0), calling(1)), (Err(too_old), Ok(2)));
    let links = Links::new(peers);
    assert_eq!(links.level(1), Some(Settings::FEATURE_LEVEL_SUPPORTED));
    assert_eq!(links.level(2), None, "no stream is open");
}

#[test]
fn a_restarted_server_does_not_vote_during_its_quiet_time() {
    let (_dir, _directory, started) = peers(Duration::from_secs(3_600));
    assert!(started.is_quiet());
    let (_dir, _directory, long_up) = peers(Duration::ZERO);
    assert!(!long_up.is_quiet());
}
