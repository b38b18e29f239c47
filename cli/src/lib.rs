//! The program `tenure`. It runs servers and agents, and carries out the commands of operators.
//!
//! Cargo compiles a binary only after all its dependencies are done. As a library, this code
//! compiles beside the server.

mod adoption;
mod agent;
mod agent_file;
mod args;
mod commands;
mod context;
mod daemon;
mod dev;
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
mod units;

use clap::FromArgMatches;
use commands::Cli;
use context::Context;
use exit::{CommandError, Exit};
use std::process::ExitCode;

/// Runs the command that the process's arguments name, and returns its exit code.
#[must_use]
pub fn main() -> ExitCode {
    let matches = commands::parser().try_get_matches();
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(why) => return usage(&why),
    };
    let context = Context::new(cli.global.clone());
    let threads = cli.threads();
    let run = async {
        let ended = commands::run(cli, &context).await;
        context.finish().await;
        ended
    };
    match runtime(threads).and_then(|runtime| runtime.block_on(run)) {
        Ok(exit) => exit.into(),
        Err(failure) => {
            if failure.exit != Exit::Ok {
                context.out.failure(&failure);
            }
            failure.exit.into()
        }
    }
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
