//! Gathers the evidence for the health of `Admin.Status`. The core judges it.
//!
//! All callers that are waiting share one round of questions to the other servers.

use crate::api::{parse, read::Reads, refusal};
use crate::consensus::{Consensus, PeerStatus};
use crate::control::{Control, ControlError};
use crate::{caller::Author, clock};
use futures::future::join_all;
use std::{cmp::Reverse, collections::BTreeMap, time::Duration};
use tenure_core::access::AccessProblem;
use tenure_core::failover::controller::Controller;
use tenure_core::failover::decision::Blocker;
use tenure_core::health::story::{self, Story};
use tenure_core::health::summary::{Quorum, ServiceSummary, ServingState};
use tenure_core::health::{DiskUsage, Finding, LogState, Problem, Severity, stopping};
use tenure_core::records::Subject;
use tenure_core::state::{Ask, State};
use tenure_core::values::{LogIndex, Millis, Note, ServerId, ServiceName};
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
const LAG_TIMEOUT: Duration = Duration::from_millis(700);
/// How long the other servers may take to notice that a server has started.
const RECONNECTED_WITHIN: Millis = Millis(3_000);
/// Each round opens connections to the other servers. Without this pause, one caller could use up
/// their ports.
const ROUND_EVERY: Duration = Duration::from_millis(50);

/// Answers `Admin.Status`. All callers that wait share one round, so many callers cost no more than
/// one.
pub(in crate::api) struct HealthRounds {
    consensus: Consensus,
    control: Control,
    reads: Reads,
    latest: Mutex<Latest>,
}

/// The leader's summary of each service, not yet judged.
type Summaries = BTreeMap<ServiceName, ServiceSummary>;

/// The latest round.
#[derive(Default)]
struct Latest {
    began: Option<Instant>,
    /// None if its caller went away, or if it failed.
    health: Option<HealthReport>,
}

#[derive(Clone)]
struct HealthReport {
    view: View,
    findings: Vec<Finding>,
    /// The answer without its findings.
    rest: v1::StatusResponse,
}

/// How much this server can know.
#[derive(Clone, Copy, PartialEq, Eq)]
enum View {
    Leader,
    Follower,
    NoQuorum,
}

impl HealthRounds {
    pub(in crate::api) fn new(consensus: Consensus, control: Control, reads: Reads) -> Self {
        let latest = Mutex::default();
        Self {
            consensus,
            control,
            reads,
            latest,
        }
    }

    /// A caller who may not read receipts and explanations gets the same findings, but some without
    /// their reason.
    pub(super) async fn answer(
        &self,
        author: &Author,
        request: v1::StatusRequest,
    ) -> Result<v1::StatusResponse, Status> {
        let service = parse::optional(&request.service, parse::service)?;
        let consistency = request.consistency.filter(|_| service.is_none());
        let arrived = Instant::now();
        let view = match consistency.and_then(|consistency| consistency.local_max_age_ms) {
            None => refusal::unless_leading(&self.consensus).map(|()| View::Leader)?,
            Some(_) if self.reads.age() > QUORUM_AGE => View::NoQuorum,
            Some(_) if self.consensus.leads() => View::Leader,
            Some(_) => View::Follower,
        };
        let may = |state: &State| {
            (author.by.iter()).all(|by| state.may(by, Ask::Inspect, clock::wall()).is_ok())
        };
        let (_, may_inspect) = self.reads.read(consistency, may).await?;
        let HealthReport { findings, rest, .. } = match service {
            Some(service) => self.of_service(service).await?,
            None => self.shared(view, arrived).await?,
        };
        let shown = |mut finding: Finding| {
            if !may_inspect && finding.what.needs_inspection() {
                finding.what = Problem::Withheld;
            }
            v1::Finding::from(&finding)
        };
        let findings = findings.into_iter().map(shown).collect();
        Ok(v1::StatusResponse { findings, ..rest })
    }

