//! Users of the store. Writers record their acknowledged writes, and readers must never get older
//! data.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use testkit::deployment::storage_nodes::{Application, Deployment, FILES};
use tokio::task::JoinSet;

/// How long a user retries across nodes before that counts as an error. Longer than a node's own
/// retries.
const TRIES_FOR: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(20);
/// The pause between two requests of one user, which leaves CPU time for the cluster.
const THINKS: Duration = Duration::from_millis(10);

/// What is known of an item's writes.
#[derive(Debug, Clone, Copy, Default)]
struct Written {
    /// The last acknowledged write, or 0.
    acknowledged: u64,
    /// The last started write.
    begun: u64,
}

/// What all users share.
#[derive(Debug, Default)]
struct Ground {
    application: Application,
    items: Mutex<BTreeMap<String, Written>>,
    nodes: Mutex<Vec<SocketAddr>>,
    wrong: Mutex<Vec<String>>,
    ended: AtomicBool,
    reads: AtomicU64,
    writes: AtomicU64,
    turn: AtomicU64,
}

/// Running users.
pub struct Traffic {
    ground: Arc<Ground>,
    users: JoinSet<()>,
}

/// Unique data for one write of an item, with a varying length.
fn data(item: &str, number: u64) -> Vec<u8> {
    let mut data = format!("{item} {number}\n").into_bytes();
    let length = 200 + usize::try_from(number * 37 % 3_000).expect("small");
    data.extend(tenure_dice::Dice::new(number).bytes(length));
    data
}

/// The number of the write that produced these data, if any.
fn number(item: &str, found: &[u8]) -> Option<u64> {
    let line = found.split(|byte| *byte == b'\n').next()?;
    let text = std::str::from_utf8(line).ok()?;
    let number = text.strip_prefix(item)?.trim().parse().ok()?;
    (data(item, number) == found).then_some(number)
}

impl Ground {
    fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Relaxed)
    }

    fn complain(&self, what: String) {
        self.wrong.lock().push(what);
    }

    /// Picks a different node each time.
    fn node(&self) -> SocketAddr {
        let nodes = self.nodes.lock();
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let at = usize::try_from(turn).unwrap_or(0) % nodes.len();
        nodes[at]
    }

    async fn write(&self, item: &str) {
        let number = {
            let mut items = self.items.lock();
            let written = items.entry(item.to_owned()).or_default();
            written.begun += 1;
            written.begun
        };
        let began = Instant::now();
        loop {
            match self
                .application
                .http(self.node(), "PUT", item, &data(item, number))
                .await
            {
                Ok((200, _)) => break,
                why if began.elapsed() > TRIES_FOR => {
                    return self.complain(format!("{item} cannot be written: {why:?}"));
                }
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
        self.writes.fetch_add(1, Ordering::Relaxed);
        if let Some(written) = self.items.lock().get_mut(item) {
            written.acknowledged = number;
        }
    }

    async fn read(&self, item: &str) {
        let least = self.items.lock().get(item).copied().unwrap_or_default();
        let began = Instant::now();
        let found = loop {
            match self.application.http(self.node(), "GET", item, b"").await {
                Ok((200, found)) => break Ok(found),
                // A running node finds a copy by itself. Retry elsewhere only if the node was
                // killed.
                Ok((status, why)) => {
                    break Err(format!("{status} {}", String::from_utf8_lossy(&why)));
                }
                Err(why) if began.elapsed() > TRIES_FOR => break Err(why),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        };
        self.reads.fetch_add(1, Ordering::Relaxed);
        let most = self.items.lock().get(item).copied().unwrap_or_default();
        match found.map(|found| number(item, &found)) {
            Ok(Some(number)) if (least.acknowledged..=most.begun).contains(&number) => {}
            Ok(Some(number)) => self.complain(format!(
                "{item}: write {number} was read, {} was acknowledged before",
                least.acknowledged
            )),
            Ok(None) => self.complain(format!("{item}: these data were never written")),
            Err(why) => self.complain(format!("{item} cannot be read: {why}")),
        }
    }
}

impl Traffic {
    /// Writes `items` items once, then starts continuous writers and readers.
    pub async fn start(deployment: &Deployment, items: usize) -> Self {
        let ground = Arc::new(Ground {
            application: deployment.application.clone(),
            nodes: Mutex::new(deployment.ports(FILES)),
            ..Ground::default()
        });
        let names: Vec<String> = (0..items).map(|at| format!("box-{at}/item")).collect();
        let mut first = JoinSet::new();
        for part in names.chunks(items.div_ceil(8).max(1)) {
            let (ground, part) = (ground.clone(), part.to_vec());
            first.spawn(async move {
                for item in part {
                    ground.write(&item).await;
                }
            });
        }
        while let Some(done) = first.join_next().await {
            done.expect("no user dies");
        }
        let mut users = JoinSet::new();
        // Each item has one writer, so its final contents are known.
        for part in names.chunks(items.div_ceil(2).max(1)) {
            let (ground, part) = (ground.clone(), part.to_vec());
            users.spawn(async move {
                for item in part.iter().cycle() {
                    if ground.has_ended() {
                        return;
                    }
                    ground.write(item).await;
                    tokio::time::sleep(THINKS).await;
                }
            });
        }
        for reader in 0..2 {
            let (ground, names) = (ground.clone(), names.clone());
            users.spawn(async move {
                for at in 0.. {
                    if ground.has_ended() {
                        return;
                    }
                    let at = (at * 7_919 + reader * 31) % names.len();
                    ground.read(&names[at]).await;
                    tokio::time::sleep(THINKS).await;
                }
            });
        }
        Self { ground, users }
    }

    /// Sends the users to these running nodes from now on.
    pub fn speak_with(&self, nodes: Vec<SocketAddr>) {
        *self.ground.nodes.lock() = nodes;
    }

    /// How many reads and writes there were so far.
    pub fn so_far(&self) -> (u64, u64) {
        let count = |of: &AtomicU64| of.load(Ordering::Relaxed);
        (count(&self.ground.reads), count(&self.ground.writes))
    }

    /// Checks that no user has seen an error so far.
    pub fn check(&self) {
        let wrong = self.ground.wrong.lock();
        assert!(wrong.is_empty(), "\n  {}\n", wrong.join("\n  "));
    }

    /// Waits for `more` further reads and writes.
    pub async fn goes_on(&self, more: u64) {
        let (reads, writes) = self.so_far();
        let deadline = Instant::now() + TRIES_FOR * 2;
        loop {
            self.check();
            let now = self.so_far();
            if now.0 >= reads + more && now.1 >= writes + more {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "the users make no progress: {now:?}"
            );
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Stops the users. Returns the last acknowledged write of each item.
    pub async fn stop(mut self) -> Vec<(String, u64)> {
        self.ground.ended.store(true, Ordering::Relaxed);
        while let Some(done) = self.users.join_next().await {
            done.expect("no user dies");
        }
        self.check();
        let items = self.ground.items.lock();
        let acknowledged = items
            .iter()
            .map(|(item, written)| (item.clone(), written.acknowledged));
        acknowledged.collect()
    }
}

/// Whether an item's data are those of a write.
pub fn is_write(item: &str, number: u64, found: &[u8]) -> bool {
    data(item, number) == found
}
