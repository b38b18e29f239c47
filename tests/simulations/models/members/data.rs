//! The data of an instance, their position and their identity.

use crate::log::history;
use crate::rules::{Rule, Rules};
use crate::set::{Set, Write};
use std::iter::successors;
use tenure_core::failover::Presence;
use tenure_core::failover::protocol::KnownData;
use tenure_core::failover::store::Observation;
use tenure_core::records::Health;
use tenure_core::values::{Ancestor, DataId, Incarnation, Position};

/// What an instance really has. The leader sees only the position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Data {
    /// The epoch whose primary the instance has followed last; 0 if it is empty.
    pub history: u8,
    pub writes: Set<Write>,
}

/// For each epoch, the data with which its primary was chosen.
pub type Origins = [Data; 4];

impl Data {
    pub const EMPTY: Self = Self::start_of(0);

    pub const fn start_of(history: u8) -> Self {
        Self {
            history,
            writes: Set::EMPTY,
        }
    }

    pub fn position(self, origins: &Origins) -> Position {
        if self == Self::EMPTY {
            return Position::Empty;
        }
        let parent = |data: &Self| Some(origins[usize::from(data.history)]);
        let parents = successors(parent(&self), parent).take_while(|data| *data != Self::EMPTY);
        let ancestry = parents.map(|parent| Ancestor {
            history: history(parent.history),
            until: parent.writes.len().into(),
        });
        Position::descended(history(self.history), self.writes.len().into(), ancestry)
    }

    /// What a store that does not sync each write may have after a restart.
    pub fn remnants(self) -> impl Iterator<Item = Self> {
        let prefixes = (0..=self.writes.len()).map(move |count| Self {
            writes: self.writes.iter().take(count.into()).collect(),
            ..self
        });
        prefixes.chain((self != Self::EMPTY).then_some(Self::EMPTY))
    }
}

/// Data with the identity that their agent reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Instance {
    pub data: Data,
    pub identity: u8,
}

/// How a store comes to run anew.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Restart {
    /// It has synced each write, and says so.
    Durable,
    /// The same, after a reboot. An image of the machine was made while it was off.
    Imaged,
    /// It has kept these data.
    Forgetful(Data),
    /// The machine boots from its image, with the files of the agent and of a durable store.
    RolledBack,
    /// An empty machine takes the node's place. The former one keeps its data.
    Replaced,
}

impl Restart {
    /// Whether the agent goes on with the identity that it finds in its files.
    pub fn keeps_identity(self, rules: Rules) -> bool {
        let (is_synced, boots_since_saved) = match self {
            Self::Durable => (true, 0),
            Self::Imaged => (true, 1),
            Self::Forgetful(_) => (rules.lack(Rule::NewIdentityAfterRestart), 0),
            Self::RolledBack if rules.lack(Rule::NewIdentityAfterRollback) => (true, 1),
            Self::RolledBack => (true, 2),
            Self::Replaced => return false,
        };
        let saved = KnownData {
            id: DataId(1),
            run: 1,
            incarnation: Incarnation(1),
        };
        let seen = Observation {
            presence: Presence::Running,
            health: Health::Healthy,
            run: 2,
            continues: is_synced.then_some(saved.run),
            ..Observation::nothing()
        };
        let incarnation = Incarnation(saved.incarnation.0 + boots_since_saved);
        let known = KnownData::after(Some(saved), &seen, seen.run, incarnation);
        known.is_some_and(|known| known.id == saved.id)
    }
}
