//! The program `tenure`. It runs servers and agents, and carries out the commands of operators.
//!
//! Cargo compiles a binary only after all its dependencies are done. As a library, this code
//! compiles beside the server.

mod accounts;
mod adoption;
mod agent;
mod agent_file;
mod args;
mod commands;
mod context;
mod daemon;
mod dev;
mod drivers;
mod exit;
mod home;
mod listener;
mod output;
mod own_file;
#[cfg(test)]
mod pages_tests;
mod proxy;
mod run;
mod signals;
mod surroundings;
mod units;

use clap::FromArgMatches;
use commands::Cli;
use context::Context;
use exit::{CommandError, Exit};
use futures::future::LocalBoxFuture;
use std::path::PathBuf;
use std::process::ExitCode;
#[doc(hidden)]
pub use surroundings::Printed;

/// Runs the command that the process's arguments name, and returns its exit code.
pub fn main() -> ExitCode {
    let matches = commands::parser().try_get_matches();
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(why) => return usage(&why),
    };
    let out = output::Out::new(cli.global.json);
    let ended = runtime(cli.threads()).and_then(|runtime| runtime.block_on(execute(cli)));
    report(out, ended).into()
}

/// Runs a command on the caller's runtime, for tests in virtual time, and returns its exit code
/// and its output. `directory` stands in for `TENURE_DIR`, and the global options take no values
/// from the environment. This does not suit the commands that run until a signal stops them.
#[doc(hidden)]
pub fn run_embedded(
    arguments: Vec<String>,
    directory: PathBuf,
) -> LocalBoxFuture<'static, (u8, Printed)> {
    Box::pin(surroundings::replaced(directory, async {
        let parser = commands::parser().mut_args(|argument| argument.env(None));
        let matches = parser.no_binary_name(true).try_get_matches_from(arguments);
        let exit = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
            Ok(cli) => report(output::Out::new(cli.global.json), execute(cli).await),
            Err(why) => report(
                output::Out::new(false),
                Err(CommandError::invalid(why.render())),
            ),
        };
        exit.code()
    }))
}

async fn execute(cli: Cli) -> Result<Exit, CommandError> {
    let context = Context::new(cli.global.clone());
    let ended = commands::run(cli, &context).await;
    context.finish().await;
    ended
}

/// Prints why a command has failed, if it has, and returns its exit code.
fn report(out: output::Out, ended: Result<Exit, CommandError>) -> Exit {
    ended.unwrap_or_else(|failure| {
        if failure.exit != Exit::Ok {
            out.failure(&failure);
        }
        failure.exit
    })
}

fn runtime(threads: Option<usize>) -> Result<tokio::runtime::Runtime, CommandError> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    match threads {
        Some(1) => builder = tokio::runtime::Builder::new_current_thread(),
        Some(threads) => _ = builder.worker_threads(threads),
        None => {}
    }
    let built = builder.enable_all().build();
    built.map_err(|why| CommandError::local(format!("cannot start the async runtime: {why}")))
}

/// Prints help, the version, or a usage error. Only a usage error is a failure.
fn usage(why: &clap::Error) -> ExitCode {
    if why.use_stderr() && std::env::args_os().any(|argument| argument == "--json") {
        output::Out::new(true).failure(&CommandError::invalid(why.render()));
        return Exit::Unknown.into();
    }
    // If neither stdout nor stderr is writable, the exit code alone reports the result.
    let _unwritable = why.print();
    if why.use_stderr() {
        Exit::Unknown.into()
    } else {
        Exit::Ok.into()
    }
}
