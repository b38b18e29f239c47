//! The line that an operator reads for each entry of the history.

use crate::records::{HistoryEntry, HistoryEvent, Subject};
use crate::values::Epoch;
use crate::values::grammar::{counted, listed};
use std::fmt;

impl fmt::Display for HistoryEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.what)?;
        if !self.reason.as_str().is_empty() {
            write!(f, " (\"{}\")", self.reason)?;
        }
        match self.more {
            0 => Ok(()),
            more => write!(f, ", and {more} more in one batch"),
        }
    }
}

impl fmt::Display for HistoryEvent {
    #[expect(clippy::too_many_lines, reason = "a table with one row for each event")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Added(Subject::Instance { service, node }) => {
                write!(f, "{service} was added on {node}")
            }
            Self::Removed(Subject::Instance { service, node }) => {
                write!(f, "{service} was removed from {node}")
            }
            Self::Changed(Subject::Settings) => write!(f, "settings were changed"),
            Self::Changed(Subject::Automation) => write!(f, "the failover settings were changed"),
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::Added(subject) => write!(f, "{subject} was added"),
            Self::Changed(subject) => write!(f, "{subject} was changed"),
            Self::Removed(subject) => write!(f, "{subject} was removed"),
            Self::LevelRaised(level) => write!(f, "feature level was raised to {level}"),
            Self::Admitted { id, raft } => write!(f, "server {id} was added at {raft}"),
            Self::Retired(id) => write!(f, "server {id} was removed"),
            Self::Left(node) => write!(f, "node {node} left after a clean exit"),
            Self::Joined(node) => write!(f, "node {node} joined"),
            Self::Lifecycle { node, to } => write!(f, "node {node} is {}", super::stage(*to)),
            Self::Pinned { node, kind } => write!(f, "node {node} was pinned {kind}"),
            Self::Unpinned(node) => write!(f, "node {node} was unpinned"),
            Self::Paused(subject) => write!(f, "automation was paused for {subject}"),
            Self::Resumed(subject) => write!(f, "automation was resumed for {subject}"),
            Self::Promoted {
                service,
                to,
                succeeds,
                cause,
            } => {
                write!(f, "{to} became primary of {service}")?;
                if *succeeds > Epoch(0) {
                    write!(f, " and ended epoch {succeeds:#}")?;
                }
                cause.map_or(Ok(()), |cause| write!(f, ", because {}", cause.clause()))
            }
            Self::Invited {
                role,
                name: Some(name),
                ..
            } => write!(f, "{name} was invited as {role}"),
            Self::Invited { role, uses, .. } => {
                write!(
                    f,
                    "a join token was made for {}",
                    counted(uses, &role.to_string())
                )
            }
            Self::Enrolled(subject) => write!(f, "{subject} joined with its own key"),
            Self::Revoked(subject) => write!(f, "{subject} was revoked"),
            Self::RightsSet { of, role, services } => {
                write!(f, "{of} has the role {role}")?;
                match services.as_slice() {
                    [] => Ok(()),
                    all => write!(f, " for {}", listed(all)),
                }
            }
            Self::KeyRenewed(subject) => write!(f, "{subject} renewed its key"),
            Self::Reviewed { service, epoch } => {
                write!(
                    f,
                    "the failover of {service} to epoch {epoch:#} was reviewed"
                )
            }
            // The note is a whole clause, such as "the agent began rewinding its data".
            Self::Destroyed { instance, what } => write!(f, "{instance}: {what}"),
            Self::EraBegun(era) => write!(f, "era {era} began with a recovery"),
            Self::Recovered {
                service,
                primary,
                epoch,
            } => match primary {
                Some(node) => write!(
                    f,
                    "after the restore, the agents of {service} named {node} as primary in epoch {epoch:#}"
                ),
                None => write!(
                    f,
                    "after the restore, the agents of {service} knew of no primary"
                ),
            },
            Self::RecoveryConfirmed {
                gone,
                trusted,
                back,
            } => f.write_str(&assured(gone, trusted, back)),
            Self::Readmitted(subject) => write!(
                f,
                "{subject} came with a key that is newer than the restored log"
            ),
            Self::RotationFinished => {
                write!(f, "the old certificate authority is no longer trusted")
            }
            Self::Accepted {
                service,
                items,
                first,
            } => write!(
                f,
                "the catalog of {service} took {} from the disks, beginning with {first}",
                counted(items, "item")
            ),
            Self::Emptied {
                storage_node,
                accept_loss,
            } => {
                write!(f, "copies of {storage_node} were discarded")?;
                if *accept_loss {
                    write!(f, ", and the loss of items with no other copy was accepted")?;
                }
                Ok(())
            }
        }
    }
}

fn assured(
    gone: &[crate::values::NodeName],
    trusted: &[crate::values::NodeName],
    back: &[crate::values::NodeName],
) -> String {
    let parts = [
        ("goes on without", gone),
        ("takes the word of", trusted),
        ("takes back", back),
    ];
    let said = parts.iter().filter(|(_, nodes)| !nodes.is_empty());
    let said = Vec::from_iter(said.map(|(verb, nodes)| format!("{verb} {}", listed(nodes))));
    format!("the recovery {}", said.join(", and "))
}
