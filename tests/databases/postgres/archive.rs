//! The WAL archive of pgBackRest across failovers.

use std::collections::BTreeSet;
use std::path::PathBuf;

use testkit::postgres::config::owners_command;

use super::deployment::{ALL, Deployment, Plan};
use super::sessions::{others, output_of};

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
        deployment.named("the archiver fails").await;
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
