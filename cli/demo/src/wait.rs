//! Waits for a state of the cluster.

use crate::Error;
use std::time::{Duration, Instant};

/// How long each step may take on a busy machine.
pub const STEP_WITHIN: Duration = Duration::from_secs(60);

/// Repeats a check until it passes. Its error says what it has seen.
pub async fn until<T>(
    what: &'static str,
    mut check: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Error> {
    let began = Instant::now();
    loop {
        match check().await {
            Ok(found) => return Ok(found),
            Err(last) if began.elapsed() > STEP_WITHIN => {
                let within = STEP_WITHIN;
                return Err(Error::Late { what, within, last });
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}
