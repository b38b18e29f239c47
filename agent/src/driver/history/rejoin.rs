//! Keeps the result of comparing an instance's data with its new primary's, until the core has it.
//!
//! A request to follow can time out or be interrupted after it has attached the instance. Its retry
//! then finds a replica with nothing to compare. Without the first result, the receipt would never
//! say how the old primary returned.

use tenure_core::store::Proof;
use tenure_core::{Note, Rejoin};

/// How the histories compare, and a sentence about the writes that only this instance had.
pub type RejoinResult = (Rejoin, String);

/// The comparison that the core does not have yet.
#[derive(Debug, Default, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PendingRejoin(Option<RejoinResult>);

impl PendingRejoin {
    /// Keeps a comparison that found extra writes, and the first comparison of a former primary.
    pub fn note(&mut self, compared: RejoinResult, was_primary: bool) {
        let has_extra = matches!(
            compared.0,
            Rejoin::Ahead | Rejoin::Diverged | Rejoin::NotCompared
        );
        if has_extra || (was_primary && self.0.is_none()) {
            self.0 = Some(compared);
        }
    }

    /// The proof that the instance follows its primary, with the comparison.
    pub fn proof(&self) -> Proof {
        let kept = self.0.clone();
        Proof::following(kept.map(|(rejoin, tail)| (rejoin, Note::truncated(&tail))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(comparisons: &[(Rejoin, bool)]) -> Option<Rejoin> {
        let mut pending = PendingRejoin::default();
        for (rejoin, was_primary) in comparisons {
            pending.note((*rejoin, String::new()), *was_primary);
        }
        let first = pending.proof().rejoin;
        first.map(|(rejoin, _)| rejoin)
    }

    #[test]
    fn a_retry_hides_neither_a_former_primary_nor_its_extra_writes() {
        use Rejoin::{Behind, Diverged, Identical};
        assert_eq!(reported(&[(Behind, false)]), None);
        assert_eq!(reported(&[(Diverged, false)]), Some(Diverged));
        assert_eq!(
            reported(&[(Behind, true), (Identical, false)]),
            Some(Behind)
        );
        assert_eq!(
            reported(&[(Diverged, true), (Identical, true)]),
            Some(Diverged)
        );
        assert_eq!(
            reported(&[(Behind, true), (Diverged, false)]),
            Some(Diverged)
        );
    }
}
