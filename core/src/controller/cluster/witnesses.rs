//! Compares this leader's log with the logs that agents have heard of (promises 1 and 10), and
//! decides when to begin an era or to take over. [`crate::recovery`] describes the protocol.

use crate::controller::Context;
use crate::recovery::{AgentCounts, Census, ERAS_AHEAD_MAX, LeaderContact};
use crate::{
    Command, Era, Finding, Heartbeat, HighWaterMark, Millis, Moment, NodeId, Problem, Revision,
    Severity, Subject,
};
use std::collections::BTreeMap;

/// How long a restored leader listens for agents and old servers, if its state expects no agent.
const LISTEN_FOR: Millis = Millis(2_000);
/// Two restored leaders could outbid each other for ever. So each waits for its own share of this
/// time before it bids again.
const BID_AGAIN_WITHIN: Millis = Millis(2_000);
/// The most witnesses that the status names.
const NAMED_MAX: usize = 4;

/// What an agent knows, and this leader's log does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::controller) enum AgentEvidence {
    /// The agent follows another restore in this era, which is the leader's own or a later one.
    OtherLineage(Era),
    /// This log went further once, up to this era.
    SetBack(Era),
    /// The agent claims one of the above without a leader's signature.
    Unproven(Era),
}

/// The agents that have heard of more than this leader's log has. They get no grant, so they keep
/// their evidence.
#[derive(Debug, Clone)]
pub(in crate::controller) struct Witnesses {
    /// The revision at the election. It covers every revision that an earlier leader has named.
    elected_at: Revision,
    since: Moment,
    all: BTreeMap<NodeId, Witness>,
    census: Census,
    /// The census at the latest sweep. It is not taken while all agents follow this log.
    counts: AgentCounts,
    has_heard_other_lineage: bool,
}

#[derive(Debug, Clone, Copy)]
struct Witness {
    evidence: AgentEvidence,
    contact: LeaderContact,
    /// When the leader first heard this evidence.
    since: Moment,
}

impl Witnesses {
    pub fn new(now: Moment, elected_at: Revision) -> Self {
        Self {
            elected_at,
            since: now,
            all: BTreeMap::new(),
            census: Census::default(),
            counts: AgentCounts::default(),
            has_heard_other_lineage: false,
        }
    }

    /// The era in which this leader began.
    pub fn era(&self) -> Era {
        self.elected_at.era()
    }

    pub fn of(&self, node: NodeId) -> Option<AgentEvidence> {
        self.all.get(&node).map(|witness| witness.evidence)
    }

    /// Notes what a heartbeat proves. `own` is the mark of this leader's latest grant.
    pub fn hear(&mut self, ctx: Context<'_>, node: NodeId, beat: &Heartbeat, own: HighWaterMark) {
        if !ctx.state.believes(node) {
            return;
        }
        let heard = beat.high_water_mark;
        self.census.hear(ctx.now, node, beat);
        self.has_heard_other_lineage |= heard.lineage != own.lineage;
        let Some(mut evidence) = self.claim(heard, own) else {
            self.all.remove(&node);
            return;
        };
        if !ctx.verify(&heard.statement(node), heard.signature) {
            evidence = AgentEvidence::Unproven(heard.revision.era());
        }
        let known = self
            .all
            .get(&node)
            .filter(|witness| witness.evidence == evidence);
        let (since, contact) = (known.map_or(ctx.now, |witness| witness.since), beat.contact);
        self.all.insert(
            node,
            Witness {
                evidence,
                contact,
                since,
            },
        );
    }

    /// What a mark shows if it is genuine.
    fn claim(&self, heard: HighWaterMark, own: HighWaterMark) -> Option<AgentEvidence> {
        let era = heard.revision.era();
        if era < self.era() {
            return None;
        }
        if heard.lineage != own.lineage {
            return Some(AgentEvidence::OtherLineage(era));
        }
        let reached = if heard.term < own.term {
            self.elected_at
        } else {
            own.revision
        };
        let has_later_grant = (heard.term, heard.grant) > (own.term, own.grant);
        (heard.revision > reached || has_later_grant).then_some(AgentEvidence::SetBack(era))
    }

    /// Forgets the nodes that were removed or revoked, and counts the agents if a decision depends
    /// on that.
    pub fn sweep(&mut self, ctx: Context<'_>) {
        self.all.retain(|node, _| ctx.state.believes(*node));
        if std::mem::take(&mut self.has_heard_other_lineage) || ctx.state.awaits_agents() {
            self.census.expire(ctx.now, ctx.state);
            self.counts = self.census.count(ctx.state, ctx.key);
        }
    }

    /// Whether the leader may answer a heartbeat. A grant makes the agent of an earlier era leave
    /// its leader for good.
    pub fn may_answer(&self, ctx: Context<'_>, node: NodeId, beat: &Heartbeat) -> bool {
        let counts = &self.counts;
        if self.of(node).is_some() {
            false
        } else if ctx.state.awaits_agents() {
            // An agent that has promised cannot go back, so the others must follow it.
            counts.is_majority(counts.available) || counts.promised > 0
        } else if beat.high_water_mark.lineage == ctx.state.recovery().lineage {
            true
        } else {
            // A copy may have taken over while it had no agent at all. A new agent has no leader to
            // leave.
            let is_new = beat.high_water_mark == HighWaterMark::default();
            let is_accepted = counts.following > 0 || ctx.state.recovery().others_are_gone;
            is_new
                || counts.is_majority(counts.available)
                || (is_accepted && beat.contact == LeaderContact::Lost)
        }
    }

