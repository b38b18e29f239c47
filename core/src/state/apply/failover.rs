//! Commands that change a primary on evidence, and the receipts of these changes.

use super::{
    ApplyResult,
    assignment::{assignment, is_not_pinned_down, may_be_primary, may_get_a_role, succeeded},
    at_most,
    instance::instance,
    known_service, present_node, proof, unchanged,
};
use crate::records::{
    Account, Assignment, Cause, Completeness, FenceProof, LeaseLimit, Membership, Mode, NodeRef,
    Permission, Policy, PrimaryPolicy, Receipt, Subject,
};
use crate::state::change::Change;
use crate::state::{Command, Created, Detail, Key, Record, Reject, RejectCode};
use crate::values::limits::{CONSIDERED_MAX, EVIDENCE_MAX, IN_SYNC_MAX, RECEIPTS_PER_SERVICE_MAX};
use crate::values::{Epoch, Member, NodeId, Note, Position, Revision, ServiceName, Timestamp};
use std::sync::Arc;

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
            members,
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
            promote(change, stamp, &now, *to, members, account, reason)
        }
        Command::SetMembers {
            service,
            epoch,
            expected,
            members,
        } => set_members(change, service, *epoch, *expected, members),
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
            let is_notable = match change.state.has_level(2) {
                true => returned.has_extra_writes(),
                false => returned.rejoin.shows_lost_writes(),
            };
            on_receipt(change, service, returned.epoch, |receipt| {
                receipt.amended |= receipt.returned.is_none() && is_notable;
                receipt.returned = Some(returned.clone());
            })
        }
        Command::NoteSetAside {
            service,
            node,
            returned,
        } => on_receipt(change, service, returned.epoch, |receipt| {
            if receipt.has_room() && !receipt.tells_of(*node, returned) {
                let all = receipt.set_aside.get_or_insert_default();
                all.insert(*node, returned.clone());
                receipt.amended = true;
            }
        }),
        Command::Review { service, epoch } => review(change, service, *epoch),
        other => unreachable!("{other:?} is not a command on receipts"),
    }
}

/// Changes the primary. Every server checks the leader's decision again here. Promise 2 rests on
/// [`check_fence`], and promise 3 on [`check_ground`].
fn promote(
    change: &mut Change<'_>,
    stamp: Timestamp,
    now: &Assignment,
    to: Member,
    members: &Membership,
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
    let policy = primary_policy(change, name)?;
    check_successor(change, now, &node, account)?;
    check_fence(now, account)?;
    check_size(account)?;
    check_ground(change, now, to.node, members, account)?;
    check_members(change, now, to.node, members)?;
    let epoch = super::counters::next_epoch(change, now)?;
    let lossless = account.completeness.is_lossless();
    let next = Assignment {
        primary: Some(to),
        epoch,
        loss: if lossless { now.loss } else { now.loss.next() },
        reason: reason.clone(),
        modified: change.revision,
        lease_limit: LeaseLimit::of(policy.lease_ms),
        ..now.with(members.clone())
    };
    change.put(Record::Assignment(Arc::new(next)));
    change.put(Record::Receipt(Arc::new(Receipt {
        service: name.clone(),
        epoch,
        from: now.primary,
        to,
        account: account.clone(),
        stamp,
        reviewed: account.is_resignation() || account.completeness == Completeness::Kept,
        returned: None,
        amended: false,
        set_aside: None,
    })));
    drop_oldest(change, name);
    if now.primary.is_some_and(|old| old.node != to.node) {
        super::automation::on_primary_moved(change, name);
    }
    Ok(Some(Created::Epoch(epoch)))
}

