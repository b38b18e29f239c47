//! Measures the time from a fault of a singleton's holder to the start of its successor:
//! `tenure run` beside `etcdctl lock`. Three servers of each, and three machines for the programs,
//! are in network namespaces.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use rustix::process::{Pid, Signal, kill_process};
use tenure_benches::report::{Conditions, Report};
use tenure_benches::{group::Group, run::bounded};
use tenure_core::records::{Policy, PrimaryPolicy};
use tenure_core::values::Millis;
use testkit::Error;
use testkit::cluster::{self, Cluster};
use testkit::deployment::operator;
use testkit::failover::network::{Network, enter_new};
use testkit::launcher::Launcher;
use testkit::process::Process;
use testkit::wait::Wait;

const WAIT: Wait = Wait::seconds(60).every_ms(1);

/// The program says where it runs, and ends cleanly when it gets SIGUSR1.
const PROGRAM: &str =
    r#"trap 'kill $!; exit 0' USR1; sleep 600 & echo "$1 $$ $PPID $!" >> "$0"; wait"#;

/// Measure `tenure run` beside `etcdctl lock`. It needs root.
#[derive(Parser)]
struct Options {
    /// The program to measure
    #[arg(long, env = "TENURE_PROGRAM", default_value = "target/release/tenure")]
    tenure: PathBuf,
    /// Faults of each kind, for each system
    #[arg(long, default_value_t = 5)]
    rounds: u64,
    /// The lease of Tenure's service
    #[arg(long, default_value_t = 300)]
    lease_ms: u64,
    /// Write the conditions and every sample to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Time limit in seconds
    #[arg(long, default_value_t = 1_800)]
    limit_s: u64,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    CleanExit,
    ProgramKilled,
    WrapperKilled,
    AllKilled,
    Cut,
}

impl Fault {
    /// How long the holder runs before the fault. The leader measures a node for 10 s before it
    /// shortens the lease.
    fn settle(self) -> Duration {
        match self {
            Self::CleanExit | Self::ProgramKilled | Self::WrapperKilled => {
                Duration::from_millis(3_500)
            }
            Self::AllKilled | Self::Cut => Duration::from_secs(12),
        }
    }
}

/// A system under test: the command line that wraps the program on a machine.
type Wrapper<'a> = &'a dyn Fn(&str) -> Vec<String>;

