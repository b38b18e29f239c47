//! Commands that recover from a lost log. The backup gives the intent, and the nodes give the
//! facts.

use super::{ApplyResult, assignment::assignment, at_most, failover, unchanged, within_limit};
use crate::access::{AccessKey, Principal};
use crate::records::{
    ASSURED_MAX, Assignment, Assurances, ERAS_AHEAD_MAX, Health, Instance, Lifecycle, Lineage,
    MembershipRecord, NodeRecord, NodeRef, Pause, Policy, PrimariesKnownTo, Recovery,
    RecoveryStage, Report, Scope, ServerRecord, ServerStatus, Settings, Subject,
};
use crate::state::change::Change;
use crate::state::topology::{self, Topology};
use crate::state::{Command, Envelope, Key, Outcome, Record, Reject, RejectCode, State};
use crate::values::limits::NODES_MAX;
use crate::values::{
    Attributes, Endpoint, Epoch, Era, Incarnation, LogIndex, Loss, Member, NodeId, NodeName, Note,
    Revision, ServerId, ServiceName, Timestamp,
};
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) fn begin(
    change: &mut Change<'_>,
    succeeds: Era,
    above: Era,
    primaries: PrimariesKnownTo,
) -> ApplyResult {
    let recovery = recovery_in(change, succeeds)?;
    enter_era(change, above, primaries)?;
    put_recovery(change, recovery)
}

pub(super) fn take_over(change: &mut Change<'_>, era: Era) -> ApplyResult {
    let mut recovery = recovery_in(change, era)?;
    if !change.state.awaits_agents() {
        return Ok(None);
    }
    recovery.stage = RecoveryStage::Complete;
    put_recovery(change, recovery)
}

pub(super) fn confirm(
    change: &mut Change<'_>,
    era: Era,
    added: &Assurances,
    back: &BTreeSet<NodeName>,
) -> ApplyResult {
    let mut recovery = recovery_in(change, era)?;
    let Assurances { gone, trusted } = &mut recovery.assurances;
    gone.extend(added.gone.iter().cloned());
    gone.retain(|node| !back.contains(node));
    trusted.extend(added.trusted.iter().cloned());
    at_most(Subject::Nodes, gone.len().max(trusted.len()), ASSURED_MAX)?;
    if recovery == *change.state.recovery() {
        return Ok(None);
    }
    put_recovery(change, recovery)
}

/// The record of the recovery. Rejects a command that was decided in another era.
fn recovery_in(change: &Change<'_>, era: Era) -> Result<Recovery, Reject> {
    let now = change.state.era();
    if now != era {
        return Err(Reject::new(RejectCode::Changed, Subject::Cluster).values(era.0, now.0));
    }
    Ok(change.state.recovery().clone())
}

fn put_recovery(change: &mut Change<'_>, recovery: Recovery) -> ApplyResult {
    let settings = Settings {
        recovery: Some(recovery),
        modified: change.revision,
        ..Settings::clone(&change.state.settings)
    };
    change.put(Record::Settings(Arc::new(settings)));
    Ok(None)
}

/// Moves to an era above the present one and `above`.
fn enter_era(
    change: &mut Change<'_>,
    above: Era,
    primaries: PrimariesKnownTo,
) -> Result<(), Reject> {
    let now = change.state.era();
    let era = Era(now.max(above).0.saturating_add(1));
    let last = Era::LAST.min(Era(now.0.saturating_add(ERAS_AHEAD_MAX)));
    if era > last {
        let reject = Reject::new(RejectCode::LimitReached, Subject::Cluster);
        return Err(reject.values(last.0, era.0));
    }
    change.revision = Revision(
        era.first_revision()
            .0
            .saturating_add(change.state.applied.0),
    );
    let modified = change.revision;
    let state = &*change.state;
    // The lost log may have used up a join token, or answered a client's request.
    let clients = state.clients.keys().map(|client| Key::Client(*client));
    let invites = state.access.invites.keys();
    let invites = invites.map(|id| Key::Access(AccessKey::Invite(id.0)));
    for key in Vec::from_iter(clients.chain(invites)) {
        change.delete(&key);
    }
    for record in suspensions(change.state, primaries, modified) {
        change.put(record);
    }
    Ok(())
}

