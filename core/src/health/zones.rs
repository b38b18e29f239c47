//! What the loss of a zone would do to the quorum of Tenure's servers.
//!
//! A server has no zone of its own. It is in that of [its machine's node](State::node_of_server).

use crate::state::State;
use crate::values::count;
use crate::values::{ServerId, Zone};
use serde::Serialize;

/// The voters after the loss of a zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QuorumForecast {
    /// How many voters are known to be in other zones.
    pub left: u32,
    /// How many voters a quorum needs.
    pub need: u32,
    /// The voters whose zone is unknown. They may be lost too.
    pub unplaced: Vec<ServerId>,
}

impl QuorumForecast {
    /// `voters` are all voters, and `silent` those of them that are down already.
    #[must_use]
    pub fn without(state: &State, zone: &Zone, voters: &[ServerId], silent: &[ServerId]) -> Self {
        let zone_of = |server: &ServerId| state.node_of_server(*server)?.zone.as_ref();
        let running = || voters.iter().filter(|server| !silent.contains(server));
        let is_elsewhere = |server: &&ServerId| zone_of(server).is_some_and(|own| own != zone);
        Self {
            left: count(running().filter(is_elsewhere)),
            need: (count(voters.iter()) / 2).saturating_add(1),
            unplaced: running()
                .filter(|server| zone_of(server).is_none())
                .copied()
                .collect(),
        }
    }

    /// Whether the quorum is known to last.
    #[must_use]
    pub fn lasts(&self) -> bool {
        self.left >= self.need
    }

    /// Whether the quorum is known to end.
    #[must_use]
    pub fn ends(&self) -> bool {
        self.left.saturating_add(count(self.unplaced.iter())) < self.need
    }
}

/// The zones whose loss is known to end the quorum. A cluster in a single zone does not try to
/// survive its loss, and one with fewer than three voters has a finding already.
#[must_use]
pub fn fatal_for_quorum(state: &State, voters: &[ServerId]) -> Vec<Zone> {
    let zones = state.zones();
    let has_no_zone = |server: &ServerId| {
        state
            .node_of_server(*server)
            .is_none_or(|node| node.zone.is_none())
    };
    let is_in_one_zone = zones.len() < 2 && !voters.iter().any(has_no_zone);
    if is_in_one_zone || voters.len() < 3 {
        return Vec::new();
    }
    let fatal = zones
        .into_keys()
        .filter(|zone| QuorumForecast::without(state, zone, voters, &[]).ends());
    fatal.cloned().collect()
}
