//! Looks for a false alarm of the comparison.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tenure_benches::mariadb::sysbench;
use tenure_client::Client;
use tenure_core::values::{Note, ServiceName};
use testkit::Error;
use testkit::deployment::operator;
use testkit::deployment::processes::Deployment;
use testkit::mariadb::server::Mariadb;
use testkit::store::Store as _;
use tokio::time::sleep;

use crate::{catch_up, tell, verify};

const CHANGES: [&str; 4] = [
    "ALTER TABLE sbtest1 ADD COLUMN extra INT DEFAULT 7",
    "CREATE OR REPLACE TABLE part AS SELECT id, k FROM sbtest1 WHERE id < 1000",
    "CREATE OR REPLACE PROCEDURE job() DO 1; CREATE INDEX by_k ON part (k)",
    "ALTER TABLE sbtest1 DROP COLUMN extra",
];
/// On a replica, this keeps the applier waiting.
const LAG: &str = "LOCK TABLES sbtest1 READ; DO SLEEP(6)";

/// Returns once an agent reports a difference.
async fn alarm(client: Client, service: ServiceName) -> Error {
    loop {
        let resolved = operator::resolve(&client, &service).await;
        let mut instances = resolved.iter().flat_map(|resolved| &resolved.instances);
        if let Some(what) = instances.find_map(|instance| instance.report.facts.difference()) {
            return Error::Refused(format!("a false alarm: {what}"));
        }
        sleep(Duration::from_millis(200)).await;
    }
}

async fn disturb(primary: SocketAddr, replica: SocketAddr) -> Result<(), Error> {
    for change in CHANGES {
        sleep(Duration::from_secs(3)).await;
        tell(primary, change).await?;
    }
    tell(replica, LAG).await
}

/// Each round has load, schema changes and lag, then a full comparison and a switchover.
async fn rounds(
    deployment: &mut Deployment<Mariadb>,
    rows: u64,
    lasting: Duration,
) -> Result<u32, Error> {
    // A prepared statement fails once its table has changed.
    let load = [
        "oltp_read_write",
        "--threads=4",
        "--time=30",
        "--db-ps-mode=disable",
        "--mysql-ignore-errors=1213,1205,1412",
        "run",
    ];
    let (began, service, mut count) = (Instant::now(), deployment.service(), 0);
    while began.elapsed() < lasting {
        let node = deployment.replicating().await?;
        let primary = deployment.store(node).address();
        let mut all = deployment.nodes.iter().map(|node| node.stores[0].address());
        let replica = all.find(|address| *address != primary).unwrap_or(primary);
        tokio::try_join!(sysbench(primary, rows, &load), disturb(primary, replica))?;
        catch_up(deployment, primary).await?;
        verify(deployment).await?;
        let moved = deployment
            .client
            .admin()
            .switchover(&service, None, Note::default())
            .await;
        moved.map_err(Error::failed("a switchover"))?;
        count += 1;
    }
    Ok(count)
}

pub async fn run(
    deployment: &mut Deployment<Mariadb>,
    rows: u64,
    lasting: Duration,
) -> Result<(), Error> {
    let alarm = alarm(deployment.client.clone(), deployment.service());
    let count = tokio::select! {
        count = rounds(deployment, rows, lasting) => count?,
        alarm = alarm => return Err(alarm),
    };
    let _closed = writeln!(std::io::stdout(), "no false alarm in {count} rounds");
    Ok(())
}
