//! Commands that change a primary on evidence, and the receipts of these changes.

use super::{
    ApplyResult,
    assignment::{assignment, may_be_primary, succeeded},
    at_most,
    instance::instance,
    known_service, present_node, proof, unchanged,
};
use crate::{
    Account, Assignment, Cause, Command, Completeness, Created, Detail, Epoch, FenceProof, Key,
    LossPolicy, Member, Millis, NodeId, NodeRef, Note, Policy, Position, PrimaryPolicy, Receipt,
    Record, Reject, RejectCode, Revision, ServiceName, Subject, Timestamp,
    change::Change,
    limits::{CONSIDERED_MAX, EVIDENCE_MAX, IN_SYNC_MAX, RECEIPTS_PER_SERVICE_MAX},
};
use std::{collections::BTreeSet, sync::Arc};

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the router in mod.rs is exhaustive"
)]
pub(super) fn run(change: &mut Change<'_>, stamp: Timestamp, command: &Command) -> ApplyResult {
    match command {
        Command::Promote {
            service,
            to,
            succeeds,
            expected,
            in_sync,
            syncing,
            account,
            reason,
        } => {
            // Promise 1 rests on the first comparison. Without the second, a promotion that the
            // leader has voided could be committed after the old primary has resumed.
            let now = succeeded(change, service, *succeeds)?;
            unchanged(
                &Subject::Assignment(service.clone()),
                *expected,
                now.modified,
            )?;
            let followers = Followers { in_sync, syncing };
            promote(change, stamp, &now, *to, followers, account, reason)
        }
        Command::SetMembers {
            service,
            epoch,
            expected,
            in_sync,
            syncing,
        } => {
            let members = Followers { in_sync, syncing };
            set_members(change, service, *epoch, *expected, members)
        }
        Command::LimitLease {
            service,
            expected,
            limit,
        } => limit_lease(change, service, *expected, *limit),
        Command::VoidProposals { service, expected } => void_proposals(change, service, *expected),
        Command::CompleteReceipt {
            service,
            epoch,
            timeline,
        } => on_receipt(change, service, *epoch, |receipt| {
            for (phase, at) in timeline {
                receipt.account.timeline.entry(*phase).or_insert(*at);
            }
        }),
        Command::NoteReturn { service, returned } => {
            on_receipt(change, service, returned.epoch, |receipt| {
                receipt.amended |= receipt.returned.is_none() && returned.has_extra_writes();
                receipt.returned = Some(returned.clone());
            })
        }
        Command::Acknowledge { service, epoch } => acknowledge(change, service, *epoch),
        other => unreachable!("{other:?} is not a command on receipts"),
    }
}

/// The members of a service after a change.
#[derive(Clone, Copy)]
pub(super) struct Followers<'a> {
    pub in_sync: &'a BTreeSet<NodeId>,
    pub syncing: &'a BTreeSet<NodeId>,
}

/// Changes the primary. Every server checks the leader's decision again here. Promise 2 rests on
/// [`check_fence`], and promise 3 on [`check_complete`].
fn promote(
    change: &mut Change<'_>,
    stamp: Timestamp,
    now: &Assignment,
    to: Member,
    followers: Followers<'_>,
    account: &Account,
    reason: &Note,
) -> ApplyResult {
    let name = &now.service;
    let node = present_node(change.state, &NodeRef::Id(to.node))?;
    if node.member() != to {
        let subject = &node.name;
        return Err(Reject::new(RejectCode::WrongIncarnation, subject)
            .values(to.incarnation.0, node.incarnation.0));
    }
    let candidate = instance(change, name, node.id)?;
    // A restarted primary goes on in a new epoch, whose receipt records the loss. A stateless one
    // gets a new token.
    let needs_epoch =
        !account.completeness.is_lossless() || account.completeness == Completeness::Stateless;
    let goes_on =
        matches!(account.fence, FenceProof::Exited | FenceProof::LeaseRanOut) && needs_epoch;
    // A primary that has kept its data gets no new role, so it goes on in maintenance too.
    let is_kept = account.completeness == Completeness::Kept;
    if now.primary != Some(to) && !is_kept {
        match account.is_interim() {
            true => super::assignment::may_get_a_role(change, &node)?,
            false => may_be_primary(change, &node, &candidate)?,
        }
    } else if !goes_on && !is_kept {
        return Err(Reject::new(
            RejectCode::AlreadyPrimary,
            Subject::instance(name, &node.name),
        ));
    }
    check_fence(now, account)?;
    check_size(account)?;
    check_complete(change, now, to.node, account)?;
    check_members(change, name, to.node, followers)?;
    let epoch = super::counters::next_epoch(change, now)?;
    let lossless = account.completeness.is_lossless();
    let next = Assignment {
        service: name.clone(),
        primary: Some(to),
        epoch,
        loss: if lossless { now.loss } else { now.loss.next() },
        in_sync: followers.in_sync.clone(),
        syncing: followers.syncing.clone(),
        reason: reason.clone(),
        modified: change.revision,
        recovering: None,
        lease_limit: None,
    };
    change.put(Record::Assignment(Arc::new(next)));
    change.put(Record::Receipt(Arc::new(Receipt {
        service: name.clone(),
        epoch,
        from: now.primary,
        to,
        account: account.clone(),
        stamp,
        acknowledged: account.is_resignation() || is_kept,
        returned: None,
        amended: false,
    })));
    drop_oldest(change, name);
    Ok(Some(Created::Epoch(epoch)))
}

