//! Turns the requests of admins into commands.

use std::collections::BTreeSet;

use tenure_core::access::{
    AccessCommand, AccessRole, Fingerprint, Identity, JOIN_TOKEN_LASTS_MAX, JoinTokenRecord,
    Principal, Rights,
};
use tenure_core::records::NodeRef;
use tenure_core::state::State;
use tenure_core::values::{Endpoint, Millis, ServiceName, Timestamp, UserName};
use tenure_identity::{JoinToken, PrivateKey, Signer, fingerprint};
use tenure_proto::v1;
use tenure_storage::work;
use tonic::Status;

use super::{Service, failed};
use crate::api::{parse, refusal};
use crate::caller::Author;
use crate::clock;
use crate::consensus::MembershipError;

/// Maximum number of server addresses in a join token. The invited caller needs only one server
/// that answers.
const ADDRESSES: usize = 3;

impl Service {
    pub(super) async fn new_invite(
        &self,
        author: &Author,
        request: v1::InviteRequest,
    ) -> Result<String, Status> {
        let (role, services) = (role(&request.role)?, services(&request.services)?);
        let name = parse::optional(&request.name, |name| {
            UserName::new(name).map_err(refusal::invalid)
        })?;
        if !(1..=JOIN_TOKEN_LASTS_MAX.0).contains(&request.valid_ms) {
            return Err(refusal::invalid(
                "valid_ms: a join token must be valid for at least 1 ms and at most a week",
            ));
        }
        let ca = self.signer().await?.fingerprint();
        let mut group = self.consensus.group().servers;
        group.sort_by_key(|server| (!server.leader, !server.voter));
        let servers = group
            .iter()
            .filter_map(|server| Endpoint::new(&server.peer.api).ok());
        let line = JoinToken::new(role, name.is_some(), ca, servers.take(ADDRESSES).collect())
            .map_err(failed)?;
        let invite = JoinTokenRecord {
            id: fingerprint(&line.secret),
            name,
            rights: Rights { role, services },
            lasts: (request.lasts_ms > 0).then_some(Millis(request.lasts_ms)),
            uses: request.uses,
            valid: Some(Millis(request.valid_ms)),
            replaces: request.replaces,
            until: Timestamp(clock::wall().0.saturating_add(request.valid_ms)),
            by: author
                .by
                .clone()
                .ok_or_else(|| failed("cannot create a join token for an anonymous client"))?,
        };
        self.commit(author, AccessCommand::Invite(invite)).await?;
        Ok(line.text())
    }

    fn newest(&self) -> Option<Fingerprint> {
        self.consensus
            .reader()
            .read(|state| Some(state.access().cas.last()?.key))
    }

    /// Makes a new CA. Its key is on this server's disk before the log names it.
    pub(super) async fn next_ca(&self) -> Result<AccessCommand, Status> {
        let before = self.signer().await?;
        let key = PrivateKey::generate().map_err(failed)?;
        let next = Signer {
            key: key.clone(),
            ..before.clone()
        };
        let ca = next.ca(Some(&before)).map_err(failed)?;
        let (access, succeeds) = (self.access()?.clone(), self.newest());
        work::blocking(move || access.keyring.add(key))
            .await
            .map_err(failed)?
            .map_err(failed)?;
        Ok(AccessCommand::AddCa { succeeds, ca })
    }

    /// Every server must have the new key first. Otherwise the loss of one disk could lock
    /// everybody out.
    pub(super) async fn retirement(&self, force: bool) -> Result<AccessCommand, Status> {
        let access = self.lead().await?;
        let keep = self
            .newest()
            .ok_or_else(|| refusal::no_quorum("the cluster has no CA yet"))?;
        for peer in self
            .consensus
            .group()
            .servers
            .into_iter()
            .map(|server| server.peer)
        {
            let has_it = if peer.id == self.consensus.id() {
                access.keyring.holds(keep).is_some()
            } else {
                let answer = self.consensus.links().keys(&peer, None).await;
                answer.is_ok_and(|answer| answer.cas.iter().any(|key| key[..] == keep.0))
            };
            if !has_it {
                return Err(refusal::membership(MembershipError::Invalid(format!(
                    "server {} does not have the new CA's key yet. Start that server, or remove it from the \
                     cluster, and try again",
                    peer.id
                ))));
            }
        }
        Ok(AccessCommand::RetireCas { keep, force })
    }
}

pub(super) fn revocation(
    state: &State,
    request: &v1::RevokeRequest,
) -> Result<AccessCommand, Status> {
    if let Some(id) = request.target.strip_prefix("invite/") {
        let found = state
            .access()
            .invites
            .keys()
            .find(|invite| invite.to_string() == id);
        return found
            .copied()
            .map(AccessCommand::Withdraw)
            .ok_or_else(missing);
    }
    let of = find(state, &request.target)
        .ok_or_else(missing)?
        .principal
        .clone();
    Ok(AccessCommand::Revoke {
        of,
        now: request.now,
    })
}

pub(super) fn new_rights(
    state: &State,
    request: &v1::SetRightsRequest,
) -> Result<AccessCommand, Status> {
    let identity = find(state, &request.target).ok_or_else(missing)?;
    let rights = Rights {
        role: parse::optional(&request.role, role)?.unwrap_or(identity.rights.role),
        services: &(&identity.rights.services | &services(&request.allow)?)
            - &services(&request.deny)?,
    };
    Ok(AccessCommand::SetRights {
        of: identity.principal.clone(),
        expected: identity.modified,
        rights,
    })
}

fn find<'a>(state: &'a State, target: &str) -> Option<&'a Identity> {
    let principal = match target.split_once('/')? {
        ("node", name) => Principal::Node(state.find_node(&NodeRef::Name(name.parse().ok()?))?.id),
        ("user", name) => Principal::User(name.parse().ok()?),
        (_, _) => return None,
    };
    state.access().identities.get(&principal).map(AsRef::as_ref)
}

fn missing() -> Status {
    refusal::not_found("there is no such node, user or join token. `tenure access who` lists them")
}

fn role(text: &str) -> Result<AccessRole, Status> {
    AccessRole::parse(text).ok_or_else(|| {
        refusal::invalid(format!(
            "role: must be one of {}",
            tenure_core::values::grammar::join(&AccessRole::ALL, ", ")
        ))
    })
}

pub(super) fn services(names: &[String]) -> Result<BTreeSet<ServiceName>, Status> {
    names.iter().map(|name| parse::service(name)).collect()
}
