//! Moves a server of the group to new addresses.

use std::collections::BTreeMap;

use openraft::ChangeMembers;
use tenure_core::state::Command;
use tenure_storage::types::ServerAddr;

use super::membership::{change, check_own_addresses, endpoint, require_leader};
use super::own::commit;
use super::{Consensus, group};
use crate::error::{MembershipError, Peer};
use crate::raft::LinkError;

/// Records the new addresses of a server that already runs there. Each step can be repeated.
pub(super) async fn relocate(consensus: &Consensus, peer: Peer) -> Result<(), MembershipError> {
    require_leader(consensus)?;
    let (raft, api) = (endpoint("raft", &peer.raft)?, endpoint("api", &peer.api)?);
    let (id, servers) = (peer.id, group::status(consensus.raft()).servers);
    let Some(known) = servers.iter().find(|known| known.peer.id == id) else {
        return Err(MembershipError::Invalid(format!(
            "server {id} is not a member of the cluster. Add it with `tenure raft add`"
        )));
    };
    let links = consensus.links();
    for other in &servers {
        // Servers may have swapped their addresses, so another's record counts only while it
        // answers there.
        if let Err(taken) = check_own_addresses(std::slice::from_ref(other), &peer)
            && links
                .check_api(other.peer.id.0, &other.peer.api)
                .await
                .is_ok()
        {
            return Err(taken);
        }
    }
    // A wrong address would cut the server off from other servers or from clients. So check both
    // addresses first.
    let missing = |what: &str, at: &str, why: LinkError| {
        MembershipError::Invalid(format!(
            "server {id} was not found at its new {what} address {at} ({why}). Start it there first, with its \
             data directory"
        ))
    };
    // This server needs no link to itself.
    if id != consensus.id() {
        let hello = links.hello(id.0, &peer.raft).await;
        hello.map_err(|why| missing("raft", &peer.raft, why))?;
    }
    let found = links.check_api(id.0, &peer.api).await;
    found.map_err(|why| missing("API", &peer.api, why))?;
    if known.peer != peer {
        let address = ServerAddr {
            raft: peer.raft.clone(),
            api: peer.api.clone(),
        };
        let nodes = BTreeMap::from([(id.0, address)]);
        change(consensus, ChangeMembers::SetNodes(nodes)).await?;
    }
    // Clients and agents read the addresses from this record.
    commit(consensus, Command::AdmitServer { id, raft, api }).await
}
