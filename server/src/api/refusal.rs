//! Refusals: every "no" of the API as a gRPC status with a typed [`v1::Refusal`] in its details.

use crate::consensus::{Consensus, MembershipError, Peer, ProposeError, ReadError};
use crate::control::ControlError;
use crate::{caller::Caller, clock};
use std::net::IpAddr;
use tenure_core::access::Denied;
use tenure_core::failover::decision::{Blocker, BlockerKind};
use tenure_core::records::Subject;
use tenure_core::state::{Ask, Reject};
use tenure_core::values::Millis;
use tenure_proto::{
    refusal::{self, because, status},
    v1::{self, refusal::Reason},
};
use tonic::{Code, Status};

fn hint(peer: Peer) -> v1::ServerHint {
    v1::ServerHint {
        id: peer.id.0,
        api: peer.api,
    }
}

/// The request is invalid.
pub(crate) fn invalid(why: impl ToString) -> Status {
    status(
        Code::InvalidArgument,
        because(Reason::Invalid, why.to_string()),
    )
}

/// The record that the call names does not exist.
pub(super) fn not_found(what: impl ToString) -> Status {
    status(Code::NotFound, because(Reason::NotFound, what.to_string()))
}

/// Too many requests of this kind are under way.
pub(crate) fn overloaded(what: impl ToString) -> Status {
    status(
        Code::ResourceExhausted,
        because(Reason::Overloaded, what.to_string()),
    )
}

/// The command was committed and changed nothing.
pub(super) fn rejected(reject: &Reject) -> Status {
    status(Code::FailedPrecondition, refusal::rejected(reject))
}

/// The caller may not do `what`. Every such refusal of the API passes here, and enters the audit
/// log.
pub(super) fn denied(
    consensus: &Consensus,
    from: IpAddr,
    who: Subject,
    what: &str,
    why: Denied,
) -> Status {
    if let Some(access) = consensus.access() {
        access.audit.refused(from, &who, what, &why);
    }
    let is_known = matches!(
        why,
        Denied::NeedsRole { .. } | Denied::NotOwn | Denied::OtherService(_) | Denied::LeaderOnly
    );
    let (code, reason) = if is_known {
        (Code::PermissionDenied, Reason::NotAllowed)
    } else {
        (Code::Unauthenticated, Reason::UnknownCaller)
    };
    let mut details = refusal::rejected(&Reject::denied(who, why));
    details.set_reason(reason);
    status(code, details)
}

/// Refuses unless the caller's key is valid and the caller has the right.
pub(crate) fn unless_allowed(
    consensus: &Consensus,
    caller: &Caller,
    ask: Ask<'_>,
    what: &str,
) -> Result<(), Status> {
    if !consensus.is_secure() {
        return Ok(());
    }
    let now = clock::wall();
    let allowed = consensus.reader().read(|state| {
        let who = caller
            .presented()
            .ok_or((Subject::Caller, Denied::Anonymous))?;
        let known = state.identify(&who.principal, &who.key, now);
        let allowed = known.and_then(|_| state.may(&who.principal, ask, now));
        allowed.map_err(|why| (state.subject(&who.principal), why))
    });
    allowed.map_err(|(who, why)| denied(consensus, caller.address(), who, what, why))
}

/// Refuses what a restored server must not give out while it may be a copy of a living cluster.
pub(super) fn awaits_agents() -> Status {
    no_quorum(
        "this server was restored, and the agents have not accepted it yet; `tenure status` says what it needs",
    )
}

/// Sends the proxies of a node that is declared gone on to another server.
pub(super) fn node_is_gone() -> Status {
    no_quorum(
        "this node was declared gone in a recovery; `tenure recover` on a server takes it back",
    )
}

/// Sends a caller on to another server, because the agents follow another log than this one's.
pub(super) fn disowned() -> Status {
    no_quorum(
        "two clusters are running, and the agents follow the other one; run `tenure status` as root on this server's \
         machine, and see docs/runbook/after-restore.md",
    )
}

/// The leader could not confirm that it still leads.
pub(super) fn no_quorum(why: impl ToString) -> Status {
    status(
        Code::Unavailable,
        because(Reason::NoQuorum, why.to_string()),
    )
}

