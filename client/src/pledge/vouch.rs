//! The questions of proxies: whether an instance has the data that the log names.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tenure_core::vouching::DataEvidence;
use tenure_core::{DataId, Endpoint, NodeId, ServiceName};
use tenure_proto::v1::{self, pledge_client::PledgeClient};
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::PledgeSender;

/// How long an agent delays an answer that the caller knows already.
pub const HELD_FOR: Duration = Duration::from_millis(500);

/// A proxy's question to an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "only for the agent")]
pub struct VouchRequest {
    /// The service of the instance.
    pub service: ServiceName,
    /// The identity that the log names for the agent's own instance. None if that is no member.
    pub data: Option<DataId>,
    /// The primary that the agent is to compare with its own instance. None asks about that
    /// instance itself.
    pub primary: Option<Endpoint>,
    /// The answer that the agent is to delay, for [`HELD_FOR`] at most.
    pub known: Option<DataEvidence>,
}

/// Answers the questions of proxies.
pub type Voucher = Box<dyn Fn(VouchRequest) -> BoxFuture<'static, DataEvidence> + Send + Sync>;

/// The place of a listener's [`Voucher`]. While it is empty, the agent cannot tell.
#[derive(Clone, Default)]
pub struct VoucherSlot(Arc<OnceLock<Voucher>>);

impl std::fmt::Debug for VoucherSlot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("VoucherSlot").finish_non_exhaustive()
    }
}

impl VoucherSlot {
    /// Lets this function answer from now on. Only the first call counts.
    pub fn fill(&self, voucher: Voucher) {
        self.0.get_or_init(|| voucher);
    }

    pub(super) async fn answer(&self, wire: v1::VouchRequest) -> Result<DataEvidence, Status> {
        let invalid = |why: &dyn std::fmt::Display| Status::invalid_argument(why.to_string());
        let primary = (!wire.primary.is_empty()).then(|| Endpoint::new(&wire.primary));
        let request = VouchRequest {
            service: ServiceName::new(&wire.service).map_err(|why| invalid(&why))?,
            data: wire.data.map(DataId),
            primary: primary.transpose().map_err(|why| invalid(&why))?,
            known: wire.known.map(|_| wire.known().into()),
        };
        Ok(match self.0.get() {
            Some(voucher) => voucher(request).await,
            None => DataEvidence::Unknown,
        })
    }
}

impl PledgeSender {
    /// Asks the agent of `node` in `cluster`. An agent that does not answer `within` this time, or
    /// is too old for the question, cannot tell. Call it within a runtime.
    pub async fn vouch(
        &self,
        cluster: &str,
        (node, agent): &(NodeId, Endpoint),
        request: VouchRequest,
        within: Duration,
    ) -> DataEvidence {
        let wire = v1::VouchRequest {
            cluster: cluster.to_owned(),
            service: request.service.to_string(),
            data: request.data.map(|data| data.0),
            primary: request.primary.map_or_default(|at| at.to_string()),
            known: request
                .known
                .map(|known| v1::DataEvidence::from(known).into()),
        };
        // A machine that is gone must not take as long as a slow answer may.
        let used = self.connection(agent, *node, super::ANSWER_WITHIN);
        let answered = timeout(within, PledgeClient::new(used.channel.clone()).vouch(wire)).await;
        let (mut connections, now) = (self.connections.lock(), Instant::now());
        let Ok(Ok(answer)) = answered else {
            connections.suspect(agent, &used, now);
            return DataEvidence::Unknown;
        };
        connections.answered(agent, &used, now);
        answer.get_ref().evidence().into()
    }
}
