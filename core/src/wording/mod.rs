//! Turns reasons into sentences, with one file for each kind of reason.
//!
//! A reason is an enum with values, such as [`Problem`](crate::Problem). Code that decides builds
//! reasons and never sentences. So programs and tests compare values, and a new wording changes no
//! replicated state.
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
//! to do. They use names instead of ids, and [`counted`], [`listed`] and [`size`] for numbers.

mod access;
mod blocker;
mod copies;
mod explanation;
mod finding;
mod grammar;
mod hearing;
mod history;
mod plan;
mod policy;
mod receipt;
mod reject;

mod stopping;
mod store;
mod subject;
mod summary;

pub use grammar::{agreeing, counted, join, listed, size};
pub use store::role_not_shown;
pub(crate) use store::{act_begun, checked_again};

use grammar::capitalized;
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;

/// The reason that is shown for the pause of a service that is leaving.
pub(crate) const LEAVING: &str =
    "the service is leaving Tenure; run `tenure service leave` to finish that";

/// A reason of a newer server that this build cannot read. Only clients hold one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct Unknown {
    /// The code that the server sent.
    #[n(0)] pub code: Box<str>,
    /// The sentence that the server sent.
    #[n(1)] pub sentence: Box<str>,
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sentence)
    }
}

/// A reason as programs get it in JSON: `{"code": …, "values": …, "sentence": …}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Worded<T> {
    /// The code and the values.
    #[serde(flatten)]
    pub reason: T,
    /// The reason for people.
    pub sentence: String,
}

#[cfg(feature = "schema")]
impl<T> schemars::JsonSchema for Worded<T> {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Reason".into()
    }

    /// Newer servers know more reasons, so the schema lists no codes.
    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({
            "type": "object",
            "properties": { "code": { "type": "string" }, "values": {}, "sentence": { "type": "string" } },
            "required": ["code", "sentence"],
        })
    }
}

impl<T: fmt::Display> Worded<T> {
    /// Puts the sentence beside the reason.
    pub fn new(reason: T) -> Self {
        let sentence = reason.to_string();
        Self { reason, sentence }
    }
}

impl<T> fmt::Display for Worded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sentence)
    }
}

/// Serializes a field as [`Worded`]: `#[serde(serialize_with = "worded")]`.
///
/// # Errors
/// The errors of the serializer.
pub fn worded<T: Serialize + fmt::Display, S: Serializer>(
    reason: &T,
    to: S,
) -> Result<S::Ok, S::Error> {
    Worded::new(reason).serialize(to)
}

/// The end of a pause or a pin, as the last words of a sentence.
#[must_use]
pub fn until(end: Option<crate::Timestamp>) -> String {
    end.map_or_else(
        || "until further notice".to_owned(),
        |end| format!("until {end}"),
    )
}

/// An agent's remark in parentheses, if it made one.
fn aside(note: &crate::Note) -> String {
    match note.as_str() {
        "" => String::new(),
        note => format!(" ({note})"),
    }
}

/// An agent's remark as a sentence of its own, after a space. Empty if it made none.
fn quoted(note: &crate::Note) -> String {
    match note.as_str().trim_end_matches('.') {
        "" => String::new(),
        note => format!(" The agent reports: {note}."),
    }
}

/// A node's lifecycle, to follow "is".
fn stage(lifecycle: crate::Lifecycle) -> String {
    if lifecycle == crate::Lifecycle::Maintenance {
        "in maintenance".to_owned()
    } else {
        lifecycle.to_string()
    }
}
