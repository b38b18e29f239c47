//! `run`: runs a program while this machine holds a lease, or as one of the peers of a service.
//!
//! It takes two processes, so that each can adopt and kill the other's orphans. The *front* is the
//! one that the user starts. It starts the *keeper*, which is the node and the program's parent. If
//! both fail, the kernel kills the program.

mod backstop;
mod evidence;
mod gate;
mod keeper;
mod peer;
mod readiness;
mod singleton;
mod tree;

use crate::{
    context::Context,
    daemon::DaemonArgs,
    exit::{CommandError, Exit},
};
use rustix::process::{Pid, Signal, getpid, kill_process};
use std::os::unix::{fs::PermissionsExt, process::CommandExt};
use std::{ffi::OsString, future::poll_fn, io, path::PathBuf, process::Command, task::Poll};
use tenure_core::values::{Endpoint, NodeName, ServiceName, Zone};
use tokio::signal::unix::{SignalKind, signal};

/// The variable that makes this process the keeper. Its value is the id of the front.
const FRONT: &str = "TENURE_RUN_FRONT";

/// With this signal, the keeper tells the front that it is ready. systemd listens only to the
/// process that it has started.
const READY: Signal = Signal::URG;

/// The exit codes of a wrapper, as those of `env` and `timeout`.
const OWN_FAILURE: i32 = 125;
const CANNOT_START: i32 = 126;
const NOT_FOUND: i32 = 127;

/// The options of `run`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Run this command on each machine that may run the program. For a stateless service, one of them gets
a lease and starts the program, and the others wait as standbys. The program gets the variable
TENURE_EPOCH, a fencing token that is higher at each start.

In a planned move the program gets SIGTERM, and has the service's stop_timeout (30s by default) to
exit. If the lease cannot be renewed, all its processes get SIGKILL before it expires. In both cases
this command then waits as a standby. See docs/guides/run.md.

For a service of the kind peers, the program runs on every machine, and gets requests at --endpoint
while it passes its check.

Signals are forwarded to the program. When the program exits by itself, this command exits with the
same code, and a standby takes over. Otherwise the exit code is 125 if Tenure failed, 126 if the
program cannot be started, and 127 if it was not found.

The health of the service is UNKNOWN unless the program passes --check or listens at --endpoint.
A program that keeps failing this check is stopped, and the role moves on.

Before the first run, add the service with `tenure service add cron kind=primary stateless=true`
or `tenure service add web kind=peers`.

Example:
  tenure run cron -- ./scheduler --verbose
  tenure run cron --warm -- python3 scheduler.py
  tenure run web --endpoint 10.0.0.1:8080 -- ./web-server")]
pub struct RunArgs {
    /// Name of a stateless service, or of a service of peers
    service: ServiceName,
    /// The program and its arguments
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
    /// Node name, unique to this `tenure run` [default: from the credentials file, or else
    /// HOST-SERVICE]
    #[arg(long, value_name = "NAME")]
    node: Option<NodeName>,
    /// Remove the node from the cluster when this command has ended, and let a process with another
    /// name take its place; implied by the credentials of a user
    #[arg(long)]
    ephemeral: bool,
    /// Start the program on the standbys too; it must wait for its epoch by reading the named pipe
    /// $TENURE_GATE
    #[arg(long)]
    warm: bool,
    /// Address at which clients reach the program, for `tenure primary`, DNS and proxies
    #[arg(long, value_name = "HOST:PORT", value_parser = Endpoint::new)]
    endpoint: Option<Endpoint>,
    /// Shell command that exits with 0 while the program works [default: connect to --endpoint]
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// Replace the program if it has not passed its check this long after its start
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = crate::args::duration)]
    start_timeout: std::time::Duration,
    /// Replace the program once it has failed its check for this long
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = crate::args::duration)]
    fail_after: std::time::Duration,
    /// How long a peer gets no new requests before its program gets the signal to stop
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = crate::args::duration)]
    drain: std::time::Duration,
    /// Address for readiness probes: GET /ready answers 200 or 503
    #[arg(long, value_name = "IP:PORT")]
    probe: Option<std::net::SocketAddr>,
    /// Failure domain of this node
    #[arg(long)]
    zone: Option<Zone>,
    /// The standby with the highest preference takes over; 0 means never [default: 100]
    #[arg(long, value_name = "N")]
    preference: Option<u32>,
    /// Address for pledges, with which the nodes keep the program running while no server answers
    /// [default: a free port]
    #[arg(long, value_name = "IP:PORT")]
    pledges: Option<std::net::SocketAddr>,
    #[command(flatten)]
    daemon: DaemonArgs,
}

/// Why the wrapper ends without an exit code of the program.
struct Stop(i32, CommandError);

impl From<CommandError> for Stop {
    fn from(failure: CommandError) -> Self {
        Self(OWN_FAILURE, failure)
    }
}