/// The records that keep the leader from acting on what the log knows of each service.
fn suspensions(state: &State, primaries: PrimariesKnownTo, modified: Revision) -> Vec<Record> {
    let suspension = |(name, policy): (&ServiceName, Policy)| match policy {
        Policy::Primary(_) if primaries == PrimariesKnownTo::Agents && !is_manual(state, name) => {
            let now = state.assignment(name)?;
            let known = || Box::new(state.membership_record(now));
            Some(Record::Assignment(Arc::new(Assignment {
                epoch: now.epoch,
                loss: now.loss,
                lease_limit: now.lease_limit,
                recovering: Some(now.recovering.clone().unwrap_or_else(known)),
                ..Assignment::vacant(name.clone(), modified)
            })))
        }
        Policy::Copies(_) => Some(Record::Pause(Arc::new(Pause {
            scope: Scope::Service(name.clone()),
            until: None,
            reason: Note::default(),
            modified,
            kind: crate::records::PauseKind::SuspectCatalog,
        }))),
        Policy::Primary(_) | Policy::Peers(_) => None,
    };
    let all = state
        .services
        .iter()
        .map(|(name, service)| (name, service.policy));
    all.filter_map(suspension).collect()
}

/// Whether an operator reports the service's primary. No agent could answer its roll call.
fn is_manual(state: &State, name: &ServiceName) -> bool {
    let primary = state
        .assignment(name)
        .and_then(|assignment| assignment.primary);
    let instance = primary.and_then(|primary| state.instance(name, primary.node));
    // An agent that has no role in this log may have got one in its lost part.
    let is_by_operator =
        |report: &Report| report.health != Health::Unknown && !report.facts.from_agent;
    !state.is_kept_by_agents(name)
        && instance.is_some_and(|instance| is_by_operator(&instance.report))
}

/// Makes the result of a roll call the assignment of a service.
pub(super) fn adopt(
    change: &mut Change<'_>,
    name: &ServiceName,
    expected: Revision,
    record: &MembershipRecord,
) -> ApplyResult {
    let now = assignment(change, name)?;
    unchanged(&Subject::Assignment(name.clone()), expected, now.modified)?;
    // Promise 1: this era's own epochs begin at its floor.
    let floor = Epoch(change.state.era().floor());
    let is_earlier = record.epoch < floor || (record.epoch == floor && record.primary.is_none());
    if now.primary.is_some() || record.epoch < now.epoch || !is_earlier {
        return Err(Reject::new(RejectCode::WrongEpoch, name).values(record.epoch.0, now.epoch.0));
    }
    let reported_loss = Loss(record.loss.0.min(record.epoch.0));
    let mut next = Assignment {
        epoch: record.epoch,
        loss: now.loss.max(reported_loss),
        lease_limit: now.lease_limit,
        ..Assignment::vacant(name.clone(), change.revision)
    };
    if let Some(primary) = record.primary {
        let is_placed = |node: &NodeId| change.state.instance(name, *node).is_some();
        next.primary = Some(primary);
        next.in_sync = record.in_sync.iter().copied().filter(is_placed).collect();
        next.syncing = record.syncing.iter().copied().filter(is_placed).collect();
        let identities = record.identities.iter();
        let identities = identities.filter(|(node, _)| next.is_member(**node));
        next.identities = identities
            .map(|(node, data)| (*node, (*data).into()))
            .collect();
        next.acks = record
            .acks
            .min(failover::primary_policy(change, name)?.wanted_acks());
        // P3: the sets prove nothing without a member that has acknowledged writes.
        if !record.members().all(|member| is_placed(&member)) {
            next = next.restated();
        }
        failover::check_members(change, &next, primary.node, &next.membership())?;
    }
    change.put(Record::Assignment(Arc::new(next)));
    Ok(None)
}

