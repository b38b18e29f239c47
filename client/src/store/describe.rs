//! Plain descriptions of what a node does to an instance, for its log.

use tenure_core::failover::store::{Aspect, FenceKind, Goal, Proof, StoreRequest};
use tenure_core::values::grammar::counted;
use tenure_core::values::{Position, ServiceName};

/// What a request is meant to do, to follow "could not":
/// `promote redis-server to primary in epoch 1`.
pub(crate) fn intention(service: &ServiceName, request: &StoreRequest) -> String {
    match request {
        StoreRequest::Fence(FenceKind::Switchover) => format!("fence {service} for a switchover"),
        StoreRequest::Fence(FenceKind::Full) => format!("fence {service}"),
        StoreRequest::Restart => format!("begin the restart of {service}"),
        StoreRequest::Verify => format!("begin to compare {service} with its primary"),
        StoreRequest::Rebuild(_) => format!("accept the order to replace the data of {service}"),
        StoreRequest::Probe(primary) => {
            format!("check whether the primary of {service} at {primary} responds")
        }
        StoreRequest::Reach { goal, aspect } => match (goal, aspect) {
            (_, Aspect::Position) => format!("read the replication position of {service}"),
            (Goal::Primary(goal), Aspect::Role) => {
                format!("promote {service} to primary in epoch {:#}", goal.epoch)
            }
            (Goal::Primary(goal), Aspect::Pause) => match goal.pause {
                Some(_) => format!("pause writes to {service}"),
                None => format!("resume writes to {service}"),
            },
            (Goal::Primary(_), Aspect::Members) => {
                format!("set which replicas may attach to {service}")
            }
            (Goal::Replica { epoch, primary, .. }, _) => {
                format!("make {service} a replica of {primary} in epoch {epoch:#}")
            }
            (Goal::Idle, _) => format!("detach {service} from its primary"),
        },
    }
}

/// What a request has done: `promoted redis-server to primary in epoch 1`.
pub(crate) fn outcome(service: &ServiceName, request: &StoreRequest, proof: &Proof) -> String {
    let at = position(&proof.position);
    match request {
        StoreRequest::Fence(FenceKind::Switchover) => {
            format!("fenced {service} for a switchover; {at}")
        }
        StoreRequest::Fence(FenceKind::Full) => {
            format!("fenced {service}, so that it takes no writes; {at}")
        }
        StoreRequest::Restart => format!("began to restart {service} on an operator's order"),
        StoreRequest::Verify => {
            format!("began to compare {service} with its primary on an operator's order")
        }
        StoreRequest::Rebuild(epoch) => format!(
            "accepted an operator's order to replace the data of {service} by those of the primary of epoch {epoch:#}"
        ),
        StoreRequest::Probe(primary) => {
            let answer = match proof.sees_primary {
                Some(true) => "; it responds",
                Some(false) => "; it does not respond",
                None => "",
            };
            format!("checked the primary of {service} at {primary}{answer}")
        }
        StoreRequest::Reach { goal, aspect } => match (goal, aspect) {
            (_, Aspect::Position) => format!("read the replication position of {service}; {at}"),
            (Goal::Primary(goal), Aspect::Role) => {
                format!("promoted {service} to primary in epoch {:#}", goal.epoch)
            }
            (Goal::Primary(goal), Aspect::Pause) => match goal.pause {
                Some(lasting) => format!("paused writes to {service} for at most {lasting}; {at}"),
                None => format!("resumed writes to {service}"),
            },
            (Goal::Primary(goal), Aspect::Members) => {
                let replicas = counted(goal.members.len(), "replica");
                format!("allowed {replicas} to attach to {service}; {at}")
            }
            (Goal::Replica { epoch, primary, .. }, _) => {
                let rejoin = rejoin(proof);
                format!("made {service} a replica of {primary} in epoch {epoch:#}{rejoin}")
            }
            (Goal::Idle, _) => format!("detached {service} from its primary; {at}"),
        },
    }
}

fn rejoin(proof: &Proof) -> String {
    match &proof.rejoin {
        None => String::new(),
        Some((rejoin, tail)) if tail.as_str().is_empty() => format!("; it {rejoin}"),
        Some((rejoin, tail)) => format!("; it {rejoin} ({tail})"),
    }
}

fn position(position: &Position) -> String {
    match position {
        Position::Unknown => "its position is unknown".to_owned(),
        Position::Empty => "it has no data".to_owned(),
        Position::Known {
            history, offset, ..
        } => {
            format!("it is at offset {offset} of history {history}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::failover::store::{Acks, PrimaryGoal};
    use tenure_core::values::Epoch;

    #[test]
    fn requests_read_as_sentences() {
        let service = ServiceName::new("redis-server").unwrap();
        let of_role = |goal| StoreRequest::Reach {
            goal,
            aspect: Aspect::Role,
        };
        let promote = of_role(Goal::Primary(PrimaryGoal {
            epoch: Epoch(1),
            acks: Acks::WaitFor(1),
            members: [].into(),
            pause: None,
        }));
        let empty = Proof::at(Position::Empty);
        assert_eq!(
            intention(&service, &promote),
            "promote redis-server to primary in epoch 1"
        );
        assert_eq!(
            outcome(&service, &promote, &empty),
            "promoted redis-server to primary in epoch 1"
        );
        assert_eq!(
            outcome(&service, &of_role(Goal::Idle), &empty),
            "detached redis-server from its primary; it has no data"
        );
    }
}
