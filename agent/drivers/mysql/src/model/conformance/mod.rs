//! Runs one script of requests and faults against real servers and against the model, and compares
//! what happens.
//!
//! A difference means that the model is wrong, so that the simulation proves less than it claims.

mod modelled;
mod real;

use std::collections::BTreeMap;

use tenure_core::failover::store::{
    Acks, Aspect, FenceKind, Goal, Observation, Observed, PrimaryGoal, Proof, ReplicaKind,
    RequestError, StoreRequest,
};
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId, Position};

use crate::facts::dialect::Dialect;
use crate::facts::{Facts, TableCheck};
use crate::plan::Step;

const NODES: [u64; 3] = [1, 2, 3];
/// The script ends each pause itself.
const PAUSE: Millis = Millis(60_000);

/// Three servers with their drivers.
trait Deployment {
    fn endpoint(&self, node: u64) -> Endpoint;

    /// Carries a request out once.
    async fn carry_out(&mut self, node: u64, request: StoreRequest) -> Result<Proof, RequestError>;

    /// Observes an instance, with its repairs. Returns the facts too, if the server has answered.
    async fn observe(&mut self, node: u64) -> (Observation, Option<Facts>);

    /// The steps of requests since the last call.
    fn take_steps(&mut self) -> Vec<Step>;

    /// Lets the primary log a client's write. The commit may go on waiting for a replica.
    async fn write(&mut self, node: u64);

    /// Kills a server, and starts it again.
    async fn restart(&mut self, node: u64);

    /// Lets a little time pass. Panics if the script has taken too long.
    async fn wait(&mut self, for_what: &str);
}

/// Runs the script, and writes down what happens.
struct Script<D> {
    deployment: D,
    /// Who should be primary, in which epoch, and with which members.
    primary: u64,
    epoch: Epoch,
    members: Vec<u64>,
    /// By node: the run that it has reported last.
    runs: BTreeMap<u64, u64>,
    transcript: Vec<String>,
}

impl<D: Deployment> Script<D> {
    async fn run(deployment: D) -> Vec<String> {
        let mut script = Self {
            deployment,
            primary: 1,
            epoch: Epoch(0),
            members: Vec::new(),
            runs: BTreeMap::new(),
            transcript: Vec::new(),
        };
        script.describe(None).await;
        script.first_primary().await;
        script.switchover().await;
        script.return_with_own_writes().await;
        script.return_with_an_empty_epoch().await;
        script.restarts().await;
        script.transcript
    }

    async fn first_primary(&mut self) {
        self.promote(1).await;
        self.follow(2).await;
        self.follow(3).await;
        self.name_members(&[2, 3]).await;
        self.write().await;
        self.name_members(&[2]).await;
        self.write().await;
        self.name_members(&[2, 3]).await;
        self.follow(3).await;
        self.pause(Some(PAUSE)).await;
        self.pause(None).await;
    }

    async fn switchover(&mut self) {
        self.pause(Some(PAUSE)).await;
        self.reach(2, self.replica_goal(ReplicaKind::Member), Aspect::Position)
            .await;
        self.request(
            1,
            "switchover fence",
            StoreRequest::Fence(FenceKind::Switchover),
        )
        .await;
        self.promote(2).await;
        self.follow(3).await;
        self.follow(1).await;
        self.name_members(&[1, 3]).await;
        self.write().await;
    }

    /// The primary logs a write that no replica receives.
    async fn return_with_own_writes(&mut self) {
        self.reach(1, Goal::Idle, Aspect::Role).await;
        self.reach(3, Goal::Idle, Aspect::Role).await;
        self.write().await;
        self.request(2, "full fence", StoreRequest::Fence(FenceKind::Full))
            .await;
        self.promote(3).await;
        self.follow(1).await;
        self.write().await;
        self.copy(2).await;
        self.follow(2).await;
        self.name_members(&[1, 2]).await;
    }

    /// A primary is replaced before any replica has attached, so that only it has the row of its
    /// epoch.
    async fn return_with_an_empty_epoch(&mut self) {
        self.request(
            3,
            "switchover fence",
            StoreRequest::Fence(FenceKind::Switchover),
        )
        .await;
        self.reach(1, Goal::Idle, Aspect::Role).await;
        self.reach(2, Goal::Idle, Aspect::Role).await;
        self.promote(1).await;
        self.request(1, "full fence", StoreRequest::Fence(FenceKind::Full))
            .await;
        self.promote(2).await;
        self.follow(3).await;
        self.write().await;
        self.follow(1).await;
    }

