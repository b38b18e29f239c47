//! Builds the real facts from the model, as `crate::read` builds them from the answers of Redis.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::net::host_and_port;
use tenure_agent::driver::settings::OnDiverged;
use tenure_core::store::{Aspect, Goal, RequestError};
use tenure_core::{Endpoint, Moment};
use tenure_world::store::Store;
use tenure_world::world::model::{At, refused};
use tenure_world::world::{World, node_of};

use super::server::{MAX_LAG, Server, address, attached_to, endpoint, store_of};
use super::{Instance, RedisModel};
use crate::facts::account::account_of;
use crate::facts::info::{MemoryUse, Persistence, Process};
use crate::facts::members::{Attachments, Client};
use crate::facts::notes::Fork;
use crate::facts::status::Status;
use crate::facts::tail::SaveOutcome;
use crate::facts::{Chores, Facts, Pause, Paused, PlanSettings, Primary};

const VERSION: &str = "7.0.15";

impl RedisModel {
    pub(super) fn read_for(
        &mut self,
        world: &mut World,
        at: At,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<Facts, RequestError> {
        let instance = self.current(world, at);
        instance.agent.is_managed |= aspect != Aspect::Position;
        let mut attachments = None;
        match (goal, aspect) {
            (Goal::Primary(goal), Aspect::Members) => {
                instance.agent.members = Some(goal.members.values().map(host_and_port).collect());
                attachments = instance.attachments(world, at);
            }
            (Goal::Replica { .. }, Aspect::Role) => instance.agent.members = None,
            (Goal::Primary(_) | Goal::Replica { .. } | Goal::Idle, _) => {}
        }
        let run = &instance.server.run;
        if instance.notes.run.get_or_insert_with(|| run.clone()) != run {
            return Err(refused("Redis was restarted"));
        }
        let store = store_of(world, at);
        if goal.relies_on_data(aspect) && store.shown != store.run {
            return Err(refused(
                "the replica has lost writes since the agent last observed it",
            ));
        }
        let mut facts = instance.facts(world, at);
        facts.attachments = attachments;
        if let (Goal::Replica { epoch, primary, .. }, Aspect::Role) = (goal, aspect)
            && facts.refuses_writes()
            && !(facts.is_attached_to(primary) && facts.notes.follows(*epoch, primary))
        {
            facts.primary = Some(self.read_primary(world, at, primary)?);
            facts.free_space = Some(u64::MAX);
        }
        Ok(facts)
    }

    fn read_primary(
        &mut self,
        world: &mut World,
        at: At,
        primary: &Endpoint,
    ) -> Result<Primary, RequestError> {
        let there = reach(world, at, primary)?;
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
    pub(super) fn status(&self, world: &World, at: At) -> Status {
        let store = store_of(world, at);
        Status {
            process: Process {
                run: self.run.clone(),
                version: VERSION.to_owned(),
                ..Process::default()
            },
            replication: self.replication(world, at),
            persistence: Persistence {
                loading: world.now < store.loads_until,
                ..Persistence::default()
            },
            memory: MemoryUse::default(),
            keys: keys(store, world.now),
            rejected: 0,
            is_failing_over: false,
            link_silent_s: 0,
            is_probed: false,
            test_write: None,
            link: self.link(store).to_owned(),
            config: BTreeMap::from([
                ("masteruser", self.masteruser.clone()),
                ("min-replicas-max-lag", self.max_lag.to_string()),
                ("min-replicas-to-write", self.min_replicas.to_string()),
                ("replica-announce-ip", self.announced_ip.clone()),
                ("replica-announce-port", self.announced_port.to_string()),
                ("replica-read-only", "yes".to_owned()),
            ]),
        }
    }
}

impl Instance {
    /// Puts the notes beside a reading.
    pub(super) fn facts(&mut self, world: &World, at: At) -> Facts {
        Facts {
            own: self.server.status(world, at),
            primary: None,
            attachments: None,
            saving: self.saving(world.now),
            comparing: self.agent.comparing(),
            free_space: None,
            save_avoided_for: Duration::ZERO,
            is_resync_paused: false,
            notes: self.notes.clone(),
            settings: PlanSettings {
                endpoint: endpoint(at),
                announced: address(at),
                shared_user: None,
                max_lag: MAX_LAG.to_string(),
                link_within: Duration::from_millis(100),
                on_diverged: OnDiverged::SaveAndResync,
                save_dir: String::new(),
            },
            is_managed: self.agent.is_managed,
            is_fence_due: self.agent.is_fence_due,
            paused: self.agent.paused.map(|(pause, since)| Paused {
                pause,
                lasted: Duration::from_millis(world.now.since(since).0),
            }),
            chores: Chores::default(),
        }
    }

    /// The state of the save. Its writes are safe only once it has ended.
    pub(super) fn saving(&mut self, now: Moment) -> LongStepState<Fork, SaveOutcome> {
        let Some(save) = &mut self.agent.saving else {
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

    /// A replica's connection has the number of its node.
    fn attachments(&mut self, world: &World, at: At) -> Option<Attachments> {
        let members = self.agent.members.clone()?;
        self.notes.adopted_up_to.get_or_insert(0);
        let connection = |replica: At| {
            let (host, port) = address(replica);
            Client {
                port: 0,
                age_s: 0,
                idle_s: 0,
                id: replica.node,
                user: account_of(&host, port, &self.server.run),
                host,
                name: String::new(),
                command: String::new(),
                is_blocked: false,
            }
        };
        Some(Attachments {
            members,
            attached: self.server.replication(world, at).attached,
            connections: attached_to(world, at).map(connection).collect(),
            users: Some(self.server.accounts.keys().cloned().collect()),
        })
    }

    pub(super) fn read_for_observation(&mut self, world: &World, at: At) -> Facts {
        let agent = &mut self.agent;
        let is_another = self.notes.run.as_ref() != Some(&self.server.run);
        if is_another {
            agent.is_fence_due |= self.notes.run.is_some() && agent.is_managed;
            agent.members = None;
            agent.paused = None;
            agent.to_depose = None;
            agent.forget_tail();
            self.notes.note_new_run(&self.server.run);
        }
        if !std::mem::replace(&mut agent.has_looked, true) && !is_another && agent.paused.is_none()
        {
            match self.server.status(world, at).inherited_pause(&self.notes) {
                Some(pause @ (Pause::WaitingForReplicas | Pause::Adoption)) => {
                    agent.paused = Some((pause, world.now))
                }
                Some(Pause::SwitchoverFence) => agent.is_fence_due = true,
                None => {}
            }
        }
        if store_of(world, at).linked && agent.is_managed {
            self.notes.note_link(&self.server.status(world, at));
        }
        let mut facts = self.facts(world, at);
        if facts.own.replication.upstream.is_none() {
            facts.attachments = self.attachments(world, at);
        }
        facts.chores.to_depose = self.agent.to_depose.clone().map(|(former, _)| former);
        if self.agent.loans.is_empty() {
            facts.chores.members_to_help = self.agent.members.clone().unwrap_or_default();
        }
        facts
    }
}
