//! Decides whether an instance may become the first primary of a service without an operator who
//! accepts a loss. The other instances are going to copy it, so none may have data that it lacks.

use crate::failover::decision::Blocker;
use crate::records::Report;
use crate::values::{NodeName, Position};

/// What is known of an instance before the service starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holding {
    /// No agent has ever reported it.
    Unreported,
    /// Its agent is silent, or its store does not run. It may have anything.
    Unknown,
    /// It has no data.
    Empty,
    /// It has data.
    Data {
        /// Unknown in a store that has positions only under Tenure. Its agent compares later.
        position: Position,
        /// Whether it receives writes from some primary.
        follows: bool,
    },
}

impl Holding {
    /// What the report of a running instance says.
    #[must_use]
    pub fn of(report: &Report) -> Self {
        let (has_data, follows) = match report.facts.unmanaged {
            Some(unmanaged) => (unmanaged.has_data, unmanaged.follows),
            None => (report.position.offset() > Some(0), false),
        };
        let position = report.position.clone();
        match has_data {
            true => Self::Data { position, follows },
            false => Self::Empty,
        }
    }

    /// Whether these data are shown to have no history in common with those of `first`.
    #[must_use]
    pub fn is_foreign_to(&self, first: &Self) -> bool {
        match (self, first) {
            (Self::Data { position: own, .. }, Self::Data { position, .. }) => {
                own.is_unrelated_to(position)
            }
            (Self::Data { follows, .. }, Self::Empty) => !follows,
            (Self::Data { .. } | Self::Unreported | Self::Unknown | Self::Empty, _) => false,
        }
    }

    /// Whether these data are shown to go beyond those of `first`. A linked replica may seem to,
    /// only because its report is later.
    fn is_beyond(&self, first: &Position) -> bool {
        matches!(self, Self::Data { position, follows: false }
            if first.lacks_of(position).is_some_and(|lacks| lacks > 0))
    }
}

/// Checks one other instance against the one that is to become the first primary.
///
/// # Errors
/// The other instance has, or may have, data that the first lacks.
pub fn check_first(
    (node, first): (&NodeName, &Holding),
    (other, theirs): (&NodeName, &Holding),
) -> Result<(), Blocker> {
    let (node, other) = (node.clone(), other.clone());
    match (first, theirs) {
        // An instance that is declared in advance must not keep a database from being adopted. Its
        // agent overwrites no foreign data.
        (_, Holding::Empty) | (Holding::Data { .. }, Holding::Unreported) => Ok(()),
        (_, Holding::Unknown | Holding::Unreported) => Err(Blocker::FirstUnheard { node, other }),
        (Holding::Data { position, .. }, Holding::Data { .. }) => {
            match theirs.is_foreign_to(first) || theirs.is_beyond(position) {
                true => Err(Blocker::FirstLacksData { node, other }),
                false => Ok(()),
            }
        }
        (Holding::Unreported | Holding::Unknown | Holding::Empty, Holding::Data { .. }) => {
            Err(Blocker::FirstIsEmpty { node, other })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::position::tests::position;

    #[test]
    fn a_start_gives_up_no_data_and_takes_no_silence_for_emptiness() {
        let holding = |text: &str| match text {
            "unreported" => Holding::Unreported,
            "silent" => Holding::Unknown,
            "empty" => Holding::Empty,
            _ => Holding::Data {
                position: position(text.trim_end_matches(" linked")),
                follows: text.ends_with(" linked"),
            },
        };
        let (node, other) = (NodeName::new("a").unwrap(), NodeName::new("b").unwrap());
        for (first, theirs, expected) in [
            ("empty", "empty", "starts"),
            ("empty", "silent", "unheard"),
            ("empty", "unreported", "unheard"),
            ("empty", "a:0", "empty"),
            ("a:5", "silent", "unheard"),
            ("a:5", "unreported", "starts"),
            ("a:5", "empty", "starts"),
            ("a:5", "a:4", "starts"),
            ("a:5", "a:6", "lacks"),
            ("a:5", "a:6 linked", "starts"),
            ("a:5", "b:2 linked", "lacks"),
            ("a:5", "b:0", "lacks"),
            ("unknown", "unknown", "starts"),
        ] {
            let found = match check_first((&node, &holding(first)), (&other, &holding(theirs))) {
                Ok(()) => "starts",
                Err(Blocker::FirstUnheard { .. }) => "unheard",
                Err(Blocker::FirstIsEmpty { .. }) => "empty",
                Err(Blocker::FirstLacksData { .. }) => "lacks",
                Err(blocker) => panic!("{blocker}"),
            };
            assert_eq!(found, expected, "{first} beside {theirs}");
        }
    }
}
