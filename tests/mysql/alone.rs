//! A primary without replicas: its commits wait, and no client may be told that they succeeded.

use std::time::Duration;

use testkit::mariadb::config::{OPERATOR, WRITER};
use testkit::mariadb::dialect::Dialect;
use testkit::mariadb::link;
use tokio::task::JoinSet;

use super::site::{Site, eventually};

const WAITING: u64 = 10;

impl Site {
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

/// A graceful stop, as by `systemctl stop`. By itself, MySQL would report success for all waiting
/// commits.
pub async fn a_primary_stopped_while_its_replicas_are_away_confirms_nothing(dialect: Dialect) {
    let mut site = Site::of_store(dialect).await;
    let (primary, epoch) = site.primary().await;
    let replicas = [primary % 3 + 1, (primary + 1) % 3 + 1];
    for replica in replicas {
        site.freeze(replica);
    }
    // Otherwise the replicas would later read the write from their socket buffers.
    site.end_dumps(primary).await;
    let address = site.address(primary);
    let mut waiting = JoinSet::new();
    for number in 0..WAITING {
        let write = format!("INSERT INTO app.writes (writer, number) VALUES ('waits', {number})");
        waiting.spawn(async move { (number, link::tell(address, WRITER, &[&write]).await) });
    }
    site.waits_for_replicas(primary).await;
    site.until("its agent has seen that no replica is attached", || async {
        let clients = format!("SHOW GLOBAL STATUS LIKE '{}'", dialect.semi_sync("clients"));
        let clients = link::shown(address, OPERATOR, &clients).await.ok()?;
        (clients == "0" && is_guarded(&site, dialect, primary).await).then_some(())
    })
    .await;
    site.stores[&primary].terminate().expect("told to stop");
    // A replica that attaches while MySQL stops is a known gap: see "Stopping MySQL" in docs/mysql.md.
    eventually("the port is closed", || async {
        tokio::net::TcpStream::connect(address).await.err()
    })
    .await;
    for replica in replicas {
        site.thaw(replica);
    }
    let (successor, _) = site.serves_after(epoch).await;
    let there = "SELECT number FROM app.writes WHERE writer = 'waits'";
    let there: Vec<u64> = link::ask(site.address(successor), OPERATOR, there)
        .await
        .expect("answers");
    let mut confirmed = Vec::new();
    while let Some(ended) = waiting.join_next().await {
        let (number, told) = ended.expect("asked");
        confirmed.extend(told.is_ok().then_some(number));
    }
    confirmed.retain(|number| !there.contains(number));
    assert_eq!(
        confirmed, [0u64; 0],
        "clients were told that these are committed"
    );
    site.until("the stopped server is gone", || async {
        site.stores[&primary].check().is_err().then_some(())
    })
    .await;
    site.start_store(primary);
    site.whole().await;
    site.all_alike().await;
    site.stop().await;
}

/// MySQL waits for one replica more than needed while too few are attached.
async fn is_guarded(site: &Site, dialect: Dialect, primary: u64) -> bool {
    if dialect == Dialect::MariaDb {
        return true;
    }
    let count = "SHOW GLOBAL VARIABLES LIKE 'rpl_semi_sync_source_wait_for_replica_count'";
    let count = link::shown(site.address(primary), OPERATOR, count).await;
    count.is_ok_and(|count| count == "2")
}

/// A possible deadlock: the copies wait for the commits, and the commits wait for the replicas
/// being copied.
pub async fn two_replicas_are_copied_from_a_primary_whose_commits_wait_for_them(dialect: Dialect) {
    let mut site = Site::of_store(dialect).await;
    let load = site.load().await;
    load.acknowledged(300).await;
    let (primary, _) = site.primary().await;
    let replicas = [primary % 3 + 1, (primary + 1) % 3 + 1];
    // Otherwise an empty server could replay the whole binary log, and would need no copy.
    site.purge(primary).await;
    for replica in replicas {
        site.kill(replica);
    }
    site.waits_for_replicas(primary).await;
    for replica in replicas {
        site.stores[&replica].empty().expect("an empty server");
        site.start_store(replica);
    }
    tokio::time::timeout(Duration::from_secs(60), site.whole())
        .await
        .expect("both are copied");
    load.acknowledged(200).await;
    site.nothing_lost(load).await;
    site.all_alike().await;
    site.stop().await;
}
