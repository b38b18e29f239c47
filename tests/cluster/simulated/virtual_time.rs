//! Servers and commands as simulated processes.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Output};
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustix::process::Signal;
use tenure_virtual_time::Process;
use testkit::simulator::{Child, Simulator};
use tokio::sync::Notify;

use super::{CommandLine, exit_status, serve, server_config, variable};

pub struct Processes;

impl Simulator for Processes {
    fn start(&self, command: &Command, mut log: File) -> Box<dyn Child> {
        let config = server_config(command);
        let process = process(command, Some(log.try_clone().expect("the log")));
        let life = Arc::new(Mutex::new(Life::Running(process)));
        let terminate = Arc::new(Notify::new());
        let (own_life, asked_to_stop) = (Arc::downgrade(&life), terminate.clone());
        let main = async move {
            let ended = serve(&config, &asked_to_stop).await;
            if let Err(why) = &ended {
                writeln!(log, "error: {why}").expect("the log is written");
            }
            // This drops the process, so that its other tasks end with `main`.
            if let Some(life) = own_life.upgrade() {
                *life.lock() = Life::Ended(exit_status(ended.is_err().into()));
            }
        };
        if let Life::Running(process) = &*life.lock() {
            process.spawn(main);
        }
        Box::new(SimulatedServer { life, terminate })
    }

    fn output(&self, command: &Command) -> BoxFuture<'static, Output> {
        let process = process(command, None);
        let running = process.spawn(CommandLine::of(command).run());
        Box::pin(async move {
            let output = running.await.expect("the command does not panic");
            drop(process);
            output
        })
    }
}

/// A process for a command. `CLOCK_AHEAD` has the meaning that `access/clock.c` gives it.
fn process(command: &Command, log: Option<File>) -> Process {
    let process = Process::start(log);
    if let Some(seconds) = variable(command, "CLOCK_AHEAD") {
        process.set_wall_ahead(seconds.parse().expect("a number of seconds"));
    }
    process
}

/// If a simulated server fails, its exit code is always 1.
#[derive(Debug)]
struct SimulatedServer {
    life: Arc<Mutex<Life>>,
    terminate: Arc<Notify>,
}

#[derive(Debug)]
enum Life {
    Running(Process),
    Ended(ExitStatus),
}

impl Child for SimulatedServer {
    fn pid(&self) -> Option<u32> {
        None
    }

    fn signal(&self, signal: Signal) -> io::Result<()> {
        let life = self.life.lock();
        let Life::Running(process) = &*life else {
            return Ok(());
        };
        match signal {
            Signal::TERM => self.terminate.notify_one(),
            Signal::STOP => process.freeze(),
            Signal::CONT => process.thaw(),
            _ => return Err(io::Error::other("this signal needs a real process")),
        }
        Ok(())
    }

    fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        Ok(match *self.life.lock() {
            Life::Running(_) => None,
            Life::Ended(status) => Some(status),
        })
    }

    fn kill(&mut self) -> io::Result<ExitStatus> {
        let killed = ExitStatus::from_raw(Signal::KILL.as_raw());
        let status = self.try_wait()?.unwrap_or(killed);
        *self.life.lock() = Life::Ended(status);
        Ok(status)
    }
}
