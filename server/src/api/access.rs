//! The Access service: invites, identities, and the CA.

mod admin;
mod keys;
pub(super) mod reconcile;
mod who;

use std::sync::Arc;

use tenure_core::access::AccessCommand;
use tenure_core::state::Command;
use tenure_core::values::Revision;
use tenure_identity::Signer;
use tenure_proto::v1;
use tonic::{Request, Response, Status};

use super::{command, parse, read::Reads, refusal};
use crate::Reply;
use crate::access::Access;
use crate::caller::{Author, Caller};
use crate::consensus::Consensus;

/// Largest request, in bytes. Anonymous clients may call this service.
pub(super) const REQUEST_BYTES_MAX: usize = 64 << 10;

pub(super) struct Service {
    pub(super) consensus: Consensus,
    pub(super) reads: Reads,
    pub(super) hub: Arc<crate::hub::HeartbeatHub>,
}

impl Service {
    fn access(&self) -> Result<&Arc<Access>, Status> {
        let open = || {
            refusal::invalid(
                "this cluster is open (it runs without TLS), so it has no users, certificates or join tokens. \
                 `tenure init` creates a secure cluster",
            )
        };
        self.consensus.access().ok_or_else(open)
    }

    /// Refuses unless this server leads. On success, this server's state is current.
    async fn lead(&self) -> Result<&Arc<Access>, Status> {
        let access = self.access()?;
        refusal::unless_leading(&self.consensus)?;
        self.reads.read(None, |_| ()).await?;
        Ok(access)
    }

    /// The CA with which this leader signs.
    async fn signer(&self) -> Result<Signer, Status> {
        let keyring = &self.lead().await?.keyring;
        let signer = self
            .consensus
            .reader()
            .read(|state| keyring.signer(&state.access().cas));
        signer.ok_or_else(|| {
            refusal::no_quorum("the leader does not have the CA's key yet; try again shortly")
        })
    }

    async fn commit(&self, author: &Author, what: AccessCommand) -> Result<Revision, Status> {
        let outcome = command::commit(
            &self.consensus,
            "request",
            None,
            author,
            Command::Access(Box::new(what)),
        )
        .await?;
        let done = outcome
            .into_result()
            .map_err(|reject| refusal::rejected(&reject))?;
        Ok(done.revision)
    }

    async fn change(&self, author: &Author, what: AccessCommand) -> Reply<v1::AccessChanged> {
        let revision = self.commit(author, what).await?.0;
        Ok(Response::new(v1::AccessChanged { revision }))
    }
}

fn failed(why: impl ToString) -> Status {
    Status::internal(why.to_string())
}

#[tonic::async_trait]
impl v1::access_server::Access for Service {
    async fn enrol(&self, request: Request<v1::EnrolRequest>) -> Reply<v1::Issued> {
        self.redeem(Caller::of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn sponsor(&self, request: Request<v1::SponsorRequest>) -> Reply<v1::Issued> {
        self.add_ephemeral_node(Caller::of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn key_proxy(&self, request: Request<v1::KeyProxyRequest>) -> Reply<v1::Issued> {
        self.add_proxy_key(Caller::of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn standing(&self, request: Request<v1::StandingRequest>) -> Reply<v1::StandingResponse> {
        let mut standing = self.standing_of(Caller::of(&request)).await?;
        if request.get_ref().for_browser {
            standing.browser_ca = self.browser_ca().await?;
        }
        Ok(Response::new(standing))
    }

    async fn renew(&self, request: Request<v1::RenewRequest>) -> Reply<v1::Issued> {
        self.add_key(Caller::of(&request), request.into_inner())
            .await
            .map(Response::new)
    }

    async fn confirm(&self, request: Request<v1::ConfirmRequest>) -> Reply<v1::AccessChanged> {
        let who = self.owner(&Caller::of(&request))?;
        let what = AccessCommand::Confirm {
            of: who.principal,
            key: who.key,
        };
        self.change(&parse::author(&request, "")?, what).await
    }

    async fn invite(&self, request: Request<v1::InviteRequest>) -> Reply<v1::InviteResponse> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        let line = self.new_invite(&author, request.into_inner()).await?;
        Ok(Response::new(v1::InviteResponse { line }))
    }

    async fn revoke(&self, request: Request<v1::RevokeRequest>) -> Reply<v1::AccessChanged> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        self.lead().await?;
        let what = self
            .consensus
            .reader()
            .read(|state| admin::revocation(state, request.get_ref()))?;
        self.change(&author, what).await
    }

    async fn set_rights(&self, request: Request<v1::SetRightsRequest>) -> Reply<v1::AccessChanged> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        self.lead().await?;
        let what = self
            .consensus
            .reader()
            .read(|state| admin::new_rights(state, request.get_ref()))?;
        self.change(&author, what).await
    }

    async fn who(&self, _: Request<v1::WhoRequest>) -> Reply<v1::WhoResponse> {
        let places = self.access()?.places();
        let (_, entries) = self
            .reads
            .read(None, |state| who::entries(state, &places))
            .await?;
        Ok(Response::new(v1::WhoResponse { entries }))
    }

    async fn rotate_ca(&self, request: Request<v1::RotateCaRequest>) -> Reply<v1::AccessChanged> {
        let author = parse::author(&request, &request.get_ref().actor)?;
        let what = if request.get_ref().finish {
            self.retirement(request.get_ref().force).await?
        } else {
            self.next_ca().await?
        };
        self.change(&author, what).await
    }
}
