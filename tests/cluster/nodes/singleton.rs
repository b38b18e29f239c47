//! `tenure run` on three machines, through seeded faults. `SINGLETON_STEPS` and `SINGLETON_SEED`
//! choose others.
//!
//! The oracles share no code with Tenure. Every process of the program inherits a file lock, so the
//! kernel tells whether two programs run at once. Each program also appends its epoch to one file,
//! as to a resource that checks epochs.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tenure_core::values::Note;
use tenure_dice::Dice;
use testkit::cluster::{Cluster, Options};
use testkit::failover::network::{Network, Place, enter_new};
use testkit::process::Process;
use testkit::seeded::number;

use super::programs::{Programs as _, WAIT, name, start};

/// It ignores SIGTERM in every other epoch, and starts a daemon in a session of its own.
const PROGRAM: &str = r#"
exec 9> lock
flock -n 9 || echo "epoch $TENURE_EPOCH began beside another" >> overlaps
[ $((TENURE_EPOCH % 2)) = 0 ] && trap '' TERM
(setsid sleep 100000 & echo $! > daemon)
while echo "$TENURE_EPOCH $$ $PPID $(< daemon) NODE ${EPOCHREALTIME/[.,]/}" >> resource; do sleep 0.02; done"#;

/// Programs for `--warm`, which need 3 s to start. Node.js has no file locks, so only the resource
/// watches that one.
const WARM: [[&str; 3]; 3] = [
    [
        "python3",
        "-c",
        r#"
import fcntl, os, time
time.sleep(3)
epoch = int(open(os.environ["TENURE_GATE"]).read())
try:
    fcntl.flock(lock := open("lock", "w"), fcntl.LOCK_EX | fcntl.LOCK_NB)
except OSError:
    print(f"epoch {epoch} began beside another", file=open("overlaps", "a"), flush=True)
resource = open("resource", "ab", buffering=0)
while True:
    resource.write(f"{epoch} {os.getpid()} {os.getppid()} 0 0 {time.time_ns() // 1000}\n".encode())
    time.sleep(0.02)"#,
    ],
    [
        "node",
        "-e",
        r#"
const fs = require("fs");
setTimeout(async () => {
  const epoch = BigInt(await fs.promises.readFile(process.env.TENURE_GATE, "utf8") || process.exit(1));
  const step = () => fs.appendFileSync("resource", `${epoch} ${process.pid} ${process.ppid} 0 1 ${Date.now() * 1000}\n`);
  step();
  setInterval(step, 20);
}, 3000);"#,
    ],
    [
        "bash",
        "-c",
        r#"
sleep 3
read -r epoch < "$TENURE_GATE" || exit
exec 9> lock
flock -n 9 || echo "epoch $epoch began beside another" >> overlaps
while echo "$epoch $$ $PPID 0 2 ${EPOCHREALTIME/[.,]/}" >> resource; do sleep 0.02; done"#,
    ],
];

/// Whether the standbys have started their program.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standbys {
    Cold,
    /// A planned move then comes before each fault.
    Warm,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// A signal to the holder's program, keeper and front.
    Send(Signal, [bool; 3]),
    Cut,
    CutFromServers,
    /// The holder sends, and receives nothing.
    Deaf,
    KillServer,
    KillServers,
    FreezeServer,
    FreezeServers,
    CutServer,
    Switchover,
}

const FAULTS: [Fault; 19] = {
    use {Fault::*, Signal as S};
    [
        Send(S::KILL, [true, false, false]),
        Send(S::KILL, [false, true, false]),
        Send(S::KILL, [false, false, true]),
        Send(S::KILL, [false, true, true]),
        Send(S::KILL, [true, true, true]),
        Send(S::STOP, [true, false, false]),
        Send(S::STOP, [false, true, false]),
        Send(S::STOP, [false, false, true]),
        Send(S::STOP, [false, true, true]),
        Send(S::STOP, [true, true, true]),
        Cut,
        CutFromServers,
        Deaf,
        KillServer,
        KillServers,
        FreezeServer,
        FreezeServers,
        CutServer,
        Switchover,
    ]
};

impl Fault {
    /// Whether a standby must take over while the fault lasts.
    fn moves_the_role(self) -> bool {
        match self {
            Self::Send(signal, hit) => signal == Signal::KILL || hit[1] || hit[2],
            Self::Cut | Self::CutFromServers | Self::Deaf | Self::Switchover => true,
            Self::KillServer
            | Self::KillServers
            | Self::FreezeServer
            | Self::FreezeServers
            | Self::CutServer => false,
        }
    }
}

