//! The server's own commands. Repeating one is harmless, so it needs no request id.

use tenure_core::access::Principal;
use tenure_core::state::{Command, Envelope, Outcome};
use tenure_core::values::Note;
use tenure_storage::format::encode_command;
use tenure_storage::types::Payload;

use super::Consensus;
use crate::clock;
use crate::error::MembershipError;

/// The actor that the history names for the leader's duties.
pub(super) const LEADER: &str = "leader";
/// Largest log entry for such a command, in bytes. The log takes far larger ones.
const BYTES_MAX: usize = 16 << 20;

/// The log entry for a command.
pub(super) fn payload(
    consensus: &Consensus,
    actor: &str,
    by: Option<Principal>,
    command: Command,
) -> Result<Payload, String> {
    consensus
        .admit(&command)
        .map_err(|error| error.to_string())?;
    let actor = Note::new(actor).map_err(|error| error.to_string())?;
    let entry = encode_command(&Envelope {
        by,
        request: None,
        actor,
        stamp: clock::wall(),
        command,
    });
    if entry.len() > BYTES_MAX {
        let bytes = entry.len();
        return Err(format!(
            "the command has {bytes} bytes, and the limit for one log entry is {BYTES_MAX}"
        ));
    }
    Ok(Payload(entry))
}

/// Commits a command.
pub(super) async fn commit(consensus: &Consensus, command: Command) -> Result<(), MembershipError> {
    let author = consensus.1.as_deref();
    let (actor, by) = author.map_or((LEADER, None), |author| {
        (author.actor.as_str(), author.by.clone())
    });
    let payload = payload(consensus, actor, by, command).map_err(MembershipError::Invalid)?;
    match consensus.propose(payload).await? {
        Outcome::Done(_) | Outcome::Answered { .. } => Ok(()),
        Outcome::Rejected(reject) => Err(MembershipError::Rejected(reject)),
    }
}