impl From<tenure_client::NodeError> for Stop {
    fn from(why: tenure_client::NodeError) -> Self {
        CommandError::invalid(why).into()
    }
}

impl From<io::Error> for Stop {
    fn from(why: io::Error) -> Self {
        CommandError::local(format!("cannot manage the program's processes: {why}")).into()
    }
}

impl From<rustix::io::Errno> for Stop {
    fn from(why: rustix::io::Errno) -> Self {
        io::Error::from(why).into()
    }
}

/// Ends the process with the program's exit code.
pub async fn run(args: RunArgs, context: &Context) -> Result<Exit, CommandError> {
    // The program shares stderr, and can fill a pipe that nobody reads.
    let log = args.daemon.start_log(context.out.json)?;
    let ended = match std::env::var(FRONT)
        .ok()
        .and_then(|pid| Pid::from_raw(pid.parse().ok()?))
    {
        Some(front) => keeper::run(&args, context, front).await,
        None => front(&args).await,
    };
    let (out, code) = (
        context.out,
        ended
            .as_ref()
            .map_or_else(|failure| failure.0, |code| *code),
    );
    log.end_with(move || {
        ended
            .err()
            .iter()
            .for_each(|failure| out.failure(&failure.1))
    });
    std::process::exit(code)
}

async fn front(args: &RunArgs) -> Result<i32, Stop> {
    // A standby with a mistyped program would look ready until the failover.
    check_program(args.program.first().map(PathBuf::from).unwrap_or_default())?;
    let (mut signals, mut is_stopping) = (Signals::new()?, false);
    let inherited = tree::adopt_orphans()?;
    loop {
        let mut command = Command::new("/proc/self/exe");
        command.arg0(keeper::NAME).args(std::env::args_os().skip(1));
        command
            .env(FRONT, getpid().to_string())
            .env_remove("NOTIFY_SOCKET");
        let keeper = Pid::from_child(&command.spawn()?);
        let status = loop {
            if let Some(status) = tree::reap(keeper) {
                break status;
            }
            let signal = signals.next().await;
            is_stopping |= asks_to_stop(signal);
            if signal == READY {
                crate::daemon::ready();
            }
            if PASSED.contains(&signal) {
                kill_process(keeper, signal)?;
            }
        };
        if status.exited() {
            return Ok(tree::exit_code(status));
        }
        tree::kill_all(&inherited).await;
        if is_stopping || status.terminating_signal() != Some(Signal::KILL.as_raw()) {
            return Ok(tree::exit_code(status));
        }
        tracing::warn!(
            "the supervising process (run-keeper) was killed, and the program with it; rejoining as a standby"
        );
    }
}

fn check_program(program: PathBuf) -> Result<(), Stop> {
    let places: Vec<PathBuf> = match program.to_string_lossy().contains('/') {
        true => vec![program.clone()],
        false => {
            let path = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
            std::env::split_paths(&path)
                .map(|directory| directory.join(&program))
                .collect()
        }
    };
    let found: Vec<_> = places
        .iter()
        .filter_map(|path| path.metadata().ok())
        .collect();
    let (code, why) = match found
        .iter()
        .any(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
    {
        true => return Ok(()),
        false if found.is_empty() => (NOT_FOUND, "was not found. Check its name and PATH"),
        false => (
            CANNOT_START,
            "is not an executable file. Check its permissions",
        ),
    };
    Err(Stop(
        code,
        CommandError::invalid(format!("the program {} {why}", program.display())),
    ))
}

/// The signals that reach the program.
const PASSED: [Signal; 7] = [
    Signal::TERM,
    Signal::INT,
    Signal::QUIT,
    Signal::HUP,
    Signal::USR1,
    Signal::USR2,
    Signal::WINCH,
];

fn asks_to_stop(signal: Signal) -> bool {
    [Signal::TERM, Signal::INT, Signal::QUIT].contains(&signal)
}

/// Receives the signals that pass, SIGCHLD, and [`READY`].
struct Signals(Vec<(Signal, tokio::signal::unix::Signal)>);

impl Signals {
    fn new() -> io::Result<Self> {
        // Under `nohup`, a handler would undo the protection for the program too.
        let wanted = PASSED
            .into_iter()
            .filter(|signal| *signal != Signal::HUP || !tree::ignores(*signal));
        let take = |kind: Signal| Ok((kind, signal(SignalKind::from_raw(kind.as_raw()))?));
        let taken = wanted
            .chain([Signal::CHILD, READY])
            .map(take)
            .collect::<io::Result<_>>()?;
        backstop::unblock_signals()?;
        Ok(Self(taken))
    }

    /// You may drop the future and call again.
    async fn next(&mut self) -> Signal {
        poll_fn(|cx| {
            let ready = self
                .0
                .iter_mut()
                .find_map(|(name, stream)| stream.poll_recv(cx).is_ready().then_some(*name));
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
