//! The questions of proxies: whether an instance has the data that the log names.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tenure_core::failover::vouching::DataEvidence;
use tenure_core::values::{DataId, Endpoint, NodeId, ServiceName};
use tenure_proto::v1::{self, pledge_client::PledgeClient};
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::{GateOrder, GateReport, PledgeSender};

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
    /// None unless the proxy leads to the primary. Another order for it ends the delay too.
    pub gate: Option<GateReport>,
}

/// An agent's answer to a proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "only for the agent")]
pub struct VouchAnswer {
    /// Whether the instance has the data.
    pub evidence: DataEvidence,
    /// What a proxy needs while the agent's own instance is primary.
    pub barrier: BarrierOffer,
    /// None unless a switchover is under way.
    pub gate: Option<GateOrder>,
}

impl VouchAnswer {
    /// The answer of an agent that cannot tell.
    pub const UNKNOWN: Self = Self {
        evidence: DataEvidence::Unknown,
        barrier: BarrierOffer::Unknown,
        gate: None,
    };
}

/// Whether a primary may confirm a write that no replica has, so that its proxies must check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "only for the agent")]
pub enum BarrierOffer {
    /// The agent cannot tell, so a proxy goes on as before.
    #[default]
    Unknown,
    /// The instance needs no barrier, or the log names one.
    NotNeeded,
    /// It needs the barriers of this driver.
    Lent {
        /// The name of the driver.
        driver: String,
        /// The account for the barriers.
        login: LentLogin,
    },
}

/// An account without privileges, which an agent has made for the proxies.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "only for the agent")]
pub struct LentLogin {
    /// The account's name.
    pub username: String,
    /// Its password.
    pub password: String,
}

impl std::fmt::Debug for LentLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LentLogin({:?})", self.username)
    }
}

impl From<VouchAnswer> for v1::VouchResponse {
    fn from(answer: VouchAnswer) -> Self {
        Self {
            evidence: v1::DataEvidence::from(answer.evidence).into(),
            gate: answer.gate.map(Into::into),
            barrier: match answer.barrier {
                BarrierOffer::Unknown => None,
                BarrierOffer::NotNeeded => Some(v1::BarrierOffer::default()),
                BarrierOffer::Lent { driver, login } => Some(v1::BarrierOffer {
                    driver,
                    username: login.username,
                    password: login.password,
                }),
            },
        }
    }
}

impl From<v1::VouchResponse> for VouchAnswer {
    fn from(wire: v1::VouchResponse) -> Self {
        Self {
            evidence: wire.evidence().into(),
            gate: wire.gate.map(Into::into),
            barrier: match wire.barrier {
                None => BarrierOffer::Unknown,
                Some(offer) if offer.driver.is_empty() => BarrierOffer::NotNeeded,
                Some(offer) => BarrierOffer::Lent {
                    driver: offer.driver,
                    login: LentLogin {
                        username: offer.username,
                        password: offer.password,
                    },
                },
            },
        }
    }
}

/// Answers the questions of proxies.
pub type Voucher = Box<dyn Fn(VouchRequest) -> BoxFuture<'static, VouchAnswer> + Send + Sync>;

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

    pub(super) async fn answer(&self, wire: v1::VouchRequest) -> Result<VouchAnswer, Status> {
        let invalid = |why: &dyn std::fmt::Display| Status::invalid_argument(why.to_string());
        let primary = (!wire.primary.is_empty()).then(|| Endpoint::new(&wire.primary));
        let request = VouchRequest {
            service: ServiceName::new(&wire.service).map_err(|why| invalid(&why))?,
            data: wire.data.map(DataId),
            primary: primary.transpose().map_err(|why| invalid(&why))?,
            known: wire.known.map(|_| wire.known().into()),
            gate: wire.gate.map(Into::into),
        };
        Ok(match self.0.get() {
            Some(voucher) => voucher(request).await,
            None => VouchAnswer::UNKNOWN,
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
    ) -> VouchAnswer {
        let wire = v1::VouchRequest {
            cluster: cluster.to_owned(),
            service: request.service.to_string(),
            data: request.data.map(|data| data.0),
            primary: request.primary.map_or_default(|at| at.to_string()),
            gate: request.gate.map(Into::into),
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
            return VouchAnswer::UNKNOWN;
        };
        connections.answered(agent, &used, now);
        answer.into_inner().into()
    }
}
