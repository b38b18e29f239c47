//! What the servers answer to a reading, and the operator who comes when one stays blocked.

use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::shell::{DriverMemory as _, Tasks as _};
use tenure_core::failover::Presence;
use tenure_core::failover::store::{Aspect, Goal, Observation, RequestError};
use tenure_core::records::Health;
use tenure_core::values::{Endpoint, Millis, Position};
use tenure_world::store::Process;
use tenure_world::world::model::refused;
use tenure_world::world::{World, node_of};

use super::Cluster;
use super::server::Phase;
use crate::facts::snapshot::Snapshot;
use crate::facts::{Postmaster, Reading, ServerState};
use crate::memory::{Answers, RunningAnswer};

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
                    let run = instance.shell.memory().run_number();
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

    pub(super) fn answer_for(
        &mut self,
        world: &mut World,
        node: u64,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<Answers, RequestError> {
        let (is_writable, instance) = (self.store(world, node).writable, self.instance(node));
        if let Goal::Primary(goal) = goal
            && (!is_writable || goal.acks.replicas() < instance.promised_acks)
        {
            instance.promised_acks = goal.acks.replicas();
        }
        let answers = self.answers(world, node, |world, own| {
            let memory = self.instances[&node].shell.memory();
            let primary = memory.primary_to_read(own?, goal, aspect)?;
            Some(self.read_primary(world, node, primary))
        });
        if let Answers::Other(ServerState::Stopped(_) | ServerState::Unanswered(_), _) = answers {
            return Err(refused("the server does not answer"));
        }
        Ok(answers)
    }

    /// An operator deals only with the data of another cluster. Any other block lasts, and fails
    /// the run.
    pub(super) fn call_operator(&mut self, world: &World, node: u64, goal: &Goal) {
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
            instance
                .remember(|memory, _| memory.rebuild(epoch))
                .unwrap();
        }
    }

    pub(super) fn answer_observation(&mut self, world: &mut World, node: u64) -> Answers {
        let (now, instance) = (world.now, self.instance(node));
        let is_due = now.since(instance.watched_at) >= WATCH_EVERY;
        let watched = instance.watched.clone().filter(|_| is_due);
        if is_due {
            instance.watched_at = now;
        }
        self.let_operator_rebuild(world, node);
        self.answers(world, node, |world, _| {
            self.read_primary(world, node, &watched?).ok().map(Ok)
        })
    }

    pub(super) fn complete(
        &mut self,
        world: &mut World,
        node: u64,
        reading: &Reading,
        seen: &mut Observation,
    ) {
        let now = world.now;
        let store = world.store_at(self.at(node));
        if reading.facts().is_some() {
            // A real disk keeps what a server with these settings has committed. The world's may
            // not.
            let kept = store.observe(now).continues;
            seen.continues = seen.continues.filter(|run| kept == Some(*run));
            // The world drops the requests of a dead agent for a run that was not reported.
            store.run = seen.run;
            self.instance(node).shown = seen.clone();
        }
        store.hides_position = seen.position == Position::Unknown;
    }
}
