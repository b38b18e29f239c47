//! A process on this machine. The agent can await its exit, and kill it as a last resort.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use std::sync::Arc;
use std::time::Duration;

use procfs::process::{FDTarget, Process, Stat, all_processes};
use procfs::sys::kernel::random::boot_id;
use procfs::{Current as _, CurrentSI as _, KernelStats, Uptime, ticks_per_second};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::io::unix::AsyncFd;
use tokio::time::Instant;

/// A process on this machine.
#[derive(Debug, Clone)]
pub struct LocalProcess {
    /// The process id.
    pub id: i32,
    handle: Arc<AsyncFd<OwnedFd>>,
}

impl LocalProcess {
    /// Finds the process with this id, if it holds the socket that listens on `port`.
    ///
    /// The id comes from the instance. If the instance runs in a container or on another machine,
    /// another process may have that id here.
    ///
    /// Must be called within a tokio runtime.
    pub fn find(id: i32, port: u16) -> Option<Self> {
        let process = Self::open(id)?;
        // Check the port only after opening the handle. Otherwise another process could get the
        // same id in between.
        listens(id, port).then_some(process)
    }

    /// The process with this id; None when there is none. Must be called within a tokio runtime.
    pub fn open(id: i32) -> Option<Self> {
        let handle = pidfd_open(Pid::from_raw(id)?, PidfdFlags::NONBLOCK).ok()?;
        #[expect(
            deprecated,
            reason = "its successor is unsafe; an `OwnedFd` keeps its descriptor, which is all it asks"
        )]
        let handle = AsyncFd::new(handle).ok()?;
        Some(Self {
            id,
            handle: Arc::new(handle),
        })
    }

    /// Waits until the process has exited.
    pub async fn gone(&self) {
        // An error does not mean that the process has exited. So this waits forever.
        if self.handle.readable().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Kills the process, and waits until it has exited.
    pub async fn kill(&self, within: Duration) -> Result<(), KillError> {
        let id = self.id;
        pidfd_send_signal(self.handle.get_ref(), Signal::KILL)
            .map_err(|source| KillError::Signal { id, source })?;
        tokio::time::timeout(within, self.gone())
            .await
            .map_err(|_| KillError::StillRuns { id })
    }
}

/// Why a process still runs after [`LocalProcess::kill`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KillError {
    /// The system refused to send the signal.
    #[error("SIGKILL cannot be sent to process {id} ({source})")]
    Signal {
        /// The process id.
        id: i32,
        /// The system's error.
        source: rustix::io::Errno,
    },
    /// The process did not exit in time.
    #[error("process {id} was sent SIGKILL but has not exited")]
    StillRuns {
        /// The process id.
        id: i32,
    },
}

/// A unique name for a process. Unlike its id, the name is never used again. None if there is no
/// such process.
pub fn name(id: i32) -> Option<String> {
    let started = stat(id)?.starttime;
    Some(format!("{} {id} {started}", boot_id().ok()?.trim()))
}

/// When the process with this [`name`] started, in seconds of the wall clock. None if the name is
/// from before this machine's last start.
pub fn began(name: &str) -> Option<u64> {
    let boot = boot_id().ok()?;
    let mut parts = name.split(' ');
    parts.next().filter(|named| *named == boot.trim())?;
    let started: u64 = parts.nth(1)?.parse().ok()?;
    // `procfs::boot_time_secs` keeps its first result, which is wrong once somebody has set the
    // wall clock.
    let booted = KernelStats::current().ok()?.btime;
    Some(booted.saturating_add(started / ticks_per_second()))
}

/// Whether the process id that a store reports is that store's on this machine. An id from a
/// container or another machine belongs to some other process here. `uptime_s` is the store's own
/// count of seconds since its start.
///
/// Unlike [`LocalProcess::find`], this needs no rights over the process. It is weaker too, so never
/// kill on its word.
#[must_use]
pub fn is_local(id: i32, port: u16, uptime_s: u64) -> bool {
    // Linux guards this link with the same right as a process's descriptors.
    let Some(process) = Process::new(id)
        .ok()
        .filter(|process| process.root().is_ok())
    else {
        // The ages differ for good if the store was slow to start, or if the wall clock has been
        // set since.
        return has_run_for(id, uptime_s) || runs_as_owner_of(id, port);
    };
    // In a sidecar container, the agent or its init process can have the store's id, user and age.
    let is_this_process = u32::try_from(id) == Ok(std::process::id());
    let is_as_old = has_run_for(id, uptime_s);
    // A store behind a tunnel listens on another port than its endpoint's.
    let is_the_stores = |address: SocketAddr| address.port() == port || is_as_old;
    !is_this_process && held(&process, &listening(&id.to_string())).any(is_the_stores)
}

