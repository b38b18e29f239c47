//! Counts which log the agents follow, and decides from that whether a server may take over, go on,
//! or must stop.

use super::{Allegiance, LeaderContact};
use crate::access::Principal;
use crate::records::{Health, MembershipRecord, RecoveryStage, Signature};
use crate::recovery::HighWaterMark;
use crate::state::State;
use crate::values::{Millis, Moment, NodeId, ServiceName};
use std::collections::BTreeMap;

/// An agent still reports its leader for a moment after that leader has died. A report that lasts
/// this long proves life.
pub(crate) const LED_FOR: Millis = Millis(1_500);
/// Another cluster that was known to be alive counts as running for this long after its agents have
/// lost their leader.
pub const STALL_MAX: Millis = Millis(10_000);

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
    /// Those that an operator has declared gone, and that are not available.
    pub gone: usize,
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
    /// Those that follow this lineage, and have lost their leader. One that knows a later revision
    /// than this state counts only after [`STALL_MAX`], because its leader may only have stalled.
    pub leaderless_here: usize,
    /// Those of this lineage that prove a change of primary which this state lacks.
    pub with_later_epoch: usize,
    /// Those whose leader is of this lineage, and has a later revision than this state.
    pub led_ahead: usize,
    /// Those whose latest word is that they hear a leader of another lineage.
    pub hearing_other_leader: usize,
    /// Those that have said so for longer than the death of that leader could explain.
    pub led_elsewhere: usize,
    /// Those that have promised themselves to another lineage in this era or a later one, and so
    /// ignore this log.
    pub promised_elsewhere: usize,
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
    /// Notes what an agent of another lineage has answered to a server's call.
    pub fn hear_answer(&mut self, now: Moment, node: NodeId, allegiance: Allegiance) {
        self.hear(now, node, allegiance, Vec::new());
    }

    /// Notes what a heartbeat says of its log, and of the services.
    pub fn hear(
        &mut self,
        now: Moment,
        node: NodeId,
        Allegiance { mark, contact }: Allegiance,
        records: Vec<(ServiceName, MembershipRecord)>,
    ) {
        let is_same =
            |heard: &&Heard| heard.contact == contact && heard.mark.lineage == mark.lineage;
        let since = self
            .heard
            .get(&node)
            .filter(is_same)
            .map_or(now, |heard| heard.since);
        let heard = Heard {
            records,
            at: now,
            mark,
            contact,
            since,
        };
        self.heard.insert(node, heard);
    }

    /// Whether a node's agent has spoken lately.
    #[must_use]
    pub fn has_heard(&self, node: NodeId) -> bool {
        self.heard.contains_key(&node)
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
        let is_partial = counted.is_empty();
        if is_partial {
            // A backup can be older than all instances. The nodes of one shared login count as one.
            let mut sponsors = std::collections::BTreeSet::new();
            counted.extend(self.heard.keys().filter(|node| {
                state
                    .sponsor_of(**node)
                    .is_none_or(|user| sponsors.insert(user))
            }));
        }
        let (mut own, mut others, mut proven) = (Vec::new(), Vec::new(), Vec::new());
        let mut gone = counted.clone();
        gone.retain(|node| state.is_declared_gone(*node));
        for (node, heard) in counted
            .iter()
            .filter_map(|node| self.heard.get_key_value(node))
        {
            let is_signed = key.verify(state, &heard.mark.statement(*node), heard.mark.signature);
            let is_own = is_signed && heard.mark.lineage == state.recovery().lineage;
            if is_own || heard.contact == LeaderContact::Lost {
                gone.retain(|other| other != node);
            }
            if is_own {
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
            gone: gone.len(),
            is_partial,
            led_ahead: count(&own, &|heard| {
                heard.is_led() && heard.mark.revision > state.revision()
            }),
            following: own.len(),
            promised: count(&own, &|heard| heard.mark.revision.era() == state.era()),
            available: own.len().saturating_add(leaderless),
            leaderless_here: count(&own, &|heard| heard.is_leaderless(state)),
            with_later_epoch: count(&own, &|heard| heard.proves_later_epoch(state, key)),
            led_here: count(&own, &Heard::is_led),
            hearing_other_leader: count(&proven, &|heard| heard.contact == LeaderContact::Present),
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
        state.expects_agent(node)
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

    fn is_leaderless(&self, state: &State) -> bool {
        let may_have_stalled =
            self.mark.revision > state.revision() && self.at.since(self.since) < STALL_MAX;
        self.contact == LeaderContact::Lost && !may_have_stalled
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

    /// The agents for which a restored log waits.
    #[must_use]
    pub fn awaited(&self) -> usize {
        self.all.saturating_sub(self.gone)
    }

    /// R3: whether a log may ask the agents of other lineages to follow it. One that has promised
    /// cannot go back, so after the first promise the others must follow too.
    #[must_use]
    pub fn may_ask(&self) -> bool {
        let has_enough = self.available > self.awaited() / 2 || self.promised > 0;
        has_enough && self.hearing_other_leader == 0
    }

    /// R3: whether a restored log has the promises with which it takes over.
    #[must_use]
    pub fn may_take_over(&self) -> bool {
        let has_enough = self.promised > self.awaited() / 2 || self.awaited() == 0;
        has_enough && self.hearing_other_leader == 0
    }

    /// R7: why a server must stop, if the agents have chosen another log. One that has taken over
    /// goes on while any agent follows it, because its cluster may be the one that takes the
    /// writes.
    #[must_use]
    pub fn supersession(&self, stage: RecoveryStage) -> Option<Supersession> {
        let (agents, why) = match stage {
            // No signature proves that a leader is still alive, so one stolen key could end every
            // restore.
            RecoveryStage::AwaitsAgents if self.led_elsewhere == 1 => return None,
            RecoveryStage::AwaitsAgents => (self.led_elsewhere, Supersession::LedElsewhere),
            RecoveryStage::Complete if self.following > 0 => return None,
            RecoveryStage::Complete if self.led_elsewhere > self.promised_elsewhere => {
                (self.led_elsewhere, Supersession::LedElsewhere)
            }
            RecoveryStage::Complete => (self.promised_elsewhere, Supersession::PromisedElsewhere),
        };
        (self.is_majority(agents) && !self.is_partial).then_some(why)
    }

    /// Whether clients should learn their primaries from another log. So it is if the only agents
    /// that are heard have gone to a later restore, or if most agents never left the cluster that
    /// this log was to replace.
    #[must_use]
    pub fn is_disowned(&self) -> bool {
        let with_earlier_log = self
            .hearing_other_leader
            .saturating_sub(self.promised_elsewhere);
        let is_left = self.following == 0 && self.promised_elsewhere > 0;
        !self.is_partial && (is_left || self.is_majority(with_earlier_log))
    }

    /// Whether a server without a quorum may still name primaries. It may while the agents confirm
    /// that no leader is moving them, and that none has done so (promise 7).
    #[must_use]
    pub fn confirms_stale_state(&self) -> bool {
        let is_leaderless = self.leaderless_here > 0 && !self.is_majority(self.led_here);
        self.is_partial
            || (is_leaderless && self.with_later_epoch == 0 && self.promised_elsewhere == 0)
    }
}

impl State {
    /// Whether the servers miss a node's agent while it is silent.
    #[must_use]
    pub fn expects_agent(&self, node: NodeId) -> bool {
        if self.is_ephemeral(node) || self.has_node_left(node) {
            return false;
        }
        let mut instances = self
            .services_on(node)
            .filter_map(|service| self.instance(service, node));
        let is_expected = match self.recovery().stage {
            // A restore must not wait for the nodes that were already lost at the time of its
            // backup.
            RecoveryStage::AwaitsAgents => instances.any(|instance| {
                instance.report.facts.from_agent && instance.report.health != Health::Unknown
            }),
            RecoveryStage::Complete => instances.any(|instance| instance.report.facts.from_agent),
        };
        is_expected && self.believes(node)
    }

    /// The address at which a node's agent takes pledge requests and the calls of servers, by its
    /// latest report.
    #[must_use]
    pub fn agent_address(&self, node: NodeId) -> Option<&crate::values::Endpoint> {
        let mut instances = self
            .services_on(node)
            .filter_map(|service| self.instance(service, node));
        let address =
            instances.find_map(|instance| instance.report.facts.agent.as_ref()?.pledges.as_ref());
        address.filter(|_| self.believes(node))
    }

    /// Whether an operator has said in a recovery that a node's machine is off.
    #[must_use]
    pub fn is_declared_gone(&self, node: NodeId) -> bool {
        let gone = &self.recovery().assurances.gone;
        let node = self.nodes.get(&node);
        node.is_some_and(|node| gone.contains(&node.name))
    }

    /// Whether a node's word counts. Removing or revoking a node ends the effect of all that it has
    /// said.
    pub(crate) fn believes(&self, node: NodeId) -> bool {
        let identity = self.access.identities.get(&Principal::Node(node));
        self.nodes.get(&node).is_some_and(|node| node.is_present())
            && identity.is_none_or(|identity| !identity.revoked)
    }
}
