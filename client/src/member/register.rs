//! Registers the node's instances in the cluster as they are configured, as soon as their services
//! exist.

use crate::{Client, Error, SessionStates, Watch, WatchEvent};
use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc, time::Duration};
use tenure_core::access::Denied;
use tenure_core::records::{Instance, Lifecycle, NodeRecord, NodeRef};
use tenure_core::state::{Command, Done, Event, Filter, Key, Record, RecordKind, RejectCode};
use tenure_core::values::{Endpoint, Era, Incarnation, Member, NodeName, Revision, ServiceName};
use tokio::{task::JoinSet, time::timeout};

/// The pause before a retry after a failure.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The most commands that run at the same time.
const COMMANDS_MAX: usize = 32;

/// The preference of a new instance if the configuration sets none.
const USUAL_PREFERENCE: u32 = 100;

/// An instance to register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceSpec {
    /// The service. An operator adds it.
    pub service: ServiceName,
    /// Where clients and the other instances reach the instance.
    pub endpoint: Endpoint,
    /// None keeps the current preference; a new instance gets 100.
    pub preference: Option<u32>,
}

/// Why the registration is not complete.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistrationProblem {
    /// An operator has removed the node.
    #[error("node {} was removed from the cluster ({})", .0.name, .0.reason)]
    Removed(Arc<NodeRecord>),
    /// The node was ephemeral, and the cluster has forgotten it, or no longer accepts its key.
    #[error("this ephemeral node was removed from the cluster. Restart its process")]
    Erased,
    /// Another process has joined as the same node.
    #[error(
        "another agent has joined as node {} (incarnation {:#}, this one is {own:#}). Two agents have the same \
         node name, so give each its own", node.name, node.incarnation
    )]
    Displaced {
        /// The cluster's record of the node.
        node: Arc<NodeRecord>,
        /// The incarnation of this process.
        own: Incarnation,
    },
    /// The cluster has no such service.
    #[error(
        "service {0} does not exist in the cluster. Check the name, or add it with `tenure service add`"
    )]
    NoService(ServiceName),
    /// The command that registers an instance has failed.
    #[error("this node's instance of {0} is not registered: {1}")]
    Command(ServiceName, Error),
    /// The cluster was restored without this member, and has not taken it back.
    #[error(
        "the cluster was restored from a backup without this node, and adding the node back failed: {0}"
    )]
    Forgotten(Error),
    /// This member has joined under a later restore than that of the servers. No leader may have
    /// signed anything for it there, so these servers cannot move past that era on its word.
    #[error(
        "this node has joined the servers of another restore, and these servers cannot take it back. If this lasts, \
         decide which servers should stay. To keep these, stop the others, and run \
         `tenure recover --after-era {}`",
        .0.0
    )]
    JoinedLaterRestore(Era),
    /// The watch of the records has failed.
    #[error("cannot watch the node's records: {0}")]
    Watch(Error),
}

impl RegistrationProblem {
    /// Whether to retry before any record has changed. Each attempt adds an entry to the log, so a
    /// rejected command waits for a change.
    fn is_transient(&self) -> bool {
        matches!(self, Self::Command(_, error) | Self::Forgotten(error) if !matches!(error, Error::Rejected(_)))
    }
}

/// The cluster's records of this node.
#[derive(Debug, Default)]
struct Cache {
    /// The revision up to which the records are complete.
    revision: Revision,
    node: Option<Arc<NodeRecord>>,
    /// Whether the records have a node that was added after this one.
    has_later_node: bool,
    /// The configured services that exist in the cluster, each with this node's instance.
    services: BTreeMap<ServiceName, Option<Arc<Instance>>>,
    /// The revision of each instance's registration. An entry stays until the cache has reached its
    /// revision.
    done: BTreeMap<ServiceName, Revision>,
}

impl Cache {
    fn is_now_at(&mut self, revision: Revision) {
        self.revision = revision;
        self.done.retain(|_, done| *done > revision);
    }
}

/// Keeps the registration of a member's instances up to date.
#[derive(Debug)]
pub struct Registrar {
    /// The connection to the cluster.
    pub client: Client,
    /// The member that has the instances.
    pub member: Member,
    /// The name of its node. A restored cluster may have lost it.
    pub name: NodeName,
    /// The instances to register, from the node's configuration.
    pub instances: Vec<InstanceSpec>,
    /// Two processes that speak for one member would overwrite each other's registration forever.
    /// If this is set, the registrar writes only while the leader accepts these sessions.
    pub session_states: Option<SessionStates>,
    /// A node that drains or is under maintenance takes no new instance. If this is set, the
    /// registrar waits silently. Otherwise it reports the rejection.
    pub waits_for_placement: bool,
    /// Whether the cluster may remove and forget the node while it is silent.
    pub is_ephemeral: bool,
}

