//! Finds out whether the program serves. That it runs proves nothing (promise 10).

use super::RunArgs;
use rustix::process::{Pid, Signal, kill_process_group};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::{io, time::Duration};
use tenure_core::values::{Endpoint, Millis};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpStream, unix::pipe};
use tokio::time::{Instant, sleep, timeout};

const EVERY: Duration = Duration::from_secs(1);
/// The pause after a failure. A program that is starting should not be unknown for longer than it
/// must.
const AGAIN_AFTER: Duration = Duration::from_millis(250);
const WITHIN: Duration = Duration::from_secs(5);

pub const UNCHECKED: &str = "the program has not been checked yet";
pub const ASKED_TO_STOP: &str = "the program was asked to stop";
const NO_CHECK: &str =
    "nothing shows whether the program works. Give `tenure run` --endpoint or --check";

/// What one check has shown.
pub enum CheckResult {
    Passed,
    Failed(String),
    /// The check could not be made, which is no fault of the program.
    Unknown(String),
}

impl CheckResult {
    /// Why the program is not known to work. None if it is.
    pub fn doubt(&self) -> Option<&str> {
        match self {
            Self::Passed => None,
            Self::Failed(why) | Self::Unknown(why) => Some(why),
        }
    }

    fn timed_out() -> Self {
        Self::Failed("the check of the program has timed out".to_owned())
    }

    fn cannot_run(why: impl std::fmt::Display) -> Self {
        Self::Unknown(format!("the command of --check cannot be run ({why})"))
    }
}

pub fn has_check(args: &RunArgs) -> bool {
    args.check.is_some() || args.endpoint.is_some()
}

/// Reports the result of each check. Returns why the program must be replaced, once it has failed
/// for too long.
///
/// `pause` delays the first check of a program that was asked to stop.
pub async fn until_unhealthy(
    args: &RunArgs,
    program: Pid,
    pause: Duration,
    report: impl Fn(&CheckResult),
) -> String {
    if !pause.is_zero() {
        report(&CheckResult::Unknown(ASKED_TO_STOP.to_owned()));
        sleep(pause).await;
    }
    let mut was_ready = !pause.is_zero() || !has_check(args);
    let mut failing_since = None;
    loop {
        let began = Instant::now();
        let outcome = check(args, program).await;
        report(&outcome);
        let why = outcome.doubt();
        was_ready |= why.is_none();
        if let CheckResult::Failed(why) = &outcome {
            let lasted = failing_since.get_or_insert(began).elapsed();
            if was_ready && lasted >= args.fail_after {
                return format!(
                    "the program has failed its check for {}: {why}",
                    Millis::from(args.fail_after)
                );
            }
            if !was_ready && lasted >= args.start_timeout {
                return format!(
                    "the program was not ready within {}: {why}",
                    Millis::from(args.start_timeout)
                );
            }
        } else {
            failing_since = None;
        }
        sleep(if why.is_some() { AGAIN_AFTER } else { EVERY }).await;
    }
}

async fn check(args: &RunArgs, program: Pid) -> CheckResult {
    // The kernel goes on accepting connections for a suspended process.
    if super::tree::is_stopped(program) {
        return CheckResult::Failed("the program is suspended by a signal".to_owned());
    }
    match (&args.check, &args.endpoint) {
        (Some(line), _) => run_command(line)
            .await
            .unwrap_or_else(CheckResult::cannot_run),
        (None, Some(endpoint)) => connect(endpoint).await,
        (None, None) => CheckResult::Unknown(NO_CHECK.to_owned()),
    }
}

async fn connect(endpoint: &Endpoint) -> CheckResult {
    match timeout(WITHIN, TcpStream::connect(endpoint.as_str())).await {
        Ok(Ok(_)) => CheckResult::Passed,
        Ok(Err(why)) if why.kind() == io::ErrorKind::ConnectionRefused => CheckResult::Failed(
            format!("the program accepts no connection at {endpoint} ({why})"),
        ),
        Ok(Err(why)) => CheckResult::Unknown(format!(
            "{endpoint} cannot be reached from its own machine ({why})"
        )),
        Err(_) => CheckResult::timed_out(),
    }
}

/// The processes of one check. Dropping this kills them.
struct Group(Pid);

impl Drop for Group {
    fn drop(&mut self) {
        let _have_ended = kill_process_group(self.0, Signal::KILL);
    }
}

/// The keeper reaps all its children, so the exit code comes through a pipe.
async fn run_command(line: &str) -> io::Result<CheckResult> {
    let mut shell = Command::new("/bin/sh");
    shell.args([
        "-c",
        r#"/bin/sh -c "$0" >/dev/null 2>&1; printf %s $?"#,
        line,
    ]);
    shell.env_remove(super::FRONT).process_group(0);
    let mut child = shell.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    let _group = Group(Pid::from_child(&child));
    let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let mut output = pipe::Receiver::from_owned_fd(OwnedFd::from(output))?;
    let mut code = String::new();
    let Ok(read) = timeout(WITHIN, output.read_to_string(&mut code)).await else {
        // A command such as `timeout` leaves the process group, and each check would add one that
        // hangs. The search reads all of /proc, and must not delay the renewal of the keeper's
        // timer.
        tokio::task::spawn_blocking(move || super::tree::kill_from(Pid::from_child(&child)))
            .await?;
        return Ok(CheckResult::timed_out());
    };
    read?;
    Ok(match code.as_str() {
        "0" => CheckResult::Passed,
        "126" | "127" | "" => CheckResult::cannot_run("the shell cannot find or start it"),
        code => CheckResult::Failed(format!("the command of --check exits with code {code}")),
    })
}
