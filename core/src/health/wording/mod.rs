//! Turns reasons into sentences, with one file for each kind of reason.
//!
//! A reason is an enum with values, such as [`Problem`](crate::health::Problem). Code that decides
//! builds reasons and never sentences. So programs and tests compare values, and a new wording
//! changes no replicated state.
//!
//! The protocol and the output of `--json` carry the variant's name as `code`, its values and the
//! sentence, so a client can show the server's sentence for a variant that it does not know. The
//! only free text in the state is a *note*, which is an operator's reason for a command or an
//! agent's remark on an instance. The core writes no notes of its own, and bases no decision on
//! one.
//!
//! A kind of reason needs three things to be sent as the gRPC message `Reason`:
//!
//! 1. `#[serde(tag = "code", content = "values", rename_all =
//!    "snake_case")]`. The names of its variants and fields are thereby part of the protocol.
//! 2. A variant that holds [`Unknown`], and `From<Unknown>`.
//! 3. `Display`, in a file of this module.
//!
//! `core/tests/reasons` has an example of every reason.
//!
//! The messages are for somebody who was just woken. They say what is so, then why, and then what
//! to do. They use names instead of ids, and [`grammar`] for numbers.
//!
//! [`Unknown`]: crate::values::Unknown
//! [`grammar`]: crate::values::grammar

mod access;
mod blocker;
mod copies;
mod explanation;
mod finding;
mod hearing;
mod history;
mod plan;
mod policy;
mod receipt;
mod reject;

mod stopping;
mod subject;
mod summary;

/// An agent's remark in parentheses, if it made one.
fn aside(note: &crate::values::Note) -> String {
    match note.as_str() {
        "" => String::new(),
        note => format!(" ({note})"),
    }
}

/// An agent's remark as a sentence of its own, after a space. Empty if it made none.
fn quoted(note: &crate::values::Note) -> String {
    match note.as_str().trim_end_matches('.') {
        "" => String::new(),
        note => format!(" The agent reports: {note}."),
    }
}

/// A node's lifecycle, to follow "is".
fn stage(lifecycle: crate::records::Lifecycle) -> String {
    if lifecycle == crate::records::Lifecycle::Maintenance {
        "in maintenance".to_owned()
    } else {
        lifecycle.to_string()
    }
}
