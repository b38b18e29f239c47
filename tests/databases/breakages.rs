//! The generator of breakages (promise 10). It breaks one setting, right, port or disk of a new
//! deployment on real stores. Within 10 s the health must name that thing. Otherwise the deployment
//! must survive the loss of its primary's machine. If the health prints statements that repair the
//! fault, they are run, and the health must return to OK.
//!
//! The full tier runs a sample, and `cargo xtask stress breakages` runs all. `TENURE_BREAKAGES`
//! selects those whose name contains one of its comma-separated texts.
#![allow(clippy::print_stdout, reason = "the outcomes are the result")]

mod kinds;
mod mysql;
mod postgres;
mod redis;
mod trial;

use std::sync::Mutex;

use testkit::failover::network::enter_new;
use testkit::mariadb::{dialect::Dialect, server::Mariadb};
use testkit::postgres::server::Postgres;
use testkit::redis::Redis;

use kinds::{Breakable, Breakage};
use trial::{Outcome, Trial};

/// Without a selection, one breakage in this many is tried.
const SAMPLE: usize = 25;

fn selected(all: Vec<Breakage>) -> Vec<Breakage> {
    let Ok(texts) = std::env::var("TENURE_BREAKAGES") else {
        return all.into_iter().step_by(SAMPLE).collect();
    };
    let is_wanted = |breakage: &Breakage| {
        texts
            .split(',')
            .any(|text| breakage.to_string().contains(text))
    };
    all.into_iter().filter(is_wanted).collect()
}

/// Runs one trial on a thread of its own, because a thread cannot leave its network namespace.
fn in_namespace<S: Breakable>(dialect: Dialect, breakage: &Breakage) -> Result<Outcome, String> {
    let run = || {
        let directory = tempfile::tempdir().expect("a directory");
        enter_new(directory.path()).expect("a namespace");
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let trial = Trial::<S>::start(dialect, directory.path(), breakage).await;
            trial.judge(breakage).await
        })
    };
    let ended = std::thread::scope(|scope| scope.spawn(run).join());
    ended.unwrap_or_else(|_| Err("the trial has panicked".to_owned()))
}

fn each_is_named_or_harmless<S: Breakable>(dialect: Dialect) {
    // An agent refuses a configuration with a password that other users can read.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let all = selected([S::statements(dialect), kinds::of_machines()].concat());
    let (waiting, failed) = (Mutex::new(all.iter()), Mutex::new(Vec::new()));
    let next = || waiting.lock().expect("no worker panics").next();
    let work = || {
        while let Some(breakage) = next() {
            match in_namespace::<S>(dialect, breakage) {
                Ok(outcome) => println!("{outcome:?}: {breakage}"),
                Err(why) => {
                    println!("FAILED: {breakage}: {why}");
                    failed.lock().expect("no worker panics").push(breakage);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..testkit::seeded::number("TENURE_BREAKAGES_AT_ONCE").unwrap_or(1) {
            scope.spawn(work);
        }
    });
    let failed = failed.into_inner().expect("no worker panics").len();
    println!("{failed} of {} breakages failed", all.len());
    assert_eq!(failed, 0);
}

#[test]
#[ignore = "needs redis-server, ip and root"]
fn in_namespaces_on_redis() {
    each_is_named_or_harmless::<Redis>(Dialect::default());
}

#[test]
#[ignore = "needs mariadbd, ip and root"]
fn in_namespaces_on_mariadb() {
    each_is_named_or_harmless::<Mariadb>(Dialect::MariaDb);
}

#[test]
#[ignore = "needs mysqld, ip and root"]
fn in_namespaces_on_mysql() {
    each_is_named_or_harmless::<Mariadb>(Dialect::MySql);
}

#[test]
#[ignore = "needs postgres, ip and root"]
fn in_namespaces_on_postgres() {
    each_is_named_or_harmless::<Postgres>(Dialect::default());
}