impl Registrar {
    /// Passes all present problems to `report` after each check, and logs the new ones. Runs until
    /// `report` breaks, and returns that value.
    pub async fn run<T>(
        self,
        mut report: impl FnMut(&[RegistrationProblem]) -> ControlFlow<T>,
    ) -> T {
        let filter = Filter {
            kinds: [RecordKind::Node, RecordKind::Service, RecordKind::Instance].into(),
            services: self
                .instances
                .iter()
                .map(|instance| instance.service.clone())
                .collect(),
        };
        let (mut watch, mut cache) = (self.client.watch(&filter), Cache::default());
        let mut problems = Vec::new();
        loop {
            let retry = problems.iter().any(RegistrationProblem::is_transient);
            let found = match self.catch_up(&mut watch, &mut cache, retry).await {
                Ok(true) => match self.register(&mut cache).await {
                    Some(found) => found,
                    None => {
                        problems.clear();
                        continue;
                    }
                },
                Ok(false) => continue,
                Err(error)
                    if self.is_ephemeral
                        && matches!(
                            error.denied(),
                            Some(Denied::UnknownIdentity | Denied::Revoked | Denied::Ended { .. })
                        ) =>
                {
                    vec![RegistrationProblem::Erased]
                }
                Err(error) => vec![RegistrationProblem::Watch(error)],
            };
            if let ControlFlow::Break(end) = report(&found) {
                return end;
            }
            for problem in found.iter().filter(|problem| !problems.contains(problem)) {
                tracing::warn!("{problem}");
            }
            problems = found;
            if matches!(problems[..], [RegistrationProblem::Watch(_)]) {
                tokio::time::sleep(AGAIN_AFTER).await;
                (watch, cache) = (self.client.watch(&filter), Cache::default());
            }
        }
    }

    /// Waits for events, or for the time of a retry. Returns whether the registration must be
    /// checked again.
    async fn catch_up(
        &self,
        watch: &mut Watch,
        cache: &mut Cache,
        retry: bool,
    ) -> Result<bool, Error> {
        let event = if retry {
            timeout(AGAIN_AFTER, watch.next()).await.ok()
        } else {
            Some(watch.next().await)
        };
        let mut concerned = event
            .transpose()?
            .is_none_or(|event| self.take(cache, event));
        // Each check goes through all services, and there may be thousands. So process all waiting
        // events first.
        while let Ok(event) = timeout(Duration::ZERO, watch.next()).await {
            concerned |= self.take(cache, event?);
        }
        Ok(concerned)
    }

    /// Processes an event of the watch. Returns whether the registration must be checked again.
    fn take(&self, cache: &mut Cache, event: WatchEvent) -> bool {
        match event {
            WatchEvent::Snapshot { revision, records } => {
                *cache = Cache {
                    done: std::mem::take(&mut cache.done),
                    ..Cache::default()
                };
                cache.is_now_at(revision);
                for record in records {
                    self.set(cache, record);
                }
                true
            }
            WatchEvent::Changes { revision, events } => {
                let waited = cache.done.len();
                cache.is_now_at(revision);
                // The records have reached the revision of a registration. Check that it is there.
                let mut concerned = cache.done.len() < waited;
                for Event { key, after } in events {
                    concerned |= match after {
                        Some(record) => self.set(cache, record),
                        None => self.remove(cache, &key),
                    };
                }
                concerned
            }
            WatchEvent::Progress { revision, .. } => {
                let waited = cache.done.len();
                cache.is_now_at(revision);
                cache.done.len() < waited
            }
            WatchEvent::Compacted { .. } | WatchEvent::Interrupted { .. } => false,
        }
    }

    fn set(&self, cache: &mut Cache, record: Record) -> bool {
        if let Record::Node(node) = record {
            let own = node.id == self.member.node;
            cache.has_later_node |= node.id > self.member.node;
            if own {
                cache.node = Some(node);
            }
            own
        } else if let Record::Service(service) = record {
            cache.services.entry(service.name.clone()).or_default();
            true
        } else if let Record::Instance(instance) = record {
            let own = instance.node == self.member.node;
            if own {
                let name = instance.service.clone();
                cache.services.insert(name, Some(instance));
            }
            own
        } else {
            false
        }
    }

    fn remove(&self, cache: &mut Cache, key: &Key) -> bool {
        if let Key::Service(name) = key {
            cache.services.remove(name);
            true
        } else if let Key::Instance(name, node) = key {
            let own = *node == self.member.node;
            if own && let Some(instance) = cache.services.get_mut(name) {
                *instance = None;
            }
            own
        } else {
            false
        }
    }

