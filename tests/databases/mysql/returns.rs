//! An old primary returns with diverged transactions. Its agent gives an outcome, saves the tail,
//! and resyncs without an operator.

use std::path::Path;
use std::process::Command;

use tenure_core::records::Rejoin;
use testkit::mariadb::config::{OPERATOR, WRITER};
use testkit::mariadb::link;
use tokio::task::JoinHandle;

use super::deployment::{Deployment, Plan, eventually, rounds};
use testkit::mariadb::dialect::Dialect;

/// The rows of a saved extract of a binary log, as the store's own tool shows them.
fn shown(dialect: Dialect, path: &Path) -> String {
    let mut show = Command::new(dialect.tool("mysqlbinlog"));
    show.args(["--base64-output=decode-rows", "--verbose"])
        .arg(path);
    let output = show.output().expect("its tool is installed");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}");
    text
}

/// The number of the row that only the old primary has. No writer reaches it.
const ALONE: u64 = 4_711_000;

pub async fn an_old_primary_with_transactions_of_its_own_saves_them_and_is_in_sync_again(
    dialect: Dialect,
) {
    returns_with_its_own(Plan {
        dialect,
        ..Plan::default()
    })
    .await;
}

/// A server that compresses its transactions logs them in another format.
pub async fn an_old_primary_that_packs_its_transactions_saves_them_as_well(dialect: Dialect) {
    let settings = match dialect {
        Dialect::MariaDb => "log-bin-compress = 1\nlog-bin-compress-min-len = 10",
        Dialect::MySql => "binlog-transaction-compression = ON",
    };
    returns_with_its_own(Plan {
        dialect,
        settings,
        ..Plan::default()
    })
    .await;
}

async fn returns_with_its_own(plan: Plan) {
    let dialect = plan.dialect;
    let mut deployment = Deployment::of(plan).await;
    for round in 0..rounds(1) {
        let mut load = deployment.busy().await;
        load.rest().await;
        let (primary, epoch) = deployment.primary().await;
        let number = ALONE + round;
        let alone = alone_at(&mut deployment, primary, number).await;
        let (_, next) = deployment.serves_after(epoch).await;
        let receipt = deployment.receipt(next).await;
        assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        alone
            .await
            .expect("asked")
            .expect_err("nobody acknowledged it");
        let after = deployment.busy().await;
        deployment.start_store(primary);
        let said = deployment.returned(next).await;
        println!("{said}");
        assert!(
            matches!(said.rejoin, Rejoin::Diverged | Rejoin::Ahead),
            "{said}"
        );
        let saved = deployment.saved(primary);
        let found = saved
            .iter()
            .find(|path| said.tail.as_str().contains(&path.display().to_string()));
        let tail = shown(dialect, found.expect("the remark names the file"));
        let row = number.to_string();
        assert!(tail.contains("alone") && tail.contains(&row), "{tail}");
        deployment.whole().await;
        let own = "SELECT number FROM app.writes WHERE writer = 'alone'";
        for node in super::deployment::ALL {
            let rows: Vec<u64> = link::ask(deployment.address(node), OPERATOR, own)
                .await
                .expect("answers");
            assert_eq!(
                rows, [0u64; 0],
                "node {node}: only the old primary had the row"
            );
        }
        after.acknowledged(200).await;
        deployment.nothing_lost(load).await;
        deployment.nothing_lost(after).await;
    }
    deployment.all_alike().await;
    deployment.stop().await;
}

