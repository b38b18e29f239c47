//! What every kind of reason needs to be sent to a client, which may be older than the server.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;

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
