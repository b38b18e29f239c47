//! Finds out whether the program serves. That it runs proves nothing (promise 10).

use super::RunArgs;
use rustix::process::{Pid, Signal, kill_process_group};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::{io, time::Duration};
use tenure_client::Node;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpStream, unix::pipe};
use tokio::time::{sleep, timeout};

const EVERY: Duration = Duration::from_secs(1);
/// The pause after a failure. A program that is starting should not be unknown for longer than it must.
const AGAIN_AFTER: Duration = Duration::from_millis(250);
const WITHIN: Duration = Duration::from_secs(5);

pub const STARTING: &str = "the program has not been checked yet";
const NO_CHECK: &str =
    "nothing shows whether the program works. Give `tenure run` --endpoint or --check";

/// Tells the node the result of each check. Runs until its future is dropped.
pub async fn keep_checking(args: &RunArgs, node: &Node) {
    loop {
        let result = timeout(WITHIN, check(args)).await;
        let why = result
            .unwrap_or_else(|_| Err("the check of the program has timed out".to_owned()))
            .err();
        let _has_the_instance = node.set_unproven(args.service.as_str(), why.as_deref());
        sleep(if why.is_some() { AGAIN_AFTER } else { EVERY }).await;
    }
}

async fn check(args: &RunArgs) -> Result<(), String> {
    match (&args.check, &args.endpoint) {
        (Some(line), _) => match exit_code(line).await {
            Ok(code) if code == "0" => Ok(()),
            Ok(code) => Err(format!("the command of --check exits with code {code}")),
            Err(why) => Err(format!("the command of --check cannot be run ({why})")),
        },
        (None, Some(endpoint)) => match TcpStream::connect(endpoint.as_str()).await {
            Ok(_) => Ok(()),
            Err(why) => Err(format!(
                "the program accepts no connection at {endpoint} ({why})"
            )),
        },
        (None, None) => Err(NO_CHECK.to_owned()),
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
async fn exit_code(line: &str) -> io::Result<String> {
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
    let mut code = String::new();
    pipe::Receiver::from_owned_fd(OwnedFd::from(output))?
        .read_to_string(&mut code)
        .await?;
    Ok(code)
}