/// The agent reaches its outcome before the copy, and restarts before the copy ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_outcome_outlives_an_agent_that_is_restarted_while_data_are_copied() {
    let mut deployment = Deployment::start().await;
    let mut load = deployment.busy().await;
    load.rest().await;
    let (primary, epoch) = deployment.primary().await;
    let alone = alone_at(&mut deployment, primary, ALONE).await;
    let (_, next) = deployment.serves_after(epoch).await;
    alone
        .await
        .expect("asked")
        .expect_err("nobody acknowledged it");
    let after = deployment.busy().await;
    let data = deployment.data_of(primary);
    deployment.start_store(primary);
    deployment
        .until("its data are copied", || async {
            let said = deployment.remark(primary).await;
            said.contains("copying all data from").then_some(())
        })
        .await;
    deployment.stores[&primary].stay_away();
    deployment
        .until("its data are replaced", || async {
            let now = deployment.data_of(primary);
            (now != 0 && now != data).then_some(())
        })
        .await;
    deployment.drop_agent(primary);
    deployment.start_store(primary);
    deployment.start_agent(primary).await;
    let said = deployment.returned(next).await;
    println!("{said}");
    assert!(
        matches!(said.rejoin, Rejoin::Diverged | Rejoin::Ahead),
        "{said}"
    );
    let saved = deployment.saved(primary);
    let is_named =
        |path: &std::path::PathBuf| said.tail.as_str().contains(&path.display().to_string());
    assert!(saved.iter().any(is_named), "{said}: {saved:?}");
    deployment.whole().await;
    after.acknowledged(200).await;
    deployment.nothing_lost(load).await;
    deployment.finish(after).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn an_instance_with_encrypted_logs_is_rebuilt_and_keeps_its_old_data() {
    let directory = tempfile::tempdir().expect("a directory");
    let keys = directory.path().join("keys");
    std::fs::write(&keys, format!("1;{}\n", "ab".repeat(32))).expect("written");
    let settings = format!(
        "plugin-load-add = file_key_management\nfile-key-management-filename = {}\nencrypt-binlog = 1",
        keys.display()
    );
    let deployment = Deployment::of(Plan::with(settings.leak())).await;
    let data = deployment.data_of(3);
    deployment.tell(3, &["CREATE DATABASE errant"]).await;
    let is_copied = async || (![0, data].contains(&deployment.data_of(3))).then_some(());
    deployment.until("its data are replaced", is_copied).await;
    deployment.whole().await;
    let old = deployment.stores[&3]
        .files
        .directory
        .join("data.tenure-old");
    assert!(old.join("errant").exists());
    deployment.stop().await;
}

/// Makes the primary log a row that no replica receives, then kills it. Returns the writer's
/// result.
async fn alone_at(
    deployment: &mut Deployment,
    primary: u64,
    number: u64,
) -> JoinHandle<mysql_async::Result<()>> {
    let replicas = [primary % 3 + 1, (primary + 1) % 3 + 1];
    // The server continues a commit whose client has left. Two such commits would keep the next one
    // out of the log.
    deployment.has_writes(primary, "TRUE", false).await;
    for replica in replicas {
        deployment.freeze(replica);
    }
    // Otherwise the replicas would later read the write from their socket buffers.
    deployment.end_dumps(primary).await;
    let address = deployment.address(primary);
    let alone = tokio::spawn(async move {
        let write = format!("INSERT INTO app.writes (writer, number) VALUES ('alone', {number})");
        link::tell(address, WRITER, &[&write]).await
    });
    // The log has the write as a row or as a statement. MariaDB logs the statement by default.
    let forms = [
        [b"alone".as_slice(), &number.to_le_bytes()].concat(),
        format!("'alone', {number}").into_bytes(),
    ];
    if deployment.plan.settings.contains("compress") {
        // A search cannot find a compressed row. It is in the log once its commit has waited a
        // while for a replica.
        deployment.has_writes(primary, "TIME >= 1", true).await;
    } else {
        eventually("it is in the binary log", || async {
            is_logged(deployment, primary, &forms).then_some(())
        })
        .await;
    }
    deployment.kill(primary);
    for replica in replicas {
        deployment.thaw(replica);
    }
    alone
}

impl Deployment {
    /// Waits until a writer's statement that matches `which` is running, or is not, as `wanted`
    /// says.
    async fn has_writes(&self, node: u64, which: &str, wanted: bool) {
        let query = format!(
            "SELECT COUNT(*) FROM information_schema.PROCESSLIST \
             WHERE USER = '{}' AND COMMAND = 'Query' AND {which}",
            WRITER.name
        );
        eventually(&query, || async {
            let rows: Vec<u64> = link::ask(self.address(node), OPERATOR, &query).await.ok()?;
            ((rows[0] > 0) == wanted).then_some(())
        })
        .await;
    }
}

/// Whether the primary's binary log has the row in one of these forms.
fn is_logged(deployment: &Deployment, primary: u64, forms: &[Vec<u8>]) -> bool {
    let data = deployment.stores[&primary].files.data();
    let entries = std::fs::read_dir(data).expect("a directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let mut logs = paths.filter(|path| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with("binlog.0"))
    });
    logs.any(|log| {
        let bytes = std::fs::read(log).expect("read");
        let has = |form: &Vec<u8>| bytes.windows(form.len()).any(|part| part == form);
        forms.iter().any(has)
    })
}
