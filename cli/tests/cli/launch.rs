//! The binary, started as a person would.

use std::process::{Command, Output, Stdio};

/// The binary, with nothing from outside that could change what it does.
pub fn tenure() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tenure"));
    command
        .env_remove("TENURE_SERVERS")
        .env_remove("TENURE_ACTOR")
        .env_remove("TENURE_CREDENTIALS")
        .env("TENURE_DIR", "/nonexistent")
        .stdin(Stdio::null());
    command
}

/// Runs the binary until it exits.
pub fn run(args: &[&str]) -> Output {
    tenure()
        .args(args)
        .output()
        .expect("the binary that was built can be started")
}
