//! What the modelled servers answer to the driver's queries.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::members::{LinkClaim, ReplicaLink, ReplicaLinks};
use tenure_agent::driver::shell::DriverMemory as _;
use tenure_client::store::StoreError;
use tenure_core::failover::store::{Aspect, Goal, RequestError};
use tenure_core::values::Endpoint;
use tenure_world::world::model::refused;
use tenure_world::world::{World, node_of};

use super::Sql;
use super::server::{Channel, Receiver};
use crate::answers::{
    Accounts, Answer, Answers, CopyFiles, GoalAnswers, Listing, MissingTables, ObservedAnswers,
    PrimaryGtids, Question, ServerAnswers,
};
use crate::facts::dialect::Dialect;
use crate::facts::events::Events;
use crate::facts::gtid::Gtids;
use crate::facts::row::Row;
use crate::facts::status::{LinkFailure, Replica, Replication, Status};
use crate::facts::tables::Contents;
use crate::facts::{Facts, Primary, Room};

impl Sql {
    pub(super) fn query_for_observation(&mut self, world: &World, node: u64) -> Answers<'static> {
        let asked = self.driver(node).tasks.asked_for_gtids.take();
        let server = self.server(node);
        let observed = ObservedAnswers {
            own: self.status(world, node),
            new_process: self.new_process(node),
            is_log_closed: false,
            primary_gtids: asked.and_then(|primary| self.primary_gtids(world, node, primary)),
            copy_files: CopyFiles {
                has_backup_beside: server.has_backup_beside,
                has_position: server.lacks_gtids,
            },
            overdue_write: None,
            write_waits_for_replicas: false,
            since_cut_off: None,
        };
        Answers {
            copier: self.copier(world.now, node),
            server: ServerAnswers::Observed(Box::new(observed)),
        }
    }

    pub(super) fn query_for_goal<'a>(
        &self,
        world: &World,
        node: u64,
        goal: &'a Goal,
        aspect: Aspect,
    ) -> Result<Answers<'a>, RequestError> {
        let memory = self.instances[&node].driver.shell.memory();
        let copier = self.copier(world.now, node);
        if memory.awaits_copy(goal, aspect)
            && let LongStepState::Running { .. } | LongStepState::Done { .. } = copier
        {
            let server = ServerAnswers::NotAsked;
            return Ok(Answers { copier, server });
        }
        if self.has_restarted_unseen(node) {
            return Err(refused("restarted since the agent last checked it"));
        }
        let is_of_members = matches!((goal, aspect), (Goal::Primary(_), Aspect::Members));
        let server = ServerAnswers::ForGoal(Box::new(GoalAnswers {
            goal,
            aspect,
            accounts: memory
                .needs_accounts(goal, aspect)
                .then(|| self.accounts(node)),
            attached: is_of_members.then(|| self.log_readers(world, node)),
            own: self.status(world, node),
        }));
        Ok(Answers { copier, server })
    }

    pub(super) fn answer(
        &mut self,
        world: &World,
        node: u64,
        question: Question,
        facts: &Facts,
    ) -> Result<Answer, StoreError> {
        let server = self.server(node);
        let tasks = &self.instances[&node].driver.tasks;
        let schemas = || Vec::from_iter((server.applied > 0).then(|| "app".to_owned()));
        Ok(match question {
            Question::Schemas => Answer::Schemas(schemas()),
            Question::CopyFault(primary) => {
                self.reach(world, node, &primary)?;
                Answer::CopyFault(None)
            }
            Question::CopyPosition => {
                let log = &self.store(world, node).log;
                Answer::CopyPosition(server.copied_up_to(&self.transactions, log))
            }
            Question::SavedTail => Answer::SavedTail(tasks.tail.clone()),
            Question::Primary(primary) => {
                Answer::Primary(Box::new(self.primary(world, node, &primary, facts)))
            }
            Question::Contents(primary) => Answer::Contents {
                own: self.contents(world, node),
                theirs: self.contents(world, self.reach(world, node, &primary)?),
            },
            Question::RoomToSave => Answer::RoomToSave(Room::default()),
            Question::RoomToCopy(..) => Answer::RoomToCopy(None),
            Question::LogFilter => Answer::LogFilter(Some(None)),
            Question::Listing => Answer::Listing(self.listing(world, node)),
            Question::ConnectionUse => Answer::ConnectionUse(None),
            Question::Unfenced => {
                Answer::Unfenced(self.instances[&node].driver.shell.host().deposal_due())
            }
            Question::BlockedCopy => Answer::BlockedCopy(false),
            Question::Members(_) => Answer::Members(Vec::new()),
            Question::Registered => {
                let row = |id: u64| Row::of(&[("server_id", &id.to_string())]);
                Answer::Registered(self.attached(world, node).map(row).collect())
            }
            Question::Attached => Answer::Attached(Some(self.log_readers(world, node))),
            Question::Glance(why, primary) => {
                let other = primary.and_then(|primary| self.reach(world, node, &primary).ok());
                Answer::Glance(why, other.map(|other| Box::new(self.status(world, other))))
            }
            Question::WorkerError => Answer::WorkerError(None),
            Question::Files => Answer::Files {
                secret_error: None,
                kept_data: None,
            },
            Question::Accounts => Answer::Accounts(self.accounts(node)),
            Question::Heartbeat => Answer::Heartbeat(true),
            Question::BrokenTables => Answer::BrokenTables(Vec::new()),
            Question::Events => Answer::Events(Events::default()),
            Question::WaitOf(connection) => Answer::WaitOf(connection, None),
            Question::TestWrite => Answer::TestWrite(None),
            Question::Unmanaged => Answer::Unmanaged {
                registered: Some(self.attached(world, node).count()),
                schemas: Some(schemas()),
            },
            Question::Logins => Answer::Logins(None),
            Question::Probe => Answer::Probe(ProbeStatus::default()),
        })
    }

    /// The name of the server's process, unless the notes have it.
    fn new_process(&self, node: u64) -> Option<String> {
        let name = format!("n{node} {}", self.server(node).restarts);
        let known = self.instances[&node]
            .driver
            .shell
            .memory()
            .notes()
            .runs
            .process();
        (known != Some(name.as_str())).then_some(name)
    }

    /// Whether the server has restarted since the agent observed it last. The connection for steps
    /// then refuses to go on.
    pub(super) fn has_restarted_unseen(&self, node: u64) -> bool {
        let notes = self.instances[&node].driver.shell.memory().notes();
        notes.runs.process().is_some() && self.new_process(node).is_some()
    }

    /// What a server says of itself.
    pub(super) fn status(&self, world: &World, node: u64) -> Status {
        let dialect = self.dialect();
        let store = self.store(world, node);
        let server = self.server(node);
        let channel = server.channel.as_ref();
        let is_paused = world.now < store.quiesced_until;
        Status {
            dialect,
            read_only: !store.is_open(),
            sealed: dialect == Dialect::MariaDb || !store.is_open(),
            offline: false,
            replication: Replication {
                replica: channel.map(|channel| self.replica(world, node, channel)),
                channel: None,
                done: server.executed.shown(dialect),
                follows_from: Gtids::none(dialect),
            },
            waiting: Gtids::none(dialect),
            semi: server.semi_sync(self.attached(world, node).count() as u64),
            lineage: server.tables.lineage.clone(),
            values: server.values(dialect, node, is_paused),
        }
    }

    fn replica(&self, world: &World, node: u64, channel: &Channel) -> Replica {
        let store = self.store(world, node);
        let instance = &self.instances[&node];
        let can_connect = || !store.barred && world.upstream(node, self.service).is_some();
        let (receiving, receive_error) = match channel.receiver {
            Receiver::Running if store.linked => ("Yes", ""),
            Receiver::Running if can_connect() => ("Connecting", ""),
            Receiver::Running => ("Connecting", "error connecting to the primary"),
            Receiver::Stopped => ("No", ""),
            Receiver::Failed(error) => ("No", error),
        };
        let primary = &self.instances[&channel.primary];
        let is_denied = receiving == "Connecting"
            && world.sees(self.at(node), &primary.endpoint)
            && primary.server.tables.account(&instance.account).is_none();
        let received = channel.relay_start.as_ref().map(|start| {
            let received = instance.server.received(&self.transactions, &store.log);
            received.shown_since(self.dialect(), start)
        });
        Replica {
            host: format!("n{}", channel.primary),
            port: u16::try_from(self.service + 1).unwrap(),
            user: channel.user.clone(),
            receiving: receiving.to_owned(),
            applies: channel.applies,
            receive_error: receive_error.to_owned(),
            apply_error: String::new(),
            behind_s: None,
            received: received.unwrap_or(Gtids::none(self.dialect())),
            by_gtid: true,
            verifies: false,
            failure: if is_denied {
                LinkFailure::Denied
            } else {
                LinkFailure::Other
            },
            filter: None,
            is_encrypted: false,
            has_certificates: false,
            delay_s: 0,
            resumes_at: None,
        }
    }

    /// A server has tables once it has applied a client's write.
    fn contents(&self, world: &World, node: u64) -> Contents {
        let applied = &self.store(world, node).log[..self.server(node).applied];
        Contents {
            schemas: BTreeSet::new(),
            has_tables: applied
                .iter()
                .any(|entry| self.transactions.is_change(*entry)),
        }
    }

    /// Whether the agent of a node can log in at another server.
    pub(super) fn can_log_in(&self, world: &World, node: u64, other: u64) -> bool {
        world.sees(self.at(node), &self.instances[&other].endpoint)
            && self.store(world, other).refusal().is_ok()
    }

    /// The node of another server at which the agent can log in.
    pub(super) fn reach(
        &self,
        world: &World,
        node: u64,
        other: &Endpoint,
    ) -> Result<u64, StoreError> {
        let other = node_of(other).0;
        let reached = self.can_log_in(world, node, other).then_some(other);
        reached.ok_or_else(|| StoreError::timed_out("the agent's request", Duration::ZERO))
    }

    fn primary(
        &self,
        world: &World,
        node: u64,
        primary: &Endpoint,
        facts: &Facts,
    ) -> Result<Primary, StoreError> {
        let other = self.reach(world, node, primary)?;
        let tables = &self.server(other).tables;
        Ok(Primary {
            status: self.status(world, other),
            has_account: tables.account(&facts.settings.account).is_some(),
            twin: None,
            purged: None,
        })
    }

    fn primary_gtids(&self, world: &World, node: u64, primary: Endpoint) -> Option<PrimaryGtids> {
        let theirs = self.server(self.reach(world, node, &primary).ok()?);
        Some(PrimaryGtids {
            primary,
            executed: theirs.executed.shown(Dialect::MySql),
            purged: theirs.before_binlog.shown(Dialect::MySql),
        })
    }

    fn listing(&mut self, world: &World, node: u64) -> Listing {
        let listing = &mut self.driver(node).tasks.listing;
        let Some((primary, _)) = listing.take_if(|(_, at)| world.now >= *at) else {
            return listing.as_ref().map_or(Listing::Idle, |_| Listing::Running);
        };
        Listing::Ended(
            self.reach(world, node, &primary)
                .map(|other| MissingTables {
                    names: BTreeSet::new(),
                    after: self.server(other).executed.shown(self.dialect()),
                }),
        )
    }

    fn accounts(&self, node: u64) -> Accounts {
        let tables = &self.server(node).tables;
        Accounts {
            found: tables.accounts.clone(),
            lacks_clone_plugin: self.dialect() == Dialect::MySql && !tables.has_clone_plugin,
        }
    }

    /// The id of a replica's connection is the number of its node.
    fn log_readers(&self, world: &World, node: u64) -> ReplicaLinks {
        let link = |id| ReplicaLink {
            id,
            account: self.instances[&id].account.clone(),
            name: self.instances[&id].account.clone(),
            claim: LinkClaim::None,
        };
        ReplicaLinks {
            links: self.attached(world, node).map(link).collect(),
            ..ReplicaLinks::default()
        }
    }
}
