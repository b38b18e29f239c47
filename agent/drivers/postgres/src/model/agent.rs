//! The shell around the driver's real [`Memory`](crate::memory::Memory), which is called in the
//! same order as in `lib.rs`, `read.rs` and `run/`.

use std::rc::Rc;

use tenure_agent::driver::health::ProbeStatus;
use tenure_client::store::StoreError;
use tenure_core::failover::Presence;
use tenure_core::failover::store::{
    Aspect, Attempt, FenceKind, Goal, Next, Observation, RequestError, StoreRequest,
};
use tenure_core::records::Health;
use tenure_core::values::{Endpoint, Millis, Position};
use tenure_world::store::Process;
use tenure_world::world::model::refused;
use tenure_world::world::{World, node_of};

use super::Cluster;
use super::server::{Phase, lsn};
use crate::facts::snapshot::Snapshot;
use crate::facts::{Postmaster, Reading, ServerState};
use crate::memory::{Answers, FenceOrder, RunningAnswer, Stopped};
use crate::plan;

/// How often a standby's agent reads its primary.
const WATCH_EVERY: Millis = Millis(1_000);
/// How long an instance with foreign data stays blocked before an operator rebuilds it.
const OPERATOR_COMES_AFTER: Millis = Millis(2_000);

impl Cluster {
    fn read_primary(&self, world: &World, node: u64, at: &Endpoint) -> Result<Snapshot, String> {
        match self.reaches(world, node, node_of(at).0) {
            true => Ok(self.snapshot(world, node_of(at).0)),
            false => Err(format!("{at} does not answer")),
        }
    }

    /// What the server answers. `primary` reads its primary, given its own answer if it has one.
    fn answers(
        &self,
        world: &mut World,
        node: u64,
        primary: impl FnOnce(&World, Option<&Snapshot>) -> Option<Result<Snapshot, String>>,
    ) -> Answers {
        let (instance, now) = (&self.instances[&node], world.now);
        let store = world.store_at(self.at(node));
        let shown = || instance.shown.clone();
        let is_silent = store.process == Process::Frozen || store.unseen.is_some();
        let state = match instance.server.phase {
            Phase::Stopped => ServerState::Stopped(Box::new(Observation {
                presence: Presence::Exited,
                health: Health::Failing,
                position: shown().position,
                ..Observation::nothing()
            })),
            Phase::Starting(_) | Phase::Open if is_silent => {
                let mut seen = store.observe(now);
                if seen.is_unseen() {
                    let run = instance.memory.notes().runs.number();
                    seen = Observation::unseen(run, shown().role, shown().position, seen.note);
                }
                seen.position = shown().position;
                ServerState::Unanswered(Box::new(seen))
            }
            Phase::Starting(_) => ServerState::Starting,
            Phase::Open => {
                // A new session ends the statements of earlier ones.
                store.abandoned = None;
                let probe = ProbeStatus {
                    writes: store.writes(now),
                    stalled: store.stalled(now),
                    why: None,
                };
                let own = self.snapshot(world, node);
                return Answers::Running(Box::new(RunningAnswer {
                    primary: primary(world, Some(&own)),
                    own,
                    postmaster: Postmaster {
                        pid: 1,
                        name: String::new(),
                        user: 1,
                        segment_key: 1,
                        segment: instance.server.process,
                    },
                    probe,
                    deposal_due: None,
                }));
            }
        };
        let primary = primary(world, None).and_then(Result::ok);
        Answers::Other(state, primary.map(Box::new))
    }

