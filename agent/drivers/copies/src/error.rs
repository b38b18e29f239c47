//! Why a read or a write failed.

use hyper::StatusCode;
use std::{fmt, io, path::Path, sync::Arc};

/// A failure, with a sentence for people.
///
/// The sentence includes the words of the [source](std::error::Error::source), because only the
/// sentence and the kind travel from a storage node to its caller. Two errors are equal if those
/// two are.
#[derive(Debug, Clone)]
pub struct Error {
    /// What a program can do about it.
    pub kind: ErrorKind,
    message: String,
    source: Option<Arc<dyn std::error::Error + Send + Sync>>,
}

/// The kinds of failure. If storage nodes give several, the caller gets the first in this order.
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
    /// An error that no other error has caused.
    pub(crate) fn error(self, message: impl Into<String>) -> Error {
        Error {
            kind: self,
            message: message.into(),
            source: None,
        }
    }

    /// An error with this source, and with its words. [`Error::reword`] adds to them.
    pub(crate) fn caused_by(self, source: impl std::error::Error + Send + Sync + 'static) -> Error {
        self.error(source.to_string()).with_source(source)
    }

    pub(crate) fn status(self) -> StatusCode {
        let found = STATUSES.iter().find(|(kind, _)| *kind == self);
        found.map_or(StatusCode::SERVICE_UNAVAILABLE, |(_, status)| *status)
    }

    pub(crate) fn from_status(status: StatusCode) -> Self {
        let found = STATUSES.iter().find(|(_, known)| *known == status);
        found.map_or(Self::Unavailable, |(kind, _)| *kind)
    }
}

impl Error {
    pub(crate) fn with_source(
        mut self,
        source: impl std::error::Error + Send + Sync + 'static,
    ) -> Self {
        self.source = Some(Arc::new(source));
        self
    }

    /// Builds a new sentence around the present one. The kind and the source stay.
    pub(crate) fn reword(mut self, sentence: impl FnOnce(&str) -> String) -> Self {
        self.message = sentence(&self.message);
        self
    }

    pub(crate) fn with_kind(self, kind: ErrorKind) -> Self {
        Self { kind, ..self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        let source = self.source.as_deref()?;
        Some(source)
    }
}

impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.message == other.message
    }
}

impl Eq for Error {}

impl From<io::Error> for Error {
    fn from(source: io::Error) -> Self {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        if matches!(source.kind(), StorageFull | QuotaExceeded) {
            ErrorKind::Full
                .caused_by(source)
                .reword(|why| format!("{why}. Free some disk space, such as with `tenure copies trash --empty`, or add a storage node"))
        } else {
            ErrorKind::Unavailable.caused_by(source)
        }
    }
}

impl From<serde_json::Error> for Error {
    fn from(source: serde_json::Error) -> Self {
        ErrorKind::Invalid
            .caused_by(source)
            .reword(|why| format!("a message to or from a storage node cannot be read ({why}), so this request failed. Try again, and check with `tenure cluster versions` that all nodes run the same version"))
    }
}

impl From<tenure_client::Error> for Error {
    fn from(source: tenure_client::Error) -> Self {
        use tenure_client::ops::{OpsError, OpsErrorKind};
        let kind = match OpsError::from(source.clone()).kind {
            OpsErrorKind::Denied => ErrorKind::Denied,
            OpsErrorKind::Invalid | OpsErrorKind::NotFound => ErrorKind::Invalid,
            OpsErrorKind::Rejected
            | OpsErrorKind::Refused
            | OpsErrorKind::Blocked
            | OpsErrorKind::Unreachable
            | OpsErrorKind::Deadline
            | OpsErrorKind::OutcomeUnknown
            | OpsErrorKind::Local => ErrorKind::Unavailable,
        };
        kind.caused_by(source)
    }
}

/// Names the path in the error of an operation on it.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |source| {
        Error::from(source).reword(|why| format!("cannot access {}: {why}", path.display()))
    }
}

/// The error of reading a copy. Only a fault of the file itself is damage: a machine that is out of
/// memory or of file descriptors would otherwise quarantine every copy that it touches.
pub(crate) fn unreadable(path: &Path, source: io::Error) -> Error {
    let kind = if is_damage(&source) {
        ErrorKind::Damaged
    } else {
        ErrorKind::Unavailable
    };
    kind.caused_by(source)
        .reword(|why| format!("cannot read {}: {why}", path.display()))
}

/// Whether an error of a read shows that data are lost, rather than that the machine is in trouble.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{IsADirectory, NotADirectory, NotFound, UnexpectedEof};
    use rustix::io::Errno;
    matches!(
        error.kind(),
        NotFound | UnexpectedEof | IsADirectory | NotADirectory
    ) || matches!(
        Errno::from_io_error(error),
        Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN)
    )
}
