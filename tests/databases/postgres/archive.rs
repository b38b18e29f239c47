//! The WAL archive across changes of primary, and the restore of backups without Tenure.

use std::collections::BTreeSet;
use std::path::PathBuf;

use tenure_core::records::Uncarried;
use testkit::postgres::config::owners_command;

use super::deployment::{ALL, Deployment, Plan};
use super::left_behind::kinds;
use super::sessions::{others, output_of};
use crate::stores::deployment::Kind as _;

/// One repository for all nodes.
struct Repository {
    configuration: PathBuf,
}

impl Repository {
    /// Lets every node archive, and takes a full backup from node 1.
    async fn of(deployment: &Deployment) -> Self {
        let directory = deployment.owners_directory("backups");
        let (configuration, path) = (directory.join("pgbackrest.conf"), directory.display());
        let text = format!(
            "[global]\nrepo1-path={path}/repository\nlock-path={path}/locks\nlog-level-file=off\nstart-fast=y\n\
             spool-path={path}/spool\ncompress-type=lz4\n"
        );
        std::fs::write(&configuration, text).expect("written");
        let repository = Self { configuration };
        repository.run(deployment, 1, "stanza-create").await;
        for node in ALL {
            let options = repository.options(deployment, node).join(" ");
            let command = format!("pgbackrest {options} archive-push %p");
            deployment.set(node, "archive_command", &command).await;
        }
        repository.run(deployment, 1, "backup").await;
        repository
    }

    fn options(&self, deployment: &Deployment, node: u64) -> [String; 3] {
        [
            format!("--config={}", self.configuration.display()),
            "--stanza=main".to_owned(),
            format!("--pg1-path={}", deployment.data(node).display()),
        ]
    }

    /// Runs a command that logs in at a node's server.
    async fn run(&self, deployment: &Deployment, node: u64, action: &str) {
        let sockets = deployment.ask(node, "SHOW unix_socket_directories").await;
        let mut command = owners_command("pgbackrest".as_ref());
        command
            .args(self.options(deployment, node))
            .arg(format!("--pg1-port={}", deployment.address(node).port()))
            .arg(format!("--pg1-socket-path={sockets}"))
            .args(["--pg1-user=postgres", action]);
        output_of(command).await;
    }

    /// Replaces the data of a node whose agent is stopped, and replays the whole archive.
    async fn restore(&self, deployment: &mut Deployment, node: u64) {
        deployment.kill(node);
        let data = deployment.data(node);
        let own = std::fs::read(data.join("postgresql.conf")).expect("its settings");
        std::fs::remove_dir_all(&data).expect("removed");
        let mut command = owners_command("pgbackrest".as_ref());
        command
            .args(self.options(deployment, node))
            .args(["--archive-mode=off", "restore"]);
        output_of(command).await;
        std::fs::write(data.join("postgresql.conf"), own).expect("written");
        deployment.start_store(node);
        deployment
            .shows(node, "SELECT pg_is_in_recovery()", "f")
            .await;
    }
}

/// A standby marks each segment as archived when it receives it. So a failover leaves a gap in the
/// archive unless the successor archives the old timeline, and a restore ends at that gap without
/// an error (cloudnative-pg/cloudnative-pg#5969).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres, pgbackrest"]
async fn a_restore_reaches_every_commit_although_two_primaries_died_with_their_archivers_behind() {
    let mut deployment = Deployment::of(Plan::with("archive_mode = on")).await;
    let repository = Repository::of(&deployment).await;
    let mut load = deployment.busy().await;
    for _ in 0..2 {
        let (primary, _) = deployment.primary().await;
        let working = deployment.ask(primary, "SHOW archive_command").await;
        deployment.set(primary, "archive_command", "false").await;
        for _ in 0..3 {
            deployment.next_segment(primary).await;
            load.acknowledged(20).await;
        }
        deployment.named("the archiver fails or hangs").await;
        // Without a slot, a restartpoint would remove the segments from the standbys.
        deployment.tell(primary, &["CHECKPOINT"]).await;
        deployment.settled().await;
        for standby in others(primary) {
            deployment.tell(standby, &["CHECKPOINT"]).await;
        }
        deployment.survives_a_kill(&load).await;
        deployment.set(primary, "archive_command", &working).await;
        deployment.settled().await;
    }
    load.rest().await;
    let (primary, _) = deployment.primary().await;
    repository.run(&deployment, primary, "check").await;

    let [spare, _] = others(primary);
    deployment.stop_agent(spare).await;
    repository.restore(&mut deployment, spare).await;
    assert_eq!(
        load.lost_at(deployment.address(spare)).await,
        BTreeSet::new()
    );
    deployment.stop().await;
}

