//! Performs the script in the model, in a world without servers and agents.

use std::time::Duration;

use tenure_client::store::Purpose;
use tenure_core::failover::store::{
    Aspect, Attempt, Goal, Next, Proof, StepKind, StoreRequest, Upkeep,
};
use tenure_core::records::Mode;
use tenure_core::values::Millis;
use tenure_simulated_drivers::Shelled;
use tenure_world::store::Flavor;
use tenure_world::world::model::{Answer, At, Model as _};
use tenure_world::world::{Setup, World};

use super::script::Act;
use super::{NODES, ProofSummary, Record};
use crate::model::RedisModel;
use crate::model::server::endpoint;
use crate::plan::Step;

/// So many observations outlast the agent's pauses.
const OBSERVATIONS: usize = 40;
const OBSERVE_EVERY: Millis = Millis(40);

pub(super) struct Modelled {
    world: World,
    model: Shelled<RedisModel>,
    /// The steps since the previous act.
    steps: Vec<(u64, Step)>,
    writes: u64,
}

fn at(node: u64) -> At {
    At { node, service: 0 }
}

impl Modelled {
    pub(super) fn start() -> Self {
        let mut world = World::new(&Setup {
            flavor: Flavor::Redis,
            ..Setup::new(1, Mode::STRICT).unassigned()
        });
        for node in NODES {
            world.kill_agent(node);
            world.kill_server(node);
        }
        let mut started = Self {
            model: Shelled::new(&world, 0),
            world,
            steps: Vec::new(),
            writes: 0,
        };
        started.settle();
        started
    }

    pub(super) fn perform(&mut self, act: &Act) -> Record {
        self.steps.clear();
        let mut proof = None;
        match act {
            Act::Ask(node, request) | Act::Refused(node, request) => {
                proof = self.carry_out(at(*node), &request.with(|node| endpoint(at(node))));
            }
            Act::Write(node) => {
                self.writes += 1;
                assert!(self.world.store(*node).takes_writes(self.world.now));
                self.world.store_mut(*node).log.push(self.writes);
            }
            Act::Restart(node) => self.world.store_mut(*node).restart(0),
            Act::RestartFromAof(node) => {
                let history = self.world.new_history();
                self.world.store_mut(*node).restart(0);
                self.world.store_mut(*node).forget_history(history);
            }
        }
        self.settle();
        let seen = NODES.map(|node| {
            let steps = self.steps.iter().filter(|(of, _)| *of == node);
            let reading = self
                .model
                .read_for(&mut self.world, at(node), Purpose::Observation);
            let facts = reading.unwrap().facts.running().unwrap().clone();
            (facts, steps.map(|(_, step)| step.clone()).collect())
        });
        Record::new(proof.as_ref().map(ProofSummary::of), &seen)
    }

    fn carry_out(&mut self, at: At, request: &StoreRequest) -> Option<Proof> {
        self.model.accept(&mut self.world, at, request);
        match request {
            StoreRequest::Reach { goal, aspect } => self.reach(at, request, goal, *aspect),
            StoreRequest::Fence(kind) => {
                let position = self
                    .model
                    .fence(&mut self.world, at, *kind, Answer::Arrives);
                self.model.concluded(&mut self.world, at, request, Ok(None));
                Some(Proof::at(position))
            }
            StoreRequest::Probe(_)
            | StoreRequest::Rebuild(_)
            | StoreRequest::Restart
            | StoreRequest::Verify => {
                unreachable!("the script has no such request")
            }
        }
    }

    fn reach(
        &mut self,
        at: At,
        request: &StoreRequest,
        goal: &Goal,
        aspect: Aspect,
    ) -> Option<Proof> {
        let mut attempt = Attempt::new(aspect);
        loop {
            let facts = self.model.read(&mut self.world, at, goal, aspect).ok()?;
            match Shelled::<RedisModel>::plan(&facts, goal, &attempt) {
                Next::Take(planned) => {
                    if let StepKind::Destructive(intent) = &planned.kind {
                        attempt.open_intent = Some(intent.clone());
                    }
                    self.steps.push((at.node, planned.step.clone()));
                    self.model.before_step(at, attempt.open_intent.as_ref());
                    self.model
                        .run(&mut self.world, at, &planned.step, &facts, Answer::Arrives)
                        .ok()?;
                    attempt.taken.push(planned.step);
                    attempt.since_step = Duration::ZERO;
                }
                Next::Reached(proof) => {
                    self.model
                        .concluded(&mut self.world, at, request, Ok(Some(&facts)));
                    return Some(proof);
                }
                Next::Wait(_) | Next::CloseIntent => {}
                Next::NotYet(_) | Next::Blocked(_) => return None,
            }
            assert!(
                attempt.taken.len() < Attempt::<Step>::STEPS_MAX,
                "{attempt:?}"
            );
            self.world.run(Millis(1));
            attempt.waited += Duration::from_millis(1);
            attempt.since_step += Duration::from_millis(1);
        }
    }

    fn settle(&mut self) {
        for _ in 0..OBSERVATIONS {
            self.world.run(OBSERVE_EVERY);
            for node in NODES {
                self.observe(at(node));
            }
        }
    }

    fn observe(&mut self, at: At) {
        if let Some(facts) = self.model.read_for_repairs(&mut self.world, at) {
            for repair in Shelled::<RedisModel>::repairs(&facts, Upkeep::default()).steps {
                let step = repair.planned.step;
                // Each real server has its agent, so that none of them is lent a login.
                if !matches!(step, Step::Relink(_)) {
                    self.model
                        .run(&mut self.world, at, &step, &facts, Answer::Arrives)
                        .expect("a repair works");
                    self.steps.push((at.node, step));
                }
            }
        }
        let run = self.model.observe(&mut self.world, at).run;
        self.world.store_at(at).shown = run;
    }
}
