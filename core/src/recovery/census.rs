//! Counts which log the agents follow, and decides from that whether a server may take over, go on,
//! or must stop.

use super::signature::Signature;
use super::{LeaderContact, Lineage, RecoveryStage};
use crate::access::Principal;
use crate::{
    Era, Health, Heartbeat, HighWaterMark, MembershipRecord, Millis, Moment, NodeId, ServiceName,
    State,
};
use std::collections::BTreeMap;

/// An agent still reports its leader for a moment after that leader has died. A report that lasts
/// this long proves life.
const LED_FOR: Millis = Millis(1_500);

/// The secret that the servers of a cluster share, and that a backup preserves. The core itself
/// does no cryptography.
///
/// Both functions must be pure and fast. `state` says which certificate authorities the cluster
/// trusts.
pub trait LeaderKey: std::fmt::Debug + Send + Sync {
    /// Signs a statement.
    fn sign(&self, state: &State, statement: &[u8]) -> Signature;

    /// Whether a leader of this cluster has signed the statement.
    fn verify(&self, state: &State, statement: &[u8], signature: Signature) -> bool;
}

/// The latest word of each agent that a server hears.
#[derive(Debug, Clone, Default)]
pub struct Census {
    heard: BTreeMap<NodeId, Heard>,
}

#[derive(Debug, Clone)]
struct Heard {
    /// An agent sends these only while no leader directs it.
    records: Vec<(ServiceName, MembershipRecord)>,
    at: Moment,
    mark: HighWaterMark,
    contact: LeaderContact,
    /// Since when the agent has reported this contact with this lineage.
    since: Moment,
}

/// How many agents say what. Only the nodes that run an instance count, so keys without rights
/// decide nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AgentCounts {
    /// All agents that count, whether they are heard or not.
    pub all: usize,
    /// Those that run an instance. If there are none, the others count in their place.
    pub with_instances: usize,
    /// Whether `all` has only the nodes that happen to be heard. One thief could be a majority of
    /// those, so they stop nobody.
    pub is_partial: bool,
    /// Those that follow this lineage.
    pub following: usize,
    /// Those that follow this lineage in its present era.
    pub promised: usize,
    /// Those that follow this lineage, or have lost their leader.
    pub available: usize,
    /// Those that get leases from a leader of this lineage.
    pub led_here: usize,
    /// Those that follow this lineage, and have lost their leader.
    pub leaderless_here: usize,
    /// Those of this lineage that prove a change of primary which this state lacks.
    pub with_later_epoch: usize,
    /// Those whose leader is of this lineage, and has a later revision than this state.
    pub led_ahead: usize,
    /// Those that get leases from a leader of another lineage.
    pub led_elsewhere: usize,
    /// Those that have promised themselves to another lineage in this era or a later one, and so
    /// ignore this log.
    pub promised_elsewhere: usize,
}

/// What a server with a quorum says about its log, when a server without agents asks it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub struct Neighbour {
    /// Whether most of its agents follow it. The fields are compared in this order, and the greater
    /// log stays.
    pub is_followed: bool,
    /// Its present era.
    pub era: Era,
    /// Its lineage.
    pub lineage: Lineage,
}

/// Why a server must give way to another log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Supersession {
    /// The agents get their leases from other servers.
    LedElsewhere,
    /// The agents have accepted a later restore, which may or may not be running.
    PromisedElsewhere,
}

impl Census {
    /// Notes a heartbeat.
    pub fn hear(&mut self, now: Moment, node: NodeId, beat: &Heartbeat) {
        let (mark, contact) = (beat.high_water_mark, beat.contact);
        let is_same =
            |heard: &&Heard| heard.contact == contact && heard.mark.lineage == mark.lineage;
        let since = self
            .heard
            .get(&node)
            .filter(is_same)
            .map_or(now, |heard| heard.since);
        let statuses = beat.statuses.iter();
        let heard = Heard {
            records: statuses
                .filter_map(|status| {
                    status
                        .membership_record
                        .clone()
                        .map(|record| (status.service.clone(), record))
                })
                .collect(),
            at: now,
            mark,
            contact,
            since,
        };
        self.heard.insert(node, heard);
    }

    /// Forgets the agents that have fallen silent, and those whose word no longer counts. Call this
    /// before [`Self::count`].
    pub fn expire(&mut self, now: Moment, state: &State) {
        let lease = state.automation().slow_lease;
        self.heard
            .retain(|node, heard| now.since(heard.at) < lease && state.believes(*node));
    }

