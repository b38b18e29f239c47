//! Tries the fence of the node's instance again and again, because its files, its unit and their
//! rights can change at any time, and nothing else would show that before a failure.

use std::time::Duration;

use tenure_client::store::StoreError;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::driver::{FenceStage, OperatorTools};

/// A trial may start the helper and the database's program, so it is rarer than the other tests.
const EVERY: Duration = Duration::from_secs(8);
/// The pause after a first failure, which may come from a change of role or a restart.
const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// The pause while a reported failure lasts.
const REPEAT_EVERY: Duration = Duration::from_secs(3);

/// Runs until its future is dropped. `stage` is None while the instance does not serve, which has
/// a finding of its own. `report` gets the reason once two trials in a row have failed, and None
/// once one has succeeded.
pub(super) async fn repeat(
    tools: &dyn OperatorTools,
    mut stage: watch::Receiver<Option<FenceStage>>,
    report: impl Fn(Option<String>),
) {
    let (mut has_failed, mut is_armed) = (false, false);
    loop {
        let now = *stage.borrow_and_update();
        let outcome = match now {
            Some(now) => trial(tools, now, is_armed).await,
            None => Ok(()),
        };
        is_armed = outcome.is_ok() && now == Some(FenceStage::Managed);
        let had_failed = std::mem::replace(&mut has_failed, outcome.is_err());
        let pause = match outcome {
            Ok(()) => {
                report(None);
                EVERY
            }
            Err(why) if had_failed => {
                report(Some(why.to_string()));
                REPEAT_EVERY
            }
            Err(_) => AGAIN_AFTER,
        };
        if let Ok(Err(_closed)) = timeout(pause, stage.changed()).await {
            return;
        }
    }
}

async fn trial(
    tools: &dyn OperatorTools,
    stage: FenceStage,
    is_armed: bool,
) -> Result<(), StoreError> {
    let armed = match stage {
        FenceStage::Managed if !is_armed => tools.arm_fence().await,
        FenceStage::Managed | FenceStage::BeforeRole => Ok(()),
    };
    // The operator's own settings may be enough. Otherwise the failure to arm says more.
    let tried = tools.try_fence(stage).await;
    tried.map_err(|why| armed.err().unwrap_or(why))
}
