//! Runs an operator's program, for a driver or a hook.

use std::io;
use std::process::Output;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;
use tokio::time::timeout;

/// How long output is still read after the program has exited. A child process that it leaves behind may keep
/// the output open forever.
const DRAIN: Duration = Duration::from_millis(50);

/// Kills a process group when it is dropped. Otherwise a script's children would outlive its time limit.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _gone = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Runs a program until it exits. Dropping the future kills the program with its whole process group.
///
/// The caller chooses which streams are pipes. A piped input gets `input`. The result has the first `bytes_max` bytes
/// of each piped output.
///
/// # Errors
/// The system's error, if the program cannot be started or awaited.
pub async fn run(command: &mut Command, input: &[u8], bytes_max: usize) -> io::Result<Output> {
    let mut child = command.process_group(0).kill_on_drop(true).spawn()?;
    let mut group = Group(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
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
    group.0 = None;
    Ok(Output {
        status,
        stdout,
        stderr,
    })
}

/// Keeps the first bytes of a stream. Reads the rest too, because a full pipe would block the program.
async fn keep(from: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>, most: usize) {
    let Some(mut from) = from else { return };
    let mut chunk = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut chunk).await {
        let room = most.saturating_sub(kept.len());
        kept.extend_from_slice(&chunk[..count.min(room)]);
    }
}
