//! The steps in words, for notes and the log. No description has a statement or a value, which may
//! contain a password.

use std::fmt::{self, Display};

use super::Step;

impl Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Promote { epoch, .. } => write!(f, "promoting Redis in epoch {epoch:#}"),
            Self::Admit(_) => f.write_str("setting which replicas may attach"),
            Self::Pause(_) => f.write_str("pausing writes"),
            Self::Unpause => f.write_str("resuming writes"),
            Self::Detach => f.write_str("stopping replication"),
            Self::Fence => f.write_str("fencing Redis"),
            Self::RefuseWrites => f.write_str("making Redis refuse writes"),
            Self::CompareData { primary, .. } => {
                write!(f, "comparing the data with those of {primary}")
            }
            Self::Depose(former) => write!(f, "fencing the former primary {former}"),
            Self::Start => f.write_str("starting Redis"),
            Self::SaveTail(_) => f.write_str("saving the writes that the primary lacks"),
            Self::Attach { primary, .. } => write!(f, "setting up replication from {primary}"),
            Self::CloseLogin => f.write_str("disabling the login for replication"),
            Self::DropLink => f.write_str("closing a dead replication link"),
            Self::CreateBacklog => f.write_str("creating the replication backlog"),
            Self::ResizeBacklog(_) => f.write_str("setting repl-backlog-size"),
            Self::SkipSyncDelay | Self::RestoreSyncDelay(_) => {
                f.write_str("setting repl-diskless-sync-delay")
            }
            Self::AbortFailover => f.write_str("aborting a FAILOVER command"),
            Self::Set(name, _) => write!(f, "setting {name}"),
            Self::EditFile => f.write_str("adding the fence to the configuration file"),
            Self::DisconnectClients => f.write_str("disconnecting the former primary's clients"),
            Self::RaiseMaxClients(_) => f.write_str("raising maxclients"),
            Self::Relink(_) => f.write_str("helping replicas without an agent to reconnect"),
        }
    }
}
