//! What the agent's state machine asks of a driver, and what the driver answers. It is the same for every
//! kind of store.

use crate::{
    Attributes, Endpoint, Epoch, Health, InstanceFacts, InstanceRole, Millis, NodeId, Note,
    Position, Presence, Rejoin, Writes,
};
use std::{collections::BTreeMap, fmt};

/// The goal that a driver must reach with its instance. Every action is safe to repeat.
///
/// An action with an unknown outcome may take effect at any later time, until another action succeeds. So a driver
/// must end its abandoned requests before it reports a success.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Take writes as primary. This ends a fence and a quiesce.
    ///
    /// The configuration on disk must stay fenced, so that a restarted process takes no writes. The
    /// action must fail if the process restarted since its last observation. Such a process may have lost
    /// the writes for which the leader chose it.
    Promote {
        /// The epoch of the promotion.
        epoch: Epoch,
        /// How many replicas must have a write before it is acknowledged.
        write_acks: u32,
        /// Whether the instance must refuse to acknowledge a write that fewer than `write_acks` replicas have.
        strict: bool,
    },
    /// Follow a primary. A former primary first compares the histories, and saves the writes that only it
    /// has.
    Follow {
        /// The epoch of the primary to follow.
        epoch: Epoch,
        /// Where the primary is reached.
        primary: Endpoint,
    },
    /// Stop taking writes. This must work in every state of the instance.
    Fence {
        /// True in a switchover. The replicas stay attached, because the successor may still lack the
        /// last bytes. Clients whose writes are held back stay connected, and their writes
        /// are never done.
        ///
        /// False otherwise. A replica that attaches later could then acknowledge an earlier write, and a waiting
        /// client would count the write as done. So the driver disconnects all replicas and refuses new ones. It
        /// also disconnects the clients that wait for an acknowledgement. In Redis, refusing writes is not enough
        /// for that. The driver also makes the instance a replica of an address where nothing answers.
        orderly: bool,
    },
    /// As replica: stop following, and keep the data.
    Detach,
    /// As primary: hold back new writes for a limited time. Acknowledged writes stay.
    Quiesce {
        /// The time after which the instance takes writes again by itself.
        lasting: Millis,
    },
    /// End a quiesce: take writes again.
    Resume,
    /// As primary: accept acknowledgements from these members only. Detach every other replica.
    Permit {
        /// The permitted members, and where their instances are reached.
        members: BTreeMap<NodeId, Endpoint>,
    },
    /// Read the current position of the instance.
    Measure,
    /// Check whether the primary at this endpoint answers.
    Probe {
        /// Where the primary is reached.
        primary: Endpoint,
    },
}

/// The result of a successful action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ActionResult {
    /// The action was done.
    Done,
    /// The position of the instance after [`Action::Measure`], [`Action::Detach`], [`Action::Quiesce`] or
    /// [`Action::Fence`].
    At(Position),
    /// The instance follows, after [`Action::Follow`]. A former primary also says how its history
    /// compares, and what became of the writes that only it had.
    Follows(Option<(Rejoin, Note)>),
    /// The position of the primary after [`Action::Permit`]. All other replicas are detached.
    Permits(Position),
    /// Whether the primary answers, after [`Action::Probe`].
    Sees(bool),
}

/// Why an action has no result. The text is for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ActionError {
    /// The action has changed nothing, and never will.
    Refused(Note),
    /// The action may have taken effect, wholly or in part. It may also take effect later.
    Unknown(Note),
}

impl ActionError {
    /// The text.
    #[must_use]
    pub fn why(&self) -> &Note {
        let (Self::Refused(why) | Self::Unknown(why)) = self;
        why
    }
}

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
    /// Identifies the process; 0 while unknown. If acknowledged writes survive a restart, it identifies
    /// the stored data instead. It must change whenever the instance may have lost acknowledged writes.
    pub run: u64,
    /// The health of the instance. After a change of `run`, a linked replica must be [`Health::Starting`] until it has
    /// received again what it lost.
    pub health: Health,
    /// The role that the instance's own state shows.
    pub role: Observed,
    /// The position of the instance in its history of writes.
    pub position: Position,
    /// As primary: how long a real write has made no progress. 0 while writes make progress.
    pub stalled: Millis,
    /// As primary: the result of the latest test write. Without one, the health of the service is unknown.
    pub writes: Writes,
    /// A remark, such as the error that makes the instance fail.
    pub note: Note,
    /// Free-form values for clients that resolve the service.
    pub attributes: Attributes,
    /// The other facts on which Tenure decides.
    pub facts: InstanceFacts,
}

/// The kind of an [`Observation`]. The agent logs each change of it. Tests compare the shapes that real stores produce
/// with those of the simulation's model.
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

    /// The instance runs, but its agent cannot reach it. For example, the instance refuses the agent's
    /// login or has no free connection, or the agent lacks a resource.
    ///
    /// The instance keeps the role and the position that were seen last. No stall is counted, because
    /// clients may be served well. The link of a replica counts as down: the agent cannot see it, and the
    /// replica could not take over.
    #[must_use]
    pub fn unseen(run: u64, role: Observed, position: Position, why: Note) -> Self {
        let role = match role {
            Observed::Following { .. } => Observed::Following { linked: false },
            Observed::Nothing | Observed::Writable | Observed::Fenced | Observed::Peer => role,
        };
        Self {
            presence: Presence::Unknown,
            run,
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

    /// Whether the instance runs but the agent cannot observe it. An instance that does not answer is failing
    /// instead.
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
