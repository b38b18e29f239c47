//! Checkpoints and backups. `tests/cluster/membership.rs` has a server that needs a snapshot.
#![allow(missing_docs)]

use crate::support;

use support::{Cluster, add_node};
use tenure_proto::v1::{BackupRequest, admin_client::AdminClient};

#[test]
fn a_checkpoint_on_demand_covers_what_was_applied() {
    tenure_virtual_time::run(async || {
        let cluster = Cluster::formed(1).await;
        for n in 0..10 {
            let done = cluster
                .consensus(1)
                .propose(add_node(&format!("n{n}")))
                .await;
            assert!(done.is_ok(), "{done:?}");
        }
        let before = cluster.consensus(1).group().applied;
        let covered = cluster.consensus(1).checkpoint().await.expect("written");
        assert!(covered.0 >= before, "{covered} covers less than {before}");
        cluster.stop_all().await;
    });
}

#[test]
fn a_backup_with_any_byte_changed_missing_or_added_is_refused() {
    tenure_virtual_time::run(async || {
        let cluster = Cluster::formed(1).await;
        cluster.write("kept").await;
        let mut admin = AdminClient::new(crate::support::channel(&cluster.peers[0].api).await);
        let mut chunks = admin
            .backup(BackupRequest::default())
            .await
            .expect("a backup")
            .into_inner();
        let mut good = Vec::new();
        while let Some(chunk) = chunks.message().await.expect("a chunk") {
            good.extend(chunk.data);
        }
        let file = tempfile::NamedTempFile::new().expect("a file");
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).expect("written");
            tenure_server::Backup::read(file.path())
        };
        assert_eq!(read(&good).expect("intact").state.nodes().len(), 1);
        for at in 0..good.len() {
            let mut changed = good.clone();
            changed[at] ^= 0x10;
            assert!(
                read(&changed).is_err() && read(&good[..at]).is_err(),
                "byte {at}"
            );
        }
        assert!(read(&[&good[..], &[0]].concat()).is_err());
        good[8] += 1;
        let newer = read(&good).expect_err("another format").to_string();
        assert!(newer.contains("use the version that wrote it"), "{newer}");
        drop((chunks, admin));
        cluster.stop_all().await;
    });
}
