//! Gathers the evidence for the verdict of `Admin.Status`. The core judges it.

use crate::api::{read::Reads, refusal};
use crate::consensus::{Consensus, PeerStatus};
use crate::control::{Control, ControlError};
use futures::future::join_all;
use std::{cmp::Reverse, time::Duration};
use tenure_core::{
    Assignment, Finding, Kind, LogIndex, LogState, Problem, ServerId, ServiceName, Severity, State,
    Subject, access::Concern,
};
use tenure_proto::v1;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, sleep_until, timeout},
};
use tonic::Status;

/// A server whose state is older than this has lost its quorum. Several elections fit in.
const QUORUM_AGE: Duration = Duration::from_secs(1);
/// How long another server may take to report its log.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// A healthy server often lags for a moment. So only a lag that lasts this long is a finding.
const LAG_PATIENCE: Duration = Duration::from_millis(700);
/// Each round opens connections to the other servers. Without this pause, one caller could use up their ports.
const ROUND_EVERY: Duration = Duration::from_millis(50);

/// Answers `Admin.Status`. All callers that wait share one round, so many callers cost no more than one.
pub(super) struct Verdicts {
    consensus: Consensus,
    control: Control,
    reads: Reads,
    /// When the latest round began, and its answer.
    latest: Mutex<Option<(Instant, Result<v1::StatusResponse, Status>)>>,
}

impl Verdicts {
    pub(super) fn new(consensus: Consensus, control: Control, reads: Reads) -> Self {
        let latest = Mutex::default();
        Self {
            consensus,
            control,
            reads,
            latest,
        }
    }

    pub(super) async fn answer(
        &self,
        consistency: Option<v1::Consistency>,
    ) -> Result<v1::StatusResponse, Status> {
        let arrived = Instant::now();
        let may_be_old = consistency.is_some_and(|it| it.local_max_age_ms.is_some());
        let has_quorum = !may_be_old || self.reads.age() <= QUORUM_AGE;
        if has_quorum {
            refusal::unless_leading(&self.consensus)?;
        }
        self.reads
            .read(consistency.filter(|_| !has_quorum), |_| ())
            .await?;
        let mut latest = self.latest.lock().await;
        if let Some((began, answer)) = &*latest {
            let fits = |it: &v1::StatusResponse| (it.leader != 0) == has_quorum;
            if *began >= arrived && answer.as_ref().map_or(has_quorum, fits) {
                return answer.clone();
            }
            sleep_until(*began + ROUND_EVERY).await;
        }
        let began = Instant::now();
        let answer = self.round(has_quorum).await;
        *latest = Some((began, answer.clone()));
        answer
    }

    async fn round(&self, has_quorum: bool) -> Result<v1::StatusResponse, Status> {
        let (logs, mut findings) = self.of_servers(has_quorum).await;
        if has_quorum {
            let found = self.of_leader().await;
            findings.extend(found.map_err(|why| refusal::control(&self.consensus, why))?);
        } else {
            findings.insert(
                0,
                Problem::NoQuorum.of(Subject::Servers, Severity::Critical),
            );
        }
        let age = if has_quorum {
            Duration::ZERO
        } else {
            self.reads.age()
        };
        let (header, status) = self.reads.now(age, |state| self.of_state(state, findings));
        Ok(v1::StatusResponse {
            header: Some(header),
            leader: if has_quorum { self.consensus.id().0 } else { 0 },
            logs,
            ..status
        })
    }

    /// Asks every server for its log. Only a leader's log is a measure for the others.
    async fn of_servers(&self, leads: bool) -> (Vec<v1::RaftStatusResponse>, Vec<Finding>) {
        let (group, patience) = (self.consensus.group(), Instant::now() + LAG_PATIENCE);
        let (mut asked, mut silent) = (Vec::from_iter(&group.servers), Vec::new());
        loop {
            let mut logs = Vec::new();
            for (server, log) in join_all(asked.drain(..).map(|it| self.ask(it))).await {
                match log {
                    Some(log) => {
                        logs.push(log);
                        asked.push(server);
                    }
                    None => silent.push(
                        Problem::NoAnswer(server.peer.api.clone())
                            .of(Subject::Server(server.peer.id), Severity::Warning),
                    ),
                }
            }
            let own = log_state(&own_log(&self.consensus));
            let others = logs
                .iter()
                .map(log_state)
                .filter(|it| leads && it.server != own.server);
            let lags: Vec<Finding> = others
                .filter_map(|it| it.finding(LogIndex(group.committed), &own))
                .collect();
            if lags.is_empty() || Instant::now() >= patience {
                return (logs, [silent, lags].concat());
            }
            sleep(ROUND_EVERY).await;
        }
    }

