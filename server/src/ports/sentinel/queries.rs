//! The commands that ask about services and servers.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::values::{Digest, ServerId, ServiceName};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::records::{self, Counts};
use super::resp::{Reply, Word, text};
use super::verb::Question;
use super::{Port, VERSION, failover, glob};
use crate::api::listings::{Listing, Listings, host_and_port};

/// The longest delay of an answer. Some clients wait only 100 ms for a Sentinel.
const ANSWER_WITHIN: Duration = Duration::from_millis(60);
/// The same limit for `SENTINEL MASTER` during a failover. node-redis uses that command, and sleeps
/// for 1 s if it gets a dead primary.
const RECORD_WITHIN: Duration = Duration::from_millis(400);
/// How long `CKQUORUM` waits for a quorum to confirm.
const QUORUM_WITHIN: Duration = Duration::from_millis(500);

/// Waits briefly for a current answer about a service. After the wait, the server answers from its
/// local state.
async fn settle(port: &Port, service: Option<&ServiceName>, within: Duration) {
    let began = Instant::now();
    let until = began + ANSWER_WITHIN;
    if !port.listings.confirm(until).await {
        // Some clients ask all servers and take the first answer. A server without a quorum must
        // lose that race.
        return sleep_until(until).await;
    }
    // A client that gets the old primary fails and sleeps. The new primary is often only
    // milliseconds away.
    let settled = |listings: &Listings| {
        let listing = service.and_then(|service| listings.services.get(service));
        listing.is_none_or(|listing| !listing.is_changing())
    };
    let mut listings = port.listings.listings();
    drop(timeout_at(began + within, listings.wait_for(settled)).await);
}

async fn find(port: &Port, name: &str, within: Duration) -> Option<(ServiceName, Arc<Listing>)> {
    let service = port.service(name)?;
    settle(port, Some(&service), within).await;
    let listing = port
        .listings
        .listings()
        .borrow()
        .services
        .get(&service)?
        .clone();
    listing.primary.is_some().then_some((service, listing))
}

fn listed(port: &Port) -> Vec<(String, Arc<Listing>)> {
    port.listed(&port.listings.listings().borrow())
}

pub(super) fn counts(port: &Port) -> Counts {
    let servers = port.listings.consensus.group().servers;
    Counts {
        others: servers.len().saturating_sub(1),
        quorum: servers.iter().filter(|server| server.voter).count() / 2 + 1,
    }
}

/// A server's id in Sentinel's form: 40 hex digits.
fn id(port: &Port, server: ServerId) -> String {
    let mut cluster = Digest::new();
    cluster.update(port.listings.consensus.cluster().as_bytes());
    format!("{:016x}{:024x}", cluster.value(), server.0)
}

pub(super) fn own_id(port: &Port) -> String {
    id(port, port.listings.consensus.id())
}

/// The id and the endpoint of each other server.
pub(super) fn other_servers(port: &Port) -> Vec<(String, String)> {
    let (consensus, config) = (&port.listings.consensus, &port.config);
    let peers = consensus
        .group()
        .servers
        .into_iter()
        .map(|server| server.peer);
    let others = peers.filter(|peer| peer.id != consensus.id()).map(|peer| {
        let (host, _) = peer.api.rsplit_once(':').unwrap_or_default();
        let usual = format!("{host}:{}", config.listen.port());
        let named = config.addresses.get(&peer.id.0.to_string());
        (id(port, peer.id), named.map_or(usual, ToString::to_string))
    });
    others.collect()
}

pub(super) async fn address(port: &Port, name: &str) -> Reply {
    find(port, name, ANSWER_WITHIN)
        .await
        .map_or(Reply::NoArray, |(_, listing)| {
            let (host, port) = host_and_port(records::endpoint(&listing));
            Reply::Array(vec![text(host), text(port)])
        })
}

pub(super) async fn primaries(port: &Port) -> Reply {
    // The failover of one service must not delay the clients of another.
    let only = match listed(port).as_slice() {
        [(name, _)] => port.service(name),
        _ => None,
    };
    settle(port, only.as_ref(), ANSWER_WITHIN).await;
    let (listed, counts) = (listed(port), counts(port));
    Reply::Array(
        listed
            .iter()
            .map(|(name, listing)| records::primary(name, listing, counts))
            .collect(),
    )
}

