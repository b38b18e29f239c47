//! `server`: runs one server of a cluster until a signal stops it.

use crate::daemon::{self, DaemonArgs};
use crate::{
    exit::{CommandError, Exit},
    home::{ConfigArgs, Home},
    output, signals,
};
use clap::{Args, ValueEnum};
use rustix::fs::Mode;
use std::path::{Path, PathBuf};
use tenure_server::{Running, Server, ServerConfig, StartError};
use tenure_web::HttpHandler;

/// The options of a server.
#[derive(Debug, Args)]
#[command(after_help = "\
SIGTERM or SIGINT stops the server after it has transferred leadership. A second signal ends it at
once. SIGHUP reloads the settings for hooks, traces and backups; an invalid file changes nothing.

A server refuses to start on a data directory that was copied, or that is older than the other
servers remember. With such a directory it could vote twice, and the cluster could lose committed
changes. If you only moved the directory, run this command once with `--accept-directory moved`.

The exit code is 0 after a normal stop, 2 if the server could not start or failed, and 3 if the
configuration is invalid.

Example:
  tenure server
  tenure server --config /etc/tenure/server.toml --accept-directory moved")]
pub struct ServerArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Accept the data directory even though it is a copy, and exit
    #[arg(long, value_enum, value_name = "WHY")]
    accept_directory: Option<Copied>,
    #[command(flatten)]
    daemon: DaemonArgs,
}

/// The reason why a data directory is a copy.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Copied {
    /// The directory was moved while the server was stopped, and no server has used it since
    Moved,
}

/// The directory to check.
#[derive(Debug, Args)]
pub struct ProbeImageArgs {
    /// Directory of the state image
    directory: PathBuf,
}

pub(super) async fn run(args: ServerArgs, json: bool) -> Result<Exit, CommandError> {
    let _log = args.daemon.take_up(json)?;
    // Huge pages make the unused parts of all buffers resident: 39 KB for each connection instead
    // of 24 KB.
    if let Err(why) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::debug!(%why, "cannot disable transparent huge pages");
    }
    // The log and the image contain everything that clients stored. Other users must not read them.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let file = args.config.file(Home::find().server())?;
    let config = ServerConfig::load(&file).map_err(CommandError::invalid)?;
    if args.config.check {
        output::remark(&format!(
            "{} is valid. The credentials file and the data directory are checked only when the server \
             starts.",
            file.display()
        ));
        return Ok(Exit::Ok);
    }
    if args.accept_directory.is_none() {
        Home::find().refuse_root("server", &file)?;
    }
    if let Some(Copied::Moved) = args.accept_directory {
        let _as_owner = Home::find().act_as_server(config.data_dir())?;
        Server::accept_directory(&config).map_err(CommandError::fatal)?;
        let directory = config.data_dir().display();
        output::remark(&format!(
            "Accepted {directory} as this server's data directory. You can start the server now."
        ));
        return Ok(Exit::Ok);
    }
    let config = match std::env::current_exe() {
        Ok(program) => config.with_probe(program),
        Err(why) => {
            tracing::warn!(%why, "cannot find the path of this program, so the state image will not be checked in a \
                separate process. The server starts anyway, and no action is needed unless it then crashes");
            config
        }
    };
    let mut stop = signals::Stop::new(false)?;
    let reload = signals::Reload::new()?;
    let web = std::sync::Arc::new(HttpHandler::of_server(&config).map_err(CommandError::fatal)?);
    let running = tokio::select! {
        started = Server::start_with(config, web) => match started {
            Ok(running) => running,
            // With this exit code, systemd does not try again.
            Err(why @ (StartError::Out(_) | StartError::Finalized(_))) => return Err(CommandError::invalid(why)),
            Err(why) => return Err(CommandError::fatal(why)),
        },
        signal = stop.next() => {
            tracing::info!(signal, "stopping, because a signal arrived during startup");
            return Ok(Exit::Ok);
        }
    };
    daemon::ready();
    serve(running, &file, stop, reload).await
}

async fn serve(
    mut running: Running,
    file: &Path,
    mut stop: signals::Stop,
    mut reload: signals::Reload,
) -> Result<Exit, CommandError> {
    loop {
        tokio::select! {
            ended = running.wait() => break ended.map_err(CommandError::fatal)?,
            never = daemon::feed_watchdog(async || running.is_alive().await) => match never {},
            signal = stop.next() => break tracing::info!(signal, "stopping on a signal"),
            () = reload.next() => {}
        }
        let config = ServerConfig::load(file).map_err(|why| why.to_string());
        daemon::reloaded(config.map(|config| running.reload(config)));
    }
    tokio::select! {
        () = running.shutdown() => Ok(Exit::Ok),
        signal = stop.next() => {
            tracing::warn!(signal, "exiting without finishing the shutdown, because a second signal arrived");
            Err(CommandError::fatal("the server exited without finishing its shutdown, because it received a second signal. No \
                 committed change is lost"))
        }
    }
}

/// Checks the image in a directory. The server that started this process reads the exit code.
pub(super) fn probe_image(args: &ProbeImageArgs) -> Result<Exit, CommandError> {
    tenure_server::probe_image(&args.directory).map_err(CommandError::fatal)?;
    output::remark("the image is intact");
    Ok(Exit::Ok)
}
