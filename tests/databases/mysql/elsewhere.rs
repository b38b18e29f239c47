//! Copying data from a primary on another machine. An operator's program either fetches the backup
//! or does the whole copy.

use std::path::Path;

use tenure_core::records::Lifecycle;
use testkit::mariadb::config::AGENT;

use super::deployment::{Deployment, Plan, eventually, rounds_of_copies};

/// The primary, whose process the agents cannot find locally, and the replica that needs a copy.
const PRIMARY: u64 = 1;
const LATE: u64 = 2;

/// Tables whose files a script can remove or exchange.
const TABLES: [&str; 3] = [
    "CREATE TABLE app.old (id INT) ENGINE = MyISAM",
    "CREATE TABLE app.blank LIKE app.old",
    "INSERT INTO app.old VALUES (1), (2)",
];
/// Leaves a table without its rows, as half a logical restore does.
const LOSE_ROWS: &str = "cd \"$TENURE_DATADIR\"/app; cp blank.MYD old.MYD; cp blank.MYI old.MYI";

impl Deployment {
    /// A deployment whose primary appears to run on another machine.
    async fn with_primary_elsewhere() -> Deployment {
        let mut deployment = Deployment::unattended(Plan::default().production_timing()).await;
        let pid = deployment.stores[&PRIMARY].files.directory.join("pid");
        std::fs::remove_file(pid).expect("it has written one");
        for node in super::deployment::ALL {
            deployment.start_agent(node).await;
        }
        deployment.serving().await;
        deployment
    }

    /// Writes a script beside the servers' directories, and returns its command line.
    fn program(&self, name: &str, text: &str) -> String {
        let path = self.directory.path().join(name);
        std::fs::write(&path, format!("set -eu\n{text}")).expect("written");
        format!("[\"sh\", {:?}]", path.display().to_string())
    }

    /// A script that backs up the primary on its machine. It refuses any other server.
    fn backup_there(&self) -> String {
        let store = &self.stores[&PRIMARY];
        let (ip, port) = (store.address.ip(), store.address.port());
        let (name, password) = (AGENT.name, AGENT.password);
        let config = store.files.config();
        format!(
            "[ \"$TENURE_PRIMARY\" = {ip}:{port} ]\n\
             backup() {{ mariadb-backup --defaults-file={} --backup --protocol=tcp --host={ip} --port={port} \
             --user={name} --password=\"{password}\" \"$@\"; }}\n",
            config.display()
        )
    }

    /// Waits for a replica that lacks what the primary has purged.
    async fn comes_too_late(&mut self) {
        self.kill(LATE);
        self.left_out(LATE).await;
        self.purge(PRIMARY).await;
        self.start_store(LATE);
    }

    /// Checks that the late replica has the rows of [`TABLES`] once it is in sync.
    async fn ends_with_all_rows(self) {
        self.whole().await;
        self.shows(LATE, "SELECT COUNT(*) FROM app.old", "2").await;
        self.stop().await;
    }

