//! The steps in words, for notes and the log. No description has a statement or a value, which may
//! contain a password.

use std::fmt::{self, Display};

use super::Step;

impl Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start => f.write_str("starting the instance"),
            Self::KillLingering => f.write_str("killing the server, whose shutdown hangs"),
            Self::RestoreOldData => f.write_str("putting the old data directory back"),
            Self::RaiseConnectionLimit(_) => f.write_str("raising max_connections"),
            Self::ConfirmReset => f.write_str("recording that the GTID set was reset"),
            Self::AcceptRestore => f.write_str("accepting the GTID set of a restored backup"),
            Self::EndOldClients => f.write_str("disconnecting the former primary's clients"),
            Self::Depose(former) => write!(f, "fencing the former primary {former}"),
            Self::SetUp(changes) => match changes.first() {
                Some(first) => first.fmt(f),
                None => f.write_str("running statements"),
            },
            Self::SetVariable { name, .. } => write!(f, "setting {name}"),
            Self::StopAdministrators => f.write_str("turning super_read_only on"),
            Self::LetClientsIn => f.write_str("turning offline_mode off after a fence"),
            Self::SetAckCount(_) => f.write_str("setting how many replicas commits wait for"),
            Self::ForgetPrimary => f.write_str("removing old replication settings"),
            Self::RecreateTables(..) => f.write_str("recreating the agent's tables"),
            Self::DeleteEpoch(_) => f.write_str("deleting an old row of tenure.epochs"),
            Self::EndConnections(_) => f.write_str("disconnecting replicas that are not members"),
            Self::EndClients => f.write_str("disconnecting clients"),
            Self::Fence => f.write_str("fencing the instance"),
            Self::Close { .. } => f.write_str("making the instance read-only"),
            Self::Assume(_) => f.write_str("recording the role of primary"),
            Self::Open(_) => f.write_str("promoting the instance"),
            Self::WriteEpoch(_) => f.write_str("recording the new epoch in tenure.epochs"),
            Self::WaitForReplicas(0) => f.write_str("turning off semi-synchronous replication"),
            Self::WaitForReplicas(_) => f.write_str("turning on semi-synchronous replication"),
            Self::CommitOnceMore(_) => f.write_str("committing a write to release waiting commits"),
            Self::ListEvents(_) => f.write_str("recording which scheduled events are enabled"),
            Self::EnableEvents(_) => f.write_str("enabling scheduled events"),
            Self::DisableEvents(_) | Self::TryDisableEvents(_) => {
                f.write_str("disabling scheduled events")
            }
            Self::HoldClients(_) => f.write_str("holding the clients back"),
            Self::Pause(_) => f.write_str("pausing writes"),
            Self::Resume => f.write_str("resuming writes"),
            Self::StopReceiver => f.write_str("stopping the replication I/O thread"),
            Self::KeepRelayLog(..) => f.write_str("protecting the relay log"),
            Self::StopApplier => f.write_str("stopping replication"),
            Self::HoldApplier => f.write_str("stopping the replication SQL thread"),
            Self::StartApplier(_) => f.write_str("starting the replication SQL thread"),
            Self::RestartReceiver => f.write_str("restarting the replication I/O thread"),
            Self::AwaitApplied(..) => f.write_str("waiting for the relay log to be applied"),
            Self::RemoveChannel(name) => write!(f, "removing the replication channel '{name}'"),
            Self::CreateAccountAt(primary) => {
                write!(f, "creating the replication account on {primary}")
            }
            Self::Attach { primary, .. } => write!(f, "setting up replication from {primary}"),
            Self::SaveTail(..) => f.write_str("saving errant transactions"),
            Self::CommitEmpty(primary, _) => {
                write!(f, "committing empty transactions on {primary}")
            }
            Self::Rewind(..) => f.write_str("resetting the binary log to the position of the data"),
            Self::SetPosition(_) => f.write_str("setting the GTID position"),
            Self::Reset(_) | Self::ResetToLead => {
                f.write_str("resetting the binary log of an empty instance")
            }
            Self::SwapData(_) => f.write_str("replacing the data directory with its copy"),
            Self::AskForCopy(_) => f.write_str(tenure_agent::driver::rejoin::COPY),
            Self::Copy(primary, _) => write!(f, "copying all data from {primary}"),
        }
    }
}
