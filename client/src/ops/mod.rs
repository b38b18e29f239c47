//! An operator's questions and decisions, one typed function for each.
//!
//! The command line prints these results, and the HTTP API serialises them. So all three give the
//! same answer. A result is a *view*: a record with names in place of ids. Its JSON is what
//! `tenure --json` prints. Fields may be added, but never renamed or removed. A missing value is
//! `null`.
//!
//! ```no_run
//! # async fn example(client: tenure_client::Client) -> Result<(), tenure_client::Error> {
//! let status = client.ops().status().await?;
//! for finding in &status.findings {
//!     println!("{} [{}] {}", finding.severity, finding.runbook, finding.what);
//! }
//! # Ok(())
//! # }
//! ```

mod balance;
mod changes;
mod copies;
mod differences;
mod failure;
mod leader;
mod leaving;
mod patching;
mod records;
mod rehearsal;
mod restart;
mod spread;
mod status;
mod stopping;
#[cfg(feature = "topology")]
pub mod topology;
mod upgrade;
pub mod values;
mod verify;
mod watched;

pub use balance::{BalanceView, LoadView, MoveView};
pub use changes::{
    DataLoss, DoneView, End, InstanceData, PlanView, ReseedPlan, ReviewView, Scoped, StartView,
    Unlisted,
};
pub use copies::{CopiesView, CopyView, DryRunView, ItemView, ItemsView, LocationView, Selection};
pub use differences::ValueChange;
pub use failure::{OpsError, OpsErrorKind};
pub use leader::*;
pub use patching::PatchTurn;
pub use records::*;
pub use rehearsal::{RehearsalKind, RehearsalView};
pub use restart::RestartView;
pub use spread::{ItemsAtRisk, SpreadView};
pub use status::{
    ConsequenceView, DigestComparison, DigestView, FindingView, ServerView, StatusView, StoryView,
    WithHealth,
};
pub use stopping::StopView;
pub use upgrade::{VersionView, VersionsView};
pub use verify::{VerifiedReplica, VerifyView};
pub use watched::{Touched, Watched};

use crate::{
    Client, Consistency, Error, Refusal, Target, access::Entry, admin::HEALTH_WITHIN, names,
};
use status::DigestError;
use std::{collections::BTreeSet, time::Duration};
use tenure_core::failover::controller::Hearing;
use tenure_core::health::zones::QuorumForecast;
use tenure_core::health::{Forecast, Problem, Severity, way_in};
use tenure_core::records::{HistoryEntry, NodeRecord, NodeRef, Phase, Service};
use tenure_core::state::{Filter, Record, RecordKind, Routing, State};
use tenure_core::values::limits::RECEIPTS_PER_SERVICE_MAX;
use tenure_core::values::{Endpoint, Epoch, NodeId, ServerId, ServiceName, Zone, grammar};
use tokio::time::{Instant, sleep, timeout};

/// How long `status` waits for a leader before it takes the view of one server. Several elections
/// fit in.
const LEADER_WITHIN: Duration = Duration::from_secs(2);
/// A server reads its whole state for a digest.
const DIGEST_WITHIN: Duration = Duration::from_secs(30);
/// The pause between two looks of a function that waits.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The kinds of record that describe services.
const OF_SERVICES: &[RecordKind] = &[
    RecordKind::Node,
    RecordKind::Service,
    RecordKind::Assignment,
    RecordKind::Instance,
    RecordKind::Pin,
];

/// Which nodes [`Ops::nodes`] lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum WhichNodes {
    /// The nodes that are in the cluster now.
    Present,
    /// Those, and the nodes that were removed.
    PresentAndRemoved,
}

/// Answers an operator's questions. [`Client::ops`] returns it.
///
/// Every answer is linearizable. Unless a function says otherwise, it fails with [`Error::Refused`]
/// and `NotFound` for an unknown name, and with [`Error::Deadline`] or [`Error::Unreachable`]
/// without a leader. Asking again is safe.
#[derive(Debug, Clone)]
pub struct Ops {
    client: Client,
    consistency: Consistency,
}

