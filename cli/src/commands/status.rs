//! `status`: the leader, the servers and every problem. Monitoring reads its exit code.

mod alert;
mod moving;
pub(super) mod served;
mod weak;

use super::{Context, stray};
use crate::{
    cluster::{Cluster, ServerReport, StatusAnswer},
    exit::{Exit, Failure},
    output::{Out, escape},
};
use alert::Alert;
use clap::Args;
use serde::Serialize;
use tenure_client::{ClusterStatus, RaftStatus, ServerState};
use tenure_core::{Endpoint, ServerId, Severity, Subject, wording::worded};

/// `status` has no options of its own.
#[derive(Debug, Args)]
#[command(after_help = "\
Exit code 0 when all is well, 1 for a warning, 2 when an operator must act, 3 when no server answers. For a
service without a working primary, the output says what the leader does, or why it does nothing. Pauses and
unacknowledged failovers are warnings.

Example:
  tenure status")]
pub struct StatusArgs {}

/// What `status --json` prints.
#[derive(Serialize)]
pub(super) struct StatusShape {
    /// ok, warning or critical.
    status: &'static str,
    cluster: String,
    version: String,
    revision: u64,
    /// The id of the leader; null when there is none.
    leader: Option<u64>,
    term: u64,
    servers: Vec<ServerShape>,
    findings: Vec<FindingShape>,
    nodes: u64,
    services: u64,
    instances: u64,
}

/// One server: what the leader knows about it, and what the server itself reports. The latter is null when
/// the server does not answer.
#[derive(Serialize)]
struct ServerShape {
    id: u64,
    api: String,
    raft: String,
    voter: bool,
    leader: bool,
    /// Number of log entries that the server still lacks, according to the leader.
    lag: Option<u64>,
    reachable: bool,
    role: Option<String>,
    term: Option<u64>,
    applied: Option<u64>,
    pid: Option<u32>,
}

impl ServerShape {
    fn new(state: ServerState, said: Option<&RaftStatus>) -> Self {
        Self {
            id: state.id.0,
            api: state.api,
            raft: state.raft,
            voter: state.voter,
            leader: state.leader,
            lag: state.lag,
            reachable: said.is_some(),
            role: said.map(|said| said.role.to_string()),
            term: said.map(|said| said.term),
            applied: said.map(|said| said.applied.0),
            pid: said.map(|said| said.pid),
        }
    }
}

/// A problem.
#[derive(Serialize)]
struct FindingShape {
    severity: Severity,
    #[serde(serialize_with = "worded")]
    subject: Subject,
    #[serde(serialize_with = "worded")]
    what: Alert,
}

pub(super) async fn run(_: StatusArgs, context: &Context) -> Result<Exit, Failure> {
    let shape = read(&context.cluster().await?).await?;
    context.out.show(&shape, || text(context.out, &shape))?;
    Ok(exit(&shape.findings))
}

/// Asks the leader and every server, and judges the answers.
pub(super) async fn read(cluster: &Cluster) -> Result<StatusShape, Failure> {
    let StatusAnswer {
        status: known,
        is_current,
    } = cluster.status().await?;
    let servers: Vec<Endpoint> = known
        .servers
        .iter()
        .filter_map(|server| Endpoint::new(&server.api).ok())
        .collect();
    let look = async {
        let looks = cluster.look(&servers).await;
        let strays = stray::find(cluster, &looks).await;
        (looks, strays)
    };
    let ((looks, strays), mut more) = tokio::join!(look, moving::findings(cluster, is_current));
    more.extend(strays.into_iter().map(|stray| FindingShape {
        severity: stray.severity,
        subject: Subject::Server(stray.server),
        what: Alert::Stray(stray.what),
    }));
    Ok(shape(known, &looks, more, is_current))
}

fn shape(
    known: ClusterStatus,
    looks: &[ServerReport],
    more: Vec<FindingShape>,
    has_quorum: bool,
) -> StatusShape {
    let said = |api: &str| {
        let look = looks.iter().find(|look| look.api.as_str() == api)?;
        look.said.as_ref().ok()
    };
    let servers: Vec<ServerShape> = known
        .servers
        .into_iter()
        .map(|state| {
            let said = said(&state.api);
            ServerShape::new(state, said)
        })
        .collect();
    let mut findings = of_servers(&servers, has_quorum);
    findings.extend(known.findings.into_iter().map(|finding| FindingShape {
        severity: finding.severity,
        subject: finding.subject,
        what: Alert::State(finding.what),
    }));
    findings.extend(more);
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    StatusShape {
        status: word(exit(&findings)),
        cluster: known.cluster,
        version: known.version,
        revision: known.header.revision.0,
        leader: known.leader.filter(|_| has_quorum).map(|id| id.0),
        term: known.term,
        servers,
        findings,
        nodes: known.nodes,
        services: known.services,
        instances: known.instances,
    }
}

/// The problems of the servers themselves.
fn of_servers(servers: &[ServerShape], has_quorum: bool) -> Vec<FindingShape> {
    let mut findings = Vec::new();
    if !has_quorum {
        findings.push(FindingShape {
            severity: Severity::Critical,
            subject: Subject::Servers,
            what: Alert::NoQuorum,
        });
    }
    for server in servers.iter().filter(|server| !server.reachable) {
        findings.push(FindingShape {
            severity: Severity::Warning,
            subject: Subject::Server(ServerId(server.id)),
            what: Alert::NoAnswer(server.api.clone()),
        });
    }
    findings
}