/// Whether a process runs as the user who listens on the port. Root does not count, because a
/// container's low ids are those of root's processes here.
fn runs_as_owner_of(id: i32, port: u16) -> bool {
    let Ok(status) = Process::new(id).and_then(|process| process.status()) else {
        return false;
    };
    let is_its_own =
        |socket: &ListeningSocket| socket.address.port() == port && socket.user == status.euid;
    status.euid != 0 && listening("self").values().any(is_its_own)
}

fn has_run_for(id: i32, seconds: u64) -> bool {
    let age = || {
        let up = Uptime::current().ok()?.uptime_duration().as_secs();
        Some(up.saturating_sub(stat(id)?.starttime / ticks_per_second()))
    };
    age().is_some_and(|age| age.abs_diff(seconds) <= 2)
}

/// The CPU use of a process at one time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Work {
    /// Whether the process runs on a CPU, or waits only for one.
    runs: bool,
    /// Whether a signal or a debugger has stopped the process.
    is_stopped: bool,
    /// Its CPU time so far, in hundredths of a second.
    ticks: u64,
    at: Instant,
}

impl Work {
    /// Whether the process runs now, or has run for a fifth of the time since an earlier sample.
    /// A stopped process is not busy, however much it worked before it was stopped.
    pub fn is_busy_since(self, before: Option<Self>) -> bool {
        let busy = before.is_some_and(|before| {
            let ticks = self.ticks.saturating_sub(before.ticks);
            let passed = self.at.saturating_duration_since(before.at);
            ticks > 0 && u128::from(ticks) * 50 >= passed.as_millis()
        });
        self.runs || (busy && !self.is_stopped)
    }
}

/// The CPU use of the process with this [`name`]. None if it has exited.
pub fn work(of: &str) -> Option<Work> {
    let id = of.split(' ').nth(1)?.parse().ok()?;
    if name(id)? != of {
        return None;
    }
    let stat = stat(id)?;
    Some(Work {
        runs: stat.state == 'R',
        is_stopped: matches!(stat.state, 'T' | 't'),
        ticks: stat.utime.saturating_add(stat.stime),
        at: Instant::now(),
    })
}

/// Whether a small program has finished loading: it waits for input, or has computed for a tenth of
/// a second.
#[cfg(test)]
pub(super) fn has_started(id: i32) -> bool {
    let stat = stat(id).unwrap();
    stat.state == 'S' || stat.utime >= ticks_per_second() / 10
}

/// The state of a process. None if it has exited.
fn stat(id: i32) -> Option<Stat> {
    let stat = Process::new(id).ok()?.stat().ok()?;
    // A zombie has exited, although its parent has not collected it yet.
    (stat.state != 'Z').then_some(stat)
}

/// Whether the process holds a socket that listens on the port.
///
/// A store may have a descriptor for each of many thousand clients. So this reads none unless
/// somebody listens on the port, and stops at the first that does.
fn listens(id: i32, port: u16) -> bool {
    let mut sockets = listening(&id.to_string());
    sockets.retain(|_, socket| socket.address.port() == port);
    !sockets.is_empty()
        && Process::new(id).is_ok_and(|process| held(&process, &sockets).next().is_some())
}

/// A process that listens for TCP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listening {
    /// The name of its program, as `ps` shows it.
    pub program: String,
    /// Where it listens.
    pub addresses: Vec<SocketAddr>,
    /// The system's service of systemd in which it runs, if any.
    pub unit: Option<String>,
}

