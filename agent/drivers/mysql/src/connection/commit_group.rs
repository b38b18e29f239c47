//! The order in which the agent ends connections that commit.
//!
//! MariaDB commits in groups. One connection of a group waits for the replica on behalf of all.
//! `KILL` of that connection ends the wait, and MariaDB tells the other clients that their commits
//! succeeded. No replica has them. So the agent ends the waiting connection last.

use crate::facts::row::{ResultSets, Row};

/// Whether a thread in this state waits for replicas to acknowledge.
pub(crate) fn waits_for_replicas(state: &str) -> bool {
    state.to_lowercase().contains("semi-sync ack")
}

/// The ids in a list of connections, with the waiting ones last. The list has the columns `id` and
/// `state`.
pub(crate) fn waiting_last(answers: &ResultSets) -> Vec<u64> {
    let mut rows: Vec<&Row> = answers.iter().flatten().collect();
    rows.sort_by_key(|row| waits_for_replicas(row.text("state")));
    rows.iter().filter_map(|row| row.number("id")).collect()
}

/// The ids of the connections that do not commit. A connection that commits may lead a group.
pub(crate) fn outside_groups(answers: &ResultSets) -> Vec<u64> {
    let commits =
        |state: &str| waits_for_replicas(state) || state.to_lowercase().contains("commit");
    let rows = answers.iter().flatten();
    let others = rows.filter(|row| !commits(row.text("state")));
    others.filter_map(|row| row.number("id")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_connection_that_waits_for_its_group_is_ended_last() {
        let states = [
            ("9", "Waiting for semi-sync ACK from slave"),
            ("8", "Commit"),
            ("7", "Update"),
            ("6", ""),
        ];
        let rows = states.map(|(id, state)| Row::of(&[("id", id), ("state", state)]));
        let answers = vec![rows.to_vec()];
        assert_eq!(waiting_last(&answers), [8, 7, 6, 9]);
        assert_eq!(outside_groups(&answers), [7, 6]);
    }
}
