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
    /// The gate: format, lints, doc tests, tests. What must pass before a commit.
    Test,
    /// Installs the outside programs that the gate's tests need.
    Tools,
    /// Formats every crate, and writes the schemas of the HTTP API.
    Fix,
    /// Servers killed, frozen and restarted under load, for as many rounds as asked.
    Chaos(long::Chaos),
    /// Ordinary acts of operators against real stores: nothing is lost, and no primary moves without need.
    Operators(long::Operators),
    /// The alert rules in a real Prometheus: each fires on its fault, and none in ordinary life.
    Alerts(long::Alerts),
    /// Every cut of the power at every write boundary of the storage.
    PowerLoss(long::PowerLoss),
    /// Real processes in network namespaces, cut off, killed and stalled, in the long form.
    Trials(long::Trials),
    /// The example store: nodes lost, drained, removed and joined under load, in the long form.
    Copies(long::Copies),
    /// Clients in Go, Ruby and PHP, Envoy and systemd-resolved, each through a failover.
    Clients,
    /// Tenure beside etcd; every argument is passed on to the bench.
    Bench(benches::Bench),
    /// The local proxy beside a direct connection and HAProxy; every argument is passed on to the bench.
    BenchProxy(benches::BenchProxy),
    /// Failover of Redis (beside Sentinel and Valkey) or of MariaDB; every argument is passed on to the bench.
    BenchFailover(benches::BenchFailover),
    /// 10,000 agents, 10,000 watchers, 2,000 services and a million items; every argument is passed on to the bench.
    BenchSize(benches::BenchSize),
    /// Short leases while all cores are busy: no primary may move.
    Soak(benches::Soak),
    /// Random faults in the model world: more seeds than the gate tries, or one of them again.
    Simulate(simulate::Simulate),
    /// Which lines of the core its tests reach, by file.
    Coverage(coverage::Coverage),
    /// Garbled bytes for every decoder that reads from a disk, a network or a person, for as long as asked.
    Fuzz(fuzz::Fuzz),
    /// Servers, clients and agents in simulated time: more seeds than the gate tries, or one of them again.
    SimulateSystem(system::SimulateSystem),
    /// Safety bugs put into a copy of the core: which check finds each, after how many seeds.
    Planted(planted::Planted),
    /// The core's safety rules changed one expression at a time, with cargo-mutants: which change no test notices.
    Mutants(mutants::Mutants),
    /// The dependency policy in full, with cargo-deny.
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
        Chore::Test => gate::test(),
        Chore::Tools => tools::ensure(Need::Tests),
        Chore::Fix => gate::fix().and_then(|()| xtask::schemas::write()),
        Chore::Chaos(chaos) => chaos.run(),
        Chore::Operators(operators) => operators.run(),
        Chore::Alerts(alerts) => alerts.run(),
        Chore::PowerLoss(power_loss) => power_loss.run(),
        Chore::Trials(trials) => trials.run(),
        Chore::Copies(copies) => copies.run(),
        Chore::Clients => xtask::clients::check(),
        Chore::Bench(bench) => bench.run(),
        Chore::BenchProxy(bench) => bench.run(),
        Chore::BenchFailover(bench) => bench.run(),
        Chore::BenchSize(bench) => bench.run(),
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
