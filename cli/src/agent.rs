//! `agent`: runs the agent of one node until a signal stops it.

mod companions;
mod control;

use companions::Companions;
use control::Control;
pub use control::Request;

use crate::daemon::{self, DaemonArgs};
use crate::{
    drivers::STORES,
    exit::{CommandError, Exit},
    home::{ConfigArgs, Home},
    signals,
};
use clap::Args;
use std::{path::Path, time::Duration};
use tenure_agent::{AgentConfig, AgentConfigError, Error, Handle, Launch};
use tokio::time::{Instant, sleep_until};

/// How long a stopping agent may take to hand its node's primaries over.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(10);

/// How long the agent may take to exit after the handover. The agent leaves its instances as they
/// are.
const END_WITHIN: Duration = Duration::from_secs(5);

/// A reload interrupts the heartbeats. Without this pause, a run of reloads would let a primary's
/// lease expire.
const RELOAD_EVERY: Duration = Duration::from_secs(2);

/// The options of an agent.
#[derive(Debug, Args)]
#[command(after_help = "\
Run one agent on each node. It monitors the databases that agent.toml lists, and promotes,
reconfigures or fences them when Tenure's leader says so.

Signals:
  SIGTERM, SIGINT  Stop as `on_stop` in agent.toml says. The default, \"hand-over\", first moves the
                   node's primaries to other nodes.
  SIGUSR2          Stop for an upgrade, and leave the databases as they are. Start the new version
                   before the lease expires, which takes 1 s by default.
  SIGHUP           Reload agent.toml. An invalid file changes nothing.
A second stop signal ends the agent at once, and leaves the databases as they are.

If agent.toml has proxies, the agent starts `tenure proxy` for them. That process outlives SIGUSR2
and a crash of the agent, and stops after SIGTERM.

The exit code is 0 after a normal stop, 2 if the agent could not start or failed, and 3 if the
configuration is invalid.

Example:
  tenure agent
  tenure agent --config /etc/tenure/agent.toml --check")]
pub struct AgentArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Start no other process of Tenure, because the units of the package do that
    #[arg(long)]
    supervised: bool,
    #[command(flatten)]
    daemon: DaemonArgs,
}

/// Reads an agent's file, with the drivers of all stores.
pub fn load(file: &Path) -> Result<AgentConfig, AgentConfigError> {
    AgentConfig::load(file)?.with_stores(STORES)
}

pub async fn run(args: AgentArgs, json: bool) -> Result<Exit, CommandError> {
    let _log = args.daemon.take_up(json)?;
    let file = args.config.file(Home::find().agent())?;
    let config = load(&file).map_err(CommandError::invalid)?;
    if args.config.check {
        crate::output::remark(&format!(
            "{} is valid. The credentials file and the state directory are checked only when the agent \
             starts.",
            file.display()
        ));
        return Ok(Exit::Ok);
    }
    Home::find().refuse_root("agent", &file)?;
    let mut stop = signals::Stop::new(false)?;
    let mut upgrade = signals::Upgrade::new()?;
    let reload = signals::Reload::new()?;
    let handle = tokio::select! {
        started = Launch::new(config).start() => started.map_err(failure)?,
        signal = stop.next() => return Ok(before_it_started(signal)),
        signal = upgrade.next() => return Ok(before_it_started(signal)),
    };
    let control = Control::open(handle.config().state_dir(), &file).map_err(failure)?;
    let companions = Companions::new(&file, &args, json);
    daemon::ready();
    serve(handle, control, companions, stop, upgrade, reload).await
}

fn before_it_started(signal: &str) -> Exit {
    tracing::info!(signal, "stopping, because a signal arrived during startup");
    Exit::Ok
}

/// What happens to the node's roles when the agent stops.
enum Ending {
    AsConfigured,
    Untouched,
}

async fn serve(
    mut handle: Handle,
    mut control: Control,
    mut companions: Companions,
    mut stop: signals::Stop,
    mut upgrade: signals::Upgrade,
    mut reload: signals::Reload,
) -> Result<Exit, CommandError> {
    let mut rested = Instant::now();
    let ending = loop {
        let is_alive = async || handle.is_alive().await;
        let request = tokio::select! {
            never = companions.keep_up(&handle) => match never {},
            ended = handle.ended() => return ended.map(|()| Exit::Ok).map_err(failure),
            never = daemon::feed_watchdog(is_alive) => match never {},
            signal = stop.next() => {
                tracing::info!(signal, "stopping on a signal");
                break Ending::AsConfigured;
            }
            signal = upgrade.next() => {
                tracing::info!(signal, "stopping for an upgrade; the instances keep their roles");
                break Ending::Untouched;
            }
            () = async { sleep_until(rested).await; reload.next().await } => None,
            request = async { sleep_until(rested).await; control.next().await } => request,
        };
        control.carry_out(request, &mut handle).await;
        rested = Instant::now() + RELOAD_EVERY;
    };
    let ended = async {
        match ending {
            Ending::AsConfigured => {
                let proxy_dir = handle.config().proxy_dir().to_owned();
                let ended = handle.shut_down(HAND_OVER_WITHIN).await;
                companions.stop(&proxy_dir).await;
                ended
            }
            Ending::Untouched => handle.stop().await,
        }
    };
    let bound = HAND_OVER_WITHIN + END_WITHIN;
    tokio::select! {
        ended = tokio::time::timeout(bound, ended) => match ended {
            Ok(ended) => ended.map(|()| Exit::Ok).map_err(failure),
            Err(_late) => Err(at_once(&format!("it did not stop within {}", tenure_core::values::Millis::from(bound)))),
        },
        signal = stop.next() => Err(at_once(&format!("it received a second signal ({signal})"))),
        signal = upgrade.next() => Err(at_once(&format!("it received a second signal ({signal})"))),
    }
}

fn at_once(why: &str) -> CommandError {
    tracing::warn!(why, "the agent exited without finishing its shutdown");
    let sentence = format!(
        "the agent exited without finishing its shutdown, because {why}. Its instances were left as they are, and \
         Tenure cannot manage them until you start the agent again"
    );
    CommandError::fatal(sentence)
}

fn failure(why: Error) -> CommandError {
    CommandError::fatal(why)
}
