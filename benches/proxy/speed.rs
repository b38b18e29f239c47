//! Throughput, latency and processor time. The routes take turns, so that noise hits all alike.

use std::net::SocketAddr;
use std::time::Duration;

use tenure_benches::report::Report;
use testkit::Error;
use testkit::redis::link;

use crate::load::{Confirmation, Connection, Exchanges, Load};

const LARGE_BYTES: usize = 100_000;

/// A way to Redis.
#[derive(Clone, Copy)]
pub struct Route {
    pub name: &'static str,
    pub address: SocketAddr,
    /// The process of its proxy.
    pub pid: Option<u32>,
    pub confirmation: Confirmation,
}

/// The ending of each figure's name, and its unit, in the order in which [`turn`] returns them.
const FIGURES: [(&str, &str); 4] = [
    ("", "per s"),
    (", p50", "µs"),
    (", p99", "µs"),
    (", proxy's CPU for a request", "µs"),
];

#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    clients: usize,
    request: Request,
    /// How many requests a client sends at once.
    pipeline: usize,
    connection: Connection,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    Write,
    ReadLarge,
}

const fn writers(name: &'static str, clients: usize) -> Case {
    Case {
        name,
        clients,
        request: Request::Write,
        pipeline: 1,
        connection: Connection::Kept,
    }
}

const CASES: [Case; 7] = [
    writers("1 client", 1),
    writers("50 clients", 50),
    writers("200 clients", 200),
    Case {
        pipeline: 16,
        ..writers("50 clients, pipelines of 16", 50)
    },
    Case {
        request: Request::ReadLarge,
        ..writers("8 clients read 100 kB", 8)
    },
    Case {
        connection: Connection::ForEachRequest,
        ..writers("8 clients, a connection for each request", 8)
    },
    Case {
        connection: Connection::ForEachRequest,
        ..writers("50 clients, a connection for each request", 50)
    },
];

pub async fn measure(
    routes: &[Route],
    turns: usize,
    lasting: Duration,
    report: &mut Report,
) -> Result<(), Error> {
    for route in routes {
        let set = ["SET", "large", &"x".repeat(LARGE_BYTES)];
        let stored = link::ask::<()>(route.address, &set).await;
        stored.map_err(Error::failed(route.name))?;
    }
    for case in CASES {
        for route in (0..turns).flat_map(|_| routes) {
            // `WAIT` covers only the connection's own writes.
            if case.request == Request::ReadLarge && route.confirmation == Confirmation::Wait {
                continue;
            }
            let samples = turn(*route, case, lasting).await?;
            for ((ending, unit), sample) in FIGURES.into_iter().zip(samples) {
                report.add(route.name, &format!("{}{ending}", case.name), unit, sample);
            }
        }
    }
    Ok(())
}

async fn turn(route: Route, case: Case, lasting: Duration) -> Result<[f64; 4], Error> {
    let (words, reply): (&[&str], _) = match case.request {
        Request::Write => (&["SET", "small", "value"], "+OK\r\n".to_owned()),
        Request::ReadLarge => (
            &["GET", "large"],
            format!("${LARGE_BYTES}\r\n{}\r\n", "x".repeat(LARGE_BYTES)),
        ),
    };
    let request = redis::Cmd::new().arg(words).get_packed_command();
    let load = Load {
        clients: case.clients,
        requests: request.repeat(case.pipeline),
        replies: reply.repeat(case.pipeline).into_bytes(),
        connection: case.connection,
        confirmation: route.confirmation,
    };
    let running = tokio::task::spawn_blocking(move || {
        load.run(route.address, lasting, || {
            route.pid.map_or(0.0, processor_us)
        })
    });
    let Exchanges {
        latencies,
        took,
        used_us,
    } = running
        .await
        .map_err(Error::failed(route.name))?
        .map_err(Error::failed(route.name))?;
    let requests = (latencies.len() * case.pipeline) as f64;
    let percentile =
        |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1e6;
    Ok([
        requests / took.as_secs_f64(),
        percentile(50),
        percentile(99),
        used_us / requests,
    ])
}

/// The processor time of all threads of a process.
fn processor_us(pid: u32) -> f64 {
    let threads =
        procfs::process::Process::new(pid.cast_signed()).and_then(|process| process.tasks());
    let times = threads
        .into_iter()
        .flatten()
        .filter_map(|thread| Some(thread.ok()?.schedstat().ok()?.sum_exec_runtime as f64));
    times.sum::<f64>() / 1e3
}
