//! Measures which lines of the core its tests reach, with cargo-llvm-cov.

use clap::Args;

use crate::stage::{Cargo, Failure};

/// The options of `cargo xtask coverage`.
#[derive(Debug, Args)]
pub struct Coverage {
    /// Fail below this percentage of lines
    #[arg(long, default_value_t = 95)]
    least: u32,
    /// List the lines that no test reaches
    #[arg(long)]
    lines: bool,
}

impl Coverage {
    /// Runs the core's tests, and prints a row for each file.
    ///
    /// # Errors
    /// When cargo-llvm-cov is missing, a test fails, or the tests reach too few lines.
    pub fn run(&self) -> Result<(), Failure> {
        if !Cargo::new(&["llvm-cov", "--version"]).succeeds() {
            return Err(Failure {
                what: "cargo-llvm-cov is not installed".to_owned(),
                repeat: "cargo install --locked cargo-llvm-cov && cargo xtask coverage".to_owned(),
            });
        }
        let mut command = Cargo::new(&["llvm-cov", "--locked", "--package", "tenure-core"])
            .arg(format!("--fail-under-lines={}", self.least));
        if self.lines {
            command = command.arg("--show-missing-lines");
        }
        command.stage("coverage")
    }
}
