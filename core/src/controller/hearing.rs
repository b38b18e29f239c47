//! Which nodes this leader hears, and whether another agent may join as one of them.

use super::{Look, gate::tempo, leading::Leading};
use crate::{
    Command, Detail, Health, Incarnation, Lifecycle, Millis, Node, NodeId, Reject, RejectCode,
    lease,
};
use std::fmt;

/// How recently the leader heard one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hearing {
    /// The node.
    pub node: NodeId,
    /// How long ago the leader last heard the node's agent. If it never did, how long ago the leader was
    /// elected.
    pub silent: Millis,
    /// Whether this leader has heard the agent at all.
    pub known: bool,
    /// Whether the agent has been silent for longer than its lease. Time in which the leader did not listen
    /// does not count.
    pub lost: bool,
    /// How long ago a second agent tried to speak for the node while its own agent was heard. None after a
    /// minute.
    pub doubled: Option<Millis>,
}

impl Hearing {
    /// What is wrong with the node, one sentence each. Each continues a sentence that begins with the
    /// node's name.
    #[must_use]
    pub fn troubles(&self) -> Vec<String> {
        let mut troubles = Vec::new();
        let silent = seconds(self.silent);
        if self.lost && self.known {
            troubles.push(format!("was last heard from {silent} ago"));
        } else if self.lost {
            troubles.push(format!(
                "has not been heard from since the leader was elected {silent} ago"
            ));
        }
        if let Some(ago) = self.doubled {
            let ago = seconds(ago);
            troubles.push(format!(
                "another agent tried to speak for it {ago} ago and was refused: two agents have this node \
                 name, or a copied state folder; give each its own"
            ));
        }
        troubles
    }
}

impl fmt::Display for Hearing {
    /// For a table: how long ago the agent was heard, and `LOST` if that is too long.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.lost, self.known) {
            (true, true) => write!(f, "LOST, {} ago", seconds(self.silent)),
            (true, false) => f.write_str("LOST"),
            (false, true) if self.silent < Millis(2_000) => f.write_str("now"),
            (false, true) => write!(f, "{} ago", seconds(self.silent)),
            (false, false) => f.write_str("not yet"),
        }
    }
}

fn seconds(span: Millis) -> String {
    format!("{} s", span.0.div_ceil(1_000))
}

/// How long the leader reports a refused second agent.
const DOUBLE_FRESH: Millis = Millis(60_000);

impl Leading {
    /// How recently this leader heard each node that ever had an agent.
    pub(super) fn hearing(&self, look: Look<'_>) -> Vec<Hearing> {
        let nodes = look.state.nodes().values();
        let nodes = nodes.filter(|node| node.is_present());
        nodes
            .filter_map(|node| self.hearing_of(look, node))
            .collect()
    }

    fn hearing_of(&self, look: Look<'_>, node: &Node) -> Option<Hearing> {
        let known = self.members.member(node.member());
        if known.is_none() && !has_spoken(look, node) {
            return None;
        }
        let since = known.map_or(self.authority.since, |known| known.heard_at);
        let (lease, _) = tempo(look, node.id);
        let lease = lease::cautious(lease, look.automation().drift_permille);
        let judges = self.authority.may_grant(look) && self.authority.hears(look);
        let doubled = known.and_then(|known| known.doubled_at);
        let doubled = doubled.map(|at| look.now.since(at));
        Some(Hearing {
            node: node.id,
            silent: look.now.since(since),
            known: known.is_some(),
            lost: judges
                && node.lifecycle != Lifecycle::Maintenance
                && self.authority.silence(look, known) >= lease,
            doubled: doubled.filter(|ago| *ago < DOUBLE_FRESH),
        })
    }

    /// Rejects a command by which a second agent would take over a node whose agent is heard. Otherwise a
    /// primary on that node would lose its role.
    pub(super) fn check_join(&mut self, look: Look<'_>, command: &Command) -> Result<(), Reject> {
        if let Command::Batch(all) = command {
            return all.iter().try_for_each(|one| self.check_join(look, one));
        }
        let Command::JoinNode { node, .. } = command else {
            return Ok(());
        };
        match look.state.find_node(node) {
            Some(node) if node.incarnation > Incarnation(0) => self.check_free(look, node),
            Some(_) | None => Ok(()),
        }
    }

    fn check_free(&mut self, look: Look<'_>, node: &Node) -> Result<(), Reject> {
        let (lease, _) = tempo(look, node.id);
        let lease = lease::cautious(lease, look.automation().drift_permille);
        let known = self.members.member(node.member());
        // After the join, the leader takes every process of the old incarnation for stopped. So the old
        // lease must have expired.
        let is_over = self.authority.silence(look, known) >= lease;
        let why = match known {
            _ if is_over => return Ok(()),
            Some(known) => Detail::AgentHeard(known.silent(look.now)),
            None if !has_spoken(look, node) => return Ok(()),
            None => Detail::LeaderIsNew(look.now.since(self.authority.since)),
        };
        if known.is_some() {
            self.members.double(look.now, node.member());
        }
        Err(Reject::new(RejectCode::NodeIsHeard, &node.name).detail(why))
    }
}

/// Whether a node ever had an agent. Agents report a role, and operators report none. The leader expects no
/// heartbeats of a node without an agent.
fn has_spoken(look: Look<'_>, node: &Node) -> bool {
    let instances = look.state.services_on(node.id);
    let mut instances = instances.filter_map(|service| look.state.instance(service, node.id));
    instances.any(|instance| {
        let silenced = instance.report.health == Health::Unknown && instance.reported_in.0 > 0;
        instance.report.role.is_some() || silenced
    })
}
