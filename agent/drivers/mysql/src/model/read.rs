//! The driver's notes, and the facts and reports that it makes of a server. This follows
//! `crate::read`.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_client::store::StoreError;
use tenure_core::store::{Aspect, Goal, Observation, Observed, RequestError, StoreRequest};
use tenure_core::{AckControl, Endpoint, Epoch, Health, Millis, Moment, Position, ReplicaKind};
use tenure_world::store::Process;
use tenure_world::world::model::refused;
use tenure_world::world::{World, node_of};

use super::Sql;
use super::rejoin::{Copying, FailedCopy};
use super::server::{Channel, Receiver};
use super::steps::Deposing;
use crate::facts::accounts::{self, AccountRules};
use crate::facts::dialect::Dialect;
use crate::facts::gtid::Gtids;
use crate::facts::status::{Replica, Replication, Status};
use crate::facts::tables::Contents;
use crate::facts::{
    Baseline, CopyFacts, CopyMethod, Facts, NonMember, Notes, PlanSettings, Primary, Reading, Role,
    Setup, Source, TableCheck, Tail, TailKey,
};
use crate::read::relay_log::RelayLog;
use crate::read::{COMPARED_FOR, is_shared, report};

/// How often the repairs run while nothing demands them.
const UPKEEP_EVERY: Millis = Millis(1_000);
/// How long replicas may take to attach to a new MySQL primary before its commits wait for one
/// more.
const ATTACH_WITHIN: Duration = Duration::from_secs(2);

/// What the agent knows of one instance.
#[derive(Debug, Clone, Default)]
pub(super) struct Driver {
    /// The journal.
    pub(super) notes: Notes,
    /// The server process that was observed last, by its number of restarts. The journal has this
    /// too.
    process: Option<u64>,
    /// The session of the agent at the latest tick.
    pub(super) session: u64,
    pub(super) memory: Memory,
}

/// What a restarted agent has forgotten.
#[derive(Debug, Clone)]
pub(super) struct Memory {
    pub(super) is_managed: bool,
    pub(super) is_fence_due: bool,
    is_set_up: bool,
    /// The accounts of the members.
    pub(super) members: Option<BTreeSet<String>>,
    pub(super) promoted_at: Option<Moment>,
    pub(super) earlier: Earlier,
    pub(super) tail: Option<(TailKey, Tail)>,
    pub(super) copying: Option<Copying>,
    pub(super) has_copy_ended: bool,
    /// What the real loop remembers of the latest report.
    reported_run: u64,
    pub(super) failed_copy: Option<FailedCopy>,
    pub(super) deposing: Option<Deposing>,
    next_upkeep: Moment,
    /// What the agent repeats while the server does not answer.
    shown_role: Observed,
    shown_position: Position,
}

/// What earlier readings of one server process have shown.
#[derive(Debug, Clone, Default)]
pub(super) struct Earlier {
    pub(super) source: Option<Source>,
    pub(super) attached_at: Option<Moment>,
    relay_log: RelayLog,
    done_when_observed: Option<Gtids>,
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            is_managed: false,
            is_fence_due: false,
            is_set_up: false,
            members: None,
            promoted_at: None,
            earlier: Earlier::default(),
            tail: None,
            copying: None,
            has_copy_ended: false,
            reported_run: 0,
            failed_copy: None,
            deposing: None,
            next_upkeep: Moment(0),
            shown_role: Observed::Nothing,
            shown_position: Position::Unknown,
        }
    }
}

impl Driver {
    pub(super) fn restart(&mut self) {
        self.memory = Memory {
            is_managed: self.notes.role.is_some(),
            ..Memory::default()
        };
    }

    pub(super) fn fulfilled(&mut self, request: &StoreRequest) {
        if let StoreRequest::Reach {
            goal: Goal::Primary(_) | Goal::Replica { .. },
            aspect: Aspect::Role,
        } = request
        {
            self.memory.is_fence_due = false;
            self.memory.tail = None;
            self.notes.role_reached();
        }
    }