    /// Restarts the late replica's agent with more settings.
    async fn told_how(&mut self, settings: String) {
        self.plan.agent = settings;
        self.restart_agents(&[LATE]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn an_operator_program_fetches_the_backup_from_another_machine() {
    let mut deployment = Deployment::with_primary_elsewhere().await;
    let load = deployment.busy().await;
    let backup = deployment.backup_there();
    let stream = deployment.program("backup", &format!("{backup}backup --stream=xbstream\n"));
    for _ in 0..rounds_of_copies() {
        deployment.told_how(String::new()).await;
        deployment.whole().await;
        let data = deployment.data_of(LATE);
        deployment.comes_too_late().await;
        load.acknowledged(100).await;
        let said = eventually("the remark names the missing setting", || async {
            let said = deployment.remark(LATE).await;
            said.contains("set `backup` to a program").then_some(said)
        })
        .await;
        println!("{said}");
        assert_eq!(deployment.data_of(LATE), data, "nothing is touched");

        deployment.told_how(format!("backup = {stream}\n")).await;
        deployment.whole().await;
        assert_ne!(deployment.data_of(LATE), data, "its data are a copy");
    }
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn an_operator_program_does_the_whole_copy() {
    let mut deployment = Deployment::with_primary_elsewhere().await;
    let load = deployment.busy().await;
    let own = deployment.stores[&LATE].files.directory.clone();
    let copying = copying(&own);
    let copies = deployment.program(
        "reclone",
        &format!("{}{copying}", deployment.backup_there()),
    );
    deployment.told_how(format!("reclone = {copies}\n")).await;
    for _ in 0..rounds_of_copies() {
        deployment.whole().await;
        let data = deployment.data_of(LATE);
        deployment.comes_too_late().await;
        load.acknowledged(100).await;
        deployment
            .until("the copy is reported", || async {
                let said = deployment.remark(LATE).await;
                said.contains("copying all data from").then_some(())
            })
            .await;
        deployment.whole().await;
        assert_ne!(deployment.data_of(LATE), data, "its data are a copy");
    }
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_copy_that_lacks_a_table_is_made_again() {
    let deployment = with_a_bad_first_copy("rm \"$TENURE_DATADIR\"/app/old.*", "exit 0").await;
    deployment.ends_with_all_rows().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_missing_table_of_innodb_is_noticed_with_or_without_the_right_to_see_it() {
    for right in [
        "GRANT REFERENCES ON *.* TO",
        "REVOKE SELECT, REFERENCES, SHOW VIEW, TRIGGER ON *.* FROM",
    ] {
        let mut deployment = Deployment::with_primary_elsewhere().await;
        let right = format!("{right} {}", AGENT.name);
        let table = "CREATE TABLE app.orders (id INT) ENGINE = InnoDB";
        deployment.tell(PRIMARY, &[table, &right]).await;
        let script = format!(
            "{}backup --stream=xbstream --tables-exclude=app.orders\n",
            deployment.backup_there()
        );
        let backup = deployment.program("backup", &script);
        deployment.told_how(format!("backup = {backup}\n")).await;
        deployment.whole().await;
        deployment.comes_too_late().await;
        deployment.names(LATE, "lacks app.orders").await;
        deployment.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn what_a_failed_program_has_left_is_no_copy() {
    let deployment = with_a_bad_first_copy(LOSE_ROWS, "exit 1").await;
    deployment.ends_with_all_rows().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn what_a_program_has_left_that_ended_with_its_agent_is_no_copy() {
    let mut deployment = with_a_bad_first_copy(LOSE_ROWS, "exec sleep 600").await;
    deployment.restart_agents(&[LATE]).await;
    deployment.ends_with_all_rows().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_second_try_keeps_the_data_that_the_first_has_replaced() {
    let mut deployment = Deployment::with_primary_elsewhere().await;
    deployment.tell(PRIMARY, &TABLES).await;
    let own = deployment.stores[&LATE].files.directory.clone();
    let script = format!(
        "{}if mkdir {once}; then set -- --tables-exclude=app.old; fi\nbackup --stream=xbstream \"$@\"\n",
        deployment.backup_there(),
        once = own.join("copied-once").display()
    );
    let backup = deployment.program("backup", &script);
    deployment.told_how(format!("backup = {backup}\n")).await;
    deployment.whole().await;
    let data = deployment.stores[&LATE].files.data();
    std::fs::write(data.join("original"), "").expect("written");
    deployment.comes_too_late().await;
    deployment.names(LATE, "the copy of all data lacks").await;
    deployment.whole().await;
    assert!(data.with_extension("tenure-old").join("original").exists());
    deployment.ends_with_all_rows().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_backup_that_cannot_be_unpacked_leaves_neither_files_nor_processes() {
    let mut deployment = Deployment::with_primary_elsewhere().await;
    let lock = deployment.directory.path().join("lock");
    let copy = deployment.stores[&LATE]
        .files
        .data()
        .with_extension("tenure-copy");
    let half = copy.join("half");
    let script = format!(
        "exec 9>{}\nflock 9\ntouch {}\nsleep 600 &\nyes\n",
        lock.display(),
        half.display()
    );
    let backup = deployment.program("backup", &script);
    deployment.told_how(format!("backup = {backup}\n")).await;
    deployment.whole().await;
    let _load = deployment.busy().await;
    deployment.comes_too_late().await;
    deployment.names(LATE, "mbstream failed").await;
    eventually("the backup and its child are gone", || async {
        let mut flock = std::process::Command::new("flock");
        let locking = flock.arg("--nonblock").arg(&lock).arg("true").status();
        (copy.exists() && !half.exists() && locking.expect("flock runs").success()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_backup_that_arrives_during_maintenance_replaces_nothing_before_its_end() {
    let mut deployment = Deployment::with_primary_elsewhere().await;
    let load = deployment.busy().await;
    let go = deployment.directory.path().join("go");
    let script = format!(
        "{}while [ ! -e {} ]; do sleep 0.05; done\nbackup --stream=xbstream\n",
        deployment.backup_there(),
        go.display()
    );
    let backup = deployment.program("backup", &script);
    deployment.told_how(format!("backup = {backup}\n")).await;
    deployment.whole().await;
    let data = deployment.data_of(LATE);
    deployment.comes_too_late().await;
    deployment.names(LATE, "copying all data from").await;
    deployment.set_lifecycle(LATE, Lifecycle::Maintenance).await;
    deployment.outlast_leases(&load, 1).await;

    std::fs::write(go, "").expect("written");
    deployment
        .until("the backup has arrived", || async {
            assert_eq!(deployment.data_of(LATE), data);
            deployment
                .remark(LATE)
                .await
                .contains("is ready to replace")
                .then_some(())
        })
        .await;
    deployment.outlast_leases(&load, 2).await;
    deployment
        .tell(LATE, &["CREATE TABLE app.by_hand (id INT)"])
        .await;
    assert_eq!(deployment.data_of(LATE), data);

    deployment.set_lifecycle(LATE, Lifecycle::Active).await;
    deployment.whole().await;
    let saved = deployment.agent_files(LATE, |path| {
        path.extension()
            .is_some_and(|extension| extension == "binlog")
    });
    assert_eq!(saved.len(), 1, "the operator's write is saved");
    assert_ne!(deployment.data_of(LATE), data, "its data are a copy");
    deployment.finish(load).await;
}

/// A deployment whose first `reclone` has copied all data, has run `damage`, and now runs `ending`.
async fn with_a_bad_first_copy(damage: &str, ending: &str) -> Deployment {
    let mut deployment = Deployment::with_primary_elsewhere().await;
    deployment.tell(PRIMARY, &TABLES).await;
    let own = deployment.stores[&LATE].files.directory.clone();
    let marker = own.join("copied-once");
    let script = format!(
        "{}{}if [ ! -e {marker} ]; then\n{damage}\ntouch {marker}\n{ending}\nfi\n",
        deployment.backup_there(),
        copying(&own),
        marker = marker.display()
    );
    let copies = deployment.program("reclone", &script);
    deployment.told_how(format!("reclone = {copies}\n")).await;
    deployment.whole().await;
    deployment.comes_too_late().await;
    deployment
        .until("the first copy", || async { marker.exists().then_some(()) })
        .await;
    deployment
}

/// A script that makes a backup, stops the server in `own`, and replaces its data.
fn copying(own: &Path) -> String {
    format!(
        "copy=\"$TENURE_DATADIR.copy\"\nrm -rf \"$copy\"\nbackup --target-dir=\"$copy\"\n\
         mariadb-backup --prepare --target-dir=\"$copy\"\npid=$(cat {pid})\nkill \"$pid\"\n\
         while [ -e {pid} ]; do sleep 0.02; done\n\
         rm -rf \"$TENURE_DATADIR\"\nmv \"$copy\" \"$TENURE_DATADIR\"\n",
        pid = own.join("pid").display()
    )
}
