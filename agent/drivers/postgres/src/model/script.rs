//! Three servers without a leader, to which a test gives the goals.

use std::time::Duration;

use tenure_core::failover::store::{
    Acks, Aspect, Attempt, FenceKind, Goal, Halt, Maintenance, Next, PrimaryGoal, ReplicaKind,
    StoreRequest, Upkeep,
};
use tenure_core::records::Mode;
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId};
use tenure_simulated_drivers::Shelled;
use tenure_world::store::Flavor;
use tenure_world::world::model::{Answer, Failure, Model as _};
use tenure_world::world::{Setup, World};

use super::Modelled;
use super::server::length;
use crate::facts::snapshot::Snapshot;
use crate::plan::Step;

/// How often the world lets the servers work.
const TICK: Millis = Millis(5);

pub(crate) struct Script {
    pub(crate) world: World,
    model: Shelled<Modelled>,
}

pub(crate) fn endpoint(node: u64) -> Endpoint {
    Endpoint::new(&format!("n{node}:1")).unwrap()
}

/// The goal of a primary whose commits wait for `acks` of the two others.
pub(crate) fn lead(node: u64, epoch: u64, acks: u32) -> Goal {
    let others = (1..=3).filter(|other| *other != node);
    Goal::Primary(PrimaryGoal {
        epoch: Epoch(epoch),
        acks: Acks::WaitFor(acks),
        members: others.map(|node| (NodeId(node), endpoint(node))).collect(),
        pause: None,
    })
}

pub(crate) fn follow(primary: u64, epoch: u64, kind: ReplicaKind) -> Goal {
    Goal::Replica {
        epoch: Epoch(epoch),
        primary: endpoint(primary),
        kind,
    }
}

fn name(step: &Step) -> String {
    let shown = format!("{step:?}");
    shown.split('(').next().unwrap().to_owned()
}

impl Script {
    /// Three servers after `initdb`.
    pub(crate) fn empty() -> Self {
        let mut setup = Setup::new(1, Mode::STRICT).unassigned();
        setup.flavor = Flavor::Sql;
        let mut world = World::new(&setup);
        world.node_ids().for_each(|node| world.kill_agent(node));
        (1..=3).for_each(|server| world.kill_server(server));
        let mut model = Shelled::<Modelled>::new(&world, 0);
        for instance in model.database.cluster.instances.values_mut() {
            instance.server.replay.takes = Millis(0);
        }
        let mut script = Self { world, model };
        script.pass(TICK);
        script
    }

    /// Node 1 is the primary of epoch 1, and both others have all of its writes.
    pub(crate) fn serving() -> Self {
        let mut script = Self::empty();
        script.pursue(1, &lead(1, 1, 1));
        for node in [2, 3] {
            script.pursue(node, &follow(1, 1, ReplicaKind::Reader));
            script.pursue(node, &follow(1, 1, ReplicaKind::Member));
        }
        script.repair(1, &lead(1, 1, 1));
        // The second round makes the checkpoint for the list that the first has set.
        for node in [2, 3, 2, 3] {
            script.repair(node, &follow(1, 1, ReplicaKind::Member));
        }
        script.write(Millis(100));
        script
    }

    pub(crate) fn pass(&mut self, span: Millis) {
        for _ in 0..span.0.div_ceil(TICK.0) {
            self.model.tick(&mut self.world);
            self.world.run(TICK);
        }
    }

    /// Clients write for this long, and the standbys get the time to catch up.
    pub(crate) fn write(&mut self, span: Millis) {
        self.world.writing = true;
        self.pass(span);
        self.world.writing = false;
        self.pass(Millis(20));
    }

    pub(crate) fn fence(&mut self, node: u64) {
        let at = self.model.database.cluster.at(node);
        let request = StoreRequest::Fence(FenceKind::Full);
        self.model.accept(&mut self.world, at, &request);
        self.model
            .fence(&mut self.world, at, FenceKind::Full, Answer::Arrives);
    }

    pub(crate) fn snapshot(&self, node: u64) -> Snapshot {
        self.model.database.cluster.snapshot(&self.world, node)
    }

    /// How many records of the WAL a slot keeps.
    pub(crate) fn kept_by(&self, node: u64, slot: &str) -> Option<usize> {
        let from = self.snapshot(node).status.slot(slot)?.keeps_from?;
        Some(self.world.store(node).log.len() - length(from))
    }

    /// Makes one round of repairs, with a new reading of the primary. Returns its steps.
    pub(crate) fn repair(&mut self, node: u64, goal: &Goal) -> Vec<String> {
        let at = self.model.database.cluster.at(node);
        let instance = self.model.database.cluster.instance(node);
        instance.watched_at = Default::default();
        let reading = self.model.read_for_repairs(&mut self.world, at).unwrap();
        let upkeep = Upkeep {
            goal: Some(goal),
            open_intent: None,
            maintenance: Maintenance::Off,
        };
        let mut names = Vec::new();
        for repair in Shelled::<Modelled>::repairs(&reading, upkeep).steps {
            let step = &repair.planned.step;
            names.push(name(step));
            let ran = self
                .model
                .run(&mut self.world, at, step, &reading, Answer::Arrives);
            ran.unwrap();
        }
        names
    }

    /// Pursues a goal for up to a second, and repairs only a stopped server. Returns the steps, and
    /// why the goal was not reached.
    pub(crate) fn pursue(&mut self, node: u64, goal: &Goal) -> String {
        let (at, aspect) = (self.model.database.cluster.at(node), Aspect::Role);
        let (mut attempt, mut said, mut why) = (Attempt::new(aspect), Vec::new(), String::new());
        let request = StoreRequest::Reach {
            goal: goal.clone(),
            aspect,
        };
        self.model.accept(&mut self.world, at, &request);
        for _ in 0..200 {
            self.pass(TICK);
            attempt.waited += Duration::from_millis(TICK.0);
            attempt.since_step += Duration::from_millis(TICK.0);
            let Ok(reading) = self.model.read(&mut self.world, at, goal, aspect) else {
                said.extend(self.repair(node, goal));
                continue;
            };
            match Shelled::<Modelled>::plan(&reading, goal, &attempt) {
                Next::Take(planned) => {
                    let step = planned.step;
                    let ran = self
                        .model
                        .run(&mut self.world, at, &step, &reading, Answer::Arrives);
                    ran.unwrap();
                    said.push(name(&step));
                    attempt.taken.push(step);
                    attempt.since_step = Default::default();
                }
                Next::Reached(_) => {
                    self.model
                        .concluded(&mut self.world, at, &request, Ok(Some(&reading)));
                    return said.join(" ");
                }
                Next::Wait(_) | Next::CloseIntent => {}
                Next::NotYet(what) => (attempt, why) = (Attempt::new(aspect), what),
                Next::Blocked(why) => {
                    let failure = Failure::Halted(Halt::Blocked(why.clone()));
                    self.model
                        .concluded(&mut self.world, at, &request, Err(&failure));
                    return format!("{}; blocked: {why}", said.join(" "));
                }
            }
        }
        format!("{}; not yet: {why}", said.join(" "))
    }
}
