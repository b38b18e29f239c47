//! The script's deployment with real servers, the real driver and the real reconciler.

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tempfile::TempDir;
use tenure_agent::driver::shell::Driven;
use tenure_agent::driver::{InstanceAt, Journal};
use tenure_client::store::{FenceResult, Purpose, Reconciler, Store, StoreError, WriteAccess};
use tenure_core::failover::store::{
    Attempt, FenceKind, Goal, Next, Observation, Proof, Repairs, RequestError, StoreRequest, Upkeep,
};
use tenure_core::values::Endpoint;
use tokio::time::{Instant, sleep};

use super::{Deployment, NODES};
use crate::Mysql;
use crate::facts::dialect::Dialect;
use crate::facts::{Facts, Reading};
use crate::plan::Step;
use crate::settings::Settings;
use harness::config::{self, Files, OPERATOR, WRITER};
use harness::link;
use harness::template::Template;

/// The files and accounts of the servers in the other tests. That crate depends on this one, so its
/// sources are included.
#[path = "../../../../../../tests/kit/src/mariadb"]
#[allow(dead_code, unreachable_pub, reason = "other tests use the rest")]
mod harness {
    pub mod config;
    pub mod dialect;
    pub mod link;
    pub mod page;
    pub mod template;
}

/// How long the whole script may take on a busy machine.
const ENDS_WITHIN: Duration = Duration::from_secs(480);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// As in the model, the servers are not crash-safe.
const MORE_SETTINGS: &str = "innodb-flush-log-at-trx-commit = 2";

/// What a driver has done and seen.
#[derive(Default)]
struct Record {
    /// Whether the driver is at work on a request, and not on repairs.
    is_requested: bool,
    steps: Vec<Step>,
    observed: Option<Facts>,
}

/// The real driver, with a record.
struct Recording {
    store: Driven<Mysql>,
    record: Arc<Mutex<Record>>,
}

impl Store for Recording {
    type Facts = Reading;
    type Step = Step;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<Reading, StoreError> {
        self.record.lock().is_requested = purpose != Purpose::Observation;
        Store::read(&mut self.store, purpose).await
    }

    fn plan(reading: &Reading, goal: &Goal, attempt: &Attempt<Step>) -> Next<Step> {
        Driven::<Mysql>::plan(reading, goal, attempt)
    }

    async fn run(
        &mut self,
        step: &Step,
        reading: &Reading,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        if self.record.lock().is_requested {
            self.record.lock().steps.push(step.clone());
        }
        Store::run(&mut self.store, step, reading, access).await
    }

    async fn fence(
        &mut self,
        kind: FenceKind,
        access: &WriteAccess,
    ) -> Result<FenceResult, StoreError> {
        self.store.fence(kind, access).await
    }

    fn run_number(&self, reading: &Reading) -> u64 {
        self.store.run_number(reading)
    }

    fn report(&mut self, reading: Reading) -> Observation {
        if let Reading::Running(facts) = &reading {
            self.record.lock().observed = Some(Facts::clone(facts));
        }
        self.store.report(reading)
    }

    fn repairs(reading: &Reading, upkeep: Upkeep<'_>) -> Repairs<Step> {
        Driven::<Mysql>::repairs(reading, upkeep)
    }

    async fn accept(&mut self, request: &mut StoreRequest) -> Result<(), StoreError> {
        self.store.accept(request).await
    }

    fn concluded(
        &mut self,
        request: &StoreRequest,
        outcome: Result<Option<&Reading>, &StoreError>,
    ) {
        self.store.concluded(request, outcome);
    }
}

/// One server with its driver. Dropping it kills the server.
struct Node {
    address: SocketAddr,
    files: Files,
    command: Command,
    process: Child,
    reconciler: Reconciler,
    record: Arc<Mutex<Record>>,
}

