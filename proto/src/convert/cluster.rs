//! Converts servers, settings and the history.

use super::field;
use crate::{ParseError, v1};
use tenure_core::records::{HistoryEntry, ServerRecord, ServerStatus, Settings};
use tenure_core::values::{Revision, ServerId, Timestamp};

fn status(field: &str, number: i32) -> Result<ServerStatus, ParseError> {
    match field::known(field, number)? {
        v1::ServerStatus::Unspecified => Err(field::unspecified(field)),
        v1::ServerStatus::Admitted => Ok(ServerStatus::Admitted),
        v1::ServerStatus::Retired => Ok(ServerStatus::Retired),
    }
}

impl From<ServerStatus> for v1::ServerStatus {
    fn from(status: ServerStatus) -> Self {
        match status {
            ServerStatus::Admitted => Self::Admitted,
            ServerStatus::Retired => Self::Retired,
        }
    }
}

pub(super) fn server_id(field: &str, id: u64) -> Result<ServerId, ParseError> {
    if id == 0 {
        return Err(ParseError::new(
            field,
            "is 0, which is not a valid server id",
        ));
    }
    Ok(ServerId(id))
}

impl TryFrom<v1::ServerRecord> for ServerRecord {
    type Error = ParseError;

    fn try_from(wire: v1::ServerRecord) -> Result<Self, ParseError> {
        Ok(Self {
            id: server_id("id", wire.id)?,
            raft: field::endpoint("raft", &wire.raft)?,
            api: field::endpoint("api", &wire.api)?,
            directory_id: wire.bound.then_some(0),
            status: status("status", wire.status)?,
            modified: Revision(wire.modified),
        })
    }
}

impl From<&ServerRecord> for v1::ServerRecord {
    fn from(server: &ServerRecord) -> Self {
        Self {
            id: server.id.0,
            raft: server.raft.as_str().to_owned(),
            api: server.api.as_str().to_owned(),
            // In an open cluster, a client with the directory's id could pose as the server. So the
            // message omits the id.
            bound: server.directory_id.is_some(),
            status: v1::ServerStatus::from(server.status).into(),
            modified: server.modified.0,
        }
    }
}

impl From<v1::Settings> for Settings {
    fn from(wire: v1::Settings) -> Self {
        Self {
            recovery: None,
            backed_up: None,
            shared: None,
            history_max: wire.history_max,
            clients_max: wire.clients_max,
            feature_level: wire.feature_level,
            modified: Revision(wire.modified),
        }
    }
}

impl From<&Settings> for v1::Settings {
    fn from(settings: &Settings) -> Self {
        Self {
            history_max: settings.history_max,
            clients_max: settings.clients_max,
            feature_level: settings.feature_level,
            modified: settings.modified.0,
        }
    }
}

impl TryFrom<v1::HistoryEntry> for HistoryEntry {
    type Error = ParseError;

    fn try_from(wire: v1::HistoryEntry) -> Result<Self, ParseError> {
        Ok(Self {
            revision: Revision(wire.revision),
            stamp: Timestamp(wire.stamp_ms),
            actor: field::note("actor", &wire.actor)?,
            what: field::reason("what", wire.what)?,
            reason: field::note("reason", &wire.reason)?,
            more: wire.more,
        })
    }
}

impl From<&HistoryEntry> for v1::HistoryEntry {
    fn from(entry: &HistoryEntry) -> Self {
        Self {
            revision: entry.revision.0,
            stamp_ms: entry.stamp.0,
            actor: entry.actor.as_str().to_owned(),
            what: Some(v1::Reason::of(&entry.what)),
            reason: entry.reason.as_str().to_owned(),
            more: entry.more,
        }
    }
}
