//! Why a read or a write failed.

use hyper::StatusCode;
use std::{io, path::Path};

/// A failure, with a sentence for people.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    /// What a program can do about it.
    pub cause: ErrorKind,
    text: String,
}

/// The kinds of failure. If storage nodes give several, the caller hears of the first in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ErrorKind {
    /// Another write came first. Nothing changed; a retry may help.
    Raced,
    /// The request or its data are wrong. Nothing changed; a retry cannot help.
    Invalid,
    /// The caller lacks the right. Nothing changed.
    Denied,
    /// The item is not as the caller's condition says. Nothing changed.
    Unexpected,
    /// Too few storage nodes have room. Nothing changed.
    Full,
    /// Servers or storage nodes do not answer. A write may have taken effect; a retry is safe.
    Unavailable,
    /// A copy differs from its checksum.
    Damaged,
    /// There is no such item.
    Absent,
}

const STATUSES: [(ErrorKind, StatusCode); 8] = [
    (ErrorKind::Raced, StatusCode::CONFLICT),
    (ErrorKind::Invalid, StatusCode::BAD_REQUEST),
    (ErrorKind::Denied, StatusCode::FORBIDDEN),
    (ErrorKind::Unexpected, StatusCode::PRECONDITION_FAILED),
    (ErrorKind::Full, StatusCode::INSUFFICIENT_STORAGE),
    (ErrorKind::Unavailable, StatusCode::SERVICE_UNAVAILABLE),
    (ErrorKind::Damaged, StatusCode::INTERNAL_SERVER_ERROR),
    (ErrorKind::Absent, StatusCode::NOT_FOUND),
];

impl ErrorKind {
    pub(crate) fn of(self, text: impl ToString) -> Error {
        let text = text.to_string();
        Error { cause: self, text }
    }

    pub(crate) fn status(self) -> StatusCode {
        let found = STATUSES.iter().find(|it| it.0 == self);
        found.map_or(StatusCode::SERVICE_UNAVAILABLE, |it| it.1)
    }

    pub(crate) fn from_status(status: StatusCode) -> Self {
        let found = STATUSES.iter().find(|it| it.1 == status);
        found.map_or(Self::Unavailable, |it| it.0)
    }
}

impl From<io::Error> for Error {
    fn from(why: io::Error) -> Self {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        match matches!(why.kind(), StorageFull | QuotaExceeded) {
            true => ErrorKind::Full.of(format!("{why}: free some space, or add a storage node")),
            false => ErrorKind::Unavailable.of(why),
        }
    }
}

impl From<serde_json::Error> for Error {
    fn from(why: serde_json::Error) -> Self {
        ErrorKind::Invalid.of(format!("a message cannot be read: {why}"))
    }
}

impl From<tenure_client::Error> for Error {
    fn from(why: tenure_client::Error) -> Self {
        use tenure_client::ops::{OpsError, OpsErrorKind};
        match OpsError::from(why.clone()).kind {
            OpsErrorKind::Denied => ErrorKind::Denied.of(why),
            OpsErrorKind::Invalid | OpsErrorKind::NotFound => ErrorKind::Invalid.of(why),
            OpsErrorKind::Rejected
            | OpsErrorKind::Refused
            | OpsErrorKind::Blocked
            | OpsErrorKind::Unreachable
            | OpsErrorKind::Deadline
            | OpsErrorKind::OutcomeUnknown
            | OpsErrorKind::Local => ErrorKind::Unavailable.of(why),
        }
    }
}

/// Names the path in the error of an operation on it.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |why| io::Error::new(why.kind(), format!("{}: {why}", path.display())).into()
}
