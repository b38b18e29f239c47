//! Keeps the result of comparing an instance's data with its new primary's, until the core has it.
//!
//! A request to follow can time out or be interrupted after it has attached the instance. Its retry
//! then finds a replica with nothing to compare. Without the first result, the receipt would never
//! say how the old primary returned.

use tenure_core::failover::store::Proof;
use tenure_core::records::Rejoin;
use tenure_core::values::Note;

use super::permit::RejoinPermit;

/// The comparison that the core does not have yet. It belongs in the driver's journal.
#[derive(Debug, Default, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PendingRejoin(Option<(Rejoin, String)>);

impl PendingRejoin {
    /// Keeps a comparison that found extra writes, and the first comparison of a former primary. A
    /// later one never replaces the evidence of a loss with less.
    pub fn note(&mut self, permit: &RejoinPermit) {
        let Some(result) = &permit.result else {
            return;
        };
        let noted = self.0.as_ref().map(|(rejoin, _)| *rejoin);
        let is_news = match result.rejoin {
            Rejoin::Ahead | Rejoin::Diverged => true,
            Rejoin::NotCompared => !noted.is_some_and(Rejoin::shows_lost_writes),
            Rejoin::Identical | Rejoin::Behind => permit.was_primary && noted.is_none(),
        };
        if is_news {
            self.0 = Some((result.rejoin, result.remark.clone()));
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
    use super::super::permit::Comparison;
    use super::*;

    fn reported(comparisons: &[(Rejoin, bool)]) -> Option<Rejoin> {
        let mut pending = PendingRejoin::default();
        for (rejoin, was_primary) in comparisons {
            pending.note(&RejoinPermit {
                result: Some(Comparison::new(*rejoin, "")),
                was_primary: *was_primary,
            });
        }
        let first = pending.proof().rejoin;
        first.map(|(rejoin, _)| rejoin)
    }

    #[test]
    #[rustfmt::skip]
    fn a_retry_hides_neither_a_former_primary_nor_its_extra_writes() {
        use Rejoin::{Behind, Diverged, Identical, NotCompared};
        assert_eq!(reported(&[(Behind, false)]), None);
        assert_eq!(reported(&[(Diverged, false)]), Some(Diverged));
        assert_eq!(reported(&[(Behind, true), (Identical, false)]), Some(Behind));
        assert_eq!(reported(&[(Diverged, true), (Identical, true)]), Some(Diverged));
        assert_eq!(reported(&[(Behind, true), (Diverged, false)]), Some(Diverged));
        assert_eq!(reported(&[(Behind, true), (NotCompared, true)]), Some(NotCompared));
        assert_eq!(reported(&[(Diverged, true), (NotCompared, true)]), Some(Diverged));
    }
}
