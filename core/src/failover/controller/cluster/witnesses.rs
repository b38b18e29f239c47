//! Compares this leader's log with the logs that agents have heard of (promises 1 and 10), and
//! decides whom to ask for a promise, and when to take over. [`crate::recovery`] has the rules.

use crate::failover::Heartbeat;
use crate::failover::controller::Context;
use crate::failover::controller::times::RESTORE_LISTENS_FOR;
use crate::records::Assurances;
use crate::recovery::{
    AgentCounts, Allegiance, Census, HighWaterMark, LED_FOR, LeaderContact, STALL_MAX,
};
use crate::state::Command;
use crate::values::{Era, Moment, NodeId, NodeName, Revision};
use std::collections::{BTreeMap, BTreeSet};

/// Why an agent gets no grant from this leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AgentEvidence {
    /// The agent hears the leader of another lineage.
    OtherLeader,
    /// The agent hears no leader, but stays with another lineage until an era above this one
    /// begins.
    OtherLineage(Era),
    /// This log went further once, up to this era.
    SetBack(Era),
    /// The agent claims to know of this era without a leader's signature.
    Unproven(Era),
    /// R5: an operator has declared the node gone, so the servers that it follows may be alive too.
    Returned,
}

/// The agents that know something which this leader's log does not. They get no grant, so they keep
/// their evidence.
#[derive(Debug, Clone)]
pub(crate) struct Witnesses {
    /// The revision at the election. It covers every revision that an earlier leader has named.
    elected_at: Revision,
    since: Moment,
    pub all: BTreeMap<NodeId, Witness>,
    pub census: Census,
    /// The census at the latest sweep. It is not taken while all agents follow this log.
    counts: AgentCounts,
    has_heard_other_lineage: bool,
    /// The nodes that are declared gone, but follow this log, such as on a new machine.
    back: BTreeSet<NodeName>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Witness {
    pub evidence: AgentEvidence,
    pub contact: LeaderContact,
    /// When the leader first heard this evidence.
    pub since: Moment,
    /// When the agent last reported the leader of another lineage.
    led_at: Option<Moment>,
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
            back: BTreeSet::new(),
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
        if ctx.state.believes(node) {
            self.census
                .hear(ctx.now, node, beat.allegiance(), beat.membership_records());
            self.judge(ctx, node, beat.allegiance(), own);
        }
    }

    /// As [`Self::hear`], for an agent's answer to a call.
    pub fn hear_answer(
        &mut self,
        ctx: Context<'_>,
        node: NodeId,
        allegiance: Allegiance,
        own: HighWaterMark,
    ) {
        if ctx.state.believes(node) {
            self.census.hear_answer(ctx.now, node, allegiance);
            self.judge(ctx, node, allegiance, own);
        }
    }

    fn judge(&mut self, ctx: Context<'_>, node: NodeId, heard: Allegiance, own: HighWaterMark) {
        self.has_heard_other_lineage |= heard.mark.lineage != own.lineage;
        let is_signed = || ctx.verify(&heard.mark.statement(node), heard.mark.signature);
        let (era, is_gone) = (heard.mark.revision.era(), ctx.state.is_declared_gone(node));
        if is_gone && heard.mark.ballot() == own.ballot() && is_signed() {
            self.back.insert(ctx.name_of(node));
        }
        let is_foreign = heard.mark.lineage != own.lineage && !heard.is_new();
        let is_led = is_foreign && heard.contact == LeaderContact::Present && is_signed();
        let evidence = if is_led || (is_foreign && self.has_just_lost_leader(ctx, node)) {
            Some(AgentEvidence::OtherLeader)
        } else if is_foreign && !is_gone && self.had_other_leader(ctx, node) {
            Some(AgentEvidence::OtherLineage(era.max(self.era())))
        } else if era < self.era() {
            (is_foreign && is_gone && !ctx.state.awaits_agents()).then_some(AgentEvidence::Returned)
        } else if is_foreign {
            Some(AgentEvidence::OtherLineage(era))
        } else {
            self.is_ahead(heard.mark, own)
                .then_some(AgentEvidence::SetBack(era))
        };
        let evidence = match evidence {
            None => {
                self.all.remove(&node);
                return;
            }
            Some(AgentEvidence::OtherLineage(_) | AgentEvidence::SetBack(_)) if !is_signed() => {
                AgentEvidence::Unproven(era)
            }
            Some(evidence) => evidence,
        };
        let known = self.all.get(&node);
        let known = known.filter(|witness| witness.evidence == evidence);
        let witness = Witness {
            evidence,
            contact: heard.contact,
            since: known.map_or(ctx.now, |witness| witness.since),
            led_at: is_led
                .then_some(ctx.now)
                .or(known.and_then(|witness| witness.led_at)),
        };
        self.all.insert(node, witness);
    }

