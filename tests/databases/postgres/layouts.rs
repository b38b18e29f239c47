//! A rewind or a copy keeps each machine's disks, and the files that are no data.

use std::fs::{self, Permissions};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _, symlink};
use std::path::PathBuf;

use tenure_core::health::Severity;

use super::deployment::{ALL, Deployment, Plan};

const OF_SITE: [&str; 2] = ["notes.txt", "pg_logs/today"];

impl Deployment {
    fn disk(&self, node: u64, name: &str) -> PathBuf {
        self.directory.path().join(format!("{name}-{node}"))
    }

    /// Moves a directory of a stopped server to a disk of its own.
    fn move_to_disk(&self, node: u64, directory: &str, name: &str) {
        let (link, disk) = (self.data(node).join(directory), self.disk(node, name));
        fs::rename(&link, &disk).expect("moved");
        symlink(disk, link).expect("a link");
    }

    /// Gives each server a disk for its WAL, one for a tablespace, and files of its own.
    async fn with_layout() -> (Self, String) {
        // A tablespace with a path could not be made for three servers on one machine.
        let mut deployment = Self::of(Plan::with("allow_in_place_tablespaces = on")).await;
        let create = [
            "CREATE TABLESPACE fast LOCATION ''",
            "CREATE TABLE quick TABLESPACE fast AS SELECT 7",
        ];
        deployment.tell(1, &create).await;
        let link = "SELECT 'pg_tblspc/' || oid FROM pg_tablespace WHERE spcname = 'fast'";
        let link = deployment.ask(1, link).await;
        for node in [2, 3, 1] {
            deployment.shows(node, "TABLE quick", "7").await;
            if node == 1 {
                deployment.switchover_when_possible(Some(2)).await;
                deployment.all_stream_from(2).await;
            }
            let write = format!("mkdir pg_logs && echo {node} | tee {}", OF_SITE.join(" "));
            deployment
                .tell(
                    node,
                    &[&format!("COPY (SELECT WHERE false) TO PROGRAM '{write}'")],
                )
                .await;
            deployment.kill(node);
            deployment.move_to_disk(node, "pg_wal", "wal");
            deployment.move_to_disk(node, &link, "fast");
            deployment.start_store(node);
            deployment.is_up(node).await;
            deployment.settled().await;
        }
        (deployment, link)
    }

    async fn has_its_layout(&self, node: u64, tablespace: &str) {
        self.shows(node, "TABLE quick", "7").await;
        for (link, name) in [("pg_wal", "wal"), (tablespace, "fast")] {
            let place = self.data(node).join(link).read_link().expect("a link");
            assert_eq!(place, self.disk(node, name));
        }
        for file in OF_SITE {
            let text = fs::read_to_string(self.data(node).join(file)).expect(file);
            assert_eq!(text, format!("{node}\n"));
        }
    }
}

/// patroni/patroni#3635
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_rewind_and_a_copy_keep_the_disks_and_the_files_of_the_site() {
    let (mut deployment, tablespace) = Deployment::with_layout().await;
    let load = deployment.busy().await;
    // Version 15 cannot rewind a server that has made no checkpoint since its promotion.
    deployment.tell(2, &["CHECKPOINT"]).await;
    let before = deployment.data_id(2);
    let (_, receipt) = deployment.dies_with_a_commit_of_its_own(&load).await;
    deployment.start_store(2);
    deployment.rejoined(&receipt).await;
    assert_eq!(deployment.data_id(2), before, "a rewind was enough");
    let (successor, _) = deployment.primary().await;
    let signal = deployment.data(successor).join("standby.signal");
    let is_hidden = async || {
        signal
            .metadata()
            .ok()
            .filter(|found| found.file_type().is_socket())
    };
    deployment
        .until("a signal that no backup has", is_hidden)
        .await;

    let (primary, _) = deployment.primary().await;
    deployment.settled().await;
    deployment.order_copy(primary, 2).await;
    let is_copied = async || deployment.data_id(2).filter(|id| Some(*id) != before);
    deployment.until("a copy", is_copied).await;
    deployment.all_stream_from(primary).await;
    for node in ALL {
        deployment.has_its_layout(node, &tablespace).await;
    }
    deployment.switchover_when_possible(Some(2)).await;
    deployment.finish(load).await;
}

/// hapostgres/pg_auto_failover#773
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_file_that_would_break_a_copy_is_named_and_costs_no_standby() {
    let deployment = Deployment::start().await;
    let load = deployment.busy().await;
    let (file, before) = (deployment.data(1).join("dump.sql"), deployment.data_id(3));
    fs::write(&file, "").expect("written");
    fs::set_permissions(&file, Permissions::from_mode(0o000)).expect("changed");
    deployment.named("cannot read dump.sql").await;
    deployment.order_copy(1, 3).await;
    deployment.named("this standby keeps its data").await;
    deployment.all_stream_from(1).await;
    assert_eq!(deployment.data_id(3), before);

    fs::remove_file(file).expect("removed");
    deployment.settled().await;
    deployment.order_copy(1, 3).await;
    let is_copied = async || deployment.data_id(3).filter(|id| Some(*id) != before);
    deployment.until("a copy", is_copied).await;
    deployment.all_stream_from(1).await;
    deployment.judged(Severity::Ok).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn an_empty_standby_with_lower_limits_opens_after_one_copy() {
    let mut deployment = Deployment::start().await;
    let load = deployment.busy().await;
    deployment.stop_agent(3).await;
    deployment.kill(3);
    deployment.stores[&3].empty().expect("new data");
    deployment.add_line(3, "max_connections = 30");
    deployment.start_store(3);
    deployment.is_up(3).await;
    deployment.start_agent(3).await;
    deployment.all_stream_from(1).await;
    assert_eq!(deployment.ask(3, "SHOW max_connections").await, "100");
    assert!(
        !deployment
            .data(3)
            .with_extension("tenure-rejected")
            .exists()
    );
    deployment.finish(load).await;
}
