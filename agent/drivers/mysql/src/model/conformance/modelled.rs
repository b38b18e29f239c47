//! The script's deployment in the model. The world has no agents here, so only the script makes
//! requests.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_core::failover::store::{
    Aspect, Attempt, Goal, Intents, Maintenance, Next, Observation, Proof, RequestError,
    StoreRequest, Upkeep,
};
use tenure_core::records::Mode;
use tenure_core::values::{Endpoint, Millis, Moment};
use tenure_simulated_drivers::Shelled;
use tenure_world::store::Flavor;
use tenure_world::world::model::{Answer, Model, refused};
use tenure_world::world::{Setup, World};

use super::{Deployment, NODES};
use crate::facts::Facts;
use crate::facts::dialect::Dialect;
use crate::model::Sql;
use crate::model::replication::TICK;
use crate::model::transactions::Transactions;
use crate::plan::Step;

/// The simulated time in which the script must end.
const ENDS_BY: Moment = Moment(600_000_000);

pub(super) struct Modelled {
    world: World,
    model: Shelled<Sql>,
    steps: Vec<Step>,
    /// The journal of each node.
    intents: BTreeMap<u64, Intents>,
}

impl Modelled {
    pub(super) fn new(dialect: Dialect) -> Self {
        let mut setup = Setup::new(1, Mode::STRICT).unassigned();
        setup.flavor = Flavor::Sql;
        setup.copy_time = Millis(200);
        let mut world = World::new(&setup);
        for node in NODES {
            world.kill_agent(node);
        }
        let model = Sql::with(&world, 0, Transactions::new(dialect, 0), || Millis(10));
        Self {
            world,
            model: model.into(),
            steps: Vec::new(),
            intents: BTreeMap::new(),
        }
    }

    fn tick(&mut self) {
        self.model.tick(&mut self.world);
        self.world.run(TICK);
    }

    fn reach(&mut self, node: u64, goal: &Goal, aspect: Aspect) -> Result<Proof, RequestError> {
        let at = self.model.database.at(node);
        let began = self.world.now;
        let mut stepped = began;
        let mut attempt = Attempt::new(aspect);
        loop {
            let reading = self.model.read(&mut self.world, at, goal, aspect)?;
            attempt.waited = Duration::from_millis(self.world.now.since(began).0);
            attempt.since_step = Duration::from_millis(self.world.now.since(stepped).0);
            let intents = self.intents.entry(node).or_default();
            attempt.open_intent = intents.open().cloned();
            match Shelled::<Sql>::plan(&reading, goal, &attempt) {
                Next::Take(planned) => {
                    let admitted = planned.admit(Maintenance::Off, intents, self.world.wall());
                    admitted.expect("the model meets every precondition");
                    self.steps.push(planned.step.clone());
                    self.model.run(
                        &mut self.world,
                        at,
                        &planned.step,
                        &reading,
                        Answer::Arrives,
                    )?;
                    attempt.taken.push(planned.step);
                    stepped = self.world.now;
                }
                Next::Reached(proof) => return Ok(proof),
                Next::NotYet(why) | Next::Blocked(why) => return Err(refused(&why)),
                Next::Wait(_) => {}
                Next::CloseIntent => intents.close(),
            }
            self.tick();
        }
    }
}

impl Deployment for Modelled {
    fn endpoint(&self, node: u64) -> Endpoint {
        self.model.database.instances[&node].endpoint.clone()
    }

    async fn carry_out(&mut self, node: u64, request: StoreRequest) -> Result<Proof, RequestError> {
        let at = self.model.database.at(node);
        self.model.accept(&mut self.world, at, &request);
        let proof = match &request {
            StoreRequest::Reach { goal, aspect } => self.reach(node, goal, *aspect)?,
            StoreRequest::Fence(kind) => {
                Proof::at(
                    self.model
                        .fence(&mut self.world, at, *kind, Answer::Arrives),
                )
            }
            StoreRequest::Probe(_)
            | StoreRequest::Rebuild(_)
            | StoreRequest::Restart
            | StoreRequest::Verify => {
                unreachable!("the script has no such request")
            }
        };
        self.model
            .concluded(&mut self.world, at, &request, Ok(None));
        Ok(proof)
    }

    async fn observe(&mut self, node: u64) -> (Observation, Option<Facts>) {
        let at = self.model.database.at(node);
        self.tick();
        if let Some(reading) = self.model.read_for_repairs(&mut self.world, at) {
            let upkeep = Upkeep {
                open_intent: self.intents.get(&node).and_then(Intents::open),
                ..Upkeep::default()
            };
            for repair in Shelled::<Sql>::repairs(&reading, upkeep).steps {
                let ran = self.model.run(
                    &mut self.world,
                    at,
                    &repair.planned.step,
                    &reading,
                    Answer::Arrives,
                );
                ran.expect("the repair succeeds");
            }
        }
        let reading = self.model.read_for_repairs(&mut self.world, at);
        let seen = self.model.observe(&mut self.world, at);
        (
            seen,
            reading.and_then(|reading| reading.facts.running().cloned()),
        )
    }

    fn take_steps(&mut self) -> Vec<Step> {
        std::mem::take(&mut self.steps)
    }

    async fn write(&mut self, _: u64) {
        self.world.writing = true;
        self.tick();
        self.world.writing = false;
    }

    async fn restart(&mut self, node: u64) {
        self.world.kill_store(node);
        self.tick();
        self.world.store_mut(node).restart(0);
    }

    async fn wait(&mut self, for_what: &str) {
        assert!(self.world.now < ENDS_BY, "the model waits for {for_what}");
        self.tick();
    }
}
