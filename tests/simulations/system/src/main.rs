//! The whole system in simulated time, with real servers and the real client library. A seed
//! determines network, clocks, disks and faults.
//!
//! Each seed runs in its own process, with the recorder of writes and syncs preloaded. So no seed
//! affects the next one.
#![allow(
    clippy::print_stdout,
    reason = "a command-line tool: its output is what it is for"
)]

mod acts;
mod backups;
mod deployment;
mod disasters;
mod disks;
mod faults;
mod hosts;
mod kernel;
mod liars;
mod library;
mod links;
mod load;
mod network;
mod nodes;
mod operator;
mod oracle;
mod place;
mod receipts;
mod restores;
mod run;
mod seeds;
mod servers;
mod stalls;
mod tally;

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use parking_lot::Mutex;

use run::Plan;

/// Real servers in simulated time, under faults.
#[derive(Parser, Clone)]
struct Arguments {
    /// How many seeds are tried.
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// For how many seconds of simulated time there are faults.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// How many seeds run at a time; 0 means one per core.
    #[arg(long, default_value_t = 0)]
    jobs: usize,
    /// Show what happens in each run.
    #[arg(long)]
    trace: bool,
    /// Also show the servers' logs.
    #[arg(long)]
    log: bool,
    /// Run each seed twice, and fail if the messages or their times differ.
    #[arg(long)]
    twice: bool,
    /// Make disks forget synced data, to test the checks. This run must fail.
    #[arg(long)]
    lying_disk: bool,
    /// Give every seed these kinds of disaster. By default, each even seed draws its own kinds.
    #[arg(long, value_delimiter = ',')]
    disasters: Option<Vec<disasters::Kind>>,
}

static PANIC: Mutex<Option<String>> = Mutex::new(None);

/// The panic message, if any thread has panicked.
pub fn panicked() -> Option<String> {
    PANIC.lock().clone()
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if place::is_recorded() {
        one(&arguments)
    } else {
        seeds::all(&arguments)
    }
}

/// Runs one seed.
fn one(arguments: &Arguments) -> ExitCode {
    std::panic::set_hook(Box::new(|panic| {
        let mut first = PANIC.lock();
        first.get_or_insert(format!("a panic: {panic}"));
    }));
    if arguments.log {
        let log = tracing_subscriber::fmt().with_ansi(false);
        log.with_writer(std::io::stdout).init();
    }
    let chosen = arguments.disasters.clone();
    let plan = Plan {
        seed: arguments.seed,
        length: Duration::from_secs(arguments.seconds),
        lying_disk: arguments.lying_disk,
        disasters: chosen.unwrap_or_else(|| disasters::kinds_of(arguments.seed)),
        message: arguments.trace,
    };
    match simulated(plan) {
        Ok(tally) => {
            println!("{}", tally.line());
            ExitCode::SUCCESS
        }
        Err(why) => {
            println!("{why}");
            ExitCode::FAILURE
        }
    }
}

/// Runs a plan on a thread of its own, which has the simulated clocks and network.
fn simulated(plan: Plan) -> Result<tally::Tally, String> {
    let thread = std::thread::Builder::new().name("simulation".to_owned());
    let running = thread.spawn(move || {
        tenure_storage::work::simulate();
        tenure_proto::net::simulate(Box::new(network::Simulated));
        run::run(&plan)
    });
    let running = running.map_err(|why| format!("no thread: {why}"))?;
    match running.join() {
        Ok(ended) => ended,
        Err(_) => Err(panicked().unwrap_or_else(|| "a panic".to_owned())),
    }
}
