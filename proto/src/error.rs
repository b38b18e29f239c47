//! The errors of conversion.

use std::fmt;

/// An invalid message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field} {why}")]
pub struct ParseError {
    /// Path of the field, such as `add_node.labels` or `batch.commands[2].name`.
    pub field: String,
    /// What is wrong with the field. The text follows the field's name.
    pub why: String,
}

impl ParseError {
    /// Says what is wrong with a field. The text follows the field's name.
    #[must_use]
    pub fn new(field: impl Into<String>, why: impl fmt::Display) -> Self {
        Self {
            field: field.into(),
            why: why.to_string(),
        }
    }

    /// Puts `outer` in front of the field's path.
    #[must_use]
    pub fn within(self, outer: impl fmt::Display) -> Self {
        let field = if self.field.is_empty() {
            outer.to_string()
        } else {
            format!("{outer}.{}", self.field)
        };
        Self { field, ..self }
    }
}

/// A value of the core that has no message in the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} is internal to the servers: the API has no message for it")]
pub struct NotOnWire(pub &'static str);
