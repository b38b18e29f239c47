//! `cargo xtask`: the gate, and the checks that take too long for it.
#![allow(
    clippy::print_stderr,
    reason = "a command-line tool: its output is what it is for"
)]

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use xtask::stage::Failure;
use xtask::tools::{self, Need};
use xtask::{benches, coverage, fuzz, gate, long, mutants, planted, policy, simulate, system};

/// The gate of Tenure, and the checks that take too long for it.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    chore: Chore,
}

#[derive(Subcommand)]
enum Chore {
    /// Run the gate: format, lints, docs, `cargo test`, then the tests that need more. It must pass before a commit.
    Test(gate::Gate),
    /// Install the outside programs that a check needs.
    Install {
        /// The check.
        #[arg(default_value = "tests")]
        need: Need,
    },
    /// Format every crate.
    Fix,
    /// Kill, freeze and restart servers under load, for a number of rounds.
    Chaos(long::Chaos),
    /// Run routine operator actions against real stores. No write may be lost, and no primary may move needlessly.
    Operators(long::Operators),
    /// Test the alert rules in a real Prometheus. Each must fire on its fault, and none in normal operation.
    Alerts(long::Alerts),
    /// Simulate a power cut at every write of the storage.
    PowerLoss(long::PowerLoss),
    /// Partition, kill and stall real processes in network namespaces, for longer than the gate does.
    Trials(long::Trials),
    /// Run each version of each store through its tests, with every request spoilt in turn.
    Stores(long::Stores),
    /// Lose, drain, remove and join holders under load, with more items and faults than the gate.
    Copies(long::Copies),
    /// Test clients in Go, Ruby and PHP, Envoy and systemd-resolved through a failover.
    Clients,
    /// Compare Tenure with etcd. All arguments go to the bench.
    Bench(benches::Bench),
    /// Compare the local proxy with a direct connection and HAProxy. All arguments go to the bench.
    BenchProxy(benches::BenchProxy),
    /// Measure failover of Redis (also under Sentinel and Valkey) or of MariaDB. All arguments go to the bench.
    BenchFailover(benches::BenchFailover),
    /// Measure 10,000 agents, 10,000 watchers, 2,000 services and a million items. All arguments go to the bench.
    BenchSize(benches::BenchSize),
    /// Compare `tenure run` with `etcdctl lock`. It needs root. All arguments go to the bench.
    BenchSingleton(benches::BenchSingleton),
    /// Compare the holders of files and repositories with plain git and plain copies. It needs root. All arguments go to the bench.
    BenchCopies(benches::BenchCopies),
    /// Run short leases while all cores are busy. No primary may move.
    Soak(benches::Soak),
    /// Simulate the core under random faults: try more seeds than the gate, or replay one.
    Simulate(simulate::Simulate),
    /// Measure the line coverage of the core, by file.
    Coverage(coverage::Coverage),
    /// Fuzz every decoder that reads from a disk, a network or a person.
    Fuzz(fuzz::Fuzz),
    /// Run servers, clients and agents in simulated time: try more seeds than the gate, or replay one.
    SimulateSystem(system::SimulateSystem),
    /// Plant safety bugs in a copy of the core. Show which check finds each, and after how many seeds.
    Planted(planted::Planted),
    /// Mutate the core's safety rules with cargo-mutants. List the mutants that no test detects.
    Mutants(mutants::Mutants),
    /// Check the dependency policy with cargo-deny.
    Deps,
}

fn main() -> ExitCode {
    match run(Arguments::parse().chore) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("\n{failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(chore: Chore) -> Result<(), Failure> {
    match chore {
        Chore::Test(gate) => gate.run(),
        Chore::Install { need } => tools::install(need),
        Chore::Fix => gate::fix(),
        Chore::Chaos(chaos) => chaos.run(),
        Chore::Operators(operators) => operators.run(),
        Chore::Alerts(alerts) => alerts.run(),
        Chore::PowerLoss(power_loss) => power_loss.run(),
        Chore::Trials(trials) => trials.run(),
        Chore::Stores(stores) => stores.run(),
        Chore::Copies(copies) => copies.run(),
        Chore::Clients => xtask::clients::check(),
        Chore::Bench(bench) => bench.run(),
        Chore::BenchProxy(bench) => bench.run(),
        Chore::BenchFailover(bench) => bench.run(),
        Chore::BenchSize(bench) => bench.run(),
        Chore::BenchSingleton(bench) => bench.run(),
        Chore::BenchCopies(bench) => bench.run(),
        Chore::Soak(soak) => soak.run(),
        Chore::Simulate(simulate) => simulate.run(),
        Chore::Coverage(coverage) => coverage.run(),
        Chore::Fuzz(fuzz) => fuzz.run(),
        Chore::SimulateSystem(simulate) => simulate.run(),
        Chore::Planted(planted) => planted.run(),
        Chore::Mutants(mutants) => mutants.run(),
        Chore::Deps => policy::check(),
    }
}