    /// Whether the server has restarted since the agent observed it last.
    pub(super) fn is_unaware_of(&self, restarts: u64) -> bool {
        self.process.is_some_and(|known| known != restarts)
    }

    fn note_process(&mut self, restarts: u64) {
        let known = self.process.replace(restarts);
        if known == Some(restarts) {
            return;
        }
        let earlier = self.notes.run;
        self.notes.next_run();
        let is_next = known.is_some_and(|known| known + 1 == restarts);
        let was_primary = self.notes.primary_role().is_some() && !self.notes.is_replacing;
        self.notes.has_restarted = known.is_some();
        self.notes.continues = (is_next && was_primary).then_some(earlier);
        let memory = &mut self.memory;
        memory.members = None;
        memory.earlier = Earlier::default();
        memory.tail = None;
        memory.is_set_up = false;
        memory.promoted_at = None;
        memory.next_upkeep = Moment(0);
        memory.is_fence_due = memory.is_managed && known.is_some();
    }

    pub(super) fn note_new_data(&mut self) {
        self.memory.earlier = Earlier::default();
        self.memory.tail = None;
        self.memory.has_copy_ended = true;
        self.notes.new_data();
    }

    pub(super) fn forget_other_source(&mut self, epoch: Epoch, primary: &Endpoint) {
        let source = &mut self.memory.earlier.source;
        source.take_if(|source| !source.is_of(epoch, primary));
    }

    pub(super) fn note_source(&mut self, own: &Status, primary: &Endpoint, theirs: &Status) {
        let source = &mut self.memory.earlier.source;
        *source = Source::after(source.take(), own, primary, theirs);
    }
}

