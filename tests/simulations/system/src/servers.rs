//! The servers as hosts of the simulation, and probes of their state.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use tenure_core::state::{State, invariants};
use tenure_server::{Consensus, GroupStatus, Server, ServerConfig, ServerRole};

use crate::disks;
use crate::restores::Restores;

/// Part of the message with which a server that is out stops, or refuses to start.
const OUT: &str = "is no longer part of the cluster";

/// How many servers form a cluster.
pub const SERVERS: usize = 3;
/// The ports for clients and for other servers.
const API: u16 = 7_400;
const RAFT: u16 = 7_401;

/// The host of a server.
pub fn host(server: usize) -> String {
    format!("s{}", server + 1)
}

/// Where clients reach a server.
pub fn api(server: usize) -> String {
    format!("{}:{API}", host(server))
}

/// The checkpoint interval and the log retention. Both are small, so that a returning server needs
/// a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct Keeping {
    /// Entries between two checkpoints.
    pub checkpoint: u64,
    /// Entries that stay.
    pub log: u64,
}

impl Keeping {
    /// More entries than any run has, so that no server writes a checkpoint or needs a snapshot.
    pub const EVERYTHING: Self = Self {
        checkpoint: 1_000_000,
        log: 1_000_000,
    };
}

/// The configuration of a server. One beyond the cluster's servers lists only itself.
pub fn config(server: usize, directory: &Path, keeping: Keeping) -> ServerConfig {
    let listed = if server < SERVERS {
        0..SERVERS
    } else {
        server..server + 1
    };
    let listed = listed.map(|at| {
        let (id, host) = (at + 1, host(at));
        format!("[[servers]]\nid = {id}\nraft = \"{host}:{RAFT}\"\napi = \"{host}:{API}\"\n")
    });
    let Keeping { checkpoint, log } = keeping;
    let text = format!(
        "cluster = \"simulated\"\nserver = {}\ndata_dir = {directory:?}\naccess.open = true\n\
         raft.listen = \"0.0.0.0:{RAFT}\"\napi.listen = \"0.0.0.0:{API}\"\n\
         [storage]\ncheckpoint_entries = {checkpoint}\nlog_keep_entries = {log}\n{}",
        server + 1,
        listed.collect::<String>()
    );
    ServerConfig::parse(Path::new("simulated.toml"), &text).expect("a valid configuration")
}

/// A server as it is seen from outside.
#[derive(Clone, Default)]
pub struct Probe {
    life: Rc<RefCell<Life>>,
    /// The restores on the server's host.
    pub restores: Rc<Restores>,
}

#[derive(Default)]
enum Life {
    /// The server is down, is being restored, or is starting.
    #[default]
    Expected,
    Running(Consensus),
    /// The server is no longer part of the cluster. The reason is kept until the run takes it.
    Out(Option<String>),
}

/// Identifies a Raft log. Two logs may use the same term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Log {
    Original,
    Restored { server: usize, count: u64 },
}

impl Log {
    fn of(server: usize, probe: &Probe) -> Self {
        match probe.restores.finished.get() {
            0 => Self::Original,
            count => Self::Restored { server, count },
        }
    }
}

impl Probe {
    /// The server's status of the Raft group, while the server runs.
    pub fn group(&self) -> Option<GroupStatus> {
        self.consensus().as_ref().map(Consensus::group)
    }

    /// The handle, while it runs.
    pub fn consensus(&self) -> Option<Consensus> {
        match &*self.life.borrow() {
            Life::Running(consensus) => Some(consensus.clone()),
            Life::Expected | Life::Out(_) => None,
        }
    }

    /// Whether the server runs.
    pub fn runs(&self) -> bool {
        self.consensus().is_some()
    }

    /// Reads the server's state, while it runs.
    pub fn read<T>(&self, look: impl FnOnce(&State) -> T) -> Option<T> {
        Some(self.consensus()?.reader().read(look))
    }

    /// The server does not run any more, but will be started again.
    pub fn clear(&self) {
        self.life.take();
    }

    /// An operator has stopped the server for good.
    pub fn give_up(&self) {
        self.life.replace(Life::Out(None));
    }

    /// Why the server is out. Only the first call after it has stopped returns the reason.
    pub fn take_last_words(&self) -> Option<String> {
        match &mut *self.life.borrow_mut() {
            Life::Out(why) => why.take(),
            Life::Expected | Life::Running(_) => None,
        }
    }

    /// Which of the core's rules the server's state breaks.
    pub fn violations(&self) -> Vec<String> {
        let Some(consensus) = self.consensus() else {
            return Vec::new();
        };
        let found = consensus.reader().read(invariants::check);
        found
            .iter()
            .map(|violation| format!("{violation:?}"))
            .collect()
    }
}

