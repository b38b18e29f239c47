//! The ways of clients to the primary: libpq's list of hosts, PgBouncer, and the durable proxy.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use testkit::deployment::config::proxy;
use testkit::failover::follower::Follower;
use testkit::failover::moment::Moment;
use testkit::failover::network::Host;
use testkit::failover::writer::Protocol as _;
use testkit::failover::writers::Writers;
use testkit::postgres::config::{PROXY, SERVICE, WITHOUT_GUARD, WRITER, as_owner};
use testkit::postgres::link;
use testkit::postgres::writer::Insert;
use testkit::process::Process;
use testkit::store::Store as _;
use testkit::tools;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_postgres::{CancelToken, Client, NoTls};

use super::deployment::{ALL, Deployment, Plan, WAIT};
use super::sessions::output_of;

/// The node of the application.
const APP: u64 = 4;

fn free() -> SocketAddr {
    Host::LOOPBACK.free_address().expect("a port")
}

pub async fn writer_at(address: SocketAddr) -> Client {
    let connect = async || {
        let opened = link::connect(address, WRITER).await;
        opened.map_err(|why| why.to_string())
    };
    WAIT.until("a login", connect).await.expect("a login")
}

impl Deployment {
    /// Writes a row through libpq, which tries all nodes. Returns the port that has taken it.
    async fn write_with_libpq(&self, number: u64) -> String {
        let hosts = ALL.map(|node| self.address(node).to_string()).join(",");
        let mut psql = tokio::process::Command::new(self.program("psql"));
        psql.args(["--no-psqlrc", "--quiet", "--tuples-only", "--no-align"])
            .arg(format!(
                "--command=INSERT INTO writes VALUES ('libpq', {number}) RETURNING inet_server_port()"
            ))
            .arg(format!(
                "postgresql://app@{hosts}/postgres?target_session_attrs=read-write&connect_timeout=2"
            ));
        output_of(psql).await.trim().to_owned()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn libpq_finds_the_primary_among_several_hosts() {
    let mut deployment = Deployment::start().await;
    let ports = ALL.map(|node| deployment.address(node).port().to_string());
    assert_eq!(deployment.write_with_libpq(1).await, ports[0]);

    // The first host is now a standby, and the second one hangs.
    deployment.switchover_when_possible(Some(3)).await;
    deployment.all_stream_from(3).await;
    deployment.freeze(2);
    assert_eq!(deployment.write_with_libpq(2).await, ports[2]);
    deployment.thaw(2);

    deployment.settled().await;
    let (_, epoch) = deployment.primary().await;
    deployment.kill(3);
    let (primary, _) = deployment.serves_after(epoch).await;
    let port = deployment.address(primary).port().to_string();
    assert_eq!(deployment.write_with_libpq(3).await, port);
    deployment.stop().await;
}

/// Starts a PgBouncer that leads to node 1, and gives the agents the programs for its console.
fn start_pooler(deployment: &mut Deployment, listen: SocketAddr) -> Process {
    let directory = deployment.owners_directory("pooler");
    let (path, psql) = (directory.display(), deployment.program("psql"));
    let write = |name: &str, text: &str| std::fs::write(directory.join(name), text);
    let settings = format!(
        "[databases]\n%include {path}/primary.ini\n[pgbouncer]\nlisten_addr = {}\nlisten_port = {}\n\
         unix_socket_dir =\nauth_type = trust\nauth_file = {path}/users\nadmin_users = admin\n\
         pool_mode = transaction\nserver_login_retry = 1\n",
        listen.ip(),
        listen.port()
    );
    write("pgbouncer.ini", &settings).expect("written");
    write("users", "\"app\" \"\"\n\"admin\" \"\"\n").expect("written");
    let first = deployment.address(1);
    let route = format!("postgres = host={} port={}\n", first.ip(), first.port());
    write("primary.ini", &route).expect("written");
    let console = format!(
        "{} -X postgresql://admin@{listen}/pgbouncer",
        psql.display()
    );
    // Both the old and the new primary's agent run `resume`, so the second finds nothing paused.
    let resume = format!(
        r#"set -e
        if [ -n "$TENURE_PRIMARY" ]; then
            echo "postgres = host=${{TENURE_PRIMARY%:*}} port=${{TENURE_PRIMARY##*:}}" > {path}/primary.$$
            mv {path}/primary.$$ {path}/primary.ini
            {console} -c RELOAD
        fi
        said=$({console} -c 'RESUME postgres' 2>&1) || echo "$said" | grep -q 'not paused'"#
    );
    let pause = format!("exec {console} -c 'PAUSE postgres'");
    deployment.plan.agent = format!(
        "pause = ['sh', '-c', {pause:?}]\nresume = ['sh', '-c', {resume:?}]\npause_within = '5s'\n"
    );
    let mut words = as_owner(&tools::find("pgbouncer").expect("it is installed"));
    words.push(format!("{path}/pgbouncer.ini"));
    let mut pooler = Process::new("pgbouncer", "env".as_ref(), words, directory.join("log"));
    pooler.start().expect("started");
    pooler
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres, pgbouncer"]
async fn the_clients_of_pgbouncer_see_no_error_in_a_switchover() {
    let (mut deployment, listen) = (Deployment::unattended(Plan::default()).await, free());
    let pooler = start_pooler(&mut deployment, listen);
    deployment.restart_agents(&ALL).await;
    deployment.serving().await;
    writer_at(listen).await;
    let (names, pace) = (["a", "b", "c", "d"], Duration::from_millis(5));
    let began = Moment::now();
    let mut writers = Writers::start(Insert, Follower::fixed(listen), names, pace);
    for to in [2, 3, 1] {
        writers.acknowledged(100, WAIT.bound).await.expect("writes");
        deployment.switchover_when_possible(Some(to)).await;
        deployment.all_stream_from(to).await;
    }
    writers.acknowledged(100, WAIT.bound).await.expect("writes");
    for (_, trace) in writers.seen() {
        let errors = (trace.unknown_since(began), trace.refused);
        assert_eq!(errors, (0, Vec::new()), "{}", pooler.log());
    }

    // In a failover nobody pauses, but the successor's agent still points the pooler at itself.
    deployment.settled().await;
    let (_, epoch) = deployment.primary().await;
    deployment.drop_agent(1);
    deployment.kill(1);
    deployment.start_agent(1).await;
    let (primary, _) = deployment.serves_after(epoch).await;
    writers.acknowledged(100, WAIT.bound).await.expect("writes");
    for (name, trace) in writers.stop().await {
        let lost = Insert::missing(deployment.address(primary), &name, &trace.numbers()).await;
        assert_eq!(lost.expect("read back"), BTreeSet::new());
    }
    deployment.stop().await;
}

pub async fn cancel(token: &CancelToken, address: SocketAddr) {
    let stream = TcpStream::connect(address).await.expect("a connection");
    let sent = token.cancel_query_raw(stream, NoTls).await;
    sent.expect("sent");
}

/// It keeps its session, by which the server shows that it has answered.
type Answer = (Result<(), tokio_postgres::Error>, Client);

async fn successes(answers: JoinSet<Answer>) -> usize {
    let answers = answers.join_all().await;
    answers.iter().filter(|(answer, _)| answer.is_ok()).count()
}

/// Sends three statements for which PostgreSQL reports success although no standby has their rows.
/// The clients are logged in already. Returns once the server has answered all of them.
async fn send_unreplicated(
    deployment: &Deployment,
    [cancelled, retrying, local]: [Client; 3],
    name: &str,
) -> JoinSet<Answer> {
    let mut answers = JoinSet::new();
    let mut send = |client: Client, statement: String| {
        answers.spawn(async move { (client.batch_execute(&statement).await, client) });
    };
    let is_answered = async |statement: &str| {
        let idle = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle' AND query = $${statement}$$"
        );
        deployment.shows(1, &idle, "1").await;
    };
    let write = format!("INSERT INTO writes VALUES ('{name}', 1)");
    let token = cancelled.cancel_token();
    send(cancelled, write.clone());
    deployment.waits_for_standbys(1, &write).await;
    cancel(&token, deployment.address(1)).await;
    is_answered(&write).await;
    let retry = format!("{write} ON CONFLICT DO NOTHING");
    let unwaiting =
        format!("SET synchronous_commit = local; INSERT INTO writes VALUES ('{name}', 2)");
    for (client, statement) in [(retrying, retry), (local, unwaiting)] {
        send(client, statement.clone());
        is_answered(&statement).await;
    }
    answers
}

async fn three_writers_at(address: SocketAddr) -> [Client; 3] {
    let connect = || writer_at(address);
    tokio::join!(connect(), connect(), connect()).into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn the_durable_proxy_reports_no_success_for_a_row_that_no_standby_has() {
    let (mut deployment, listen) = (
        Deployment::unattended(Plan::with(WITHOUT_GUARD)).await,
        free(),
    );
    for node in ALL {
        let table = deployment.stores[&node].agent_config(SERVICE);
        let table = table.replacen("driver =", "durable_proxies = true\ndriver =", 1);
        deployment.launch_agent(node, &table).await;
    }
    deployment.serving().await;
    let table = proxy(listen, SERVICE, "primary")
        + &format!(
            "wait = '60s'\n[proxies.settings]\npassword = {:?}\n",
            PROXY.password
        );
    deployment.launch_agent(APP, &table).await;
    protects_its_clients(deployment, listen).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn without_the_guard_a_proxy_becomes_durable_by_itself() {
    let (mut deployment, listen) = (Deployment::of(Plan::with(WITHOUT_GUARD)).await, free());
    deployment.named("turns the commit guard off").await;
    let table = proxy(listen, SERVICE, "primary") + "wait = '60s'\n";
    deployment.launch_agent(APP, &table).await;
    let early = writer_at(listen).await;
    deployment.has_durable_proxy().await;
    early.batch_execute("SELECT 1").await.expect("it is kept");
    let beside = writer_at(deployment.address(1)).await;
    let pid = beside.query_one("SELECT pg_backend_pid()", &[]).await;
    let pid: i32 = pid.expect("a row").get(0);
    let only_that = format!("1 session of app@127.0.0.1, such as pid {pid}.");
    deployment.named(&only_that).await;
    drop(beside);
    deployment.judged(tenure_core::health::Severity::Ok).await;

    let is_saved = |path: &std::path::Path| {
        std::fs::read_to_string(path).is_ok_and(|text| text.contains("tenure_barrier"))
    };
    let saved = async || deployment.agent_files(APP, is_saved).pop();
    deployment.until("the saved login", saved).await;
    protects_its_clients(deployment, listen).await;
}

/// Returns the primary's `pg_hba.conf`, and the rules that it had.
async fn deny_barriers(deployment: &Deployment) -> (std::path::PathBuf, String) {
    let file = deployment.data(1).join("pg_hba.conf");
    let rules = std::fs::read_to_string(&file).expect("read");
    let denying = format!("host all tenure_barrier all reject\n{rules}");
    std::fs::write(&file, denying).expect("written");
    let end =
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'tenure_barrier'";
    deployment
        .tell(1, &["SELECT pg_reload_conf()", "SELECT pg_sleep(0.5)", end])
        .await;
    (file, rules)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_denial_of_the_borrowed_login_releases_no_reply_that_waits() {
    let (mut deployment, listen) = (Deployment::of(Plan::with(WITHOUT_GUARD)).await, free());
    deployment
        .launch_agent(APP, &proxy(listen, SERVICE, "primary"))
        .await;
    deployment.has_durable_proxy().await;
    let writers = three_writers_at(listen).await;
    let frozen = deployment.freeze_senders(1).await;
    let answers = send_unreplicated(&deployment, writers, "held").await;
    deny_barriers(&deployment).await;
    assert_eq!(successes(answers).await, 0);
    drop(frozen);
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_proxy_serves_while_its_borrowed_login_is_denied() {
    let (mut deployment, listen) = (Deployment::of(Plan::with(WITHOUT_GUARD)).await, free());
    deployment
        .launch_agent(APP, &proxy(listen, SERVICE, "primary"))
        .await;
    deployment.has_durable_proxy().await;
    let (file, rules) = deny_barriers(&deployment).await;

    let served = writer_at(listen).await;
    served.batch_execute("SELECT 1").await.expect("it serves");
    deployment.named("turns the commit guard off").await;

    std::fs::write(&file, rules).expect("written");
    deployment.tell(1, &["SELECT pg_reload_conf()"]).await;
    deployment.has_durable_proxy().await;
    served.batch_execute("SELECT 1").await.expect("it is kept");
    deployment.stop().await;
}

impl Deployment {
    /// Waits for a barrier's session that has outlasted the trial of its login.
    pub async fn has_durable_proxy(&mut self) {
        let (primary, _) = self.primary().await;
        let barriers = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'tenure_barrier' \
            AND query_start > backend_start + interval '0.5 s'";
        self.shows(primary, barriers, "1").await;
    }
}

async fn protects_its_clients(mut deployment: Deployment, listen: SocketAddr) {
    // A request to cancel comes on a connection of its own, which gets no answer.
    let sleeper = writer_at(listen).await;
    let cancelling = async {
        let sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        deployment.shows(1, sleeping, "1").await;
        cancel(&sleeper.cancel_token(), listen).await;
    };
    let (slept, ()) = tokio::join!(sleeper.batch_execute("SELECT pg_sleep(60)"), cancelling);
    slept.expect_err("cancelled");

    // The answers wait, and arrive once a standby has the rows.
    let clients = three_writers_at(listen).await;
    let frozen = deployment.freeze_senders(1).await;
    let answers = send_unreplicated(&deployment, clients, "late").await;
    drop(frozen);
    assert_eq!(successes(answers).await, 3);

    deployment.settled().await;
    let plain = three_writers_at(deployment.address(1)).await;
    let durable = three_writers_at(listen).await;
    let (_, epoch) = deployment.primary().await;
    let _frozen = deployment.freeze_senders(1).await;
    let durable = send_unreplicated(&deployment, durable, "durable").await;
    let plain = send_unreplicated(&deployment, plain, "plain").await;
    assert_eq!(successes(plain).await, 3);
    deployment.kill(1);
    let (primary, _) = deployment.serves_after(epoch).await;
    assert_eq!(successes(durable).await, 0);
    let kept = "SELECT string_agg(writer, ' ') FROM writes";
    assert_eq!(deployment.ask(primary, kept).await, "late late");
    let write = "INSERT INTO writes VALUES ('durable', 1)";
    let again = writer_at(listen).await.batch_execute(write).await;
    again.expect("the successor takes it");
    deployment.stop().await;
}
