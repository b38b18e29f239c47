//! What a step needs. Each precondition carries the facts by which it is judged, so that the report
//! can say what is missing. A fact that is unknown never satisfies a precondition.

use crate::values::Endpoint;

/// Something that must be true for a step to succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Precondition {
    /// The step writes files.
    FreeSpace {
        /// Where it writes them.
        directory: String,
        /// How many bytes it is expected to write.
        needed: u64,
        /// How many bytes are free there.
        free: Option<u64>,
    },
    /// The step makes an instance save its data to its own disk.
    WorkingSave {
        /// The instance that has to save.
        instance: Endpoint,
        /// Whether its latest save succeeded.
        works: Option<bool>,
    },
    /// The step sends an instance something that an older version does not understand.
    Version {
        /// The instance that has to understand it.
        instance: Endpoint,
        /// The oldest version that does.
        at_least: StoreVersion,
        /// The version that the instance runs.
        found: Option<StoreVersion>,
    },
}

impl Precondition {
    /// Whether the facts satisfy the precondition.
    #[must_use]
    pub fn is_met(&self) -> bool {
        match self {
            Self::FreeSpace { needed, free, .. } => free.is_some_and(|free| free >= *needed),
            Self::WorkingSave { works, .. } => *works == Some(true),
            Self::Version {
                at_least, found, ..
            } => found.is_some_and(|found| found >= *at_least),
        }
    }
}

/// The release series of a store, such as 8.4. A later series is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoreVersion {
    /// The first number.
    pub major: u32,
    /// The second number.
    pub minor: u32,
}

impl StoreVersion {
    /// Reads the beginning of a version such as `8.4.3-log`. None if it does not begin with two
    /// numbers.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(['.', '-']).map(str::parse);
        Some(Self {
            major: numbers.next()?.ok()?,
            minor: numbers.next()?.ok()?,
        })
    }
}
