//! Tries the fence of the node's instance again and again, because its files, its unit and their
//! rights can change at any time, and nothing else would show that before a failure.

use std::time::Duration;

use tenure_core::records::Instance;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::driver::{FenceStage, OperatorTools};

/// A trial may start the helper and the database's program, so it is rarer than the other tests.
const EVERY: Duration = Duration::from_secs(8);
/// The pause after a first failure, which may come from a change of role or a restart, and while
/// the instance does not serve.
const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// The pause while a reported failure lasts.
const REPEAT_EVERY: Duration = Duration::from_secs(3);

/// What the agent does about the fence of its instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Duty {
    /// Whether the instance must restart fenced. So must one that fails, or is still being copied.
    arms: bool,
    /// None while the instance does not serve, which has a finding of its own.
    tries: Option<FenceStage>,
}

impl Duty {
    pub(super) fn of(instance: &Instance, has_primary: bool) -> Self {
        let report = &instance.report;
        Self {
            arms: has_primary && report.facts.from_agent && report.facts.unmanaged.is_none(),
            tries: (report.health.serves()).then(|| FenceStage::of(instance, has_primary)),
        }
    }
}

/// Runs until its future is dropped. `report` gets the reason once two trials in a row have failed,
/// and None once one has succeeded.
pub(super) async fn repeat(
    tools: &dyn OperatorTools,
    mut duty: watch::Receiver<Duty>,
    report: impl Fn(Option<String>),
) {
    let (mut has_failed, mut is_armed) = (false, false);
    loop {
        let now = *duty.borrow_and_update();
        let armed = match now.arms && !is_armed {
            true => tools.arm_fence().await,
            false => Ok(()),
        };
        let tried = match now.tries {
            Some(stage) => tools.try_fence(stage).await,
            None => Ok(()),
        };
        is_armed = now.arms && armed.is_ok() && tried.is_ok();
        // The operator's own settings may be enough. Otherwise the failure to arm says more.
        let outcome = tried.map_err(|why| armed.err().unwrap_or(why));
        let had_failed = std::mem::replace(&mut has_failed, outcome.is_err());
        let pause = match outcome {
            Ok(()) => {
                report(None);
                now.tries.map_or(AGAIN_AFTER, |_| EVERY)
            }
            Err(why) if had_failed => {
                report(Some(why.to_string()));
                REPEAT_EVERY
            }
            Err(_) => AGAIN_AFTER,
        };
        // Every change of role changes the health too. A trial at that moment would delay the move.
        let must_arm = duty.wait_for(|next| next.arms != now.arms);
        if let Ok(Err(_closed)) = timeout(pause, must_arm).await {
            return;
        }
    }
}
