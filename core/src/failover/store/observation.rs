//! What a store shows of its instance.

use crate::failover::{Presence, Writes};
use crate::records::{Health, InstanceFacts, InstanceRole};
use crate::values::{Attributes, Millis, Note, Position};
use std::fmt;

/// The role that an instance's own state shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Observed {
    /// The driver cannot ask the instance.
    Nothing,
    /// The instance accepts writes.
    Writable,
    /// The instance is a primary that refuses writes.
    Fenced,
    /// The instance is a replica.
    Following {
        /// Whether the link to its primary is up.
        linked: bool,
    },
    /// The instance is one of equals.
    Peer,
}

/// What a driver sees of its instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// Whether the process exists.
    pub presence: Presence,
    /// Identifies the process; 0 while unknown. It must also change whenever the instance may have
    /// lost acknowledged writes in another way, as in a full copy. The data then get a new
    /// identity.
    pub run: u64,
    /// The `run` of the process before, if the store synced each write before it acknowledged it
    /// and has loaded those data. They then keep their identity. The agent decides that at the
    /// first observation of a run that has a position, or is not [`Health::Starting`].
    pub continues: Option<u64>,
    /// The health of the instance. It is [`Health::Starting`] while it loads or copies its data.
    pub health: Health,
    /// The role that the instance's own state shows.
    pub role: Observed,
    /// The position of the instance in its history of writes.
    pub position: Position,
    /// As primary: how long a real write has made no progress. 0 while writes make progress.
    pub stalled: Millis,
    /// As primary: the result of the latest test write. Without one, the health of the service is
    /// unknown.
    pub writes: Writes,
    /// A remark, such as the error that makes the instance fail.
    pub note: Note,
    /// Free-form values for clients that resolve the service.
    pub attributes: Attributes,
    /// The other facts on which Tenure decides.
    pub facts: InstanceFacts,
}

/// The kind of an [`Observation`]. The agent logs each change of it. Tests compare the shapes that
/// real stores produce with those of the simulation's model.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shape {
    presence: Presence,
    health: Health,
    role: Observed,
    position: PositionShape,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PositionShape {
    Unknown,
    Empty,
    Known,
    WithAncestry,
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let presence = match self.presence {
            Presence::Running => "running",
            Presence::Exited => "exited",
            Presence::Unknown => "not observable",
        };
        let role = match self.role {
            Observed::Nothing => "no role",
            Observed::Writable => "writable",
            Observed::Fenced => "fenced",
            Observed::Following { linked: true } => "linked replica",
            Observed::Following { linked: false } => "unlinked replica",
            Observed::Peer => "peer",
        };
        let position = match self.position {
            PositionShape::Unknown => "unknown position",
            PositionShape::Empty => "no data",
            PositionShape::Known => "known position",
            PositionShape::WithAncestry => "known position with ancestry",
        };
        write!(f, "{presence}, {}, {role}, {position}", self.health)
    }
}

impl Observation {
    /// The observation before the driver's first check of the instance.
    #[must_use]
    pub fn nothing() -> Self {
        Self {
            presence: Presence::Unknown,
            run: 0,
            continues: None,
            health: Health::Unknown,
            role: Observed::Nothing,
            position: Position::Unknown,
            stalled: Millis(0),
            writes: Writes::Unknown,
            note: Note::default(),
            attributes: Attributes::default(),
            facts: InstanceFacts::default(),
        }
    }

    /// The instance runs, but its agent cannot reach it. For example, the instance refuses the
    /// agent's login or has no free connection, or the agent lacks a resource.
    ///
    /// The instance keeps the role and the position that were seen last. No stall is counted,
    /// because clients may be served well. The link of a replica counts as down: the agent cannot
    /// see it, and the replica could not take over.
    #[must_use]
    pub fn unseen(run: u64, role: Observed, position: Position, why: Note) -> Self {
        let role = match role {
            Observed::Following { .. } => Observed::Following { linked: false },
            Observed::Nothing | Observed::Writable | Observed::Fenced | Observed::Peer => role,
        };
        Self {
            presence: Presence::Unknown,
            run,
            continues: None,
            health: Health::Degraded,
            role,
            position,
            stalled: Millis(0),
            writes: Writes::Unknown,
            note: why,
            attributes: Attributes::default(),
            facts: InstanceFacts::default(),
        }
    }

    /// Whether the instance runs but the agent cannot observe it. An instance that does not answer
    /// is failing instead.
    #[must_use]
    pub fn is_unseen(&self) -> bool {
        self.presence == Presence::Unknown && self.health.serves()
    }

    /// The kind of this observation, without its numbers and texts.
    #[must_use]
    pub fn shape(&self) -> Shape {
        Shape {
            presence: self.presence,
            health: self.health,
            role: self.role,
            position: match &self.position {
                Position::Unknown => PositionShape::Unknown,
                Position::Empty => PositionShape::Empty,
                Position::Known { ancestry, .. } if ancestry.is_empty() => PositionShape::Known,
                Position::Known { .. } => PositionShape::WithAncestry,
            },
        }
    }

    /// The role that the agent reports.
    #[must_use]
    pub fn shown_role(&self) -> Option<InstanceRole> {
        match self.role {
            Observed::Nothing | Observed::Fenced => None,
            Observed::Writable => Some(InstanceRole::Primary),
            Observed::Following { .. } => Some(InstanceRole::Replica),
            Observed::Peer => Some(InstanceRole::Peer),
        }
    }
}