/// The system's service of systemd in which a process runs. Only root can start such a unit, and
/// the name has no character that would need quoting in a unit file.
#[must_use]
pub fn unit_of(process: &Process) -> Option<String> {
    let groups = process.cgroups().ok()?.0;
    let mut paths = groups
        .iter()
        .filter_map(|group| group.pathname.strip_prefix("/system.slice/"));
    let unit = paths
        .next()?
        .split('/')
        .find(|name| name.ends_with(".service"))?;
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "@.:_-\\".contains(character);
    unit.chars().all(is_plain).then(|| unit.to_owned())
}

/// The processes that listen in this process's network. Only root sees those of other users.
#[must_use]
pub fn listeners() -> Vec<Listening> {
    let sockets = listening("self");
    let of_process = |process: Process| {
        let addresses = Vec::from_iter(held(&process, &sockets));
        let program = process.stat().ok()?.comm;
        (!addresses.is_empty()).then(|| Listening {
            program,
            addresses,
            unit: unit_of(&process),
        })
    };
    let all = all_processes().into_iter().flatten().flatten();
    all.filter_map(of_process).collect()
}

/// The sockets that listen at a port in this process's network. Every user sees all of them.
#[must_use]
pub fn sockets_at(port: u16) -> Vec<ListeningSocket> {
    let all = listening("self").into_values();
    all.filter(|socket| socket.address.port() == port).collect()
}

/// The user as which a process runs, if `is_expected` accepts the name of its program.
pub fn user_of(id: i32, is_expected: impl FnOnce(&str) -> bool) -> Option<u32> {
    let status = Process::new(id).ok()?.status().ok()?;
    is_expected(&status.name).then_some(status.euid)
}

/// The addresses of those `sockets` that a process holds.
fn held(
    process: &Process,
    sockets: &BTreeMap<u64, ListeningSocket>,
) -> impl Iterator<Item = SocketAddr> {
    let descriptors = process.fd().into_iter().flatten().flatten();
    descriptors.filter_map(|descriptor| {
        let FDTarget::Socket(inode) = descriptor.target else {
            return None;
        };
        sockets.get(&inode).map(|socket| socket.address)
    })
}

/// A socket that listens for TCP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListeningSocket {
    /// Where it listens.
    pub address: SocketAddr,
    /// The user who has opened it. Unlike the name of a program, nobody can choose this.
    pub user: u32,
}

/// The user whose socket gets the connections to an address of this machine.
pub fn listener_at(address: SocketAddr) -> Option<u32> {
    let wanted = address.ip().to_canonical();
    let takes = |socket: &ListeningSocket| {
        let ip = socket.address.ip().to_canonical();
        let takes_all = ip.is_unspecified() && (ip.is_ipv6() || wanted.is_ipv4());
        socket.address.port() == address.port() && (ip == wanted || takes_all)
    };
    let mut sockets = each_listening("self").map(|(_, socket)| socket);
    sockets.find(takes).map(|socket| socket.user)
}

/// The listening sockets in a process's network, by inode.
fn listening(process: &str) -> BTreeMap<u64, ListeningSocket> {
    each_listening(process).collect()
}

/// Linux lists listening sockets first, so this stops at the first socket in another state.
/// `procfs` would read a row for every connection, and a failover would wait for that.
fn each_listening(process: &str) -> impl Iterator<Item = (u64, ListeningSocket)> + use<> {
    const LISTEN: &str = "0A";
    // Linux searches its tables until it has filled the buffer.
    const ROW_BYTES: usize = 150;
    let row = |line: String| {
        let fields = Vec::from_iter(line.split_whitespace());
        fields.get(3).filter(|state| **state == LISTEN)?;
        let socket = ListeningSocket {
            address: address(fields.get(1)?)?,
            user: fields.get(7)?.parse().ok()?,
        };
        Some((fields.get(9)?.parse().ok()?, socket))
    };
    let tables =
        ["tcp", "tcp6"].map(|table| fs::File::open(format!("/proc/{process}/net/{table}")));
    let rows = move |file| {
        BufReader::with_capacity(ROW_BYTES, file)
            .lines()
            .skip(1)
            .map_while(Result::ok)
            .map_while(row)
    };
    tables.into_iter().flatten().flat_map(rows)
}

