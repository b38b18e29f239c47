//! The servers as hosts of the simulation, and probes of their state.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use tenure_core::{Note, State, invariants};
use tenure_server::{
    Backup, Consensus, GroupStatus, KeySource, Label, RestorePlan, Server, ServerConfig, ServerRole,
};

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

/// The configuration of a server.
pub fn config(server: usize, directory: &Path, keeping: Keeping) -> ServerConfig {
    let listed = (0..SERVERS).map(|at| {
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

/// A server as it is seen from outside; empty while it does not run.
#[derive(Clone, Default)]
pub struct Probe(Rc<RefCell<Option<Consensus>>>);

impl Probe {
    /// The server's status of the Raft group, while the server runs.
    pub fn group(&self) -> Option<GroupStatus> {
        self.0.borrow().as_ref().map(Consensus::group)
    }

    /// The handle, while it runs.
    pub fn consensus(&self) -> Option<Consensus> {
        self.0.borrow().clone()
    }

    /// A copy of the server's state, while it runs.
    pub fn state(&self) -> Option<State> {
        Some(self.consensus()?.reader().read(State::clone))
    }

    /// The server does not run any more.
    pub fn clear(&self) {
        self.0.borrow_mut().take();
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

/// The state that an operator restores at the first server's next start.
pub type Wanted = Rc<RefCell<Option<State>>>;

/// Runs a server. It is an error if the server exits by itself, unless a restore has replaced it.
pub async fn serve(
    config: ServerConfig,
    probe: Probe,
    after: Duration,
    wanted: Wanted,
) -> turmoil::Result {
    tokio::time::sleep(after).await;
    if let Some(state) = wanted.take() {
        let label = Label {
            cluster: config.cluster().to_owned(),
            server: 1,
            current_at: None,
            keys: Vec::new(),
        };
        match RestorePlan::plan(
            config.clone(),
            Backup { label, state },
            &KeySource::default(),
            Note::default(),
        )
        .await
        {
            Ok(recovery) => recovery.carry_out().await?,
            Err(why) if why.to_string().contains("still has a quorum") => {}
            Err(why) => return Err(why.into()),
        }
    }
    let running = Server::start(config).await?;
    *probe.0.borrow_mut() = Some(running.consensus().clone());
    match running.wait().await {
        Err(why) if why.contains("has replaced this server") => {
            probe.clear();
            drop(running);
            Ok(())
        }
        Err(why) => Err(why.into()),
        Ok(()) => Err("the server exited unexpectedly".into()),
    }
}

/// The leader of each term.
#[derive(Default)]
pub struct Elections {
    leaders: BTreeMap<u64, usize>,
}

impl Elections {
    /// Observes all servers.
    ///
    /// # Errors
    /// When two lead in the same term.
    pub fn look(&mut self, probes: &[Probe]) -> Result<(), String> {
        for (server, probe) in probes.iter().enumerate() {
            let Some(group) = probe
                .group()
                .filter(|group| group.role == ServerRole::Leader)
            else {
                continue;
            };
            let first = *self.leaders.entry(group.term).or_insert(server);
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

/// Checks that all servers run, follow one leader, and have the same state.
///
/// # Errors
/// The condition that does not hold yet.
pub fn agree(probes: &[Probe]) -> Result<(), String> {
    let mut seen: Option<(u64, String)> = None;
    for (server, probe) in probes.iter().enumerate() {
        let host = host(server);
        let consensus = probe
            .consensus()
            .ok_or_else(|| format!("{host} does not run"))?;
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
