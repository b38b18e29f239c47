//! Hosts in separate network namespaces, joined by a bridge on the hub. A test can cut any link,
//! one way or both. The namespaces have no names, so they disappear with their processes.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::delay;
use crate::ports::{NoFreePorts, free_ports};
use crate::process::{Process, ProcessError};

const BRIDGE: &str = "bench0";
const HOLDER_BOUND: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(1);
/// The last byte of the hub's address.
const HUB_LAST: u8 = 254;
/// The commands that `Network::namespaces` needs, for a probe in a temporary namespace.
const TRIAL: &str =
    "ip link set lo up && ip link add b0 type bridge && ip link add v0 type veth peer name v1";

/// A failure to make or change a network. Making a new network is safe.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// A command of the system failed.
    #[error("{command:?} failed: {message}")]
    Command {
        /// The command that failed.
        command: String,
        /// The command's output.
        message: String,
    },
    /// The process that holds a namespace did not start, or exited.
    #[error(transparent)]
    Process(#[from] ProcessError),
    /// `unshare` runs and has made no namespace.
    #[error("process {pid} is in no network namespace of its own within {HOLDER_BOUND:?}")]
    TooLate {
        /// The process id of `unshare`.
        pid: u32,
    },
    /// The devices of a delayed link could not be made.
    #[error("cannot create a TAP device: {0}")]
    Tap(#[source] io::Error),
    /// A thread could not enter a namespace.
    #[error("cannot enter the network namespace of process {pid}: {source}")]
    Enter {
        /// The process in that namespace.
        pid: u32,
        /// The system's error.
        source: io::Error,
    },
}

/// A network namespace in which processes run.
#[derive(Clone, Debug)]
pub struct Host {
    /// The host's address.
    pub ip: Ipv4Addr,
    /// The pid of a process in the namespace. `None` for the caller's own namespace.
    holder: Option<u32>,
}

impl Host {
    /// The caller's own namespace, on 127.0.0.1.
    pub const LOOPBACK: Self = Self {
        ip: Ipv4Addr::LOCALHOST,
        holder: None,
    };

    /// Reserves a port on this host.
    pub fn free_address(&self) -> Result<SocketAddr, NoFreePorts> {
        Ok(SocketAddr::from((self.ip, free_ports(1)?[0])))
    }

    /// The command that runs `program` on this host. `nsenter` execs the program, so the pid stays
    /// the same.
    fn command(&self, program: &Path, args: Vec<String>) -> (OsString, Vec<String>) {
        let Some(holder) = self.holder else {
            return (program.into(), args);
        };
        let mut entered = vec![format!("--net=/proc/{holder}/ns/net"), "--".to_owned()];
        entered.push(program.display().to_string());
        entered.extend(args);
        ("nsenter".into(), entered)
    }

    /// Describes a process at this host without starting it.
    #[must_use]
    pub fn process(&self, name: String, program: &Path, args: Vec<String>, log: &Path) -> Process {
        let (program, args) = self.command(program, args);
        Process::new(name, Path::new(&program), args, log.to_path_buf())
    }

    /// Moves the calling thread to this host. Its future threads and processes inherit the
    /// namespace.
    ///
    /// # Errors
    /// A system call or `ip` failed. A retry is safe.
    pub fn enter(&self) -> Result<(), NetworkError> {
        self.holder.map_or(Ok(()), enter)
    }

    /// Runs `ip` on this host, with these lines as its commands.
    fn ip(&self, lines: &[String]) -> Result<(), NetworkError> {
        let args = vec!["-batch".to_owned(), "-".to_owned()];
        let (program, args) = self.command(Path::new("ip"), args);
        let failed = |message: String| NetworkError::Command {
            command: format!("ip {}", lines.join("; ")),
            message,
        };
        let fed = |error: io::Error| failed(error.to_string());
        let mut child = Command::new(program)
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(fed)?;
        if let Some(mut input) = child.stdin.take() {
            let text = lines.join("\n") + "\n";
            input.write_all(text.as_bytes()).map_err(fed)?;
        }
        let output = child.wait_with_output().map_err(fed)?;
        if output.status.success() {
            return Ok(());
        }
        Err(failed(message(&output)))
    }

    /// Silently drops all that a TCP port of this host sends to `client`, so that its connections
    /// time out.
    ///
    /// # Errors
    /// A system call or `ip` failed. A retry is safe.
    pub fn close_port(&self, port: u16, client: &Self) -> Result<(), NetworkError> {
        let to = client.ip;
        self.ip(&[format!("rule add to {to} ipproto 6 sport {port} blackhole")])
    }

    /// The interface that connects this host to the others.
    fn interface(&self) -> &'static str {
        if self.holder.is_some() {
            "eth0"
        } else {
            BRIDGE
        }
    }

    fn last(&self) -> u8 {
        self.ip.octets()[3]
    }

    /// The `ip` command that sets the ARP entry for `other`. A false MAC address makes packets
    /// vanish.
    fn neighbour(&self, other: &Self, arrives: bool) -> String {
        let (ip, last, device) = (other.ip, other.last(), self.interface());
        let kind = if arrives { 0 } else { 0xff };
        format!(
            "neigh replace {ip} lladdr {} nud permanent dev {device}",
            link_address(kind, last)
        )
    }
}

