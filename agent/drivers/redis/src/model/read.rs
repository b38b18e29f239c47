//! Answers the real memory's questions from the modelled database, as `crate::read` answers them
//! from Redis.

use std::collections::BTreeMap;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::release::FoundSettings;
use tenure_agent::driver::shell::Tasks as _;
use tenure_client::store::{Purpose, StoreError};
use tenure_core::failover::store::RequestError;
use tenure_core::records::Health;
use tenure_core::values::{Endpoint, Moment};
use tenure_world::store::Store;
use tenure_world::world::model::{At, refused};
use tenure_world::world::{World, node_of};

use super::server::{Server, address, attached_to, store_of};
use super::{Instance, RedisModel};
use crate::facts::account::account_of;
use crate::facts::answers::{
    Answers, BRIEF_PARAMETERS, Background, Findings, Question, Replicas, Reply, Scope,
    StatusQuestion,
};
use crate::facts::info::{MemoryUse, Persistence, Process};
use crate::facts::members::Client;
use crate::facts::notes::Fork;
use crate::facts::status::Status;
use crate::facts::tail::SaveOutcome;
use crate::facts::{Facts, Primary};
use crate::memory::Memory;

const VERSION: &str = "7.0.15";

impl RedisModel {
    /// Asks, answers and interprets, as `Redis::read` does.
    pub(super) fn read_for(
        &mut self,
        world: &mut World,
        at: At,
        purpose: Purpose<'_>,
    ) -> Result<Facts, StoreError> {
        let now = world.now;
        let instance = self.current(world, at);
        let first = match purpose {
            Purpose::Observation => {
                let question = instance.shell.memory().observation_question();
                question.expect("the model has no start program")
            }
            Purpose::Goal(goal, aspect) => Memory::goal_question(goal, aspect),
        };
        let own = instance.server.status(world, at, first);
        let mut answers = Answers::new(own, instance.background(world, at));
        if first == StatusQuestion::BriefWithReplicas {
            answers.replicas = Reply::Given(instance.server.replicas(world, at));
        }
        while let Some(question) = self
            .instance(at)
            .shell
            .memory()
            .next_question(purpose, &answers, now)
        {
            self.answer(world, at, question, &mut answers);
        }
        self.instance(at)
            .remember(|memory, now| memory.interpret(purpose, answers, now))
    }

    fn answer(&mut self, world: &mut World, at: At, question: Question, answers: &mut Answers) {
        match question {
            Question::Replicas => {
                answers.replicas = Reply::Given(self.instance(at).server.replicas(world, at));
            }
            Question::Primary(primary) => {
                answers.primary = Some(self.read_primary(world, at, &primary));
            }
            Question::FreeSpace => answers.free_space = Reply::Given(u64::MAX),
            Question::FormerSettings => {
                answers.former_settings = Reply::Given(FoundSettings::Incomplete)
            }
            Question::RefusedWrites => answers.refused_writes = Reply::Given(0),
            Question::UpstreamPosition(_) => unreachable!("no link of the model is silent"),
            Question::Checks(_) => {
                let mut findings = Findings::default();
                if store_of(world, at).health == Health::Degraded {
                    findings.warnings.general = vec!["a check has failed".to_owned()];
                }
                answers.findings = Some(findings);
            }
        }
    }

    fn read_primary(
        &mut self,
        world: &mut World,
        at: At,
        primary: &Endpoint,
    ) -> Result<Primary, StoreError> {
        let there = reach(world, at, primary).map_err(|error| StoreError::Refused {
            what: "the agent's request".to_owned(),
            answer: error.why().to_string(),
        })?;
        let server = &self.current(world, there).server;
        let (host, port) = address(at);
        let account = account_of(&host, port, &server.run);
        Ok(Primary {
            run: server.run.clone(),
            replication: server.replication(world, there),
            user: server.accounts.contains_key(&account).then_some(account),
            version: VERSION.to_owned(),
            keys: keys(store_of(world, there), world.now),
            lacks_working_save: false,
        })
    }
}