    async fn restarts(&mut self) {
        self.restart(3).await;
        self.reach(3, Goal::Idle, Aspect::Role).await;
        self.follow(3).await;
        self.reach(1, Goal::Idle, Aspect::Role).await;
        self.reach(3, Goal::Idle, Aspect::Role).await;
        self.restart(2).await;
        self.promote(1).await;
        self.follow(2).await;
    }

    fn primary_goal(&self, pause: Option<Millis>) -> Goal {
        let member = |node: &u64| (NodeId(*node), self.deployment.endpoint(*node));
        Goal::Primary(PrimaryGoal {
            epoch: self.epoch,
            acks: Acks::WaitFor(1),
            members: self.members.iter().map(member).collect(),
            pause,
        })
    }

    fn replica_goal(&self, kind: ReplicaKind) -> Goal {
        Goal::Replica {
            epoch: self.epoch,
            primary: self.deployment.endpoint(self.primary),
            kind,
        }
    }

    async fn promote(&mut self, node: u64) {
        self.primary = node;
        self.epoch = self.epoch.next();
        self.members.clear();
        self.reach(node, self.primary_goal(None), Aspect::Role)
            .await;
    }

    async fn name_members(&mut self, members: &[u64]) {
        self.members = members.to_vec();
        self.reach(self.primary, self.primary_goal(None), Aspect::Members)
            .await;
    }

    async fn pause(&mut self, lasting: Option<Millis>) {
        self.reach(self.primary, self.primary_goal(lasting), Aspect::Pause)
            .await;
    }

    async fn follow(&mut self, node: u64) {
        self.reach(node, self.replica_goal(ReplicaKind::Member), Aspect::Role)
            .await;
    }

    /// Tells a member to follow until it asks for a copy, and then makes it a reader.
    async fn copy(&mut self, node: u64) {
        let request = StoreRequest::Reach {
            goal: self.replica_goal(ReplicaKind::Member),
            aspect: Aspect::Role,
        };
        let need = loop {
            let outcome = self.deployment.carry_out(node, request.clone()).await;
            let error = outcome.expect_err("it cannot follow without a copy");
            match self.deployment.observe(node).await.0.facts.needs_copy {
                Some(need) => break need,
                None => self.deployment.wait(error.why().as_str()).await,
            }
        };
        self.transcript
            .push(format!("n{node} needs a copy: {need:?}"));
        self.reach(node, self.replica_goal(ReplicaKind::Reader), Aspect::Role)
            .await;
    }

    async fn write(&mut self) {
        self.transcript
            .push(format!("a client writes to n{}", self.primary));
        self.deployment.write(self.primary).await;
        self.describe(None).await;
    }

    async fn restart(&mut self, node: u64) {
        self.transcript.push(format!("n{node} restarts"));
        self.deployment.restart(node).await;
        self.describe(None).await;
    }

    async fn reach(&mut self, node: u64, goal: Goal, aspect: Aspect) {
        let what = match &goal {
            Goal::Primary(goal) => format!("{aspect:?} of the primary in epoch {}", goal.epoch),
            Goal::Replica { epoch, .. } => format!("{aspect:?} of a replica in epoch {epoch}"),
            Goal::Idle => "idle".to_owned(),
        };
        self.request(node, &what, StoreRequest::Reach { goal, aspect })
            .await;
    }

    /// Repeats a request until it is fulfilled, as the agent does.
    async fn request(&mut self, node: u64, what: &str, request: StoreRequest) {
        let proof = loop {
            match self.deployment.carry_out(node, request.clone()).await {
                Ok(proof) => break proof,
                Err(error) => self.deployment.wait(error.why().as_str()).await,
            }
            self.deployment.observe(node).await;
        };
        let mut steps = Vec::from_iter(self.deployment.take_steps().iter().filter_map(kind));
        steps.dedup();
        let rejoin = proof.rejoin.map(|(rejoin, _)| rejoin);
        self.transcript
            .push(format!("n{node}, {what}: {steps:?}, rejoin {rejoin:?}"));
        self.describe(Some((node, proof.position))).await;
    }