    /// The leader's findings, for the metrics.
    pub(in crate::api) async fn stories(&self) -> Result<Vec<Story>, Status> {
        let HealthReport { findings, rest, .. } = self.shared(View::Leader, Instant::now()).await?;
        let summaries = rest
            .summaries
            .into_iter()
            .filter_map(|summary| summary.try_into().ok());
        let machine =
            |server: &v1::ServerState| Some((ServerId(server.id), server.node.parse().ok()?));
        let machines = rest.servers.iter().filter_map(machine).collect();
        Ok(story::tell(
            &findings,
            &Vec::from_iter(summaries),
            &machines,
        ))
    }

    async fn of_service(&self, name: ServiceName) -> Result<HealthReport, Status> {
        let found = self
            .control
            .query_each(std::slice::from_ref(&name), Controller::summarized_health)
            .await;
        let found = found
            .map_err(|why| refusal::control(&self.consensus, why))?
            .pop()
            .flatten();
        let (health, summary) =
            found.ok_or_else(|| refusal::not_found(format!("there is no service {name}")))?;
        let mut findings = health.findings;
        findings.sort_by_key(|finding| Reverse(finding.severity));
        let (header, primaries) = self.reads.now(self.reads.age(), |state| {
            let own = findings
                .iter()
                .filter(|finding| finding.subject == Subject::from(&name));
            let state_now = ServingState::of_instances(own);
            Vec::from_iter(primary(
                state,
                &ServiceSummary {
                    state: state_now,
                    ..summary
                },
            ))
        });
        let rest = v1::StatusResponse {
            header: Some(header),
            primaries,
            ..v1::StatusResponse::default()
        };
        Ok(HealthReport {
            view: View::Leader,
            findings,
            rest,
        })
    }

    /// The health of a round that began after `arrived`.
    async fn shared(&self, view: View, arrived: Instant) -> Result<HealthReport, Status> {
        let mut latest = self.latest.lock().await;
        if let Some(began) = latest.began {
            if let Some(health) = latest
                .health
                .as_ref()
                .filter(|health| began >= arrived && health.view == view)
            {
                return Ok(health.clone());
            }
            sleep_until(began + ROUND_EVERY).await;
        }
        // The start counts before the round ends. Otherwise a caller who cancels each call would
        // escape the pause.
        (latest.began, latest.health) = (Some(Instant::now()), None);
        Ok(latest.health.insert(self.round(view).await?).clone())
    }

    async fn round(&self, view: View) -> Result<HealthReport, Status> {
        let (logs, mut findings) = self.of_servers(view == View::Leader).await;
        findings.extend(logs.iter().flat_map(disk_findings));
        findings.extend(logs.iter().flat_map(settings_findings));
        findings.extend(link_findings(&logs));
        let incomplete = Problem::Incomplete.of(Subject::Servers, Severity::Unknown);
        let mut summaries = Summaries::new();
        match view {
            View::Leader => match self.of_leader(&logs, &mut summaries).await {
                Ok(found) => findings.extend(found),
                Err(ControlError::Overloaded | ControlError::TimedOut(_)) => {
                    findings.push(incomplete)
                }
                Err(ControlError::NotLeading | ControlError::LostLead) => {
                    return Err(refusal::control(&self.consensus, ControlError::NotLeading));
                }
            },
            View::Follower => findings.push(incomplete),
            View::NoQuorum => findings.insert(
                0,
                Problem::NoQuorum.of(Subject::Servers, Severity::Critical),
            ),
        }
        let (header, mut rest) = self.reads.now(self.reads.age(), |state| {
            self.of_state(state, &mut findings, summaries)
        });
        (rest.header, rest.logs) = (Some(header), logs);
        match view {
            View::Leader => rest.proxies = self.proxy_versions().await,
            View::Follower => {}
            View::NoQuorum => rest.leader = 0,
        }
        Ok(HealthReport {
            view,
            findings,
            rest,
        })
    }

    /// Empty if the controller does not answer. The health must not fail for want of these.
    async fn proxy_versions(&self) -> Vec<v1::ProxyVersion> {
        let asked = self
            .control
            .query(|controller, now, wall, state| controller.proxy_versions(now, wall, state));
        let versions = asked.await.map_or_default(|(_, versions)| versions);
        let wire = versions
            .into_iter()
            .map(|(version, nodes)| v1::ProxyVersion {
                version: version.map(String::from),
                nodes: nodes.iter().map(|node| node.0).collect(),
            });
        wire.collect()
    }