    pub(super) fn read_for(
        &mut self,
        world: &mut World,
        node: u64,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<Reading, RequestError> {
        let request = StoreRequest::Reach {
            goal: goal.clone(),
            aspect,
        };
        let (is_writable, instance) = (self.store(world, node).writable, self.instance(node));
        instance.reading = None;
        instance.memory.accept(&request);
        if let Goal::Primary(goal) = goal
            && (!is_writable || goal.acks.replicas() < instance.promised_acks)
        {
            instance.promised_acks = goal.acks.replicas();
        }
        let answers = self.answers(world, node, |world, own| {
            let memory = &self.instances[&node].memory;
            let primary = memory.primary_to_read(own?, goal, aspect)?;
            Some(self.read_primary(world, node, primary))
        });
        if let Answers::Other(ServerState::Stopped(_) | ServerState::Unanswered(_), _) = answers {
            return Err(refused("the server does not answer"));
        }
        let reading = self.instance(node).memory.interpret(answers, world.now);
        // The world tells a model only of the requests that succeed.
        if let Next::Blocked(why) = plan::plan(&reading, goal, &Attempt::new(aspect)) {
            let (memory, error) = (&mut self.instance(node).memory, StoreError::Blocked(why));
            memory.concluded(&request, Err(&error), world.now);
            self.call_operator(world, node, goal);
        }
        Ok(reading)
    }

    /// An operator deals only with the data of another cluster. Any other block lasts, and fails
    /// the run.
    fn call_operator(&mut self, world: &World, node: u64, goal: &Goal) {
        let system = |node| &self.server(node).timelines.target.system;
        if let Goal::Replica { primary, .. } = goal
            && system(node) != system(node_of(primary).0)
        {
            let comes = world.now.after(OPERATOR_COMES_AFTER);
            self.instance(node).rebuilt_at.get_or_insert(comes);
        }
    }

    fn let_operator_rebuild(&mut self, world: &mut World, node: u64) {
        let epoch = world.assignment_of(&world.services[self.service]).epoch;
        let (is_writable, instance) = (self.store(world, node).writable, self.instance(node));
        if instance.rebuilt_at.take_if(|at| world.now >= *at).is_some() && !is_writable {
            world.count("rebuilt by an operator");
            instance.memory.rebuild(epoch);
        }
    }

    /// As in the real loop, the repairs and the report share a reading unless a step comes between.
    pub(super) fn read_observation(&mut self, world: &mut World, node: u64) -> Rc<Reading> {
        let (now, instance) = (world.now, self.instance(node));
        if let Some((_, reading)) = instance.reading.take().filter(|(at, _)| *at == now) {
            return reading;
        }
        let is_due = now.since(instance.watched_at) >= WATCH_EVERY;
        let watched = is_due.then(|| instance.memory.wishes().watch).flatten();
        if is_due {
            instance.watched_at = now;
        }
        self.let_operator_rebuild(world, node);
        let answers = self.answers(world, node, |world, _| {
            self.read_primary(world, node, &watched?).ok().map(Ok)
        });
        Rc::new(self.instance(node).memory.interpret(answers, now))
    }

    pub(super) fn observation(&mut self, world: &mut World, node: u64) -> Observation {
        let (reading, now) = (self.read_observation(world, node), world.now);
        let store = world.store_at(self.at(node));
        let instance = self.instance(node);
        let mut seen = instance.memory.report(&reading, now);
        if reading.facts().is_some() {
            // A real disk keeps what a server with these settings has committed. The world's may
            // not.
            let kept = store.observe(now).continues;
            seen.continues = seen.continues.filter(|run| kept == Some(*run));
            // The world drops the requests of a dead agent for a run that was not reported.
            store.run = seen.run;
            instance.shown = seen.clone();
        }
        store.hides_position = seen.position == Position::Unknown;
        seen
    }

    pub(super) fn fence_server(
        &mut self,
        world: &mut World,
        node: u64,
        kind: FenceKind,
    ) -> Position {
        let (store, now) = (self.store(world, node), world.now);
        let (is_writable, stalled, shown) = (store.writable, store.stalled(now), store.shown);
        let memory = &mut self.instance(node).memory;
        memory.accept(&StoreRequest::Fence(kind));
        let checkpoint = match memory.before_fence(kind, stalled, now) {
            FenceOrder::ReadBack if is_writable => {
                world.broken(&format!("n{node} counts as fenced, but takes writes"))
            }
            FenceOrder::ReadBack => {
                let seen = self.observation(world, node);
                let is_reported = seen.run != 0 && seen.run == shown;
                return if is_reported {
                    seen.position
                } else {
                    Position::Unknown
                };
            }
            FenceOrder::ShutDown(_) if is_writable => Some(lsn(self.shut_down(world, node))),
            FenceOrder::ShutDown(_) | FenceOrder::Stop => None,
        };
        self.stop(world, node);
        let instance = self.instance(node);
        instance.reading = None;
        instance.memory.fenced(Stopped { checkpoint }, now)
    }
}
