//! What the log knows of the copies that are no members: how much each of them can have at most.
//!
//! A copy that has left the members may still have acknowledged writes that the members lose in a
//! restart. So nobody goes on from a survivor while such a copy is away, unless the survivor covers
//! its bound. A copy without a bound may have anything.

use crate::records::TestWrite;
use crate::values::{HistoryId, NodeId, Position};
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use std::collections::BTreeMap;

/// A point in the primary's data beyond which a copy has received nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[rustfmt::skip]
pub struct DataBound {
    /// The primary's position. It is unknown until the primary has given one, and empty if an
    /// operator or the asynchronous mode has given the copy up.
    #[n(0)] pub position: Position,
    /// A test write that the primary had read at that position or after it.
    #[n(1)] pub test_write: Option<TestWrite>,
    /// Whether the copy is on a machine that was replaced. The node's answer then says nothing
    /// about it.
    #[n(2)] pub is_on_former_machine: bool,
}

impl DataBound {
    /// The bound of a copy for which nobody waits.
    pub(crate) fn given_up() -> Self {
        Self {
            position: Position::Empty,
            ..Self::default()
        }
    }

    /// Whether data with this position and this test write have all that the copy can have.
    ///
    /// A restart may leave a position without its ancestry. But a later test write or a later epoch
    /// comes from a primary that had everything up to the bound, or whose receipt gave it up.
    #[must_use]
    pub fn is_covered_by(&self, position: &Position, test_write: Option<TestWrite>) -> bool {
        let epoch = |position: &Position| position.history().and_then(HistoryId::epoch);
        let epochs = epoch(position).zip(epoch(&self.position));
        let test_writes = test_write.zip(self.test_write);
        // A replica may name a history before it has reached the point at which that began.
        let mut ancestry = position.ancestry().iter();
        let has_reached_epoch = ancestry.all(|ancestor| position.offset() >= Some(ancestor.until));
        position.covers(&self.position)
            || (has_reached_epoch && epochs.is_some_and(|(own, bound)| own > bound))
            || test_writes.is_some_and(|(own, bound)| own > bound)
    }
}

/// The bounds of a service's copies, by their nodes. Empty below feature level 2.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DataBounds(pub BTreeMap<NodeId, DataBound>);

impl DataBounds {
    /// Whether a copy has a bound that a survivor could cover.
    pub(crate) fn is_known(&self, node: NodeId) -> bool {
        let bound = self.0.get(&node);
        bound.is_some_and(|bound| bound.position != Position::Unknown)
    }
}

/// Empty bounds are left out like a `None`, because level 1 refuses a field that it does not know.
impl<C> Encode<C> for DataBounds {
    fn encode<W: encode::Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        self.0.encode(encoder, context)
    }

    fn is_nil(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'b, C> Decode<'b, C> for DataBounds {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Self, decode::Error> {
        decoder.decode_with(context).map(Self)
    }

    fn nil() -> Option<Self> {
        Some(Self::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::position::tests::position;
    use crate::values::{Ancestor, Epoch};

    #[test]
    fn a_bound_is_covered_by_its_position_or_by_anything_written_later() {
        let write = |epoch, number| {
            let epoch = Epoch(epoch);
            Some(TestWrite { epoch, number })
        };
        let bound = DataBound {
            position: position("a:50"),
            test_write: write(2, 7),
            is_on_former_machine: false,
        };
        for (own, test_write, is_covered) in [
            ("a:50", None, true),
            ("b:90 a:60", None, true),
            ("a:49", write(2, 6), false),
            // Any number of writes may follow one test write.
            ("b:0", write(2, 7), false),
            ("b:0", write(2, 8), true),
            ("b:0", write(3, 1), true),
            ("b:99", None, false),
            ("empty", None, false),
            ("unknown", None, false),
        ] {
            let found = bound.is_covered_by(&position(own), test_write);
            assert_eq!(found, is_covered, "{own} with {test_write:?}");
        }
        assert!(!DataBound::default().is_covered_by(&position("a:99"), write(9, 9)));
        assert!(DataBound::given_up().is_covered_by(&Position::Empty, None));
    }

    #[test]
    fn a_later_epoch_covers_a_bound_that_its_ancestry_no_longer_names() {
        let in_epoch = |epoch| Position::at(HistoryId::of_epoch(Epoch(epoch)), 10);
        let bound = DataBound {
            position: in_epoch(3),
            ..DataBound::default()
        };
        assert!(bound.is_covered_by(&in_epoch(9), None));
        assert!(!bound.is_covered_by(&in_epoch(2), None));
        // The fork lies before the bound, because the primary had writes that no replica got.
        for (offset, is_covered) in [(7, false), (8, true)] {
            let [history, own] = [3, 4].map(|epoch| HistoryId::of_epoch(Epoch(epoch)));
            let position = Position::descended(own, offset, [Ancestor { history, until: 8 }]);
            assert_eq!(bound.is_covered_by(&position, None), is_covered);
        }
    }
}
