//! Commands on the records of servers.

use super::{ApplyResult, within_limit};
use crate::records::{ServerRecord, ServerStatus, Subject};
use crate::state::change::Change;
use crate::state::{Command, Record, Reject, RejectCode};
use crate::values::limits::SERVERS_MAX;
use crate::values::{Endpoint, ServerId};
use std::sync::Arc;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the router in mod.rs is exhaustive"
)]
pub(super) fn run(change: &mut Change<'_>, command: &Command) -> ApplyResult {
    match command {
        Command::AdmitServer { id, raft, api } => admit(change, *id, raft, api),
        Command::BindServer { id, directory_id } => bind(change, *id, *directory_id),
        Command::RetireServer { id } => retire(change, *id),
        other => unreachable!("{other:?} is not a command on servers"),
    }
}

pub(super) fn admit(
    change: &mut Change<'_>,
    id: ServerId,
    raft: &Endpoint,
    api: &Endpoint,
) -> ApplyResult {
    let directory_id = match change.state.servers.get(&id) {
        Some(known) if known.status == ServerStatus::Retired => return Err(used(id)),
        Some(known) if (&known.raft, &known.api) == (raft, api) => return Ok(None),
        Some(known) => known.directory_id,
        None => {
            within_limit(Subject::Servers, change.state.servers.len(), SERVERS_MAX)?;
            None
        }
    };
    let server = ServerRecord {
        id,
        raft: raft.clone(),
        api: api.clone(),
        directory_id,
        status: ServerStatus::Admitted,
        modified: change.revision,
    };
    change.put(Record::Server(Arc::new(server)));
    Ok(None)
}

fn bind(change: &mut Change<'_>, id: ServerId, directory_id: u128) -> ApplyResult {
    let known = admitted(change, id)?;
    match known.directory_id {
        Some(bound) if bound == directory_id => Ok(None),
        Some(_) => Err(Reject::new(
            RejectCode::DirectoryMismatch,
            Subject::Server(id),
        )),
        None => {
            let server = ServerRecord {
                directory_id: Some(directory_id),
                modified: change.revision,
                ..(*known).clone()
            };
            change.put(Record::Server(Arc::new(server)));
            Ok(None)
        }
    }
}

fn retire(change: &mut Change<'_>, id: ServerId) -> ApplyResult {
    let Some(known) = change.state.servers.get(&id).cloned() else {
        return Err(Reject::new(RejectCode::NotFound, Subject::Server(id)));
    };
    if known.status == ServerStatus::Admitted {
        let server = ServerRecord {
            status: ServerStatus::Retired,
            modified: change.revision,
            ..(*known).clone()
        };
        change.put(Record::Server(Arc::new(server)));
    }
    Ok(None)
}

pub(super) fn admitted(change: &Change<'_>, id: ServerId) -> Result<Arc<ServerRecord>, Reject> {
    match change.state.servers.get(&id) {
        Some(known) if known.status == ServerStatus::Admitted => Ok(known.clone()),
        Some(_) => Err(used(id)),
        None => Err(Reject::new(RejectCode::NotFound, Subject::Server(id))),
    }
}

fn used(id: ServerId) -> Reject {
    Reject::new(RejectCode::ServerIdUsed, Subject::Server(id))
}
