//! The agent's state as it is written to disk.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_core::failover::agent::{PersistentRules, PersistentService, PersistentState};
use tenure_core::records::MembershipRecord;
use tenure_core::recovery::HighWaterMark;
use tenure_core::values::{Endpoint, NodeId, ServiceName};

/// The most pledgers that a record holds, for all services together. A pledger is a member that
/// could be promoted, and so has to pledge. If the pledgers of a service do not fit, a restarted
/// agent does not ask them.
pub(super) const PLEDGERS_MAX: usize = 128;
/// A larger membership record is not saved. A roll call then needs an agent that has not been
/// restarted.
pub(super) const MEMBERSHIP_RECORD_MEMBERS_MAX: usize = 32;

/// One record. A change that an earlier agent cannot ignore needs a new format version.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    /// Grows by one with each record.
    pub(super) sequence: u64,
    /// The boot of the machine that the timestamps belong to.
    pub(super) boot: String,
    pub(super) node: NodeId,
    pub(super) services: BTreeMap<ServiceName, PersistentService>,
    pledgers: BTreeMap<ServiceName, BTreeMap<NodeId, Endpoint>>,
    rules: Option<PersistentRules>,
    #[serde(default)]
    membership_records: BTreeMap<ServiceName, MembershipRecord>,
    #[serde(default)]
    high_water_mark: HighWaterMark,
}

impl Record {
    pub(super) fn of(kept: &PersistentState, sequence: u64, boot: &str, node: NodeId) -> Self {
        let mut room = PLEDGERS_MAX;
        let pledgers = kept.pledgers.iter();
        let pledgers = pledgers.filter(|(_, whom)| match room.checked_sub(whom.len()) {
            Some(left) => {
                room = left;
                true
            }
            None => false,
        });
        let mut membership_records = kept.membership_records.clone();
        membership_records.retain(|_, record| {
            record.in_sync.len() + record.syncing.len() <= MEMBERSHIP_RECORD_MEMBERS_MAX
        });
        Self {
            sequence,
            boot: boot.to_owned(),
            node,
            services: kept.services.clone(),
            pledgers: pledgers
                .map(|(name, whom)| (name.clone(), whom.clone()))
                .collect(),
            rules: kept.rules,
            membership_records,
            high_water_mark: kept.high_water_mark,
        }
    }

    pub(super) fn into_state(self) -> PersistentState {
        PersistentState {
            services: self.services,
            pledgers: self.pledgers,
            rules: self.rules,
            membership_records: self.membership_records,
            high_water_mark: self.high_water_mark,
        }
    }
}