    /// Waits until nothing changes any more, and writes down the facts. `proven` is a node with the
    /// position of its proof.
    async fn describe(&mut self, proven: Option<(u64, Position)>) {
        let all = self.settle().await;
        let reference = &all[&self.primary].0.position;
        for (node, (seen, facts)) in &all {
            let is_new_run = self.runs.insert(*node, seen.run) != Some(seen.run);
            let source = facts.replica().map(|replica| {
                let is_at = |node: &u64| replica.is_at(&self.deployment.endpoint(*node));
                (
                    NODES.into_iter().find(is_at),
                    replica.has_receiver(),
                    replica.applies,
                )
            });
            let own = &facts.own;
            let epochs = Vec::from_iter(own.lineage.changes().iter().map(|change| change.epoch));
            self.transcript.push(format!(
                "  n{node}: {:?}, new run {is_new_run}, source, receiver and applier {source:?}, commits wait {}, \
                 acknowledges {}, paused {}, epochs {epochs:?}, {} and {:?}",
                seen.role,
                !own.read_only && own.semi.gap(1).is_none(),
                own.semi.acknowledges,
                own.pause().is_some(),
                shape(&seen.position),
                seen.position.compare(reference),
            ));
        }
        if let Some((node, position)) = proven {
            let compared = position.compare(&all[&node].0.position);
            self.transcript
                .push(format!("  proof: {} and {compared:?}", shape(&position)));
        }
    }

    /// Observes all instances until each replica has applied all that it can get.
    async fn settle(&mut self) -> BTreeMap<u64, (Observation, Facts)> {
        loop {
            let mut all = BTreeMap::new();
            for node in NODES {
                if let (seen, Some(facts)) = self.deployment.observe(node).await {
                    all.insert(node, (seen, facts));
                }
            }
            let is_unsettled =
                |node: &u64| all.len() < NODES.len() || !self.is_settled(*node, &all);
            let Some(node) = NODES.into_iter().find(is_unsettled) else {
                return all;
            };
            let seen = all.get(&node).map(|(seen, _)| seen);
            self.deployment
                .wait(&format!("n{node} to settle: {seen:?}"))
                .await;
        }
    }

    fn is_settled(&self, node: u64, all: &BTreeMap<u64, (Observation, Facts)>) -> bool {
        let (seen, facts) = &all[&node];
        let Some(replica) = facts.replica().filter(|replica| replica.has_receiver()) else {
            return facts.own.replication.unapplied().is_none();
        };
        let is_at = |node: &u64| replica.is_at(&self.deployment.endpoint(*node));
        let source = NODES.into_iter().find(is_at).unwrap();
        let is_member = self.members.is_empty() || self.members.contains(&node);
        if source == self.primary && !is_member {
            return !replica.receives();
        }
        seen.role == Observed::Following { linked: true }
            && facts.notes.tables == TableCheck::Passed
            && facts.own.replication.done == all[&source].1.own.data().gtids
    }
}

/// The kind of a step. None for those that depend on how fast a server applies and connects.
fn kind(step: &Step) -> Option<String> {
    if matches!(step, Step::AwaitApplied(..) | Step::RestartReceiver) {
        return None;
    }
    let shown = format!("{step:?}");
    shown.split([' ', '(']).next().map(str::to_owned)
}

/// A position without its offsets, because real servers commit test writes too.
fn shape(position: &Position) -> String {
    match position {
        Position::Known {
            history, ancestry, ..
        } => {
            format!("in {history} after {} epochs", ancestry.len())
        }
        Position::Empty | Position::Unknown => format!("{position:?}"),
    }
}

async fn compare(dialect: Dialect) {
    let modelled = Script::run(modelled::Modelled::new(dialect)).await;
    let real = Script::run(real::Real::start(dialect)).await;
    let mut differs = false;
    let mut shown = String::new();
    for (modelled, real) in modelled.iter().zip(&real) {
        if modelled == real {
            shown += &format!("      {real}\n");
        } else {
            differs = true;
            shown += &format!("MODEL {modelled}\nREAL  {real}\n");
        }
    }
    assert!(
        !differs,
        "the model differs from the real servers:\n{shown}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn the_model_behaves_as_mariadb_does() {
    compare(Dialect::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mysqld"]
async fn the_model_behaves_as_mysql_does() {
    compare(Dialect::MySql).await;
}
