//! The metrics of a fault.

use std::collections::BTreeMap;

/// At most one figure for each metric.
pub type Figures = BTreeMap<Metric, f64>;

/// A measured quantity; [`Metric::name`] describes each. A write waits for a replica, unless it is
/// called plain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Metric {
    // Times.
    RoundTrip,
    Write,
    Notice,
    Served,
    Pause,
    Detected,
    Fenced,
    Surveyed,
    Committed,
    Confirmed,
    Whole,
    GapBefore,
    GapAfter,
    // Counts.
    Unknown,
    Refused,
    Changes,
    StalePlain,
    StalePlainLost,
    Stale,
    Acknowledged,
    Lost,
    Unfinished,
}

impl Metric {
    /// The label in tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::RoundTrip => "round trip to the primary",
            Self::Write => "one acknowledged write, before",
            Self::Notice => "signal to the client's notice",
            Self::Served => "signal to the first acknowledged write",
            Self::Pause => "longest pause of acknowledged writes",
            Self::Detected => "receipt: last sign of life to detection",
            Self::Fenced => "receipt: last sign of life to fence",
            Self::Surveyed => "receipt: last sign of life to survey",
            Self::Committed => "receipt: last sign of life to commit",
            Self::Confirmed => "receipt: last sign of life to confirmation",
            Self::Whole => "signal to all three in sync again",
            Self::GapBefore => "longest gap between writes, before",
            Self::GapAfter => "longest gap between writes, after",
            Self::Unknown => "writes of unknown outcome",
            Self::Refused => "writes refused and retried",
            Self::Changes => "changes of primary",
            Self::StalePlain => "plain writes acknowledged by the old primary",
            Self::StalePlainLost => "acknowledged plain writes lost",
            Self::Stale => "writes acknowledged by the old primary",
            Self::Acknowledged => "acknowledged writes",
            Self::Lost => "acknowledged writes lost",
            Self::Unfinished => "unfinished rounds",
        }
    }

    pub fn unit(self) -> &'static str {
        if self < Self::Unknown { "ms" } else { "count" }
    }
}
