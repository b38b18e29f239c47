//! The parts of a server that follow its file while it runs: hooks, traces and backups.

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::config::{ServerConfig, backup::Schedule, hooks::Hook};
use crate::consensus::Consensus;

/// The configuration that is in effect, and the tasks that depend on it.
pub(super) struct InEffect {
    pub(super) config: ServerConfig,
    hooks: Vec<(Hook, JoinHandle<()>)>,
    pub(super) backups: watch::Sender<Option<Schedule>>,
}

impl InEffect {
    /// Runs no hook before [`Self::set_hooks`].
    pub(super) fn new(config: ServerConfig) -> Self {
        let backups = watch::Sender::new(config.backup.clone());
        Self {
            config,
            hooks: Vec::new(),
            backups,
        }
    }

    /// Starts and ends tasks, so that exactly the configured hooks run. A new hook gets the events from `since` on.
    pub(super) fn set_hooks(
        &mut self,
        consensus: &Consensus,
        runtime: &Handle,
        since: tenure_core::Timestamp,
    ) {
        let wanted = &self.config.hooks;
        let ended = self
            .hooks
            .extract_if(.., |(hook, _)| !wanted.contains(hook));
        ended.for_each(|(_, task)| task.abort());
        consensus.meters().set_hooks(wanted);
        for hook in wanted {
            if self.hooks.iter().all(|(running, _)| running != hook) {
                let task = runtime.spawn(crate::hooks::run(consensus.clone(), hook.clone(), since));
                self.hooks.push((hook.clone(), task));
            }
        }
    }

    /// Returns each key that has changed, with whether it is in effect now.
    pub(super) fn reload(
        &mut self,
        new: ServerConfig,
        consensus: &Consensus,
        runtime: &Handle,
    ) -> Vec<(&'static str, bool)> {
        // No `..` here: a new key must be put into one of the two groups.
        let ServerConfig {
            cluster,
            server,
            data_dir,
            ui_hosts,
            raft,
            api,
            servers,
            hooks,
            timing,
            sentinel,
            dns,
            keeping,
            access,
            backup,
            probe: _,
        } = new;
        let old = &mut self.config;
        let live = [
            ("hooks or traces", old.hooks != hooks),
            ("backup", old.backup != backup),
        ];
        let fixed = [
            ("cluster", old.cluster != cluster),
            ("server", old.server != server),
            ("data_dir", old.data_dir != data_dir),
            ("ui_hosts", old.ui_hosts != ui_hosts),
            ("raft", old.raft != raft),
            ("api", old.api != api),
            ("servers", old.servers != servers),
            ("timing", old.timing != timing),
            ("sentinel", old.sentinel != sentinel),
            ("dns", old.dns != dns),
            ("storage", old.keeping != keeping),
            ("access", old.access != access),
        ];
        if old.backup != backup {
            self.backups.send_replace(backup.clone());
        }
        (old.hooks, old.backup) = (hooks, backup);
        self.set_hooks(consensus, runtime, crate::clock::wall());
        let live = live.into_iter().filter(|it| it.1).map(|it| (it.0, true));
        live.chain(fixed.into_iter().filter(|it| it.1).map(|it| (it.0, false)))
            .collect()
    }
}