    /// Whether the agent's own leader has been silent for no longer than a busy one can be. Without
    /// this, an operator who repeats `tenure recover` takes the agent at the next election there.
    fn has_just_lost_leader(&self, ctx: Context<'_>, node: NodeId) -> bool {
        let Some(&Witness {
            since,
            led_at: Some(led_at),
            ..
        }) = self.all.get(&node)
        else {
            return false;
        };
        let was_alive = led_at.since(since) >= LED_FOR || ctx.state.is_declared_gone(node);
        was_alive && ctx.now.since(led_at) < STALL_MAX
    }

    /// R3: a leader that was known to be alive may only have stalled. So its agents are not free
    /// to be taken when they lose it.
    fn had_other_leader(&self, ctx: Context<'_>, node: NodeId) -> bool {
        self.all
            .get(&node)
            .is_some_and(|witness| match witness.evidence {
                AgentEvidence::OtherLeader => ctx.now.since(witness.since) >= LED_FOR,
                AgentEvidence::OtherLineage(_) => true,
                AgentEvidence::SetBack(_)
                | AgentEvidence::Unproven(_)
                | AgentEvidence::Returned => false,
            })
    }

    /// Whether a mark of this lineage shows a grant that this leader's log does not explain.
    fn is_ahead(&self, heard: HighWaterMark, own: HighWaterMark) -> bool {
        let reached = if heard.term < own.term {
            self.elected_at
        } else {
            own.revision
        };
        heard.revision > reached || (heard.term, heard.grant) > (own.term, own.grant)
    }

    /// Forgets the nodes that were removed or revoked, and counts the agents if a decision depends
    /// on that.
    pub fn sweep(&mut self, ctx: Context<'_>) {
        self.all.retain(|node, _| ctx.state.believes(*node));
        let gone = &ctx.state.recovery().assurances.gone;
        self.back.retain(|node| gone.contains(node));
        if std::mem::take(&mut self.has_heard_other_lineage)
            || self.counts.hearing_other_leader > 0
            || ctx.state.awaits_agents()
        {
            self.census.expire(ctx.now, ctx.state);
            self.counts = self.census.count(ctx.state, ctx.key);
        }
    }

    /// Whether the leader may answer a heartbeat. A grant makes the agent of an earlier era leave
    /// its log for good.
    pub fn may_answer(&self, ctx: Context<'_>, node: NodeId, beat: &Heartbeat) -> bool {
        let heard = beat.allegiance();
        if self.of(node).is_some() {
            false
        } else if ctx.state.awaits_agents() {
            self.counts.may_ask() && self.has_listened(ctx)
        } else if heard.is_new() || heard.mark.lineage == ctx.state.recovery().lineage {
            true
        } else {
            heard.contact == LeaderContact::Lost && self.counts.may_ask()
        }
    }

    /// The command that takes over, or that notes the return of nodes, if one is due.
    pub fn decision(&self, ctx: Context<'_>) -> Option<Command> {
        let era = ctx.state.era();
        if !self.back.is_empty() {
            return Some(Command::ConfirmRecovery {
                era,
                assurances: Assurances::default(),
                back: self.back.clone(),
            });
        }
        let is_due =
            ctx.state.awaits_agents() && self.counts.may_take_over() && self.has_listened(ctx);
        is_due.then_some(Command::TakeOver { era })
    }

    /// Whether the agents for which the counts do not wait have had time to speak.
    fn has_listened(&self, ctx: Context<'_>) -> bool {
        let mut nodes = ctx.state.nodes().values();
        let knows_nobody = ctx.state.servers().len() == 1
            && !nodes.any(|node| node.is_present() && node.member().has_joined());
        let awaits_all = self.counts.gone == 0 && self.counts.all > 0;
        awaits_all || knows_nobody || ctx.now.since(self.since) >= RESTORE_LISTENS_FOR
    }
}