fn link_address(kind: u8, last: u8) -> String {
    format!("02:77:{kind:02x}:00:00:{last:02x}")
}

/// Connects a new device `port` with a new device `eth0`. Each frame is delayed once: on the cable
/// of its receiver, or on that of its sender if the hub receives it.
fn slow_cable(port: &str, one_way: Duration) -> io::Result<()> {
    let (at_bridge, at_host) = (delay::tap(port)?, delay::tap("eth0")?);
    delay::forward(&at_bridge, &at_host, move |_| one_way)?;
    delay::forward(&at_host, &at_bridge, move |frame| {
        // A frame begins with the six bytes of its receiver's address.
        if frame.get(5) == Some(&HUB_LAST) {
            one_way
        } else {
            Duration::ZERO
        }
    })
}

/// The hosts of one run.
#[derive(Debug)]
pub struct Network {
    /// The caller's namespace, which holds the bridge.
    pub hub: Host,
    /// The hosts on the bridge.
    pub hosts: Vec<Host>,
    holders: Vec<Process>,
}

impl Network {
    /// Everything on loopback; nothing can be cut off.
    #[must_use]
    pub fn loopback(hosts: usize) -> Self {
        Self {
            hub: Host::LOOPBACK,
            hosts: vec![Host::LOOPBACK; hosts],
            holders: Vec::new(),
        }
    }

    /// Makes up to 200 hosts. The calling thread must be in its own namespace: use [`enter_new`] or
    /// `unshare`. The processes that hold the namespaces join `group`.
    ///
    /// # Errors
    /// The system refuses. A retry is safe in another namespace.
    pub fn namespaces(hosts: usize, group: Option<i32>, dir: &Path) -> Result<Self, NetworkError> {
        Self::delayed(hosts, Duration::ZERO, group, dir)
    }

    /// Like [`Self::namespaces`], but each packet takes at least `one_way` from any place to any
    /// other.
    ///
    /// # Errors
    /// The system refuses. A retry is safe in another namespace.
    pub fn delayed(
        hosts: usize,
        one_way: Duration,
        group: Option<i32>,
        dir: &Path,
    ) -> Result<Self, NetworkError> {
        let hub = Host {
            ip: address(HUB_LAST),
            holder: None,
        };
        hub.ip(&[
            "link set lo up".to_owned(),
            format!("link add {BRIDGE} type bridge forward_delay 0 stp_state 0"),
            format!("link set {BRIDGE} address {}", link_address(0, HUB_LAST)),
            format!("addr add {}/24 dev {BRIDGE}", hub.ip),
            format!("link set {BRIDGE} up"),
        ])?;
        let mut network = Self {
            hub,
            hosts: Vec::new(),
            holders: Vec::new(),
        };
        for at in 0..hosts {
            network.add_host(at, one_way, group, dir)?;
        }
        // Failed ARP lookups would tell a sender about a cut. Static entries prevent the lookups.
        let everybody: Vec<Place> = (0..hosts).map(Place::Host).chain([Place::Hub]).collect();
        network.arrive(&everybody, &everybody, true)?;
        Ok(network)
    }

    fn add_host(
        &mut self,
        at: usize,
        one_way: Duration,
        group: Option<i32>,
        dir: &Path,
    ) -> Result<(), NetworkError> {
        let last = u8::try_from(at + 1).unwrap_or(u8::MAX);
        let holder = hold(group, &dir.join(format!("namespace-{at}.log")))?;
        let pid = holder.pid().unwrap_or(0);
        self.holders.push(holder);
        let port = port_of(at);
        let cable = if one_way.is_zero() {
            format!("link add {port} type veth peer name eth0 netns {pid}")
        } else {
            slow_cable(&port, one_way).map_err(NetworkError::Tap)?;
            format!("link set eth0 netns {pid}")
        };
        self.hub
            .ip(&[cable, format!("link set {port} master {BRIDGE} up")])?;
        let host = Host {
            ip: address(last),
            holder: Some(pid),
        };
        host.ip(&[
            "link set lo up".to_owned(),
            format!("link set eth0 address {}", link_address(0, last)),
            format!("addr add {}/24 dev eth0", host.ip),
            "link set eth0 up".to_owned(),
        ])?;
        self.hosts.push(host);
        Ok(())
    }

