//! Calls an agent at its pledge port, and asks which log it follows.
//!
//! An agent connects only to the servers that it knows. So without this call, a restore at a new
//! address would never hear of it, and neither would the servers that a restore has replaced.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::access::Principal;
use tenure_core::recovery::Allegiance;
use tenure_core::values::{Endpoint, NodeId};
use tenure_identity::Presented;
use tenure_proto::net::{Security, TlsIdentity};
use tenure_proto::v1::{self, pledge_client::PledgeClient};
use tokio::time::timeout;
use tonic::transport;

const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// The most calls that one process has open.
pub(crate) const AT_ONCE: usize = 64;

/// Why an agent has not answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// Nothing came back in time, as from a machine that is off or cut off.
    #[error("no answer")]
    TimedOut,
    /// The agent at that address is that of another node.
    #[error("another node answers there")]
    OtherNode,
    /// The connection or the request has failed.
    #[error("{0}")]
    Failed(String),
}

/// Calls the agent of `node`. `own` is a server's identity, and None in an open cluster.
pub(crate) async fn call(
    own: Option<&TlsIdentity>,
    node: NodeId,
    address: &Endpoint,
    request: v1::CallRequest,
) -> Result<Allegiance, CallError> {
    let expect = move |other: &Presented| match other.vouched {
        true if other.principal == Principal::Node(node) => Ok(()),
        true => Err(CallError::OtherNode.to_string()),
        false => Err("its certificate is from another CA".to_owned()),
    };
    let security = own.map(|own| Security::Mutual(own.clone(), Arc::new(expect)));
    let target = transport::Endpoint::from_shared(format!("http://{address}"))
        .map_err(|why| CallError::Failed(why.to_string()))?
        .connect_timeout(2 * ANSWER_WITHIN);
    let mut client = PledgeClient::new(security.unwrap_or_default().connect_lazy(&target))
        .max_decoding_message_size(1 << 10);
    let answer = timeout(ANSWER_WITHIN, client.call(request)).await;
    let answer = answer.map_err(|_| CallError::TimedOut)?.map_err(|status| {
        let causes =
            std::iter::successors(std::error::Error::source(&status), |error| error.source());
        let first = causes.last().map(ToString::to_string);
        CallError::Failed(first.unwrap_or_else(|| status.message().to_owned()))
    })?;
    let answer = answer.into_inner();
    if ![0, node.0].contains(&answer.node) {
        return Err(CallError::OtherNode);
    }
    Ok(answer.into())
}
