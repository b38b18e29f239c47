//! `rehearse`: moves a primary on purpose, under a prober that writes.

use super::Context;
use crate::{
    exit::{CommandError, Exit},
    home::Home,
    output::lines,
};
use clap::Args;
use std::time::Duration;
use tenure_agent::{Launch, driver::OperatorTools};
use tenure_client::ops::RehearsalKind;
use tenure_client::{
    PrimaryWatcher,
    ops::{Ops, OpsErrorKind},
};
use tenure_core::values::{Epoch, Millis, ServiceName};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

/// The pause between two writes of the prober.
const WRITE_EVERY: Duration = Duration::from_millis(5);
/// How long the prober may take for a write while a primary serves.
const WRITE_WITHIN: Duration = Duration::from_secs(3);

/// What to rehearse.
#[derive(Debug, Args)]
#[command(after_help = "\
This command really moves the primary, which then stays on its new node. No acknowledged write is
lost. Tenure refuses to rehearse while `tenure status` shows any problem, except warnings about
access.

On a node of the service, the command measures the outage with test writes, using the database login
in agent.toml. On other machines it takes the outage from the receipt, Tenure's record of the move.

The exit code is 1 if the rehearsal is refused, if the service does not recover, or if the measured
or predicted outage exceeds the service's `outage` objective.

Example:
  tenure rehearse redis-server
  tenure rehearse mysql-server --failover")]
pub struct RehearseArgs {
    #[command(flatten)]
    of: crate::args::OfService,
    /// Rehearse a failover instead of a switchover; this fences the primary, so clients see errors
    #[arg(long)]
    failover: bool,
}

/// The confirmed writes of the prober.
#[derive(Clone, Copy)]
struct Confirmed {
    /// The epoch and the time of the latest one.
    latest: (Epoch, Instant),
    longest_gap: Duration,
}

struct Prober {
    tools: Box<dyn OperatorTools>,
    primary: PrimaryWatcher,
    acks: u32,
}

pub(super) async fn run(args: RehearseArgs, context: &Context) -> Result<Exit, CommandError> {
    let ops = context.ops().await?;
    let service = args.of.name(&ops).await?;
    let kind = if args.failover {
        RehearsalKind::Failover
    } else {
        RehearsalKind::Switchover
    };
    let rehearse = async || ops.rehearse(&service, kind).await;
    let view = match Prober::start(&ops, &service).await? {
        None => {
            let mut view = rehearse().await?;
            view.summary.push(
                "No test writes were made, because this machine has no readable agent.toml with the \
                 service's database."
                    .to_owned(),
            );
            view
        }
        Some((prober, first)) => {
            let (tell, mut confirmed) = watch::channel(first);
            let probed = async {
                let mut view = rehearse().await?;
                let written = timeout(
                    WRITE_WITHIN,
                    confirmed.wait_for(|confirmed| confirmed.latest.0 >= view.epoch),
                )
                .await;
                view.probed(
                    written
                        .ok()
                        .and_then(Result::ok)
                        .map(|confirmed| Millis::from(confirmed.longest_gap)),
                );
                Ok::<_, CommandError>(view)
            };
            tokio::select! {
                view = probed => view?,
                never = prober.run(tell) => match never {},
            }
        }
    };
    let outcome = if view.passed { "passed" } else { "failed" };
    context.out.show(&view, || {
        format!("{}\nThe rehearsal has {outcome}.", lines(&view.summary))
    })?;
    Ok(Exit::ok_if(view.passed))
}

impl Prober {
    /// Makes the first write. None if this machine has no driver that can write to the service.
    async fn start(
        ops: &Ops,
        service: &ServiceName,
    ) -> Result<Option<(Self, Confirmed)>, CommandError> {
        let config = crate::agent::load(&Home::find().agent()).ok();
        let tools = config.and_then(|config| Launch::new(config).tools().ok()?.remove(service));
        let state = ops.service_state(service).await?;
        // Without a primary the rehearsal is refused anyway, with a better reason.
        let Some(assignment) = state.assignment(service) else {
            return Ok(None);
        };
        let primary = ops.client().follow(service).await?;
        let (Some(mut tools), Some(now)) = (tools, primary.current()) else {
            return Ok(None);
        };
        let acks = assignment.acks;
        match timeout(
            WRITE_WITHIN,
            tools.test_write(&now.endpoint, now.epoch, acks),
        )
        .await
        {
            Ok(true) => {
                let first = Confirmed {
                    latest: (now.epoch, Instant::now()),
                    longest_gap: Duration::ZERO,
                };
                Ok(Some((
                    Self {
                        tools,
                        primary,
                        acks,
                    },
                    first,
                )))
            }
            Ok(false) | Err(_) => Err(CommandError::new(
                OpsErrorKind::Refused,
                format!(
                    "the rehearsal did not start, because a test write to the primary at {} was not \
                     acknowledged. Nothing has moved. Run `tenure status` and `tenure check` to find the cause",
                    now.endpoint
                ),
            )),
        }
    }

    /// Writes as a client does that follows the primary.
    async fn run(mut self, confirmed: watch::Sender<Confirmed>) -> std::convert::Infallible {
        loop {
            sleep(WRITE_EVERY).await;
            let Some(now) = self.primary.current() else {
                continue;
            };
            let is_confirmed = tokio::select! {
                written = self.tools.test_write(&now.endpoint, now.epoch, self.acks) => written,
                // A paused primary may never answer.
                Ok(()) = self.primary.changed() => false,
            };
            if is_confirmed {
                confirmed.send_modify(|confirmed| {
                    confirmed.longest_gap = confirmed.longest_gap.max(confirmed.latest.1.elapsed());
                    confirmed.latest = (now.epoch, Instant::now());
                });
            }
        }
    }
}