/// Takes back a node, or an incarnation of it, that only the lost part of the log knew.
pub(super) fn return_node(change: &mut Change<'_>, member: Member, name: &NodeName) -> ApplyResult {
    let era = change.state.era();
    let known = change.state.nodes.get(&member.node).cloned();
    // An earlier restore of the same backup has used this era too, and a known node may have joined
    // again in it. Half of the era's incarnations stay free, or a thief could claim the last one,
    // and the node could never join again.
    let highest = era.floor().midpoint(era.ceiling());
    let may_be_lost = match known {
        Some(_) => era > Era(0) && member.incarnation.0 < highest,
        None => member.incarnation.0 < era.floor() && member.node < era.node_floor(),
    };
    let is_another = known
        .as_ref()
        .is_some_and(|known| known.name != *name || !known.is_present());
    if !may_be_lost || is_another || member.node == NodeId(0) {
        return Err(Reject::new(
            RejectCode::NotFound,
            Subject::Node(member.node.into()),
        ));
    }
    let mut node = match known {
        Some(known) if known.incarnation >= member.incarnation => return Ok(None),
        Some(known) => (*known).clone(),
        None => add_lost(change, member.node, name)?,
    };
    if node.lifecycle == Lifecycle::Joining && member.has_joined() {
        node.lifecycle = Lifecycle::Active;
    }
    node.incarnation = member.incarnation;
    node.modified = change.revision;
    change.put(Record::Node(Arc::new(node)));
    Ok(None)
}

/// Adds a node under its earlier id. A topology file may have declared it under another id, and
/// that record goes.
fn add_lost(change: &mut Change<'_>, id: NodeId, name: &NodeName) -> Result<NodeRecord, Reject> {
    within_limit(Subject::Nodes, change.state.nodes.len(), NODES_MAX)?;
    let modified = change.revision;
    let Some(declared) = change.state.find_node(&NodeRef::from(name)).cloned() else {
        return Ok(NodeRecord {
            id,
            name: name.clone(),
            zone: None,
            labels: Attributes::default(),
            weight: 100,
            incarnation: Incarnation(0),
            lifecycle: Lifecycle::Joining,
            reason: Note::default(),
            created: modified,
            modified,
            replaced: None,
            proxies: None,
        });
    };
    let state = &*change.state;
    let services = Vec::from_iter(state.services_on(declared.id).cloned());
    let has_role = |service: &ServiceName| {
        state
            .assignment(service)
            .is_some_and(|assignment| assignment.primary.is_some())
    };
    let has_identity = state
        .access
        .identities
        .contains_key(&Principal::Node(declared.id));
    let is_restrained = state.pins.contains_key(&declared.id)
        || state.pauses.contains_key(&Scope::Node(declared.id));
    let is_in_use = declared.member().has_joined() || services.iter().any(has_role);
    if is_in_use || has_identity || is_restrained {
        return Err(Reject::new(RejectCode::AlreadyExists, name));
    }
    let node = NodeRecord {
        id,
        modified,
        ..(*declared).clone()
    };
    let removed = NodeRecord {
        lifecycle: Lifecycle::Removed,
        modified,
        ..(*declared).clone()
    };
    change.put(Record::Node(Arc::new(removed)));
    change.put(Record::Node(Arc::new(node.clone())));
    for service in services {
        if let Some(instance) = change.state.instance(&service, declared.id).cloned() {
            change.delete(&Key::Instance(service, declared.id));
            let moved = Instance {
                node: id,
                modified,
                ..(*instance).clone()
            };
            change.put(Record::Instance(Arc::new(moved)));
        }
    }
    Ok(node)
}

/// Without the CA's key no agent can prove its era, so a restore skips more eras than ordinary
/// restores use.
const ERAS_SKIPPED: u64 = 50;

