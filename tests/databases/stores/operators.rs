//! Routine operator actions, chosen by a seed, against real stores under load.
//!
//! After each action, every replica must be in sync again. The primary may move only if the action
//! justifies it. At the end, no acknowledged write may be missing. The oracle of the load compares
//! the outcome all the time.

use std::fmt::Debug;
use std::time::Duration;

use tenure_core::health::Severity;
use tenure_core::records::{Policy, PrimaryPolicy, Scope};
use tenure_core::state::Command;
use tenure_core::values::{Note, ServerId};
use tenure_dice::Dice;
use testkit::seeded::Seeded;

use super::deployment::{ALL, Deployment, Kind, node};

/// What an operator does to one kind of store.
pub trait Act<S: Kind>: Debug + Copy + 'static {
    const ALL: &[Self];

    /// Whether this action may move the primary.
    fn may_move(self) -> bool {
        false
    }

    async fn carry_out(self, deployment: &mut Deployment<S>, primary: u64, replica: u64);

    /// Waits until the stores themselves say that they replicate.
    async fn replicates(deployment: &Deployment<S>, primary: u64);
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
    /// Both replicas are frozen, until the outcome says that writes fail.
    FreezeReplicas,
    /// The primary is killed during a pause, and the pause ends once the outcome says that writes
    /// fail.
    KillWhilePaused,
    /// One wrong argument. The cluster must refuse it.
    Slip(Slip),
    Own(A),
}

#[derive(Debug, Clone, Copy)]
enum Slip {
    PastedEndpoint,
    TooManyAcks,
    RemovePrimary,
    RemoveService,
    SwitchoverToItself,
    RemoveServer,
}

impl Slip {
    const ALL: [Self; 6] = [
        Self::PastedEndpoint,
        Self::TooManyAcks,
        Self::RemovePrimary,
        Self::RemoveService,
        Self::SwitchoverToItself,
        Self::RemoveServer,
    ];

    async fn is_refused<S: Kind>(
        self,
        deployment: &Deployment<S>,
        primary: u64,
        replica: u64,
    ) -> bool {
        let now = deployment
            .until("the service", async || deployment.resolved().await)
            .await;
        let instance = |of| {
            now.instances
                .iter()
                .find(|instance| instance.node.0 == of)
                .expect("an instance")
        };
        let (name, expected, admin) = (
            deployment.service.clone(),
            now.service.modified,
            deployment.client.admin(),
        );
        let command = match (self, now.service.policy) {
            (Self::SwitchoverToItself, _) => {
                return deployment.switchover(Some(primary)).await.is_err();
            }
            (Self::RemoveServer, _) => return admin.remove_server(ServerId(1)).await.is_err(),
            (Self::PastedEndpoint, _) => Command::UpdateInstance {
                service: name,
                node: node(replica),
                expected: instance(replica).modified,
                endpoint: instance(primary).endpoint.clone(),
                preference: 100,
            },
            (Self::TooManyAcks, Policy::Primary(policy)) => {
                let policy = Policy::Primary(PrimaryPolicy {
                    mode: tenure_core::records::Mode::Strict { acks: 11 },
                    ..policy
                });
                Command::UpdateService {
                    name,
                    expected,
                    policy,
                }
            }
            (Self::RemovePrimary, _) => Command::RemoveInstance {
                service: name,
                node: node(primary),
                expected: instance(primary).modified,
            },
            (Self::RemoveService | Self::TooManyAcks, _) => {
                Command::RemoveService { name, expected }
            }
        };
        admin.execute(command).await.is_err()
    }
}

async fn kill_while_paused<S: Kind>(deployment: &mut Deployment<S>, primary: u64) {
    let (scope, reason) = (Scope::Cluster, Note::default());
    let pause = Command::SetPause {
        scope: scope.clone(),
        expected: None,
        until: None,
        reason,
    };
    let expected = deployment
        .client
        .admin()
        .execute(pause)
        .await
        .expect("paused")
        .revision;
    deployment.restart_store(primary);
    deployment.judged(Severity::Critical).await;
    deployment
        .execute(Command::RemovePause { scope, expected })
        .await;
}

/// Carries out `by_default` actions, or as many as the environment says. `repeat` is the command
/// that repeats a run.
pub async fn run<S: Kind, A: Act<S>>(
    mut deployment: Deployment<S>,
    by_default: u32,
    repeat: &'static str,
) {
    use Any::*;
    let run = Seeded::from_env("TENURE_OPERATORS", by_default, repeat);
    let mut dice = Dice::new(run.seed);
    let mut acts = vec![RestartReplica, RestartAgent, RestartAgents, RestartServers];
    acts.extend([
        ShortFreeze,
        Switchover,
        KillPrimary,
        FreezeReplicas,
        KillWhilePaused,
    ]);
    acts.extend(self::Slip::ALL.map(Slip));
    acts.extend(A::ALL.iter().copied().map(Own));
    let load = deployment.busy().await;
    for step in 1..=run.steps {
        let act = acts[dice.up_to(acts.len() - 1)];
        let (primary, epoch) = deployment.primary().await;
        let replica = (primary + dice.below(2)) % 3 + 1;
        println!("step {step}: {act:?}, primary db-{primary}, epoch {epoch}");
        match act {
            RestartReplica => deployment.restart_store(replica),
            RestartAgent => deployment.restart_agents(&[primary]).await,
            RestartAgents => deployment.restart_agents(&ALL).await,
            RestartServers => {
                deployment.servers.stop_all().await;
                deployment.servers.start_all().await;
            }
            ShortFreeze => {
                deployment.freeze(primary);
                tokio::time::sleep(Duration::from_millis(300)).await;
                deployment.thaw(primary);
            }
            Switchover => assert!(deployment.switchover(None).await.expect("moved") > epoch),
            KillPrimary => deployment.restart_store(primary),
            FreezeReplicas => {
                let replicas = || ALL.into_iter().filter(|node| *node != primary);
                replicas().for_each(|replica| deployment.freeze(replica));
                deployment.judged(Severity::Critical).await;
                replicas().for_each(|replica| deployment.thaw(replica));
            }
            KillWhilePaused => kill_while_paused(&mut deployment, primary).await,
            Slip(slip) => assert!(
                slip.is_refused(&deployment, primary, replica).await,
                "{slip:?}"
            ),
            Own(own) => own.carry_out(&mut deployment, primary, replica).await,
        }
        load.acknowledged(100).await;
        deployment.whole().await;
        let (primary, now) = deployment.primary().await;
        let may_move = matches!(act, Switchover | KillPrimary | KillWhilePaused)
            || matches!(act, Own(own) if own.may_move());
        assert!(
            may_move || now == epoch,
            "{act:?} moved the primary: {:?}",
            deployment.receipt(now).await
        );
        A::replicates(&deployment, primary).await;
        deployment.settled().await;
    }
    deployment.finish(load).await;
}
