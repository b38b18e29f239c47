//! Decides whether a failed attempt is worth a retry, and at which server.

use crate::{Error, Refusal, ServerAddress};
use std::error::Error as _;
use tenure_core::access::Denied;
use tenure_core::failover::decision::Blocker;
use tenure_core::state::{Detail, Reject, RejectCode};
use tenure_core::values::ServerId;
use tenure_proto::{
    refusal::refusal,
    v1::{self, refusal::Reason},
};
use tonic::{Code, ConnectError, Status};

/// The meaning of a failed attempt.
#[derive(Debug)]
pub(crate) enum Classified {
    /// A retry cannot help.
    Final(Error),
    /// The server is not the leader, and named the leader's address. The call had no effect.
    Elsewhere(ServerAddress, String),
    /// This server, or the whole cluster, cannot carry the call out now. The call had no effect.
    NotNow(Error),
    /// There was no answer. If `sent` is false, the call had no effect.
    Broken { sent: bool, why: String },
}

pub(crate) fn classify(status: &Status) -> Classified {
    match refusal(status) {
        Some(refusal) => classify_refusal(refusal),
        None => classify_bare(status),
    }
}

/// Judges a status without a refusal. It comes from the transport, from a proxy, or from a foreign
/// server.
fn classify_bare(status: &Status) -> Classified {
    let why = sentence(status);
    match status.code() {
        Code::Unavailable
        | Code::Unknown
        | Code::Internal
        | Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        // After a long pause, a server may see many cancelled requests at once. It then closes the
        // connection with "enhance your calm". Requests that it has already accepted fail with this
        // code too.
        | Code::ResourceExhausted
        | Code::DataLoss => Classified::Broken {
            sent: !is_connect_error(status),
            why,
        },
        Code::Ok
        | Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::Unauthenticated => Classified::Final(Error::refused(Refusal::Other, why)),
    }
}

/// The message of the status with its causes. For transport errors, the causes have the useful
/// details.
pub(crate) fn sentence(status: &Status) -> String {
    let mut words = if status.message().is_empty() {
        status.code().to_string()
    } else {
        status.message().to_owned()
    };
    let mut cause = status.source();
    while let Some(error) = cause {
        let text = error.to_string();
        if !words.contains(&text) {
            words.push_str(": ");
            words.push_str(&text);
        }
        cause = error.source();
    }
    words
}

