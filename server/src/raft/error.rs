//! Why a call to another server failed.

use std::time::Duration;

use tenure_proto::raft::link_response::Body as Answer;
use thiserror::Error;

/// Why a call to another server failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum LinkError {
    /// There is no connection, or it broke.
    #[error("cannot reach the other server ({0})")]
    Unreachable(String),
    /// One of the two servers refuses to talk to the other.
    #[error("the two servers refuse to work together: {0}")]
    Refused(String),
    /// No answer came in time.
    #[error("the other server gave no answer within {}", tenure_core::values::Millis::from(*.0))]
    TimedOut(Duration),
    /// The other server answered with an error.
    #[error("the other server returned an error: {0}")]
    Failed(String),
}

impl LinkError {
    /// The answer does not match the request.
    pub(super) fn unexpected(answer: &Answer) -> LinkError {
        match answer {
            Answer::Failed(why) => LinkError::Failed(why.clone()),
            Answer::Append(_)
            | Answer::Vote(_)
            | Answer::ReadIndex(_)
            | Answer::Transfer(_)
            | Answer::Settings(_)
            | Answer::Reached(_) => {
                LinkError::Failed("the answer does not match the request".into())
            }
        }
    }

    /// The connection broke during a call.
    pub(super) fn broken() -> LinkError {
        LinkError::Unreachable("the connection broke".into())
    }

    /// The group does not know the server.
    pub(super) fn unknown() -> LinkError {
        LinkError::Unreachable("its address is not known".into())
    }
}
