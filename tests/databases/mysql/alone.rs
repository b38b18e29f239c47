//! A primary without replicas: its commits wait, and no client may be told that they succeeded.

use std::time::Duration;

use mysql_async::prelude::Queryable as _;
use testkit::mariadb::config::{OPERATOR, WRITER};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;
use tokio::task::JoinSet;

use super::deployment::{Deployment, Plan, eventually};
use super::setup::shown;
use crate::stores::conformance::Conforms as _;

const WAITING: u64 = 10;
/// The agent needs longer to end this many connections than MariaDB needs to answer them.
const GROUP: u64 = 80;
const CLOSED_WITHIN: Duration = Duration::from_secs(1);
const FENCED_WITHIN: Duration = Duration::from_secs(60);

impl Deployment {
    /// Waits until a commit at a primary waits for a replica.
    pub async fn waits_for_replicas(&self, primary: u64) {
        let query = "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE STATE LIKE '%semi-sync ACK%'";
        eventually("a commit waits for a replica", || async {
            let rows: Vec<u64> = link::ask(self.address(primary), OPERATOR, query)
                .await
                .ok()?;
            (rows[0] > 0).then_some(())
        })
        .await;
    }
}

/// In MariaDB one connection waits for the replica on behalf of its whole commit group. If a fence
/// ends that connection first, the other clients of the group are told that their commits
/// succeeded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_fence_confirms_no_commit_of_a_waiting_group() {
    let mut deployment = Deployment::with_production_timing().await;
    let (primary, _) = deployment.primary().await;
    let address = deployment.address(primary);
    let ids = async |which: &str| -> Vec<u64> {
        let query = format!("SELECT ID FROM information_schema.PROCESSLIST WHERE {which}");
        link::ask(address, OPERATOR, &query).await.expect("answers")
    };
    let mut sessions = Vec::new();
    for number in 0..GROUP {
        let connect = async || link::connect(address, WRITER).await.ok();
        sessions.push((number, eventually("a writer connects", connect).await));
    }
    // MariaDB lists the newest connection first. The probe, which waits first, must be the newest.
    let probe = async || ids("USER = 'tenure-probe'").await.into_iter().max();
    let old = eventually("the probe is connected", probe).await;
    let killed = link::tell(address, OPERATOR, &[&format!("KILL {old}")]).await;
    killed.expect("killed");
    let is_new = async || probe().await.filter(|id| *id > old);
    eventually("the probe has connected again", is_new).await;

    let replicas = [primary % 3 + 1, (primary + 1) % 3 + 1];
    for replica in replicas {
        deployment.freeze(replica);
    }
    deployment.waits_for_replicas(primary).await;
    let mut waiting = JoinSet::new();
    for (number, mut session) in sessions.into_iter().rev() {
        let write = format!("INSERT INTO app.writes (writer, number) VALUES ('waits', {number})");
        waiting.spawn(async move {
            link::within(FENCED_WITHIN, session.query_drop(write))
                .await
                .is_ok()
        });
    }
    eventually("all writers commit", async || {
        let committing = ids("INFO LIKE 'INSERT INTO app%' AND STATE = 'Commit'").await;
        (committing.len() as u64 == GROUP).then_some(())
    })
    .await;
    // Without servers and pledges, the lease expires and the agent fences the primary.
    for replica in replicas {
        deployment.drop_agent(replica);
    }
    deployment.servers.stop_all().await;
    let answers = waiting.join_all().await;
    let is_fenced = async || {
        (shown(&deployment, primary, "VARIABLES LIKE 'read_only'").await == "ON").then_some(())
    };
    eventually("the primary is fenced", is_fenced).await;
    assert_eq!(answers.into_iter().filter(|ok| *ok).count(), 0, "confirmed");
    for replica in replicas {
        deployment.thaw(replica);
    }
    deployment.stop().await;
}