fn drop_oldest(change: &mut Change<'_>, name: &ServiceName) {
    let epochs: Vec<Epoch> = change.state.receipts(name).map(|one| one.epoch).collect();
    let over = epochs.len().saturating_sub(RECEIPTS_PER_SERVICE_MAX);
    for epoch in epochs.into_iter().take(over) {
        change.delete(&Key::Receipt(name.clone(), epoch));
    }
}

/// Promise 2: rejects a change without a fitting proof that the old primary no longer serves.
fn check_fence(now: &Assignment, account: &Account) -> Result<(), Reject> {
    let fits = match account.fence {
        FenceProof::Nobody => now.primary.is_none(),
        FenceProof::Operator => now.primary.is_some() && account.cause == Cause::Operator,
        FenceProof::LeaseRanOut => {
            now.primary.is_some() && account.completeness == Completeness::Stateless
        }
        FenceProof::Confirmed | FenceProof::Exited | FenceProof::LeaseOver { .. } => {
            now.primary.is_some()
        }
    };
    if fits {
        return Ok(());
    }
    let subject = Subject::Primary(now.service.clone());
    Err(Reject::new(RejectCode::NotFenced, subject).detail(Detail::Fence(account.fence)))
}

/// Promise 3: rejects a new primary that is less complete than the policy demands, or than its
/// receipt claims.
fn check_complete(
    change: &Change<'_>,
    now: &Assignment,
    to: NodeId,
    account: &Account,
) -> Result<(), Reject> {
    let policy = primary_policy(change, &now.service)?;
    let receipt = change.state.receipt(&now.service, now.epoch);
    let chosen_at = receipt.map_or(&Position::Unknown, |receipt| receipt.chosen_at());
    let loss = match account.is_reseed() {
        true => LossPolicy::Available,
        false => policy.loss,
    };
    let (holds, otherwise) = match &account.completeness {
        Completeness::First => (now.primary.is_none(), Detail::NotFirst),
        Completeness::Equal if account.fence != FenceProof::Confirmed => (false, Detail::NotPaused),
        Completeness::Equal => (proof::lacks_at_most(account, to, 0), Detail::LacksMore),
        Completeness::Proven { heard } => (
            proof::has_every_acknowledged_write(
                now,
                policy.acks_in_force(),
                chosen_at,
                account,
                heard,
                to,
            ),
            Detail::Surveyed(heard.len() as u64),
        ),
        Completeness::Kept => (proof::has_kept_all(now, account, to), Detail::LacksMore),
        Completeness::Stateless => (policy.stateless, Detail::Surveyed(0)),
        Completeness::Bounded { lacks } => {
            allow(loss, Some(*lacks), now, to)?;
            (proof::lacks_at_most(account, to, *lacks), Detail::LacksMore)
        }
        Completeness::Unknown => return allow(loss, None, now, to),
    };
    if holds {
        return Ok(());
    }
    let subject = Subject::instance(&now.service, to);
    Err(Reject::new(RejectCode::NotProven, subject).detail(otherwise))
}

fn allow(loss: LossPolicy, lacks: Option<u64>, now: &Assignment, to: NodeId) -> Result<(), Reject> {
    if loss.allows(lacks) {
        return Ok(());
    }
    let subject = Subject::instance(&now.service, to);
    Err(Reject::new(RejectCode::LossForbidden, subject).detail(Detail::LossPolicy(loss)))
}

pub(super) fn primary_policy(
    change: &Change<'_>,
    name: &ServiceName,
) -> Result<PrimaryPolicy, Reject> {
    match known_service(change.state, name)?.policy {
        Policy::Primary(policy) => Ok(policy),
        Policy::Peers(_) | Policy::Copies(_) => {
            Err(Reject::new(RejectCode::NotAPrimaryService, name))
        }
    }
}

