//! The oracle of promise 10: the health that a client gets must agree with the writes that the
//! stores acknowledge.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_client::Consistency;
use tenure_core::health::Severity;
use tenure_core::records::Subject;
use tokio::time::{Instant, sleep, timeout};

use crate::library::{Message, client};
use crate::nodes::{self, Stores};

/// How often the oracle asks for the health, and how long it waits for it.
const EVERY: Duration = Duration::from_millis(400);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How long health and stores may disagree.
const SETTLES_WITHIN: Duration = Duration::from_secs(5);

/// Compares until the clients are told to stop.
pub async fn compare(stores: Stores, message: Arc<Message>) -> turmoil::Result {
    let (admin, subject) = (client()?.admin(), Subject::Service(nodes::service()));
    let mut agreed = Instant::now();
    while !message.stop.load(Ordering::Relaxed) {
        let before = stores.lock().acked;
        sleep(EVERY).await;
        let works = stores.lock().acked > before;
        let status = timeout(ANSWER_WITHIN, admin.status(Consistency::Linearizable)).await;
        let status = status
            .ok()
            .and_then(Result::ok)
            .filter(|status| !status.primaries.is_empty());
        let is_wrong = status.as_ref().is_some_and(|status| match works {
            true => {
                Severity::worst(
                    status
                        .findings
                        .iter()
                        .filter(|finding| finding.subject == subject),
                ) == Severity::Critical
            }
            false => status
                .primaries
                .iter()
                .any(|primary| primary.writes == "confirmed"),
        });
        if !is_wrong {
            agreed = Instant::now();
        } else if agreed.elapsed() > SETTLES_WITHIN {
            return Err(
                format!("writes are acknowledged: {works}, but the health is {status:?}").into(),
            );
        }
    }
    Ok(())
}