impl Node {
    fn start(template: &Template, directory: &Path, number: u64) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], tenure_free_ports::free_port()));
        let files = Files {
            directory: directory.join(number.to_string()),
        };
        template.copy_to(&files).unwrap();
        let (program, text) = match template.dialect {
            harness::dialect::Dialect::MariaDb => (
                harness::dialect::program(),
                config::mariadbd(&files, address, number, MORE_SETTINGS),
            ),
            harness::dialect::Dialect::MySql => (
                template.dialect.tool("mysqld"),
                config::mysqld(&files, address, number, MORE_SETTINGS),
            ),
        };
        std::fs::write(files.config(), text).unwrap();
        let log = File::create(files.log()).unwrap();
        let mut command = Command::new(program);
        command.arg(format!("--defaults-file={}", files.config().display()));
        command.stdout(log.try_clone().unwrap()).stderr(log);
        let record = Arc::default();
        Self {
            process: command.spawn().unwrap(),
            reconciler: reconciler(address, &files, Arc::clone(&record)),
            address,
            files,
            command,
            record,
        }
    }

    fn kill(&mut self) {
        let _gone_already = self.process.kill();
        self.process.wait().unwrap();
    }

    /// Starts the server if the agent has asked for that, as a service manager does.
    fn start_if_wanted(&mut self) {
        let has_exited = self.process.try_wait().unwrap().is_some();
        if has_exited && std::fs::remove_file(self.files.wanted()).is_ok() {
            self.process = self.command.spawn().unwrap();
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

fn endpoint(address: SocketAddr) -> Endpoint {
    Endpoint::new(&address.to_string()).unwrap()
}

fn reconciler(address: SocketAddr, files: &Files, record: Arc<Mutex<Record>>) -> Reconciler {
    let instance = InstanceAt {
        service: config::SERVICE.parse().unwrap(),
        endpoint: endpoint(address),
        directory: files.directory.clone(),
    };
    let password = files.password();
    let start = files.wanted();
    // After its first test write the probe rests, so that positions stay as they are. No time limit
    // is the subject here.
    let table = format!(
        "password_file = {password:?}\nstart = ['touch', {start:?}]\nprobe_every = '1m'\nconnect_within = '10s'\n\
         answer_within = '10s'\nfence_within = '10s'\nlink_within = '10s'"
    );
    let settings = Settings::parse(&instance, table.parse().unwrap()).unwrap();
    let (journal, intents) = Journal::open(&instance);
    let store = Driven::new(Mysql::new(instance, settings, journal));
    Reconciler::new(Recording { store, record }).with_log(intents)
}

pub(super) struct Real {
    nodes: Vec<Node>,
    began: Instant,
    /// How many writes the clients have made.
    writes: u64,
    _directory: TempDir,
}

impl Real {
    pub(super) fn start(dialect: Dialect) -> Self {
        let dialect = match dialect {
            Dialect::MariaDb => harness::dialect::Dialect::MariaDb,
            Dialect::MySql => harness::dialect::Dialect::MySql,
        };
        let directory = tempfile::tempdir().unwrap();
        let template = Template::of(dialect, directory.path()).unwrap();
        let start = |number| Node::start(&template, directory.path(), number);
        Self {
            nodes: NODES.map(start).into(),
            began: Instant::now(),
            writes: 0,
            _directory: directory,
        }
    }

    fn node(&mut self, node: u64) -> &mut Node {
        &mut self.nodes[usize::try_from(node).unwrap() - 1]
    }

    /// Whether a commit of this statement waits for a replica, and so is in the binary log.
    async fn waits_for_replica(address: SocketAddr, statement: &str) -> bool {
        let query = format!(
            "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE INFO = '{statement}' \
             AND STATE LIKE '%semi-sync ACK%'"
        );
        let counts = link::ask::<u64>(address, OPERATOR, &query).await;
        counts.is_ok_and(|counts| counts[0] > 0)
    }
}

impl Deployment for Real {
    fn endpoint(&self, node: u64) -> Endpoint {
        endpoint(self.nodes[usize::try_from(node).unwrap() - 1].address)
    }

    async fn carry_out(&mut self, node: u64, request: StoreRequest) -> Result<Proof, RequestError> {
        let outcome = self.node(node).reconciler.carry_out(request, None).await;
        outcome.map_err(|error| RequestError::from(&error))
    }

    async fn observe(&mut self, node: u64) -> (Observation, Option<Facts>) {
        let node = self.node(node);
        let seen = node.reconciler.observe().await;
        node.start_if_wanted();
        (seen, node.record.lock().observed.take())
    }

    fn take_steps(&mut self) -> Vec<Step> {
        let steps = |node: &Node| std::mem::take(&mut node.record.lock().steps);
        self.nodes.iter().flat_map(steps).collect()
    }

    async fn write(&mut self, node: u64) {
        self.writes += 1;
        let statement = match self.writes {
            1 => "CREATE DATABASE app".to_owned(),
            2 => "CREATE TABLE app.writes (number INT PRIMARY KEY)".to_owned(),
            number => format!("INSERT INTO app.writes VALUES ({number})"),
        };
        let address = self.node(node).address;
        let sent = statement.clone();
        let writing = tokio::spawn(async move { link::tell(address, WRITER, &[&sent]).await });
        while !writing.is_finished() {
            if Self::waits_for_replica(address, &statement).await {
                return;
            }
            self.wait(&statement).await;
        }
        writing.await.unwrap().unwrap();
    }

    async fn restart(&mut self, node: u64) {
        let node = self.node(node);
        node.kill();
        node.process = node.command.spawn().unwrap();
    }

    async fn wait(&mut self, for_what: &str) {
        assert!(
            self.began.elapsed() < ENDS_WITHIN,
            "the real servers wait for {for_what}"
        );
        sleep(LOOK_EVERY).await;
    }
}