fn exit(findings: &[FindingShape]) -> Exit {
    match findings.iter().map(|finding| finding.severity).max() {
        None | Some(Severity::Ok) => Exit::Ok,
        Some(Severity::Warning) => Exit::Warning,
        Some(Severity::Critical) => Exit::Critical,
    }
}

fn word(exit: Exit) -> &'static str {
    match exit {
        Exit::Ok => "ok",
        Exit::Warning => "warning",
        Exit::Critical => "critical",
        Exit::Unknown => "unknown",
    }
}

fn text(out: Out, shape: &StatusShape) -> String {
    let leader = match shape.leader {
        Some(id) => format!("server {id} leads in term {}", shape.term),
        None => "no leader".to_owned(),
    };
    let StatusShape {
        nodes,
        services,
        instances,
        ..
    } = shape;
    let mut text = escape(&format!(
        "{}: cluster {}, {leader}, revision {}; {nodes} nodes, {services} services, {instances} instances",
        shape.status.to_uppercase(),
        shape.cluster,
        shape.revision,
    ));
    let mut grid = out.grid(&["server", "api", "role", "term", "applied", "behind", "pid"]);
    for server in &shape.servers {
        let none = || "-".to_owned();
        let number = |number: Option<u64>| number.map_or_else(none, |n| n.to_string());
        let vote = if server.voter { "" } else { " (no vote)" };
        grid.row([
            format!("{}{}", server.id, if server.leader { " *" } else { "" }),
            server.api.clone(),
            server
                .role
                .as_ref()
                .map_or_else(|| "no answer".to_owned(), |role| format!("{role}{vote}")),
            number(server.term),
            number(server.applied),
            number(server.lag),
            server.pid.map_or_else(none, |pid| pid.to_string()),
        ]);
    }
    text.push_str(&format!("\n\n{grid}"));
    if !shape.findings.is_empty() {
        let mut grid = out.grid(&["severity", "subject", "what"]);
        for finding in &shape.findings {
            grid.row([
                finding.severity.to_string(),
                finding.subject.to_string(),
                finding.what.to_string(),
            ]);
        }
        text.push_str(&format!("\n\n{grid}"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(id: u64, leader: bool, reachable: bool) -> ServerShape {
        ServerShape {
            id,
            api: format!("127.0.0.1:74{id}0"),
            raft: format!("127.0.0.1:74{id}1"),
            voter: id != 3,
            leader,
            lag: Some(id - 1),
            reachable,
            role: reachable.then(|| if leader { "leader" } else { "follower" }.to_owned()),
            term: reachable.then_some(4),
            applied: reachable.then_some(90),
            pid: reachable.then_some(100),
        }
    }

    fn golden(servers: Vec<ServerShape>, has_quorum: bool) -> (Exit, String) {
        let findings = of_servers(&servers, has_quorum);
        let shape = StatusShape {
            status: word(exit(&findings)),
            cluster: "dev".to_owned(),
            version: "0".to_owned(),
            revision: 88,
            leader: has_quorum.then_some(1),
            term: 4,
            servers,
            findings,
            nodes: 11,
            services: 9,
            instances: 24,
        };
        let out = Out {
            json: false,
            width: None,
        };
        (exit(&shape.findings), text(out, &shape))
    }

    #[test]
    fn a_healthy_cluster_takes_one_line() {
        let (exit, text) = golden(vec![server(1, true, true), server(2, false, true)], true);
        let wanted = "\
OK: cluster dev, server 1 leads in term 4, revision 88; 11 nodes, 9 services, 24 instances

SERVER  API             ROLE      TERM  APPLIED  BEHIND  PID
1 *     127.0.0.1:7410  leader    4     90       0       100
2       127.0.0.1:7420  follower  4     90       1       100";
        assert_eq!(text, wanted);
        assert_eq!(exit, Exit::Ok);
    }

    #[test]
    fn json_has_code_and_values_beside_the_sentence() {
        let finding = FindingShape {
            severity: Severity::Warning,
            subject: Subject::Services,
            what: Alert::State(tenure_core::Problem::InstancesFailing(2)),
        };
        let wanted = serde_json::json!({
            "severity": "warning",
            "subject": {"code": "services", "sentence": "services"},
            "what": {"code": "instances_failing", "values": 2, "sentence": "2 instance(s) failing"},
        });
        assert_eq!(serde_json::to_value(finding).unwrap(), wanted);
    }

    #[test]
    fn the_findings_decide_the_exit_code() {
        let (warned, text) = golden(vec![server(1, true, true), server(3, false, false)], true);
        let wanted = "\
WARNING: cluster dev, server 1 leads in term 4, revision 88; 11 nodes, 9 services, 24 instances

SERVER  API             ROLE       TERM  APPLIED  BEHIND  PID
1 *     127.0.0.1:7410  leader     4     90       0       100
3       127.0.0.1:7430  no answer  -     -        2       -

SEVERITY  SUBJECT   WHAT
WARNING   server 3  does not answer at 127.0.0.1:7430";
        assert_eq!(text, wanted);
        assert_eq!(warned, Exit::Warning);
        let (without_quorum, _) = golden(vec![server(3, false, true)], false);
        assert_eq!(without_quorum, Exit::Critical);
    }
}
