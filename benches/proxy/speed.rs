//! Throughput, latency and processor time. The paths take turns, so that noise hits all alike.

use std::net::SocketAddr;

use tenure_benches::summary::{median, readable, table};
use testkit::Error;
use testkit::redis::link;

/// A path to Redis: its name, its address, and the process of its proxy.
type Path = (&'static str, SocketAddr, Option<u32>);

/// The path with which the others are compared, turn by turn.
pub const PEER: &str = "HAProxy";

/// The name, the arguments of `redis-benchmark`, and the requests in percent of `--requests`.
const CASES: [(&str, &str, u32); 6] = [
    ("1 client", "-c 1 SET small value", 100),
    ("50 clients", "-c 50 SET small value", 400),
    ("200 clients", "-c 200 SET small value", 400),
    (
        "50 clients, pipelines of 16",
        "-c 50 -P 16 SET small value",
        2_400,
    ),
    ("8 clients read 100 kB", "-c 8 GET large", 25),
    ("a connection for each", "-c 8 -k 0 GET small", 5),
];

pub async fn measure(paths: &[Path], turns: usize, requests: u32) -> Result<String, Error> {
    let set = ["MSET", "small", "value", "large", &"x".repeat(100_000)];
    link::ask::<()>(paths[0].1, &set)
        .await
        .map_err(Error::failed("MSET"))?;
    let mut rows = Vec::new();
    for (case, arguments, percent) in CASES {
        let mut seen = vec![Vec::new(); paths.len()];
        for _ in 0..turns {
            for (path, seen) in paths.iter().zip(&mut seen) {
                seen.push(turn(path, arguments, requests.div_ceil(100) * percent).await?);
            }
        }
        let peer = paths.iter().position(|it| it.0 == PEER);
        let peer = peer.map(|at| seen[at].clone()).unwrap_or_default();
        for ((name, ..), seen) in paths.iter().zip(seen).filter(|_| turns > 0) {
            let column = |at: usize| median(&Vec::from_iter(seen.iter().map(|it| it[at])));
            let mut row = vec![format!("{case}: {name}")];
            row.extend((0..4).filter_map(column).map(readable));
            let shares = Vec::from_iter(seen.iter().zip(&peer).map(|(own, peer)| own[0] / peer[0]));
            row.extend(median(&shares).map(|it| format!("{it:.2}")));
            rows.push(row);
        }
    }
    let head = [
        "",
        "requests/s",
        "p50 µs",
        "p99 µs",
        "proxy's CPU µs/request",
        "share of HAProxy's rate",
    ];
    Ok(table(&head.map(str::to_owned), &rows))
}

async fn turn((_, address, pid): &Path, arguments: &str, requests: u32) -> Result<[f64; 4], Error> {
    let line = format!("--csv -p {} -n {requests} {arguments}", address.port());
    let mut command = tokio::process::Command::new("redis-benchmark");
    command.args(line.split(' ')).kill_on_drop(true);
    let before = pid.map_or(0.0, processor_us);
    let output = command
        .output()
        .await
        .map_err(Error::failed("redis-benchmark"))?;
    let used = pid.map_or(0.0, processor_us) - before;
    let text = String::from_utf8_lossy(&output.stdout);
    let figures: Vec<f64> = text.split('"').filter_map(|it| it.parse().ok()).collect();
    let [rate, _mean, _min, p50, _p95, p99, _max] = figures[..] else {
        return Err(Error::failed("redis-benchmark")(format!("{output:?}")));
    };
    Ok([rate, p50 * 1e3, p99 * 1e3, used / f64::from(requests)])
}

/// The processor time of all threads of a process.
fn processor_us(pid: u32) -> f64 {
    let threads = procfs::process::Process::new(pid.cast_signed()).and_then(|it| it.tasks());
    let times = threads
        .into_iter()
        .flatten()
        .filter_map(|thread| Some(thread.ok()?.schedstat().ok()?.sum_exec_runtime as f64));
    times.sum::<f64>() / 1e3
}
