//! History: what was changed, when and by whom, bounded.

use crate::{Note, Revision, Timestamp};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// One change that an operator would want to read about later. Reports of instances are not among them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub struct HistoryEntry {
    /// The change's revision.
    #[n(0)] pub revision: Revision,
    /// The proposer's wall clock, for people.
    #[n(1)] pub stamp: Timestamp,
    /// Who asked for it, as the caller said.
    #[n(2)] pub actor: Note,
    /// What was done, as a sentence.
    #[n(3)] pub what: Note,
}
