//! A switchover falls between the applications' transactions, and PgBouncer hides it altogether.

use std::net::SocketAddr;

use tenure_core::health::Severity;
use tenure_core::values::Millis;
use testkit::failover::network::Host;
use testkit::postgres::config::{AGENT, WRITER, as_owner};
use testkit::postgres::link;
use testkit::process::Process;
use testkit::tools;
use tokio_postgres::Client;

use super::clients::writer_at;
use super::deployment::{ALL, Deployment};
use crate::stores::transactions::{Pool, Way};

#[derive(Clone)]
struct Driver(SocketAddr);

impl Way for Driver {
    type Session = Client;
    const TABLE: &str = "writes";

    async fn open(&self) -> Result<Client, String> {
        link::connect(self.0, WRITER)
            .await
            .map_err(|why| why.to_string())
    }

    async fn run(session: &mut Client, statement: &str) -> Result<(), String> {
        session
            .batch_execute(statement)
            .await
            .map_err(|why| format!("{why:?}"))
    }
}

/// With the time that `tenure adopt` gives a switchover of PostgreSQL.
async fn as_adopted() -> Deployment {
    let deployment = Deployment::with_production_timing().await;
    deployment
        .policy(|policy| policy.switchover_ms = Millis(10_000))
        .await;
    deployment
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_switchover_breaks_no_transaction_of_a_pool() {
    let mut deployment = as_adopted().await;
    let proxy = deployment.application_proxy("").await;
    deployment.moves_between_transactions(&Driver(proxy)).await;
    deployment.stop().await;
}

/// Starts a PgBouncer that leads to a proxy, as the manual has it, and names it to the agents.
async fn behind_pgbouncer(admins: &str) -> (Deployment, Process, SocketAddr) {
    let listen = Host::LOOPBACK.free_address().expect("a port");
    let mut deployment = as_adopted().await;
    let proxy = deployment.application_proxy("").await;
    let directory = deployment.owners_directory("pooler");
    let path = directory.display();
    let settings = format!(
        "[databases]\npostgres = host={} port={}\n[pgbouncer]\nlisten_addr = {}\nlisten_port = {}\n\
         unix_socket_dir =\nauth_type = trust\nauth_file = {path}/users\nadmin_users = {admins}\n\
         pool_mode = transaction\nserver_login_retry = 1\n",
        proxy.ip(),
        proxy.port(),
        listen.ip(),
        listen.port()
    );
    let users = format!("\"app\" \"\"\n\"{}\" \"{}\"\n", AGENT.name, AGENT.password);
    for (name, text) in [("pgbouncer.ini", settings), ("users", users)] {
        std::fs::write(directory.join(name), text).expect("written");
    }
    let mut words = as_owner(&tools::find("pgbouncer").expect("it is installed"));
    words.push(format!("{path}/pgbouncer.ini"));
    let mut pooler = Process::new("pgbouncer", "env".as_ref(), words, directory.join("log"));
    pooler.start().expect("started");
    writer_at(listen).await;
    deployment.plan.agent = format!("pooler = '{listen}'\n");
    deployment.restart_agents(&ALL).await;
    deployment.settled().await;
    (deployment, pooler, listen)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres, pgbouncer"]
async fn the_clients_of_a_named_pgbouncer_see_no_error() {
    let (mut deployment, pooler, listen) = behind_pgbouncer(AGENT.name).await;
    let seen = deployment.moves_between_transactions(&Driver(listen)).await;
    assert_eq!(seen.between, [""; 0], "{}", pooler.log());
    deployment.judged(Severity::Ok).await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres, pgbouncer"]
async fn pgbouncer_is_resumed_although_the_agent_that_paused_it_stays_dead() {
    let (mut deployment, pooler, listen) = behind_pgbouncer(AGENT.name).await;
    let pool = Pool::start(&Driver(listen));
    // It keeps the pause from ending before the agent has died.
    let open = writer_at(listen).await;
    open.batch_execute("BEGIN; SELECT 1").await.expect("begun");
    let is_paused = async || pooler.log().contains("PAUSE command issued").then_some(());
    tokio::select! {
        moved = deployment.switchover(None) => panic!("{moved:?} without a pause"),
        () = deployment.until("the pause", is_paused) => {}
    }
    deployment.drop_agent(1);
    drop(open);
    pool.commits(&deployment, 200).await;
    pool.stop().await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres, pgbouncer"]
async fn a_pgbouncer_that_refuses_the_agent_is_named_before_any_switchover() {
    let (deployment, _pooler, _) = behind_pgbouncer("app").await;
    deployment.named("have tenure in admin_users").await;
    deployment.stop().await;
}
