//! The leader's half of the failover protocol, as a state machine without IO. It decides which
//! members are alive, which of them may be taking writes, and which one should be primary. The
//! driver feeds it with inputs, and carries out its outputs in order.
//!
//! A controller that does not lead keeps no state, and a new leader starts with an empty memory. It
//! assumes that every lease of an earlier leader still runs, until the longest of them must have
//! expired. Until then the leader declares no silent member dead.
//!
//! | part | owns | reads |
//! |---|---|---|
//! | `leader` | the other parts; it routes inputs and assembles grants | |
//! | `cluster` | the leader's lease, the members, recent losses | |
//! | `service` | one service's leases, membership, failover and switchover | `cluster` |
//! | `copies` | one service's repairs, moves and verification | `cluster` |
//! | `reports` | which reports of instances are on their way into the log | `cluster` |
//! | `patching` | nothing; it says when a patched node is back | `heard` |
//! | `heard` | nothing; it gives the health of each instance | `cluster` |
//! | `times` | the fixed delays and intervals of all parts | |
//! | `effects` | all outputs, and the proposals without an outcome | |

pub(crate) mod cluster;
mod context;
mod copies;
mod effects;
pub(crate) mod heard;
mod io;
pub(crate) mod leader;
mod patching;
mod reports;
pub(crate) mod service;
pub(crate) mod times;

pub(crate) use service::leases;

pub use cluster::Hearing;
pub use context::ServerContext;
pub use copies::{CopiesProgress, RebalanceProgress, RepairProgress, VerifyProgress};
pub use io::{ControllerInput, ControllerOutput, Moved, OperatorRequest};

use crate::copies::ItemName;
use crate::failover::controller::times::TICK;
use crate::failover::decision::Blocker;
use crate::recovery::LeaderKey;
use crate::state::{Command, Reject, State};
use crate::values::{Moment, ServerId, ServiceName, Timestamp};
pub(crate) use context::Context;
use leader::LeaderState;
use service::ServiceState;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The leader's half of the failover protocol.
#[derive(Debug, Clone)]
pub struct Controller {
    server: ServerContext,
    voters: BTreeSet<ServerId>,
    key: Arc<dyn LeaderKey>,
    pub(crate) leader: Option<LeaderState>,
}

impl Controller {
    /// A controller that does not lead. It signs its grants with `key`.
    #[must_use]
    pub fn new(server: ServerContext, key: Arc<dyn LeaderKey>) -> Self {
        Self {
            server,
            voters: BTreeSet::new(),
            key,
            leader: None,
        }
    }

    /// Handles one input, and appends to `out` what the driver must do about it, in order.
    ///
    /// `now` is the server's own clock. `wall` is the wall clock, by which the anti-flap window
    /// ends.
    pub fn handle(
        &mut self,
        now: Moment,
        wall: Timestamp,
        state: &State,
        input: ControllerInput,
        out: &mut Vec<ControllerOutput>,
    ) {
        self.handle_all(now, wall, state, [input], out);
    }

    /// Handles several inputs that all arrived before `now`. A member gets one grant for all
    /// changes of its directives. One grant for each change would stall the leader when hundreds of
    /// primaries move at once.
    pub fn handle_all(
        &mut self,
        now: Moment,
        wall: Timestamp,
        state: &State,
        inputs: impl IntoIterator<Item = ControllerInput>,
        out: &mut Vec<ControllerOutput>,
    ) {
        for input in inputs {
            self.take(now, wall, state, input, out);
        }
        if let Some(leader) = &mut self.leader {
            let (server, voters) = (self.server, &self.voters);
            leader.grant_changes(
                Context {
                    server,
                    now,
                    wall,
                    state,
                    voters,
                    key: &*self.key,
                },
                out,
            );
        }
    }

    fn take(
        &mut self,
        now: Moment,
        wall: Timestamp,
        state: &State,
        input: ControllerInput,
        out: &mut Vec<ControllerOutput>,
    ) {
        // All that the leader remembers rests on a log that has turned out to be old.
        if let Some(leader) = &self.leader
            && leader.cluster.witnesses.era() != state.era()
        {
            let next = leader.in_new_era(now, state.revision());
            self.stop_leading(out);
            self.leader = Some(next);
        }
        let input = match input {
            ControllerInput::Voters(voters) => {
                self.voters = voters;
                return;
            }
            ControllerInput::Lead { term } => {
                self.stop_leading(out);
                self.leader = Some(LeaderState::new(term, now, state.revision()));
                return;
            }
            ControllerInput::Follow => return self.stop_leading(out),
            other @ (ControllerInput::Quorum(_)
            | ControllerInput::LeaderlessSince(_)
            | ControllerInput::RelayAlive(_)
            | ControllerInput::Heartbeat { .. }
            | ControllerInput::Answered { .. }
            | ControllerInput::SessionEnded { .. }
            | ControllerInput::Doubled(_)
            | ControllerInput::Applied
            | ControllerInput::Outcome { .. }
            | ControllerInput::Ask { .. }
            | ControllerInput::Tick) => other,
        };
        let ctx = Context {
            server: self.server,
            now,
            wall,
            state,
            voters: &self.voters,
            key: &*self.key,
        };
        match &mut self.leader {
            Some(leader) => leader.handle(ctx, input, out),
            None => refuse(input, out),
        }
    }

