//! Tries the pledges while the servers are up. Otherwise a closed port would show only when it
//! stops the primary.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tenure_core::failover::{Fault, FaultKind, PledgeRequest};
use tenure_core::values::{Endpoint, Note};

use super::SharedState;
use crate::pledge::PledgeSender;

const EVERY: Duration = Duration::from_secs(3);

/// Runs until its future is dropped.
pub(super) async fn run(shared: Arc<SharedState>, asker: Arc<PledgeSender>) {
    loop {
        tokio::time::sleep(EVERY).await;
        let requests = shared.lock().machine.test_pledges();
        let tests = requests
            .iter()
            .map(|(agent, request)| fault(&asker, agent, request));
        let faults = join_all(tests).await;
        shared.lock().pledge_faults = faults.into_iter().flatten().collect();
    }
}

/// One lost request does no harm, because a primary asks several times in each lease.
async fn fault(asker: &PledgeSender, agent: &Endpoint, request: &PledgeRequest) -> Option<Fault> {
    asker.test(agent, request).await.err()?;
    let why = asker.test(agent, request).await.err()?;
    Some(Fault {
        kind: FaultKind::Pledges(request.of),
        why: Note::truncated(&why),
    })
}