    /// Sends the commands that are missing. Returns the problems, or None while the records do not
    /// show the join.
    async fn register(&self, cache: &mut Cache) -> Option<Vec<RegistrationProblem>> {
        // The leader accepts no session of a removed node. Without this check, the wait below would
        // never end.
        if let Some(problem) = self.displaced(cache) {
            return Some(vec![problem]);
        }
        if cache
            .node
            .as_ref()
            .is_none_or(|node| node.incarnation < self.member.incarnation)
        {
            return self
                .come_back(cache.revision)
                .await
                .map(|problem| vec![problem]);
        }
        if let Some(session_states) = &self.session_states {
            session_states.accepted().await;
        }
        let node = cache.node.as_ref();
        let is_closed = node.is_some_and(|node| !node.lifecycle.accepts_placement());
        let mut problems = Vec::new();
        let mut under_way = JoinSet::new();
        for spec in &self.instances {
            let name = &spec.service;
            let Some(instance) = cache.services.get(name) else {
                problems.push(RegistrationProblem::NoService(name.clone()));
                continue;
            };
            if instance.is_none() && is_closed && self.waits_for_placement {
                continue;
            }
            // The records do not show the latest registration yet.
            if cache.done.contains_key(name) {
                continue;
            }
            let Some(command) = self.command(spec, instance.as_deref()) else {
                continue;
            };
            if under_way.len() >= COMMANDS_MAX
                && let Some(Ok((name, result))) = under_way.join_next().await
            {
                problems.extend(note_result(cache, name, result));
            }
            let (client, name) = (self.client.clone(), name.clone());
            under_way.spawn(async move { (name, client.admin().execute(command).await) });
        }
        while let Some(Ok((name, result))) = under_way.join_next().await {
            problems.extend(note_result(cache, name, result));
        }
        Some(problems)
    }

    /// Tells a restored cluster of this member. Any other cluster only lags behind the join.
    async fn come_back(&self, revision: Revision) -> Option<RegistrationProblem> {
        let (member, name) = (self.member, self.name.clone());
        let joined_in = member.incarnation.era();
        if joined_in > revision.era() {
            return Some(RegistrationProblem::JoinedLaterRestore(joined_in));
        }
        if revision.era() == Era(0) {
            return None;
        }
        let returned = self
            .client
            .admin()
            .execute(Command::ReturnNode { member, name })
            .await;
        returned.err().map(RegistrationProblem::Forgotten)
    }

    /// Why this process may no longer act for its node. None if it may.
    fn displaced(&self, cache: &Cache) -> Option<RegistrationProblem> {
        let is_of_this_era = self.member.node > cache.revision.era().node_floor();
        if cache.node.is_none() && cache.has_later_node && is_of_this_era && self.is_ephemeral {
            return Some(RegistrationProblem::Erased);
        }
        let (node, own) = (cache.node.clone()?, self.member.incarnation);
        if node.lifecycle == Lifecycle::Removed {
            return Some(RegistrationProblem::Removed(node));
        }
        (node.incarnation > own).then_some(RegistrationProblem::Displaced { node, own })
    }

    /// The command that registers the instance as it is configured. None if nothing has to change.
    fn command(&self, spec: &InstanceSpec, there: Option<&Instance>) -> Option<Command> {
        let node = NodeRef::Id(self.member.node);
        let Some(there) = there else {
            return Some(Command::AddInstance {
                service: spec.service.clone(),
                node,
                endpoint: spec.endpoint.clone(),
                preference: spec.preference.unwrap_or(USUAL_PREFERENCE),
            });
        };
        let preference = spec.preference.unwrap_or(there.preference);
        if there.endpoint == spec.endpoint && there.preference == preference {
            return None;
        }
        Some(Command::UpdateInstance {
            service: spec.service.clone(),
            node,
            expected: there.modified,
            endpoint: spec.endpoint.clone(),
            preference,
        })
    }
}

/// Notes the result of a command. Returns the problem if it failed.
fn note_result(
    cache: &mut Cache,
    service: ServiceName,
    result: Result<Done, Error>,
) -> Option<RegistrationProblem> {
    match result {
        Ok(done) => {
            tracing::info!(%service, "registered");
            cache.done.insert(service, done.revision);
            None
        }
        // An earlier attempt has succeeded. The next watch event shows the instance.
        Err(Error::Rejected(reject)) if reject.code == RejectCode::AlreadyExists => {
            let next = Revision(cache.revision.0.saturating_add(1));
            cache.done.insert(service, next);
            None
        }
        Err(error) => Some(RegistrationProblem::Command(service, error)),
    }
}
