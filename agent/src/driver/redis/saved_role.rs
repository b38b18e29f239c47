//! What the agent must still know of an instance after the agent was restarted: the run id of its process,
//! and the role of that run. If another run answers then, the instance was restarted too.

use super::super::store::Persisted;

const HEAD: &str = "tenure redis 1";

/// The role that the instance was last given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AssignedRole {
    Primary,
    /// The instance gets its data from a primary.
    Replica,
}

/// The run id of a process, and the role that the agent gave it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SavedRole {
    pub(super) assigned: AssignedRole,
    pub(super) run: String,
    /// As primary: how many replicas a write needs.
    pub(super) acks: Option<u32>,
}

impl Persisted for SavedRole {
    const ENDING: &'static str = "redis";

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        lines.next().filter(|head| *head == HEAD)?;
        let assigned = match lines.next()? {
            "primary" => AssignedRole::Primary,
            "replica" => AssignedRole::Replica,
            _ => return None,
        };
        let run = lines.next()?.to_owned();
        let acks = match lines.next()? {
            "unknown" => None,
            acks => Some(acks.parse().ok()?),
        };
        lines.next().is_none().then_some(Self {
            assigned,
            run,
            acks,
        })
    }

    fn text(&self) -> String {
        let assigned = match self.assigned {
            AssignedRole::Primary => "primary",
            AssignedRole::Replica => "replica",
        };
        let acks = self
            .acks
            .map_or_else(|| "unknown".to_owned(), |acks| acks.to_string());
        format!("{HEAD}\n{assigned}\n{}\n{acks}\n", self.run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_state_is_read_back_and_garbage_is_ignored() {
        for assigned in [AssignedRole::Primary, AssignedRole::Replica] {
            for acks in [None, Some(2)] {
                let run = "abc".to_owned();
                let memory = SavedRole {
                    assigned,
                    run,
                    acks,
                };
                assert_eq!(SavedRole::parse(&memory.text()), Some(memory));
            }
        }
        for rubbish in [
            "",
            "tenure redis 1\nprimary\nabc\n",
            "tenure redis 1\nprimary\nabc\nmany\n",
            "tenure redis 2\nprimary\nabc\n1\n",
            "tenure redis 1\nx\nabc\n",
        ] {
            assert_eq!(SavedRole::parse(rubbish), None, "{rubbish:?}");
        }
    }
}
