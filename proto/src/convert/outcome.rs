//! Converts request ids and outcomes.

use crate::{ParseError, v1, v1::execute_response::Created as WireCreated};
use tenure_core::state::{Created, Done, Reject, RejectCode, RequestId};
use tenure_core::values::{ClientId, Epoch, NodeId, Revision};

impl TryFrom<v1::RequestId> for RequestId {
    type Error = ParseError;

    fn try_from(wire: v1::RequestId) -> Result<Self, ParseError> {
        if wire.client == 0 {
            return Err(ParseError::new(
                "client",
                "is 0, which is not a valid client id",
            ));
        }
        if wire.sequence == 0 {
            return Err(ParseError::new(
                "sequence",
                "is 0: requests are counted from 1",
            ));
        }
        if wire.first_incomplete > wire.sequence {
            let why = format!(
                "is {}, which is above this request's sequence ({})",
                wire.first_incomplete, wire.sequence
            );
            return Err(ParseError::new("first_incomplete", why));
        }
        Ok(Self {
            client: ClientId(wire.client),
            sequence: wire.sequence,
            first_incomplete: wire.first_incomplete,
        })
    }
}

impl From<RequestId> for v1::RequestId {
    fn from(request: RequestId) -> Self {
        Self {
            client: request.client.0,
            sequence: request.sequence,
            first_incomplete: request.first_incomplete,
        }
    }
}

impl From<Done> for v1::ExecuteResponse {
    fn from(done: Done) -> Self {
        let created = done.created.map(|created| match created {
            Created::Node(id) => WireCreated::Node(id.0),
            Created::Client(id) => WireCreated::Client(id.0),
            Created::Epoch(epoch) => WireCreated::Epoch(epoch.0),
        });
        Self {
            revision: done.revision.0,
            created,
        }
    }
}

impl From<v1::ExecuteResponse> for Done {
    fn from(wire: v1::ExecuteResponse) -> Self {
        let created = wire.created.map(|created| match created {
            WireCreated::Node(id) => Created::Node(NodeId(id)),
            WireCreated::Client(id) => Created::Client(ClientId(id)),
            WireCreated::Epoch(epoch) => Created::Epoch(Epoch(epoch)),
        });
        Self {
            revision: Revision(wire.revision),
            created,
        }
    }
}

impl TryFrom<v1::Reason> for Reject {
    type Error = ParseError;

    /// Refuses an unknown code; the caller then shows the sentence. Accepts a known code even if
    /// its values are unreadable, because clients decide on retries by the code.
    fn try_from(wire: v1::Reason) -> Result<Self, ParseError> {
        let code: RejectCode = serde_json::from_value(wire.code.as_str().into())
            .map_err(|_| ParseError::new("code", "is one that this build does not know"))?;
        let known = wire.known();
        Ok(known.unwrap_or_else(|| Self::new(code, wire.unknown())))
    }
}

impl From<&Reject> for v1::Reason {
    fn from(reject: &Reject) -> Self {
        Self::of(reject)
    }
}
