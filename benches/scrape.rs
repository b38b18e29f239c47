//! Measures whether scrapes of `/metrics` delay the leader's grants, with thousands of services.
//!
//! One real server hears three members that stand in for agents. Each has an instance of every service.
#![allow(clippy::print_stdout, reason = "the output is what a bench is for")]

use std::error::Error;
use std::time::{Duration, Instant};

use clap::Parser;
use futures::future::join_all;
use tenure_benches::summary::quantile;
use tenure_client::{Client, Sessions};
use tenure_core::{
    Command, Endpoint, Epoch, Health, Heartbeat, Incarnation, InstanceStatus, Member, Millis,
    NodeId, Note, Position, Presence, PrimaryState, Report, Role, ServiceName,
};
use testkit::cluster::{Cluster, Options};
use testkit::site::{config::node_name, operator::lossless_policy};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

type Done<T> = Result<T, Box<dyn Error>>;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const HEARTBEAT: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

/// Measure the time from a heartbeat to its grant, with and without a scrape each second.
#[derive(Parser)]
struct Arguments {
    /// Services with a primary
    #[arg(long, default_value_t = 2_000)]
    services: usize,
    /// Length of the warm-up, and of each of the four phases
    #[arg(long, default_value_t = 10)]
    seconds: u64,
}

#[tokio::main]
async fn main() -> Done<()> {
    let Arguments { services, seconds } = Arguments::parse();
    let cluster = Cluster::start(Options {
        servers: 1,
        ..Options::default()
    })
    .await?;
    let client = Client::new(cluster.endpoints(), tenure_client::Options::default())?;
    let names = (0..services).map(|number| format!("s{number:05}").parse());
    let names: Vec<ServiceName> = names.collect::<Result<_, _>>()?;
    register(&client, &names).await?;
    let mut agents = NODES.map(|node| Agent::new(&client, node, &names));
    let api = &cluster.endpoints()[0];
    for phase in ["warm-up", "alone", "scraped", "alone", "scraped"] {
        let end = Instant::now() + Duration::from_secs(seconds);
        let scraping = async {
            let (mut times, mut page) = (Vec::new(), String::new());
            while phase == "scraped" && Instant::now() < end {
                let began = Instant::now();
                page = scrape(api).await?;
                times.push(began.elapsed().as_secs_f64());
                sleep(SECOND.saturating_sub(began.elapsed())).await;
            }
            Done::Ok((times, page))
        };
        let (waits, scraped) = tokio::join!(
            join_all(agents.iter_mut().map(|it| it.beat_until(end))),
            scraping
        );
        println!("{phase:8} heartbeat to grant: {}", spread(&waits.concat()));
        let (times, page) = scraped?;
        if !times.is_empty() {
            let forecasts = page
                .lines()
                .filter(|it| it.starts_with("tenure_service_failover_ready"));
            let (ready, size) = (
                forecasts.filter(|it| it.contains("} 1")).count(),
                page.len() / 1_000,
            );
            println!(
                "         scrape: {}; {size} kB; {ready} services ready",
                spread(&times)
            );
        }
    }
    Ok(cluster.stop().await?)
}

fn spread(seconds: &[f64]) -> String {
    let [median, p99, most] = [0.5, 0.99, 1.0].map(|at| quantile(seconds, at).unwrap_or(0.0) * 1e3);
    format!("median {median:.1} ms, p99 {p99:.1} ms, longest {most:.1} ms")
}

async fn scrape(api: &str) -> Done<String> {
    let (mut stream, mut page) = (tokio::net::TcpStream::connect(api).await?, String::new());
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    stream.read_to_string(&mut page).await?;
    Ok(page)
}

/// Adds nodes, services and instances. The first node has all primaries.
#[rustfmt::skip]
async fn register(client: &Client, services: &[ServiceName]) -> Done<()> {
    let admin = client.admin();
    for node in NODES {
        admin.add_node(node_name(node), None).await?;
        admin.execute(Command::JoinNode { node: node.into(), last: Incarnation(0) }).await?;
    }
    let mut all = Vec::new();
    for (port, name) in (1..).zip(services) {
        all.push(Command::AddService { name: name.clone(), policy: lossless_policy() });
        for node in NODES {
            let endpoint = Endpoint::new(&format!("127.0.0.{node}:{port}"))?;
            all.push(Command::AddInstance { service: name.clone(), node: node.into(), endpoint, preference: 100 });
        }
        let (service, to, reason) = (name.clone(), NODES[0].into(), Note::default());
        all.push(Command::SetPrimary { service, to, succeeds: Epoch(0), accept_loss: false, reason });
    }
    for batch in all.chunks(1_000) {
        admin.execute(Command::Batch(batch.to_vec())).await?;
    }
    Ok(())
}

struct Agent {
    sessions: Sessions,
    beat: Heartbeat,
}

impl Agent {
    fn new(client: &Client, node: NodeId, services: &[ServiceName]) -> Agent {
        let (epoch, incarnation) = (Epoch(1), Incarnation(1));
        let (role, primary_state, permits) = match node == NODES[0] {
            true => (Role::Primary, PrimaryState::Primary(epoch), &NODES[1..]),
            false => (Role::Replica, PrimaryState::Idle(epoch), &NODES[..0]),
        };
        let status = |service: &ServiceName| InstanceStatus {
            service: service.clone(),
            report: Report {
                health: Health::Healthy,
                role: Some((role, epoch)),
                position: Some(Position {
                    history: Note::truncated("one"),
                    offset: 1,
                }),
                ..Report::default()
            },
            presence: Presence::Running,
            primary_state,
            permits: permits.to_vec(),
            linked: role == Role::Replica,
            data_intact: true,
            stalled: Millis(0),
            sees_primary: None,
            surveyed: None,
            returned: None,
            store: None,
        };
        let beat = Heartbeat {
            session: 1,
            sequence: 0,
            heard: (0, 0),
            agent: None,
            leaving: false,
            statuses: services.iter().map(status).collect(),
        };
        let sessions = Sessions::start(client, Member { node, incarnation }, 1, "test");
        Agent { sessions, beat }
    }

    /// Returns how many seconds each heartbeat waited for its grant. No grant counts as one second.
    async fn beat_until(&mut self, end: Instant) -> Vec<f64> {
        let mut waits = Vec::new();
        while Instant::now() < end {
            self.beat.sequence += 1;
            self.sessions.beat(self.beat.clone());
            let sent = Instant::now();
            while let Ok(Some(grant)) = timeout(SECOND, self.sessions.next()).await {
                self.beat.heard = (grant.term, grant.number);
                if grant.answers == self.beat.sequence {
                    break;
                }
            }
            waits.push(sent.elapsed().as_secs_f64());
            sleep(HEARTBEAT.saturating_sub(sent.elapsed())).await;
        }
        waits
    }
}
