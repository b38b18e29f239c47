//! Many seeds, each in a process of its own, several at a time.

use std::io;
use std::process::{Child, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use parking_lot::Mutex;

use crate::Arguments;
use crate::place;
use crate::tally::Tally;

/// A seed that runs this long counts as hung.
const REAL_TIME_MOST: Duration = Duration::from_secs(900);
/// The poll interval for a running seed.
const LOOK: Duration = Duration::from_millis(20);
/// With at least this many seeds, every expected event must occur.
const MANY: u64 = 20;
/// With at least this many seeds, every kind of disaster must occur.
const VERY_MANY: u64 = 200;

/// Runs all seeds, and prints their tally.
pub fn all(arguments: &Arguments) -> ExitCode {
    let began = Instant::now();
    let (next, failed) = (AtomicU64::new(0), AtomicBool::new(false));
    let sum = Mutex::new((Tally::default(), 0_u64));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = if arguments.jobs == 0 {
        cores
    } else {
        arguments.jobs
    };
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    if at >= arguments.seeds || failed.load(Ordering::Relaxed) {
                        return;
                    }
                    let seed = arguments.seed + at;
                    match checked(arguments, seed) {
                        Ok(tally) => {
                            println!("seed {seed}: {tally}");
                            let mut sum = sum.lock();
                            sum.0.add(&tally);
                            sum.1 += 1;
                        }
                        Err(why) => {
                            failed.store(true, Ordering::Relaxed);
                            message(arguments, seed, &why);
                        }
                    }
                }
            });
        }
    });
    let real = began.elapsed().as_secs_f64();
    let (sum, seeds) = sum.into_inner();
    println!("{seeds} seeds in {real:.1} s: {sum}");
    let mut never = sum.never();
    if seeds >= VERY_MANY && arguments.disasters.is_none() {
        never.extend(sum.missing_disasters());
    }
    if seeds >= MANY && !never.is_empty() {
        println!("FAILED: {}", never.join(", "));
        return ExitCode::FAILURE;
    }
    if failed.load(Ordering::Relaxed) {
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn message(arguments: &Arguments, seed: u64, why: &str) {
    println!("seed {seed} FAILED: {why}");
    let lying = if arguments.lying_disk {
        " --lying-disk"
    } else {
        ""
    };
    let disasters = disasters_flag(arguments).map_or_else(String::new, |flag| format!(" {flag}"));
    println!(
        "to repeat: cargo xtask stress system --seed {seed} --seconds {}{lying}{disasters} --trace",
        arguments.seconds
    );
}

/// The flag that chose the kinds of disaster, if there was one.
fn disasters_flag(arguments: &Arguments) -> Option<String> {
    let kinds = arguments.disasters.as_ref()?;
    let values = kinds.iter().filter_map(ValueEnum::to_possible_value);
    let names = Vec::from_iter(values.map(|value| value.get_name().to_owned()));
    Some(format!("--disasters={}", names.join(",")))
}

/// Runs a seed, twice if that was asked for.
fn checked(arguments: &Arguments, seed: u64) -> Result<Tally, String> {
    let first = one(arguments, seed)?;
    if arguments.twice {
        let second = one(arguments, seed)?;
        if first.line() != second.line() {
            return Err(format!("two runs of the seed differ: {first}; {second}"));
        }
    }
    Ok(first)
}

fn one(arguments: &Arguments, seed: u64) -> Result<Tally, String> {
    let mut own = vec![
        "--seed".to_owned(),
        seed.to_string(),
        "--seconds".to_owned(),
        arguments.seconds.to_string(),
    ];
    let flags = [
        (arguments.trace, "--trace"),
        (arguments.log, "--log"),
        (arguments.lying_disk, "--lying-disk"),
    ];
    let set = flags.into_iter().filter(|(set, _)| *set);
    own.extend(set.map(|(_, flag)| flag.to_owned()));
    own.extend(disasters_flag(arguments));
    let started = || -> io::Result<_> {
        let (mut command, place) = place::recorded(&own)?;
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()?;
        Ok((child, place))
    };
    let (child, _place) = started().map_err(|why| format!("cannot start the run: {why}"))?;
    let shows = arguments.trace || arguments.log;
    let (status, said) =
        watched(child, shows).map_err(|why| format!("cannot wait for the run: {why}"))?;
    let last = said.lines().last().unwrap_or_default();
    match Tally::parse(last) {
        Some(tally) if status => Ok(tally),
        Some(_) | None if last.is_empty() => Err("the run exited without output".to_owned()),
        Some(_) | None => Err(said),
    }
}

/// Waits for a run, and kills it if it hangs. Returns its success and its output. With `shows`,
/// also prints the output live.
fn watched(mut child: Child, shows: bool) -> io::Result<(bool, String)> {
    let output = child.stdout.take();
    let reading = std::thread::spawn(move || -> io::Result<String> {
        let mut said = String::new();
        let Some(output) = output else {
            return Ok(said);
        };
        for line in io::BufRead::lines(io::BufReader::new(output)) {
            let line = line?;
            if shows && Tally::parse(&line).is_none() {
                println!("{line}");
                said.clear();
            }
            said.push_str(&line);
            said.push('\n');
        }
        Ok(said)
    });
    let began = Instant::now();
    let ended = loop {
        match child.try_wait()? {
            Some(status) => break Some(status),
            None if began.elapsed() > REAL_TIME_MOST => {
                child.kill()?;
                child.wait()?;
                break None;
            }
            None => std::thread::sleep(LOOK),
        }
    };
    let said = reading
        .join()
        .map_err(|_| io::Error::other("the reader of the run's output panicked"))??;
    match ended {
        Some(status) => Ok((status.success(), said.trim_end().to_owned())),
        None => Err(io::Error::other(format!(
            "the run hung for {REAL_TIME_MOST:?}"
        ))),
    }
}
