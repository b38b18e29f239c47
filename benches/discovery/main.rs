//! Measures Consul's API at Tenure and at Consul, and what many watchers of `/v1/watch` cost.

mod http;
mod systems;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use futures::future::try_join_all;
use tenure_benches::report::{Conditions, Report};
use tenure_benches::{group::Group, run::bounded, usage::Usage};
use tenure_core::access::AccessRole;
use tenure_proto::net::Security;
use testkit::Error;
use testkit::cluster::admin::security_of;
use testkit::launcher::Launcher;

use http::Connection;
use systems::{Consul, NODES, System, Tenure, service};

/// How many connections send queries at the same time.
const CLIENTS: usize = 16;

/// Measure service discovery beside Consul.
#[derive(Parser)]
struct Options {
    /// The program to measure
    #[arg(long, env = "TENURE_PROGRAM", default_value = "target/release/tenure")]
    tenure: PathBuf,
    /// The Consul to measure
    #[arg(long, default_value = "target/stores/consul-1.7.3/bin/consul")]
    consul: PathBuf,
    /// Services of three instances
    #[arg(long, default_value_t = 1_000)]
    services: usize,
    /// Blocking queries that wait for one service
    #[arg(long, default_value_t = 1_000)]
    blocked: usize,
    /// Streams of /v1/watch
    #[arg(long, default_value_t = 5_000)]
    watchers: usize,
    /// Keys that those streams share
    #[arg(long, default_value_t = 500)]
    keys: usize,
    /// Turns of each system
    #[arg(long, default_value_t = 5)]
    turns: usize,
    /// Write the conditions and every sample to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Time limit in seconds
    #[arg(long, default_value_t = 900)]
    limit_s: u64,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let data = tempfile::tempdir().map_err(Error::failed("making a directory"));
    let limit = Duration::from_secs(options.limit_s);
    match data.and_then(|data| bounded(limit, bench(&options, data.path()))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _closed = writeln!(io::stderr(), "discovery: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn bench(options: &Options, data: &Path) -> Result<(), Error> {
    let group = Group::begin(data).map_err(Error::file("watch over", data))?;
    let launcher = Launcher::new(data, Some(group.id()));
    let mut tenure = Tenure::start(&options.tenure, &launcher, options.services).await?;
    let mut consul = Consul::start(&options.consul, &launcher, options.services).await?;
    let method = vec![format!(
        "one server of each, with {} services of {NODES} instances",
        options.services
    )];
    let mut report = Report::new(Conditions::look(
        data,
        &[&options.tenure, &options.consul],
        method,
    )?);
    // This comes first, because the allocator keeps the memory of the other measurements.
    let added = watch(&mut tenure, options).await?;
    let metric = format!(
        "memory for {} watchers with {} keys",
        options.watchers, options.keys
    );
    report.add(Tenure::NAME, &metric, "MB", added);
    for _ in 0..options.turns {
        turn(&mut consul, options, &mut report).await?;
        turn(&mut tenure, options, &mut report).await?;
    }
    report.finish(options.json.as_deref())
}

async fn turn<S: System>(
    system: &mut S,
    options: &Options,
    report: &mut Report,
) -> Result<(), Error> {
    let metric = format!(
        "a change reaches the last of {} blocking queries",
        options.blocked
    );
    for is_healthy in [false, true] {
        let took = last_to_hear(system, options.blocked, is_healthy).await?;
        report.add(S::NAME, &metric, "ms", took.as_secs_f64() * 1e3);
    }
    let before = usage(system)?.cpu_s;
    let clients = (0..CLIENTS).map(|client| query(system.address(), client, options.services));
    let answered = try_join_all(clients)
        .await
        .map_err(Error::failed("querying"))?;
    let rate = answered.iter().sum::<usize>() as f64 / (usage(system)?.cpu_s - before);
    report.add(
        S::NAME,
        "queries for each second of the server's processor time",
        "1/s",
        rate,
    );
    Ok(())
}

fn usage(system: &impl System) -> Result<Usage, Error> {
    let usage = system.pid().and_then(Usage::of);
    usage.ok_or_else(|| Error::Refused("a server has ended".to_owned()))
}

/// `stale` spares Consul its check of the leadership, which Tenure does not make either.
fn passing(number: usize) -> String {
    format!("/v1/health/service/{}?passing&stale", service(number))
}

/// Asks for one service after another for two seconds. Returns the number of answers.
async fn query(address: String, client: usize, services: usize) -> io::Result<usize> {
    let mut connection = Connection::open(&Security::Plain, &address).await?;
    let (began, mut answered) = (Instant::now(), 0);
    while began.elapsed() < Duration::from_secs(2) {
        let number = (answered * CLIENTS + client) % services;
        connection.ask("GET", &passing(number), "").await?;
        answered += 1;
    }
    Ok(answered)
}

/// The time from sending a change until the last blocking query has its answer.
async fn last_to_hear(
    system: &mut impl System,
    blocked: usize,
    is_healthy: bool,
) -> Result<Duration, Error> {
    let address = system.address();
    let block = async || {
        let mut connection = Connection::open(&Security::Plain, &address).await?;
        let index = connection.ask("GET", &passing(0), "").await?.index;
        connection
            .send("GET", &format!("{}&index={index}", passing(0)), "")
            .await?;
        Ok::<_, io::Error>(connection)
    };
    let mut connections = Vec::new();
    for _ in 0..blocked {
        connections.push(block().await.map_err(Error::failed("blocking"))?);
    }
    // No answer shows that a server has begun to wait.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let began = Instant::now();
    system.report(0, 0, is_healthy).await?;
    let answers = try_join_all(connections.iter_mut().map(Connection::receive)).await;
    let took = began.elapsed();
    for answer in answers.map_err(Error::failed("waiting for the change"))? {
        let listed: Vec<serde_json::Value> =
            serde_json::from_slice(&answer.body).map_err(Error::failed("reading an answer"))?;
        if listed.len() != NODES - usize::from(!is_healthy) {
            return Err(Error::Refused(format!(
                "an answer lists {} instances",
                listed.len()
            )));
        }
    }
    Ok(took)
}

/// Opens all watches, each of one service, and has each hear a change. Returns the megabytes by
/// which the server has grown.
async fn watch(tenure: &mut Tenure, options: &Options) -> Result<f64, Error> {
    let mut keys = Vec::new();
    for number in 0..options.keys {
        let name = format!("shop-{number}");
        keys.push(security_of(
            &tenure
                .cluster
                .admin()
                .enrol(AccessRole::Reader, &name, &[])
                .await?,
        )?);
    }
    let (before, api) = (
        usage(tenure)?.resident_mb,
        tenure.cluster.apis()[0].to_string(),
    );
    let open = async |number: usize, key: &Security| {
        let mut stream = Connection::open(key, &api).await?;
        let path = format!("/v1/watch?service={}", service(number % options.services));
        stream.send("GET", &path, "").await?;
        stream.success().await?;
        Ok::<_, io::Error>(stream)
    };
    let mut streams = Vec::new();
    for (number, key) in keys.iter().cycle().take(options.watchers).enumerate() {
        streams.push(
            open(number, key)
                .await
                .map_err(Error::failed("watching (see `ulimit -n`)"))?,
        );
    }
    for is_healthy in [false, true] {
        for number in 0..options.services {
            tenure.report(number, 0, is_healthy).await?;
        }
    }
    for stream in &mut streams {
        while !stream
            .line()
            .await
            .map_err(Error::failed("reading a watch"))?
            .contains(r#""what":"changed""#)
        {}
    }
    Ok(usage(tenure)?.resident_mb - before)
}
