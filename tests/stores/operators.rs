//! Routine operator actions, chosen by a seed, against real stores under load.
//!
//! After each action, every replica must be in sync again. The primary may move only if the action justifies it.
//! At the end, no acknowledged write may be missing.

use std::fmt::Debug;
use std::time::Duration;

use testkit::power_loss::chance::Chance;
use testkit::seeded::Seeded;

use super::site::{ALL, Kind, Site};

/// What an operator does to one kind of store.
pub trait Act<S: Kind>: Debug + Copy + 'static {
    const ALL: &[Self];

    /// Whether this action may move the primary.
    fn may_move(self) -> bool {
        false
    }

    async fn carry_out(self, site: &mut Site<S>, primary: u64, replica: u64);

    /// Waits until the stores themselves say that they replicate.
    async fn replicates(site: &Site<S>, primary: u64);
}

/// What an operator does to any store.
#[derive(Debug, Clone, Copy)]
enum Any<A> {
    RestartReplica,
    /// The primary's agent is killed and started.
    RestartAgent,
    RestartAgents,
    RestartServers,
    /// The primary is frozen for less than its lease.
    ShortFreeze,
    Switchover,
    /// The primary's process is killed and started.
    KillPrimary,
    Own(A),
}

/// Carries out `in_gate` actions, or as many as the environment says. `repeat` is the command that repeats a run.
#[expect(clippy::print_stdout, reason = "a failure needs the steps before it")]
pub async fn run<S: Kind, A: Act<S>>(mut site: Site<S>, in_gate: u32, repeat: &'static str) {
    use Any::*;
    let run = Seeded::from_env("TENURE_OPERATORS", in_gate, repeat);
    let mut chance = Chance::new(run.seed);
    let mut acts = vec![RestartReplica, RestartAgent, RestartAgents, RestartServers];
    acts.extend([ShortFreeze, Switchover, KillPrimary]);
    acts.extend(A::ALL.iter().copied().map(Own));
    let load = site.busy().await;
    for step in 1..=run.steps {
        let act = acts[chance.up_to(acts.len() - 1)];
        let (primary, epoch) = site.primary().await;
        let replica = (primary + chance.below(2)) % 3 + 1;
        println!("step {step}: {act:?}, primary db-{primary}, epoch {epoch}");
        match act {
            RestartReplica => site.restart_store(replica),
            RestartAgent => site.restart_agents(&[primary]).await,
            RestartAgents => site.restart_agents(&ALL).await,
            RestartServers => {
                site.servers.stop_all().await;
                site.servers.start_all().await;
            }
            ShortFreeze => {
                site.freeze(primary);
                tokio::time::sleep(Duration::from_millis(300)).await;
                site.thaw(primary);
            }
            Switchover => assert!(site.switchover(None).await.expect("moved") > epoch),
            KillPrimary => site.restart_store(primary),
            Own(own) => own.carry_out(&mut site, primary, replica).await,
        }
        load.acknowledged(100).await;
        site.whole().await;
        let (primary, now) = site.primary().await;
        let may_move =
            matches!(act, Switchover | KillPrimary) || matches!(act, Own(it) if it.may_move());
        assert!(
            may_move || now == epoch,
            "{act:?} moved the primary: {:?}",
            site.receipt(now).await
        );
        A::replicates(&site, primary).await;
        site.settled().await;
    }
    site.finish(load).await;
}
