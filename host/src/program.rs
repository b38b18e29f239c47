//! Runs an operator's program, for a driver or a hook.

use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// How long output is still read after the program has exited. A child process that it leaves
/// behind may keep the output open forever.
const DRAIN: Duration = Duration::from_millis(50);

/// The process group of a program. It is killed when this value is dropped or this process dies.
/// Otherwise a script's children would outlive its time limit.
#[derive(Debug)]
pub struct ProcessGroup {
    id: Option<Pid>,
    watchdog: Option<Child>,
}

impl ProcessGroup {
    /// Starts a program in a new process group.
    ///
    /// # Errors
    /// When the program cannot be started. A retry is safe.
    pub fn spawn(command: &mut Command) -> io::Result<(Child, Self)> {
        let child = command.process_group(0).kill_on_drop(true).spawn()?;
        let id = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let watchdog = id.and_then(watchdog);
        Ok((child, Self { id, watchdog }))
    }

    /// Lets the remaining processes go on.
    async fn release(mut self) {
        self.id = None;
        if let Some(watchdog) = &mut self.watchdog {
            let _gone = watchdog.kill().await;
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(group) = self.id {
            let _gone = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Starts a shell in a process group that kills this group when its input closes, as it does when
/// this process dies.
///
/// A process that gets SIGKILL drops nothing. Without the shell, a program that replaces a store's
/// data would go on beside the one that the restarted agent begins. None if the machine has no
/// shell, or the group is gone already.
fn watchdog(group: Pid) -> Option<Child> {
    Command::new("/bin/sh")
        .args(["-c", "read line; kill -s KILL 0"])
        .process_group(group.as_raw_nonzero().get())
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .ok()
}

/// Runs a program until it exits. If the future is dropped or this process dies, the program is
/// killed with its whole process group.
///
/// The caller chooses which streams are pipes. A piped input gets `input`. The result has the first
/// `bytes_max` bytes of each piped output.
///
/// # Errors
/// The system's error, if the program cannot be started or awaited.
pub async fn run(command: &mut Command, input: &[u8], bytes_max: usize) -> io::Result<Output> {
    let (mut child, group) = ProcessGroup::spawn(command)?;
    let (to, out, err) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let write = async {
        if let Some(mut to) = to {
            // The program need not read its input.
            let _unread = to.write_all(input).await;
        }
    };
    let status = {
        let (out, err) = (
            keep(out, &mut stdout, bytes_max),
            keep(err, &mut stderr, bytes_max),
        );
        let mut streams = std::pin::pin!(async { tokio::join!(write, out, err) });
        tokio::select! {
            _ = &mut streams => child.wait().await?,
            status = child.wait() => {
                let _still_open = timeout(DRAIN, streams).await;
                status?
            }
        }
    };
    // The program may have started a server, which must go on running.
    group.release().await;
    Ok(Output {
        status,
        stdout,
        stderr,
    })
}

/// Keeps the first bytes of a stream. Reads the rest too, because a full pipe would block the
/// program.
async fn keep(from: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>, most: usize) {
    let Some(mut from) = from else { return };
    let mut chunk = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut chunk).await {
        let room = most.saturating_sub(kept.len());
        kept.extend_from_slice(&chunk[..count.min(room)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: Duration = Duration::from_secs(30);

    /// The test runs itself as the caller. The program inherits its output, so that closes only
    /// when both are gone.
    #[tokio::test]
    async fn a_program_does_not_outlive_a_caller_that_is_killed() {
        const AS_CALLER: &str = "TENURE_TEST_AS_CALLER";
        if std::env::var_os(AS_CALLER).is_some() {
            let mut program = Command::new("sh");
            program
                .args(["-c", "read line; kill -s KILL $PPID; sleep 60"])
                .stdin(Stdio::piped());
            run(&mut program, b"begin\n", 0).await.unwrap();
            return;
        }
        let mut caller = Command::new(std::env::current_exe().unwrap());
        caller.arg("a_program_does_not_outlive").env(AS_CALLER, "1");
        let ended = timeout(BOUND, caller.output())
            .await
            .expect("the program ends");
        assert_eq!(ended.unwrap().status.code(), None, "the caller was killed");
    }

    #[tokio::test]
    async fn what_a_program_has_started_outlives_its_end() {
        let (from_server, output) = io::pipe().unwrap();
        let (input, to_server) = io::pipe().unwrap();
        let mut program = Command::new("sh");
        program
            .args(["-c", "exec 3<&0; (read line <&3; echo alive) &"])
            .stdin(input)
            .stdout(output);
        run(&mut program, &[], 0).await.unwrap();
        drop(program);
        drop(to_server);
        assert_eq!(io::read_to_string(from_server).unwrap(), "alive\n");
    }
}