    async fn ask<'a>(
        &self,
        server: &'a PeerStatus,
    ) -> (&'a PeerStatus, Option<v1::RaftStatusResponse>) {
        if server.peer.id == self.consensus.id() {
            return (server, Some(own_log(&self.consensus)));
        }
        let asked = self
            .consensus
            .links()
            .check_api(server.peer.id.0, &server.peer.api);
        (
            server,
            timeout(ANSWER_WITHIN, asked)
                .await
                .ok()
                .and_then(Result::ok),
        )
    }

    async fn of_leader(&self) -> Result<Vec<Finding>, ControlError> {
        let services = self.consensus.reader().read(|it| it.services().clone());
        let primaries = services.values().filter(|it| it.kind() == Kind::Primary);
        let names: Vec<ServiceName> = primaries.map(|it| it.name.clone()).collect();
        let found = self
            .control
            .query_each(&names, tenure_core::controller::Controller::finding);
        let mut findings: Vec<Finding> = found.await?.into_iter().flatten().collect();
        // This question comes last, because it fails if the server has stopped leading meanwhile.
        let (_, heard) = self.control.hearing().await?;
        let unheard =
            |state: &State| findings.extend(heard.iter().flat_map(|it| it.findings(state)));
        self.consensus.reader().read(unheard);
        Ok(findings)
    }

    fn of_state(&self, state: &State, mut findings: Vec<Finding>) -> v1::StatusResponse {
        findings.extend(state.findings());
        match self.consensus.access() {
            Some(access) => findings.extend(access.findings(state)),
            None if self.consensus.links().peers.is_exposed => {
                findings.push(Concern::Open.about(Subject::Cluster));
            }
            None => {}
        }
        findings.sort_by_key(|it| Reverse(it.severity));
        let (group, names) = (self.consensus.group(), state.services().keys());
        let assignments = names.filter_map(|name| state.assignment(name));
        v1::StatusResponse {
            cluster: self.consensus.cluster().to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            term: group.term,
            servers: group.servers.into_iter().map(server_state).collect(),
            findings: findings.iter().map(Into::into).collect(),
            primaries: assignments.map(|it| primary(state, it)).collect(),
            nodes: state.nodes().values().filter(|it| it.is_present()).count() as u64,
            services: state.services().len() as u64,
            instances: state.instance_count() as u64,
            ..v1::StatusResponse::default()
        }
    }
}

fn primary(state: &State, now: &Assignment) -> v1::PrimaryStatus {
    let node = now.primary.map(|it| it.node);
    let instance = node.and_then(|node| state.instance(&now.service, node));
    let replicas = now.in_sync.iter().filter(|it| Some(**it) != node).count();
    v1::PrimaryStatus {
        service: now.service.to_string(),
        node: node
            .map(|it| state.named(it).to_string())
            .unwrap_or_default(),
        endpoint: instance
            .map(|it| it.endpoint.to_string())
            .unwrap_or_default(),
        epoch: now.epoch.0,
        serves: state.has_serving_primary(&now.service),
        replicas_in_sync: u32::try_from(replicas).unwrap_or(u32::MAX),
    }
}

fn log_state(log: &v1::RaftStatusResponse) -> LogState {
    LogState {
        server: ServerId(log.server),
        term: log.term,
        last: LogIndex(log.last_log),
        applied: LogIndex(log.applied),
    }
}

fn server_state(status: PeerStatus) -> v1::ServerState {
    v1::ServerState {
        id: status.peer.id.0,
        raft: status.peer.raft,
        api: status.peer.api,
        voter: status.voter,
        leader: status.leader,
        lag: status.lag,
    }
}

/// What this server says of itself.
pub(super) fn own_log(consensus: &Consensus) -> v1::RaftStatusResponse {
    let group = consensus.group();
    let written = consensus.reader().checkpointed_at();
    // A simulation would not be reproducible: the kernel dates the file by the real clock, not the simulated one.
    let written = written.filter(|_| !tenure_proto::net::is_simulated());
    let written = written.and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
    let sync = consensus.meters().sync_p99();
    v1::RaftStatusResponse {
        cluster: consensus.cluster().to_owned(),
        server: consensus.id().0,
        role: group.role.to_string(),
        term: group.term,
        leader: group.leader.map_or(0, |id| id.0),
        last_log: group.last_log,
        committed: group.committed,
        applied: group.applied,
        checkpoint: group.snapshot,
        purged: group.purged,
        servers: group.servers.into_iter().map(server_state).collect(),
        pid: std::process::id(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        checkpoint_ms: written.and_then(|it| it.as_millis().try_into().ok()),
        sync_p99_us: sync.and_then(|it| it.as_micros().try_into().ok()),
    }
}