    fn stop_leading(&mut self, out: &mut Vec<ControllerOutput>) {
        if let Some(leader) = self.leader.take() {
            for ask in leader
                .services
                .values()
                .flat_map(ServiceState::open_requests)
            {
                let answer = Err(Blocker::NotLeading);
                out.push(ControllerOutput::Answer { ask, answer });
            }
        }
    }

    /// Latest moment for the next [`ControllerInput::Tick`]. More frequent ticks do no harm.
    #[must_use]
    pub fn next_tick(&self, now: Moment) -> Moment {
        now.after(TICK)
    }

    /// How many orders of a kind the storage nodes of a service's copies have. 0 when this server
    /// does not lead.
    #[must_use]
    pub fn copy_orders(&self, service: &ServiceName, kind: crate::copies::OrderKind) -> usize {
        let copies = self
            .leader
            .as_ref()
            .and_then(|leader| leader.copies.get(service));
        copies.map_or(0, |copies| copies.orders_of(kind))
    }

    /// How recently the leader heard each node that ever had an agent. None when this server does
    /// not lead.
    #[must_use]
    pub fn hearing(&self, now: Moment, wall: Timestamp, state: &State) -> Option<Vec<Hearing>> {
        let ctx = self.context(now, wall, state);
        Some(self.leader.as_ref()?.cluster.hearing(ctx))
    }

    /// The part of [`Self::hearing`] that is about one node.
    #[must_use]
    pub fn hearing_of(
        &self,
        now: Moment,
        wall: Timestamp,
        state: &State,
        node: &crate::records::NodeRef,
    ) -> Option<Vec<Hearing>> {
        let (ctx, leader) = (self.context(now, wall, state), self.leader.as_ref()?);
        let heard = state
            .find_node(node)
            .and_then(|node| leader.cluster.hearing_of(ctx, node));
        Some(Vec::from_iter(heard))
    }

    /// Checks whether a command may be proposed. A second agent must not take over a node whose
    /// agent is still heard: such a command is rejected. None when this server does not lead.
    pub fn admit(
        &mut self,
        now: Moment,
        wall: Timestamp,
        state: &State,
        command: &Command,
    ) -> Option<Result<(), Reject>> {
        let ctx = Context {
            server: self.server,
            now,
            wall,
            state,
            voters: &self.voters,
            key: &*self.key,
        };
        Some(self.leader.as_mut()?.cluster.check_join(ctx, command))
    }

    /// Progress of repair, rebalance and verification of a service's copies. None when this server
    /// does not lead, or when the service stores no copies.
    #[must_use]
    pub fn copies_progress(
        &self,
        now: Moment,
        state: &State,
        service: &ServiceName,
    ) -> Option<CopiesProgress> {
        let leader = self.leader.as_ref()?;
        let catalog = state.catalog(service)?;
        let rebalance = state.rebalance(service).map(AsRef::as_ref);
        let fresh = copies::CopiesState::default();
        let copies = leader.copies.get(service).unwrap_or(&fresh);
        Some(copies.progress(now, catalog, rebalance))
    }

    /// Starts a verification: nodes read their copies of these items, and the leader compares the
    /// checksums. An empty list means all items. A verification that runs already starts again.
    ///
    /// Returns about how many copies there are to read. None when this server does not lead, or
    /// when the service stores no copies.
    pub fn verify_copies(
        &mut self,
        state: &State,
        service: &ServiceName,
        items: Vec<ItemName>,
    ) -> Option<u64> {
        let leader = self.leader.as_mut()?;
        let catalog = state.catalog(service)?;
        let copies = leader.copies.entry(service);
        copies.end_verification();
        Some(copies.begin_verification(catalog, items))
    }

    /// Stops the verification, if one runs. None when this server does not lead.
    pub fn stop_verification(&mut self, service: &ServiceName) -> Option<()> {
        let leader = self.leader.as_mut()?;
        if let Some(copies) = leader.copies.get_mut(service) {
            copies.end_verification();
        }
        Some(())
    }

    pub(crate) fn context<'a>(
        &'a self,
        now: Moment,
        wall: Timestamp,
        state: &'a State,
    ) -> Context<'a> {
        Context {
            server: self.server,
            now,
            wall,
            state,
            voters: &self.voters,
            key: &*self.key,
        }
    }
}

fn refuse(input: ControllerInput, out: &mut Vec<ControllerOutput>) {
    if let ControllerInput::Ask { ask, .. } = input {
        let answer = Err(Blocker::NotLeading);
        out.push(ControllerOutput::Answer { ask, answer });
    }
}
