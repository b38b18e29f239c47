//! The mode of a service: whether its writes wait for replicas, and what a failover may lose.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// How a service replicates its writes. The three modes mean what they mean in Patroni.
///
/// As text, a mode is its name and an optional number, such as `strict`, `synchronous:2` or
/// `asynchronous:4096`. The number of replicas is a wish:
/// [`Assignment::acks`](crate::records::Assignment) says how many are in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(with = "String"))]
#[serde(try_from = "String", into = "String")]
#[rustfmt::skip]
pub enum Mode {
    /// Writes wait for replicas, and stop without them.
    #[n(0)] Strict {
        /// For how many replicas a write waits.
        #[n(0)] acks: u32,
    },
    /// Writes wait for replicas while there are any. The log records when the primary goes on with
    /// fewer, and there is no automatic failover while it is alone and away.
    #[n(1)] Synchronous {
        /// For how many replicas a write waits, if there are that many.
        #[n(0)] acks: u32,
    },
    /// Writes never wait, so a failover can lose the latest ones.
    #[n(2)] Asynchronous {
        /// How much of the old primary's position a successor may lack, in bytes or transactions.
        /// None means any amount.
        #[n(0)] max_loss: Option<u64>,
    },
}

/// What a change of primary may lose if it has neither a proof nor a best survivor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// It may lose nothing.
    None,
    /// The successor may lack this much of the old primary's position, in bytes or transactions.
    AtMost(u64),
    /// It may lose any amount, even an unknown one.
    Any,
}

impl Permission {
    /// Whether a new primary may lack this much. None means that the loss is unknown.
    #[must_use]
    pub fn allows(self, lacks: Option<u64>) -> bool {
        match self {
            Self::None => false,
            Self::AtMost(most) => lacks.is_some_and(|lacks| lacks <= most),
            Self::Any => true,
        }
    }
}

impl Mode {
    /// `strict`: writes wait for one replica, and stop without it.
    pub const STRICT: Self = Self::Strict { acks: 1 };
    /// `synchronous`: writes wait for one replica while there is one.
    pub const SYNCHRONOUS: Self = Self::Synchronous { acks: 1 };
    /// `asynchronous`: writes never wait, and a failover may lose any amount.
    pub const ASYNCHRONOUS: Self = Self::Asynchronous { max_loss: None };

    /// For how many replicas writes should wait.
    #[must_use]
    pub fn acks(self) -> u32 {
        match self {
            Self::Strict { acks } | Self::Synchronous { acks } => acks,
            Self::Asynchronous { .. } => 0,
        }
    }

    /// The loss that the mode permits without an operator.
    #[must_use]
    pub fn permission(self) -> Permission {
        match self {
            Self::Strict { .. } | Self::Synchronous { .. } => Permission::None,
            Self::Asynchronous { max_loss } => max_loss.map_or(Permission::Any, Permission::AtMost),
        }
    }

    /// Whether the primary goes on with fewer acknowledgements when it lacks replicas.
    #[must_use]
    pub fn goes_on_alone(self) -> bool {
        match self {
            Self::Strict { .. } => false,
            Self::Synchronous { .. } | Self::Asynchronous { .. } => true,
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let beyond_one = |acks: u32| (acks != 1).then_some(u64::from(acks));
        let (name, number) = match *self {
            Self::Strict { acks } => ("strict", beyond_one(acks)),
            Self::Synchronous { acks } => ("synchronous", beyond_one(acks)),
            Self::Asynchronous { max_loss } => ("asynchronous", max_loss),
        };
        match number {
            Some(number) => f.pad(&format!("{name}:{number}")),
            None => f.pad(name),
        }
    }
}

/// A text that names no [`Mode`]. It contains the first 64 characters of that text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModeError(pub String);

impl std::error::Error for ModeError {}

impl FromStr for Mode {
    type Err = ModeError;

    fn from_str(text: &str) -> Result<Self, ModeError> {
        let unknown = || ModeError(text.chars().take(64).collect());
        let (name, number) = match text.split_once(':') {
            Some((name, number)) => (name, Some(number.parse::<u64>().map_err(|_| unknown())?)),
            None => (text, None),
        };
        let acks = || u32::try_from(number.unwrap_or(1)).map_err(|_| unknown());
        match name {
            "strict" => Ok(Self::Strict { acks: acks()? }),
            "synchronous" => Ok(Self::Synchronous { acks: acks()? }),
            "asynchronous" => Ok(Self::Asynchronous { max_loss: number }),
            _ => Err(unknown()),
        }
    }
}

impl TryFrom<String> for Mode {
    type Error = ModeError;

    fn try_from(text: String) -> Result<Self, ModeError> {
        text.parse()
    }
}

impl From<Mode> for String {
    fn from(mode: Mode) -> Self {
        mode.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mode_is_its_name_and_an_optional_number() {
        for (text, mode) in [
            ("strict", Mode::STRICT),
            ("strict:2", Mode::Strict { acks: 2 }),
            ("synchronous", Mode::SYNCHRONOUS),
            ("asynchronous", Mode::ASYNCHRONOUS),
            ("asynchronous:0", Mode::Asynchronous { max_loss: Some(0) }),
        ] {
            assert_eq!(text.parse(), Ok(mode));
            assert_eq!(mode.to_string(), text);
        }
        for text in ["", "never", "strict:", "strict:-1", "strict:4294967296"] {
            assert_eq!(text.parse::<Mode>(), Err(ModeError(text.to_owned())));
        }
    }
}
