//! Real drivers with timeouts write through partitions and failovers, and repeat what has failed.
//!
//! A timeout and a lost machine come together, because the partition causes the timeouts. The
//! programs are in `tests/kit/apps/timeouts`. `TENURE_STORE_ROUNDS` sets the number of failovers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use testkit::deployment::config::proxy;
use testkit::failover::network::Host;
use testkit::failover::writer::Protocol as _;
use testkit::mariadb::{self, config::Login, dialect::Dialect, server::Mariadb};
use testkit::postgres::{self, config::WITHOUT_GUARD, server::Postgres};
use testkit::process::Process;
use testkit::tools::{self, in_repository};

use super::deployment::{ALL, Deployment, Kind, Plan, rounds};
use crate::postgres::sessions::output_of;

/// The node of the applications.
const APP: u64 = 4;
/// Time for a timeout, a retry, and another timeout.
const PARTITION_LASTS: Duration = Duration::from_millis(900);
/// A retry that finds its row then logs nothing, and so waits for nobody.
const AS_ROWS: &str = "binlog_format = ROW";
const JARS: &str = "/usr/share/java/postgresql.jar:/usr/share/java/mariadb-java-client.jar";

trait Partitioned: Kind {
    /// As Go names it.
    const DRIVER: &str;
    const WRITER: Login;

    /// Keeps the primary's commits from its replicas for a while, and then kills it.
    async fn lose(deployment: &mut Deployment<Self>, primary: u64);
}

impl Partitioned for Postgres {
    const DRIVER: &str = "postgres";
    const WRITER: Login = postgres::config::WRITER;

    async fn lose(deployment: &mut Deployment<Self>, primary: u64) {
        let _frozen = deployment.freeze_senders(primary).await;
        tokio::time::sleep(PARTITION_LASTS).await;
        deployment.kill(primary);
    }
}

impl Partitioned for Mariadb {
    const DRIVER: &str = "mysql";
    const WRITER: Login = mariadb::config::WRITER;

    /// A frozen replica would still find the later commits in its socket.
    async fn lose(deployment: &mut Deployment<Self>, primary: u64) {
        let replicas = Vec::from_iter(ALL.into_iter().filter(|node| *node != primary));
        replicas.iter().for_each(|node| deployment.freeze(*node));
        let (address, operator) = (deployment.address(primary), mariadb::config::OPERATOR);
        let links =
            "SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
        for link in mariadb::link::ask::<u64>(address, operator, links)
            .await
            .expect("the links")
        {
            let _may_have_ended =
                mariadb::link::tell(address, operator, &[&format!("KILL {link}")]).await;
        }
        tokio::time::sleep(PARTITION_LASTS).await;
        deployment.kill(primary);
        replicas.iter().for_each(|node| deployment.thaw(*node));
    }
}

/// The running programs, each with its output.
struct Applications(Vec<(Process, PathBuf)>);

impl Applications {
    async fn start<S: Partitioned>(directory: &Path, address: SocketAddr) -> Self {
        let (sources, built) = (
            in_repository("tests/kit/apps/timeouts"),
            directory.display(),
        );
        let build = format!(
            "export GOPATH=/usr/share/gocode GO111MODULE=off CGO_ENABLED=0 && /usr/bin/go vet with_go.go && \
             /usr/bin/go build -o {built}/with_go with_go.go && javac -Xlint:all -Werror -d {built} WithJdbc.java"
        );
        let mut shell = tools::command("sh");
        shell.args(["-c", &build]).current_dir(&sources);
        output_of(shell).await;
        let mut commands = vec![
            format!("{built}/with_go"),
            format!("java -XX:TieredStopAtLevel=1 -cp {built}:{JARS} WithJdbc"),
        ];
        let psycopg = format!("python3 {}/with_psycopg.py", sources.display());
        commands.extend((S::DRIVER == "postgres").then_some(psycopg));
        let (ip, port) = (address.ip().to_string(), address.port().to_string());
        let start = |(number, command): (usize, &String)| {
            let mut words = Vec::from_iter(command.split(' '));
            words.extend([S::DRIVER, &ip, &port, S::WRITER.name, S::WRITER.password]);
            let log = directory.join(format!("application-{number}.log"));
            let mut process = tools::process(words[0], &words[1..], log.clone());
            process.start().expect("it starts");
            (process, log)
        };
        Self(commands.iter().enumerate().map(start).collect())
    }

