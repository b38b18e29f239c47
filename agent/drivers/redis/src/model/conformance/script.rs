//! The requests and faults of the comparison.

use tenure_core::failover::store::{Acks, Aspect, FenceKind, Goal, PrimaryGoal, StoreRequest};
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId};

/// Longer than the whole test, so that no pause ends by itself.
const PAUSE: Millis = Millis(600_000);

/// Each act begins with the node at which it happens.
#[derive(Debug)]
pub(super) enum Act {
    /// A request that must succeed, possibly after retries.
    Ask(u64, Request),
    /// A request that must fail.
    Refused(u64, Request),
    /// A client writes, and the attached replicas receive that.
    Write(u64),
    /// Redis saves its data to an RDB file, is killed, and starts from that file.
    Restart(u64),
    /// The same with an append-only file.
    RestartFromAof(u64),
}

#[derive(Debug)]
pub(super) enum Request {
    /// A write needs this many replicas.
    Promote {
        epoch: u64,
        acks: u32,
    },
    Members(&'static [u64]),
    Pause,
    Resume,
    Follow {
        epoch: u64,
        primary: u64,
    },
    Detach,
    Survey,
    Fence(FenceKind),
}

impl Act {
    pub(super) fn request(&self) -> Option<&Request> {
        match self {
            Self::Ask(_, request) | Self::Refused(_, request) => Some(request),
            Self::Write(_) | Self::Restart(_) | Self::RestartFromAof(_) => None,
        }
    }
}

impl Request {
    pub(super) fn with(&self, endpoint: impl Fn(u64) -> Endpoint) -> StoreRequest {
        // The plan looks only at the part of the goal that the aspect names.
        let mut wanted = PrimaryGoal {
            epoch: Epoch(0),
            acks: Acks::WaitFor(1),
            members: Default::default(),
            pause: None,
        };
        let reach = |goal, aspect| StoreRequest::Reach { goal, aspect };
        match *self {
            Self::Promote { epoch, acks } => {
                wanted.epoch = Epoch(epoch);
                wanted.acks = Acks::WaitFor(acks);
                reach(Goal::Primary(wanted), Aspect::Role)
            }
            Self::Members(nodes) => {
                wanted.members = nodes
                    .iter()
                    .map(|node| (NodeId(*node), endpoint(*node)))
                    .collect();
                reach(Goal::Primary(wanted), Aspect::Members)
            }
            Self::Pause => {
                wanted.pause = Some(PAUSE);
                reach(Goal::Primary(wanted), Aspect::Pause)
            }
            Self::Resume => reach(Goal::Primary(wanted), Aspect::Pause),
            Self::Follow { epoch, primary } => {
                let goal = Goal::Replica {
                    epoch: Epoch(epoch),
                    primary: endpoint(primary),
                    kind: tenure_core::failover::store::ReplicaKind::Member,
                };
                reach(goal, Aspect::Role)
            }
            Self::Detach => reach(Goal::Idle, Aspect::Role),
            Self::Survey => reach(Goal::Idle, Aspect::Position),
            Self::Fence(kind) => StoreRequest::Fence(kind),
        }
    }
}

pub(super) fn script() -> Vec<Act> {
    use Act::{Ask, Refused, Restart, RestartFromAof, Write};
    use Request::{Detach, Fence, Members, Pause, Resume, Survey};
    let promote = |epoch, acks| Request::Promote { epoch, acks };
    let follow = |epoch, primary| Request::Follow { epoch, primary };
    vec![
        // The first promotion. A replica attaches only once it is a member.
        Ask(1, promote(1, 1)),
        Ask(1, Members(&[1, 2])),
        Ask(2, follow(1, 1)),
        Refused(3, follow(1, 1)),
        Ask(1, Members(&[1, 2, 3])),
        Ask(3, follow(1, 1)),
        Write(1),
        Refused(2, Members(&[1, 2])),
        // A member is left out. Its link does not come back by itself when it is let in again.
        Ask(1, Members(&[1, 2])),
        Write(1),
        Ask(1, Members(&[1, 2, 3])),
        Ask(3, follow(1, 1)),
        Ask(1, Pause),
        Ask(1, Resume),
        Write(1),
        // A switchover.
        Ask(1, Pause),
        Ask(1, Fence(FenceKind::Switchover)),
        Refused(1, follow(2, 2)),
        Ask(2, promote(2, 1)),
        Ask(2, Members(&[1, 2, 3])),
        Ask(3, follow(2, 2)),
        Ask(1, follow(2, 2)),
        Write(2),
        // A replica restarts, from either kind of file.
        Restart(3),
        Ask(3, follow(2, 2)),
        Write(2),
        RestartFromAof(1),
        Ask(1, Survey),
        Ask(1, follow(2, 2)),
        // The primary takes a write that no replica has, and returns with it after a failover.
        Ask(2, promote(2, 0)),
        Ask(2, Members(&[1, 2, 3])),
        Ask(1, Detach),
        Ask(3, Detach),
        Write(2),
        Ask(2, Fence(FenceKind::Full)),
        Ask(3, Survey),
        Ask(3, promote(3, 1)),
        Ask(3, Members(&[1, 2, 3])),
        Ask(1, follow(3, 3)),
        Write(3),
        Ask(2, follow(3, 3)),
        // The same with a primary that only its successor fences, and whose history is lost.
        Ask(3, promote(3, 0)),
        Ask(3, Members(&[1, 2, 3])),
        Ask(2, Detach),
        Ask(1, Detach),
        Write(3),
        Ask(1, promote(4, 0)),
        RestartFromAof(3),
        Ask(1, Members(&[1, 2, 3])),
        Ask(2, follow(4, 1)),
        Ask(3, follow(4, 1)),
        // The primary restarts. Its replicas stay away from it, and it follows one of them.
        Write(1),
        Restart(1),
        Refused(2, follow(4, 1)),
        Ask(2, Detach),
        Ask(2, promote(5, 1)),
        Ask(2, Members(&[1, 2, 3])),
        Ask(1, follow(5, 2)),
    ]
}
