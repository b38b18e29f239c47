//! A pool of connections runs short transactions while the primary is moved.
#![allow(
    clippy::print_stdout,
    reason = "the manual's figures come from this output"
)]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use testkit::deployment::config::proxy;
use testkit::failover::network::Host;
use testkit::failover::writer::Protocol as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::deployment::{Deployment, Kind, rounds};

const POOL: u64 = 20;
/// The node of the application, which has a proxy and no store.
pub const APP: u64 = 4;

/// How an application reaches an SQL database.
pub trait Way: Clone + Send + Sync + 'static {
    type Session: Send;
    /// The writers' table.
    const TABLE: &str;

    fn open(&self) -> impl Future<Output = Result<Self::Session, String>> + Send;

    fn run(
        session: &mut Self::Session,
        statement: &str,
    ) -> impl Future<Output = Result<(), String>> + Send;
}

/// What the clients of a pool have seen.
#[derive(Debug, Default, Clone)]
pub struct Seen {
    pub committed: Vec<u64>,
    /// The errors between two transactions, after which a client has connected again.
    pub between: Vec<String>,
    /// The errors in a transaction, and at its `COMMIT`.
    pub broken: Vec<String>,
    pub longest: Duration,
}

pub struct Pool {
    seen: Arc<Mutex<Seen>>,
    clients: JoinSet<()>,
}

/// Ends with the connection.
async fn transact<W: Way>(
    way: &W,
    numbers: &mut impl Iterator<Item = u64>,
    seen: &Mutex<Seen>,
) -> Result<(), String> {
    let mut session = way.open().await?;
    for number in numbers {
        let began = Instant::now();
        W::run(&mut session, "BEGIN").await?;
        let insert = |writer| {
            format!(
                "INSERT INTO {} (writer, number) VALUES ('{writer}', {number})",
                W::TABLE
            )
        };
        for statement in [insert("first"), insert("second"), "COMMIT".to_owned()] {
            sleep(Duration::from_millis(number % 3)).await;
            if let Err(why) = W::run(&mut session, &statement).await {
                seen.lock().broken.push(format!("{statement}: {why}"));
                return Ok(());
            }
        }
        {
            let mut seen = seen.lock();
            seen.committed.push(number);
            seen.longest = seen.longest.max(began.elapsed());
        }
        sleep(Duration::from_millis(number * 7 % 90)).await;
    }
    Ok(())
}

impl Pool {
    pub fn start(way: &impl Way) -> Self {
        let (seen, mut clients) = (Arc::new(Mutex::new(Seen::default())), JoinSet::new());
        for client in 0..POOL {
            let (way, seen) = (way.clone(), seen.clone());
            clients.spawn(async move {
                let mut numbers = (0..).map(move |count| count * (POOL + 1) + client);
                loop {
                    if let Err(why) = transact(&way, &mut numbers, &seen).await {
                        seen.lock().between.push(why);
                    }
                    sleep(Duration::from_millis(10)).await;
                }
            });
        }
        Self { seen, clients }
    }

    pub async fn commits<S: Kind>(&self, deployment: &Deployment<S>, count: usize) {
        let wanted = self.seen.lock().committed.len() + count;
        let has_enough = async || (self.seen.lock().committed.len() >= wanted).then_some(());
        deployment.until("commits of the pool", has_enough).await;
    }

    pub async fn stop(mut self) -> Seen {
        self.clients.shutdown().await;
        self.seen.lock().clone()
    }
}

impl<S: Kind> Deployment<S> {
    /// Starts a proxy to the primary on the application's node.
    pub async fn application_proxy(&mut self, settings: &str) -> SocketAddr {
        let listen = Host::LOOPBACK.free_address().expect("a port");
        self.launch_agent(APP, &(proxy(listen, S::SERVICE, "primary") + settings))
            .await;
        listen
    }

    /// Moves the primary under a pool, and checks that no transaction was broken off or lost.
    pub async fn moves_between_transactions(&mut self, way: &impl Way) -> Seen {
        let (pool, mut longest) = (Pool::start(way), Duration::ZERO);
        let (mut moved, mut cancelled) = (0, 0);
        while moved < rounds(3) {
            pool.commits(self, 200).await;
            self.settled().await;
            let began = Instant::now();
            match self.switchover(None).await {
                Ok(_) => (moved, longest) = (moved + 1, longest.max(began.elapsed())),
                // A switchover that runs out of time must break nothing either.
                Err(why) => {
                    cancelled += 1;
                    assert!(
                        why.to_string().contains("was cancelled") && cancelled <= rounds(3),
                        "{why}"
                    );
                }
            }
            self.whole().await;
        }
        pool.commits(self, 200).await;
        let seen = pool.stop().await;
        println!(
            "{moved} moves, {cancelled} cancelled, {} commits, {} reconnects; the longest transaction took {:?}, and the longest switchover {longest:?}",
            seen.committed.len(),
            seen.between.len(),
            seen.longest
        );
        assert_eq!(seen.broken, [""; 0]);
        let (primary, _) = self.primary().await;
        let lost = S::Protocol::missing(self.address(primary), "second", &seen.committed).await;
        assert_eq!(lost.expect("read back"), BTreeSet::new());
        seen
    }
}
