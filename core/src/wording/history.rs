//! The line that an operator reads for each entry of the history.

use crate::{HistoryEntry, HistoryEvent, Subject};
use std::fmt;

impl fmt::Display for HistoryEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.what)?;
        if !self.reason.as_str().is_empty() {
            write!(f, ": {}", self.reason)?;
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
            Self::Unknown(unknown) => unknown.fmt(f),
            Self::Added(subject) => write!(f, "{subject} was added"),
            Self::Changed(subject) => write!(f, "{subject} was changed"),
            Self::Removed(subject) => write!(f, "{subject} was removed"),
            Self::LevelRaised(level) => write!(f, "feature level was raised to {level}"),
            Self::Admitted { id, raft } => write!(f, "server {id} at {raft} was admitted"),
            Self::Retired(id) => write!(f, "server {id} was retired"),
            Self::Joined(node) => write!(f, "node {node} joined"),
            Self::Lifecycle { node, to } => write!(f, "node {node} is {to}"),
            Self::Pinned { node, kind } => write!(f, "node {node} was pinned {kind}"),
            Self::Unpinned(node) => write!(f, "pin of node {node} was removed"),
            Self::Paused(subject) => write!(f, "automation was paused for {subject}"),
            Self::Resumed(subject) => write!(f, "automation was resumed for {subject}"),
            Self::Promoted {
                service,
                to,
                succeeds,
                cause,
            } => {
                write!(f, "{to} became primary of {service} after epoch {succeeds}")?;
                cause.map_or(Ok(()), |cause| write!(f, " ({cause})"))
            }
            Self::Invited {
                role,
                name: Some(name),
                ..
            } => write!(f, "{name} was invited as {role}"),
            Self::Invited { role, uses, .. } => {
                write!(f, "a join token was made for {uses} {role}(s)")
            }
            Self::Enrolled(subject) => write!(f, "{subject} got its identity"),
            Self::Revoked(subject) => write!(f, "{subject} was revoked"),
            Self::RightsSet { of, role, services } => {
                let services = super::join(services, ", ");
                write!(f, "{of} has the role {role} and the services [{services}]")
            }
            Self::KeyRenewed(subject) => write!(f, "{subject} replaced its key"),
            Self::Acknowledged { service, epoch } => {
                write!(f, "epoch {epoch} of {service} was acknowledged")
            }
            Self::Destroyed { instance, what } => write!(f, "the agent of {instance} began {what}"),
            Self::EraBegun(era) => write!(f, "era {era} began: the log was restored or set back"),
            Self::Recovered {
                service,
                primary,
                epoch,
            } => match primary {
                Some(node) => write!(
                    f,
                    "the roll call of {service} found {node} in epoch {epoch}"
                ),
                None => write!(f, "the roll call of {service} found no primary"),
            },
            Self::Readmitted(subject) => write!(
                f,
                "{subject} came with a key that is newer than the restored log"
            ),
            Self::RotationFinished => write!(f, "the old CAs were retired"),
            Self::Accepted {
                service,
                items,
                first,
            } => write!(
                f,
                "{items} item(s) of {service} were entered as the disks have them, the first being {first}"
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
