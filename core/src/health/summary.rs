//! The summary of a service of any kind: who serves, where clients connect, how much redundancy is
//! left, and whether it would survive a failure now. It is one row of `tenure status`.
//!
//! A summary begins with what the log says, in which all that needs evidence is unknown. The leader
//! fills it in from its heartbeats. [`ServiceSummary::judge`] then takes back whatever the findings
//! contradict, so a row is never more hopeful than the health.

use crate::health::way_in::{self, WayIn};
use crate::health::{Finding, Problem, Severity};
use crate::records::{Instance, Policy, Service};
use crate::state::{Routing, State, Usage};
use crate::values::count;
use crate::values::{NodeName, ServiceName, Timestamp};
use serde::Serialize;

/// A summary names this many instances, and this many addresses.
pub const SUMMARY_NAMES_MAX: usize = 16;

/// The port of a program that has none. By RFC 863, it discards everything.
pub const NO_PORT: u16 = 9;

/// The state of one service, in brief.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceSummary {
    /// The name of the service.
    pub service: ServiceName,
    /// Whether it serves now.
    pub state: ServingState,
    /// The first 16 instances. Those that serve come first.
    pub instances: Vec<InstanceSummary>,
    /// How many instances take requests. With a primary, that is at most one.
    pub serving: u32,
    /// The first 16 addresses to which clients can connect. These are the addresses of Tenure's
    /// proxies if there are any, and otherwise those of the instances that serve.
    pub addresses: Vec<String>,
    /// Whether these are the ports of a database itself, because the service has no proxy.
    pub is_direct: bool,
    /// What is left to fall back on.
    pub redundancy: Redundancy,
    /// Whether it would go on by itself if any one of its nodes were lost now.
    pub survival: Survival,
    /// The node that would take over from the primary.
    pub successor: Option<NodeName>,
    /// The rows of all replicas in sync were found equal to the primary's at this time or later.
    /// None if they are not compared, or have not all been yet.
    pub rows_equal_at: Option<Timestamp>,
}

/// Whether a service serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ServingState {
    /// It is seen to serve.
    Ok,
    /// Its primary is being moved as planned.
    Moving,
    /// It has not started, so Tenure does not manage its databases yet.
    NotStarted,
    /// It does not serve.
    Failing,
    /// Its instances serve, but the proxies to which its clients connect do not.
    Unreachable,
    /// The evidence is old or missing.
    Unknown,
}

/// One instance of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceSummary {
    /// The name of its node.
    pub node: NodeName,
    /// What it does.
    pub duty: Duty,
}

/// What an instance does for its service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Duty {
    /// The log names it as the primary. The service's state says whether it serves.
    Primary,
    /// A peer or a storage node that takes requests.
    Serving,
    /// A replica in sync, or a standby that is ready.
    Ready,
    /// It runs, but does not count: it is starting, stopping or catching up, or only for reads.
    NotReady,
    /// A peer or a storage node whose node is out of service.
    Drained,
    /// It reports that it does not work.
    Failing,
    /// The leader does not hear its agent.
    Unknown,
}

/// How many replicas, standbys, peers or copies a service has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Redundancy {
    /// What is counted.
    pub unit: RedundancyUnit,
    /// How many there are now. None if that is unknown.
    pub have: Option<u32>,
    /// How many there should be.
    pub want: u32,
}

/// What the redundancy of a service consists of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RedundancyUnit {
    /// Replicas in sync.
    Replicas,
    /// Standbys of a stateless service that are ready.
    Standbys,
    /// Peers that take requests.
    Peers,
    /// Up-to-date copies of the item that has the fewest.
    Copies,
}

/// Whether a service would survive the loss of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Survival {
    /// It would.
    Yes,
    /// It would, unless one of Tenure's servers were lost too. Their quorum has none to spare.
    NeedsAllServers,
    /// It would not, or it is down already.
    No,
    /// The evidence is old or missing.
    Unknown,
}

impl ServiceSummary {
    /// What the log alone says about a service.
    #[must_use]
    pub fn recorded(state: &State, service: &Service) -> Self {
        let assignment = state.assignment(&service.name);
        let primary = assignment.and_then(|assignment| Some(assignment.primary?.node));
        let routing = Routing::of(state, &service.name);
        let duty = |instance: &Instance| match routing.usage(instance) {
            _ if Some(instance.node) == primary => Duty::Primary,
            _ if assignment.is_some() => Duty::Unknown,
            Usage::Primary | Usage::Serves | Usage::LastResort => Duty::Serving,
            Usage::Drained => Duty::Drained,
            Usage::NotReady => Duty::NotReady,
            Usage::Failing => Duty::Failing,
            Usage::Unknown => Duty::Unknown,
        };
        let mut summary = Self::of_duties(state, service, duty);
        summary.lead_through(way_in::recorded(state, &service.name));
        // At this level the log lacks the proxies, so the database's own port would be a guess.
        if summary.is_direct && !state.has_level(2) {
            (summary.addresses, summary.is_direct) = (Vec::new(), false);
        }
        summary
    }