impl Ops {
    pub(crate) fn new(client: Client) -> Self {
        let consistency = Consistency::Linearizable;
        Self {
            client,
            consistency,
        }
    }

    /// Reads records and the history from any server, also without a quorum. They may be of any
    /// age. The leader's evidence is left out, so the health of every primary is unknown.
    #[must_use]
    pub fn stale(self) -> Self {
        let consistency = Consistency::ANY_AGE;
        Self {
            consistency,
            ..self
        }
    }

    /// The client that asks.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The current records of these kinds, of these services. An empty list means all.
    pub async fn state(
        &self,
        kinds: &[RecordKind],
        services: &[ServiceName],
    ) -> Result<State, Error> {
        let filter = Filter {
            kinds: kinds.iter().copied().collect(),
            services: services.iter().cloned().collect(),
        };
        self.state_around(&filter, None).await
    }

    async fn state_around(&self, filter: &Filter, node: Option<&NodeRef>) -> Result<State, Error> {
        let discovery = self.client.discovery();
        let listed = discovery
            .list_around(filter, node, self.consistency)
            .await?;
        let mut state = State::default();
        for record in listed.records {
            state.put(record);
        }
        Ok(state)
    }

    /// The current records of one service, and of its nodes only.
    pub async fn service_state(&self, name: &str) -> Result<State, Error> {
        let name = &names::service(name)?;
        let found = self
            .client
            .discovery()
            .resolve(name, self.consistency)
            .await;
        let found = found.map_err(|why| match why {
            Error::Refused {
                reason: Refusal::NotFound,
                ..
            } => no_service(name),
            other @ (Error::Refused { .. }
            | Error::Rejected(_)
            | Error::Unreachable { .. }
            | Error::Deadline { .. }
            | Error::OutcomeUnknown { .. }
            | Error::Invalid(_)) => other,
        })?;
        let mut state = State::default();
        for node in found.nodes {
            state.put(Record::Node(node.into()));
        }
        for pin in found.pins {
            state.put(Record::Pin(pin.into()));
        }
        state.put(Record::Service(found.service.into()));
        if let Some(assignment) = found.assignment {
            state.put(Record::Assignment(assignment.into()));
        }
        for instance in found.instances {
            state.put(Record::Instance(instance.into()));
        }
        Ok(state)
    }

    /// The health of the cluster, as the leader sees it. If no leader answers, another server does,
    /// and a finding says so.
    pub async fn status(&self) -> Result<StatusView, Error> {
        Ok(self.cluster_status().await?.into())
    }

    async fn cluster_status(&self) -> Result<crate::ClusterStatus, Error> {
        let admin = self.client.admin();
        if self.consistency != Consistency::Linearizable {
            return admin.status(self.consistency).await;
        }
        // A server that is cut off would report a lost quorum while the others have one. So look
        // for a leader first.
        let within = LEADER_WITHIN.max(self.client.shared().options.attempt);
        let leader_read = timeout(within, self.state(&[RecordKind::Settings], &[])).await;
        if matches!(leader_read, Ok(Ok(_)))
            && let Ok(Ok(status)) =
                timeout(HEALTH_WITHIN, admin.status(Consistency::Linearizable)).await
        {
            return Ok(status);
        }
        admin.status(Consistency::ANY_AGE).await
    }

    /// The digest of each server's state. It needs no quorum. [`DigestView::compare`] judges them.
    pub async fn digests(&self) -> Result<Vec<DigestView>, Error> {
        let admin = &self.client.admin();
        let ask = async |api: String| {
            let at = Target::At(Endpoint::new(&api).map_err(Error::unreadable)?);
            let digest = match timeout(DIGEST_WITHIN, admin.digest(at)).await {
                Ok(digest) => digest.map_err(DigestError::Failed),
                Err(_) => Err(DigestError::TimedOut(DIGEST_WITHIN.into())),
            };
            Ok(DigestView::new(api, digest))
        };
        let servers = self.status().await?.servers;
        futures_util::future::try_join_all(servers.into_iter().map(|server| ask(server.api))).await
    }