/// This server's state is older than the read allows.
pub(super) fn too_stale(age_ms: u64, max_ms: u64, leader: Option<Peer>) -> Status {
    let age = Millis(age_ms);
    let max = Millis(max_ms);
    let detail = if age_ms == u64::MAX {
        format!(
            "this server has not yet confirmed with a quorum that its state is current, and the read accepts only \
             state up to {max} old; ask the leader, or try again shortly"
        )
    } else {
        format!(
            "this server's state is {age} old, but the read accepts only state up to {max} old; ask the leader, or \
            try again shortly"
        )
    };
    let details = v1::Refusal {
        age_ms,
        leader: leader.map(hint),
        ..because(Reason::TooStale, detail)
    };
    status(Code::Unavailable, details)
}

/// Why a proposal was not carried out.
pub(super) fn propose(error: ProposeError) -> Status {
    let detail = error.to_string();
    match error {
        ProposeError::NotLeader { leader } => not_leader(detail, leader),
        ProposeError::NoLeader => no_leader(detail),
        ProposeError::Unknown(_) => status(Code::Unknown, because(Reason::OutcomeUnknown, detail)),
        ProposeError::ShuttingDown => shutting_down(detail),
        ProposeError::Overloaded => overloaded(detail),
        ProposeError::Fatal(_) => status(Code::Internal, because(Reason::OutcomeUnknown, detail)),
    }
}

/// Why a linearizable read was not answered.
pub(super) fn read(error: ReadError) -> Status {
    let detail = error.to_string();
    match error {
        ReadError::NoLeader => no_leader(detail),
        ReadError::NoQuorum(_) => no_quorum(detail),
        ReadError::ShuttingDown | ReadError::Fatal(_) => shutting_down(detail),
    }
}

/// Why the group of servers was not changed.
pub(super) fn membership(error: MembershipError) -> Status {
    let detail = error.to_string();
    match error {
        MembershipError::Propose(error) => propose(error),
        MembershipError::Rejected(reject) => rejected(&reject),
        MembershipError::Busy | MembershipError::TimedOut(_) | MembershipError::Invalid(_) => {
            status(
                Code::FailedPrecondition,
                because(Reason::Membership, detail),
            )
        }
    }
}

/// The leader decided not to act.
pub(super) fn blocked(blocker: &Blocker) -> Status {
    if blocker.kind() == BlockerKind::NotLeading {
        return no_leader(blocker.to_string());
    }
    // One late answer of a follower would fail a switchover. Nothing has begun, so the client may
    // retry.
    if matches!(blocker, Blocker::NoQuorum) {
        return no_quorum(blocker);
    }
    let details = v1::Refusal {
        blocker: Some(blocker.into()),
        ..because(Reason::Blocked, blocker.to_string())
    };
    status(Code::FailedPrecondition, details)
}

/// Refuses when this server does not lead. The refusal names the leader's address.
pub(super) fn unless_leading(consensus: &Consensus) -> Result<(), Status> {
    if consensus.leads() {
        return Ok(());
    }
    Err(control(consensus, ControlError::NotLeading))
}

/// Why the controller did not answer.
pub(super) fn control(consensus: &Consensus, why: ControlError) -> Status {
    let unknown = |detail: String| status(Code::Unknown, because(Reason::OutcomeUnknown, detail));
    match why {
        ControlError::NotLeading => {
            let leader = consensus.leader();
            let leader = leader.filter(|leader| leader.id != consensus.id());
            propose(ProposeError::NotLeader { leader })
        }
        ControlError::LostLead => unknown(
            "this server lost leadership while it handled the request, so the primary may or may not have \
             moved. Run `tenure receipts` to find out"
                .to_owned(),
        ),
        ControlError::Overloaded => overloaded("the leader has too many requests waiting; try again shortly"),
        ControlError::TimedOut(within) => unknown(format!(
            "the request has not finished within {} and is still running. `tenure receipts` will show whether \
             the primary moved",
            Millis::from(within)
        )),
    }
}

fn not_leader(detail: String, leader: Option<Peer>) -> Status {
    match leader {
        None => no_leader(detail),
        Some(leader) => {
            let details = v1::Refusal {
                leader: Some(hint(leader)),
                ..because(Reason::NotLeader, detail)
            };
            status(Code::FailedPrecondition, details)
        }
    }
}

fn no_leader(detail: String) -> Status {
    status(Code::Unavailable, because(Reason::NoLeader, detail))
}

fn shutting_down(detail: String) -> Status {
    status(Code::Unavailable, because(Reason::ShuttingDown, detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_quorum_is_retryable_and_other_holds_are_final() {
        assert_eq!(blocked(&Blocker::NoQuorum).code(), Code::Unavailable);
        assert_eq!(
            blocked(&Blocker::Overtaken).code(),
            Code::FailedPrecondition
        );
    }
}
