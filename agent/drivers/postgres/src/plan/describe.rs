//! What operators read of each step.

use std::fmt;

use tenure_core::values::grammar;

use super::Step;

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stop => write!(f, "stopping the server"),
            Self::Start => write!(f, "starting the server"),
            Self::Restart(_) => write!(f, "restarting the server"),
            Self::Restore(..) => write!(f, "fetching WAL from the archive"),
            Self::ResumeReplay => write!(f, "resuming the replay"),
            Self::EndRecovery(_) => write!(f, "ending a recovery that waits for more WAL"),
            Self::Configure(values) => {
                let names = Vec::from_iter(values.keys().map(|setting| setting.name()));
                write!(f, "setting {}", grammar::listed(&names))
            }
            Self::StartFenced => write!(f, "creating standby.signal"),
            Self::WritePassfile => write!(f, "writing the standby's password file"),
            Self::Checkpoint => write!(f, "making a checkpoint"),
            Self::EndReceiver(_) => write!(f, "ending the WAL receiver"),
            Self::CompleteSegment => write!(f, "completing the first segment of its timeline"),
            Self::AskArchive => write!(f, "asking the archive for its timelines"),
            Self::Promote(_) => write!(f, "promoting the server"),
            Self::AwaitPromotion => write!(f, "waiting for the promotion"),
            Self::EndReaders => write!(f, "ending the queries that hold up the replay"),
            Self::EndSenders(_) => write!(f, "disconnecting replication clients"),
            Self::HoldClients(_) => write!(f, "holding the clients back"),
            Self::Depose(former) => write!(f, "fencing the former primary {former}"),
            Self::ReserveSlot(primary) => write!(f, "creating its slot at {primary}"),
            Self::Attach(link, _) => write!(f, "attaching to {}", link.primary),
            Self::WakeReceiver => write!(f, "reconnecting to the primary"),
            Self::SaveTail(_) => write!(f, "saving the WAL that exists only on this instance"),
            Self::AskForCopy(_) => write!(f, "asking for a copy of all data"),
            Self::CheckpointPrimary(primary) => write!(f, "making a checkpoint at {primary}"),
            Self::Rewind(..) => write!(f, "rewinding the data"),
            Self::Fetch(_, primary, _) => write!(f, "copying all data from {primary}"),
            Self::Swap(..) => write!(f, "replacing the data directory"),
            Self::Slots(_) => write!(f, "updating the replication slots"),
            Self::Rearchive(..) => write!(f, "archiving the former primary's WAL"),
        }
    }
}
