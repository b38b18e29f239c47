//! Passes a call on to another server, for a client that can reach only one address.
//!
//! Behind a tunnel or a TCP balancer, a client cannot follow a hint to the leader. So it names the
//! server that it wants in the header [`RELAY_HEADER`], and whichever server it reaches forwards
//! the call. That server connects with its own key and [names the caller](impersonation), so the
//! caller's rights apply as on a direct call.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, header::USER_AGENT};
use axum::middleware::Next;
use axum::response::Response;
use parking_lot::Mutex;
use tenure_core::values::ServerId;
use tenure_proto::net::{Channel, RELAY_HEADER};
use tonic::Status;
use tonic::codegen::Service as _;

use super::{authorizer::impersonation, refusal};
use crate::caller::Caller;
use crate::consensus::Consensus;

/// The connections for relayed calls, by the server and its address.
#[derive(Clone)]
pub(super) struct Relay {
    consensus: Consensus,
    channels: Arc<Mutex<BTreeMap<ServerId, (String, Channel)>>>,
}

impl Relay {
    pub(super) fn new(consensus: Consensus) -> Self {
        let channels = Arc::default();
        Self {
            consensus,
            channels,
        }
    }

    /// The channel to the other server of the group that has this API address. None if there is no
    /// such server, so a caller cannot make this one connect anywhere else.
    fn channel(&self, api: &HeaderValue) -> Option<Channel> {
        let mut peers = self
            .consensus
            .group()
            .servers
            .into_iter()
            .map(|server| server.peer);
        let peer = peers.find(|peer| peer.id != self.consensus.id() && *api == peer.api)?;
        let mut channels = self.channels.lock();
        if channels
            .get(&peer.id)
            .is_none_or(|(known, _)| *known != peer.api)
        {
            let channel = self.consensus.links().api_channel(peer.id.0, &peer.api)?;
            channels.insert(peer.id, (peer.api, channel));
        }
        channels.get(&peer.id).map(|(_, channel)| channel.clone())
    }
}

/// Forwards a call that is meant for another server, and serves any other. The authorizer has
/// admitted the caller already.
pub(super) async fn forward(
    State(relay): State<Relay>,
    mut request: Request,
    next: Next,
) -> Response {
    // The forwarded call lacks the header, so it travels no further.
    let wanted = request.headers_mut().remove(RELAY_HEADER);
    let wanted = wanted.filter(|_| is_relayed(request.uri().path()));
    let Some(mut channel) = wanted.and_then(|api| relay.channel(&api)) else {
        return next.run(request).await;
    };
    let caller: Caller = request.extensions().get().cloned().unwrap_or_default();
    request.headers_mut().remove(USER_AGENT);
    if relay.consensus.is_secure() {
        let Ok(name) = HeaderValue::try_from(impersonation::user_agent(&caller)) else {
            return Status::internal("cannot name the caller of a relayed call").into_http();
        };
        request.headers_mut().insert(USER_AGENT, name);
    }
    request.extensions_mut().clear();
    let sending = async {
        std::future::poll_fn(|context| channel.poll_ready(context)).await?;
        channel.call(request.map(tonic::body::Body::new)).await
    };
    match sending.await {
        Ok(response) => response.map(axum::body::Body::new),
        Err(why) if has_not_connected(&why) => {
            refusal::no_quorum("the server that should answer cannot be reached from this one")
                .into_http()
        }
        // Without details, the client takes this for a broken connection with an unknown outcome.
        Err(why) => {
            Status::unavailable(format!("the call could not be relayed: {why}")).into_http()
        }
    }
}

/// Any server answers a watch or a health check by itself. Such streams last, and would fill the
/// one connection that all relayed calls share.
fn is_relayed(path: &str) -> bool {
    path.starts_with("/tenure.v1.") && !path.ends_with("/Watch") && !path.ends_with("/Attend")
}

fn has_not_connected(error: &tonic::transport::Error) -> bool {
    let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
    causes.any(|cause| cause.is::<tonic::ConnectError>())
}
