//! The agent's state as it is written to disk.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_core::agent::{Kept, KeptRules, KeptService};
use tenure_core::{Endpoint, NodeId, ServiceName};

/// The most electors that a record holds, for all services together. An elector is a member that could be
/// promoted, and so has to pledge. If the electors of a service do not fit, a restarted agent does not ask
/// them.
pub(super) const ELECTORS_MAX: usize = 128;

/// One record. A change of its fields, or of the core's types in it, needs a new format version.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    /// Grows by one with each record.
    pub(super) sequence: u64,
    /// The boot of the machine that the moments belong to.
    pub(super) boot: String,
    pub(super) node: NodeId,
    pub(super) services: BTreeMap<ServiceName, KeptService>,
    electors: BTreeMap<ServiceName, BTreeMap<NodeId, Endpoint>>,
    rules: Option<KeptRules>,
}

impl Record {
    pub(super) fn of(kept: &Kept, sequence: u64, boot: &str, node: NodeId) -> Self {
        let mut room = ELECTORS_MAX;
        let electors = kept.electors.iter();
        let electors = electors.filter(|(_, whom)| match room.checked_sub(whom.len()) {
            Some(left) => {
                room = left;
                true
            }
            None => false,
        });
        Self {
            sequence,
            boot: boot.to_owned(),
            node,
            services: kept.services.clone(),
            electors: electors
                .map(|(name, whom)| (name.clone(), whom.clone()))
                .collect(),
            rules: kept.rules,
        }
    }

    pub(super) fn into_kept(self) -> Kept {
        Kept {
            services: self.services,
            electors: self.electors,
            rules: self.rules,
        }
    }
}
