//! Clients that know nothing of Tenure or of `WAIT`. Each round has its own register, counter,
//! queue and lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use redis::{Commands as _, Connection};
use testkit::failover::network::Host;

use super::oracle::{Call, End, Request};
use super::{Way, sentinel};
use crate::namespaces::trial::{NODES, WAIT};

/// Each node has its own loopback.
pub const PROXY: &str = "127.0.0.1:6379";
const PER_NODE: usize = 2;
const PACE: Duration = Duration::from_millis(3);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Three turns through the requests, for each client of a node.
const ENOUGH: u64 = 3 * PER_NODE as u64;

const READ: &str = "local r = redis.call('HMGET', KEYS[1], 'version', 'value') return {tonumber(r[1]) or 0, tonumber(r[2]) or 0}";
const SWAP: &str = "local v = tonumber(redis.call('HGET', KEYS[1], 'version')) or 0
    if v ~= tonumber(ARGV[1]) then return {0, v} end
    redis.call('HSET', KEYS[1], 'version', v + 1, 'value', ARGV[2]) return {1, v + 1}";
const UNLOCK: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end return 0";

struct Shared {
    way: Way,
    began: Instant,
    round: AtomicU64,
    /// The source of values that never repeat.
    values: AtomicU64,
    /// The number of answered increments, by node. Reads do not count, because a fenced store
    /// answers them too.
    answers: [AtomicU64; NODES],
    is_over: AtomicBool,
}

pub struct Clients(Arc<Shared>, Vec<JoinHandle<Vec<(u64, Call)>>>);

impl Clients {
    pub fn start(hosts: &[Host], way: Way) -> Self {
        let shared = Arc::new(Shared {
            way,
            began: Instant::now(),
            round: 0.into(),
            values: 1.into(),
            answers: Default::default(),
            is_over: false.into(),
        });
        let start = |at: usize| {
            let (shared, node) = (shared.clone(), at % NODES);
            let host = hosts[node].clone();
            std::thread::spawn(move || {
                host.enter().expect("the node's namespace");
                let (connection, calls) = (None, Vec::new());
                Client {
                    shared,
                    node,
                    connection,
                    calls,
                }
                .work()
            })
        };
        let threads = (0..NODES * PER_NODE).map(start).collect();
        Self(shared, threads)
    }

    pub async fn begin(&self, round: u64) {
        self.0.round.store(round, SeqCst);
        self.all_answered().await;
    }

    pub async fn all_answered(&self) {
        for node in 0..NODES {
            self.answered(node).await;
        }
    }

    /// Waits until the clients of a node have got answers to some more writes.
    pub async fn answered(&self, node: usize) {
        let count = || self.0.answers[node].load(SeqCst);
        let enough = count() + ENOUGH;
        let what = format!("answers on node {node}");
        WAIT.eventually(&what, async || (count() >= enough).then_some(()))
            .await;
    }

    /// All calls, by round.
    pub fn stop(mut self) -> BTreeMap<u64, Vec<Call>> {
        self.0.is_over.store(true, SeqCst);
        let mut history = BTreeMap::<_, Vec<_>>::new();
        for (round, call) in self
            .1
            .drain(..)
            .flat_map(|thread| thread.join().expect("a client"))
        {
            history.entry(round).or_default().push(call);
        }
        history
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.0.is_over.store(true, SeqCst);
    }
}

/// What the store has of a round.
pub fn end_of(store: &mut Connection, round: u64) -> End {
    let read = |request, store: &mut Connection| ask(store, round, request).expect("an answer");
    End {
        register: read(Request::Read, store),
        counter: read(Request::Count, store)[0],
        queue: store
            .lrange(format!("queue-{round}"), 0, -1)
            .expect("a list"),
    }
}

/// An empty answer is a zero.
fn ask(store: &mut Connection, round: u64, request: Request) -> Option<[u64; 2]> {
    let [register, counter, queue, lock] =
        ["register", "counter", "queue", "lock"].map(|name| format!("{name}-{round}"));
    let script = |text, key| redis::cmd("EVAL").arg(text).arg(1).arg(key).clone();
    let number: Option<u64> = match request {
        Request::Read => return script(READ, register).query(store).ok(),
        Request::Swap { expected, value } => {
            return script(SWAP, register)
                .arg(expected)
                .arg(value)
                .query(store)
                .ok();
        }
        Request::Increment => store.incr(counter, 1),
        Request::Count => store.get(counter),
        Request::Push(value) => store.rpush(queue, value),
        Request::Pop => store.lpop(queue, None),
        Request::Lock(token) => store.set_nx(lock, token),
        Request::Unlock(token) => script(UNLOCK, lock).arg(token).query(store),
    }
    .ok()?;
    Some([number.unwrap_or(0), 0])
}

struct Client {
    shared: Arc<Shared>,
    node: usize,
    connection: Option<Connection>,
    calls: Vec<(u64, Call)>,
}

impl Client {
    fn work(mut self) -> Vec<(u64, Call)> {
        while !self.shared.is_over.load(SeqCst) {
            let (round, value) = (
                self.shared.round.load(SeqCst),
                self.shared.values.fetch_add(1, SeqCst),
            );
            let holds = self
                .call(round, Request::Lock(value))
                .is_none_or(|answer| answer[0] == 1);
            if let Some([expected, _]) = self.call(round, Request::Read) {
                self.call(round, Request::Swap { expected, value });
            }
            for request in [
                Request::Increment,
                Request::Count,
                Request::Push(value),
                Request::Pop,
            ] {
                self.call(round, request);
            }
            while holds
                && self.call(round, Request::Unlock(value)).is_none()
                && !self.shared.is_over.load(SeqCst)
            {}
        }
        self.calls
    }

    /// An error of Redis counts as no answer, like a reset.
    fn call(&mut self, round: u64, request: Request) -> Option<[u64; 2]> {
        std::thread::sleep(PACE);
        let open = self.connection.take();
        let mut connection = open.or_else(|| connect(self.shared.way))?;
        let now = || self.shared.began.elapsed().as_micros() as u64;
        let (invoked, answer, returned) = (now(), ask(&mut connection, round, request), now());
        self.calls.push((
            round,
            Call {
                request,
                invoked,
                returned,
                answer,
            },
        ));
        if answer.is_some() {
            if request == Request::Increment {
                self.shared.answers[self.node].fetch_add(1, SeqCst);
            }
            self.connection = Some(connection);
        }
        answer
    }
}

fn connect(way: Way) -> Option<Connection> {
    if way != Way::Sentinel {
        return open(PROXY);
    }
    let mut sentinel = open(&format!("127.0.0.1:{}", sentinel::PORT))?;
    let mut question = redis::cmd("SENTINEL");
    question.arg("GET-MASTER-ADDR-BY-NAME").arg(sentinel::NAME);
    let (ip, port): (String, u16) = question.query(&mut sentinel).ok()?;
    open(&format!("{ip}:{port}"))
}

/// The `PING` keeps requests that no store has seen out of the history.
fn open(address: &str) -> Option<Connection> {
    let client = redis::Client::open(format!("redis://{address}")).ok()?;
    let mut connection = client.get_connection_with_timeout(ANSWER_WITHIN).ok()?;
    connection.set_read_timeout(Some(ANSWER_WITHIN)).ok()?;
    redis::cmd("PING").exec(&mut connection).ok()?;
    Some(connection)
}
