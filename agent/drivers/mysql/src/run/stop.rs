//! Stops the instance in order, for a swap of its data or a restart.

use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::LongStep;
use tenure_agent::driver::net::ConnectionError;
use tenure_agent::driver::process::failed;
use tenure_agent::driver::process::program::{CommandSpec, run};
use tenure_client::store::{StoreError, WriteAccess};
use tokio::time::{Instant, sleep, timeout};

use crate::connection::Connector;
use crate::settings::Settings;
use crate::{Mysql, sql};

const OUTPUT_MAX: usize = 64 * 1024;
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Stops the instance by the operator's `stop`, or else by `SHUTDOWN`, and waits until it is gone.
pub(super) async fn stop(
    settings: &Settings,
    connector: &Connector,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    let within = settings.process.start_within;
    if let Some(argv) = &settings.process.stop {
        let stopped = run(CommandSpec {
            argv,
            verb: None,
            environment: &[],
            within,
            output_max: OUTPUT_MAX,
        });
        let stopped = stopped.await?;
        if !stopped.status.success() {
            return Err(failed(argv, &stopped.complaint));
        }
    } else {
        let about = |error: ConnectionError| error.about(&connector.endpoint, "SHUTDOWN");
        let mut conn = connector.open().await.map_err(about)?;
        let process = conn.process.clone();
        // The server may be gone before it answers.
        let _ = conn.execute(&sql::shutdown(), within, access).await;
        if let Some(process) = process {
            let gone = timeout(within, process.local.gone()).await;
            gone.map_err(|_| StoreError::timed_out("SHUTDOWN", within))?;
        }
    }
    let until = Instant::now() + within;
    while !matches!(connector.tcp().await, Err(ConnectionError::Refused)) {
        if Instant::now() >= until {
            return Err(StoreError::timed_out("stopping the instance", within));
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}

impl Mysql {
    /// Without a helper this only stops the instance. The usual repair starts it.
    pub(crate) fn begin_restart(&mut self, access: &WriteAccess) -> Result<(), StoreError> {
        let (settings, connector) = (
            Arc::clone(&self.settings),
            self.connections.connector.clone(),
        );
        if settings.helper.is_none() && settings.process.start.is_none() {
            let why = "the agent could not start this server again. Run `tenure adopt` as root, or set `start` in its settings";
            return Err(StoreError::Blocked(why.to_owned()));
        }
        self.restarter = LongStep::new(Duration::ZERO, Duration::ZERO);
        self.restarter.begin((), access, |_, access| async move {
            let restarted = match &settings.helper {
                Some(helper) => helper.restart(settings.process.start_within, &access).await,
                None => stop(&settings, &connector, &access).await,
            };
            restarted.inspect_err(|why| tracing::warn!(%why, "the restart has failed"))
        });
        Ok(())
    }
}