    /// The command that begins a new era or takes over, once the evidence is complete.
    ///
    /// A deposed leader hears of later terms too. So evidence counts only if a quorum has confirmed
    /// this leader since, at `confirmed`.
    pub fn decision(&self, ctx: Context<'_>, confirmed: Moment) -> Option<Command> {
        let succeeds = ctx.state.era();
        let limit = Era(ctx
            .state
            .recovery()
            .confirmed
            .0
            .saturating_add(ERAS_AHEAD_MAX));
        let (mut set_back, mut others) = (Vec::new(), Vec::new());
        for (node, witness) in self
            .all
            .iter()
            .filter(|(_, witness)| witness.since < confirmed)
        {
            match witness.evidence {
                // A key without rights could keep the mark of an abandoned restore, and show it at
                // a time of its choice.
                AgentEvidence::OtherLineage(_)
                    if !ctx.state.awaits_agents()
                        && ctx.state.services_on(*node).next().is_none() => {}
                // The servers that have the rest of the log are alive, so this leader is the copy.
                AgentEvidence::SetBack(_)
                    if witness.contact != LeaderContact::Lost && !ctx.state.awaits_agents() => {}
                AgentEvidence::SetBack(era) if era < limit => set_back.push(era),
                AgentEvidence::OtherLineage(era) if era < limit => others.push(era),
                AgentEvidence::SetBack(_)
                | AgentEvidence::OtherLineage(_)
                | AgentEvidence::Unproven(_) => {}
            }
        }
        let Some(above) = set_back.iter().chain(&others).copied().max() else {
            return self
                .may_take_over(ctx)
                .then_some(Command::TakeOver { era: succeeds });
        };
        let counts = &self.counts;
        let is_due = if ctx.state.awaits_agents() {
            counts.is_majority(counts.available) && self.may_bid(ctx)
        } else if let Some(other) = others.into_iter().max() {
            // The other restore has lost this era. In a later era it may be an operator's choice,
            // so an admin must decide.
            other == succeeds && counts.is_majority(counts.following)
        } else {
            // One faulty node must not disturb all services.
            set_back.len() > 1 || has_one_node_at_most(ctx)
        };
        is_due.then_some(Command::BeginEra { succeeds, above })
    }

    fn may_take_over(&self, ctx: Context<'_>) -> bool {
        let has_no_agents = || {
            let knows_nobody = joined(ctx).next().is_none() && ctx.state.servers().len() == 1;
            let has_listened = ctx.now.since(self.since) >= LISTEN_FOR;
            // Otherwise a key without rights could hold up the restore even after an operator's
            // word.
            let awaited = match ctx.state.recovery().others_are_gone {
                true => self.counts.with_instances,
                false => self.counts.all,
            };
            awaited == 0 && (has_listened || knows_nobody)
        };
        ctx.state.awaits_agents()
            && (self.counts.is_majority(self.counts.promised) || has_no_agents())
    }

    fn may_bid(&self, ctx: Context<'_>) -> bool {
        let recovery = ctx.state.recovery();
        let mut share = crate::Digest::new();
        share.update(&self.era().0.to_le_bytes());
        share.update(&recovery.lineage.0.to_le_bytes());
        let pause = Millis(share.value().checked_rem(BID_AGAIN_WITHIN.0).unwrap_or(0));
        self.era() == recovery.confirmed || ctx.now.since(self.since) >= pause
    }

    /// What the recovery needs from an operator.
    pub fn findings(&self, ctx: Context<'_>) -> Vec<Finding> {
        let finding = |(node, witness): (&NodeId, &Witness)| {
            let problem = match witness.evidence {
                AgentEvidence::Unproven(era) => Problem::EraUnproven(era),
                AgentEvidence::OtherLineage(era) if !ctx.state.awaits_agents() => {
                    Problem::FollowsOtherRestore(era)
                }
                AgentEvidence::OtherLineage(_) | AgentEvidence::SetBack(_) => return None,
            };
            Some(problem.of(Subject::Node(ctx.state.named(*node)), Severity::Warning))
        };
        let mut found = Vec::from_iter(self.all.iter().filter_map(finding).take(NAMED_MAX));
        if ctx.state.awaits_agents() {
            let AgentCounts { all, available, .. } = self.counts;
            let (all, available) = (all as u64, available as u64);
            found.push(
                Problem::AwaitsAgents { available, all }.of(Subject::Servers, Severity::Unknown),
            );
        }
        found
    }
}

fn joined(ctx: Context<'_>) -> impl Iterator<Item = NodeId> {
    let nodes = ctx.state.nodes().values();
    nodes
        .filter(|node| node.is_present() && node.member().has_joined())
        .map(|node| node.id)
}

fn has_one_node_at_most(ctx: Context<'_>) -> bool {
    joined(ctx).nth(1).is_none()
}
