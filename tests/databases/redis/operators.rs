//! What operators do to Redis.

use testkit::redis::Redis;
use testkit::store::Store as _;
use testkit::wait::Wait;

use super::deployment::{Deployment, Plan, ask, ask_all, eventually};
use crate::stores::operators;

/// What an operator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Act {
    /// `ACL DELUSER` of every account that Tenure made.
    DeleteAccounts,
    /// `CONFIG REWRITE` on every node.
    RewriteConfig,
    /// `CLIENT KILL TYPE replica` at the primary.
    CutReplicas,
    /// `CLIENT KILL TYPE normal` at every node: also the agents' own connections.
    CutClients,
    /// Settings that the agent relies on are set to something else.
    ChangeSettings,
    /// `REPLICAOF NO ONE` at a replica.
    PromoteByHand,
    /// A command that blocks for longer than any response timeout.
    LongCommand,
    /// `CONFIG REWRITE`; then the primary's agent and its store are killed, and the store starts
    /// first.
    KillBoth,
}

impl operators::Act<Redis> for Act {
    const ALL: &[Self] = &[
        Self::DeleteAccounts,
        Self::RewriteConfig,
        Self::CutReplicas,
        Self::CutClients,
        Self::ChangeSettings,
        Self::PromoteByHand,
        Self::LongCommand,
        Self::KillBoth,
    ];

    fn may_move(self) -> bool {
        self == Self::KillBoth
    }

    async fn replicates(deployment: &Deployment, primary: u64) {
        eventually("every replica attached", async || {
            let said = ask(deployment.port(primary), &["INFO", "replication"]).await;
            let said: String = redis::from_redis_value(said.ok()?).ok()?;
            said.contains("connected_slaves:2").then_some(())
        })
        .await;
    }

    async fn carry_out(self, deployment: &mut Deployment, primary: u64, replica: u64) {
        match self {
            Self::DeleteAccounts => delete_accounts(deployment.port(primary)).await,
            Self::RewriteConfig => {
                for node in 1..=3 {
                    message(deployment.port(node), &["CONFIG", "REWRITE"]).await;
                }
            }
            Self::CutReplicas => {
                message(
                    deployment.port(primary),
                    &["CLIENT", "KILL", "TYPE", "replica"],
                )
                .await;
            }
            Self::CutClients => {
                for node in 1..=3 {
                    message(deployment.port(node), &["CLIENT", "KILL", "TYPE", "normal"]).await;
                }
            }
            Self::ChangeSettings => change_settings(deployment, primary, replica).await,
            Self::PromoteByHand => {
                message(deployment.port(replica), &["REPLICAOF", "NO", "ONE"]).await
            }
            Self::LongCommand => {
                message(deployment.port(primary), &["DEBUG", "SLEEP", "0.7"]).await
            }
            Self::KillBoth => {
                message(deployment.port(primary), &["CONFIG", "REWRITE"]).await;
                deployment.drop_agent(primary);
                deployment.kill(primary);
                deployment.start_store(primary);
                deployment
                    .store(primary)
                    .wait_until_up(Wait::DEFAULT)
                    .await
                    .expect("an answer");
                deployment.start_agent(primary).await;
            }
        }
    }
}

async fn message(port: u16, words: &[&str]) {
    let message = ask(port, words).await;
    message.unwrap_or_else(|error| panic!("{words:?}: {error}"));
}

async fn delete_accounts(port: u16) {
    let users = ask(port, &["ACL", "USERS"]).await.expect("users");
    let users: Vec<String> = redis::from_redis_value(users).expect("names");
    for user in users.iter().filter(|user| user.as_str() != "default") {
        message(port, &["ACL", "DELUSER", user]).await;
    }
}

async fn change_settings(deployment: &Deployment, primary: u64, replica: u64) {
    let at_primary: [&[&str]; 2] = [
        &["CONFIG", "SET", "min-replicas-to-write", "0"],
        &["CONFIG", "SET", "min-replicas-max-lag", "0"],
    ];
    let at_replica: [&[&str]; 2] = [
        &["CONFIG", "SET", "replica-read-only", "no"],
        &["CONFIG", "SET", "masterauth", "something else"],
    ];
    ask_all(deployment.port(primary), &at_primary)
        .await
        .expect("set");
    ask_all(deployment.port(replica), &at_replica)
        .await
        .expect("set");
    // The wrong password matters once the replica has to log in again.
    message(
        deployment.port(primary),
        &["CLIENT", "KILL", "TYPE", "replica"],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn ordinary_acts_of_operators_lose_nothing_and_move_nothing_without_need() {
    // Redis keeps its data, so that a restart loses nothing by itself.
    let plan = Plan::with("appendonly yes\nappendfsync always\nenable-debug-command local");
    let repeat = "cargo xtask stress operators --only redis";
    operators::run::<_, Act>(Deployment::of(plan.production_timing()).await, 8, repeat).await;
}