/// A line of the resource: epoch, program, keeper, daemon (0 if there is none), the number of the
/// machine, and the time in microseconds.
type Request = [u64; 6];

struct Trial {
    fronts: Vec<Process>,
    stopped: Vec<u64>,
    cluster: Cluster,
    network: Network,
}

fn send(process: u64, signal: Signal) {
    let process = Pid::from_raw(process.try_into().expect("a pid")).expect("a pid");
    let _may_be_gone = kill_process(process, signal);
}

impl Trial {
    fn requests(&self) -> Vec<Request> {
        let parse = |line: &str| {
            Vec::from_iter(line.split(' ').flat_map(str::parse))
                .try_into()
                .ok()
        };
        self.cluster
            .read("resource")
            .lines()
            .filter_map(parse)
            .collect()
    }

    /// Waits for a request that comes after this call, in this epoch or a later one.
    async fn request(&self, least: u64) -> Request {
        let before = self.requests().len();
        let fresh = async || {
            self.requests()
                .get(before..)?
                .last()
                .copied()
                .filter(|request| request[0] >= least)
        };
        WAIT.every_ms(50).eventually("a request", fresh).await
    }

    async fn inflict(&mut self, fault: Fault, [_, program, keeper, daemon, machine, _]: Request) {
        let (machine, servers) = (
            usize::try_from(machine).expect("0 to 2"),
            [0, 1, 2].map(Place::Host),
        );
        let leader = self.cluster.client().leader().map_or(0, |leader| {
            usize::try_from(leader.id.0).expect("1 to 3") - 1
        });
        let holder = [Place::Host(3 + machine)];
        let mut all: Vec<&mut Process> = self.cluster.processes().collect();
        match fault {
            Fault::Send(signal, hit) => {
                // docs/guides/run.md: only the process group is guarded when both processes of
                // Tenure fail.
                if hit[1] && hit[2] && daemon != 0 {
                    send(daemon, Signal::KILL);
                }
                let front = self.fronts[machine].pid().expect("it runs").into();
                let hit = [program, keeper, front]
                    .into_iter()
                    .zip(hit)
                    .filter(|target| target.1)
                    .map(|target| target.0);
                self.stopped.extend(
                    hit.inspect(|pid| send(*pid, signal))
                        .filter(|_| signal == Signal::STOP),
                );
            }
            Fault::Cut => self.network.cut(3 + machine).expect("a cut"),
            Fault::CutServer => self.network.cut(leader).expect("a cut"),
            Fault::CutFromServers => self.network.silence(&holder, &servers).expect("a cut"),
            Fault::Deaf => self
                .network
                .silence(&[0, 1, 2, 3, 4, 5].map(Place::Host), &holder)
                .expect("a cut"),
            Fault::KillServer => all[leader].kill().expect("a signal"),
            Fault::FreezeServer => all[leader].freeze().expect("a signal"),
            Fault::KillServers => all
                .into_iter()
                .try_for_each(Process::kill)
                .expect("signals"),
            Fault::FreezeServers => all
                .iter()
                .try_for_each(|server| server.freeze())
                .expect("signals"),
            // Beside another fault it may be refused, or never be answered.
            Fault::Switchover => {
                let admin = self.cluster.client().admin();
                tokio::spawn(async move {
                    admin.switchover(&name("cron"), None, Note::default()).await
                });
            }
        }
    }

    /// Ends all faults, and restarts what has ended, as a service manager would.
    async fn heal(&mut self) -> u64 {
        let hosts = [0, 1, 2, 3, 4, 5];
        hosts
            .iter()
            .try_for_each(|host| self.network.heal(*host))
            .expect("a link");
        self.network
            .let_hear(&hosts.map(Place::Host), &hosts.map(Place::Host))
            .expect("a link");
        self.stopped
            .drain(..)
            .for_each(|pid| send(pid, Signal::CONT));
        for server in self.cluster.processes() {
            server
                .start()
                .and_then(|()| server.thaw())
                .expect("a server");
        }
        let fronts = &mut self.fronts;
        let restart = WAIT.eventually("the end", async || {
            for front in fronts.iter_mut() {
                let _has_ended = front.check();
                front.start().expect("it starts");
            }
            None::<()>
        });
        let settle = async {
            // The log learns of a fault a moment later. After one lease it has.
            let (mut seen, mut since) = (
                self.cluster.settled("cron", 3).await,
                tokio::time::Instant::now(),
            );
            while since.elapsed() < Duration::from_millis(1_200) {
                tokio::time::sleep(Duration::from_millis(100)).await;
                let now = self.cluster.settled("cron", 3).await;
                if now != seen {
                    (seen, since) = (now, tokio::time::Instant::now());
                }
            }
            seen.1
        };
        tokio::select! { () = restart => unreachable!("it never ends"), epoch = settle => epoch }
    }

