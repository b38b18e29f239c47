//! The WAL archive across changes of primary, and the restore of backups without Tenure.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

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

    async fn back_up(&self, node: u64, to: &Path) {
        let mut command = owners_command(&self.program("pg_basebackup"));
        let source = format!("postgresql://postgres@{}", self.address(node));
        command.args(["--checkpoint=fast", "--dbname", &source, "--pgdata"]);
        command.arg(to);
        output_of(command).await;
    }

    /// The node's agent must be stopped.
    async fn restore_by_the_manual(&mut self, node: u64, backup: &Path, fetch: &str) {
        let (data, port) = (self.data(node), self.address(node).port());
        self.kill(node);
        std::fs::remove_dir_all(&data).expect("removed");
        std::fs::rename(backup, &data).expect("restored");
        std::fs::write(data.join("recovery.signal"), "").expect("written");
        let lines = format!("port = {port}\narchive_mode = off\nrestore_command = '{fetch}'");
        self.add_line(node, &lines);
        self.start_store(node);
        self.shows(node, "SELECT pg_is_in_recovery()", "f").await;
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
        deployment
            .back_up(node, &backups.join(node.to_string()))
            .await;
    }
    load.acknowledged(200).await;
    load.rest().await;
    deployment.archives_all(2).await;
    let all = deployment.stores[&2].contents().await;

    deployment.stop_agent(3).await;
    let own = deployment.address(3);
    for node in ["1", "2"] {
        deployment
            .restore_by_the_manual(3, &backups.join(node), &fetch)
            .await;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_restore_follows_the_primary_although_a_drill_has_archived_a_timeline() {
    let (mut deployment, fetch) = Deployment::with_plain_archive().await;
    let (mut load, backups) = (
        deployment.busy().await,
        deployment.owners_directory("backups"),
    );
    let signal = "SELECT ((pg_stat_file('standby.signal')).modification = 'epoch')::text";
    deployment.shows(1, signal, "true").await;
    deployment.back_up(1, &backups.join("base")).await;
    let archive = deployment.directory.path().join("archive");
    let fork = deployment.ask(1, "SELECT pg_current_wal_lsn()").await;
    let drills = [3, 4].map(|number| archive.join(format!("0000000{number}.history")));
    let history = format!("1\t0/1\tthe template\n2\t{fork}\tno recovery target specified\n");
    for file in &drills {
        std::fs::write(file, &history).expect("written");
    }
    let timeline = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)";
    let before = ALL.map(|node| deployment.data_id(node));
    for number in ["00000005", "00000006"] {
        load.acknowledged(100).await;
        deployment.settled().await;
        deployment.survives_a_kill(&load).await;
        let (primary, _) = deployment.primary().await;
        assert_eq!(deployment.ask(primary, timeline).await, number);
    }
    assert_eq!(ALL.map(|node| deployment.data_id(node)), before, "no copy");
    load.rest().await;
    let (primary, _) = deployment.primary().await;
    deployment.archives_all(primary).await;
    for file in &drills {
        assert_eq!(std::fs::read_to_string(file).expect("kept"), history);
    }
    let [spare, _] = others(primary);
    deployment.stop_agent(spare).await;
    deployment
        .restore_by_the_manual(spare, &backups.join("base"), &fetch)
        .await;
    assert_eq!(
        load.lost_at(deployment.address(spare)).await,
        BTreeSet::new()
    );
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn an_archive_that_hangs_stops_no_failover_and_its_command_stays_out_of_the_log() {
    let (mut deployment, _) = Deployment::with_plain_archive().await;
    let load = deployment.busy().await;
    for node in ALL {
        deployment.add_line(node, "restore_command = 'sleep 600'");
    }
    let is_overridden = "SELECT sourcefile LIKE '%/tenure.conf' FROM pg_file_settings WHERE name = 'restore_command' ORDER BY seqno DESC LIMIT 1";
    for node in ALL {
        deployment.shows(node, is_overridden, "t").await;
    }
    deployment.settled().await;
    let (_, epoch) = deployment.primary().await;
    deployment.survives_a_kill(&load).await;
    let (primary, now) = deployment.primary().await;
    assert_eq!(now, epoch.next());
    let log = deployment.stores[&primary].log();
    assert!(
        !log.contains("TO PROGRAM E'rm -f") && !log.contains("timeout -s"),
        "{log}"
    );
    deployment.finish(load).await;
}

/// The machine has lost power between the reservation and the promotion, and has booted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_standby_returns_although_it_has_reserved_a_timeline_in_vain() {
    let mut deployment = Deployment::start().await;
    let (load, before) = (deployment.busy().await, deployment.data_id(3));
    deployment.settled().await;
    deployment.stop_agent(3).await;
    let reserve = "COPY (SELECT WHERE false) TO PROGRAM ': > pg_wal/00000003.history'";
    deployment.tell(3, &[reserve]).await;
    deployment.restart_store(3);
    deployment.start_agent(3).await;
    deployment.all_stream_from(1).await;
    assert!(!deployment.data(3).join("pg_wal/00000003.history").exists());
    assert_eq!(deployment.data_id(3), before);
    deployment.finish(load).await;
}
