//! What the log says of the data at one address, who can vouch for them, and what a proxy has found
//! out.

use serde::{Deserialize, Serialize};
use tenure_core::failover::vouching::Trust;
use tenure_core::values::{DataId, Endpoint, Epoch, Millis, NodeId};

/// The data that a route means.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The instance itself.
    pub(super) own: Witness,
    /// For the primary: the replicas that are in sync.
    pub(super) replicas: Vec<Witness>,
    /// The latest epoch in which the instance's agent has reported a role to the log.
    pub(super) reported_in: Option<Epoch>,
    /// While the log says that the instance serves in its role: within this time the leader would
    /// take that back, if the agent were gone.
    #[serde(skip)]
    pub(super) revoked_within: Option<Millis>,
    pub(super) trust: Trust,
}

/// An instance, and the agent that can speak of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Witness {
    /// None for a replica that is no member.
    pub(super) data: Option<DataId>,
    /// None if the log has no address for it.
    pub(super) agent: Option<(NodeId, Endpoint)>,
}

impl Claim {
    /// Takes over what the proxy has found out under the earlier claim for the same address.
    ///
    /// Only an agent's word ends a doubt, and its report of a new epoch is one. Another assignment
    /// alone is none, because a restored log may name a machine that has been rebuilt.
    pub(super) fn succeed(&mut self, earlier: &Self) {
        let is_reported_anew = self.reported_in > earlier.reported_in;
        self.reported_in = self.reported_in.max(earlier.reported_in);
        self.trust = match earlier.trust {
            Trust::Served if self.own.data != earlier.own.data => Trust::Unasked,
            Trust::Away | Trust::Denied(_) if is_reported_anew => Trust::Unasked,
            Trust::Unasked | Trust::Served | Trust::Away | Trust::Denied(_) => earlier.trust,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(data: u64, epoch: Option<u64>, trust: Trust) -> Claim {
        Claim {
            own: Witness {
                data: Some(DataId(data)),
                agent: None,
            },
            reported_in: epoch.map(Epoch),
            trust,
            ..Claim::default()
        }
    }

    #[test]
    fn a_failover_keeps_a_voucher_and_only_a_later_report_ends_a_doubt() {
        for (before, data, epoch, after) in [
            (Trust::Served, 1, None, Trust::Served),
            (Trust::Served, 1, Some(6), Trust::Served),
            (Trust::Served, 2, Some(5), Trust::Unasked),
            (Trust::Away, 1, Some(5), Trust::Away),
            (Trust::Away, 2, Some(4), Trust::Away),
            (Trust::Away, 1, None, Trust::Away),
            (Trust::Away, 1, Some(6), Trust::Unasked),
        ] {
            let mut next = claim(data, epoch, Trust::Unasked);
            next.succeed(&claim(1, Some(5), before));
            assert_eq!(next.trust, after, "{before:?} {data} {epoch:?}");
            assert!(next.reported_in >= Some(Epoch(5)));
        }
    }
}