    /// The assignment of a service, and whether its primary serves. `NotFound` also for a kind of
    /// service that has no primary.
    pub async fn primary(&self, service: &str) -> Result<WithHealth<AssignmentView>, Error> {
        let service = &names::service(service)?;
        let before = self.assignment(service).await?;
        let health_unknown = Problem::Incomplete.of(service.into(), Severity::Unknown);
        if self.consistency != Consistency::Linearizable {
            return Ok(WithHealth::new(before, vec![health_unknown]));
        }
        let mut findings = self.client.admin().findings(service).await?;
        // Otherwise a failover between the two reads would give a dead primary the health of its
        // successor.
        let after = self.assignment(service).await?;
        if after.epoch != before.epoch {
            findings.insert(0, health_unknown);
        }
        Ok(WithHealth::new(after, findings))
    }

    async fn assignment(&self, service: &ServiceName) -> Result<AssignmentView, Error> {
        let state = self.service_state(service).await?;
        let kind = find_service(&state, service)?.kind();
        let Some(assignment) = state.assignment(service) else {
            return Err(not_found(format!(
                "{service} has no primary, because it is a service of kind {kind}"
            )));
        };
        Ok(AssignmentView::new(&state, assignment))
    }

    /// What the leader does about a service, or why it does nothing.
    pub async fn explain(&self, service: &str) -> Result<WithHealth<ExplanationView>, Error> {
        let service = &names::service(service)?;
        self.service_state(service).await?;
        let admin = self.client.admin();
        let ((_, explained), findings) =
            tokio::try_join!(admin.explain(service), admin.findings(service))?;
        let mut view = ExplanationView::new(service, explained);
        if let Some(found) = spread::spreads(self, Some(service), &BTreeSet::new())
            .await?
            .pop()
        {
            view.blocker = None;
            view.spread = Some(found.spread);
        }
        Ok(WithHealth::new(view, findings))
    }

    /// What the leader would decide for each primary on a node, if that node were lost now. The
    /// node's services without a primary follow, each with what would be left of it, and then
    /// the services that would lose their last proxy.
    pub async fn what_if_lost(&self, node: &NodeRef) -> Result<Vec<ForecastView>, Error> {
        let state = self.state(OF_SERVICES, &[]).await?;
        let node = find_node(&state, node)?.id;
        let (_, forecasts) = self.client.admin().what_if_lost(&node.into()).await?;
        self.forecast_views(&state, forecasts, &[node].into()).await
    }

    /// What would happen if all nodes of a zone were lost now, and the servers on their machines.
    pub async fn what_if_zone_lost(&self, zone: &Zone) -> Result<ZoneForecastView, Error> {
        let (_, forecasts) = self.client.admin().what_if_zone_lost(zone).await?;
        let state = self
            .state(&[OF_SERVICES, &[RecordKind::Server]].concat(), &[])
            .await?;
        let servers = self.status().await?.servers;
        let ids = |is_it: fn(&ServerView) -> bool| {
            Vec::from_iter(
                servers
                    .iter()
                    .filter(|server| is_it(server))
                    .map(|server| ServerId(server.id)),
            )
        };
        let (voters, silent) = (ids(|server| server.voter), ids(|server| !server.reachable));
        let lost = state.zones().remove(zone).unwrap_or_default();
        Ok(ZoneForecastView {
            quorum: QuorumForecast::without(&state, zone, &voters, &silent),
            services: self.forecast_views(&state, forecasts, &lost).await?,
        })
    }

    async fn forecast_views(
        &self,
        state: &State,
        forecasts: Vec<Forecast>,
        lost: &BTreeSet<NodeId>,
    ) -> Result<Vec<ForecastView>, Error> {
        let mut views = Vec::new();
        for forecast in forecasts {
            views.push(ForecastView::new(state, forecast));
        }
        for found in spread::spreads(self, None, lost).await? {
            views.push(ForecastView::of_spread(found.service, found.spread));
        }
        let mut nodes = lost.iter().filter_map(|node| state.nodes().get(node));
        if nodes.any(|node| node.proxies.is_some()) {
            let findings = self.status().await?.plain_findings();
            for (service, ways_in) in way_in::lost_with(state, &findings, lost) {
                let addresses = ways_in.into_iter().map(|way| way.address);
                views.push(ForecastView::of_last_proxies(service, addresses.collect()));
            }
        }
        Ok(views)
    }

