//! Runs the servers and the commands of a test within the test's process, either in virtual time
//! ([`simulate`]) or on threads ([`in_process`]). They run the product's code without its `main`.
//!
//! So what `main` adds to a server is missing here: its exit codes, its umask, the handling of
//! signals, the format of the log, the web UI, and the check of the image in a second process.

mod threads;
mod virtual_time;

use std::ffi::OsStr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};

use tenure_server::{Server, ServerConfig};
use testkit::simulator;
use tokio::sync::Notify;

/// Runs a test in virtual time, which [`tenure_virtual_time`] describes. Any use of a real socket
/// or a child process panics.
pub fn simulate(test: impl AsyncFnOnce() + Send) {
    tenure_virtual_time::run(async || {
        let _installed = simulator::install(&virtual_time::Processes);
        test().await;
    });
}

/// Runs a test in real time, with its server on threads of this process. This is for the code that
/// needs real sockets or a thread of its own, such as the Sentinel port and the library's `Node`.
/// Start only one server, so that there is no election. Its log is not kept.
pub fn in_process(test: impl AsyncFnOnce()) {
    let _installed = simulator::install(&threads::Threads);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(2).enable_all().build();
    runtime.expect("a runtime").block_on(test());
}

/// The configuration file in the command line of a server.
fn server_config(command: &Command) -> PathBuf {
    let arguments = arguments(command);
    assert_eq!(arguments[0], "server", "only a server can be started here");
    let mut options = arguments.iter().skip_while(|word| *word != "--config");
    options.nth(1).expect("a configuration file").into()
}

/// Runs a server until it fails or `terminate` is notified.
async fn serve(config: &Path, terminate: &Notify) -> Result<(), String> {
    let config = ServerConfig::load(config).map_err(|why| why.to_string())?;
    let running = Server::start(config).await.map_err(|why| why.to_string())?;
    tokio::select! {
        ended = running.wait() => ended?,
        () = terminate.notified() => {}
    }
    running.shutdown().await;
    Ok(())
}

/// A command of `tenure` that ends by itself.
struct CommandLine {
    arguments: Vec<String>,
    directory: PathBuf,
}

impl CommandLine {
    fn of(command: &Command) -> Self {
        let mut arguments = arguments(command);
        for (name, option) in [
            ("TENURE_SERVERS", "--server"),
            ("TENURE_CREDENTIALS", "--credentials"),
        ] {
            let is_given = arguments.iter().any(|argument| argument == option);
            if let Some(value) = variable(command, name).filter(|_| !is_given) {
                arguments.insert(0, format!("{option}={value}"));
            }
        }
        let directory = variable(command, "TENURE_DIR").expect("a test sets TENURE_DIR");
        Self {
            arguments,
            directory: directory.into(),
        }
    }

    async fn run(self) -> Output {
        let (code, printed) = tenure::run_embedded(self.arguments, self.directory).await;
        Output {
            status: exit_status(code),
            stdout: printed.stdout,
            stderr: printed.stderr,
        }
    }
}

fn arguments(command: &Command) -> Vec<String> {
    command.get_args().map(text).collect()
}

fn variable(command: &Command, name: &str) -> Option<String> {
    let (_, value) = command.get_envs().find(|(key, _)| *key == name)?;
    value.map(text)
}

fn text(word: &OsStr) -> String {
    word.to_string_lossy().into_owned()
}

fn exit_status(code: u8) -> ExitStatus {
    ExitStatus::from_raw(i32::from(code) << 8)
}
