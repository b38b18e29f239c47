//! `cargo xtask`: the checks before a commit, and those that take too long for that.
#![allow(
    clippy::print_stderr,
    reason = "a command-line tool: its output is what it is for"
)]

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use xtask::stage::Failure;
use xtask::tools::{self, Need};
use xtask::{
    benches, book, ci, clients, features, fuzz, long, mutants, planted, simulate, system, upgrade,
};

/// Builds, tests and measures Tenure. CONTRIBUTING.md says when to run what.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
enum Task {
    /// Run what must pass before a commit: format, lints, `cargo test` and the smoke tier. Add
    /// --full for every test.
    Test(ci::Ci),
    /// Install the programs that a check needs.
    Install {
        /// The check.
        #[arg(default_value = "tests")]
        need: Need,
    },
    /// Simulate controllers and agents under random faults, or replay one seed.
    Simulate(simulate::Simulate),
    /// Run one kind of test for much longer, with new seeds.
    #[command(subcommand)]
    Stress(Stress),
    /// Check the tests themselves, and what Tenure works with.
    #[command(subcommand)]
    Verify(Verify),
    /// Measure a release build beside its peers.
    Bench(benches::Bench),
    /// Build the documentation as a searchable book, in target/book/html.
    Book,
}

#[derive(Subcommand)]
enum Stress {
    /// Run real servers, clients and agents in simulated time, or replay one seed.
    System(system::SimulateSystem),
    /// Kill, freeze and restart servers under load.
    Chaos(long::Chaos),
    /// Run routine operator actions against real stores. No write may be lost, and no primary may
    /// move needlessly.
    Operators(long::Operators),
    /// Aim a second fault at the recovery from the first, on real stores with a lagging replica.
    Aimed(long::Aimed),
    Breakages(long::Breakages),
    /// Partition, kill and stall real processes in network namespaces.
    Trials(long::Trials),
    /// Lose, drain, remove and join storage nodes under load.
    Copies(long::Copies),
    /// Simulate a power cut at every write of the storage.
    PowerLoss(long::PowerLoss),
    /// Fuzz every decoder that reads from a disk, a network or a person.
    Fuzz(fuzz::Fuzz),
}

#[derive(Subcommand)]
enum Verify {
    /// Plant safety bugs in a copy of the core, and show which test finds each.
    Planted(planted::Planted),
    /// Mutate the core's safety rules with cargo-mutants, and list the mutants that no test
    /// detects.
    Mutants(mutants::Mutants),
    /// Compile each feature set of the published crates from a project outside the workspace.
    Features,
    /// Build the latest release from the history, and upgrade its clusters to this version, back,
    /// and for good.
    Upgrade,
    /// Run each supported version of each store through its tests.
    Stores(long::Stores),
    /// Run clients in Go, Ruby and PHP, Envoy and systemd-resolved through a failover.
    Clients,
    /// Test the alert rules in a real Prometheus. Each must fire on its fault, and none in normal
    /// operation.
    Alerts(long::Alerts),
}

fn main() -> ExitCode {
    match run(Task::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("\n{failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(task: Task) -> Result<(), Failure> {
    match task {
        Task::Test(ci) => ci.run(),
        Task::Install { need } => tools::install(need),
        Task::Simulate(simulate) => simulate.run(),
        Task::Stress(Stress::System(system)) => system.run(),
        Task::Stress(Stress::Chaos(chaos)) => chaos.run(),
        Task::Stress(Stress::Operators(operators)) => operators.run(),
        Task::Stress(Stress::Aimed(aimed)) => aimed.run(),
        Task::Stress(Stress::Breakages(breakages)) => breakages.run(),
        Task::Stress(Stress::Trials(trials)) => trials.run(),
        Task::Stress(Stress::Copies(copies)) => copies.run(),
        Task::Stress(Stress::PowerLoss(power_loss)) => power_loss.run(),
        Task::Stress(Stress::Fuzz(fuzz)) => fuzz.run(),
        Task::Verify(Verify::Planted(planted)) => planted.run(),
        Task::Verify(Verify::Mutants(mutants)) => mutants.run(),
        Task::Verify(Verify::Features) => features::check(),
        Task::Verify(Verify::Upgrade) => upgrade::check(),
        Task::Verify(Verify::Stores(stores)) => stores.run(),
        Task::Verify(Verify::Clients) => clients::check(),
        Task::Verify(Verify::Alerts(alerts)) => alerts.run(),
        Task::Bench(bench) => bench.run(),
        Task::Book => book::build(),
    }
}
