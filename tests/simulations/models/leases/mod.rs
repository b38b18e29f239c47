//! Model 2: leases and pledges, with a clock that ticks in seconds. It checks P1.
//!
//! This file has the state and the properties, and [`steps`] has the steps.
//!
//! The service is stateless, so any instance that answers may take over, and only the fence
//! protects it. A history follows the first primary, `A`, until a successor serves. The clock of
//! `A` may miss every third tick. No other clock is slow, because that would only make it wait.

mod steps;

use crate::log::{Cluster, Log, Proposal, member, seconds};
use crate::rules::{Rule, Rules};
use crate::search::{Memo, Readable};
use crate::set::{Node, PerNode, Set};
use stateright::{Model, Property};
use std::sync::Arc;
use steps::Step;
use tenure_core::failover::lease;
use tenure_core::failover::protocol::{OutstandingLeases, Pledges};
use tenure_core::records::PrimaryPolicy;
use tenure_core::values::{Millis, Moment};

/// In seconds. An operator may shorten it to 1.
const LEASE: u8 = 2;
/// Two ticks of the primary's clock may take three.
const DRIFT_PERMILLE: u32 = 500;

/// Grants, rounds of pledges and failovers that are given up are bounded only by the time.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    pub nodes: u8,
    pub ticks: u8,
    /// Proposals to change the members.
    pub changes: u8,
    /// New leaders, reboots and changes of the lease together.
    pub events: u8,
    /// Whether an event may be that another machine takes a node's place.
    pub has_replacements: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct State {
    now: u8,
    log: Log,
    /// The lease in the policy.
    lease: u8,
    leader: Leader,
    primary: Primary,
    standbys: PerNode<Standby>,
    /// The latest grant, while it is on its way.
    grant: Option<Grant>,
    /// The latest round of pledges, while some of its requests are on their way.
    round: Option<Round>,
    /// The nodes that another machine has taken over. The former machines still run.
    replaced: Set<Node>,
    successor_serves: bool,
    changes: u8,
    events: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Leader {
    leases: Arc<OutstandingLeases>,
    failover: Option<Failover>,
    proposal: Option<Proposal>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Failover {
    fence: Fence,
    /// The standbys that have answered that they pledge nothing.
    unpledged: Set<Node>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Fence {
    Confirmed,
    LeaseOver,
    /// The node has joined again, which is taken for the exit of its processes.
    Joined,
}

/// The agent of `A`. Its moments are those of its own clock.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Primary {
    clock: u8,
    /// For how many more ticks the clock must keep time.
    punctual_for: u8,
    leased_until: Moment,
    /// The lease and the other members, by the latest grant that has arrived.
    lease: u8,
    pledgers: Set<Node>,
    /// The replacements of which it has heard. For any other, it asks the former machine.
    replaced: Set<Node>,
    /// The members whose present incarnation it has not heard of.
    rebooted: Set<Node>,
    /// Whether it has confirmed a fence, and has had no grant since.
    is_idle: bool,
    pledges: Arc<Pledges>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Standby {
    /// Until when it refuses promotion.
    pledged_until: Moment,
    /// Whether it pledges nothing more.
    refuses: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Grant {
    /// When the primary sent the heartbeat, by its own clock.
    sent: u8,
    lease: u8,
    replicas: Set<Node>,
    replaced: Set<Node>,
    /// The nodes that have booted since it was sent.
    rebooted: Set<Node>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Round {
    /// When the primary asked, by its own clock. That is also the number of the request.
    sent: u8,
    lasting: u8,
    unanswered: Set<Node>,
    /// As in [`Primary`], when it asked.
    replaced: Set<Node>,
}

pub const P1: &str = "P1: at most one member has a lease or a full set of pledges";

fn moment(tick: u8) -> Moment {
    Moment(0).after(seconds(tick))
}

impl State {
    fn first_may_write(&self) -> bool {
        let Primary { pledges, .. } = &self.primary;
        moment(self.primary.clock) < self.primary.leased_until.max(pledges.until)
    }

    /// The time for those who wait. The product adds 2 ms to each wait for rounding. Waiting a
    /// whole tick for those would hide a missing allowance for the drift.
    fn late_now(&self) -> Moment {
        moment(self.now).after(Millis(2))
    }

    fn is_lease_over(&self) -> bool {
        self.late_now() >= self.leader.leases.until(member(Node::A))
    }

    fn is_pledged(&self, node: Node) -> bool {
        self.late_now() < self.standbys[node].pledged_until
    }
}

pub struct Leases {
    bounds: Bounds,
    rules: Rules,
    only: Option<&'static str>,
    cluster: Cluster,
    changes: Memo<Log, (steps::Change, Proposal)>,
    promotions: Memo<(Log, Failover), Proposal>,
    shortened: Memo<Log, Log>,
    replacements: Memo<(Log, Node), Log>,
}

impl Leases {
    pub fn new(bounds: Bounds, rules: Rules) -> Self {
        let policy = PrimaryPolicy {
            stateless: true,
            lease_ms: seconds(LEASE),
            ..PrimaryPolicy::default()
        };
        Self {
            bounds,
            rules,
            only: None,
            cluster: Cluster::new(policy, rules),
            changes: Memo::new(),
            promotions: Memo::new(),
            shortened: Memo::new(),
            replacements: Memo::new(),
        }
    }

    fn standbys(&self) -> Set<Node> {
        Set::first(self.bounds.nodes) - Set::of(Node::A)
    }

    /// Until when another node must assume that a lease or a pledge of this tick runs.
    fn granter_until(&self, now: u8, lease: u8) -> Moment {
        let drift = match self.rules.have(Rule::AddDrift) {
            true => DRIFT_PERMILLE,
            false => 0,
        };
        lease::granter_until(moment(now), seconds(lease), drift)
    }
}

impl Model for Leases {
    type State = State;
    type Action = Step;

    /// A primary that has just got a lease. All nodes are members, or all but the last.
    fn init_states(&self) -> Vec<State> {
        let until = self.granter_until(0, LEASE);
        let leases = OutstandingLeases::inherit(Some(member(Node::A)), true, until);
        let state = |members| State {
            now: 0,
            log: Log {
                identities: [None; 3],
                lease_limit: LEASE,
                ..Log::first(members, 0)
            },
            lease: LEASE,
            leader: Leader {
                leases: Arc::new(leases.clone()),
                failover: None,
                proposal: None,
            },
            primary: Primary {
                clock: 0,
                punctual_for: 0,
                leased_until: lease::leaseholder_until(moment(0), seconds(LEASE)),
                lease: LEASE,
                pledgers: members - Set::of(Node::A),
                replaced: Set::EMPTY,
                rebooted: Set::EMPTY,
                is_idle: false,
                pledges: Arc::default(),
            },
            standbys: PerNode::default(),
            grant: None,
            round: None,
            replaced: Set::EMPTY,
            successor_serves: false,
            changes: 0,
            events: 0,
        };
        let nodes = self.bounds.nodes;
        vec![state(Set::first(nodes)), state(Set::first(nodes - 1))]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        self.possible_steps(state, steps);
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        self.take(&mut next, step);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![
            Property::<Self>::always(P1, |_, state| {
                !(state.successor_serves && state.first_may_write())
            }),
            Property::<Self>::sometimes("a successor serves after an expiry", |_, state| {
                let failover = state.leader.failover;
                state.successor_serves && failover.is_some_and(|one| one.fence == Fence::LeaseOver)
            }),
            Property::<Self>::sometimes("pledges outlast the leader's lease", |_, state| {
                let has_members = !state.primary.pledgers.is_empty();
                has_members && state.is_lease_over() && state.first_may_write()
            }),
            Property::<Self>::sometimes("late pledges are awaited", |_, state| {
                let is_asking = |round: Round| round.sent == state.primary.clock;
                !state.first_may_write() && state.round.is_some_and(is_asking)
            }),
        ];
        all.retain(|property| self.only.is_none_or(|only| only == property.name));
        all
    }
}

impl Readable for Leases {
    fn only(&self, property: &'static str) -> Self {
        Self {
            only: Some(property),
            ..Self::new(self.bounds, self.rules)
        }
    }

    fn describe(state: &State) -> String {
        let right = match moment(state.primary.clock) < state.primary.leased_until {
            true => "a lease",
            false => "pledges",
        };
        format!("{}; A has {right}", state.log)
    }
}
