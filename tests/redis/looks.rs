//! Queries and operator commands that only the Redis tests need.

use std::path::PathBuf;
use std::time::Duration;

use redis::{RedisResult, Value};
use tenure_core::{Assignment, Command, LossPolicy, Policy};
pub use testkit::site::in_process::node;

use super::site::{Site, eventually};

impl Site {
    pub async fn assignment(&self) -> Assignment {
        eventually("an assignment", || async {
            self.resolved().await?.assignment
        })
        .await
    }

    pub async fn allow_loss(&self, loss: LossPolicy) {
        let service = self.resolved().await.expect("resolved").service;
        let Policy::Primary(mut policy) = service.policy else {
            panic!("it has a primary: {service:?}");
        };
        policy.loss = loss;
        self.execute(Command::UpdateService {
            name: service.name,
            expected: service.modified,
            policy: Policy::Primary(policy),
        })
        .await;
    }

    pub fn port(&self, node: u64) -> u16 {
        self.stores[&node].port()
    }

    /// The files in which a node's agent saved diverged writes.
    pub fn saved(&self, node: u64) -> Vec<PathBuf> {
        self.agent_files(node, |path| {
            path.extension()
                .is_some_and(|it| it == "resp" || it == "rdb")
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
    let config = redis::AsyncConnectionConfig::new().set_response_timeout(None);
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
