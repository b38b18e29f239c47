//! The cells of a service's row in `tenure status`.

use crate::health::summary::{Redundancy, RedundancyUnit, ServingState};
use std::fmt::{self, Display, Formatter};

impl Display for ServingState {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ok => "ok",
            Self::Moving => "moving",
            Self::NotStarted => "not started",
            Self::Failing => "failing",
            Self::Unreachable => "unreachable",
            Self::Unknown => "unknown",
        })
    }
}

impl Display for Redundancy {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Some(have) = self.have else {
            return f.write_str("unknown");
        };
        let want = self.want.max(have);
        let (one, many) = match self.unit {
            RedundancyUnit::Replicas => ("replica", "replicas"),
            RedundancyUnit::Standbys => ("standby", "standbys"),
            RedundancyUnit::Peers => ("peer", "peers"),
            RedundancyUnit::Copies => ("copy", "copies"),
        };
        match want {
            0 => write!(f, "no {many}"),
            1 => write!(f, "{have} of 1 {one}"),
            _ => write!(f, "{have} of {want} {many}"),
        }
    }
}
