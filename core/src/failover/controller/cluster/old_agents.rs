//! Agents whose version is older than a finalized upgrade. They would ignore the parts of a
//! directive that they do not know, so the leader treats them as silent, and says why.

use crate::failover::Heartbeat;
use crate::failover::controller::Context;
use crate::failover::controller::times::OLD_AGENT_REPORTED_FOR;
use crate::values::{Moment, NodeId};
use std::collections::BTreeMap;

/// The nodes whose latest heartbeat was refused for its version.
#[derive(Debug, Clone, Default)]
pub(crate) struct OldAgents(pub BTreeMap<NodeId, Refused>);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Refused {
    at: Moment,
    pub supported: u32,
}

impl OldAgents {
    /// Whether the leader must ignore this heartbeat.
    pub fn refuses(&mut self, ctx: Context<'_>, node: NodeId, beat: &Heartbeat) -> bool {
        let needed = ctx.state.settings().feature_level;
        let Some(supported) = beat.feature_level().filter(|level| *level < needed) else {
            self.0.remove(&node);
            return false;
        };
        // In an open cluster, a heartbeat can name any node.
        if ctx.member(node).is_some() {
            self.0.insert(
                node,
                Refused {
                    at: ctx.now,
                    supported,
                },
            );
        }
        true
    }

    pub fn sweep(&mut self, now: Moment) {
        self.0
            .retain(|_, agent| now.since(agent.at) < OLD_AGENT_REPORTED_FOR);
    }
}
