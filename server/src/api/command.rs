//! From a command to a log entry: stamp, encode, propose.

use super::refusal;
use crate::{caller::Author, clock, consensus::Consensus};
use tenure_core::copies::CopiesCommand;
use tenure_core::state::{Ask, Command, Done, Envelope, Outcome, RequestId};
use tenure_core::values::ServiceName;
use tenure_storage::format::encode_command;
use tenure_storage::types::Payload;
use tonic::Status;

/// Largest log entry that this server proposes, in bytes. One append can carry far more.
const ENTRY_BYTES_MAX: usize = 1 << 20;

/// Commits a command for the copies of a service. Repeating it is harmless, so it carries no
/// request id.
pub(super) async fn on_copies(
    consensus: &Consensus,
    author: &Author,
    service: ServiceName,
    what: CopiesCommand,
) -> Result<Outcome, Status> {
    let command = Command::Copies { service, what };
    match commit(consensus, "items", None, author, command).await? {
        Outcome::Rejected(reject) => Err(refusal::rejected(&reject)),
        other @ (Outcome::Done(_) | Outcome::Answered { .. }) => Ok(other),
    }
}

/// Refuses a command that its author may not commit. `apply` checks again, but that costs an entry
/// in the log.
pub(super) fn permit(
    consensus: &Consensus,
    author: &Author,
    command: &Command,
) -> Result<(), Status> {
    let Some(by) = &author.by else {
        return Ok(());
    };
    let allowed = consensus.reader().read(|state| {
        let allowed = state.may(by, Ask::Command(command), clock::wall());
        allowed.map_err(|why| (state.subject(by), why))
    });
    let Err((who, why)) = allowed else {
        return Ok(());
    };
    // A follower may not know a newly granted right yet. So only the leader denies the command.
    refusal::unless_leading(consensus)?;
    Err(refusal::denied(
        consensus,
        author.from,
        who,
        "a command",
        why,
    ))
}

/// Keeps the reserve of a full disk for failovers, and for the commands that end the trouble. A
/// server whose disk runs out stops, and cannot start again.
fn check_space(consensus: &Consensus, author: &Author, command: &Command) -> Result<(), Status> {
    let Some(shortage) = consensus.log_shortage().filter(|_| consensus.leads()) else {
        return Ok(());
    };
    let helps = matches!(
        command,
        Command::Access(_)
            | Command::OpenClient
            | Command::JoinNode { .. }
            | Command::Review { .. }
            | Command::RemoveNode { .. }
            | Command::RemoveService { .. }
            | Command::RemoveInstance { .. }
            | Command::ReleaseInstance { .. }
            | Command::RemovePin { .. }
            | Command::RemovePause { .. }
    );
    if helps && consensus.take_from_reserve(author.by.as_ref()) {
        return Ok(());
    }
    Err(refusal::overloaded(shortage.to_string()))
}

/// Commits a command. `field` is the field of the request that has its content.
pub(super) async fn commit(
    consensus: &Consensus,
    field: &str,
    request: Option<RequestId>,
    author: &Author,
    command: Command,
) -> Result<Outcome, Status> {
    permit(consensus, author, &command)?;
    check_space(consensus, author, &command)?;
    if let Err(reject) = consensus.admit(&command) {
        // A follower may not know yet that the upgrade is finalized.
        refusal::unless_leading(consensus)?;
        return Ok(Outcome::Rejected(reject));
    }
    let payload = encode_command(&Envelope {
        by: author.by.clone(),
        request,
        actor: author.actor.clone(),
        stamp: clock::wall(),
        command,
    });
    if payload.len() > ENTRY_BYTES_MAX {
        let bytes = payload.len();
        return Err(refusal::invalid(format!(
            "{field}: needs {bytes} bytes, and the limit for one log entry is {ENTRY_BYTES_MAX}; \
             send it in parts"
        )));
    }
    if let Some((by, access)) = author.by.as_ref().zip(consensus.access())
        && consensus.leads()
        && !access.budgets.take(by, payload.len())
    {
        let most = super::budget::BYTES_PER_S >> 20;
        return Err(refusal::overloaded(format!(
            "{by} has exceeded the limit of {most} MiB of commands a second; send them more slowly"
        )));
    }
    let outcome = consensus.propose(Payload(payload)).await;
    match &outcome {
        Ok(Outcome::Done(Done { revision, .. }) | Outcome::Answered { revision, .. }) => {
            tracing::debug!(revision = revision.0, "committed");
        }
        Ok(Outcome::Rejected(reject)) => tracing::debug!(%reject, "committed, and rejected"),
        Err(why) => tracing::debug!(%why, "no commit is known"),
    }
    outcome.map_err(refusal::propose)
}
