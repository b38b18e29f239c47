//! Compares this leader's log with the logs that agents have heard of (promises 1 and 10).

use crate::controller::Context;
use crate::{Command, Era, Heartbeat, Millis, Moment, NodeId, Revision};
use std::collections::BTreeMap;

/// For this long after a restore, one agent's word shows that an earlier restore has used the same era.
const RESTORING_FOR: Millis = Millis(3_600_000);
/// A forged heartbeat must not use up the eras.
const ERAS_AHEAD_MAX: u64 = 100;
/// The number of witnesses that the leader keeps. Heartbeats may name any node.
const WITNESSES_MAX: usize = 1_024;

/// What an agent knows, and this leader's log does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::controller) enum AgentEvidence {
    /// An operator has restored the cluster on other servers.
    Superseded,
    /// This log went further once, up to this era.
    SetBack(Era),
    /// An earlier restore has used this era, or a later one.
    EraUsed(Era),
}

/// The agents that have heard of more than this leader's log has. They get no grant, so they keep their evidence.
#[derive(Debug, Clone)]
pub(in crate::controller) struct Witnesses {
    /// The revision at the election. It covers every revision that an earlier leader has named.
    elected_at: Revision,
    all: BTreeMap<NodeId, Witness>,
}

#[derive(Debug, Clone, Copy)]
struct Witness {
    evidence: AgentEvidence,
    /// When the leader first heard this evidence.
    since: Moment,
}

impl Witnesses {
    pub fn new(elected_at: Revision) -> Self {
        let all = BTreeMap::new();
        Self { elected_at, all }
    }

    /// The era in which this leader began.
    pub fn era(&self) -> Era {
        self.elected_at.era()
    }

    pub fn of(&self, node: NodeId) -> Option<AgentEvidence> {
        self.all.get(&node).map(|it| it.evidence)
    }

    /// Notes what a heartbeat proves. `term` and `number` are those of this leader's latest grant.
    pub fn hear(
        &mut self,
        ctx: Context<'_>,
        node: NodeId,
        beat: &Heartbeat,
        term: u64,
        number: u64,
    ) {
        match self.evidence_in(ctx, beat, term, number) {
            Some(evidence) if self.of(node) == Some(evidence) => {}
            Some(evidence) if self.all.len() < WITNESSES_MAX => {
                let since = ctx.now;
                self.all.insert(node, Witness { evidence, since });
            }
            Some(_) | None => {
                self.all.remove(&node);
            }
        }
    }

    fn evidence_in(
        &self,
        ctx: Context<'_>,
        beat: &Heartbeat,
        term: u64,
        number: u64,
    ) -> Option<AgentEvidence> {
        let own = ctx.high_water_mark(term);
        let heard = beat.high_water_mark;
        let era = heard.revision.era();
        if heard.restored > own.restored {
            return Some(AgentEvidence::Superseded);
        }
        if heard.restored < own.restored {
            let is_used = era >= ctx.state.era() && is_restoring(ctx);
            return is_used.then_some(AgentEvidence::EraUsed(era));
        }
        let reached = if heard.term < own.term {
            self.elected_at
        } else {
            own.revision
        };
        let has_later_grant = heard.term > own.term || beat.heard > (term, number);
        let is_later_term = era == ctx.state.era() && has_later_grant;
        (heard.revision > reached || is_later_term).then_some(AgentEvidence::SetBack(era))
    }

    /// The command that begins a new era, once the evidence is complete.
    ///
    /// A deposed leader hears of later terms too. So evidence counts only if a quorum has confirmed this leader since,
    /// at `confirmed`. And a single node must not be able to stop the failovers of all services.
    pub fn decision(&self, ctx: Context<'_>, confirmed: Moment) -> Option<Command> {
        let succeeds = ctx.state.era();
        let highest_credible = Era(succeeds.0.saturating_add(ERAS_AHEAD_MAX));
        let mut eras = Vec::new();
        let mut is_used = false;
        for witness in self.all.values().filter(|it| it.since < confirmed) {
            match witness.evidence {
                AgentEvidence::Superseded => return None,
                AgentEvidence::SetBack(era) | AgentEvidence::EraUsed(era)
                    if era > highest_credible => {}
                AgentEvidence::SetBack(era) => eras.push(era),
                AgentEvidence::EraUsed(era) => {
                    eras.push(era);
                    is_used = true;
                }
            }
        }
        let is_proven = match eras.len() {
            0 => false,
            1 => is_used || has_one_node_at_most(ctx),
            _ => true,
        };
        let above = eras.into_iter().fold(succeeds, Ord::max);
        is_proven.then_some(Command::BeginEra { succeeds, above })
    }
}

fn has_one_node_at_most(ctx: Context<'_>) -> bool {
    let nodes = ctx.state.nodes().values();
    let mut joined = nodes.filter(|it| it.is_present() && it.member().has_joined());
    joined.nth(1).is_none()
}

fn is_restoring(ctx: Context<'_>) -> bool {
    let restored = ctx.state.settings().restored.unwrap_or_default();
    ctx.wall.0 < restored.0.saturating_add(RESTORING_FOR.0)
        || ctx
            .state
            .assignments
            .values()
            .any(|it| it.recovering.is_some())
}
