//! Which versions run, and the finalize that ends an upgrade.
#![allow(
    missing_docs,
    reason = "a field has a comment where its name does not say all"
)]

use super::{DoneView, Ops, declined};
use crate::Error;
use schemars::JsonSchema;
use serde::Serialize;
use tenure_core::{Command, RecordKind};

/// The versions of all servers and agents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct VersionsView {
    /// The feature level that the cluster uses. Any version that supports it can run.
    pub feature_level: u32,
    /// The highest feature level that all support; null while a server does not answer.
    pub supported: Option<u32>,
    pub processes: Vec<VersionView>,
}

/// One server or agent. An agent's values are those of its latest report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct VersionView {
    /// Such as `server 1` or `node db-1`.
    pub process: String,
    /// Null for a server that does not answer, and for a node whose agent has reported no instance.
    pub version: Option<String>,
    pub feature_level: Option<u32>,
}

impl Ops {
    /// The version and the feature level of each server and agent.
    pub async fn versions(&self) -> Result<VersionsView, Error> {
        use RecordKind::{Instance, Node, Settings};
        let (status, state) =
            tokio::try_join!(self.status(), self.state(&[Settings, Node, Instance], &[]))?;
        let servers = status.servers.iter().map(|it| VersionView {
            process: format!("server {}", it.id),
            version: it.version.clone(),
            feature_level: it.feature_level,
        });
        let nodes = state.nodes().values().filter(|it| it.is_present());
        let agents = nodes.map(|it| VersionView {
            process: format!("node {}", it.name),
            version: state.of_agent(it.id).map(|it| it.version.to_string()),
            feature_level: state.of_agent(it.id).map(|it| it.feature_level),
        });
        Ok(VersionsView {
            feature_level: state.settings().feature_level,
            supported: state.common_level(status.servers.iter().map(|it| it.feature_level)),
            processes: servers.chain(agents).collect(),
        })
    }

    /// Raises the feature level to the highest that all servers and agents support. No older version can run afterwards.
    /// None if the cluster has that level already. Repeating the call is safe.
    ///
    /// [`Error::Refused`] while a server does not answer, or one process supports less than another.
    pub async fn finalize(&self) -> Result<Option<DoneView>, Error> {
        let now = self.versions().await?;
        let Some(to) = now.supported else {
            return Err(declined(
                "a server does not answer, so its version is unknown; start it or remove it"
                    .to_owned(),
            ));
        };
        let highest = now.processes.iter().filter_map(|it| it.feature_level).max();
        if highest > Some(to) {
            let older = now
                .processes
                .iter()
                .filter(|it| it.feature_level == Some(to));
            let older = Vec::from_iter(older.map(|it| it.process.as_str())).join(", ");
            return Err(declined(format!(
                "the upgrade is not complete: upgrade {older} first"
            )));
        }
        let from = now.feature_level;
        if to <= from {
            return Ok(None);
        }
        let what = format!(
            "finalized: the cluster uses feature level {to}, and older versions cannot run any more"
        );
        self.execute(what, Command::RaiseFeatureLevel { from, to })
            .await
            .map(Some)
    }
}
