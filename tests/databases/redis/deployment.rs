//! Redis as the store of a deployment, and commands for it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use redis::{RedisResult, Value};
use tenure_core::values::ServiceName;
use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::redis::writer::Set;
use testkit::redis::{PROGRAM, Redis, link};
use testkit::store::Store as _;
use testkit::wait::Wait;
pub use testkit::wait::eventually;

use crate::stores::conformance::{Conforms, Truth};
use crate::stores::deployment::Kind;
pub use crate::stores::deployment::{Plan, node};

pub type Deployment = crate::stores::deployment::Deployment<Redis>;
pub type Load = crate::stores::load::Load<Redis>;

/// The data survive a restart.
pub const DURABLE: &str = "appendonly yes";
/// The data survive an orderly restart.
pub const SNAPSHOTS: &str = "save 3600 1";

pub fn service() -> ServiceName {
    ServiceName::new(Redis::SERVICE).expect("a name")
}

impl Kind for Redis {
    type Protocol = Set;
    const PROTOCOL: Set = Set::replicated(100);
    const PATIENT_PROTOCOL: Set = Set::PATIENT;
    const CLOSES_AT_SWITCHOVER: bool = true;

    fn prepare(plan: &Plan, logs: &Path, data: PathBuf, _: u64) -> Self {
        let (launcher, program) = (Launcher::new(logs, None), Path::new(PROGRAM));
        Redis::new(&launcher, program, &Host::LOOPBACK, &data, plan.settings).expect("a store")
    }

    async fn contents(&self) -> Option<String> {
        let keys = link::ask::<Vec<String>>(self.address(), &["KEYS", "w*:*"]).await;
        Some(keys.ok()?.len().to_string())
    }
}

impl Conforms for Redis {
    const BY_HAND: &[&[&str]] = &[
        &["REPLICAOF NO ONE"],
        &["REPLICAOF NO ONE", "CONFIG SET min-replicas-to-write 0"],
        &["REPLICAOF 127.0.0.1 2"],
        &[
            "CONFIG SET replica-read-only no",
            "CONFIG SET min-replicas-max-lag 0",
        ],
        &["CONFIG SET masteruser nobody", "CLIENT KILL TYPE master"],
        &["CLIENT KILL TYPE normal"],
        &["CLIENT PAUSE 60000 WRITE"],
    ];

    async fn truth(&self) -> Truth {
        // `link::ask` gives up after 250 ms, and Redis may be syncing a file for longer.
        let questions: [&[&str]; 2] = [
            &["INFO", "replication"],
            &["CONFIG", "GET", "min-replicas-to-write"],
        ];
        let answers = ask_all(self.port(), &questions).await.expect("it answers");
        let (info, (_, acks)): (String, (String, u64)) =
            redis::from_redis_value(Value::Array(answers)).expect("a text and a setting");
        let info = link::Info(info);
        let is_primary = info.get("role") == "master";
        Truth {
            takes_writes: is_primary && acks <= 1,
            receives: !is_primary && info.get("master_port") != "1",
            replicas: info.get("connected_slaves").parse().expect("a number"),
            offset: info
                .get(if is_primary {
                    "master_repl_offset"
                } else {
                    "slave_repl_offset"
                })
                .parse()
                .expect("a number"),
        }
    }

    async fn type_in(&self, command: &str) {
        let _refused = ask(self.port(), &Vec::from_iter(command.split(' '))).await;
    }
}

impl Deployment {
    /// Starts a store without an agent, empty or from a snapshot.
    pub async fn spare_store(&self, snapshot: Option<&Path>) -> Redis {
        let data = self.directory.path().join("spare");
        let mut spare = Redis::prepare(&Plan::default(), self.directory.path(), data.clone(), 0);
        if let Some(snapshot) = snapshot {
            std::fs::copy(snapshot, data.join("dump.rdb")).expect("copied");
        }
        spare.start().expect("started");
        spare.wait_until_up(Wait::DEFAULT).await.expect("an answer");
        spare
    }

    pub fn port(&self, node: u64) -> u16 {
        self.stores[&node].port()
    }

    /// The files in which a node's agent saved diverged writes.
    pub fn saved(&self, node: u64) -> Vec<PathBuf> {
        self.agent_files(node, |path| {
            path.extension()
                .is_some_and(|extension| extension == "resp" || extension == "rdb")
        })
    }
}

/// Sends one command on a new connection.
pub async fn ask(port: u16, words: &[&str]) -> RedisResult<Value> {
    let mut all = ask_all(port, &[words]).await?;
    all.pop().expect("an answer").extract_error()
}

/// Sends several commands in one pipeline. The answers include errors.
pub async fn ask_all(port: u16, commands: &[&[&str]]) -> RedisResult<Vec<Value>> {
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}"))?;
    let config = redis::AsyncConnectionConfig::new()
        .set_connection_timeout(Some(Duration::from_secs(60)))
        .set_response_timeout(None);
    let connecting = client.get_multiplexed_async_connection_with_config(&config);
    let mut connection = connecting.await?;
    let mut pipe = redis::pipe();
    for words in commands {
        pipe.cmd(words[0]);
        for word in &words[1..] {
            pipe.arg(*word);
        }
    }
    let asking = connection.send_packed_commands(&pipe, 0, commands.len());
    tokio::time::timeout(Duration::from_secs(60), asking)
        .await
        .expect("an answer")
}
