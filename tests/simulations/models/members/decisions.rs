//! What a leader may propose. The product's `MemberChanges` and `choose` decide that, and its
//! `apply` checks it. Timers and preferences only select among these proposals, so the model tries
//! all.

use super::data::{Data, Instance, Origins};
use super::{Barrier, Bounds, Subject, Survey};
use crate::log::{Cluster, Log, Proposal, candidate, id, ids};
use crate::rules::{Rule, Rules};
use crate::set::{Element, Node, PerNode, Set};
use tenure_core::failover::protocol::{
    self, FailoverDecision, FailoverInput, Heard, MemberChanges, choose,
};
use tenure_core::records::{
    Completeness, DataIdentity, FenceProof, Ground, Membership, PassedOver,
};
use tenure_core::values::{DataId, Position};

/// The steps that change the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Change {
    Admit,
    Confirm,
    Replace,
    Remove,
    Lower,
    Bound,
}

/// All that a change of the members may depend on.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Reports {
    pub log: Log,
    pub origins: Origins,
    pub nodes: Set<Node>,
    pub instances: PerNode<Instance>,
    pub barrier: Option<Barrier>,
    pub has_bounds: bool,
}

impl Reports {
    pub fn changes(&self, cluster: &Cluster, rules: Rules) -> Vec<(Change, Proposal)> {
        let assignment = cluster.assignment(&self.log);
        let others = self.nodes - Set::of(self.log.primary);
        let changes = |heard: &dyn Fn(Node) -> Heard| MemberChanges {
            assignment: &assignment,
            heard: others.iter().map(|node| (id(node), heard(node))).collect(),
        };
        let present = changes(&|node| self.heard(node));
        let primary = self.heard(self.log.primary).position;
        let mut possible = Vec::new();
        for newcomers in (others - self.log.members()).subsets() {
            possible.push((Change::Admit, present.admit(&ids(newcomers), &primary)));
        }
        for acks in (0..assignment.acks).filter(|_| cluster.policy.mode.goes_on_alone()) {
            possible.push((Change::Lower, present.lower(acks)));
        }
        for barrier in self.barrier.iter() {
            // The others have not reported since the leader asked for the barrier.
            for recent in others.subsets() {
                let heard = |node| match recent.has(node) {
                    true => self.heard(node),
                    false => barrier.heard(node),
                };
                let asked = changes(&|node| barrier.heard(node));
                possible.extend(self.after(barrier, &asked, &changes(&heard), rules));
            }
        }
        if let Some(barrier) = self.barrier.filter(|_| self.has_bounds) {
            let detached = changes(&|node| Heard {
                follows: self.log.members().has(node),
                ..self.heard(node)
            });
            possible.push((Change::Bound, self.bound(&barrier, &detached, rules)));
        }
        let propose = |(change, members): (Change, Option<Membership>)| {
            Some((change, cluster.set_members(&assignment, &members?)?))
        };
        possible.into_iter().filter_map(propose).collect()
    }

    /// The steps that need a barrier. `asked` is what the leader had heard when it asked for it.
    fn after(
        &self,
        barrier: &Barrier,
        asked: &MemberChanges<'_>,
        now: &MemberChanges<'_>,
        rules: Rules,
    ) -> Vec<(Change, Option<Membership>)> {
        let (acks, detached) = (barrier.acks.into(), barrier.detached.map(id));
        let premise = now.premise(acks, detached);
        if premise != asked.premise(acks, detached) && rules.have(Rule::BarrierAfterIdentities) {
            return Vec::new();
        }
        let position = barrier.position.position(&self.origins);
        let unless = |rule| protocol::MemberBarrier {
            premise: &premise,
            // Every instance has reached the empty position.
            position: match rules.have(rule) {
                true => &position,
                false => &Position::Empty,
            },
        };
        vec![
            (Change::Confirm, now.confirm(unless(Rule::ConfirmAtBarrier))),
            (Change::Replace, now.replace(unless(Rule::ReplaceAtBarrier))),
            (Change::Remove, now.remove(unless(Rule::RemoveAtBarrier))),
        ]
    }

    fn bound(
        &self,
        barrier: &Barrier,
        now: &MemberChanges<'_>,
        rules: Rules,
    ) -> Option<Membership> {
        let position = match rules.have(Rule::BoundAtBarrier) {
            true => barrier.position,
            // Where the primary was when its term began.
            false => Data::start_of(self.log.epoch),
        };
        let barrier = protocol::MemberBarrier {
            premise: &now.premise(barrier.acks.into(), barrier.detached.map(id)),
            position: &position.position(&self.origins),
        };
        now.bound(&ids(self.nodes), barrier, None)
    }

    fn heard(&self, node: Node) -> Heard {
        let Instance { data, identity } = self.instances[node];
        Heard {
            data: Some(DataId(identity.into())),
            position: data.position(&self.origins),
            follows: true,
        }
    }
}

impl Barrier {
    fn heard(&self, node: Node) -> Heard {
        Heard {
            data: Some(DataId(self.identities[node].into())),
            position: Position::Unknown,
            follows: true,
        }
    }
}

