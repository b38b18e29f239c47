//! The task with which a new primary's agent fences the former primary, if that one's own agent has not.
//!
//! Without it, a client that is connected there would stay for ever. Where writes need no replica, it would go on
//! writing. The leader does not count on this fence: the instance may be out of reach.

use std::time::Duration;

use tenure_core::Endpoint;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::StoreError;

/// The pause after a failed attempt doubles from the first to the second.
const PAUSES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(2)];

/// Tries until the former primary is fenced or gone. Dropping this ends the task.
///
/// Drop it when the new primary loses its role, because the former one may then get the role back.
#[derive(Debug)]
pub struct Deposing(JoinHandle<()>);

impl Drop for Deposing {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Deposing {
    /// Starts the task. `attempt` returns whether it had to fence `former`. Must be called within a tokio runtime.
    pub fn start<F>(former: Endpoint, mut attempt: impl FnMut() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<bool, StoreError>> + Send,
    {
        Self(tokio::spawn(async move {
            let [mut pause, longest] = PAUSES;
            loop {
                match attempt().await {
                    Ok(false) | Err(StoreError::Refused) => return,
                    Ok(true) => {
                        return tracing::warn!(%former, "fenced the former primary, because its own agent had not done so");
                    }
                    Err(why) => {
                        tracing::warn!(%former, %why, "cannot check that the former primary is fenced; the agent keeps \
                            trying. If this lasts, check that the database there is down or takes no writes");
                    }
                }
                sleep(pause).await;
                pause = longest.min(pause * 2);
            }
        }))
    }
}
