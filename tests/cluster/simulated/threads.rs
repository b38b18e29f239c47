//! A server and commands on threads of the test's process, in real time.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Output};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use futures::future::BoxFuture;
use rustix::process::Signal;
use testkit::simulator::{Child, Simulator};
use tokio::sync::{Notify, oneshot};

use super::{CommandLine, exit_status, serve, server_config};

/// The stack of a program's main thread.
const STACK_BYTES: usize = 8 << 20;

pub struct Threads;

impl Simulator for Threads {
    fn start(&self, command: &Command, mut log: File) -> Box<dyn Child> {
        let (config, kill) = (server_config(command), Arc::new(Notify::new()));
        let killed = kill.clone();
        let main = spawn(async move || {
            let never = Notify::new();
            tokio::select! {
                ended = serve(&config, &never) => {
                    writeln!(log, "the server has ended: {ended:?}").expect("the log is written");
                    exit_status(1)
                }
                () = killed.notified() => ExitStatus::from_raw(Signal::KILL.as_raw()),
            }
        });
        Box::new(ServerThread {
            main: Some(main),
            kill,
        })
    }

    fn output(&self, command: &Command) -> BoxFuture<'static, Output> {
        let (command, (sender, output)) = (CommandLine::of(command), oneshot::channel());
        spawn(async move || sender.send(command.run().await));
        Box::pin(async { output.await.expect("the command does not panic") })
    }
}

/// Runs `main` on a new thread, with a runtime of its own.
fn spawn<T: Send + 'static>(main: impl AsyncFnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(|| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().expect("a runtime");
        runtime.block_on(main())
    });
    thread.expect("a thread")
}

/// It can only be killed.
#[derive(Debug)]
struct ServerThread {
    main: Option<JoinHandle<ExitStatus>>,
    kill: Arc<Notify>,
}

impl Child for ServerThread {
    fn pid(&self) -> Option<u32> {
        None
    }

    fn signal(&self, _: Signal) -> io::Result<()> {
        Err(io::Error::other("a server on threads takes no signals"))
    }

    fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        match &self.main {
            Some(main) if !main.is_finished() => Ok(None),
            Some(_) | None => self.kill().map(Some),
        }
    }

    fn kill(&mut self) -> io::Result<ExitStatus> {
        self.kill.notify_one();
        let ended = self.main.take().and_then(|main| main.join().ok());
        ended.ok_or_else(|| io::Error::other("the server has panicked, or had ended before"))
    }
}
