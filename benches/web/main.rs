//! What HTTP and open pages cost: reads a second, memory, and their effect on writes and failovers.
#![allow(clippy::print_stdout, reason = "a bench prints its results")]

mod http;

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::Parser;
use futures::future::try_join_all;
use tenure_benches::group::Group;
use tenure_benches::load::{Tally, Window};
use tenure_benches::summary::{median, range, readable};
use tenure_client::Admin;
use tenure_core::{
    Command, Endpoint, Health, Incarnation, Kind, Member, NodeName, Note, Policy, Report,
    ServiceName,
};
use testkit::failover::network::Network;
use testkit::site::{NODES, SERVERS, launcher::Launcher, processes::Site};
use testkit::{process::Process, redis::Redis, store::Store, wait::Wait};
use tokio::{task::JoinSet, time::sleep};

use http::Connection;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

const READERS: usize = 16;
const WRITERS: usize = 64;
const WARM_UP: Duration = Duration::from_millis(300);
/// The paths that a page polls while it shows a service.
const POLLED: [&str; 2] = ["/v1/services/redis-server", "/v1/explain/redis-server"];

/// Measures three servers and a Redis with three agents. `TENURE_PROGRAM` names the program.
#[derive(Parser)]
struct Options {
    /// Rounds with pages, and as many without
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// Failovers in each round
    #[arg(long, default_value_t = 2)]
    failovers: u32,
    /// Length of each measurement of reads or writes
    #[arg(long, default_value_t = 2)]
    seconds: u64,
    /// Open pages for the measurement of memory; the rounds have a tenth of them
    #[arg(long, default_value_t = 1_000)]
    pages: usize,
}

fn main() -> Outcome {
    tenure_benches::run::bounded(Duration::from_secs(3_600), bench(Options::parse()))
}

async fn bench(options: Options) -> Outcome {
    let (tenure, dir) = (testkit::cluster::binary::tenure()?, tempfile::tempdir()?);
    let group = Group::begin(dir.path())?;
    let launcher = Launcher::new(dir.path(), Some(group.id()));
    let network = Network::loopback(NODES);
    let (redis, hosts) = (Path::new("redis-server"), &network.hosts);
    let stores = vec![Redis::start_on(&launcher, redis, hosts, Redis::SERVICE, "").await?];
    let (servers, apis) = launcher.servers(&tenure, &vec![network.hub.clone(); SERVERS])?;
    let mut site = Site::start(&launcher, &tenure, &apis, hosts, stores, Wait::seconds(60)).await?;
    site.replicating().await?;
    let (leader, length) = (site.leader().await?, Duration::from_secs(options.seconds));
    memory(&servers[leader], apis[leader], options.pages).await?;
    for path in [
        "/ready",
        "/v1/primary/redis-server",
        POLLED[0],
        POLLED[1],
        "/v1/status",
    ] {
        reads(apis[leader], path, length).await?;
    }
    let (admin, service) = (site.client.admin(), ServiceName::new("written")?);
    let members = add_writers(&admin, &service).await?;
    let (mut rates, mut outages) = ([vec![], vec![]], [vec![], vec![]]);
    // The order changes with each round, so that a drift of the machine hits both sides.
    for side in (0..options.rounds).flat_map(|round| if round % 2 == 0 { [0, 1] } else { [1, 0] }) {
        let mut onlookers = JoinSet::new();
        if side == 1 {
            onlookers = look_on(apis[site.leader().await?], &apis, options.pages / 10).await?;
        }
        rates[side].push(writes(&admin, &service, &members, length).await?);
        for _ in 0..options.failovers {
            outages[side].push(failover(&mut site).await?);
        }
        if let Some(ended) = onlookers.try_join_next() {
            ended??;
        }
        if side == 1 {
            drop(onlookers);
            // The server keeps polling the leader for 3 s after its last page.
            sleep(Duration::from_secs(3)).await;
        }
    }
    let with = format!("{} pages at the leader, and scrapes", options.pages / 10);
    for (side, name) in ["alone", &with].into_iter().enumerate() {
        let (rate, outage) = (spread(&rates[side]), spread(&outages[side]));
        println!("{name}: {rate} writes/s; {outage} ms from kill -9 to a confirmed primary");
    }
    Ok(site.stop().await?)
}

fn spread(values: &[f64]) -> String {
    let (least, most) = range(values).unwrap_or_default();
    let [middle, least, most] = [median(values).unwrap_or_default(), least, most].map(readable);
    format!("{middle} ({least} to {most})")
}

/// Opens the streams of pages, and waits until each has the status. A task ends only with an error.
async fn open_pages(server: SocketAddr, pages: usize) -> Outcome<JoinSet<io::Result<()>>> {
    let mut tasks = JoinSet::new();
    for _ in 0..pages {
        let mut page = Connection::open(server).await?;
        page.get("/page/live").await?;
        while !page.line().await?.contains("\"findings\"") {}
        tasks.spawn(async move {
            loop {
                page.line().await?;
            }
        });
    }
    Ok(tasks)
}

