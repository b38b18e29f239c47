//! The views of the health, and of the servers.
#![allow(
    missing_docs,
    reason = "a field has a comment where its name does not say all"
)]

use crate::{ClusterStatus, Error, PrimaryStatus, RaftStatus, ServerDigest, ServerState};
use serde::Serialize;
use tenure_core::health::story::{self, Story};
use tenure_core::health::summary::{ServiceSummary, ServingState};
use tenure_core::health::{Finding, Problem, RunbookCode, Severity};
use tenure_core::records::Subject;
use tenure_core::values::{Millis, Worded};

/// The health of the cluster, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct StatusView {
    /// The severity of the worst finding.
    pub status: Severity,
    pub cluster: String,
    pub version: String,
    pub revision: u64,
    /// The id of the leader; null when no leader has a quorum.
    pub leader: Option<u64>,
    pub term: u64,
    pub servers: Vec<ServerView>,
    pub primaries: Vec<PrimaryStatus>,
    /// One for each service of any kind.
    pub summaries: Vec<ServiceSummary>,
    /// The problems, the worst first.
    pub findings: Vec<FindingView>,
    /// The same problems, arranged by their causes.
    pub stories: Vec<StoryView>,
    pub nodes: u64,
    pub services: u64,
    pub instances: u64,
}

/// An answer about one service, with its health as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "{T}WithHealth"))]
#[non_exhaustive]
pub struct WithHealth<T> {
    #[serde(flatten)]
    pub answer: T,
    /// Whether the primary or the peers are seen to serve now. False also if that is unknown. A
    /// fault of the proxies shows only in `status`.
    pub serving: bool,
    /// The severity of the worst finding.
    pub status: Severity,
    /// The problems of the service, the worst first.
    pub findings: Vec<FindingView>,
}

/// A cause, and the problems that follow from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct StoryView {
    /// The severity of the worst finding in it.
    pub severity: Severity,
    /// The finding on which an operator should act.
    pub cause: FindingView,
    pub consequences: Vec<ConsequenceView>,
}

/// A problem that follows from another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ConsequenceView {
    #[serde(flatten)]
    pub finding: FindingView,
    /// What to show below the cause. It has no advice that would distract from that of the cause.
    pub brief: String,
}

impl From<Story> for StoryView {
    fn from(story: Story) -> Self {
        let consequence = |finding: Finding| ConsequenceView {
            brief: match finding.what.has_own_remedy() {
                true => finding.to_string(),
                false => finding.headline(),
            },
            finding: finding.into(),
        };
        Self {
            severity: story.severity,
            cause: story.cause.into(),
            consequences: story.consequences.into_iter().map(consequence).collect(),
        }
    }
}

impl StoryView {
    /// The cause, and then the consequences.
    pub fn findings(&self) -> impl Iterator<Item = &FindingView> {
        let consequences = self
            .consequences
            .iter()
            .map(|consequence| &consequence.finding);
        std::iter::once(&self.cause).chain(consequences)
    }
}

impl<T> WithHealth<T> {
    pub(super) fn new(answer: T, findings: Vec<Finding>) -> Self {
        Self {
            answer,
            serving: matches!(
                ServingState::of_instances(&findings),
                ServingState::Ok | ServingState::Moving
            ),
            status: Severity::worst(&findings),
            findings: findings.into_iter().map(Into::into).collect(),
        }
    }
}

/// A problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct FindingView {
    pub severity: Severity,
    pub subject: Worded<Subject>,
    /// The problem. Its sentence is the whole message: what is so, why, and what to do.
    pub what: Worded<Problem>,
    /// The name of the runbook's entry for this problem, such as `copies-restarted`.
    pub runbook: RunbookCode,
}

/// One server. The fields after `reachable` are its own words, and null when it does not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ServerView {
    pub id: u64,
    pub api: String,
    pub raft: String,
    pub voter: bool,
    pub leader: bool,
    /// The node on the server's machine, if that is known.
    pub node: Option<tenure_core::values::NodeName>,
    /// Number of log entries that the server still lacks, according to the leader.
    pub lag: Option<u64>,
    pub reachable: bool,
    pub role: Option<String>,
    pub term: Option<u64>,
    pub last_log: Option<u64>,
    pub committed: Option<u64>,
    pub applied: Option<u64>,
    pub checkpoint: Option<u64>,
    pub purged: Option<u64>,
    pub pid: Option<u32>,
    pub version: Option<String>,
    /// The highest feature level that the server supports.
    pub feature_level: Option<u32>,
    /// When the server wrote its checkpoint, in milliseconds since 1970.
    pub checkpoint_ms: Option<u64>,
    /// 99 % of the latest writes of the log were durable within this many microseconds.
    pub sync_p99_us: Option<u64>,
}

impl From<ClusterStatus> for StatusView {
    fn from(status: ClusterStatus) -> Self {
        let machine = |server: &ServerState| Some((server.id, server.node.clone()?));
        let machines = status.servers.iter().filter_map(machine).collect();
        let stories = story::tell(&status.findings, &status.summaries, &machines);
        let findings: Vec<FindingView> = status.findings.into_iter().map(Into::into).collect();
        let server = |state: ServerState| {
            let raft = status.logs.iter().find(|log| log.server == state.id);
            ServerView::new(state, raft)
        };
        Self {
            status: worst(&findings),
            cluster: status.cluster,
            version: status.version,
            revision: status.header.revision.0,
            leader: status.leader.map(|id| id.0),
            term: status.term,
            servers: status.servers.into_iter().map(server).collect(),
            primaries: status.primaries,
            summaries: status.summaries,
            findings,
            stories: stories.into_iter().map(Into::into).collect(),
            nodes: status.nodes,
            services: status.services,
            instances: status.instances,
        }
    }
}

