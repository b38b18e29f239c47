//! `proxy`: runs the proxies of one node until a signal stops it.

use crate::daemon::{self, DaemonArgs};
use crate::{
    drivers::STORES,
    exit::{CommandError, Exit},
    home::{ConfigArgs, Home},
    signals,
};
use clap::Args;
use std::{path::Path, time::Duration};
use tenure_agent::{AgentConfig, AgentConfigError, Proxies, ProxyRequest};

/// The proxies use half of the cores, up to this number. The database needs the others.
const THREADS_MAX: usize = 8;
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The options of the proxy process.
#[derive(Debug, Args)]
#[command(after_help = "\
The proxies in agent.toml run in this process, so that a restart or a crash of the agent breaks no
connection. You rarely start it yourself. The packages have the unit tenure-proxy, and without them
the agent starts this process.

Signals:
  SIGTERM, SIGINT  Accept no more connections, close each one once its client has all replies, and
                   exit. A second signal ends the process at once.
  SIGHUP           Reload agent.toml. A start or a reload of the agent does that too.

Example:
  tenure proxy --config /etc/tenure/agent.toml")]
pub struct ProxyArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    daemon: DaemonArgs,
}

/// How many threads the runtime of this process needs.
pub fn threads() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores / 2).clamp(1, THREADS_MAX)
}

fn load(file: &Path) -> Result<AgentConfig, AgentConfigError> {
    AgentConfig::load(file)?.with_barriers_of(STORES)
}

pub async fn run(args: ProxyArgs, json: bool) -> Result<Exit, CommandError> {
    let _log = args.daemon.take_up(json)?;
    let file = args.config.file(Home::find().agent())?;
    let config = load(&file).map_err(CommandError::invalid)?;
    if args.config.check {
        return Ok(Exit::Ok);
    }
    Home::find().refuse_root("proxy", &file)?;
    let (mut stop, mut reload) = (signals::Stop::new(false)?, signals::Reload::new()?);
    // An operator may send the agent's signal for an upgrade to every process with this program's
    // name.
    let _ignored = signals::Upgrade::new()?;
    let mut proxies = Proxies::start(config).map_err(CommandError::fatal)?;
    let socket = proxies.socket();
    daemon::ready();
    // On a task, so that it starves together with the connections.
    tokio::spawn(daemon::feed_watchdog(async || true));
    loop {
        tokio::select! {
            request = proxies.serve() => if request == ProxyRequest::Stop {
                break;
            },
            () = reload.next() => {}
            _ = stop.next() => break,
            () = until_deleted(&socket) => break,
        }
        let file = file.clone();
        match tokio::task::spawn_blocking(move || load(&file))
            .await
            .map_err(CommandError::fatal)?
        {
            Ok(config) => proxies.reload(config).await,
            Err(why) => daemon::reloaded(Err(why.to_string())),
        }
    }
    tracing::info!("stopping once all clients have their replies");
    tokio::select! {
        () = proxies.drain() => Ok(Exit::Ok),
        signal = stop.next() => Err(CommandError::fatal(format!("the proxies reset their connections, because of a second signal ({signal})"))),
    }
}

/// Without its socket, no agent could ever reach this process again, or replace it. The directory
/// shows nothing, because saving a route makes it anew.
async fn until_deleted(socket: &Path) {
    while tokio::fs::try_exists(socket).await.unwrap_or(true) {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
