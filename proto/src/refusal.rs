//! Puts refusals into the details of a gRPC status, in a form that generic tools can print. That
//! form is an encoded `google.rpc.Status` whose details hold the [`Refusal`](v1::Refusal).

use crate::v1::{self, refusal::Reason};
use prost::{Message, Name};
use tenure_core::failover::decision::Blocker;
use tenure_core::state::Reject;
use tenure_core::values::{Endpoint, ServerId};

/// The message `google.rpc.Status`. It is defined here, because Tenure needs nothing else from that
/// package.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// The message `google.protobuf.Any`, which is defined here for the same reason.
#[derive(Clone, PartialEq, Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

impl Name for v1::Refusal {
    const NAME: &'static str = "Refusal";
    const PACKAGE: &'static str = "tenure.v1";

    fn type_url() -> String {
        "type.googleapis.com/tenure.v1.Refusal".to_owned()
    }
}

/// The refusal as a status; its message is the refusal's detail.
#[must_use]
pub fn status(code: tonic::Code, refusal: v1::Refusal) -> tonic::Status {
    let message = refusal.detail.clone();
    let packed = Any {
        type_url: v1::Refusal::type_url(),
        value: refusal.encode_to_vec(),
    };
    let details = RpcStatus {
        code: code.into(),
        message: message.clone(),
        details: vec![packed],
    };
    tonic::Status::with_details(code, message, details.encode_to_vec().into())
}

/// The refusal in a status. None when there is none, as with a status of the transport or of a
/// proxy.
#[must_use]
pub fn refusal(status: &tonic::Status) -> Option<v1::Refusal> {
    let details = RpcStatus::decode(status.details()).ok()?;
    let is_refusal = |any: &&Any| any.type_url.ends_with("/tenure.v1.Refusal");
    let packed = details.details.iter().find(is_refusal)?;
    v1::Refusal::decode(packed.value.as_slice()).ok()
}

/// A refusal with a sentence and nothing else.
#[must_use]
pub fn because(reason: Reason, detail: impl Into<String>) -> v1::Refusal {
    // A detail may quote the request, which may have megabytes.
    const DETAIL_BYTES_MAX: usize = 4 << 10;
    let mut detail = detail.into();
    detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
    v1::Refusal {
        reason: reason.into(),
        detail,
        leader: None,
        reject: None,
        age_ms: 0,
        blocker: None,
    }
}

/// The refusal of a server that does not lead. It names the leader, if known.
#[must_use]
pub fn not_leader(leader: Option<(ServerId, &Endpoint)>) -> v1::Refusal {
    let Some((id, api)) = leader else {
        let detail = "Tenure's servers have no leader at the moment, so nothing was changed. Try again shortly";
        return because(Reason::NoLeader, detail);
    };
    let detail = format!("this server is not the leader; ask server {id} at {api}");
    v1::Refusal {
        leader: Some(v1::ServerHint {
            id: id.0,
            api: api.as_str().to_owned(),
        }),
        ..because(Reason::NotLeader, detail)
    }
}

/// The refusal for a reject. It carries the sentence, for clients that do not know the code.
#[must_use]
pub fn rejected(reject: &Reject) -> v1::Refusal {
    v1::Refusal {
        reject: Some(reject.into()),
        ..because(Reason::Rejected, reject.to_string())
    }
}

/// The refusal for a blocker. It carries the sentence, for clients that do not know the code.
#[must_use]
pub fn blocked(blocker: &Blocker) -> v1::Refusal {
    v1::Refusal {
        blocker: Some(blocker.into()),
        ..because(Reason::Blocked, blocker.to_string())
    }
}

/// The number of a blocker's code, and its reason as a sentence. None when the refusal is not a
/// blocker. The number may be one that only a newer server knows: show the sentence then.
#[must_use]
pub fn blocker(refusal: &v1::Refusal) -> Option<(u32, &str)> {
    let blocker = refusal.blocker.as_ref()?;
    let is_blocker = refusal.reason == i32::from(Reason::Blocked);
    is_blocker.then_some((
        blocker.code,
        blocker.why.as_ref().map_or("", |why| &why.sentence),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::records::Subject;
    use tenure_core::state::RejectCode;
    use tonic::Code;

    #[test]
    fn a_refusal_survives_the_status() {
        let reject = Reject::new(RejectCode::WrongEpoch, Subject::Services).values(3, 4);
        let api = Endpoint::new("127.0.0.1:7411").unwrap();
        for (sent, code) in [
            (rejected(&reject), Code::FailedPrecondition),
            (
                not_leader(Some((ServerId(2), &api))),
                Code::FailedPrecondition,
            ),
            (not_leader(None), Code::Unavailable),
        ] {
            let status = status(code, sent.clone());
            assert_eq!(status.message(), sent.detail);
            assert_eq!(status.code(), code);
            assert_eq!(refusal(&status), Some(sent));
        }
    }

    #[test]
    fn a_hold_carries_its_number_and_sentence() {
        let why = "The primary was not changed, because another entry in the servers' log came first. \
                   Run `tenure status` to see who is primary now.";
        let sent = blocked(&Blocker::Overtaken);
        assert_eq!(sent.detail, why);
        let status = status(Code::FailedPrecondition, sent.clone());
        let message = refusal(&status);
        assert_eq!(message.as_ref(), Some(&sent));
        assert_eq!(message.as_ref().and_then(blocker), Some((14, why)));
        let newer = v1::Refusal {
            blocker: Some(v1::Blocker {
                code: 9_999,
                why: Some(v1::Reason {
                    sentence: "something new".to_owned(),
                    ..v1::Reason::default()
                }),
            }),
            ..sent.clone()
        };
        assert_eq!(blocker(&newer), Some((9_999, "something new")));
        let other = v1::Refusal {
            reason: Reason::Invalid.into(),
            ..sent
        };
        assert_eq!(blocker(&other), None);
        assert_eq!(blocker(&because(Reason::Blocked, "x")), None);
    }

    #[test]
    fn other_statuses_carry_no_refusal() {
        let foreign = RpcStatus {
            code: 14,
            message: String::new(),
            details: vec![Any {
                type_url: "type.googleapis.com/google.rpc.RetryInfo".to_owned(),
                value: vec![1, 2, 3],
            }],
        };
        for details in [vec![], vec![0xff, 0xff], foreign.encode_to_vec()] {
            let status = tonic::Status::with_details(Code::Unavailable, "x", details.into());
            assert_eq!(refusal(&status), None);
        }
    }
}