    /// The name of the cluster's only service.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless there is exactly one.
    pub async fn only_service(&self) -> Result<ServiceName, Error> {
        const SHOWN_MAX: usize = 12;
        let state = self.state(&[RecordKind::Service], &[]).await?;
        match Vec::from_iter(state.services().keys()).as_slice() {
            [only] => Ok((*only).clone()),
            [] => Err(Error::Invalid(
                "the cluster has no service yet. Run `tenure adopt`, or `tenure service add`"
                    .to_owned(),
            )),
            all => Err(Error::Invalid(format!(
                "the cluster has {} services, so name one of them, such as {}",
                all.len(),
                grammar::join(all.get(..SHOWN_MAX).unwrap_or(all), ", ")
            ))),
        }
    }

    /// At most `limit` receipts of one service or of all, newest first.
    pub async fn receipts(
        &self,
        service: Option<&str>,
        limit: u32,
    ) -> Result<Vec<ReceiptView>, Error> {
        let service = service.map(names::service).transpose()?;
        let state = self.node_records(service.as_ref()).await?;
        let (_, receipts) = self
            .client
            .admin()
            .receipts(service.as_deref(), limit)
            .await?;
        Ok(receipts
            .into_iter()
            .map(|receipt| ReceiptView::new(&state, receipt))
            .collect())
    }