    /// Whether a host can be cut off.
    #[must_use]
    pub fn can_cut(&self) -> bool {
        !self.holders.is_empty()
    }

    /// Silently drops all packets to and from a host. Its link stays up.
    ///
    /// # Errors
    /// A system call or `ip` failed. A retry is safe.
    pub fn cut(&self, host: usize) -> Result<(), NetworkError> {
        self.hub
            .ip(&[format!("link set {} nomaster", port_of(host))])
    }

    /// Ends a cut.
    ///
    /// # Errors
    /// A system call or `ip` failed. A retry is safe.
    pub fn heal(&self, host: usize) -> Result<(), NetworkError> {
        self.hub
            .ip(&[format!("link set {} master {BRIDGE}", port_of(host))])
    }

    /// Silently drops the packets from any of `from` to any of `to`.
    ///
    /// # Errors
    /// A system call or `ip` failed. A retry is safe.
    pub fn silence(&self, from: &[Place], to: &[Place]) -> Result<(), NetworkError> {
        self.arrive(from, to, false)
    }

    /// Undoes [`silence`](Self::silence).
    ///
    /// # Errors
    /// A system call or `ip` failed. A retry is safe.
    pub fn let_hear(&self, from: &[Place], to: &[Place]) -> Result<(), NetworkError> {
        self.arrive(from, to, true)
    }

    fn arrive(&self, from: &[Place], to: &[Place], arrives: bool) -> Result<(), NetworkError> {
        for sender in from {
            let host = self.at(*sender);
            let others = to.iter().filter(|other| *other != sender);
            let lines: Vec<String> = others
                .map(|other| host.neighbour(self.at(*other), arrives))
                .collect();
            host.ip(&lines)?;
        }
        Ok(())
    }

    fn at(&self, place: Place) -> &Host {
        match place {
            Place::Hub => &self.hub,
            Place::Host(at) => &self.hosts[at],
        }
    }
}

/// A sender or receiver of packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The caller's namespace.
    Hub,
    /// The host with this index.
    Host(usize),
}

fn address(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, last)
}

/// The bridge's port that leads to a host.
fn port_of(host: usize) -> String {
    format!("host{host}")
}

/// The flags that `unshare` needs on this machine to make a network namespace.
///
/// # Errors
/// The reason why it cannot be made, in one line.
pub fn permitted() -> Result<&'static [&'static str], String> {
    let mut why = String::new();
    for flags in [&["--net"][..], &["--net", "--map-root-user"]] {
        let trial = Command::new("unshare")
            .args(flags)
            .args(["sh", "-c", TRIAL])
            .stdin(Stdio::null())
            .output();
        match trial {
            Ok(output) if output.status.success() => return Ok(flags),
            Ok(output) => why = message(&output),
            Err(error) => why = format!("unshare: {error}"),
        }
    }
    Err(why)
}

/// Moves the calling thread into a new network namespace. Its future threads and processes inherit
/// the namespace.
///
/// # Errors
/// The caller is not root.
pub fn enter_new(dir: &Path) -> Result<(), NetworkError> {
    let mut holder = hold(None, &dir.join("namespace.log"))?;
    enter(holder.pid().unwrap_or(0))?;
    Ok(holder.kill()?)
}

fn enter(pid: u32) -> Result<(), NetworkError> {
    let failed = |source| NetworkError::Enter { pid, source };
    let namespace = File::open(format!("/proc/{pid}/ns/net")).map_err(failed)?;
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .map_err(|error| failed(error.into()))
}

/// A process in a network namespace of its own.
fn hold(group: Option<i32>, log: &Path) -> Result<Process, NetworkError> {
    let args = ["--net", "sleep", "infinity"].map(str::to_owned).to_vec();
    let mut holder = Process::new("a namespace", Path::new("unshare"), args, log.to_path_buf());
    if let Some(group) = group {
        holder = holder.in_group(group);
    }
    holder.start()?;
    let pid = holder.pid().unwrap_or(0);
    let here = std::fs::read_link("/proc/thread-self/ns/net").ok();
    let deadline = Instant::now() + HOLDER_BOUND;
    while Instant::now() < deadline {
        holder.check()?;
        let there = std::fs::read_link(format!("/proc/{pid}/ns/net")).ok();
        if there.is_some() && there != here {
            return Ok(holder);
        }
        std::thread::sleep(POLL);
    }
    Err(NetworkError::TooLate { pid })
}

/// What a failed command printed, in one line.
fn message(output: &Output) -> String {
    let errors = String::from_utf8_lossy(&output.stderr);
    let line = errors.split_whitespace().collect::<Vec<_>>().join(" ");
    if line.is_empty() {
        return output.status.to_string();
    }
    line
}

#[cfg(test)]
#[path = "network_tests.rs"]
mod tests;
