//! The agent's state as it is written to disk.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_core::agent::{Kept, KeptRules, KeptService};
use tenure_core::{ControlLoss, Endpoint, Epoch, Member, Millis, Moment, NodeId, ServiceName};

/// The most electors that a record holds, for all services together. An elector is a member that could be
/// promoted, and so has to pledge. If the electors of a service do not fit, a restarted agent does not ask
/// them.
pub(super) const ELECTORS_MAX: usize = 128;

/// A record in format version 2. Never change the fields.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Stored {
    /// Grows by one with each record.
    pub(super) sequence: u64,
    /// The boot of the machine that the moments belong to.
    pub(super) boot: String,
    pub(super) node: NodeId,
    pub(super) services: BTreeMap<ServiceName, StoredService>,
    electors: BTreeMap<ServiceName, BTreeMap<NodeId, Endpoint>>,
    rules: Option<StoredRules>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct StoredRules {
    lease: Millis,
    heartbeat: Millis,
    drift_permille: u32,
    control_loss: ControlLoss,
}

impl From<KeptRules> for StoredRules {
    fn from(kept: KeptRules) -> Self {
        Self {
            lease: kept.lease,
            heartbeat: kept.heartbeat,
            drift_permille: kept.drift_permille,
            control_loss: kept.control_loss,
        }
    }
}

impl From<StoredRules> for KeptRules {
    fn from(stored: StoredRules) -> Self {
        Self {
            lease: stored.lease,
            heartbeat: stored.heartbeat,
            drift_permille: stored.drift_permille,
            control_loss: stored.control_loss,
        }
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct StoredService {
    epoch: Epoch,
    holds: Option<Epoch>,
    held: Option<Epoch>,
    run: u64,
    whole: bool,
    leased_until: Moment,
    pledged_until: Moment,
    surveyed: Epoch,
    /// Missing if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    terms: Option<(u32, bool)>,
    /// Missing if no leader has named one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    holder: Option<Member>,
}

impl From<KeptService> for StoredService {
    fn from(kept: KeptService) -> Self {
        Self {
            epoch: kept.epoch,
            holds: kept.holds,
            held: kept.held,
            run: kept.run,
            whole: kept.whole,
            leased_until: kept.leased_until,
            pledged_until: kept.pledged_until,
            surveyed: kept.surveyed,
            terms: kept.terms,
            holder: kept.holder,
        }
    }
}

impl From<StoredService> for KeptService {
    fn from(stored: StoredService) -> Self {
        Self {
            epoch: stored.epoch,
            holds: stored.holds,
            held: stored.held,
            run: stored.run,
            whole: stored.whole,
            leased_until: stored.leased_until,
            pledged_until: stored.pledged_until,
            surveyed: stored.surveyed,
            terms: stored.terms,
            holder: stored.holder,
        }
    }
}

impl Stored {
    pub(super) fn of(kept: &Kept, sequence: u64, boot: &str, node: NodeId) -> Self {
        let services = kept.services.iter();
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
            services: services
                .map(|(name, service)| (name.clone(), (*service).into()))
                .collect(),
            electors: electors
                .map(|(name, whom)| (name.clone(), whom.clone()))
                .collect(),
            rules: kept.rules.map(Into::into),
        }
    }

    pub(super) fn into_kept(self) -> Kept {
        let services = self.services.into_iter();
        Kept {
            services: services
                .map(|(name, service)| (name, service.into()))
                .collect(),
            electors: self.electors,
            rules: self.rules.map(Into::into),
        }
    }
}
