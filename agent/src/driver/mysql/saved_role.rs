//! What the agent must know of an instance after its own restart: the run of the server, its role, and the
//! number of its data. A comparison that was not reported yet is kept too.

use tenure_core::Rejoin;

use super::super::store::{Persisted, RejoinResult};

const HEAD: &str = "tenure mysql 1";

/// The role that the instance was last given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AssignedRole {
    /// The instance is primary. `acks` replicas must have a write before the write is acknowledged.
    Primary { acks: u32 },
    /// The instance gets its data from a primary.
    Replica,
}

impl AssignedRole {
    pub(super) fn is_primary(self) -> bool {
        matches!(self, Self::Primary { .. })
    }
}

/// A server process, and the role that the agent gave it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SavedRole {
    /// None before the first role.
    pub(super) assigned: Option<AssignedRole>,
    /// Identifies the server process, so that the agent notices a restart.
    pub(super) run: String,
    /// Identifies the instance's data in reports to the core; never 0.
    pub(super) number: u64,
    /// The comparison with the primary's data that the agent has not reported yet.
    pub(super) verdict: Option<RejoinResult>,
}

impl Persisted for SavedRole {
    const ENDING: &'static str = "mysql";

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        lines.next().filter(|head| *head == HEAD)?;
        let assigned = match lines.next()?.split_once(' ') {
            None => return None,
            Some(("none", _)) => None,
            Some(("replica", _)) => Some(AssignedRole::Replica),
            Some(("primary", acks)) => Some(AssignedRole::Primary {
                acks: acks.parse().ok()?,
            }),
            Some(_) => return None,
        };
        let number = lines.next()?.parse().ok().filter(|number| *number > 0)?;
        let run = lines.next()?.to_owned();
        let verdict = match lines.next()? {
            "none" => None,
            line => Some(verdict(line)?),
        };
        let memory = Self {
            assigned,
            run,
            number,
            verdict,
        };
        lines.next().is_none().then_some(memory)
    }

    fn text(&self) -> String {
        let assigned = match self.assigned {
            None => "none 0".to_owned(),
            Some(AssignedRole::Replica) => "replica 0".to_owned(),
            Some(AssignedRole::Primary { acks }) => format!("primary {acks}"),
        };
        let verdict = match &self.verdict {
            None => "none".to_owned(),
            Some((rejoin, tail)) => format!("{rejoin} {}", tail.replace(['\n', '\r'], " ")),
        };
        let (number, run) = (self.number, &self.run);
        format!("{HEAD}\n{assigned}\n{number}\n{run}\n{verdict}\n")
    }
}

fn verdict(line: &str) -> Option<RejoinResult> {
    let (word, tail) = line.split_once(' ')?;
    let all = [
        Rejoin::Identical,
        Rejoin::Behind,
        Rejoin::Ahead,
        Rejoin::Diverged,
    ];
    let rejoin = all.into_iter().find(|rejoin| rejoin.to_string() == word)?;
    Some((rejoin, tail.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_state_is_read_back_and_garbage_is_ignored() {
        let primary = Some(AssignedRole::Primary { acks: 2 });
        for assigned in [None, Some(AssignedRole::Replica), primary] {
            for verdict in [None, Some((Rejoin::Diverged, "2 saved to /a b".to_owned()))] {
                let run = "boot 7 42".to_owned();
                let memory = SavedRole {
                    assigned,
                    run,
                    number: 9,
                    verdict,
                };
                assert_eq!(SavedRole::parse(&memory.text()), Some(memory));
            }
        }
        for rubbish in [
            "",
            "tenure mysql 1\nnone 0\n9\na\n",
            "tenure mysql 1\nnone 0\n9\na\nodd x\n",
            "tenure mysql 1\nnone 0\n9\na\nnone\nahead x\n",
            "tenure mysql 2\nnone 0\n9\na\nnone\n",
            "tenure mysql 1\nprimary x\n9\na\nnone\n",
            "tenure mysql 1\nnone 0\n0\na\nnone\n",
        ] {
            assert_eq!(SavedRole::parse(rubbish), None, "{rubbish:?}");
        }
    }
}