/// Opens pages, and scrapes each server once a second. Every tenth page also polls a service.
async fn look_on(
    leader: SocketAddr,
    all: &[SocketAddr],
    pages: usize,
) -> Outcome<JoinSet<io::Result<()>>> {
    let mut tasks = open_pages(leader, pages).await?;
    let polls = (0..pages / 10).flat_map(|_| POLLED.map(|path| (leader, path)));
    for (server, path) in polls.chain(all.iter().map(|server| (*server, "/metrics"))) {
        let mut connection = Connection::open(server).await?;
        tasks.spawn(async move {
            loop {
                connection.get(path).await?;
                sleep(Duration::from_secs(1)).await;
            }
        });
    }
    Ok(tasks)
}

async fn memory(server: &Process, api: SocketAddr, pages: usize) -> Outcome {
    let resident = || -> Outcome<u64> {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", server.pid().unwrap_or(0)))?;
        let mut words = status.split_whitespace().skip_while(|it| *it != "VmRSS:");
        Ok(words.nth(1).ok_or("no VmRSS")?.parse()?)
    };
    let before = resident()?;
    let _open = open_pages(api, pages).await?;
    sleep(Duration::from_secs(3)).await;
    println!(
        "resident memory of the leader: {before} KiB, with {pages} pages {} KiB",
        resident()?
    );
    Ok(())
}

fn total(window: Window, tallies: &[Tally]) -> Outcome<Tally> {
    let mut all = Tally::new(window);
    tallies.iter().for_each(|one| all.absorb(one));
    match all.first_error() {
        Some(error) => Err(error.into()),
        None => Ok(all),
    }
}

async fn reads(server: SocketAddr, path: &str, length: Duration) -> Outcome {
    let window = Window::after(WARM_UP, length);
    let reader = |_| async move {
        let (mut connection, mut tally) = (Connection::open(server).await?, Tally::new(window));
        while window.is_open_or_ahead() {
            tally.record(Instant::now(), &connection.get(path).await);
        }
        io::Result::Ok(tally)
    };
    let all = total(window, &try_join_all((0..READERS).map(reader)).await?)?;
    let [rate, p99] = [all.per_second(), all.latency_ms(0.99)].map(readable);
    println!("GET {path}: {rate} a second, p99 {p99} ms, {READERS} connections");
    Ok(())
}

async fn add_writers(admin: &Admin, service: &ServiceName) -> Outcome<Vec<Member>> {
    admin
        .add_service(service.clone(), Policy::default_for(Kind::Peers))
        .await?;
    let mut members = Vec::new();
    for number in 0..WRITERS {
        let node = admin
            .add_node(NodeName::new(&format!("writer-{number}"))?, None)
            .await?;
        let (last, incarnation) = (Incarnation(0), Incarnation(1));
        admin
            .execute(Command::JoinNode {
                node: node.into(),
                last,
            })
            .await?;
        admin
            .add_instance(service.clone(), node.into(), Endpoint::new("10.0.0.1:1")?)
            .await?;
        members.push(Member { node, incarnation });
    }
    Ok(members)
}

/// Each write changes the report of an instance.
async fn writes(
    admin: &Admin,
    service: &ServiceName,
    members: &[Member],
    length: Duration,
) -> Outcome<f64> {
    let window = Window::after(WARM_UP, length);
    let writer = |member: Member| async move {
        let mut tally = Tally::new(window);
        for count in (0_u64..u64::MAX).take_while(|_| window.is_open_or_ahead()) {
            let report = Report {
                health: Health::Healthy,
                note: Note::truncated(&count.to_string()),
                ..Report::default()
            };
            let write = admin.report(service.clone(), member, report);
            tally.record(Instant::now(), &write.await.map(drop));
        }
        tally
    };
    let tallies = futures::future::join_all(members.iter().copied().map(writer)).await;
    Ok(total(window, &tallies)?.per_second())
}

/// Milliseconds from the kill of the primary until a client knows the next one.
async fn failover(site: &mut Site<Redis>) -> Outcome<f64> {
    let node = site.replicating().await?;
    let (_, old) = site.in_sync(&site.service()).await?;
    let mut primary = site.client.follow(site.service()).await?;
    let began = Instant::now();
    site.store(node).kill()?;
    while primary.current().is_none_or(|now| now.epoch <= old) {
        primary.changed().await?;
    }
    let took = began.elapsed();
    site.store(node).reset_config("")?;
    site.store(node).start()?;
    site.replicating().await?;
    Ok(took.as_secs_f64() * 1_000.0)
}