    /// Gives clients the addresses of these proxies, if there are any.
    pub(crate) fn lead_through(&mut self, ways_in: impl IntoIterator<Item = WayIn>) {
        let mut addresses = Vec::new();
        for WayIn { address, .. } in ways_in {
            // The proxies of many machines may all listen at the same address of loopback.
            if addresses.len() < SUMMARY_NAMES_MAX && !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        if !addresses.is_empty() {
            (self.addresses, self.is_direct) = (addresses, false);
        }
    }

    /// The summary of a service whose instances have these duties. It is not judged yet.
    pub(crate) fn of_duties(
        state: &State,
        service: &Service,
        duty_of: impl Fn(&Instance) -> Duty,
    ) -> Self {
        let present = state
            .instances(&service.name)
            .filter(|instance| !state.has_left(instance));
        let mut all = Vec::from_iter(present.map(|instance| (duty_of(instance), instance)));
        let name_of = |node| state.nodes().get(&node).map(|node| &node.name);
        all.sort_by_key(|(duty, instance)| (*duty, name_of(instance.node)));
        let serving = || {
            all.iter()
                .filter(|(duty, _)| matches!(duty, Duty::Primary | Duty::Serving))
        };
        let (unit, want) = match service.policy {
            Policy::Primary(policy) if policy.stateless => {
                (RedundancyUnit::Standbys, policy.replicas)
            }
            Policy::Primary(policy) => (RedundancyUnit::Replicas, policy.replicas),
            Policy::Peers(policy) => (
                RedundancyUnit::Peers,
                count(all.iter()).max(policy.healthy_min),
            ),
            Policy::Copies(policy) => (RedundancyUnit::Copies, policy.copies),
        };
        let named = all.iter().filter_map(|(duty, instance)| {
            let node = name_of(instance.node)?.clone();
            Some(InstanceSummary { node, duty: *duty })
        });
        let no_port = format!(":{NO_PORT}");
        let addresses = serving()
            .map(|(_, instance)| instance.endpoint.to_string())
            .filter(|address| !address.ends_with(&no_port));
        Self {
            service: service.name.clone(),
            state: ServingState::Unknown,
            instances: named.take(SUMMARY_NAMES_MAX).collect(),
            serving: count(serving()),
            addresses: addresses.take(SUMMARY_NAMES_MAX).collect(),
            is_direct: serving().any(|(_, instance)| instance.report.facts.is_database),
            redundancy: Redundancy {
                unit,
                have: None,
                want,
            },
            survival: Survival::Unknown,
            successor: None,
            rows_equal_at: None,
        }
    }

    /// Sets the state and the survival. `findings` are all those about this service.
    pub fn judge<'a>(&mut self, findings: impl IntoIterator<Item = &'a Finding>, quorum: Quorum) {
        let findings = Vec::from_iter(findings);
        self.state = ServingState::by(findings.iter().copied());
        // A program without a check may or may not work, but its role would move all the same.
        let hides_future = |finding: &&Finding| {
            finding.severity == Severity::Unknown
                && !matches!(finding.what, Problem::ServingUnknown { .. })
        };
        // Peers go on without the servers, because a proxy then tries one after the other.
        let needs_servers = self.redundancy.unit != RedundancyUnit::Peers;
        if matches!(
            self.state,
            ServingState::Failing | ServingState::Unreachable | ServingState::NotStarted
        ) {
            self.survival = Survival::No;
        } else if self.state == ServingState::Moving || findings.iter().any(hides_future) {
            self.survival = Survival::Unknown;
        } else if self.survival == Survival::Yes && needs_servers && quorum == Quorum::Bare {
            self.survival = Survival::NeedsAllServers;
        }
        if matches!(self.survival, Survival::No | Survival::Unknown) {
            self.successor = None;
        }
    }
}

/// Whether Tenure's servers would keep their quorum without any one of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quorum {
    /// They would.
    WithSpare,
    /// They would not.
    Bare,
}

impl ServingState {
    /// The state of a service that has these findings, and about which the leader was asked.
    pub fn by<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Self {
        let findings = Vec::from_iter(findings);
        let state = Self::by_severity(&findings);
        match state == Self::Failing && Self::of_instances(findings) == Self::Ok {
            true => Self::Unreachable,
            false => state,
        }
    }

    fn by_severity(findings: &[&Finding]) -> Self {
        let is_moving = |finding: &&Finding| matches!(finding.what, Problem::Moving(_));
        let is_new = |finding: &&Finding| matches!(finding.what, Problem::NotStarted(_));
        match Severity::worst(findings.iter().copied()) {
            _ if findings.iter().any(is_new) => Self::NotStarted,
            Severity::Critical => Self::Failing,
            Severity::Unknown => Self::Unknown,
            Severity::Ok | Severity::Warning if findings.iter().any(is_moving) => Self::Moving,
            Severity::Ok | Severity::Warning => Self::Ok,
        }
    }

    /// The same, whatever its proxies do.
    pub fn of_instances<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Self {
        let findings = findings.into_iter();
        let own = Vec::from_iter(findings.filter(|finding| !finding.what.is_of_proxy()));
        Self::by_severity(&own)
    }
}