fn is_connect_error(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

fn classify_refusal(refusal: v1::Refusal) -> Classified {
    let leader = refusal.leader.map(|hint| ServerAddress {
        id: ServerId(hint.id),
        api: hint.api,
    });
    let detail = refusal.detail;
    let denied = denial(refusal.reject.clone());
    let refused = |reason| Error::Refused {
        reason,
        detail: detail.clone(),
        leader: leader.clone(),
        blocker: None,
        denied: denied.clone().map(Box::new),
    };
    match Reason::try_from(refusal.reason).unwrap_or(Reason::Unspecified) {
        Reason::NotLeader => match leader {
            Some(leader) => Classified::Elsewhere(leader, detail),
            None => Classified::NotNow(refused(Refusal::NotLeader)),
        },
        Reason::NoLeader => Classified::NotNow(refused(Refusal::NoLeader)),
        Reason::Rejected => classify_reject(refusal.reject, detail),
        Reason::OutcomeUnknown => Classified::Broken {
            sent: true,
            why: detail,
        },
        Reason::TooStale => Classified::NotNow(refused(Refusal::TooStale {
            age_ms: refusal.age_ms,
        })),
        Reason::Invalid => Classified::Final(Error::Invalid(detail)),
        Reason::ShuttingDown => Classified::NotNow(refused(Refusal::ShuttingDown)),
        Reason::Overloaded => Classified::NotNow(refused(Refusal::Overloaded)),
        Reason::NotFormed => Classified::NotNow(refused(Refusal::NotFormed)),
        Reason::NotFound => Classified::Final(refused(Refusal::NotFound)),
        Reason::Membership => Classified::Final(refused(Refusal::Membership)),
        Reason::NotAllowed => Classified::Final(refused(Refusal::NotAllowed)),
        Reason::UnknownCaller => Classified::Final(refused(Refusal::UnknownCaller)),
        Reason::NoQuorum => Classified::NotNow(refused(Refusal::NoQuorum)),
        Reason::Blocked => classify_blocker(refusal.blocker, detail, leader),
        Reason::Unspecified => Classified::Final(refused(Refusal::Other)),
    }
}

/// Why the caller is refused, if the status says so.
pub(crate) fn denied(status: &Status) -> Option<Denied> {
    denial(refusal(status)?.reject)
}

/// Why the caller is refused, if the refusal's `reject` says so.
fn denial(wire: Option<v1::Reason>) -> Option<Denied> {
    let reject = Reject::try_from(wire?).ok()?;
    let Some(Detail::Denied(why)) = reject.values.detail else {
        return None;
    };
    Some(why)
}

fn classify_blocker(
    blocker: Option<v1::Blocker>,
    detail: String,
    leader: Option<ServerAddress>,
) -> Classified {
    let known = blocker
        .clone()
        .and_then(|wire| Blocker::try_from(wire).ok());
    let (code, detail) = match blocker {
        Some(blocker) => (blocker.code, blocker.why.map_or(detail, |why| why.sentence)),
        None => (0, detail),
    };
    Classified::Final(Error::Refused {
        reason: Refusal::Blocked { code },
        detail,
        leader,
        blocker: known.map(Box::new),
        denied: None,
    })
}

fn classify_reject(wire: Option<v1::Reason>, detail: String) -> Classified {
    match wire.map(Reject::try_from) {
        Some(Ok(reject)) if reject.code == RejectCode::RequestWindowFull => {
            Classified::NotNow(Error::Rejected(reject))
        }
        Some(Ok(reject)) => Classified::Final(Error::Rejected(reject)),
        Some(Err(_)) | None => {
            Classified::Final(Error::refused(Refusal::RejectedForNewReason, detail))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_proto::refusal::{because, status};

    #[test]
    fn a_reason_of_a_newer_server_keeps_its_sentence() {
        let newer = v1::Refusal {
            reject: Some(v1::Reason {
                code: "on_the_moon".to_owned(),
                ..v1::Reason::default()
            }),
            ..because(Reason::Rejected, "node a is on the moon")
        };
        let Classified::Final(error) = classify(&status(Code::FailedPrecondition, newer)) else {
            panic!("a reject is final");
        };
        assert_eq!(error.to_string(), "node a is on the moon");
        let mut unknown = because(Reason::Unspecified, "so it is");
        unknown.reason = 77;
        let Classified::Final(error) = classify(&status(Code::FailedPrecondition, unknown)) else {
            panic!("an unknown reason is final");
        };
        assert_eq!(error.to_string(), "so it is");
        assert!(!error.is_retryable() && !error.may_have_happened());
    }

    #[test]
    fn a_refused_caller_gets_the_reason_as_a_value() {
        let reject = Reject::denied(tenure_core::records::Subject::Caller, Denied::Removed);
        let mut removed = tenure_proto::refusal::rejected(&reject);
        removed.set_reason(Reason::UnknownCaller);
        let Classified::Final(error) = classify(&status(Code::Unauthenticated, removed)) else {
            panic!("a denial is final");
        };
        assert_eq!(error.denied(), Some(&Denied::Removed));
    }

    #[test]
    fn possibly_sent_requests_are_distinguished_from_unsent_ones() {
        let refused = ConnectError("connection refused".into());
        let connect = Status::from_error(Box::new(refused));
        assert!(matches!(
            classify(&connect),
            Classified::Broken { sent: false, .. }
        ));
        let cut = Status::unavailable("connection reset");
        assert!(matches!(
            classify(&cut),
            Classified::Broken { sent: true, .. }
        ));
        let calm = Status::resource_exhausted(
            "h2 protocol error: connection error received: enhance your calm",
        );
        assert!(matches!(
            classify(&calm),
            Classified::Broken { sent: true, .. }
        ));
        let unknown = status(Code::Unknown, because(Reason::OutcomeUnknown, "x"));
        assert!(matches!(
            classify(&unknown),
            Classified::Broken { sent: true, .. }
        ));
        assert!(matches!(
            classify(&Status::unimplemented("x")),
            Classified::Final(_)
        ));
    }
}