fn check_size(account: &Account) -> Result<(), Reject> {
    at_most(Subject::Evidence, account.evidence.len(), EVIDENCE_MAX)?;
    at_most(
        Subject::Candidates,
        account.considered.len(),
        CONSIDERED_MAX,
    )
}

pub(super) fn check_members(
    change: &Change<'_>,
    name: &ServiceName,
    primary: NodeId,
    followers: Followers<'_>,
) -> Result<(), Reject> {
    let Followers { in_sync, syncing } = followers;
    let bad = |why| Err(Reject::new(RejectCode::BadInSyncSet, name).detail(why));
    let count = in_sync.len().saturating_add(syncing.len());
    at_most(Subject::Members(name.clone()), count, IN_SYNC_MAX)?;
    if !in_sync.contains(&primary) {
        return bad(Detail::PrimaryLeftOut(NodeRef::Id(primary)));
    }
    if let Some(both) = in_sync.intersection(syncing).next() {
        return bad(Detail::InBothSets(NodeRef::Id(*both)));
    }
    let mut all = in_sync.union(syncing);
    match all.find(|node| change.state.instance(name, **node).is_none()) {
        Some(non_member) => bad(Detail::NoInstance(NodeRef::Id(*non_member))),
        None => Ok(()),
    }
}

fn set_members(
    change: &mut Change<'_>,
    name: &ServiceName,
    epoch: Epoch,
    expected: Revision,
    members: Followers<'_>,
) -> ApplyResult {
    let now = assignment(change, name)?;
    if now.epoch != epoch {
        return Err(Reject::new(RejectCode::WrongEpoch, name).values(epoch.0, now.epoch.0));
    }
    unchanged(&Subject::Assignment(name.clone()), expected, now.modified)?;
    let Some(primary) = now.primary else {
        return Err(Reject::new(RejectCode::BadInSyncSet, name).detail(Detail::NoPrimary));
    };
    check_members(change, name, primary.node, members)?;
    if *members.in_sync != now.in_sync || *members.syncing != now.syncing {
        let next = Assignment {
            in_sync: members.in_sync.clone(),
            syncing: members.syncing.clone(),
            modified: change.revision,
            ..(*now).clone()
        };
        change.put(Record::Assignment(Arc::new(next)));
    }
    Ok(None)
}

/// The assignment gets a new revision even for the same limit, so that no earlier proposal can take
/// effect afterwards.
fn limit_lease(
    change: &mut Change<'_>,
    name: &ServiceName,
    expected: Revision,
    lease_limit: Option<Millis>,
) -> ApplyResult {
    let now = assignment(change, name)?;
    let subject = Subject::Assignment(name.clone());
    unchanged(&subject, expected, now.modified)?;
    let next = Assignment {
        lease_limit,
        modified: change.revision,
        ..(*now).clone()
    };
    change.put(Record::Assignment(Arc::new(next)));
    Ok(None)
}

fn void_proposals(change: &mut Change<'_>, name: &ServiceName, expected: Revision) -> ApplyResult {
    let now = assignment(change, name)?;
    let voided = Subject::Assignment(name.clone());
    unchanged(&voided, expected, now.modified)?;
    let next = Assignment {
        modified: change.revision,
        ..(*now).clone()
    };
    change.put(Record::Assignment(Arc::new(next)));
    Ok(None)
}

/// Marks a receipt as acknowledged. The history would miss this, because it records only visible
/// changes and receipts are hidden. So the assignment also gets a new revision.
fn acknowledge(change: &mut Change<'_>, name: &ServiceName, epoch: Epoch) -> ApplyResult {
    let is_new = change
        .state
        .receipt(name, epoch)
        .is_some_and(|receipt| !receipt.acknowledged || receipt.amended);
    if let Some(now) = change.state.assignment(name).filter(|_| is_new) {
        let next = Assignment {
            modified: change.revision,
            ..(**now).clone()
        };
        change.put(Record::Assignment(Arc::new(next)));
    }
    on_receipt(change, name, epoch, |receipt| {
        (receipt.acknowledged, receipt.amended) = (true, false)
    })
}

fn on_receipt(
    change: &mut Change<'_>,
    name: &ServiceName,
    epoch: Epoch,
    edit: impl FnOnce(&mut Receipt),
) -> ApplyResult {
    let Some(now) = change.state.receipt(name, epoch) else {
        let service = name.clone();
        let subject = Subject::Receipt { service, epoch };
        return Err(Reject::new(RejectCode::NotFound, subject));
    };
    let mut next = (**now).clone();
    edit(&mut next);
    change.put(Record::Receipt(Arc::new(next)));
    Ok(None)
}
