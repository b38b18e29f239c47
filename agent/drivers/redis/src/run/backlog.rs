//! Gives a backlog to an instance that has started as a replica, before it is promoted.
//!
//! Such an instance has its replication id and offset from its snapshot, but creates a backlog only
//! once a primary has accepted them. As a primary without one it would answer each replica with a
//! full resync, even if both have the same data. So the agent plays the primary for one handshake,
//! and sends no data.

use std::io;
use std::time::Duration;

use tenure_client::store::{StoreError, WriteAccess};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::commands;
use crate::connection::connections::Connections;

const HANDSHAKE_WITHIN: Duration = Duration::from_secs(1);
const HANDSHAKE_BYTES_MAX: u64 = 16 * 1024;
const TLS_HANDSHAKE: u8 = 0x16;

/// Leaves the instance detached. A handshake that fails only costs the replicas a copy, so it is no
/// error.
pub(super) async fn create(
    connections: &mut Connections,
    run: &str,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let Some(listener) = listen(connections).await else {
        return Ok(());
    };
    let at = listener.local_addr()?;
    let attach = commands::replicate_from(&at.ip().to_string(), at.port());
    connections.execute_in_run(run, &attach, access).await?;
    let link = timeout(HANDSHAKE_WITHIN, accept(&listener)).await;
    if let Err(why) = link.unwrap_or_else(|late| Err(late.into())) {
        tracing::info!(%why, "Redis has no backlog, so its replicas will copy all data");
    }
    let detached = connections
        .execute_in_run(run, &commands::detach(), access)
        .await?;
    Ok(detached.all_done()?)
}

/// Listens at the address from which the agent reaches Redis.
async fn listen(connections: &Connections) -> Option<TcpListener> {
    let own = connections.connector.tcp().await.ok()?.local_addr().ok()?;
    TcpListener::bind((own.ip(), 0)).await.ok()
}

/// Agrees to each command, until Redis has taken the answer to its `PSYNC`.
async fn accept(listener: &TcpListener) -> io::Result<()> {
    let (mut link, _): (TcpStream, _) = listener.accept().await?;
    link.set_nodelay(true)?;
    let mut first = [0];
    link.peek(&mut first).await?;
    if first == [TLS_HANDSHAKE] {
        return Err(io::Error::other("it replicates over TLS"));
    }
    let (reader, mut writer) = link.split();
    let mut lines = BufReader::new(reader.take(HANDSHAKE_BYTES_MAX)).lines();
    while let Some(word) = lines.next_line().await? {
        match word.as_str() {
            "PING" | "AUTH" | "REPLCONF" => writer.write_all(b"+OK\r\n").await?,
            "PSYNC" => break,
            _ => {}
        }
    }
    writer.write_all(b"+CONTINUE\r\n").await?;
    // Redis closes its side once it has read that far.
    writer.shutdown().await?;
    while lines.next_line().await?.is_some() {}
    Ok(())
}