impl Deployment {
    /// With the `archive_command` of PostgreSQL's manual. Returns the `restore_command` for it.
    async fn with_plain_archive() -> (Self, String) {
        let plan =
            Plan::with("archive_mode = on\nmax_slot_wal_keep_size = 8MB\nmax_wal_size = 4MB");
        let mut deployment = Self::unattended(plan).await;
        let archive = deployment.owners_directory("archive").display().to_string();
        let fetch = format!("cp {archive}/%f %p");
        for node in ALL {
            deployment.add_line(node, &format!("archive_command = 'cp %p {archive}/%f'"));
            deployment.add_line(node, &format!("restore_command = '{fetch}'"));
            deployment.tell(node, &["SELECT pg_reload_conf()"]).await;
        }
        deployment.restart_agents(&ALL).await;
        deployment.serving().await;
        (deployment, fetch)
    }

    /// Writes more WAL than a slot keeps.
    async fn outrun_slots(&self, primary: u64) {
        for _ in 0..14 {
            self.next_segment(primary).await;
        }
        self.tell(primary, &["CHECKPOINT"]).await;
    }

    async fn archives_all(&self, primary: u64) {
        self.next_segment(primary).await;
        let waiting = "SELECT count(*) FROM pg_ls_dir('pg_wal/archive_status') name WHERE name LIKE '%.ready'";
        self.shows(primary, waiting, "0").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_switchover_gives_up_no_segment_unasked_and_the_gap_stays_a_finding() {
    let (deployment, _) = Deployment::with_plain_archive().await;
    deployment.set(1, "archive_command", "false").await;
    deployment.outrun_slots(1).await;
    deployment.named("would lose the unarchived WAL").await;
    deployment.settled().await;
    let (_, why) = deployment.switchover_refused(2).await;
    assert!(why.contains("--discard unarchived_wal"), "{why}");
    let receipt = deployment.switchover_discarding(2, "unarchived_wal").await;
    assert_eq!(kinds(&receipt), [Uncarried::UnarchivedWal]);
    deployment.all_stream_from(2).await;
    deployment.archives_all(2).await;
    deployment.named("may have a gap").await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_standby_that_the_archive_can_bring_up_to_date_is_not_copied() {
    let (mut deployment, _) = Deployment::with_plain_archive().await;
    let (load, before) = (deployment.busy().await, deployment.data_id(3));
    deployment.kill(3);
    for _ in 0..3 {
        deployment.outrun_slots(1).await;
        deployment.archives_all(1).await;
    }
    deployment.start_store(3);
    deployment.all_stream_from(1).await;
    assert_eq!(deployment.data_id(3), before);
    assert!(
        deployment.stores[&3]
            .log()
            .contains("has already been removed")
    );
    deployment.finish(load).await;
}

/// The primary has been copied before, and so has had all of the agent's settings as a standby.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_base_backup_restores_to_the_end_of_the_archive_by_the_manual() {
    let (mut deployment, fetch) = Deployment::with_plain_archive().await;
    let (mut load, before) = (deployment.busy().await, deployment.data_id(2));
    deployment.order_copy(1, 2).await;
    let is_copied = async || deployment.data_id(2).filter(|id| Some(*id) != before);
    deployment.until("a copy", is_copied).await;
    deployment.all_stream_from(1).await;
    deployment.switchover_when_possible(Some(2)).await;
    deployment.all_stream_from(2).await;
    let overrides = "SELECT count(*) FROM pg_file_settings WHERE name = 'restore_command' AND sourcefile LIKE '%auto.conf'";
    let backups = deployment.owners_directory("backups");
    for node in [1, 2] {
        deployment.shows(node, overrides, "0").await;
        let mut command = owners_command(&deployment.program("pg_basebackup"));
        let source = format!("postgresql://postgres@{}", deployment.address(node));
        command.args(["--checkpoint=fast", "--dbname", &source, "--pgdata"]);
        command.arg(backups.join(node.to_string()));
        output_of(command).await;
    }
    load.acknowledged(200).await;
    load.rest().await;
    deployment.archives_all(2).await;
    let all = deployment.stores[&2].contents().await;

    deployment.stop_agent(3).await;
    let (data, own) = (deployment.data(3), deployment.address(3));
    for node in ["1", "2"] {
        deployment.kill(3);
        std::fs::remove_dir_all(&data).expect("removed");
        std::fs::rename(backups.join(node), &data).expect("restored");
        std::fs::write(data.join("recovery.signal"), "").expect("written");
        let lines = format!(
            "port = {}\narchive_mode = off\nrestore_command = '{fetch}'",
            own.port()
        );
        deployment.add_line(3, &lines);
        deployment.start_store(3);
        deployment.shows(3, "SELECT pg_is_in_recovery()", "f").await;
        assert_eq!(deployment.stores[&3].contents().await, all, "node {node}");
    }
    assert_eq!(load.lost_at(own).await, BTreeSet::new());
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_template_does_not_bring_the_restore_command_back() {
    let (deployment, fetch) = Deployment::with_plain_archive().await;
    let is_overridden = "SELECT sourcefile LIKE '%/tenure.conf' FROM pg_file_settings WHERE name = 'restore_command' ORDER BY seqno DESC LIMIT 1";
    deployment.shows(2, is_overridden, "t").await;
    deployment.add_line(2, &format!("restore_command = '{fetch}'"));
    deployment.shows(2, is_overridden, "t").await;
    deployment.stop().await;
}
