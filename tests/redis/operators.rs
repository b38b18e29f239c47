//! Routine operator actions, chosen by a seed, against real stores under load.
//!
//! After each action, every replica must be in sync again. The primary may move only if the action justifies it.
//! At the end, no acknowledged write may be missing.

use std::time::Duration;

use tenure_core::{Epoch, Note};
use testkit::power_loss::chance::Chance;
use testkit::seeded::Seeded;

use super::looks::{ask, ask_all};
use super::site::{Site, eventually, service};
use super::writer::Writer;

const IN_GATE: u32 = 8;

/// Redis keeps its data, so that a restart loses nothing by itself.
const DURABLE: super::site::Plan = super::site::Plan {
    redis: "appendonly yes\nappendfsync always\nenable-debug-command local",
    first: None,
};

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
    /// A replica is stopped and started.
    RestartReplica,
    /// The primary's agent is killed and started.
    RestartAgent,
    /// All agents are killed and started.
    RestartAgents,
    /// All servers of Tenure are stopped and started.
    RestartServers,
    /// A command that blocks for longer than any response timeout.
    LongCommand,
    /// The primary is frozen for less than its lease.
    ShortFreeze,
    /// A complete `tenure switchover`.
    Switchover,
    /// The primary's process is killed and started.
    KillPrimary,
    /// `CONFIG REWRITE`; then the primary's agent and its store are killed, and the store starts first.
    KillBoth,
}

const ACTS: [Act; 15] = [
    Act::DeleteAccounts,
    Act::RewriteConfig,
    Act::CutReplicas,
    Act::CutClients,
    Act::ChangeSettings,
    Act::PromoteByHand,
    Act::RestartReplica,
    Act::RestartAgent,
    Act::RestartAgents,
    Act::RestartServers,
    Act::LongCommand,
    Act::ShortFreeze,
    Act::Switchover,
    Act::KillPrimary,
    Act::KillBoth,
];

impl Act {
    /// Whether this action may move the primary.
    fn may_move(self) -> bool {
        matches!(self, Self::Switchover | Self::KillPrimary | Self::KillBoth)
    }

    async fn carry_out(self, site: &mut Site, chance: &mut Chance) {
        let (primary, epoch) = site.primary().await;
        let replica = (primary + chance.below(2)) % 3 + 1;
        match self {
            Self::DeleteAccounts => delete_accounts(site.port(primary)).await,
            Self::RewriteConfig => {
                for node in 1..=3 {
                    told(site.port(node), &["CONFIG", "REWRITE"]).await;
                }
            }
            Self::CutReplicas => {
                told(site.port(primary), &["CLIENT", "KILL", "TYPE", "replica"]).await;
            }
            Self::CutClients => {
                for node in 1..=3 {
                    told(site.port(node), &["CLIENT", "KILL", "TYPE", "normal"]).await;
                }
            }
            Self::ChangeSettings => change_settings(site, primary, replica).await,
            Self::PromoteByHand => told(site.port(replica), &["REPLICAOF", "NO", "ONE"]).await,
            Self::RestartReplica => {
                site.kill_store(replica);
                site.start_store(replica);
            }
            Self::RestartAgent => {
                site.drop_agent(primary);
                site.restart_agent(primary).await;
            }
            Self::RestartAgents => {
                for node in 1..=3 {
                    site.drop_agent(node);
                }
                for node in 1..=3 {
                    site.restart_agent(node).await;
                }
            }
            Self::RestartServers => {
                site.servers.stop_all().await;
                site.servers.start_all().await;
            }
            Self::LongCommand => told(site.port(primary), &["DEBUG", "SLEEP", "0.7"]).await,
            Self::ShortFreeze => {
                site.freeze_store(primary, true);
                tokio::time::sleep(Duration::from_millis(300)).await;
                site.freeze_store(primary, false);
            }
            Self::Switchover => {
                let admin = site.client.admin();
                let moved = admin.switchover(&service(), None, Note::default()).await;
                assert!(moved.expect("moved").epoch > epoch);
            }
            Self::KillPrimary => {
                site.kill_store(primary);
                site.start_store(primary);
            }
            Self::KillBoth => {
                told(site.port(primary), &["CONFIG", "REWRITE"]).await;
                site.drop_agent(primary);
                site.kill_store(primary);
                site.start_store(primary);
                site.is_up(primary).await;
                site.restart_agent(primary).await;
            }
        }
    }
}

async fn told(port: u16, words: &[&str]) {
    let told = ask(port, words).await;
    told.unwrap_or_else(|error| panic!("{words:?}: {error}"));
}

async fn delete_accounts(port: u16) {
    let users = ask(port, &["ACL", "USERS"]).await.expect("users");
    let users: Vec<String> = redis::from_redis_value(users).expect("names");
    for user in users.iter().filter(|user| user.as_str() != "default") {
        told(port, &["ACL", "DELUSER", user]).await;
    }
}

async fn change_settings(site: &Site, primary: u64, replica: u64) {
    let at_primary: [&[&str]; 2] = [
        &["CONFIG", "SET", "min-replicas-to-write", "0"],
        &["CONFIG", "SET", "min-replicas-max-lag", "0"],
    ];
    let at_replica: [&[&str]; 2] = [
        &["CONFIG", "SET", "replica-read-only", "no"],
        &["CONFIG", "SET", "masterauth", "something else"],
    ];
    ask_all(site.port(primary), &at_primary).await.expect("set");
    ask_all(site.port(replica), &at_replica).await.expect("set");
    // The wrong password matters once the replica has to log in again.
    told(site.port(primary), &["CLIENT", "KILL", "TYPE", "replica"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ordinary_acts_of_operators_lose_nothing_and_move_nothing_without_need() {
    let run = Seeded::from_env(
        "TENURE_OPERATORS",
        IN_GATE,
        "cargo xtask operators --only redis",
    );
    let mut chance = Chance::new(run.seed);
    let mut site = Site::of(DURABLE).await;
    let mut writer = site.writer().await;
    writer.acknowledged(200).await;
    for step in 1..=run.steps {
        let act = ACTS[chance.up_to(ACTS.len() - 1)];
        let (before, epoch) = site.primary().await;
        println!("step {step}: {act:?}, primary db-{before}, epoch {epoch}");
        act.carry_out(&mut site, &mut chance).await;
        settled(&mut site, &mut writer, act, epoch).await;
    }
    writer.stop().await;
    assert_eq!(site.lost(&writer).await, Vec::<u64>::new());
    site.stop().await;
}

/// Waits for writes and for all replicas to be in sync. Checks that the primary moved only if the
/// act allows it.
async fn settled(site: &mut Site, writer: &mut Writer, act: Act, epoch: Epoch) {
    writer.acknowledged(100).await;
    site.whole().await;
    let (_, now) = site.primary().await;
    assert!(
        act.may_move() || now == epoch,
        "{act:?} moved the primary: {:?}",
        site.receipt(now).await
    );
    let settled = eventually("every replica attached", || async {
        let primary = site.assignment().await.primary?.node.0;
        let said = ask(site.port(primary), &["INFO", "replication"])
            .await
            .ok()?;
        let said: String = redis::from_redis_value(said).ok()?;
        said.contains("connected_slaves:2").then_some(())
    });
    settled.await;
    site.settled().await;
}