    /// Returns the time from the last request of one program to the first of the next.
    async fn move_as_planned(&mut self) -> Duration {
        let epoch = self.heal().await;
        let holder = self.request(epoch).await;
        self.inflict(Fault::Switchover, holder).await;
        self.request(holder[0] + 1).await;
        let all = self.requests();
        let first = all.partition_point(|request| request[0] <= holder[0]);
        Duration::from_micros(all[first][5].saturating_sub(all[first - 1][5]))
    }

    fn check(&self) {
        assert_eq!(self.cluster.read("overlaps"), "");
        for pair in self.requests().windows(2) {
            let is_same = pair[0][..2] == pair[1][..2];
            assert!(
                is_same || pair[0][0] < pair[1][0],
                "the resource has seen two holders: {pair:?}"
            );
        }
    }
}

async fn trial(network: Network, standbys: Standbys) {
    let (steps, seed) = (
        number("SINGLETON_STEPS").unwrap_or(19),
        number("SINGLETON_SEED").unwrap_or(1),
    );
    let cluster = start(Options::on(&network.hosts[..3]).production_timing()).await;
    let mut fronts = Vec::new();
    for (at, host) in network.hosts[3..].iter().enumerate() {
        let (node, cold) = (format!("m{at}"), PROGRAM.replace("NODE", &at.to_string()));
        let words = match standbys {
            Standbys::Cold => vec!["--check=true", "--", "bash", "-c", &cold],
            Standbys::Warm => [&["--check=true", "--warm", "--"], &WARM[at][..]].concat(),
        };
        fronts.push(cluster.run_with(host, &node, "cron", &words).await);
    }
    let mut trial = Trial {
        fronts,
        stopped: Vec::new(),
        cluster,
        network,
    };
    let (mut dice, mut faults) = (Dice::new(seed), 0);
    let mut planned_gaps = Vec::new();
    for (step, fault) in (0..steps).zip(FAULTS.iter().cycle()) {
        if standbys == Standbys::Warm {
            planned_gaps.push(trial.move_as_planned().await);
        }
        // The outcome says that it serves. So a program must be running.
        let epoch = trial.heal().await;
        let holder = trial.request(epoch).await;
        let second = FAULTS[usize::try_from(dice.below(19)).expect("small")];
        let second = (step >= 19 && dice.below(2) == 0).then_some(second);
        println!(
            "step {step} of seed {seed}, epoch {}: {fault:?}, {second:?}",
            holder[0]
        );
        trial.inflict(*fault, holder).await;
        // A fault lasts for a random time, so that its end meets each phase of a failover.
        let mut pause = || tokio::time::sleep(Duration::from_millis(dice.below(1_500)));
        match second {
            None if fault.moves_the_role() => drop(trial.request(holder[0] + 1).await),
            None => pause().await,
            Some(second) => {
                pause().await;
                let latest = *trial.requests().last().expect("a request");
                let is_gone = trial
                    .cluster
                    .servers()
                    .iter()
                    .any(|server| server.pid().is_none());
                if !is_gone || !matches!(second, Fault::FreezeServer | Fault::FreezeServers) {
                    trial.inflict(second, latest).await;
                    faults += 1;
                }
                pause().await;
            }
        }
        faults += 1;
        trial.check();
    }
    let epoch = trial.heal().await;
    trial.request(epoch).await;
    trial.check();
    println!(
        "{faults} faults, {epoch} epochs, {} requests",
        trial.requests().len()
    );
    planned_gaps.sort();
    if let Some(median) = planned_gaps.get(planned_gaps.len() / 2) {
        println!("the median gap of a planned move is {median:?}, of {planned_gaps:?}");
    }
}

fn on_six_machines(standbys: Standbys) {
    let thread = std::thread::spawn(move || {
        let dir = tempfile::tempdir().expect("a directory");
        enter_new(dir.path()).expect("a namespace");
        let network = Network::namespaces(6, None, dir.path()).expect("six machines");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime
            .expect("a runtime")
            .block_on(trial(network, standbys));
    });
    thread.join().expect("the trial passes");
}

#[test]
#[ignore = "needs root for namespaces"]
fn two_programs_never_run_at_once() {
    on_six_machines(Standbys::Cold);
}

#[test]
#[ignore = "needs root for namespaces, python3, node"]
fn two_warm_programs_never_work_at_once() {
    on_six_machines(Standbys::Warm);
}
