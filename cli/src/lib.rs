//! The program `tenure`. It runs servers and agents, and carries out the commands of operators.
//!
//! Cargo compiles a binary only after all its dependencies are done. As a library, this code compiles beside the server.

mod agent;
mod args;
mod clock;
mod cluster;
mod commands;
mod context;
mod daemon;
mod dev;
mod exit;
mod fields;
mod home;
mod output;
#[cfg(test)]
mod pages_tests;
mod signals;
mod topology;

use clap::{CommandFactory, FromArgMatches, parser::ValueSource};
use commands::Cli;
use exit::{Exit, Failure};
use output::Out;
use std::process::ExitCode;

/// Runs the command that the process's arguments name, and returns its exit code.
#[must_use]
pub fn main() -> ExitCode {
    let cli = match parse() {
        Ok(cli) => cli,
        Err(why) => return usage(&why),
    };
    let out = Out::new(cli.global.json);
    let ended = runtime().and_then(|runtime| runtime.block_on(run(cli)));
    match ended {
        Ok(exit) => exit.into(),
        Err(failure) => {
            if failure.exit != Exit::Ok {
                out.failure(&failure);
            }
            failure.exit.into()
        }
    }
}

fn parse() -> Result<Cli, clap::Error> {
    let matches = Cli::command().try_get_matches()?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    if cli.command.is_client() {
        home::complete(
            &mut cli.global,
            matches.value_source("server") != Some(ValueSource::DefaultValue),
        );
    }
    Ok(cli)
}

async fn run(cli: Cli) -> Result<Exit, Failure> {
    let is_client = cli.command.is_client();
    let exit = commands::run(cli.command, context::Context::new(cli.global.clone())).await?;
    // A renewal takes seconds. An urgent command must not wait for it.
    if is_client {
        cluster::renew_own_login(&cli.global).await;
    }
    Ok(exit)
}

fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let built = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    built.map_err(|why| Failure::local(format!("cannot start the async runtime: {why}")))
}

/// Prints help, the version, or a usage error. Only a usage error is a failure.
fn usage(why: &clap::Error) -> ExitCode {
    // If neither stdout nor stderr is writable, the exit code alone reports the result.
    let _unwritable = why.print();
    if why.use_stderr() {
        Exit::Unknown.into()
    } else {
        Exit::Ok.into()
    }
}
