//! The writer: an application that knows nothing of Tenure, and connects to the proxy.
//!
//! It counts up one key. With Redis the proxy is durable, so the writer sends no `WAIT`. Each write
//! replaces the one before, and stores replicate in order. So a primary that has the last
//! acknowledged write has lost none.

use crate::line::{Answer, StoreConnection};
use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    time::{Duration, Instant},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::sleep,
};

/// The key with the number of the last write.
pub const KEY: &str = "writes";

/// The pause after each write, and after each error.
const PAUSE: Duration = Duration::from_millis(1);
/// Timeout of an answer. The proxy holds a connection for 5 s while there is no primary.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The writer lost its connection, and a write on a new one is acknowledged.
#[derive(Debug, Clone, Copy)]
pub struct WriteGap {
    /// The time between the two acknowledged writes.
    pub lasted: Duration,
    /// The number of the last write that was acknowledged before the gap.
    pub acknowledged: u64,
    /// The lowest number that the writer read back during the gap, before it wrote again.
    pub found: u64,
}

/// The running writer. It stops when this is dropped.
pub struct Writer {
    /// How many writes are acknowledged.
    pub acknowledged: watch::Receiver<u64>,
    /// Every gap, when it has ended.
    pub gaps: mpsc::Receiver<WriteGap>,
    _task: JoinSet<()>,
}

impl Writer {
    /// With `waits`, a write counts only once `WAIT` says that a replica has it.
    pub fn start(proxy: SocketAddr, waits: bool) -> Self {
        let (count, acknowledged) = watch::channel(0);
        let (ended, gaps) = mpsc::channel(64);
        let mut writing = Writing {
            count,
            ended,
            last: None,
            found: None,
        };
        let mut _task = JoinSet::new();
        _task.spawn(async move {
            loop {
                // Every error has the same remedy: the proxy leads a new connection to the primary.
                let Err(_broken) = writing.connection(proxy, waits).await;
                sleep(PAUSE).await;
            }
        });
        Self {
            acknowledged,
            gaps,
            _task,
        }
    }
}

struct Writing {
    count: watch::Sender<u64>,
    ended: mpsc::Sender<WriteGap>,
    /// When the last write was acknowledged.
    last: Option<Instant>,
    /// The lowest number read since then. A later read could see an unacknowledged write that hides
    /// a loss.
    found: Option<u64>,
}

impl Writing {
    async fn connection(&mut self, proxy: SocketAddr, waits: bool) -> io::Result<Infallible> {
        let mut line = StoreConnection::connect(&proxy.to_string()).await?;
        let Answer::Value(value) = line.ask(&format!("GET {KEY}"), ANSWER_WITHIN).await? else {
            return Err(io::Error::other("the store refuses to read"));
        };
        let found = value.and_then(|value| value.parse().ok()).unwrap_or(0);
        self.found = Some(self.found.map_or(found, |before| before.min(found)));
        loop {
            let acknowledged = *self.count.borrow();
            let write = format!("SET {KEY} {}", acknowledged + 1);
            let commands = [&write, "WAIT 1 1000"];
            line.send(&commands[..=usize::from(waits)]).await?;
            let is_written = matches!(line.answer(ANSWER_WITHIN).await?, Answer::Done(_));
            let is_replicated =
                !waits || matches!(line.answer(ANSWER_WITHIN).await?, Answer::Number(1..));
            if !(is_written && is_replicated) {
                return Err(io::Error::other("the write is not acknowledged"));
            }
            let before = self.last.replace(Instant::now());
            if let Some((before, found)) = before.zip(self.found.take()) {
                let gap = WriteGap {
                    lasted: before.elapsed(),
                    acknowledged,
                    found,
                };
                self.ended.send(gap).await.map_err(io::Error::other)?;
            }
            self.count.send_replace(acknowledged + 1);
            sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_loss_is_seen_even_if_an_unacknowledged_write_covers_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut writer = Writer::start(listener.local_addr().unwrap(), true);
        let connections: [&[&str]; 3] = [
            &["$-1", "+OK", ":1", "+OK", ":2"],
            &["$1\r\n1", "+OK", ":0"],
            &["$1\r\n3", "+OK", ":1"],
        ];
        for answers in connections {
            let mut store = StoreConnection::from(listener.accept().await.unwrap().0);
            for answer in answers {
                store.line().await.unwrap();
                store.send(&[answer]).await.unwrap();
            }
            // Waits for the writer's next step, so that the close discards no answer.
            let _next = store.line().await;
        }
        let gap = writer.gaps.recv().await.unwrap();
        assert_eq!((gap.acknowledged, gap.found), (2, 1));
    }
}
