//! Limits how many bytes each identity may add to the log. Without a limit, the key of one node
//! could keep all servers busy with checkpoints. Each identity has a token bucket.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::access::Principal;
use tokio::time::Instant;

/// The bytes that an identity may write each second. That is some 20,000 usual commands.
pub(crate) const BYTES_PER_S: u64 = 4 << 20;
/// An identity that has rested may write the bytes of this time at once.
const BURST: Duration = Duration::from_secs(2);

/// For each identity, the moment at which its bucket is full again. The state bounds the number of
/// identities.
#[derive(Default)]
pub(crate) struct Budgets(Mutex<BTreeMap<Principal, Instant>>);

impl Budgets {
    /// Takes bytes from an identity's budget. Returns false, and takes nothing, if too few are
    /// left.
    pub(crate) fn take(&self, who: &Principal, bytes: usize) -> bool {
        let (now, mut all) = (Instant::now(), self.0.lock());
        let cost = Duration::from_nanos((bytes as u64).saturating_mul(1_000_000_000) / BYTES_PER_S);
        let full_at = all.entry(who.clone()).or_insert(now);
        let next = now.max(*full_at) + cost;
        let fits = next <= now + BURST;
        if fits {
            *full_at = next;
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::values::NodeId;

    #[tokio::test(start_paused = true)]
    async fn one_identity_uses_up_only_its_own_budget_and_gets_it_back() {
        let (budgets, [greedy, other]) = (
            Budgets::default(),
            [1, 2].map(|id| Principal::Node(NodeId(id))),
        );
        let taken = |who| (0..100).filter(|_| budgets.take(who, 1 << 20)).count();
        assert_eq!((taken(&greedy), taken(&other)), (8, 8));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(taken(&greedy), 4);
    }
}