    /// Waits until the primary of an epoch has confirmed, and returns its receipt. After the
    /// client's deadline, it returns the receipt without that step, or `NotFound` if there is none.
    pub async fn receipt(&self, service: &str, epoch: Epoch) -> Result<ReceiptView, Error> {
        let service = &names::service(service)?;
        let until = Instant::now() + self.client.shared().options.deadline;
        loop {
            let all = self
                .receipts(Some(service), RECEIPTS_PER_SERVICE_MAX as u32)
                .await?;
            let found = all
                .into_iter()
                .find(|receipt| receipt.record.epoch == epoch);
            let is_confirmed = found.as_ref().is_some_and(|receipt| {
                receipt
                    .record
                    .account
                    .timeline
                    .contains_key(&Phase::Confirmed)
            });
            if is_confirmed || Instant::now() >= until {
                return found.ok_or_else(|| {
        not_found(format!(
            "{service} has no receipt for epoch {epoch:#}. Run `tenure receipts {service}` to list its receipts, \
             or `tenure explain {service}` to see whether a failover is blocked"
        ))
    });
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// At most `limit` changes, newest first.
    pub async fn history(&self, limit: u32) -> Result<Vec<HistoryEntry>, Error> {
        self.client.admin().history(limit, self.consistency).await
    }

    /// All services, by name.
    pub async fn services(&self) -> Result<Vec<ListedService>, Error> {
        let state = self.state(OF_SERVICES, &[]).await?;
        Ok(state
            .services()
            .values()
            .map(|service| ListedService::new(&state, service))
            .collect())
    }

    /// One service with its instances.
    pub async fn service(&self, name: &str) -> Result<ServiceDetail, Error> {
        let name = &names::service(name)?;
        let state = self.service_state(name).await?;
        Ok(ServiceDetail {
            service: ListedService::new(&state, find_service(&state, name)?),
            instances: Routing::of(&state, name)
                .all()
                .map(|(instance, usage)| InstanceView::new(&state, instance, usage))
                .collect(),
        })
    }

    /// The nodes, by number.
    pub async fn nodes(&self, which: WhichNodes) -> Result<Vec<NodeView>, Error> {
        let state = self.state(&[RecordKind::Node, RecordKind::Pin], &[]);
        let (state, heard) = tokio::try_join!(state, self.hearing(None))?;
        let mut views = Vec::new();
        for node in state.nodes().values() {
            if node.is_present() || which == WhichNodes::PresentAndRemoved {
                views.push(NodeView::new(&state, node, &heard));
            }
        }
        Ok(views)
    }

    /// One node with its instances.
    pub async fn node(&self, node: &NodeRef) -> Result<NodeDetail, Error> {
        let filter = Filter {
            kinds: OF_SERVICES.iter().copied().collect(),
            ..Filter::default()
        };
        let state = self.state_around(&filter, Some(node));
        let (state, heard) = tokio::try_join!(state, self.hearing(Some(node)))?;
        let node = find_node(&state, node)?;
        let instances = state
            .services_on(node.id)
            .filter_map(|service| state.instance(service, node.id));
        Ok(NodeDetail {
            node: NodeView::new(&state, node, &heard),
            instances: instances
                .map(|instance| {
                    let usage = Routing::of(&state, &instance.service).usage(instance);
                    InstanceView::new(&state, instance, usage)
                })
                .collect(),
        })
    }

    /// The settings of the cluster, and all pauses.
    pub async fn cluster(&self) -> Result<ClusterView, Error> {
        use RecordKind::{Automation, Node, Pause, Settings};
        let state = self
            .state(&[Settings, Node, Automation, Pause], &[])
            .await?;
        Ok(ClusterView {
            settings: state.settings().as_ref().clone(),
            automation: **state.automation(),
            pauses: state
                .pauses()
                .values()
                .map(|pause| PauseView::new(&state, pause))
                .collect(),
        })
    }

    /// The servers, nodes, users and open join tokens of a secure cluster.
    pub async fn who(&self) -> Result<Vec<Entry>, Error> {
        self.client.access().who().await
    }

    /// The nodes, services and instances, as the text of a topology file.
    #[cfg(feature = "topology")]
    pub async fn export(&self) -> Result<String, Error> {
        Ok(topology::print(&self.state(OF_SERVICES, &[]).await?))
    }

    async fn hearing(&self, node: Option<&NodeRef>) -> Result<Vec<Hearing>, Error> {
        if self.consistency != Consistency::Linearizable {
            return Ok(Vec::new());
        }
        let (_, hearing) = self.client.admin().hearing_of(node).await?;
        Ok(hearing)
    }

    /// The nodes, for their names. Fails if a named service does not exist.
    async fn node_records(&self, service: Option<&ServiceName>) -> Result<State, Error> {
        let wanted = service.map_or(&[][..], std::slice::from_ref);
        let state = self
            .state(&[RecordKind::Node, RecordKind::Service], wanted)
            .await?;
        if let Some(name) = service {
            find_service(&state, name)?;
        }
        Ok(state)
    }
}

/// Finds a node by name or number.
///
/// # Errors
/// `NotFound`, with the names of some nodes that exist.
pub fn find_node<'a>(state: &'a State, node: &NodeRef) -> Result<&'a NodeRecord, Error> {
    const SHOWN_MAX: usize = 12;
    if let Some(found) = state.find_node(node) {
        return Ok(found);
    }
    let present = state.nodes().values().filter(|node| node.is_present());
    let names: Vec<&str> = present.map(|node| node.name.as_str()).collect();
    let known = match names.len() {
        0 => "The cluster has no nodes".to_owned(),
        1 => format!("The only node is {}", names[0]),
        2..=SHOWN_MAX => format!("The nodes are {}", grammar::listed(&names)),
        count => format!(
            "The nodes are {} and {} more",
            names[..SHOWN_MAX].join(", "),
            count - SHOWN_MAX
        ),
    };
    Err(not_found(format!("there is no node {node}. {known}")))
}

/// Finds a service by name.
///
/// # Errors
/// `NotFound`.
pub fn find_service<'a>(state: &'a State, name: &ServiceName) -> Result<&'a Service, Error> {
    let found = state.services().get(name);
    found.map(AsRef::as_ref).ok_or_else(|| no_service(name))
}

fn no_service(name: &ServiceName) -> Error {
    not_found(format!(
        "there is no service {name}. Run `tenure service list` to see the services"
    ))
}

fn not_found(detail: String) -> Error {
    Error::refused(Refusal::NotFound, detail)
}

/// The error of a function that declines to act.
fn declined(detail: String) -> Error {
    Error::refused(Refusal::Other, detail)
}
