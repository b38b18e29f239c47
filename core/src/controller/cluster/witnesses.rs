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
    /// Each evidence, and when the leader first heard it.
    all: BTreeMap<NodeId, (AgentEvidence, Moment)>,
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
        self.all.get(&node).map(|it| it.0)
    }

    /// Notes what a heartbeat proves. `latest` are the term and the number of this leader's latest grant.
    pub fn hear(&mut self, ctx: Context<'_>, node: NodeId, beat: &Heartbeat, latest: (u64, u64)) {
        let (own, heard) = (ctx.high_water_mark(latest.0), beat.high_water_mark);
        let era = heard.revision.era();
        let evidence = if heard.restored > own.restored {
            Some(AgentEvidence::Superseded)
        } else if heard.restored < own.restored {
            (era >= ctx.state.era() && is_restoring(ctx)).then_some(AgentEvidence::EraUsed(era))
        } else {
            let reached = if heard.term < own.term {
                self.elected_at
            } else {
                own.revision
            };
            let is_later_term =
                era == ctx.state.era() && (heard.term > own.term || beat.heard > latest);
            (heard.revision > reached || is_later_term).then_some(AgentEvidence::SetBack(era))
        };
        match evidence {
            Some(it) if self.of(node) == Some(it) => {}
            Some(it) if self.all.len() < WITNESSES_MAX => {
                self.all.insert(node, (it, ctx.now));
            }
            Some(_) | None => {
                self.all.remove(&node);
            }
        }
    }

    /// The command that begins a new era, once the evidence is complete.
    ///
    /// A deposed leader hears of later terms too. So an evidence counts only if a quorum has confirmed this leader since,
    /// at `confirmed`. And a single node must not be able to stop the failovers of all services.
    pub fn decision(&self, ctx: Context<'_>, confirmed: Moment) -> Option<Command> {
        let succeeds = ctx.state.era();
        let (mut above, mut witnesses, mut is_used) = (succeeds, 0_usize, false);
        for (evidence, _) in self.all.values().filter(|it| it.1 < confirmed) {
            let (AgentEvidence::SetBack(era) | AgentEvidence::EraUsed(era)) = *evidence else {
                return None;
            };
            if era.0 <= succeeds.0.saturating_add(ERAS_AHEAD_MAX) {
                (above, witnesses) = (above.max(era), witnesses.saturating_add(1));
                is_used |= *evidence == AgentEvidence::EraUsed(era);
            }
        }
        let nodes = ctx.state.nodes().values();
        let is_alone = || {
            nodes
                .filter(|it| it.is_present() && it.member().has_joined())
                .nth(1)
                .is_none()
        };
        let is_proven = is_used || witnesses > 1 || (witnesses == 1 && is_alone());
        is_proven.then_some(Command::BeginEra { succeeds, above })
    }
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
