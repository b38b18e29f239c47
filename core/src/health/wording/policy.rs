//! The error messages for invalid settings.

use crate::records::{Discard, DiscardError, ModeError, PolicyError, Uncarried};
use crate::values::Period;
use std::fmt;

impl fmt::Display for ModeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "mode must be strict, synchronous or asynchronous, with an optional number as in strict:2, not {:?}",
            self.0
        )
    }
}

impl fmt::Display for DiscardError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = Discard::from_iter(Uncarried::ALL);
        write!(f, "discard takes some of {all}, not {:?}", self.0)
    }
}

impl fmt::Display for PolicyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OutOfRange {
                setting,
                value,
                least,
                most,
            } => write!(
                f,
                "{setting} must be between {least} and {most}, not {value}"
            ),
            Self::TimeOutOfRange {
                setting,
                value,
                least,
                most,
            } => write!(
                f,
                "{setting} must be between {} and {}, not {}",
                Period(*least),
                Period(*most),
                Period(*value)
            ),
            Self::Exceeds {
                setting,
                value,
                other,
                most,
            } => write!(
                f,
                "{setting} is {value}, but cannot be more than {other}, which is {most}"
            ),
            Self::OnlyEachTime { kind } => write!(
                f,
                "a policy cannot discard {0}, because that breaks restores. Give `--discard {0}` to one switchover",
                kind.name()
            ),
            Self::NeedsData { setting } => {
                write!(f, "a stateless service has no data, so leave {setting} out")
            }
            Self::ShortLease {
                setting,
                value,
                least,
            } => write!(
                f,
                "{setting} must last for three heartbeats, so it must be at least {}, not {}",
                Period(*least),
                Period(*value)
            ),
            Self::ShortGrace {
                setting,
                value,
                least,
            } => write!(
                f,
                "{setting} must be at least as long as fast_lease, which is {}, not {}",
                Period(*least),
                Period(*value)
            ),
        }
    }
}
