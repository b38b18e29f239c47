//! Ends all processes of the server, and proves that by other means than those that ended them.
//!
//! Signals come first, because they need no connection. If the helper fails or hangs, the server is
//! told to stop itself. It may then stay down, which is better than a second primary.

use std::pin::pin;
use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::{StoreError, WriteAccess};
use tokio::time::{Instant, timeout};

use crate::connection::{Connector, Error, Session};
use crate::host::{Answer, ExitProof, GONE_WITHIN, Host, Task};
use crate::memory::Stopped;
use crate::sql;

/// How long the signals may take, beyond an orderly shutdown, before the other way is tried too.
const SIGNALLED_WITHIN: Duration = Duration::from_millis(500);

pub(super) async fn stop(
    host: &Host,
    connector: &Connector,
    exit: &ExitProof,
    orderly: Option<Duration>,
    access: &WriteAccess,
) -> Result<Stopped, StoreError> {
    let mut signalling = pin!(by_signals(host, exit, orderly, access));
    let in_time = orderly.unwrap_or_default() + SIGNALLED_WITHIN;
    let asking = by_statement(connector, exit, access);
    let (signalled, asked) = match timeout(in_time, &mut signalling).await {
        Ok(Ok(stopped)) => return Ok(stopped),
        Ok(Err(why)) => (why, asking.await),
        // A task that is still under way could stop the server again after its next start.
        Err(_) => match tokio::join!(signalling, asking) {
            (Ok(stopped), _) => return Ok(stopped),
            (Err(why), asked) => (why, asked),
        },
    };
    match asked {
        Ok(()) => {
            tracing::warn!(why = %signalled, "the agent could not end the server's processes, so it has made the server stop itself");
            Ok(Stopped::default())
        }
        Err(why) => Err(StoreError::Stalled {
            what: format!(
                "the server could not be stopped ({signalled}), nor made to stop itself ({why})"
            ),
        }),
    }
}

async fn by_signals(
    host: &Host,
    exit: &ExitProof,
    orderly: Option<Duration>,
    access: &WriteAccess,
) -> Result<Stopped, StoreError> {
    match host.ask(Task::Stop(orderly), access).await? {
        Answer::Stopped(stopped) if exit.is_gone_soon().await => Ok(stopped),
        Answer::Stopped(_) | Answer::Done | Answer::LeftStopped | Answer::Stuck => Err(StoreError::Stalled {
            what: "a process of the server still runs, but was not found in its data directory. Check that this \
                   directory has the user and the group of the server"
                .to_owned(),
        }),
    }
}

async fn by_statement(
    connector: &Connector,
    exit: &ExitProof,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let sending = async {
        let connection = connector.open(Session::Other).await?;
        // The shutdown must not depend on this, which fails on a full disk.
        let _usually_there = connection.change(&sql::start_fenced(), access).await;
        connection.change(&sql::stop_at_once(), access).await
    };
    match sending.await {
        // The shutdown ends this session too, and an earlier one has closed the port.
        Ok(())
        | Err(
            Error::Connection(ConnectionError::Unreachable(_) | ConnectionError::Refused)
            | Error::NotOpen(_),
        ) => {}
        Err(why) => return Err(why.about(&connector.endpoint, "stopping the server")),
    }
    let until = Instant::now() + GONE_WITHIN;
    while !exit.is_gone_soon().await {
        if Instant::now() >= until {
            let what = "one of its processes still runs".to_owned();
            return Err(StoreError::Stalled { what });
        }
    }
    Ok(())
}