/// Reads `IP:PORT` in hexadecimal. Linux prints each four bytes of the IP as one number of this
/// machine.
fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let word = |at| {
        Some(
            u32::from_str_radix(ip.get(at..at + 8)?, 16)
                .ok()?
                .to_ne_bytes(),
        )
    };
    let bytes = (0..ip.len())
        .step_by(8)
        .map(word)
        .collect::<Option<Vec<_>>>()?
        .concat();
    let ip = match <[u8; 16]>::try_from(bytes.as_slice()) {
        Ok(bytes) => IpAddr::from(bytes).to_canonical(),
        Err(_) => IpAddr::from(<[u8; 4]>::try_from(bytes.as_slice()).ok()?),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;

    #[test]
    fn a_process_is_known_by_its_age() {
        let began = Instant::now();
        let ages = ask(&mut Command::new("sleep"), |id| {
            [began.elapsed().as_secs(), 1_000].map(|age| has_run_for(id, age))
        });
        assert_eq!(ages, [true, false]);
        let own = i32::try_from(std::process::id()).unwrap();
        assert!(name(own).and_then(|name| work(&name)).is_some());
        assert!(name(own).and_then(|name| super::began(&name)).is_some());
        assert_eq!(name(own).and_then(|name| work(&format!("{name}0"))), None);
    }

    #[test]
    fn a_process_that_is_stopped_in_the_middle_of_its_work_is_not_busy() {
        let sample = |ticks, is_stopped, at| Work {
            runs: false,
            is_stopped,
            ticks,
            at,
        };
        let began = Instant::now();
        let (before, later) = (sample(0, false, began), began + Duration::from_millis(350));
        assert!(sample(10, false, later).is_busy_since(Some(before)));
        assert!(!sample(10, true, later).is_busy_since(Some(before)));
    }

    /// Asks a question about a running program, by its process id.
    fn ask<T>(sleep: &mut Command, question: impl FnOnce(i32) -> T) -> T {
        let mut child = sleep.arg("60").spawn().unwrap();
        let answer = question(i32::try_from(child.id()).unwrap());
        child.kill().unwrap();
        child.wait().unwrap();
        answer
    }

    fn listen() -> (TcpListener, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        (listener, port)
    }

    #[test]
    fn a_store_of_another_user_is_known_by_the_owner_of_its_socket() {
        const NOBODY: u32 = 65_534;
        let (listener, port) = listen();
        let mut store = Command::new("sleep");
        if rustix::process::geteuid().is_root() {
            assert!(!runs_as_owner_of(1, port));
            std::os::unix::fs::fchown(&listener, Some(NOBODY), None).unwrap();
            store.uid(NOBODY);
        }
        let found = ask(&mut store, |id| {
            [port, 0].map(|port| runs_as_owner_of(id, port))
        });
        assert_eq!(found, [true, false]);
    }

    #[test]
    fn a_store_whose_uptime_is_not_its_age_is_known_by_its_socket() {
        const WRONG_UPTIME_S: u64 = u64::MAX;
        let (listener, port) = listen();
        let found = ask(Command::new("sleep").stdin(OwnedFd::from(listener)), |id| {
            [port, 0].map(|port| is_local(id, port, WRONG_UPTIME_S))
        });
        assert_eq!(found, [true, false]);
    }

    #[test]
    fn a_sidecar_takes_neither_itself_nor_its_init_for_the_store() {
        let (_listener, port) = listen();
        let own = i32::try_from(std::process::id()).unwrap();
        assert!(!is_local(own, port, 0));
        let is_taken = ask(&mut Command::new("sleep"), |init| {
            // Until its `exec` is complete, the child holds this process's sockets.
            while !has_started(init) {
                std::thread::yield_now();
            }
            is_local(init, port, 0)
        });
        assert!(!is_taken);
    }

    #[tokio::test]
    async fn only_the_process_that_listens_on_the_port_matches() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let own = i32::try_from(std::process::id()).unwrap();
        assert!(LocalProcess::find(own, port).is_some());
        assert!(LocalProcess::find(1, port).is_none());
        let address = listener.local_addr().unwrap();
        assert!(
            listeners()
                .iter()
                .any(|listener| listener.addresses.contains(&address))
        );
        drop(listener);
        assert!(LocalProcess::find(own, port).is_none());
    }
}