/// The instance at this endpoint, if it answers the agent of `at`.
pub(super) fn reach(world: &World, at: At, other: &Endpoint) -> Result<At, RequestError> {
    if !world.sees(at, other) {
        return Err(refused("the other instance does not answer"));
    }
    Ok(At {
        node: node_of(other).0,
        ..at
    })
}

/// Each write has made one key. While Redis loads its data, it may not have come to the first of
/// them.
fn keys(store: &Store, now: Moment) -> u64 {
    if now < store.loads_until {
        return 0;
    }
    store.log.len() as u64
}

impl Server {
    /// Has nothing that the question does not ask for, so that the plan cannot rely on more.
    pub(super) fn status(&self, world: &World, at: At, question: StatusQuestion) -> Status {
        let store = store_of(world, at);
        let is_loading = world.now < store.loads_until;
        let mut config = BTreeMap::from([
            ("masteruser", self.masteruser.clone()),
            ("min-replicas-max-lag", self.max_lag.to_string()),
            ("min-replicas-to-write", self.min_replicas.to_string()),
            ("replica-announce-ip", self.announced_ip.clone()),
            ("replica-announce-port", self.announced_port.to_string()),
            ("replica-read-only", "yes".to_owned()),
        ]);
        if self.syncs_each_write {
            config.insert("appendfsync", "always".to_owned());
            config.insert("no-appendfsync-on-rewrite", "no".to_owned());
        }
        let mut link = self.link(store);
        if question.scope() == Scope::Brief {
            config.retain(|name, _| BRIEF_PARAMETERS.contains(name));
            link = "";
        }
        let has_test_write = question == StatusQuestion::ObservationWithTestWrite && !is_loading;
        Status {
            process: Process {
                run: self.run.clone(),
                version: VERSION.to_owned(),
                ..Process::default()
            },
            replication: self.replication(world, at),
            persistence: Persistence {
                loading: is_loading,
                is_appending: self.syncs_each_write,
                ..Persistence::default()
            },
            memory: MemoryUse::default(),
            keys: keys(store, world.now),
            rejected: 0,
            dropped_keys: 0,
            is_failing_over: false,
            link_silent_s: 0,
            is_probed: false,
            lacks_probe: false,
            test_write: store.test_write().filter(|_| has_test_write),
            link: link.to_owned(),
            config,
        }
    }

    /// A replica's connection has the number of its node.
    fn replicas(&self, world: &World, at: At) -> Replicas {
        let connection = |replica: At| {
            let (host, port) = address(replica);
            Client {
                id: replica.node,
                user: account_of(&host, port, &self.run),
                host,
                ..Client::default()
            }
        };
        Replicas {
            attached: self.replication(world, at).attached,
            connections: attached_to(world, at).map(connection).collect(),
            users: Some(self.accounts.keys().cloned().collect()),
        }
    }
}

impl Instance {
    fn background(&mut self, world: &World, at: At) -> Background {
        let comparing = match self.tasks.compared.clone() {
            Some((key, output)) => LongStepState::Done { key, output },
            None => LongStepState::Idle,
        };
        Background {
            saving: self.saving(world.now),
            comparing,
            to_depose: self.shell.host().deposal_due(),
            may_relink: self.tasks.loans.is_empty(),
            probe: self.probe(store_of(world, at), world.now),
        }
    }

    /// What the test writes show.
    pub(super) fn probe(&self, store: &Store, now: Moment) -> ProbeStatus {
        if !self.tasks.is_probing {
            return ProbeStatus::default();
        }
        ProbeStatus {
            writes: store.writes(now),
            stalled: store.stalled(now),
            why: store
                .jammed
                .then(|| "the test write gets no reply".to_owned()),
        }
    }

    /// The state of the save. Its writes are safe only once it has ended.
    pub(super) fn saving(&mut self, now: Moment) -> LongStepState<Fork, SaveOutcome> {
        let Some(save) = &mut self.tasks.saving else {
            return LongStepState::Idle;
        };
        let key = save.fork.clone();
        if now < save.ends {
            return LongStepState::Running { key, bytes: 0 };
        }
        self.saved.extend(save.writes.drain(..));
        let output = SaveOutcome::Saved(save.tail.clone());
        LongStepState::Done { key, output }
    }
}
