//! Tells proxies whether an instance has the data that the log names.
//! `core/src/failover/vouching.rs` has the rule.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_client::pledge::{BarrierOffer, HELD_FOR, VouchAnswer, VouchRequest, Voucher};
use tenure_client::runner::SharedState;
use tenure_core::failover::vouching::{DataEvidence, Discrepancy};
use tenure_core::values::{Endpoint, ServiceName};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::driver::OperatorTools;
use crate::driver::clients::Gatekeeper;
use crate::driver::net::{ConnectionError, Denial};

/// How many questions about the primary may wait. Further proxies have to ask again.
const WAITING_MAX: usize = 1_024;
/// The pause between two logins at the primary, however many proxies ask.
const COMPARE_EVERY: Duration = Duration::from_millis(100);

/// A question about the instance at an address.
type Question = (Endpoint, oneshot::Sender<DataEvidence>);

/// The way to the task that compares the node's instance of one service with its primary.
pub(crate) struct Comparer {
    questions: mpsc::Sender<Question>,
    /// What that task has found that the instance's proxies need.
    barrier: watch::Receiver<BarrierOffer>,
    gatekeeper: Gatekeeper,
}

/// The questions that wait for that task.
pub(crate) struct Comparisons(mpsc::Receiver<Question>);

pub(crate) fn comparisons(
    barrier: watch::Receiver<BarrierOffer>,
    gatekeeper: Gatekeeper,
) -> (Comparer, Comparisons) {
    let (questions, asked) = mpsc::channel(WAITING_MAX);
    let comparer = Comparer {
        questions,
        barrier,
        gatekeeper,
    };
    (comparer, Comparisons(asked))
}

impl Comparer {
    async fn ask(&self, primary: Endpoint) -> Option<DataEvidence> {
        let (answer, answered) = oneshot::channel();
        self.questions.try_send((primary, answer)).ok()?;
        answered.await.ok()
    }
}

impl Comparisons {
    /// Answers the questions about addresses that the log has for the service. The proxy process is
    /// not trusted, and must not make the agent send its password elsewhere.
    pub(crate) async fn answer(
        mut self,
        tools: &dyn OperatorTools,
        is_instance: impl Fn(&Endpoint) -> bool,
    ) {
        let mut waiting = Vec::new();
        while self.0.recv_many(&mut waiting, WAITING_MAX).await > 0 {
            let mut found = BTreeMap::new();
            for (primary, answer) in waiting.drain(..) {
                if is_instance(&primary) && !found.contains_key(&primary) {
                    found.insert(primary.clone(), compare(tools, &primary).await);
                }
                let evidence = found.get(&primary).copied();
                let _proxy_has_gone = answer.send(evidence.unwrap_or(DataEvidence::Unknown));
            }
            sleep(COMPARE_EVERY).await;
        }
    }
}

async fn compare(tools: &dyn OperatorTools, primary: &Endpoint) -> DataEvidence {
    match tools.is_covered_by(primary).await {
        Ok(Some(true)) => DataEvidence::Vouches,
        Ok(Some(false)) => DataEvidence::Denies(Discrepancy::LacksWrites),
        // So does a store that is starting, or that does not know this host.
        Err(ConnectionError::Denied(Denial::Login(_)) | ConnectionError::Server { .. }) => {
            DataEvidence::Denies(Discrepancy::RefusesLogin)
        }
        // A proxy that has just started would serve an instance of which no agent can tell.
        Err(ConnectionError::Timeout(_)) => DataEvidence::Pending,
        Ok(None) | Err(_) => DataEvidence::Unknown,
    }
}

struct Witness {
    shared: Arc<SharedState>,
    comparers: BTreeMap<ServiceName, Comparer>,
}

/// Answers from what the agent has seen, and from the comparisons of the services that have them.
pub(crate) fn voucher(
    shared: Arc<SharedState>,
    comparers: BTreeMap<ServiceName, Comparer>,
) -> Voucher {
    let witness = Arc::new(Witness { shared, comparers });
    Box::new(move |request| {
        let witness = witness.clone();
        Box::pin(async move {
            let comparer = witness.comparers.get(&request.service);
            let gate = comparer.zip(request.gate);
            let evidence = witness.testify(request).await;
            VouchAnswer {
                gate: gate
                    .and_then(|(comparer, report)| comparer.gatekeeper.order_for(report.proxy)),
                evidence: evidence.unwrap_or(DataEvidence::Unknown),
                barrier: comparer.map_or_default(|comparer| comparer.barrier.borrow().clone()),
            }
        })
    })
}

impl Witness {
    async fn testify(&self, request: VouchRequest) -> Option<DataEvidence> {
        let mut seen = self.shared.lock().sightings(&request.service)?;
        if let Some(primary) = request.primary {
            let found = self.comparers.get(&request.service)?.ask(primary).await?;
            return Some(seen.borrow().of_primary(request.data?, found));
        }
        // So the proxy hears of an exit at once, before another process can have the address.
        let news = seen.wait_for(|seen| Some(seen.of_own(request.data)) != request.known);
        let order = async {
            let (comparer, report) = self.comparers.get(&request.service).zip(request.gate)?;
            comparer.gatekeeper.hear(report).await;
            Some(())
        };
        tokio::select! {
            // The gatekeeper must hear the report even if there is news already.
            biased;
            Some(()) = order => {}
            () = async { drop(timeout(HELD_FOR, news).await) } => {}
        }
        let latest = *seen.borrow();
        Some(latest.of_own(request.data))
    }
}
