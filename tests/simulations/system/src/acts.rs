//! The kinds of act of the operator, and their order in a run.

use tenure_dice::Dice;

/// One kind of request that an operator makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// A switchover in which the leader chooses the successor.
    Switchover,
    /// A switchover to a named node.
    NamedSwitchover,
    /// Drains the node of the primary.
    Drain,
    /// Puts the drained node back into use.
    Reactivation,
    /// Changes for how many replicas the mode waits.
    Acks,
    /// Changes the mode.
    Mode,
}

impl Act {
    /// Every kind, in the order of its number.
    pub const ALL: [Self; 6] = [
        Self::Switchover,
        Self::NamedSwitchover,
        Self::Drain,
        Self::Reactivation,
        Self::Acks,
        Self::Mode,
    ];

    /// The name of these acts in the tally.
    pub fn plural(self) -> &'static str {
        match self {
            Self::Switchover => "switchovers",
            Self::NamedSwitchover => "named switchovers",
            Self::Drain => "drains",
            Self::Reactivation => "reactivations",
            Self::Acks => "changes of acks",
            Self::Mode => "changes of mode",
        }
    }
}

/// Puts `acts` into a random order, in which a drain comes before its reactivation.
pub fn shuffled(dice: &mut Dice, acts: &[Act]) -> Vec<Act> {
    let mut round = Vec::new();
    for act in acts {
        round.insert(dice.up_to(round.len()), *act);
    }
    let place = |wanted| round.iter().position(|act| *act == wanted);
    if let Some((drain, reactivation)) = place(Act::Drain).zip(place(Act::Reactivation))
        && reactivation < drain
    {
        round.swap(drain, reactivation);
    }
    round
}

/// How many acts of one kind were asked for, and how many of them succeeded.
#[derive(Clone, Copy, Debug, Default)]
pub struct Attempts {
    pub asked: u64,
    pub succeeded: u64,
}

/// The attempts at each [`Act`], by its number.
pub type ActCounts = [Attempts; Act::ALL.len()];