impl StatusView {
    pub(super) fn plain_findings(&self) -> Vec<Finding> {
        let plain = |finding: &FindingView| {
            finding
                .what
                .reason
                .clone()
                .of(finding.subject.reason.clone(), finding.severity)
        };
        self.findings.iter().map(plain).collect()
    }

    /// The part of the health that is about the servers.
    #[must_use]
    pub fn of_servers(mut self) -> Self {
        self.findings.retain(|finding| {
            matches!(
                finding.subject.reason,
                Subject::Servers | Subject::Server(_)
            )
        });
        let stories = story::tell(
            &self.plain_findings(),
            &[],
            &std::collections::BTreeMap::new(),
        );
        self.stories = stories.into_iter().map(Into::into).collect();
        self.primaries.clear();
        self.summaries.clear();
        self.status = worst(&self.findings);
        self
    }
}

fn worst(findings: &[FindingView]) -> Severity {
    findings
        .iter()
        .map(|finding| finding.severity)
        .max()
        .unwrap_or(Severity::Ok)
}

impl From<Finding> for FindingView {
    fn from(finding: Finding) -> Self {
        let sentence = finding.to_string();
        Self {
            severity: finding.severity,
            runbook: finding.what.runbook(),
            subject: Worded::new(finding.subject),
            what: Worded {
                reason: finding.what,
                sentence,
            },
        }
    }
}

impl ServerView {
    fn new(state: ServerState, raft: Option<&RaftStatus>) -> Self {
        Self {
            id: state.id.0,
            api: state.api,
            raft: state.raft,
            voter: state.voter,
            leader: state.leader,
            node: state.node,
            lag: state.lag,
            reachable: raft.is_some(),
            role: raft.map(|raft| raft.role.to_string()),
            term: raft.map(|raft| raft.term),
            last_log: raft.map(|raft| raft.last_log.0),
            committed: raft.map(|raft| raft.committed.0),
            applied: raft.map(|raft| raft.applied.0),
            checkpoint: raft.map(|raft| raft.checkpoint.0),
            purged: raft.map(|raft| raft.purged.0),
            pid: raft.map(|raft| raft.pid),
            version: raft.map(|raft| raft.version.clone()),
            feature_level: raft.map(|raft| raft.feature_level),
            checkpoint_ms: raft.and_then(|raft| raft.checkpoint_at).map(|at| at.0),
            sync_p99_us: raft.and_then(|raft| raft.sync_p99_us),
        }
    }
}

/// The digest of one server's state. If the server does not answer, all fields but `api` and
/// `error` are null.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DigestView {
    pub api: String,
    pub error: Option<String>,
    pub server: Option<u64>,
    pub applied: Option<u64>,
    pub revision: Option<u64>,
    pub digest: Option<String>,
}

/// Why a server gave no digest.
#[derive(Debug, thiserror::Error)]
pub(super) enum DigestError {
    #[error(transparent)]
    Failed(Error),
    #[error("the server did not answer within {0}")]
    TimedOut(Millis),
}

impl DigestView {
    pub(super) fn new(api: String, result: Result<ServerDigest, DigestError>) -> Self {
        let error = result.as_ref().err().map(ToString::to_string);
        let answer = result.as_ref().ok();
        Self {
            api,
            error,
            server: answer.map(|answer| answer.server.0),
            applied: answer.map(|answer| answer.applied.0),
            revision: answer.map(|answer| answer.revision.0),
            digest: answer.map(|answer| answer.digest.clone()),
        }
    }

    /// Writes continue while the servers answer, so only digests of the same log entry are
    /// compared.
    #[must_use]
    pub fn compare(all: &[Self]) -> DigestComparison {
        let answered: Vec<&Self> = all.iter().filter(|answer| answer.error.is_none()).collect();
        let mut alike = 0;
        for one in &answered {
            let comparable = answered.iter().filter(|other| other.applied == one.applied);
            if comparable.clone().any(|other| other.digest != one.digest) {
                return DigestComparison::Different;
            }
            alike = alike.max(comparable.count());
        }
        match alike {
            0 | 1 => DigestComparison::NothingCompared,
            _ if alike < all.len() => DigestComparison::PartlyCompared,
            _ => DigestComparison::Equal,
        }
    }
}

/// What the servers' digests show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum DigestComparison {
    /// All servers have the same state.
    Equal,
    /// Some have the same state. The others did not answer, or were at another log entry.
    PartlyCompared,
    /// No two servers have answered for the same log entry.
    NothingCompared,
    /// Two servers have different states at the same log entry.
    Different,
}

#[cfg(test)]
mod tests {
    use super::{DigestComparison::*, *};

    #[test]
    fn only_states_at_the_same_entry_are_compared() {
        let silent = || DigestView::new("h:1".to_owned(), Err(DigestError::TimedOut(Millis(1))));
        let at = |applied, digest: &str| DigestView {
            error: None,
            applied: Some(applied),
            digest: Some(digest.to_owned()),
            ..silent()
        };
        let table = [
            (vec![at(5, "a"), at(5, "a")], Equal),
            (vec![at(5, "a"), at(5, "a"), at(6, "b")], PartlyCompared),
            (vec![at(5, "a"), at(6, "b"), at(5, "c")], Different),
            (vec![at(5, "a"), at(6, "b"), at(7, "c")], NothingCompared),
            (vec![at(5, "a"), silent()], NothingCompared),
        ];
        for (digests, result) in table {
            assert_eq!(DigestView::compare(&digests), result, "{digests:?}");
        }
    }
}
