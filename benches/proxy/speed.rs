//! Throughput, latency and processor time. The paths take turns, so that noise hits all alike.

use std::net::SocketAddr;

use tenure_benches::report::Report;
use testkit::Error;
use testkit::redis::link;

/// A path to Redis: its name, its address, and the process of its proxy.
type Path = (&'static str, SocketAddr, Option<u32>);

/// The ending of each figure's name, and its unit, in the order in which [`turn`] returns them.
const FIGURES: [(&str, &str); 4] = [
    ("", "per s"),
    (", p50", "µs"),
    (", p99", "µs"),
    (", proxy's CPU for a request", "µs"),
];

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

pub async fn measure(
    paths: &[Path],
    turns: usize,
    requests: u32,
    report: &mut Report,
) -> Result<(), Error> {
    let set = ["MSET", "small", "value", "large", &"x".repeat(100_000)];
    link::ask::<()>(paths[0].1, &set)
        .await
        .map_err(Error::failed("MSET"))?;
    for (case, arguments, percent) in CASES {
        for path in (0..turns).flat_map(|_| paths) {
            let samples = turn(path, arguments, requests.div_ceil(100) * percent).await?;
            for ((ending, unit), sample) in FIGURES.into_iter().zip(samples) {
                report.add(path.0, &format!("{case}{ending}"), unit, sample);
            }
        }
    }
    Ok(())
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
    let figures: Vec<f64> = text
        .split('"')
        .filter_map(|field| field.parse().ok())
        .collect();
    let [rate, _mean, _min, p50, _p95, p99, _max] = figures[..] else {
        return Err(Error::failed("redis-benchmark")(format!("{output:?}")));
    };
    Ok([rate, p50 * 1e3, p99 * 1e3, used / f64::from(requests)])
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
