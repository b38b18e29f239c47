//! Agents whose version is older than a finalized upgrade. They would ignore the parts of a
//! directive that they do not know, so the leader treats them as silent, and says why.

use crate::controller::Context;
use crate::{Finding, Heartbeat, Millis, Moment, NodeId, Problem, Severity, Subject};
use std::collections::BTreeMap;

/// How long the leader reports an old agent after its latest heartbeat.
const REPORTED_FOR: Millis = Millis(60_000);

/// The nodes whose latest heartbeat was refused for its version.
#[derive(Debug, Clone, Default)]
pub(in crate::controller) struct OldAgents(BTreeMap<NodeId, Refused>);

#[derive(Debug, Clone, Copy)]
struct Refused {
    at: Moment,
    supported: u32,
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
        self.0.retain(|_, agent| now.since(agent.at) < REPORTED_FOR);
    }

    pub fn findings(&self, ctx: Context<'_>) -> impl Iterator<Item = Finding> {
        self.0.iter().map(move |(node, refused)| {
            let problem = Problem::AgentTooOld {
                supported: refused.supported,
                needed: ctx.state.settings().feature_level,
            };
            problem.of(Subject::Node(ctx.state.named(*node)), Severity::Warning)
        })
    }
}
