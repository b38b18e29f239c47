//! What makes success mean that a replica has the write, where a store's own waiting is not enough.

use tenure_client::pledge::BarrierOffer;

use super::InspectionFinding;

/// The value of `may_differ` with which an operator accepts that a store lets the nodes in without
/// a password, and so every client of a proxy.
pub const PASSWORDLESS: &str = "passwordless_nodes";

/// What the agent may change to protect the commits of its instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProtectionStage {
    /// Whether the cluster can no longer go back to a release that would not undo such changes.
    /// Nothing may change before that.
    pub is_finalized: bool,
    /// Whether the service has started, and the agent has taken the instance over.
    pub is_managed: bool,
}

/// How far the commits of an instance are protected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protection {
    /// The commits that a failover could still lose.
    pub lacks: Vec<InspectionFinding>,
    /// What the proxies must do while the instance is primary.
    pub barrier: BarrierOffer,
}

impl Protection {
    /// The value of `may_differ` with which an operator accepts clients that nothing protects.
    pub const ACCEPTED: &str = "unprotected_clients";

    /// Nothing is missing, and the proxies need no barrier for it.
    pub const COMPLETE: Self = Self {
        lacks: Vec::new(),
        barrier: BarrierOffer::NotNeeded,
    };

    /// The protection of a primary before the finalize. `risk` says what can happen until then.
    #[must_use]
    pub fn postponed(risk: &str) -> Self {
        let what = format!(
            "{risk}, and a failover can lose it. That ends once you have upgraded all machines, and run `tenure \
             cluster finalize`"
        );
        Self {
            lacks: vec![InspectionFinding::warning(what)],
            ..Self::COMPLETE
        }
    }
}