/// Restores a server if that was ordered, and runs it. It is an error if the server exits by
/// itself, unless it is out.
pub async fn serve(config: ServerConfig, probe: Probe, after: Duration) -> turmoil::Result {
    let id = config.server();
    probe.restores.run(&config).await.map_err(|why| {
        let killed = probe.restores.killed.get();
        format!("the restore of server {id} failed, after {killed} killed attempts: {why}")
    })?;
    let why = if probe.restores.is_interrupted() {
        "its restore was killed, and other servers have a quorum by now".to_owned()
    } else {
        tokio::time::sleep(after).await;
        let why = run_until_exit(config, &probe).await;
        if !why.contains(OUT) {
            return Err(format!("server {id} stopped: {why}").into());
        }
        why
    };
    probe.life.replace(Life::Out(Some(why)));
    // The run now crashes the host. If this function returned, the host's tasks would keep their
    // connections open.
    std::future::pending().await
}

/// Returns why the server has stopped, or did not start.
async fn run_until_exit(config: ServerConfig, probe: &Probe) -> String {
    let directory = config.data_dir().to_owned();
    let running = match Server::start(config).await {
        Ok(running) => running,
        Err(why) => return why.to_string(),
    };
    probe
        .life
        .replace(Life::Running(running.consensus().clone()));
    let why = running.wait().await.err();
    // Closing the image touches the disk, and a backup must not be blamed for that.
    disks::repair(&directory);
    why.unwrap_or_else(|| "it gave no reason".to_owned())
}

/// The leader of each term of each log.
#[derive(Default)]
pub struct Elections {
    leaders: BTreeMap<(Log, u64), usize>,
}

impl Elections {
    /// Observes all servers.
    ///
    /// # Errors
    /// When two lead in the same term of one log.
    pub fn look(&mut self, probes: &[Probe]) -> Result<(), String> {
        for (server, probe) in probes.iter().enumerate() {
            let Some(group) = probe
                .group()
                .filter(|group| group.role == ServerRole::Leader)
            else {
                continue;
            };
            let term = (Log::of(server, probe), group.term);
            let first = *self.leaders.entry(term).or_insert(server);
            if first != server {
                return Err(format!(
                    "{} and {} both led in term {}",
                    host(first),
                    host(server),
                    group.term
                ));
            }
        }
        Ok(())
    }

    /// The number of terms that had a leader.
    pub fn count(&self) -> u64 {
        self.leaders.len() as u64
    }
}

/// The server that claims to lead in the highest term.
pub fn leader(probes: &[Probe]) -> Option<usize> {
    let groups = probes.iter().map(Probe::group).enumerate();
    let leading = groups.filter_map(|(server, group)| Some((server, group?)));
    leading
        .filter(|(_, group)| group.role == ServerRole::Leader)
        .max_by_key(|(_, group)| group.term)
        .map(|(server, _)| server)
}

/// Checks that exactly one cluster answers: each server runs or is out, and those that run share
/// one log and one membership.
///
/// # Errors
/// The condition that does not hold yet.
pub fn are_one_cluster(probes: &[Probe]) -> Result<(), String> {
    let mut clusters: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (server, probe) in probes.iter().enumerate() {
        let group = match &*probe.life.borrow() {
            Life::Expected => return Err(format!("{} has not started", host(server))),
            Life::Running(consensus) => consensus.group(),
            Life::Out(_) => continue,
        };
        let members = Vec::from_iter(group.servers.iter().map(|server| server.peer.id));
        let cluster = clusters.entry((Log::of(server, probe), members));
        cluster.or_default().push(host(server));
    }
    match clusters.len() {
        0 => Err("every server is out".to_owned()),
        1 => Ok(()),
        count => Err(format!("{count} clusters run: {:?}", clusters.values())),
    }
}

/// Checks that the servers are one cluster, follow one leader, and have the same state.
///
/// # Errors
/// The condition that does not hold yet.
pub fn agree(probes: &[Probe]) -> Result<(), String> {
    are_one_cluster(probes)?;
    let mut seen: Option<(u64, String)> = None;
    for (server, probe) in probes.iter().enumerate() {
        let host = host(server);
        let Some(consensus) = probe.consensus() else {
            continue;
        };
        let group = consensus.group();
        if group.leader.is_none() || group.applied != group.last_log {
            return Err(format!("{host} is not up to date: {group:?}"));
        }
        let own = (group.last_log, format!("{:?}", consensus.reader().digest()));
        match &seen {
            Some(first) if *first != own => {
                return Err(format!("{host} has {own:?} where another has {first:?}"));
            }
            Some(_) => {}
            None => seen = Some(own),
        }
    }
    Ok(())
}
