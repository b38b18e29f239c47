//! The parts of a server that change while it runs: hooks, traces, backups and the optional ports.
//! They follow its own file, and the cluster's tables where the file has none.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::state::State;
use tenure_core::values::Timestamp;
use tenure_storage::work;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use super::ports::Ports;
use crate::api::standing::ServerStanding;
use crate::clock;
use crate::config::{ServerConfig, backup::Schedule, hooks::Hook};
use crate::consensus::Consensus;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// A server's own configuration, and the tasks that depend on it.
pub(super) struct InEffect {
    pub(super) config: ServerConfig,
    consensus: Consensus,
    runtime: Handle,
    hooks: Vec<(Hook, JoinHandle<()>)>,
    pub(super) backups: watch::Sender<Option<Schedule>>,
}

/// A server's own configuration with the cluster's tables.
struct Merged {
    config: ServerConfig,
    /// The files that each of the cluster's tables needs, or why it cannot be used.
    inherited: BTreeMap<String, Result<Vec<PathBuf>, String>>,
}

impl Merged {
    fn of(own: &ServerConfig, state: &State) -> Self {
        let (mut config, mut inherited) = (own.clone(), BTreeMap::new());
        // A copy of a living cluster must not page anybody, or write among that cluster's backups.
        let tables = state
            .settings()
            .shared
            .iter()
            .flatten()
            .filter(|_| !state.awaits_agents());
        for (name, table) in tables.filter(|(name, table)| {
            own.inherits(name) && (table.is_restored || table.source != own.server)
        }) {
            inherited.insert(name.clone(), config.inherit(table, state));
        }
        Self { config, inherited }
    }
}

/// Keeps the hooks, the backups and the ports in step with the cluster. Closes the ports and
/// returns when the server stops.
pub(super) async fn follow(
    in_effect: Arc<Mutex<InEffect>>,
    mut ports: Ports,
    mut standing: watch::Receiver<ServerStanding>,
) {
    let consensus = in_effect.lock().consensus.clone();
    let following = async {
        let (mut looking, mut unusable_tables) = (JoinSet::new(), Vec::new());
        loop {
            let Merged {
                mut config,
                inherited,
            } = in_effect.lock().apply(clock::wall());
            if !standing.borrow_and_update().names_primaries {
                (config.consul, config.dns, config.sentinel) = (None, None, None);
            }
            let failed = ports.set(&config).await;
            let mut off = BTreeMap::from_iter(
                failed
                    .into_iter()
                    .map(|(name, why)| (name.to_owned(), why.to_string())),
            );
            if let Some(Ok(Ok(found))) = looking.try_join_next() {
                unusable_tables = found;
            }
            // A mount that hangs must not keep the ports open, so this loop does not wait for the
            // files.
            if looking.is_empty() && !(inherited.is_empty() && unusable_tables.is_empty()) {
                looking.spawn(work::blocking(|| unusable(inherited)));
            }
            off.extend(unusable_tables.clone());
            consensus.own_settings().set_off(off);
            if let Ok(Err(_stopped)) = timeout(LOOK_EVERY, standing.changed()).await {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = consensus.closed() => {}
        () = following => {}
    }
    ports.close().await;
}

/// Otherwise a hook whose program was lost with the old machine would be noticed only at the next
/// failover.
fn unusable(inherited: BTreeMap<String, Result<Vec<PathBuf>, String>>) -> Vec<(String, String)> {
    let reason = |files: Result<Vec<PathBuf>, String>| match files {
        Ok(files) => Some(format!(
            "{} is missing",
            files.iter().find(|file| !file.exists())?.display()
        )),
        Err(why) => Some(why),
    };
    inherited
        .into_iter()
        .filter_map(|(name, files)| Some((name, reason(files)?)))
        .collect()
}

impl InEffect {
    /// Starts the hooks on `runtime`. They get the events from `since` on, unless the cluster knows
    /// them already.
    pub(super) fn start(
        config: ServerConfig,
        consensus: Consensus,
        runtime: Handle,
        since: Timestamp,
    ) -> Self {
        let mut this = Self {
            config,
            consensus,
            runtime,
            hooks: Vec::new(),
            backups: watch::Sender::new(None),
        };
        this.apply(since);
        this
    }

    /// Starts and ends tasks, so that exactly the wanted hooks and backups run. A new hook gets the
    /// events from `since` on.
    fn apply(&mut self, since: Timestamp) -> Merged {
        let consensus = &self.consensus;
        consensus
            .own_settings()
            .set_tables(self.config.tables.clone());
        let merged = consensus
            .reader()
            .read(|state| Merged::of(&self.config, state));
        if *self.backups.borrow() != merged.config.backup {
            self.backups.send_replace(merged.config.backup.clone());
        }
        let wanted = &merged.config.hooks;
        let ended = self
            .hooks
            .extract_if(.., |(hook, _)| !wanted.contains(hook));
        ended.for_each(|(_, task)| task.abort());
        consensus.meters().set_hooks(wanted);
        for hook in wanted {
            if self.hooks.iter().all(|(running, _)| running != hook) {
                let task =
                    self.runtime
                        .spawn(crate::hooks::run(consensus.clone(), hook.clone(), since));
                self.hooks.push((hook.clone(), task));
            }
        }
        merged
    }

    /// Returns each key that has changed, with whether it is in effect now.
    pub(super) fn reload(&mut self, new: ServerConfig) -> Vec<(&'static str, bool)> {
        // No `..` here: a new key must be put into one of the two groups.
        let ServerConfig {
            cluster,
            server,
            data_dir,
            ui_hosts,
            raft,
            api,
            servers,
            join,
            hooks,
            timing,
            sentinel,
            dns,
            consul,
            keeping,
            access,
            backup,
            tables,
            probe: _,
            is_isolated: _,
        } = new;
        let old = &mut self.config;
        let live = [
            ("hooks or traces", old.hooks != hooks),
            ("backup", old.backup != backup),
            ("without", old.tables.without != tables.without),
        ];
        let fixed = [
            ("cluster", old.cluster != cluster),
            ("server", old.server != server),
            ("join", old.join != join),
            ("data_dir", old.data_dir != data_dir),
            ("ui_hosts", old.ui_hosts != ui_hosts),
            ("raft", old.raft != raft),
            ("api", old.api != api),
            ("servers", old.servers != servers),
            ("timing", old.timing != timing),
            ("sentinel", old.sentinel != sentinel),
            ("dns", old.dns != dns),
            ("consul", old.consul != consul),
            ("storage", old.keeping != keeping),
            ("access", old.access != access),
        ];
        (old.hooks, old.backup, old.tables) = (hooks, backup, tables);
        self.apply(clock::wall());
        let live = live
            .into_iter()
            .filter(|setting| setting.1)
            .map(|setting| (setting.0, true));
        live.chain(
            fixed
                .into_iter()
                .filter(|setting| setting.1)
                .map(|setting| (setting.0, false)),
        )
        .collect()
    }
}