    /// The rows that have got OK, by their writer, for each program.
    fn confirmed(&self) -> Vec<BTreeMap<String, Vec<u64>>> {
        let of_program = |(_, log): &(Process, PathBuf)| {
            let text = std::fs::read_to_string(log).expect("its output");
            let mut rows = BTreeMap::<String, Vec<u64>>::new();
            let lines = text.split_inclusive('\n');
            for line in lines.filter_map(|line| line.strip_prefix("ok ")?.strip_suffix('\n')) {
                let (writer, number) = line.split_once(' ').expect("two words");
                rows.entry(writer.to_owned())
                    .or_default()
                    .push(number.parse().expect("a number"));
            }
            rows
        };
        self.0.iter().map(of_program).collect()
    }

    fn counts(&self) -> Vec<usize> {
        let count = |rows: &BTreeMap<_, Vec<u64>>| rows.values().map(Vec::len).sum();
        self.confirmed().iter().map(count).collect()
    }

    async fn go_on<S: Kind>(&self, deployment: &Deployment<S>) {
        let before = self.counts();
        let have_written = async || {
            let mut counts = self.counts().into_iter().zip(&before);
            counts.all(|(now, before)| now >= before + 10).then_some(())
        };
        deployment
            .until("writes of each program", have_written)
            .await;
    }
}

/// Returns how many rows have got OK and are gone. `more` are keys for the proxy.
async fn lost_rows<S: Partitioned>(plan: Plan, more: &str) -> usize {
    let mut deployment = Deployment::<S>::of(plan.production_timing()).await;
    let listen = Host::LOOPBACK.free_address().expect("a port");
    let table = proxy(listen, S::SERVICE, "primary") + more;
    deployment.launch_agent(APP, &table).await;
    let applications = Applications::start::<S>(deployment.directory.path(), listen).await;
    // The agents prepare their instances for the proxies every four seconds.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let rounds = rounds(2);
    for _ in 0..rounds {
        applications.go_on(&deployment).await;
        deployment.settled().await;
        let (old, epoch) = deployment.primary().await;
        S::lose(&mut deployment, old).await;
        deployment.serves_after(epoch).await;
        deployment.start_store(old);
        deployment.whole().await;
    }
    applications.go_on(&deployment).await;
    let (confirmed, (primary, _)) = (applications.confirmed(), deployment.primary().await);
    let (mut all, mut lost) = (0, 0);
    for (writer, numbers) in confirmed.iter().flatten() {
        let missing = S::Protocol::missing(deployment.address(primary), writer, numbers).await;
        (all, lost) = (
            all + numbers.len(),
            lost + missing.expect("read back").len(),
        );
    }
    println!("{lost} of {all} confirmed rows are lost after {rounds} failovers");
    drop(applications);
    deployment.stop().await;
    lost
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres, sql-drivers"]
async fn postgres_keeps_every_confirmed_row() {
    assert_eq!(lost_rows::<Postgres>(Plan::default(), "").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres, sql-drivers"]
async fn postgres_without_the_guard_keeps_every_confirmed_row() {
    assert_eq!(
        lost_rows::<Postgres>(Plan::with(WITHOUT_GUARD), "").await,
        0
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd, sql-drivers"]
async fn mariadb_keeps_every_confirmed_row() {
    assert_eq!(lost_rows::<Mariadb>(Plan::with(AS_ROWS), "").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld, sql-drivers"]
async fn mysql_keeps_every_confirmed_row() {
    assert_eq!(lost_rows::<Mariadb>(Plan::on(Dialect::MySql), "").await, 0);
}

/// Otherwise the tests above would show nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres, sql-drivers"]
async fn postgres_loses_rows_without_the_guard_and_the_barriers() {
    assert!(lost_rows::<Postgres>(Plan::with(WITHOUT_GUARD), "durable = false\n").await > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd, sql-drivers"]
async fn mariadb_loses_rows_without_the_barriers() {
    assert!(lost_rows::<Mariadb>(Plan::with(AS_ROWS), "durable = false\n").await > 0);
}
