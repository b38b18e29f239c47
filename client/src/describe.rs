//! Plain descriptions of what a node does to an instance, for its log. The agent uses them too.

use tenure_core::agent::{Action, ActionResult};
use tenure_core::wording::counted;
use tenure_core::{Position, ServiceName};

/// What an action is meant to do, to follow "could not": `promote redis-server to primary in epoch 1`.
#[must_use]
pub fn intention(service: &ServiceName, action: &Action) -> String {
    match action {
        Action::Promote { epoch, .. } => format!("promote {service} to primary in epoch {epoch}"),
        Action::Follow { epoch, primary } => {
            format!("make {service} a replica of {primary} in epoch {epoch}")
        }
        Action::Fence { orderly: true } => format!("fence {service} for a switchover"),
        Action::Fence { orderly: false } => format!("fence {service}"),
        Action::Detach => format!("detach {service} from its primary"),
        Action::Quiesce { .. } => format!("pause writes to {service}"),
        Action::Resume => format!("resume writes to {service}"),
        Action::Permit { .. } => format!("set which replicas may attach to {service}"),
        Action::Measure => format!("read the replication position of {service}"),
        Action::Probe { primary } => {
            format!("check whether the primary of {service} at {primary} responds")
        }
    }
}

/// What an action has done: `promoted redis-server to primary in epoch 1`.
#[must_use]
pub fn outcome(service: &ServiceName, action: &Action, result: &ActionResult) -> String {
    let done = match action {
        Action::Promote { epoch, .. } => format!("promoted {service} to primary in epoch {epoch}"),
        Action::Follow { epoch, primary } => {
            format!("made {service} a replica of {primary} in epoch {epoch}")
        }
        Action::Fence { orderly: true } => format!("fenced {service} for a switchover"),
        Action::Fence { orderly: false } => format!("fenced {service}, so that it takes no writes"),
        Action::Detach => format!("detached {service} from its primary"),
        Action::Quiesce { lasting } => format!("paused writes to {service} for at most {lasting}"),
        Action::Resume => format!("resumed writes to {service}"),
        Action::Permit { members } => {
            format!(
                "allowed {} to attach to {service}",
                counted(members.len(), "replica")
            )
        }
        Action::Measure => format!("read the replication position of {service}"),
        Action::Probe { primary } => format!("checked the primary of {service} at {primary}"),
    };
    match result {
        ActionResult::Done | ActionResult::Follows(None) => done,
        ActionResult::At(at) | ActionResult::Permits(at) => format!("{done}; {}", position(at)),
        ActionResult::Follows(Some((rejoin, tail))) => match tail.as_str() {
            "" => format!("{done}; it {rejoin}"),
            tail => format!("{done}; it {rejoin} ({tail})"),
        },
        ActionResult::Sees(true) => format!("{done}; it responds"),
        ActionResult::Sees(false) => format!("{done}; it does not respond"),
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
    use tenure_core::Epoch;

    #[test]
    fn actions_read_as_sentences() {
        let service = ServiceName::new("redis-server").unwrap();
        let promote = Action::Promote {
            epoch: Epoch(1),
            write_acks: 1,
            strict: true,
        };
        assert_eq!(
            intention(&service, &promote),
            "promote redis-server to primary in epoch 1"
        );
        assert_eq!(
            outcome(&service, &promote, &ActionResult::Done),
            "promoted redis-server to primary in epoch 1"
        );
        assert_eq!(
            outcome(
                &service,
                &Action::Detach,
                &ActionResult::At(Position::Empty)
            ),
            "detached redis-server from its primary; it has no data"
        );
    }
}
