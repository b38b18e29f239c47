//! Checks the way from this machine to the ports of all servers and agents, and compares the
//! clocks.

use super::{Checked, Context};
use crate::home::Reach;
use futures::{StreamExt, future::join_all, stream};
use std::{
    collections::BTreeMap,
    io::ErrorKind,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tenure_client::{Client, Error, RaftStatus, Target};
use tenure_core::health::Severity::{self, Critical, Unknown, Warning};
use tenure_core::state::{RecordKind, State};
use tenure_core::values::Endpoint;
use tokio::{
    net::TcpStream,
    time::{Instant, timeout},
};

const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// A follower calls an election after 100 ms, and a failover takes several round trips.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(10);
/// No lease depends on a wall clock. But the times in the history do, and so does the end of each
/// join token and key.
const SKEW_MAX: Duration = Duration::from_secs(2);
/// How often a port is tried before the network counts as slow. On a busy machine, a few tries only
/// measure the wait for the processor.
const TRIES_MAX: usize = 12;
const AT_ONCE: usize = 64;

/// Runs the checks. Returns the nodes and instances that a server knows; none if no server answers.
pub(super) async fn all(
    context: &Context,
    server: Option<&tenure_server::ServerConfig>,
    agent: Option<&tenure_agent::AgentConfig>,
    found: &mut Vec<Checked>,
) -> State {
    let reach = Reach::known(&context.global);
    let listed = Vec::from_iter(server.iter().flat_map(|config| config.servers()));
    let of_agent = agent.iter().flat_map(|config| config.servers());
    let is_named = reach.credentials.is_some() || !context.global.server.is_empty();
    let apis = listed
        .iter()
        .map(|server| server.api.clone())
        .chain(of_agent.map(ToString::to_string))
        .chain(reach.servers.iter().filter(|_| is_named).cloned());
    // The name of each port, by its address.
    let mut ports = BTreeMap::from_iter(apis.map(|api| (api, "server".to_owned())));
    let options = context
        .options(&reach)
        .unwrap_or_default()
        .with_deadline(ANSWER_WITHIN);
    let mut state = State::default();
    let mut rafts = Vec::from_iter(listed.iter().map(|server| (server.raft.clone(), server.id)));
    let client = Client::new(ports.keys().cloned(), options);
    let unchecked = |why: &dyn std::fmt::Display| {
        Checked::new(Unknown, "other machines", format!("not checked ({why})"))
    };
    found.extend(client.as_ref().err().map(|why| unchecked(why)));
    if let Ok(client) = client {
        let first = join_all(ports.keys().map(|api| ask(&client, api))).await;
        // The files name the servers of the day on which they were written. One that does not
        // answer counts only if the cluster still has it.
        if first
            .iter()
            .flatten()
            .any(|answer| !answer.status.servers.is_empty())
        {
            let mut answers = first.iter();
            ports.retain(|_, _| answers.next().is_some_and(Result::is_ok));
            rafts.clear();
        }
        for known in first
            .iter()
            .flatten()
            .flat_map(|answer| &answer.status.servers)
        {
            ports.insert(known.api.clone(), format!("server {}", known.id));
            rafts.push((known.raft.clone(), known.id));
        }
        let answers = join_all(ports.keys().map(|api| ask(&client, api))).await;
        for ((api, name), answer) in ports.iter().zip(answers) {
            found.extend(of_server(&format!("{name} at {api}"), api, answer).await);
        }
        let kinds = [
            RecordKind::Node,
            RecordKind::Instance,
            RecordKind::Assignment,
        ];
        match client.ops().stale().state(&kinds, &[]).await {
            Ok(known) => state = known,
            // While no server answers, the servers' own lines say so.
            Err(why) => found.extend(first.iter().any(Result::is_ok).then(|| unchecked(&why))),
        }
    }
    ports.clear();
    // Only servers use these ports, so a firewall may well close them to all others.
    ports.extend(
        rafts
            .into_iter()
            .filter(|_| server.is_some())
            .map(|(raft, id)| (raft, format!("Raft port of server {id}"))),
    );
    found.extend(other_ports(ports, &state, agent.is_some()).await);
    state
}

/// Tries `ports`, and from a node also the pledge port of each agent.
async fn other_ports(
    mut ports: BTreeMap<String, String>,
    state: &State,
    is_node: bool,
) -> Vec<Checked> {
    // Nothing else uses these ports before all servers fail.
    for node in state.nodes().values().filter(|_| is_node) {
        let address = state
            .of_agent(node.id)
            .and_then(|agent| agent.pledges.as_ref());
        ports.extend(
            address.map(|address| (address.to_string(), format!("pledge port of {}", node.name))),
        );
    }
    let checks =
        stream::iter(&ports).map(|(address, name)| port(format!("{name} at {address}"), address));
    checks.buffered(AT_ONCE).collect().await
}

struct ServerAnswer {
    status: RaftStatus,
    /// The least by which the server's clock differs from this machine's.
    skew: Duration,
}

/// Asks a server for its status, and compares the clocks.
async fn ask(client: &Client, api: &str) -> Result<ServerAnswer, Error> {
    let now = || {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
    };
    let at = Endpoint::new(api).map_err(|why| Error::Invalid(why.to_string()))?;
    let before = now();
    let status = client.admin().raft_status(Target::At(at)).await?;
    let clock = Duration::from_millis(status.clock.0);
    let skew = before
        .saturating_sub(clock)
        .max(clock.saturating_sub(now()));
    Ok(ServerAnswer { status, skew })
}

async fn of_server(subject: &str, api: &str, answer: Result<ServerAnswer, Error>) -> Vec<Checked> {
    let mut way = port(subject.to_owned(), api).await;
    let more = match answer {
        Ok(ServerAnswer { skew, .. }) if skew > SKEW_MAX => Some(Checked::new(
            Warning,
            subject,
            format!(
                "its clock differs from this machine's by {}. Run NTP on both machines",
                tenure_core::values::Millis::from(skew)
            ),
        )),
        Ok(ServerAnswer { status, .. }) => {
            way.what += &format!("; version {}, and the clocks agree", status.version);
            None
        }
        Err(why) => (way.severity == Severity::Ok).then(|| {
            Checked::new(
                Unknown,
                subject,
                format!("the port is open, but a request failed ({why})"),
            )
        }),
    };
    [way].into_iter().chain(more).collect()
}

/// Connects several times, and judges the fastest. A refusal shows that the machine is there, and
/// no firewall drops packets.
async fn port(subject: String, address: &str) -> Checked {
    let mut fastest = Duration::MAX;
    let mut address = address.to_owned();
    for tried in 0..TRIES_MAX {
        if tried >= 3 && fastest <= ROUND_TRIP_MAX {
            break;
        }
        let began = Instant::now();
        let (severity, what) = match timeout(ANSWER_WITHIN, TcpStream::connect(&address)).await {
            Ok(Ok(stream)) => {
                fastest = fastest.min(began.elapsed());
                // With a host name, each try would measure the name server too.
                address = stream.peer_addr().map_or(address, |peer| peer.to_string());
                continue;
            }
            Ok(Err(why)) if why.kind() == ErrorKind::ConnectionRefused => (
                Warning,
                "nothing listens there yet, or a firewall rejects the connection. Start Tenure on that \
                 machine, and check again"
                    .to_owned(),
            ),
            Ok(Err(why)) => (
                Critical,
                format!("cannot connect ({why}). Check the address, the route and the firewall"),
            ),
            Err(_) => (
                Critical,
                "does not answer. Start that machine, or open the port in the firewall".to_owned(),
            ),
        };
        return Checked::new(severity, subject, what);
    }
    let took = format!("a round trip takes {:.2} ms", fastest.as_secs_f64() * 1e3);
    match fastest > ROUND_TRIP_MAX {
        true => Checked::new(
            Warning,
            subject,
            format!(
                "{took}, which is too slow for the default timeouts. Keep all machines in one data centre, \
                 or raise the timeouts as docs/operations/timing.md describes"
            ),
        ),
        false => Checked::new(Severity::Ok, subject, took),
    }
}
