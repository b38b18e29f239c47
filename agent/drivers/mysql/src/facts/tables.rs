//! What GTIDs cannot show: whether a replica has the data that are older than its primary's logs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::row::{ResultSets, rows};
use super::status::Status;

/// How many tables a message names.
const NAMED_MAX: usize = 3;

/// The result of comparing a replica's tables with its primary's. A replica has a position only
/// once it has passed, so until then it is neither in sync nor part of a proof.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TableCheck {
    #[default]
    Pending,
    Passed,
    /// The text names the tables that the replica lacks.
    Lacks(String),
}

/// What a server has beside the schemas of the system and the agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Contents {
    pub(crate) schemas: BTreeSet<String>,
    pub(crate) has_tables: bool,
}

impl Contents {
    /// Reads the answers to `sql::contents`.
    pub(crate) fn read(answers: &ResultSets) -> Self {
        let schemas = rows(answers, 0).iter().map(|row| row.text("name"));
        let schemas = schemas.filter(|name| *name != super::lineage::SCHEMA);
        Self {
            schemas: schemas.map(str::to_owned).collect(),
            has_tables: !rows(answers, 1).is_empty() || !rows(answers, 2).is_empty(),
        }
    }
}

/// Whether an instance has data to which its primary's binary log can be applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Baseline {
    /// Its GTIDs say where its data are, or both servers are empty.
    #[default]
    Present,
    /// It is empty and the primary is not. No log shows what the primary had before it began.
    Missing,
    /// It has tables, but it has never logged or replicated anything.
    Unknown,
}

impl Baseline {
    /// `own` is what the instance with this `status` contains.
    pub(crate) fn of(status: &Status, own: &Contents, primary: &Contents) -> Self {
        if own.has_tables {
            let is_placed = !status.replication.applied().is_empty() || status.upstream().is_some();
            return if is_placed {
                Self::Present
            } else {
                Self::Unknown
            };
        }
        // A new server may come with an empty schema, such as `test`.
        if primary.has_tables || !primary.schemas.is_subset(&own.schemas) {
            Self::Missing
        } else {
            Self::Present
        }
    }
}

/// The first few names, and how many more there are. None without any.
pub(crate) fn list(mut names: impl Iterator<Item = String>) -> Option<String> {
    let first = Vec::from_iter(names.by_ref().take(NAMED_MAX)).join(", ");
    match names.count() {
        _ if first.is_empty() => None,
        0 => Some(first),
        more => Some(format!("{first} and {more} more")),
    }
}