pub(super) async fn about(
    port: &Port,
    question: Question,
    name: &str,
    from: std::net::IpAddr,
) -> Result<Reply, String> {
    let within = if question == Question::Primary {
        RECORD_WITHIN
    } else {
        ANSWER_WITHIN
    };
    let (service, listing) = find(port, name, within)
        .await
        .ok_or("ERR No such master with that name")?;
    match question {
        Question::Primary => Ok(records::primary(name, &listing, counts(port))),
        Question::Replicas => Ok(records::replicas(&listing)),
        Question::Servers => {
            let down = port.down.borrow().clone();
            let record = |(own, at): (String, String)| {
                let since = down.iter().find(|(server, _)| id(port, **server) == own);
                records::server(&listing, &own, &at, since.map(|(_, since)| since.elapsed()))
            };
            Ok(Reply::Array(
                other_servers(port).into_iter().map(record).collect(),
            ))
        }
        Question::Quorum => quorum(port).await,
        Question::Failover => failover::switch_over(port, &service, from)
            .await
            .map(|()| Reply::ok()),
    }
}

async fn quorum(port: &Port) -> Result<Reply, String> {
    if !port.listings.confirm(Instant::now() + QUORUM_WITHIN).await {
        return Err(
            "NOQUORUM this server cannot reach a leader that has a quorum; see `tenure status`"
                .into(),
        );
    }
    let Counts { others, quorum } = counts(port);
    let usable = quorum.max((others + 1).saturating_sub(port.down.borrow().len()));
    Ok(Reply::Status(format!(
        "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
    )))
}

pub(super) fn role(port: &Port) -> Reply {
    let names = listed(port).into_iter().map(|(name, _)| text(name));
    Reply::Array(vec![text("sentinel"), Reply::Array(names.collect())])
}

/// `SENTINEL RESET` counts the matching services. Tenure remembers nothing that a reset would
/// clear.
pub(super) fn reset(port: &Port, pattern: &[u8]) -> Reply {
    let names = listed(port).into_iter().map(|(name, _)| name);
    Reply::Number(
        names
            .filter(|name| glob::matches(pattern, name.as_bytes()))
            .count(),
    )
}

pub(super) fn info(port: &Port, asked: &[Word]) -> Reply {
    let is_asked = |name: &str| {
        asked
            .iter()
            .any(|word| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    let all = asked.is_empty() || ["all", "default", "everything"].into_iter().any(is_asked);
    let mut sections = Vec::new();
    if all || is_asked("server") {
        sections.push(format!(
            "# Server\nredis_version:{VERSION}\nredis_mode:sentinel\ntenure_version:{}\nrun_id:{}\ntcp_port:{}\n\
             process_id:{}\nuptime_in_seconds:{}\n",
            env!("CARGO_PKG_VERSION"),
            own_id(port),
            port.config.listen.port(),
            std::process::id(),
            port.opened.elapsed().as_secs()
        ));
    }
    if all || is_asked("clients") {
        let count = Arc::strong_count(&port.clients) - 1;
        sections.push(format!("# Clients\nconnected_clients:{count}\n"));
    }
    if all || is_asked("sentinel") {
        sections.push(sentinel_section(port));
    }
    text(sections.join("\n").replace('\n', "\r\n"))
}

fn sentinel_section(port: &Port) -> String {
    let (listed, servers) = (listed(port), counts(port).others + 1);
    let mut section = format!(
        "# Sentinel\nsentinel_masters:{}\nsentinel_tilt:0\nsentinel_tilt_since_seconds:-1\n\
         sentinel_running_scripts:0\nsentinel_scripts_queue_length:0\nsentinel_simulate_failure_flags:0\n",
        listed.len()
    );
    for (at, (name, listing)) in listed.iter().enumerate() {
        let status = if listing.is_down() { "odown" } else { "ok" };
        let (host, port) = host_and_port(records::endpoint(listing));
        let replicas = listing.others.len();
        section += &format!(
            "master{at}:name={name},status={status},address={host}:{port},slaves={replicas},sentinels={servers}\n"
        );
    }
    section
}

/// `SENTINEL CONFIG GET`. Tenure has none of these settings, and names Sentinel's defaults.
pub(super) fn config(arguments: &[Word]) -> Result<Reply, String> {
    let get = arguments
        .split_first()
        .filter(|(verb, _)| verb.eq_ignore_ascii_case(b"get"));
    let (_, patterns) =
        get.ok_or("ERR only GET is supported; edit the configuration of Tenure's server")?;
    let settings = [
        ("resolve-hostnames", "no"),
        ("announce-hostnames", "no"),
        ("announce-ip", ""),
        ("announce-port", "0"),
        ("sentinel-user", ""),
        ("sentinel-pass", ""),
    ];
    let is_asked = |name: &str| {
        patterns
            .iter()
            .any(|pattern| glob::matches(pattern, name.as_bytes()))
    };
    let asked = settings.into_iter().filter(|(name, _)| is_asked(name));
    Ok(Reply::Map(
        asked.map(|(name, value)| (name, text(value))).collect(),
    ))
}
