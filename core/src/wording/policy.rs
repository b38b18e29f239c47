//! The error messages for invalid settings.

use crate::PolicyError;
use std::fmt;

impl fmt::Display for PolicyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OutOfRange {
                setting,
                value,
                least,
                most,
            } => write!(f, "{setting} ({value}) must be from {least} to {most}"),
            Self::Exceeds {
                setting,
                value,
                other,
                most,
            } => write!(f, "{setting} ({value}) must be at most {other} ({most})"),
            Self::NeedsData { setting } => {
                write!(f, "a stateless service has no data: leave {setting} out")
            }
            Self::ShortLease {
                setting,
                value,
                least,
            } => write!(
                f,
                "{setting} ({value}) must be at least three heartbeats ({least})"
            ),
            Self::ShortGrace {
                setting,
                value,
                least,
            } => write!(
                f,
                "{setting} ({value}) must be at least the fast lease ({least})"
            ),
        }
    }
}
