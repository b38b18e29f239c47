//! Starts an instance for an agent under `dev`, as a child process of `dev`.
//!
//! The start program of an agent must exit, but the instance must outlive it and the agent. So the start
//! program leaves the instance behind as an orphan. `dev` is a subreaper: it becomes the parent of such
//! orphans. The kernel then kills the instance when `dev` dies for any reason.

use super::processes::{DEV, PID, STARTED};
use crate::exit::{Exit, Failure};
use clap::Args;
use rustix::{
    fs::{FlockOperation, flock},
    io::{Errno, FdFlags, fcntl_setfd},
    process::{Pid, Signal, getpid, getppid, set_parent_process_death_signal},
};
use std::{
    ffi::OsString,
    fs::{self, OpenOptions},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

/// How long the parent process may take to exit.
const ORPHANED_WITHIN: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// A program that becomes a child of `dev`.
#[derive(Debug, Args)]
pub struct ExecArgs {
    /// Folder of the node
    #[arg(long)]
    folder: PathBuf,
    /// Set in the orphaned process: run the program now
    #[arg(long)]
    orphan: bool,
    /// Delay before a restart, in milliseconds
    #[arg(long, default_value_t = 0)]
    again_after_ms: u64,
    /// The program and its arguments
    #[arg(last = true, required = true)]
    program: Vec<OsString>,
}

/// Without `orphan`: starts the orphan process and returns. With `orphan`: replaces this process by the
/// program.
///
/// # Errors
/// When `dev` is gone, or the program cannot run.
pub fn run(args: &ExecArgs) -> Result<Exit, Failure> {
    if args.orphan {
        become_it(args)
    } else {
        leave_behind(args)
    }
}

fn leave_behind(args: &ExecArgs) -> Result<Exit, Failure> {
    let log = args.folder.join("store.log");
    let opened = OpenOptions::new().create(true).append(true).open(&log);
    let log = opened.map_err(|why| failed("write", &log, &why))?;
    let errors = log.try_clone().map_err(Failure::local)?;
    let own = std::env::current_exe().map_err(Failure::local)?;
    let mut command = Command::new(own);
    command
        .args(["dev-part", "exec", "--orphan", "--folder"])
        .arg(&args.folder)
        .arg("--again-after-ms")
        .arg(args.again_after_ms.to_string())
        .arg("--")
        .args(&args.program)
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        .process_group(0);
    command.spawn().map_err(Failure::local)?;
    Ok(Exit::Ok)
}

fn become_it(args: &ExecArgs) -> Result<Exit, Failure> {
    let dev = dev(&args.folder)?;
    let until = Instant::now() + ORPHANED_WITHIN;
    while getppid() != Some(dev) {
        if Instant::now() >= until {
            return Err(Failure::local(format!(
                "this did not become a child of `tenure dev`, process {dev}"
            )));
        }
        std::thread::sleep(LOOK_EVERY);
    }
    set_parent_process_death_signal(Some(Signal::KILL)).map_err(Failure::local)?;
    if !is_alone(&args.folder)? {
        // The agent has started the instance twice. The first process runs already, so this one exits.
        return Ok(Exit::Ok);
    }
    let started = args.folder.join(STARTED);
    if started.exists() {
        std::thread::sleep(Duration::from_millis(args.again_after_ms));
    }
    fs::write(&started, "").map_err(|why| failed("write", &started, &why))?;
    let fresh = args.folder.join("store.pid.new");
    let written = fs::write(&fresh, getpid().to_string())
        .and_then(|()| fs::rename(&fresh, args.folder.join(PID)));
    written.map_err(|why| failed("write", &fresh, &why))?;
    // `dev` could stop between the check above and this point, and would miss this process. To stop, `dev`
    // first removes its mark and then reads the PID files. So this second check, after the PID file is
    // written, is safe.
    if self::dev(&args.folder)? != dev || getppid() != Some(dev) {
        return Err(Failure::local("`tenure dev` is being stopped"));
    }
    let (program, arguments) = args
        .program
        .split_first()
        .ok_or_else(|| Failure::invalid("name a program to run"))?;
    let why = Command::new(program).args(arguments).exec();
    Err(failed("run", Path::new(program), &why))
}

/// Whether this is the only instance of the node. The open file holds the lock, and the program inherits the
/// file. So the kernel releases the lock when the program ends for any reason.
fn is_alone(node: &Path) -> Result<bool, Failure> {
    let path = node.join("store.lock");
    let opened = OpenOptions::new().create(true).append(true).open(&path);
    let lock = opened.map_err(|why| failed("write", &path, &why))?;
    match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(Errno::WOULDBLOCK) => return Ok(false),
        Err(why) => return Err(failed("lock", &path, &why.into())),
    }
    fcntl_setfd(&lock, FdFlags::empty()).map_err(|why| failed("keep", &path, &why.into()))?;
    // Dropping the file would release the lock. The file must stay open across `exec`.
    std::mem::forget(lock);
    Ok(true)
}

/// The process id of `dev`. An error when `dev` is stopping or gone.
fn dev(node: &Path) -> Result<Pid, Failure> {
    let mark = node.parent().unwrap_or(node).join(DEV);
    let text = fs::read_to_string(&mark).map_err(|why| failed("read", &mark, &why))?;
    let pid = text.trim().parse().ok().and_then(Pid::from_raw);
    pid.ok_or_else(|| Failure::local(format!("{}: no process id", mark.display())))
}

fn failed(what: &str, path: &Path, why: &std::io::Error) -> Failure {
    Failure::local(format!("cannot {what} {}: {why}", path.display()))
}
