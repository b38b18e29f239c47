//! What the tests ask and tell the servers of a deployment.

use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};
use tenure_core::failover::decision::BlockerKind;
use tenure_core::records::Instance;
use tenure_core::state::Command;
use tenure_core::values::NodeId;
use testkit::postgres::config::{OPERATOR, WRITER, create_owners_directory};
use testkit::postgres::link;
use testkit::store::Store as _;
use tokio::task::JoinHandle;
use tokio_postgres::Client;

use super::deployment::{ALL, Deployment, WAIT};
use crate::stores::deployment::node;

/// The two other nodes.
pub fn others(node: u64) -> [u64; 2] {
    [node % 3 + 1, (node + 1) % 3 + 1]
}

/// Runs a program that must succeed.
pub async fn output_of(command: impl Into<tokio::process::Command>) -> String {
    let mut command = command.into();
    let ended = command.kill_on_drop(true).output().await;
    let ended = ended.expect("it is installed");
    assert!(ended.status.success(), "{command:?}: {ended:?}");
    String::from_utf8_lossy(&ended.stdout).into_owned()
}

/// Stopped processes of a server. Dropping this lets them go on.
pub struct Frozen(Vec<Pid>);

impl Drop for Frozen {
    fn drop(&mut self) {
        for pid in &self.0 {
            let _may_be_gone = kill_process(*pid, Signal::CONT);
        }
    }
}

impl Frozen {
    pub fn of(pids: impl IntoIterator<Item = u32>) -> Self {
        let pid = |pid: u32| Pid::from_raw(pid.cast_signed()).expect("a process");
        let pids = Vec::from_iter(pids.into_iter().map(pid));
        for pid in &pids {
            let _may_be_gone = kill_process(*pid, Signal::STOP);
        }
        Self(pids)
    }
}

impl Deployment {
    pub async fn operator(&self, node: u64) -> Client {
        let opened = link::connect(self.address(node), OPERATOR).await;
        opened.unwrap_or_else(|why| panic!("node {node}: {why}"))
    }

    /// The first column of each row.
    pub async fn rows(&self, node: u64, query: &str) -> Vec<String> {
        let rows = link::ask(self.address(node), query).await;
        rows.unwrap_or_else(|why| panic!("node {node}: {why}"))
    }

    /// The answer to a query for one value.
    pub async fn ask(&self, node: u64, query: &str) -> String {
        self.rows(node, query).await.concat()
    }

    /// Runs each statement in a transaction of its own.
    pub async fn tell(&self, node: u64, statements: &[&str]) {
        for statement in statements {
            self.rows(node, statement).await;
        }
    }

    /// Waits until a query returns this value.
    pub async fn shows(&self, node: u64, query: &str, wanted: &str) {
        let is_shown = async || match link::ask(self.address(node), query).await {
            Ok(rows) if rows.concat() == wanted => Ok(()),
            other => Err(format!("{other:?}")),
        };
        let what = format!("{wanted:?} from node {node} for {query}");
        if let Err(late) = WAIT.until(what, is_shown).await {
            panic!("{late}; {:?}", self.explained().await);
        }
    }

    pub async fn is_up(&self, node: u64) {
        self.shows(node, "SELECT 1", "1").await;
    }

    /// Changes a setting as an operator does, and waits until it is in force.
    pub async fn set(&self, node: u64, name: &str, value: &str) {
        let set = format!("ALTER SYSTEM SET {name} = $${value}$$");
        self.tell(node, &[&set, "SELECT pg_reload_conf()"]).await;
        self.shows(node, &format!("SHOW {name}"), value).await;
    }

    /// Makes a primary finish its present WAL segment.
    pub async fn next_segment(&self, primary: u64) {
        let write = "SELECT pg_logical_emit_message(true, 'test', '')";
        self.tell(primary, &[write, "SELECT pg_switch_wal()", write])
            .await;
    }

    /// Waits until the servers themselves say that they stream, and then until the leader does.
    pub async fn all_stream_from(&self, primary: u64) {
        for node in ALL {
            let streams = async || self.stores[&node].replicates(self.address(primary)).await;
            if let Err(late) = WAIT.until("a link", streams).await {
                panic!("{late}; {:?}", self.explained().await);
            }
        }
        self.whole().await;
    }

    /// Begins to write the row with this number, and returns once its commit waits for standbys.
    pub async fn waiting_commit(
        &self,
        primary: u64,
        number: u64,
    ) -> JoinHandle<Result<(), tokio_postgres::Error>> {
        let session = link::connect(self.address(primary), WRITER).await;
        let session = session.expect("a connection");
        let write = format!("INSERT INTO writes VALUES ('waits', {number})");
        let sent = write.clone();
        let commit = tokio::spawn(async move { session.batch_execute(&sent).await });
        self.waits_for_standbys(primary, &write).await;
        commit
    }

    /// Waits until the commit of this statement waits for standbys.
    pub async fn waits_for_standbys(&self, primary: u64, statement: &str) {
        let waits = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query = $${statement}$$"
        );
        self.shows(primary, &waits, "1").await;
    }

    /// The ids of the processes in `pg_stat_activity` that meet a condition.
    pub async fn processes(&self, node: u64, condition: &str) -> Vec<u32> {
        let query = format!(
            "SELECT pid FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND {condition}"
        );
        let pids = self.rows(node, &query).await;
        Vec::from_iter(pids.iter().map(|pid| pid.parse().expect("a number")))
    }

    /// Keeps a primary's WAL from its standbys, without ending their links.
    pub async fn freeze_senders(&self, primary: u64) -> Frozen {
        Frozen::of(self.processes(primary, "backend_type = 'walsender'").await)
    }

    /// The name of the slot that a node's agent uses at its primary.
    pub fn slot_of(&self, node: u64) -> String {
        format!("tenure_{}", self.address(node)).replace(['.', ':'], "_")
    }

    pub fn data(&self, node: u64) -> PathBuf {
        self.stores[&node].files.data()
    }

    /// A program that comes with the deployment's version of PostgreSQL.
    pub fn program(&self, name: &str) -> PathBuf {
        self.plan.postgres.tool(name)
    }

    /// Makes a directory that belongs to the servers' user.
    pub fn owners_directory(&self, name: impl AsRef<Path>) -> PathBuf {
        let directory = self.directory.path().join(name);
        create_owners_directory(&directory).expect("a directory");
        directory
    }

    pub async fn instance(&self, node: u64) -> Instance {
        let find = async || {
            let mut instances = self.resolved().await?.instances.into_iter();
            instances.find(|instance| instance.node == NodeId(node))
        };
        self.until("the instance", find).await
    }

    pub async fn prefer(&self, number: u64, preference: u32) {
        let instance = self.instance(number).await;
        self.execute(Command::UpdateInstance {
            service: self.service.clone(),
            node: node(number),
            expected: instance.modified,
            endpoint: instance.endpoint,
            preference,
        })
        .await;
    }

    /// Waits until a failover is blocked, because acknowledged commits may be missing. Returns the
    /// leader's words.
    pub async fn blocked_without_proof(&self) -> String {
        let blocker = self.blocked(|blocker| blocker.kind() == BlockerKind::NotProven);
        blocker.await.why().to_string()
    }
}