/// A graceful stop, as by `systemctl stop`. By itself, MySQL would report success for all waiting
/// commits, and MariaDB for some. The agent protects MySQL. MariaDB needs the step in
/// docs/reference/mysql.md.
pub async fn a_primary_stopped_while_its_replicas_are_away_confirms_nothing(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let (primary, epoch) = deployment.primary().await;
    let replicas = [primary % 3 + 1, (primary + 1) % 3 + 1];
    for replica in replicas {
        deployment.freeze(replica);
    }
    // Otherwise the replicas would later read the write from their socket buffers.
    deployment.end_dumps(primary).await;
    let address = deployment.address(primary);
    let mut waiting = JoinSet::new();
    for number in 0..WAITING {
        let write = format!("INSERT INTO app.writes (writer, number) VALUES ('waits', {number})");
        waiting.spawn(async move { (number, link::tell(address, WRITER, &[&write]).await) });
    }
    deployment.waits_for_replicas(primary).await;
    deployment
        .until("its agent has seen that no replica is attached", || async {
            let clients = format!("SHOW GLOBAL STATUS LIKE '{}'", dialect.semi_sync("clients"));
            let clients = link::shown(address, OPERATOR, &clients).await.ok()?;
            (clients == "0" && is_guarded(&deployment, dialect, primary).await).then_some(())
        })
        .await;
    let close = link::tell(address, OPERATOR, &["SET GLOBAL read_only = 1"]);
    let is_killed =
        dialect == Dialect::MariaDb && link::within(CLOSED_WITHIN, close).await.is_err();
    if is_killed {
        deployment.kill(primary);
    } else {
        deployment.stores[&primary]
            .terminate()
            .expect("told to stop");
    }
    // A replica that attaches while MySQL stops is a known gap: see "The stop command" in
    // docs/reference/mysql.md.
    eventually("the port is closed", || async {
        tokio::net::TcpStream::connect(address).await.err()
    })
    .await;
    for replica in replicas {
        deployment.thaw(replica);
    }
    let (successor, _) = deployment.serves_after(epoch).await;
    let there = "SELECT number FROM app.writes WHERE writer = 'waits'";
    let there: Vec<u64> = link::ask(deployment.address(successor), OPERATOR, there)
        .await
        .expect("answers");
    let mut confirmed = Vec::new();
    while let Some(ended) = waiting.join_next().await {
        let (number, message) = ended.expect("asked");
        confirmed.extend(message.is_ok().then_some(number));
    }
    confirmed.retain(|number| !there.contains(number));
    assert_eq!(
        confirmed, [0u64; 0],
        "clients were told that these are committed"
    );
    deployment
        .until("the stopped server is gone", || async {
            (is_killed || deployment.stores[&primary].check().is_err()).then_some(())
        })
        .await;
    deployment.start_store(primary);
    deployment.whole().await;
    deployment.all_alike().await;
    deployment.stop().await;
}

/// MySQL waits for one replica more than needed while too few are attached.
async fn is_guarded(deployment: &Deployment, dialect: Dialect, primary: u64) -> bool {
    if dialect == Dialect::MariaDb {
        return true;
    }
    let count = "SHOW GLOBAL VARIABLES LIKE 'rpl_semi_sync_source_wait_for_replica_count'";
    let count = link::shown(deployment.address(primary), OPERATOR, count).await;
    count.is_ok_and(|count| count == "2")
}

/// A possible deadlock: the copies wait for the commits, and the commits wait for the replicas
/// being copied.
pub async fn two_replicas_are_copied_from_a_primary_whose_commits_wait_for_them(dialect: Dialect) {
    let mut deployment = Deployment::of_store(dialect).await;
    let load = deployment.busy().await;
    let (primary, _) = deployment.primary().await;
    let replicas = [primary % 3 + 1, (primary + 1) % 3 + 1];
    for replica in replicas {
        deployment.kill(replica);
    }
    deployment.waits_for_replicas(primary).await;
    for replica in replicas {
        deployment.stores[&replica]
            .empty()
            .expect("an empty server");
        deployment.start_store(replica);
    }
    tokio::time::timeout(Duration::from_secs(60), deployment.whole())
        .await
        .expect("both are copied");
    load.acknowledged(200).await;
    deployment.finish(load).await;
}

async fn the_successor_fences_a_primary_whose_agent_is_gone(dialect: Dialect) {
    let mut deployment = Deployment::of(Plan::on(dialect).production_timing()).await;
    deployment
        .decide_by(|automation| automation.agent_grace = tenure_core::values::Millis(2_000))
        .await;
    let (primary, epoch) = deployment.primary().await;
    let (address, load) = (deployment.address(primary), deployment.busy().await);
    let connected =
        tokio::spawn(async move { link::tell(address, WRITER, &["DO SLEEP(600)"]).await });
    deployment.drop_agent(primary);
    let (_, next) = deployment.serves_after(epoch).await;
    let is_fenced = async || {
        (!deployment.stores[&primary].truth().await.takes_writes && connected.is_finished())
            .then_some(())
    };
    eventually("a fence, and the end of a client", is_fenced).await;
    deployment.start_agent(primary).await;
    deployment.rejoined(&deployment.receipt(next).await).await;
    deployment.finish(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn the_successor_fences_mariadb() {
    the_successor_fences_a_primary_whose_agent_is_gone(Dialect::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn the_successor_fences_mysql() {
    the_successor_fences_a_primary_whose_agent_is_gone(Dialect::MySql).await;
}