/// Rejects a node that may not get the role.
fn check_successor(
    change: &Change<'_>,
    now: &Assignment,
    node: &crate::records::NodeRecord,
    account: &Account,
) -> Result<(), Reject> {
    let candidate = instance(change, &now.service, node.id)?;
    let is_stateless = account.completeness == Completeness::Stateless;
    if now.primary == Some(node.member()) {
        // A restarted primary goes on in a new epoch, whose receipt says what it has lost.
        let has_stopped = matches!(
            account.fence,
            FenceProof::Exited | FenceProof::LeaseRanOut | FenceProof::Confirmed
        );
        let needs_epoch = is_stateless
            || account.completeness == Completeness::Kept
            || !account.completeness.is_lossless();
        let subject = Subject::instance(&now.service, &node.name);
        return match has_stopped && needs_epoch {
            true => Ok(()),
            false => Err(Reject::new(RejectCode::AlreadyPrimary, subject)),
        };
    }
    // The node with the data gets no new role, so it goes on in maintenance too.
    if !is_stateless && now.primary.is_some_and(|primary| primary.node == node.id) {
        return Ok(());
    }
    let has_failed = account.cause.is_failover() || account.cause == Cause::Operator;
    match has_failed && change.state.is_last_choice(node) {
        true => is_not_pinned_down(change, node)?,
        false => may_get_a_role(change, node)?,
    }
    match account.is_interim() {
        true => Ok(()),
        false => may_be_primary(node, &candidate),
    }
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

/// Promise 3: rejects a promotion whose receipt does not show the ground that it claims.
fn check_ground(
    change: &Change<'_>,
    now: &Assignment,
    to: NodeId,
    members: &Membership,
    account: &Account,
) -> Result<(), Reject> {
    let policy = primary_policy(change, &now.service)?;
    let receipt = change.state.receipt(&now.service, now.epoch);
    let chosen_at = receipt.map_or(&Position::Unknown, |receipt| receipt.chosen_at());
    let permission = match account.is_reseed() {
        true => Permission::Any,
        false => policy.mode.permission(),
    };
    let permitted = |lacks| {
        let reject = Reject::new(
            RejectCode::LossForbidden,
            Subject::instance(&now.service, to),
        );
        match permission.allows(lacks) {
            true => Ok(()),
            false => Err(reject.detail(Detail::Mode(policy.mode))),
        }
    };
    let (holds, otherwise) = match &account.completeness {
        Completeness::First => (now.primary.is_none(), Detail::NotFirst),
        Completeness::Equal if account.fence != FenceProof::Confirmed => (false, Detail::NotPaused),
        Completeness::Equal => (proof::lacks_at_most(account, to, 0), Detail::LacksMore),
        Completeness::Proven { heard } => (
            proof::has_every_acknowledged_write(now, chosen_at, account, heard, to),
            Detail::Surveyed(heard.len() as u64),
        ),
        Completeness::Kept => (
            proof::has_kept_all(now, members, account, to),
            Detail::LacksMore,
        ),
        Completeness::BestSurvivor {
            has_all_that_survived,
        } => (
            policy.best_survivor
                && proof::is_best_survivor(now, account, to, *has_all_that_survived),
            Detail::LacksMore,
        ),
        Completeness::Stateless => (policy.stateless, Detail::Surveyed(0)),
        Completeness::Bounded { lacks } => {
            permitted(Some(*lacks))?;
            (proof::lacks_at_most(account, to, *lacks), Detail::LacksMore)
        }
        Completeness::Unknown => return permitted(None),
    };
    if holds {
        return Ok(());
    }
    let subject = Subject::instance(&now.service, to);
    Err(Reject::new(RejectCode::NotProven, subject).detail(otherwise))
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
    now: &Assignment,
    primary: NodeId,
    members: &Membership,
) -> Result<(), Reject> {
    let (name, in_sync, syncing) = (&now.service, &members.in_sync, &members.syncing);
    let bad = |why| Err(Reject::new(RejectCode::BadInSyncSet, name).detail(why));
    let count = in_sync.len().saturating_add(syncing.len());
    at_most(Subject::Members(name.clone()), count, IN_SYNC_MAX)?;
    if !in_sync.contains(&primary) {
        return bad(Detail::PrimaryLeftOut(NodeRef::Id(primary)));
    }
    if let Some(both) = in_sync.intersection(syncing).next() {
        return bad(Detail::InBothSets(NodeRef::Id(*both)));
    }
    // P2: the primary is never told more than the mode asks for, and a strict one never less than
    // it has had.
    let policy = primary_policy(change, name)?;
    let is_strict = matches!(policy.mode, Mode::Strict { .. });
    if members.acks > policy.wanted_acks() || (is_strict && members.acks < now.acks) {
        let (acks, mode) = (members.acks, policy.mode);
        return bad(Detail::AcksDoNotFit { acks, mode });
    }
    let is_stray =
        |node: &&NodeId| !members.contains(**node) || change.state.instance(name, **node).is_none();
    let mut all = in_sync.union(syncing).chain(members.identities.keys());
    match all.find(is_stray) {
        Some(non_member) => bad(Detail::NoInstance(NodeRef::Id(*non_member))),
        None => Ok(()),
    }
}

fn set_members(
    change: &mut Change<'_>,
    name: &ServiceName,
    epoch: Epoch,
    expected: Revision,
    members: &Membership,
) -> ApplyResult {
    let now = assignment(change, name)?;
    if now.epoch != epoch {
        return Err(Reject::new(RejectCode::WrongEpoch, name).values(epoch.0, now.epoch.0));
    }
    unchanged(&Subject::Assignment(name.clone()), expected, now.modified)?;
    let Some(primary) = now.primary else {
        return Err(Reject::new(RejectCode::BadInSyncSet, name).detail(Detail::NoPrimary));
    };
    check_members(change, &now, primary.node, members)?;
    if *members != now.membership() {
        let next = Assignment {
            modified: change.revision,
            ..now.with(members.clone())
        };
        change.put(Record::Assignment(Arc::new(next)));
    }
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

/// Marks a receipt as reviewed. The history would miss this, because it records only visible
/// changes and receipts are hidden. So the assignment also gets a new revision.
fn review(change: &mut Change<'_>, name: &ServiceName, epoch: Epoch) -> ApplyResult {
    let is_new = change
        .state
        .receipt(name, epoch)
        .is_some_and(|receipt| !receipt.reviewed || receipt.amended);
    if let Some(now) = change.state.assignment(name).filter(|_| is_new) {
        let next = Assignment {
            modified: change.revision,
            ..(**now).clone()
        };
        change.put(Record::Assignment(Arc::new(next)));
    }
    on_receipt(change, name, epoch, |receipt| {
        (receipt.reviewed, receipt.amended) = (true, false)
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