impl Sql {
    /// What a server says of itself.
    fn status(&self, world: &World, node: u64) -> Status {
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
            is_denied,
            filter: None,
            is_encrypted: false,
            has_certificates: false,
            delay_s: 0,
            resumes_at: None,
        }
    }

    /// The facts that every purpose has.
    pub(super) fn facts(&mut self, world: &World, node: u64) -> Facts {
        let own = self.status(world, node);
        let instance = self.instance(node);
        let Driver { notes, memory, .. } = &mut instance.driver;
        if notes.primary_role().is_none() && memory.earlier.relay_log.has_lost(&own.replication) {
            notes.next_run();
        }
        Facts {
            notes: notes.clone(),
            settings: PlanSettings {
                endpoint: instance.endpoint.clone(),
                account: instance.account.clone(),
                needs_tls: false,
                may_resync: true,
                copy_method: match own.dialect {
                    Dialect::MariaDb => CopyMethod::MariadbBackup,
                    Dialect::MySql => CopyMethod::ClonePlugin,
                },
                link_within: Duration::from_millis(100),
                apply_within: Duration::from_secs(2),
                is_managed: memory.is_managed,
                is_fence_due: memory.is_fence_due,
                has_wrong_heartbeat: false,
                can_be_reader: true,
                is_stuck: false,
            },
            source: memory.earlier.source.clone(),
            primary: None,
            setup: Vec::new(),
            non_members: Vec::new(),
            schemas: None,
            baseline: Baseline::default(),
            events: Default::default(),
            copy: CopyFacts {
                progress: memory.copying.as_ref().map(|_| "copying".to_owned()),
                has_ended: memory.has_copy_ended,
                is_prepared: memory
                    .copying
                    .as_ref()
                    .is_some_and(|copying| copying.prepared.is_some()),
                ..CopyFacts::default()
            },
            room: Default::default(),
            tail: memory.tail.clone(),
            upkeep: Default::default(),
            own,
        }
    }

    /// Gives the facts a reason for an unknown position, if the world says that the store cannot
    /// tell it.
    pub(super) fn hide_position(&self, world: &World, node: u64, facts: &mut Facts) {
        let store = self.store(world, node);
        if store.is_mute || world.now < store.loads_until {
            facts.notes.lacks_for_good = Some(String::new());
        }
    }

    pub(super) fn read_for(
        &mut self,
        world: &World,
        node: u64,
        goal: &Goal,
        aspect: Aspect,
    ) -> Result<Reading, RequestError> {
        let restarts = self.server(node).restarts;
        let driver = self.driver(node);
        driver.memory.is_managed |= aspect != Aspect::Position;
        if let (Goal::Replica { epoch, .. }, Aspect::Role) = (goal, aspect) {
            driver.notes.end_lapsed_order(*epoch);
            driver.memory.members = None;
            if driver.memory.copying.is_some() {
                return Ok(Reading::Copying("copying".to_owned()));
            }
        }
        if driver.is_unaware_of(restarts) {
            return Err(refused("restarted since the agent last checked it"));
        }
        let mut facts = self.facts(world, node);
        if aspect == Aspect::Role && *goal != Goal::Idle && facts.own.lineage.epoch().is_none() {
            let has_data = self.server(node).applied > 0;
            facts.schemas = Some(Vec::from_iter(has_data.then(|| "app".to_owned())));
        }
        let reported = self.driver(node).memory.reported_run;
        if goal.relies_on_data(aspect) && reported != 0 && reported != facts.notes.run {
            return Err(refused("it has lost writes since the last report"));
        }
        match (goal, aspect) {
            (_, Aspect::Position) | (Goal::Idle, _) => {}
            (Goal::Primary(goal), Aspect::Role) => {
                let instance = self.instance(node);
                if facts.own.read_only || goal.acks.replicas() < instance.promised_acks {
                    instance.promised_acks = goal.acks.replicas();
                }
                if !instance.driver.memory.is_set_up {
                    facts.setup = self.read_setup(node);
                }
            }
            (Goal::Primary(goal), Aspect::Members) => {
                let members = goal.members.values().map(accounts::replica_user);
                self.driver(node).memory.members = Some(members.collect());
                facts.setup = self.read_setup(node);
                facts.non_members = self.non_members(world, node);
            }
            (Goal::Primary(_), Aspect::Pause) => {}
            (
                Goal::Replica {
                    epoch,
                    primary,
                    kind,
                },
                _,
            ) => {
                if *kind == ReplicaKind::Reader {
                    facts.settings.account = accounts::READER.to_owned();
                }
                self.read_as_replica(world, node, &mut facts, *epoch, primary);
            }
        }
        self.hide_position(world, node, &mut facts);
        Ok(Reading::Running(Box::new(facts)))
    }

    fn read_as_replica(
        &mut self,
        world: &World,
        node: u64,
        facts: &mut Facts,
        epoch: Epoch,
        primary: &Endpoint,
    ) {
        let theirs = self.read_primary(world, node, primary, &facts.settings.account);
        let log = &self.store(world, node).log;
        facts.copy.copied_up_to = self.server(node).copied_up_to(&self.transactions, log);
        if theirs.is_ok() && facts.needs_baseline(primary) {
            let [own, theirs] = [node, node_of(primary).0].map(|node| self.contents(world, node));
            facts.baseline = Baseline::of(&facts.own, &own, &theirs);
        }
        let driver = self.driver(node);
        if facts.can_verify_copy() && theirs.is_ok() {
            driver.notes.tables = TableCheck::Passed;
            facts.notes.tables = TableCheck::Passed;
            driver.notes.unverified_copy = None;
            facts.notes.unverified_copy = None;
        }
        let failed = driver.memory.failed_copy.as_ref();
        facts.copy.failure = failed.and_then(|failed| failed.error(primary, world.now));
        if facts.attached_to(primary).is_some() {
            let source = facts.source.as_ref();
            let attached_at = driver.memory.earlier.attached_at;
            if source.is_some_and(|source| source.is_of(epoch, primary))
                && attached_at.is_some_and(|at| world.now.since(at) < Millis::from(COMPARED_FOR))
            {
                return;
            }
            driver.forget_other_source(epoch, primary);
            if let Ok(theirs) = &theirs
                && !theirs.status.read_only
                && is_shared(&facts.own, &theirs.status)
            {
                driver.note_source(&facts.own, primary, &theirs.status);
            }
        }
        facts.primary = Some(theirs);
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

    fn read_primary(
        &self,
        world: &World,
        node: u64,
        primary: &Endpoint,
        account: &str,
    ) -> Result<Primary, StoreError> {
        let other = node_of(primary).0;
        if !self.can_log_in(world, node, other) {
            return Err(StoreError::timed_out("the agent's request", Duration::ZERO));
        }
        Ok(Primary {
            status: self.status(world, other),
            has_account: self.server(other).tables.account(account).is_some(),
            has_twin: false,
            purged: None,
        })
    }

    fn read_setup(&mut self, node: u64) -> Vec<Setup> {
        let is_mysql = self.dialect() == Dialect::MySql;
        let instance = self.instance(node);
        let memory = &mut instance.driver.memory;
        let tables = &instance.server.tables;
        let rules = AccountRules {
            agent: "tenure",
            members: memory.members.as_ref(),
            needs_tls: false,
        };
        let mut setup = accounts::repairs(&tables.accounts, rules);
        if is_mysql && !memory.is_set_up && !tables.has_clone_plugin {
            setup.push(Setup::InstallClonePlugin);
        }
        memory.is_set_up |= setup.is_empty();
        setup
    }

    /// The id of a replica's connection is the number of its node.
    fn non_members(&self, world: &World, node: u64) -> Vec<NonMember> {
        let Some(members) = &self.instances[&node].driver.memory.members else {
            return Vec::new();
        };
        let mut non_members = Vec::new();
        for id in self.attached(world, node) {
            let account = &self.instances[&id].account;
            if !members.contains(account) {
                let name = account.clone();
                non_members.push(NonMember { id, name });
            }
        }
        non_members
    }

    /// Notes what each answer to an observation shows.
    fn note_answer(&mut self, world: &World, node: u64) {
        let store = self.store(world, node);
        let channel = self.server(node).channel.as_ref();
        let can_compare = channel.is_some_and(|link| self.can_log_in(world, node, link.primary));
        let instance = self.instance(node);
        let driver = &mut instance.driver;
        driver.note_process(store.restarts);
        let was_copying = driver.notes.unverified_copy.is_some()
            && driver.notes.is_replacing
            && driver.memory.copying.is_none();
        if was_copying && instance.server.lacks_gtids {
            driver.note_new_data();
        }
        if store.linked && instance.server.applies() && driver.memory.is_managed {
            driver.notes.role = Some(Role::Replica);
            if can_compare {
                driver.notes.tables = TableCheck::Passed;
            }
        }
    }

    /// The facts for the repairs. None if no repair can be due.
    pub(super) fn read_upkeep(&mut self, world: &World, node: u64) -> Option<Reading> {
        let now = world.now;
        self.note_answer(world, node);
        let is_open = self.store(world, node).is_open();
        let mut non_members = self.non_members(world, node);
        non_members.retain(|_| is_open);
        let memory = &mut self.driver(node).memory;
        let promoted_at = *memory.promoted_at.get_or_insert(now);
        let unfenced = memory
            .deposing
            .as_ref()
            .and_then(|deposing| deposing.retry(now));
        let is_urgent = memory.is_fence_due || unfenced.is_some() || !non_members.is_empty();
        let is_due = now >= memory.next_upkeep;
        if !memory.is_managed || !(is_urgent || is_due) {
            return None;
        }
        let mut facts = self.facts(world, node);
        facts.own.values = self.server(node).with_settings(&facts.own.values);
        facts.upkeep.has_attached_member = self.attached(world, node).count() > non_members.len();
        facts.non_members = non_members;
        facts.upkeep.as_primary = Duration::from_millis(now.since(promoted_at).0);
        facts.upkeep.unfenced = unfenced;
        let role = facts.notes.primary_role().filter(|role| role.acks > 0);
        if let Some(role) = role.filter(|_| is_open && self.dialect() == Dialect::MySql) {
            let acks = u64::from(role.acks);
            let is_alone =
                facts.own.semi.clients < acks && facts.upkeep.as_primary >= ATTACH_WITHIN;
            facts.upkeep.count = Some(acks + u64::from(is_alone));
        }
        if is_due && !facts.settings.is_fence_due && !facts.is_busy() {
            self.driver(node).memory.next_upkeep = now.after(UPKEEP_EVERY);
            if let Some(primary) = facts.unread_source()
                && let Ok(theirs) =
                    self.read_primary(world, node, &primary, &facts.settings.account)
                && !theirs.status.read_only
                && is_shared(&facts.own, &theirs.status)
            {
                self.driver(node)
                    .note_source(&facts.own, &primary, &theirs.status);
            }
            facts.setup = self.read_setup(node);
        }
        Some(Reading::Running(Box::new(facts)))
    }

    /// The world knows the process and the test writes. The facts give the run, the role and the
    /// position.
    pub(super) fn observation(&mut self, world: &mut World, node: u64) -> Observation {
        let now = world.now;
        let store = world.store_at(self.at(node));
        store.facts.acks_max = self.dialect().acks_max();
        let mut seen = store.observe(now);
        let driver = self.driver(node);
        seen.facts.needs_copy = driver.notes.needs_copy;
        seen.facts.ack_control = Some(AckControl::PerReplica);
        let last_position = &driver.memory.shown_position;
        if store.process != Process::Running {
            seen.position = last_position.clone();
            return seen;
        }
        if store.unseen.is_some() {
            let role = driver.memory.shown_role;
            return Observation::unseen(driver.notes.run, role, last_position.clone(), seen.note);
        }
        self.note_answer(world, node);
        let mut facts = self.facts(world, node);
        self.judge(world, node, &facts, &mut seen);
        self.hide_position(world, node, &mut facts);
        seen.run = facts.notes.run;
        // Only the world knows whether the commits were on disk.
        seen.continues = seen.continues.and(facts.notes.continues);
        seen.position = facts.position();
        world.store_at(self.at(node)).hides_position = seen.position == Position::Unknown;
        seen.facts.never_primary |= facts.notes.unverified_copy.is_some();
        // The world drops the requests of a dead agent for a run that was not reported.
        world.store_at(self.at(node)).run = seen.run;
        let memory = &mut self.driver(node).memory;
        memory.shown_role = seen.role;
        memory.shown_position = seen.position.clone();
        seen
    }

    /// Sets the role and the health of an observation.
    fn judge(&mut self, world: &World, node: u64, facts: &Facts, seen: &mut Observation) {
        let store = self.store(world, node);
        let Driver { notes, memory, .. } = self.driver(node);
        let replication = &facts.own.replication;
        let before = memory
            .earlier
            .done_when_observed
            .replace(replication.done.clone());
        let differs = report::difference(facts, before).is_some();
        let is_failing = facts.own.read_only && (store.is_broken || memory.copying.is_some());
        memory.reported_run = notes.run;
        let replica = facts.replica();
        let is_fit = !is_failing
            && !differs
            && !replica.is_some_and(|replica| facts.is_misattached(replica));
        let linked = Observed::Following { linked: true };
        seen.role = facts.role();
        if seen.role == linked {
            seen.role = Observed::Following { linked: is_fit };
        }
        let is_behind = facts.applied_position() == Position::Empty;
        seen.health = if is_failing {
            Health::Failing
        } else if world.now < store.loads_until || (seen.role == linked && is_behind) {
            Health::Starting
        } else if differs || replica.is_some_and(|replica| !replica.receives()) {
            Health::Degraded
        } else {
            store.health
        };
        let run = notes.run;
        notes.reported_run = run;
    }
}
