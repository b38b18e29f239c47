//! Which versions run, and how an upgrade is finalized.
#![allow(
    missing_docs,
    reason = "a field has a comment where its name does not say all"
)]

use super::{DoneView, Ops, StatusView, declined};
use crate::Error;
use serde::Serialize;
use tenure_core::state::{Command, RecordKind};
use tenure_core::values::grammar::listed;

/// The versions of all servers, agents and proxies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct VersionsView {
    /// The feature level that the cluster uses. Any version that supports it can run.
    pub feature_level: u32,
    /// The highest feature level that all support; null while a server does not answer.
    pub supported: Option<u32>,
    pub processes: Vec<VersionView>,
}

/// One server, agent or proxy process. An agent's values are those of its latest report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct VersionView {
    /// Such as `server 1`, `node db-1` or `proxies of db-1`.
    pub process: String,
    /// Null for a process that does not answer, for a node whose agent has reported no instance,
    /// and for the proxies of an agent of 0.3.0.
    pub version: Option<String>,
    /// Null also for proxies, which work at any feature level.
    pub feature_level: Option<u32>,
}

impl Ops {
    /// The version and the feature level of each server and agent, and the version of each node's
    /// proxies.
    pub async fn versions(&self) -> Result<VersionsView, Error> {
        use RecordKind::{Instance, Node, Settings};
        let (mut status, state) = tokio::try_join!(
            self.cluster_status(),
            self.state(&[Settings, Node, Instance], &[])
        )?;
        let mut proxies = std::mem::take(&mut status.proxy_versions);
        let status = StatusView::from(status);
        let mut processes = Vec::new();
        for server in &status.servers {
            processes.push(VersionView {
                process: format!("server {}", server.id),
                version: server.version.clone(),
                feature_level: server.feature_level,
            });
        }
        for node in state.nodes().values().filter(|node| node.is_present()) {
            let agent = state.of_agent(node.id);
            processes.push(VersionView {
                process: format!("node {}", node.name),
                version: agent.map(|agent| agent.version.to_string()),
                feature_level: agent.map(|agent| agent.feature_level),
            });
            processes.extend(proxies.remove(&node.id).map(|version| VersionView {
                process: format!("proxies of {}", node.name),
                version,
                feature_level: None,
            }));
        }
        Ok(VersionsView {
            feature_level: state.settings().feature_level,
            supported: state.common_level(status.servers.iter().map(|server| server.feature_level)),
            processes,
        })
    }

    /// Raises the feature level to the highest that all servers and agents support. No older
    /// version can run afterwards. None if the cluster has that level already. Repeating the call
    /// is safe.
    ///
    /// [`Error::Refused`] while a server does not answer, or one process supports less than
    /// another.
    pub async fn finalize(&self) -> Result<Option<DoneView>, Error> {
        let versions = self.versions().await?;
        let Some(to) = versions.supported else {
            return Err(declined(
                "the upgrade cannot be finalized, because a server does not answer and its version is unknown. Run \
                 `tenure raft status` to find that server, then start it or remove it"
            .to_owned(),
    ));
        };
        let highest = versions
            .processes
            .iter()
            .filter_map(|process| process.feature_level)
            .max();
        if highest > Some(to) {
            let older = versions
                .processes
                .iter()
                .filter(|process| process.feature_level == Some(to));
            let older: Vec<&str> = older.map(|process| process.process.as_str()).collect();
            return Err(declined(format!(
                "the upgrade cannot be finalized while an older version still runs. Upgrade {} first",
                listed(&older)
            )));
        }
        let from = versions.feature_level;
        if to <= from {
            return Ok(None);
        }
        let what = format!(
            "The upgrade is finalized. The cluster now uses feature level {to}, so older versions can no longer run."
        );
        let done = self
            .execute(what, Command::RaiseFeatureLevel { from, to })
            .await?;
        Ok(Some(done))
    }
}
