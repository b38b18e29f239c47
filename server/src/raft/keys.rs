//! Passes the keys of CAs from server to server.

use tenure_core::access::{Denied, Principal};
use tenure_core::records::Subject;
use tenure_proto::raft as pb;
use tonic::Status;

use super::peers::Peers;
use crate::caller::Caller;
use crate::clock;

/// Answers only a server whose key is recorded in the state. If a signature were enough, a thief of
/// the old CA's key would get the new key.
pub(super) fn answer(
    peers: &Peers,
    caller: &Caller,
    wanted: &[u8],
) -> Result<pb::KeysResponse, Status> {
    let Some((access, who)) = peers.access.as_ref().zip(caller.presented()) else {
        return Err(Status::permission_denied("an open cluster has no keys"));
    };
    let from = caller.address();
    let counts = match who.principal {
        Principal::Server(_) => access.identify(who),
        Principal::Node(_) | Principal::User(_) => Err(Denied::NotOwn),
    };
    if let Err(why) = counts {
        access
            .audit
            .refused(from, &Subject::Caller, "the CA's key", &why);
        return Err(Status::permission_denied(why.to_string()));
    }
    let signers = access.keyring.signers();
    let given = signers
        .iter()
        .find(|signer| signer.fingerprint().0 == wanted);
    if let Some(ca) = given.map(|signer| signer.fingerprint()) {
        tracing::info!(target: "audit", %from, "{} gets the key of CA {ca}", who.principal);
    }
    Ok(pb::KeysResponse {
        key: given.map(|signer| signer.key.pem()).unwrap_or_default(),
        cas: signers
            .iter()
            .map(|signer| signer.fingerprint().0.to_vec().into())
            .collect(),
        wall_ms: clock::wall().0,
    })
}