fn main() -> ExitCode {
    let options = Options::parse();
    // The runtime's threads must inherit the namespace.
    let data = tempfile::tempdir().map_err(Error::failed("making a directory"));
    let done = data.and_then(|data| {
        enter_new(data.path()).map_err(Error::failed("making a namespace"))?;
        bounded(
            Duration::from_secs(options.limit_s),
            bench(&options, data.path()),
        )
    });
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _closed = writeln!(std::io::stderr(), "singleton: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn bench(options: &Options, data: &Path) -> Result<(), Error> {
    let group = Group::begin(data).map_err(Error::file("watch over", data))?;
    let network = Network::namespaces(6, Some(group.id()), data)
        .map_err(Error::failed("making a network"))?;
    let launcher = Launcher::new(data, Some(group.id()));
    // Open, as etcd is here.
    let servers = cluster::Options::on(&network.hosts[..3]).open();
    let cluster = Cluster::start(servers.measuring(&options.tenure, &launcher)).await?;
    let (_etcd, endpoints) = start_etcd(&launcher, &network)?;
    let servers = cluster.endpoints().join(",");
    let policy = Policy::Primary(PrimaryPolicy {
        lease_ms: Millis(options.lease_ms),
        ..PrimaryPolicy::stateless()
    });
    operator::add_service(
        cluster.client(),
        &"cron".parse().map_err(Error::failed("a name"))?,
        policy,
        WAIT,
    )
    .await?;

    let words = |text: String| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let program = options.tenure.display().to_string();
    let tenure = |node: &str| {
        [
            vec![program.clone()],
            words(format!("run cron --server {servers} --node {node} --")),
        ]
        .concat()
    };
    // etcd raises this lease to its shortest: 2 s with its default election timeout.
    let etcd = |_: &str| {
        words(format!(
            "etcdctl --endpoints {endpoints} lock --ttl 1 cron --"
        ))
    };
    let method = vec![format!("Tenure's service has lease={}ms", options.lease_ms)];
    let mut report = Report::new(Conditions::look(
        data,
        &[&options.tenure, "etcd".as_ref()],
        method,
    )?);
    for fault in [
        Fault::CleanExit,
        Fault::ProgramKilled,
        Fault::WrapperKilled,
        Fault::AllKilled,
        Fault::Cut,
    ] {
        for round in 0..options.rounds {
            // The fault must meet each phase of the renewals.
            let settle = fault.settle()
                + Duration::from_millis(700 * round / options.rounds + 37 * round % 100);
            for (system, wrapper) in [("etcd", &etcd as Wrapper<'_>), ("tenure", &tenure)] {
                let took = measure(&launcher, &network, wrapper, fault, settle).await?;
                report.add(system, &format!("{fault:?}"), "ms", took);
            }
            // Otherwise Tenure would take the rounds for a crash loop, and delay the starts.
            let mut ack = std::process::Command::new(&options.tenure);
            let acknowledged = ack
                .args(["service", "review", "cron", "--server", &servers])
                .output();
            acknowledged.map_err(Error::file("run", &options.tenure))?;
        }
    }
    report.finish(options.json.as_deref())
}

fn start_etcd(launcher: &Launcher, network: &Network) -> Result<(Vec<Process>, String), Error> {
    let hosts = &network.hosts[..3];
    let list = |form: &dyn Fn(std::net::Ipv4Addr) -> String| {
        Vec::from_iter(hosts.iter().map(|host| form(host.ip))).join(",")
    };
    let (cluster, mut all) = (list(&|ip| format!("{ip}=http://{ip}:2380")), Vec::new());
    for host in hosts {
        let (ip, data) = (host.ip, launcher.dir.join(format!("etcd-{}", host.ip)));
        let mut args = vec![
            format!("--name={ip}"),
            format!("--data-dir={}", data.display()),
            format!("--initial-cluster={cluster}"),
        ];
        args.extend(
            ["listen-peer", "initial-advertise-peer"]
                .map(|option| format!("--{option}-urls=http://{ip}:2380")),
        );
        args.extend(
            ["listen-client", "advertise-client"]
                .map(|option| format!("--{option}-urls=http://{ip}:2379")),
        );
        let mut etcd = launcher.process(host, &format!("etcd-{ip}"), "etcd".as_ref(), args);
        etcd.start()?;
        all.push(etcd);
    }
    Ok((all, list(&|ip| format!("{ip}:2379"))))
}

/// Starts three wrappers, and returns the milliseconds from a fault to the next start of the
/// program.
async fn measure(
    launcher: &Launcher,
    network: &Network,
    wrapper: Wrapper<'_>,
    fault: Fault,
    settle: Duration,
) -> Result<f64, Error> {
    let file = launcher.dir.join("starts");
    std::fs::write(&file, "").map_err(Error::file("write", &file))?;
    let mut wrappers = Vec::new();
    for (at, host) in network.hosts[3..].iter().enumerate() {
        let mut words = wrapper(&format!("m{at}"));
        words.extend(["sh", "-c", PROGRAM].map(str::to_owned));
        words.extend([file.display().to_string(), at.to_string()]);
        let program = PathBuf::from(words.remove(0));
        wrappers.push(launcher.process(host, &format!("m{at}"), &program, words));
    }
    wrappers.iter_mut().try_for_each(Process::start)?;
    let starts = || -> Vec<[i32; 4]> {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        text.lines()
            .filter_map(|line| {
                Vec::from_iter(line.split(' ').flat_map(str::parse))
                    .try_into()
                    .ok()
            })
            .collect()
    };
    let start = async |number: usize| {
        WAIT.until("a start", async || {
            starts().get(number).copied().ok_or(String::new())
        })
        .await
    };
    let send = |pid: i32, signal| {
        let _gone = Pid::from_raw(pid).map(|pid| kill_process(pid, signal));
    };
    start(0).await?;
    tokio::time::sleep(settle).await;
    let before = starts().len();
    let [at, program, parent, child] = start(before - 1).await?;
    let at = usize::try_from(at).unwrap_or_default();
    let front = wrappers[at]
        .pid()
        .and_then(|pid| pid.try_into().ok())
        .unwrap_or_default();
    if matches!(fault, Fault::Cut) {
        network.cut(3 + at).map_err(Error::failed("cutting"))?;
    }
    let began = Instant::now();
    match fault {
        Fault::CleanExit => send(program, Signal::USR1),
        Fault::ProgramKilled => send(program, Signal::KILL),
        Fault::WrapperKilled => send(front, Signal::KILL),
        Fault::AllKilled => [parent, front, program]
            .into_iter()
            .for_each(|pid| send(pid, Signal::KILL)),
        Fault::Cut => {}
    }
    start(before).await?;
    let took = began.elapsed();
    // A node that came back now would show the leader a slow renewal, and get a longer lease in
    // later rounds.
    drop(wrappers);
    tokio::time::sleep(Duration::from_secs(1)).await;
    network.heal(3 + at).map_err(Error::failed("healing"))?;
    // `etcdctl` leaves its program running.
    [program, child]
        .into_iter()
        .chain(
            starts()[before..]
                .iter()
                .flat_map(|start| [start[1], start[3]]),
        )
        .for_each(|pid| send(pid, Signal::KILL));
    Ok(took.as_secs_f64() * 1e3)
}