/// An operator's restore: one server goes on alone, with a state that may be old.
#[derive(Debug, Clone)]
pub struct Restore {
    /// The operator's name, for the history.
    pub actor: Note,
    /// The wall clock, for the history.
    pub stamp: Timestamp,
    /// A new random number.
    pub lineage: Lineage,
    /// What becomes of the certificate authorities and the identities.
    pub identities: RestoredIdentities,
    /// The latest era that an agent has proved to the operator.
    pub above: Era,
    /// The nodes whose machines are off, by the operator's word.
    pub gone: BTreeSet<NodeName>,
}

/// What a restore does with the certificate authorities and the identities that they have signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoredIdentities {
    /// They stay valid.
    Keep,
    /// The keys of the authorities are lost, so every node and user must join again.
    Forget,
}

impl Restore {
    /// The state of a cluster of which only the topology is left.
    ///
    /// # Errors
    /// The reject of a step that the topology needs.
    pub fn state_of(&self, topology: &Topology) -> Result<State, Reject> {
        let mut state = State::default();
        state.resume_at(LogIndex(0), Era(ERAS_SKIPPED).first_revision());
        for step in topology::plan(&state, topology, false).steps {
            // The file's first primary may be a replica by now.
            if !matches!(step.command, Command::SetPrimary { .. }) {
                self.commit(&mut state, step.command)?;
            }
        }
        Ok(state)
    }

    /// Retires all servers but `server`, and begins a new era.
    ///
    /// # Errors
    /// A reject if `server` was removed, or if no era is left. Discard `state` then.
    pub fn apply(
        &self,
        state: &mut State,
        server: ServerId,
        raft: Endpoint,
        api: Endpoint,
    ) -> Result<(), Reject> {
        // A restored table may run programs. A server may have been removed because it was stolen,
        // so its tables may not.
        for (_, table) in Arc::make_mut(&mut state.settings)
            .shared
            .iter_mut()
            .flatten()
        {
            let source = state.servers.get(&table.source);
            table.is_restored |=
                source.is_some_and(|source| source.status == ServerStatus::Admitted);
        }
        for id in Vec::from_iter(state.servers.keys().copied().filter(|id| *id != server)) {
            self.commit(state, Command::RetireServer { id })?;
        }
        self.commit(
            state,
            Command::AdmitServer {
                id: server,
                raft,
                api,
            },
        )?;
        // The server gets a new data directory, and may get a new key.
        if let Some(own) = state
            .servers
            .get(&server)
            .filter(|own| own.status == ServerStatus::Admitted)
        {
            let unbound = ServerRecord {
                directory_id: None,
                ..(**own).clone()
            };
            state.put(Record::Server(Arc::new(unbound)));
        }
        state.access.identities.remove(&Principal::Server(server));
        let (succeeds, mut above) = (state.era(), state.era().max(self.above));
        if self.identities == RestoredIdentities::Forget {
            let forgotten = std::mem::take(&mut state.access);
            if !forgotten.cas.is_empty() {
                above = Era(above.0.saturating_add(ERAS_SKIPPED));
            }
        }
        Arc::make_mut(&mut state.settings).recovery = Some(Recovery {
            lineage: self.lineage,
            stage: RecoveryStage::AwaitsAgents,
            assurances: Assurances::default(),
        });
        let begin = Command::BeginEra {
            succeeds,
            above,
            primaries: PrimariesKnownTo::Agents,
        };
        self.commit(state, begin)?;
        if self.gone.is_empty() {
            return Ok(());
        }
        let confirm = Command::ConfirmRecovery {
            era: state.era(),
            assurances: Assurances {
                gone: self.gone.clone(),
                trusted: BTreeSet::new(),
            },
            back: BTreeSet::new(),
        };
        self.commit(state, confirm)
    }

    fn commit(&self, state: &mut State, command: Command) -> Result<(), Reject> {
        let envelope = Envelope {
            request: None,
            actor: self.actor.clone(),
            stamp: self.stamp,
            command,
            by: None,
        };
        match state.apply(state.applied.next(), &envelope).outcome {
            Outcome::Rejected(reject) => Err(reject),
            Outcome::Done(_) | Outcome::Answered { .. } => Ok(()),
        }
    }
}