    /// Counts the agents. The cost grows with the number of nodes.
    #[must_use]
    pub fn count(&self, state: &State, key: &dyn LeaderKey) -> AgentCounts {
        let nodes = state.nodes().keys().copied();
        let mut counted = Vec::from_iter(nodes.filter(|node| self.counts(state, *node)));
        let with_instances = counted.len();
        let is_partial =
            counted.is_empty() || (state.awaits_agents() && state.recovery().others_are_gone);
        if counted.is_empty() {
            // A backup can be older than all instances. The nodes of one shared login count as one.
            let mut sponsors = std::collections::BTreeSet::new();
            counted.extend(self.heard.keys().filter(|node| {
                state
                    .sponsor_of(**node)
                    .is_none_or(|user| sponsors.insert(user))
            }));
        }
        let (mut own, mut others, mut proven) = (Vec::new(), Vec::new(), Vec::new());
        for (node, heard) in counted
            .iter()
            .filter_map(|node| self.heard.get_key_value(node))
        {
            let is_signed = key.verify(state, &heard.mark.statement(*node), heard.mark.signature);
            if is_signed && heard.mark.lineage == state.recovery().lineage {
                own.push(heard);
                continue;
            }
            others.push(heard);
            if is_signed {
                proven.push(heard);
            }
        }
        let count = |all: &[&Heard], is_so: &dyn Fn(&Heard) -> bool| {
            all.iter().filter(|heard| is_so(heard)).count()
        };
        let leaderless = count(&others, &|heard| heard.contact == LeaderContact::Lost);
        AgentCounts {
            all: counted.len(),
            with_instances,
            is_partial,
            led_ahead: count(&own, &|heard| {
                heard.is_led() && heard.mark.revision > state.revision()
            }),
            following: own.len(),
            promised: count(&own, &|heard| heard.mark.revision.era() == state.era()),
            available: own.len().saturating_add(leaderless),
            leaderless_here: count(&own, &|heard| heard.contact == LeaderContact::Lost),
            with_later_epoch: count(&own, &|heard| heard.proves_later_epoch(state, key)),
            led_here: count(&own, &Heard::is_led),
            led_elsewhere: count(&proven, &Heard::is_led),
            promised_elsewhere: count(&proven, &|heard| heard.mark.revision.era() >= state.era()),
        }
    }

    fn counts(&self, state: &State, node: NodeId) -> bool {
        let mut instances = state
            .services_on(node)
            .filter_map(|service| state.instance(service, node));
        // One shared credentials file can make any number of nodes, and must not outvote the
        // others.
        if self.heard.contains_key(&node) {
            return instances.next().is_some() && state.sponsor_of(node).is_none();
        }
        if state.is_ephemeral(node) || state.has_node_left(node) {
            return false;
        }
        let is_expected = match state.recovery().stage {
            RecoveryStage::AwaitsAgents if state.recovery().others_are_gone => false,
            // A restore must not wait for the nodes that were already lost at the time of its
            // backup.
            RecoveryStage::AwaitsAgents => instances.any(|instance| {
                instance.report.facts.from_agent && instance.report.health != Health::Unknown
            }),
            RecoveryStage::Complete | RecoveryStage::Unconfirmed => {
                instances.any(|instance| instance.report.facts.from_agent)
            }
        };
        is_expected && state.believes(node)
    }
}

impl Heard {
    fn proves_later_epoch(&self, state: &State, key: &dyn LeaderKey) -> bool {
        self.records.iter().any(|(service, record)| {
            state
                .assignment(service)
                .is_some_and(|assignment| assignment.epoch < record.epoch)
                && key.verify(state, &record.statement(service), record.signature)
        })
    }

    fn is_led(&self) -> bool {
        self.contact == LeaderContact::Present && self.at.since(self.since) >= LED_FOR
    }
}

impl AgentCounts {
    /// Whether this many agents are more than half of all.
    #[must_use]
    pub fn is_majority(&self, agents: usize) -> bool {
        agents > self.all / 2
    }

    /// Why a server with this state must stop, if the agents have chosen another log.
    #[must_use]
    pub fn supersession(&self, state: &State) -> Option<Supersession> {
        // A restored log may still outbid a promise, and a log that has taken over wins back the
        // agents of earlier eras.
        let (agents, why) = match state.awaits_agents() {
            // No signature proves that a leader is still alive, so one stolen key could end every
            // restore.
            true if self.led_elsewhere == 1 => return None,
            true => (self.led_elsewhere, Supersession::LedElsewhere),
            false => (self.promised_elsewhere, Supersession::PromisedElsewhere),
        };
        (self.is_majority(agents) && !self.is_partial).then_some(why)
    }

    /// What a server with this state tells the servers of other logs. None before it has taken
    /// over.
    #[must_use]
    pub fn as_neighbour(&self, state: &State) -> Option<Neighbour> {
        (!state.awaits_agents()).then(|| Neighbour {
            is_followed: self.is_majority(self.following)
                && (!self.is_partial || self.following > 1),
            era: state.era(),
            lineage: state.recovery().lineage,
        })
    }

    /// Whether a server with this state must give way to `other`. It never does while most agents
    /// follow it.
    ///
    /// Without agents, nothing tells a restore from a copy. Then only a restored server that is
    /// still alone gives way.
    #[must_use]
    pub fn yields_to(&self, state: &State, other: Neighbour) -> bool {
        let mut admitted = state
            .servers()
            .values()
            .filter(|server| server.status == crate::ServerStatus::Admitted);
        let is_restored_and_alone = state.era() > Era(0) && admitted.nth(1).is_none();
        // This log does not know which keys a later one has revoked, so a minority must not keep it
        // alive.
        let is_outvoted =
            other.is_followed && other.era > state.era() && !self.is_majority(self.following);
        (self.following == 0 || is_outvoted)
            && other.lineage != state.recovery().lineage
            && (other.is_followed || (self.all == 0 && is_restored_and_alone))
            && self.as_neighbour(state) < Some(other)
    }

    /// Whether a server without a quorum may still name primaries. It may while the agents confirm
    /// that no leader is moving them, and that none has done so (promise 7).
    #[must_use]
    pub fn confirms_stale_state(&self) -> bool {
        let is_leaderless = self.leaderless_here > 0 && !self.is_majority(self.led_here);
        self.is_partial || (is_leaderless && self.with_later_epoch == 0)
    }
}

impl State {
    /// Whether a node's word counts. Removing or revoking a node ends the effect of all that it has
    /// said.
    pub(crate) fn believes(&self, node: NodeId) -> bool {
        let identity = self.access.identities.get(&Principal::Node(node));
        self.nodes.get(&node).is_some_and(|node| node.is_present())
            && identity.is_none_or(|identity| !identity.revoked)
    }
}
