//! Nodes: each runs the real agent, with a driver for a model store.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use tenure_agent::{AgentConfig, Launch};
use tenure_client::store::{
    FenceResult, PresenceSender, Purpose, Reconciler, Store, StoreError, WriteAccess,
};
use tenure_core::failover::Presence;
use tenure_core::failover::store::{
    Aspect, Attempt, FenceKind, Goal, Next, Observation, Observed, Proof, in_one_step,
};
use tenure_core::records::{Policy, PrimaryPolicy};
use tenure_core::values::{Endpoint, Millis, Position, ServiceName};

use crate::deployment::{Change, Deployment};
pub use crate::hosts::{NODES, host};
use crate::hosts::{PLEDGES, STORE};
use crate::servers::{SERVERS, api};

/// How long a store takes for a change or a probe.
const ACTS_WITHIN: Duration = Duration::from_millis(2);

/// The service that the nodes keep.
pub fn service() -> ServiceName {
    ServiceName::new("store").expect("a valid name")
}

/// Its policy: no acknowledged write may be lost.
pub fn policy() -> Policy {
    Policy::Primary(PrimaryPolicy {
        replicas: 2,
        anti_flap_ms: Millis(2_000),
        lease_ms: Millis(400),
        ..PrimaryPolicy::default()
    })
}

/// The stores of all nodes.
pub type Stores = Arc<Mutex<Deployment>>;

/// The configuration of a node's agent.
pub fn config(node: usize, directory: &Path) -> AgentConfig {
    let host = host(node);
    let servers: Vec<String> = (0..SERVERS).map(|at| format!("{:?}", api(at))).collect();
    let text = format!(
        "cluster = \"simulated\"\nservers = [{}]\nnode = \"{host}\"\nstate_dir = {directory:?}\n\
         [pledge]\nlisten = \"0.0.0.0:{PLEDGES}\"\nadvertise = \"{host}:{PLEDGES}\"\n\
         [[services]]\nname = \"store\"\ndriver = \"embedded\"\nendpoint = \"{host}:{STORE}\"\n",
        servers.join(", ")
    );
    AgentConfig::parse(Path::new("simulated.toml"), &text).expect("a valid configuration")
}

/// Runs an agent. It is an error if the agent exits by itself.
pub async fn attend(config: AgentConfig, stores: Stores, node: usize) -> turmoil::Result {
    let teller = PresenceSender::new();
    teller.say(Presence::Running);
    stores.lock().tell_by(node, teller.clone());
    let reconciler = Reconciler::new(Model { stores, node }).with_presence(teller.watch());
    let launch = Launch::new(config).with_driver(service(), reconciler.into());
    let agent = launch.start().await?;
    agent.ended().await?;
    Err("an agent exited unexpectedly".into())
}

/// A store that is a model.
struct Model {
    stores: Stores,
    node: usize,
}

enum ModelFacts {
    Observed(Box<Observation>),
    ForGoal {
        aspect: Aspect,
        role: Observed,
        proof: Proof,
        run: u64,
    },
}

impl Model {
    fn unreachable(&self, why: String) -> StoreError {
        StoreError::Unreachable {
            endpoint: host(self.node),
            why,
        }
    }

    async fn send(&self, change: Change) -> Result<Position, StoreError> {
        tokio::time::sleep(ACTS_WITHIN).await;
        let sent = self.stores.lock().send(self.node, change);
        sent.map_err(|why| self.unreachable(why))
    }
}

impl Store for Model {
    type Facts = ModelFacts;
    type Step = Goal;

    async fn read(&mut self, purpose: Purpose<'_>) -> Result<ModelFacts, StoreError> {
        let mut stores = self.stores.lock();
        let Purpose::Goal(_, aspect) = purpose else {
            stores.catch_up(self.node);
            return Ok(ModelFacts::Observed(Box::new(stores.observe(self.node))));
        };
        let read = stores.read(self.node, aspect);
        let (role, proof) = read.map_err(|why| self.unreachable(why))?;
        Ok(ModelFacts::ForGoal {
            aspect,
            role,
            proof,
            run: stores.run_of(self.node),
        })
    }

    fn plan(facts: &ModelFacts, goal: &Goal, attempt: &Attempt<Goal>) -> Next<Goal> {
        let ModelFacts::ForGoal { role, proof, .. } = facts else {
            unreachable!("a plan gets the facts for its goal");
        };
        in_one_step(goal, attempt, *role, proof.clone())
    }

    async fn run(
        &mut self,
        goal: &Goal,
        facts: &ModelFacts,
        _: &WriteAccess,
    ) -> Result<(), StoreError> {
        let ModelFacts::ForGoal { aspect, .. } = facts else {
            unreachable!("the model has no repairs");
        };
        self.send(Change::Apply(goal.clone(), *aspect)).await?;
        Ok(())
    }

    async fn fence(&mut self, kind: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        self.send(Change::Fence(kind)).await.map(FenceResult::At)
    }

    fn run_number(&self, facts: &ModelFacts) -> u64 {
        match facts {
            ModelFacts::Observed(seen) => seen.run,
            ModelFacts::ForGoal { run, .. } => *run,
        }
    }

    fn report(&mut self, facts: ModelFacts) -> Observation {
        let ModelFacts::Observed(seen) = facts else {
            unreachable!("a report gets the facts of an observation");
        };
        *seen
    }

    async fn answers(&mut self, primary: &Endpoint) -> Result<Option<bool>, StoreError> {
        tokio::time::sleep(ACTS_WITHIN).await;
        Ok(Some(self.stores.lock().sees(self.node, primary)))
    }
}
