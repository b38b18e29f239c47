//! Tells what an overdue test write waits for, and whether that counts as a stall.

use std::time::Duration;

use tenure_agent::driver::health::Wait;

use crate::connection::commit_group::waits_for_replicas;

/// How long a commit may wait for attached replicas before the wait counts as a stall. The replicas
/// may only be slow. After this time a failover may help, because one of them could take over.
const REPLICAS_MAY_TAKE: Duration = Duration::from_secs(10);

/// What a commit waits for. `state` is the state of its thread. `attached` says whether enough
/// replicas are attached to acknowledge it.
pub(crate) fn wait(state: &str, attached: bool) -> Wait {
    let (why, excused) = match (waits_for_replicas(state), attached) {
        (true, true) => (
            "commits are waiting, because no attached replica sends a semi-synchronous acknowledgement. Check the \
             replicas' disks and network".to_owned(),
            REPLICAS_MAY_TAKE,
        ),
        // Another primary would wait for the same replicas.
        (true, false) => (
            "commits are waiting, because too few replicas are attached for semi-synchronous replication. Check the \
             replicas".to_owned(),
            Duration::MAX,
        ),
        (false, _) => (format!("the test write gets no reply (its thread's state is \"{state}\")"), Duration::ZERO),
    };
    Wait { why, excused }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_semi_sync_wait_is_recognised_in_both_dialects() {
        for state in [
            "Waiting for semi-sync ACK from slave",
            "Waiting for semi-sync ACK from replica",
        ] {
            assert_eq!(wait(state, false).excused, Duration::MAX);
            assert_eq!(wait(state, true).excused, REPLICAS_MAY_TAKE);
        }
        for attached in [true, false] {
            assert!(wait("Waiting for backup lock", attached).excused.is_zero());
        }
    }
}