/// What a receipt says about the acknowledged writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Receipt {
    /// `Proof`: none was lost.
    HasAll,
    /// `BestSurvivor`: none was lost that a member still had.
    HasAllThatSurvived,
    /// A best survivor whose position shows nothing.
    SurvivedBest,
    /// `Permission`: any may be lost.
    MayLackAny,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Promotion {
    pub proposal: Proposal,
    pub receipt: Receipt,
}

/// All that the choice of a successor may depend on.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Answers {
    pub log: Log,
    pub origins: Origins,
    pub survey: Survey,
    /// Whether the old primary has served, so that the leader may know its history.
    pub has_served: bool,
}

impl Answers {
    pub fn promotions(&self, cluster: &Cluster, bounds: Bounds, rules: Rules) -> Vec<Promotion> {
        let mut assignment = cluster.assignment(&self.log);
        if rules.lack(Rule::CountAcksInForce) {
            assignment.acks = cluster.policy.wanted_acks();
        }
        let mut input = cluster.input(&assignment, self.candidates(bounds, rules));
        let origin = self.origins[usize::from(self.log.epoch)];
        input.chosen_at = origin.position(&self.origins);
        let history = self.log.epoch;
        let reported = Data { history, ..origin }.position(&self.origins);
        let known = [Some(Position::Unknown), self.has_served.then_some(reported)];
        let mut promotions = Vec::new();
        for primary in known.into_iter().flatten() {
            input.primary = primary;
            for only in Node::ALL
                .into_iter()
                .filter(|node| self.survey[*node].is_some())
            {
                input.only = Some(id(only));
                let decision = choose(&input).ok();
                promotions.extend(decision.map(|decision| promotion(cluster, &input, &decision)));
            }
        }
        promotions
    }

    pub fn candidates(&self, bounds: Bounds, rules: Rules) -> Vec<protocol::Candidate> {
        let nodes = Set::<Node>::first(bounds.nodes).iter();
        if bounds.subject != Subject::AbsentCopies {
            return nodes
                .filter_map(|node| self.candidate(node, rules))
                .collect();
        }
        let silent = |node: Node| {
            let is_known = node != self.log.primary && rules.have(Rule::AwaitDroppedCopy);
            is_known.then(|| protocol::Candidate {
                answered: false,
                unfit: Some(PassedOver::NoAnswer),
                ..candidate(node, Position::Unknown, None)
            })
        };
        let on_disk = |candidate| protocol::Candidate {
            is_volatile: false,
            ..candidate
        };
        let all = nodes.filter_map(|node| self.candidate(node, rules).or_else(|| silent(node)));
        all.map(on_disk).collect()
    }

    fn candidate(&self, node: Node, rules: Rules) -> Option<protocol::Candidate> {
        let is_given_up = rules.lack(Rule::AwaitEveryMember) && self.log.replicas().has(node);
        let assumed = is_given_up.then_some(Instance {
            data: Data::EMPTY,
            identity: u8::MAX,
        });
        let Instance { data, mut identity } = self.survey[node].or(assumed)?;
        if rules.lack(Rule::NewIdentityIsMissing) {
            identity = self.log.identities[node].unwrap_or(identity);
        }
        let identity = Some(DataId(identity.into()));
        Some(candidate(node, data.position(&self.origins), identity))
    }
}

fn promotion(
    cluster: &Cluster,
    input: &FailoverInput<'_>,
    decision: &FailoverDecision,
) -> Promotion {
    let members = members_after(input, decision);
    let Some(proposal) = cluster.promote(input, FenceProof::Confirmed, decision, &members) else {
        panic!("`apply` rejects what `choose` has chosen: {decision:#?} from {input:#?}");
    };
    let has_all = Completeness::BestSurvivor {
        has_all_that_survived: true,
    };
    let receipt = match decision.completeness.ground() {
        Ground::Proof => Receipt::HasAll,
        Ground::BestSurvivor if decision.completeness == has_all => Receipt::HasAllThatSurvived,
        Ground::BestSurvivor => Receipt::SurvivedBest,
        Ground::Permission => Receipt::MayLackAny,
    };
    Promotion { proposal, receipt }
}

/// Stands in for `Change::members` in `core/src/failover/controller/service/change.rs`.
fn members_after(input: &FailoverInput<'_>, decision: &FailoverDecision) -> Membership {
    let mut candidates = input.candidates.iter();
    let chosen = candidates.find(|candidate| candidate.node == decision.to);
    let chosen = &chosen.expect("the successor is a candidate").position;
    let mut members = Membership {
        in_sync: decision.equals.clone(),
        acks: input.assignment.acks,
        bounds: input.assignment.bounds.clone(),
        ..Membership::default()
    };
    let answered = input
        .candidates
        .iter()
        .filter(|candidate| candidate.answered);
    for candidate in answered.clone() {
        let data = candidate.data.expect("each answer has an identity");
        let identity = match members.in_sync.contains(&candidate.node) {
            true => data.into(),
            false => {
                members.syncing.insert(candidate.node);
                DataIdentity::joining(data, &candidate.position, chosen)
            }
        };
        members.identities.insert(candidate.node, identity);
    }
    if input.policy.mode.goes_on_alone() {
        members.acks = members.acks.min(answered.count() as u32 - 1);
    }
    members
}