    /// Asks every server for its log. Only a leader's log is a measure for the others.
    async fn of_servers(&self, leads: bool) -> (Vec<v1::RaftStatusResponse>, Vec<Finding>) {
        let (group, mut first_look) = (self.consensus.group(), None);
        let (mut asked, mut silent) = (Vec::from_iter(&group.servers), Vec::new());
        loop {
            let mut logs = Vec::new();
            for (server, log) in join_all(asked.drain(..).map(|server| self.ask(server))).await {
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
            let leaders = own_log(&self.consensus);
            let own = log_state(&leaders, &leaders);
            let all = logs
                .iter()
                .filter(|_| leads)
                .map(|log| log_state(log, &leaders));
            let lags: Vec<Finding> = all
                .filter_map(|log| log.finding(LogIndex(group.committed), &own))
                .collect();
            // A server that hangs delays the first look. That time must not count against the
            // others.
            if lags.is_empty()
                || first_look.get_or_insert_with(Instant::now).elapsed() >= LAG_TIMEOUT
            {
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

    async fn of_leader(
        &self,
        logs: &[v1::RaftStatusResponse],
        summaries: &mut Summaries,
    ) -> Result<Vec<Finding>, ControlError> {
        let names = self
            .consensus
            .reader()
            .read(|state| Vec::from_iter(state.services().keys().cloned()));
        let found = self
            .control
            .query_each(&names, Controller::summarized_health)
            .await?;
        let mut findings = Vec::new();
        for (health, summary) in found.into_iter().flatten() {
            summaries.insert(summary.service.clone(), summary);
            findings.extend(health.findings);
        }
        // A pause has its own finding. A pause of the cluster would otherwise be repeated for each
        // service.
        findings
            .retain(|finding| !matches!(finding.what, Problem::Unguarded(Blocker::Paused { .. })));
        drop_repeated_disks(&mut findings);
        let own = Subject::Server(self.consensus.id());
        for (hook, why) in self.consensus.meters().failing_hooks() {
            let why = Note::truncated(&why);
            findings.push(Problem::HookFails { hook, why }.of(own.clone(), Severity::Warning));
        }
        findings.extend(self.consensus.reader().read(|state| {
            let level = self.consensus.common_level(state)?;
            (level > state.settings().feature_level)
                .then(|| Problem::NotFinalized(level).of(Subject::Cluster, Severity::Warning))
        }));
        findings.extend(self.differing_timers(logs));
        let servers = self.consensus.group().servers.into_iter();
        // The agents cannot have a session yet with a server that has only just started.
        let settled = || {
            logs.iter()
                .filter(|log| Millis(log.uptime_ms) >= RECONNECTED_WITHIN)
        };
        let answering =
            servers.filter(|server| settled().any(|log| log.server == server.peer.id.0));
        let answering = Vec::from_iter(answering.map(|server| server.peer.api));
        // This question comes last, because it fails if the server has stopped leading meanwhile.
        let of_nodes = self.control.query(move |controller, now, wall, state| {
            controller.node_findings(now, wall, state, &answering)
        });
        findings.extend(of_nodes.await?.1);
        Ok(findings)
    }

    /// The running servers whose `election_max` is not this leader's.
    fn differing_timers(&self, logs: &[v1::RaftStatusResponse]) -> Vec<Finding> {
        let peers = &self.consensus.links().peers;
        let leader = Millis::from(peers.raft_lease());
        let differing = logs.iter().filter_map(|log| {
            let own = Millis::from(peers.raft_lease_of(log.server)?);
            let subject = Subject::Server(ServerId(log.server));
            (own != leader)
                .then(|| Problem::TimersDiffer { own, leader }.of(subject, Severity::Warning))
        });
        differing.collect()
    }

    fn of_state(
        &self,
        state: &State,
        findings: &mut Vec<Finding>,
        summaries: Summaries,
    ) -> v1::StatusResponse {
        findings.extend(state.findings());
        // A schedule has its own finding, and its own idea of how old a backup may be.
        if !self.consensus.meters().has_backup_schedule() {
            findings.extend(state.backup_finding(clock::wall()));
        }
        match self.consensus.access() {
            Some(access) => findings.extend(access.findings(state)),
            None if self.consensus.links().peers.is_exposed => {
                findings.push(AccessProblem::Open.about(Subject::Cluster));
            }
            None => {}
        }
        let group = self.consensus.group();
        let members = Vec::from_iter(
            group
                .servers
                .iter()
                .map(|server| (server.peer.id, server.voter)),
        );
        findings.extend(state.server_findings(&members));
        findings.sort_by_key(|finding| Reverse(finding.severity));
        let voters = group.servers.iter().filter(|server| server.voter);
        let voters = Vec::from_iter(voters.map(|server| server.peer.id));
        let summaries = judged(
            state,
            summaries,
            findings,
            stopping::quorum(findings, &voters),
        );
        v1::StatusResponse {
            cluster: self.consensus.cluster().to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            leader: group.leader.map_or(0, |id| id.0),
            term: group.term,
            servers: group
                .servers
                .into_iter()
                .map(|server| placed(state, server))
                .collect(),
            primaries: summaries
                .iter()
                .filter_map(|summary| primary(state, summary))
                .collect(),
            summaries: summaries.into_iter().map(Into::into).collect(),
            nodes: state
                .nodes()
                .values()
                .filter(|node| node.is_present())
                .count() as u64,
            services: state.services().len() as u64,
            instances: state.instance_count() as u64,
            ..v1::StatusResponse::default()
        }
    }
}

/// The summaries of all services. Without the leader's evidence, they have only what the log says.
fn judged(
    state: &State,
    mut of_leader: Summaries,
    findings: &[Finding],
    quorum: Quorum,
) -> Vec<ServiceSummary> {
    let mut by_subject = BTreeMap::<&Subject, Vec<&Finding>>::new();
    for finding in findings {
        by_subject
            .entry(&finding.subject)
            .or_default()
            .push(finding);
        if matches!(finding.what, Problem::Incomplete | Problem::NoQuorum) {
            of_leader.clear();
        }
    }
    let mut summaries = Vec::new();
    for (name, service) in state.services() {
        let Some(mut summary) = of_leader.remove(name) else {
            summaries.push(ServiceSummary::recorded(state, service));
            continue;
        };
        let own = by_subject.get(&Subject::from(name));
        summary.judge(own.into_iter().flatten().copied(), quorum);
        summaries.push(summary);
    }
    summaries
}

fn disk_findings(log: &v1::RaftStatusResponse) -> Vec<Finding> {
    let (server, why) = (ServerId(log.server), log.directory_lost.clone());
    if !why.is_empty() {
        return vec![Problem::DirectoryLost(why).of(Subject::Server(server), Severity::Critical)];
    }
    let (free, total, sync) = (log.free_bytes, log.total_bytes, Millis(log.sync_ms));
    let late = log.late_backup_ms.map(|age| {
        let (age, why) = (Millis(age), log.backup_error.clone());
        Problem::BackupOld { age, why }.of(Subject::Server(server), Severity::Warning)
    });
    let disk = DiskUsage { free, total, sync };
    let failing = (!log.disk_error.is_empty() && !disk.is_full()).then(|| {
        Problem::DiskFails(Note::truncated(&log.disk_error))
            .of(Subject::Server(server), Severity::Warning)
    });
    disk.findings(server).chain(failing).chain(late).collect()
}

/// The servers that answer here, but do not reach each other. Without this server, they could not
/// elect a leader.
fn link_findings(logs: &[v1::RaftStatusResponse]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for to in logs
        .iter()
        .filter(|log| Millis(log.uptime_ms) >= RECONNECTED_WITHIN)
    {
        for from in logs.iter().filter(|log| log.unreached.contains(&to.server)) {
            let problem = Problem::NoLinkTo(ServerId(to.server));
            findings.push(problem.of(Subject::Server(ServerId(from.server)), Severity::Warning));
        }
    }
    findings
}

fn settings_findings(log: &v1::RaftStatusResponse) -> impl Iterator<Item = Finding> {
    log.settings_off.iter().map(|(table, why)| {
        let (table, why) = (table.clone(), Note::truncated(why));
        Problem::SettingOff { table, why }
            .of(Subject::Server(ServerId(log.server)), Severity::Warning)
    })
}

/// None if the service's kind has no primary.
fn primary(state: &State, summary: &ServiceSummary) -> Option<v1::PrimaryStatus> {
    let now = state.assignment(&summary.service)?;
    let node = now.primary.map(|primary| primary.node);
    let instance = node.and_then(|node| state.instance(&now.service, node));
    let policy = state
        .services()
        .get(&now.service)
        .map(|service| service.policy);
    let mode = match policy {
        Some(tenure_core::records::Policy::Primary(policy)) if !policy.stateless => {
            Some(policy.mode.into())
        }
        Some(_) | None => None,
    };
    Some(v1::PrimaryStatus {
        service: now.service.to_string(),
        node: node
            .map(|node| state.named(node).to_string())
            .unwrap_or_default(),
        endpoint: instance
            .map(|instance| instance.endpoint.to_string())
            .unwrap_or_default(),
        epoch: now.epoch.0,
        writes: match summary.state {
            ServingState::Ok | ServingState::Unreachable => "confirmed".to_owned(),
            ServingState::Moving
            | ServingState::NotStarted
            | ServingState::Failing
            | ServingState::Unknown => summary.state.to_string(),
        },
        replicas_in_sync: summary.redundancy.have.unwrap_or(0),
        mode,
        acks: now.acks,
    })
}

fn log_state(log: &v1::RaftStatusResponse, leaders: &v1::RaftStatusResponse) -> LogState {
    let known = leaders
        .servers
        .iter()
        .find(|server| server.id == log.server);
    let lag = known.and_then(|server| server.lag);
    LogState {
        durable: lag.map(|lag| LogIndex(leaders.last_log.saturating_sub(lag))),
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
        node: String::new(),
    }
}

/// As [`server_state`], with the node on the server's machine.
fn placed(state: &State, status: PeerStatus) -> v1::ServerState {
    let node = state.node_of_server(status.peer.id);
    v1::ServerState {
        node: node.map(|node| node.name.to_string()).unwrap_or_default(),
        ..server_state(status)
    }
}

/// What this server says of itself.
pub(super) fn own_log(consensus: &Consensus) -> v1::RaftStatusResponse {
    let group = consensus.group();
    let written = consensus.reader().checkpointed_at();
    // A simulation would not be reproducible: the kernel dates the file by the real clock, not the
    // simulated one.
    let written = written.filter(|_| !tenure_proto::net::is_simulated());
    let written = written.and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
    let sync = consensus.meters().sync_p99();
    // The real disk would leak into a simulation too.
    let disk = (!tenure_proto::net::is_simulated()).then(|| consensus.disk());
    let directory_lost = disk.clone().and_then(Result::err).unwrap_or_default();
    let disk = disk.and_then(Result::ok);
    let (late, backup_error) = consensus.meters().late_backup().unzip();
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
        checkpoint_ms: written.and_then(|duration| duration.as_millis().try_into().ok()),
        free_bytes: disk.map_or(0, |disk| disk.free),
        total_bytes: disk.map_or(0, |disk| disk.total),
        sync_ms: disk.map_or(0, |disk| disk.sync.0),
        directory_lost,
        settings_off: consensus.own_settings().off(),
        disk_error: consensus.disk_error().unwrap_or_default(),
        feature_level: tenure_core::records::Settings::FEATURE_LEVEL_SUPPORTED,
        unreached: consensus.links().unreached(),
        uptime_ms: Millis::from(consensus.links().started.elapsed()).0,
        clock_ms: clock::wall().0,
        late_backup_ms: late.map(|late| late.0),
        backup_error: backup_error.unwrap_or_default(),
        sync_p99_us: sync.and_then(|sync| sync.as_micros().try_into().ok()),
    }
}

/// Each service of a node reports its disk, which they may share. A finding does not name the disk,
/// so two of the same size count as one.
fn drop_repeated_disks(findings: &mut Vec<Finding>) {
    let mut seen = Vec::new();
    findings.retain(|finding| {
        let Problem::DiskLow { total, .. } = finding.what else {
            return true;
        };
        let disk = (finding.subject.clone(), total);
        let is_new = !seen.contains(&disk);
        seen.push(disk);
        is_new
    });
}
