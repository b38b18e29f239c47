//! Reads a request as Consul's API defines it.

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::{Method, StatusCode, Uri};

const WAIT_USUAL: Duration = Duration::from_secs(300);
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The limit of a path with its query.
const ADDRESS_BYTES_MAX: usize = 2 << 10;

/// Why a request gets no answer, as plain text.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refusal(pub(super) StatusCode, pub(super) String);

fn invalid(why: String) -> Refusal {
    Refusal(StatusCode::BAD_REQUEST, why)
}

/// The path of a request. Each name is in lower case.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Route {
    Datacenters,
    Services,
    CatalogService(String),
    Nodes,
    Node(String),
    NodeServices(String),
    HealthService(String),
    ChecksOfService(String),
    ChecksOfNode(String),
    /// The checks with this status, or all for `any`.
    ChecksInState(String),
    Agent,
    Leader,
    Peers,
}

impl Route {
    fn parse(path: &str) -> Result<Self, Refusal> {
        let lower = path.to_ascii_lowercase();
        let parts = Vec::from_iter(lower.split('/').filter(|part| !part.is_empty()));
        let own = |name: &str| name.to_owned();
        Ok(match parts[..] {
            ["v1", "catalog", "datacenters"] => Self::Datacenters,
            ["v1", "catalog", "services"] => Self::Services,
            ["v1", "catalog", "service", name] => Self::CatalogService(own(name)),
            ["v1", "catalog", "nodes"] => Self::Nodes,
            ["v1", "catalog", "node", name] => Self::Node(own(name)),
            ["v1", "catalog", "node-services", name] => Self::NodeServices(own(name)),
            ["v1", "health", "service", name] => Self::HealthService(own(name)),
            ["v1", "health", "checks", name] => Self::ChecksOfService(own(name)),
            ["v1", "health", "node", name] => Self::ChecksOfNode(own(name)),
            [
                "v1",
                "health",
                "state",
                state @ ("any" | "passing" | "warning" | "critical"),
            ] => Self::ChecksInState(own(state)),
            ["v1", "agent", "self"] => Self::Agent,
            ["v1", "status", "leader"] => Self::Leader,
            ["v1", "status", "peers"] => Self::Peers,
            _ => return Err(unsupported(path)),
        })
    }

    /// The route's name in the metrics.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Datacenters => "/v1/catalog/datacenters",
            Self::Services => "/v1/catalog/services",
            Self::CatalogService(_) => "/v1/catalog/service",
            Self::Nodes => "/v1/catalog/nodes",
            Self::Node(_) => "/v1/catalog/node",
            Self::NodeServices(_) => "/v1/catalog/node-services",
            Self::HealthService(_) => "/v1/health/service",
            Self::ChecksOfService(_) => "/v1/health/checks",
            Self::ChecksOfNode(_) => "/v1/health/node",
            Self::ChecksInState(_) => "/v1/health/state",
            Self::Agent => "/v1/agent/self",
            Self::Leader => "/v1/status/leader",
            Self::Peers => "/v1/status/peers",
        }
    }

    /// The one service that the route is about.
    pub(super) fn service(&self) -> Option<&str> {
        let (Self::CatalogService(name) | Self::HealthService(name) | Self::ChecksOfService(name)) =
            self
        else {
            return None;
        };
        Some(name)
    }

    /// Whether the answer changes only with the index. Only such a query can block.
    pub(super) fn follows_index(&self) -> bool {
        !matches!(
            self,
            Self::Datacenters | Self::Agent | Self::Leader | Self::Peers
        )
    }
}

/// A client would read 404 as "no such key", and go on with a default.
fn unsupported(what: &str) -> Refusal {
    let why = format!(
        "Tenure does not support {what}. It answers only Consul's reads of the catalog and the health, and has no \
         keys, sessions or registration. See docs/guides/consul.md"
    );
    Refusal(StatusCode::NOT_IMPLEMENTED, why)
}

/// All that decides the body of an answer.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub(super) route: Route,
    pub(super) only_passing: bool,
    /// An instance must have all of these.
    pub(super) tags: BTreeSet<String>,
    /// Each is `KEY:VALUE`, and a node must have all of them.
    pub(super) node_meta: BTreeSet<String>,
    pub(super) is_pretty: bool,
}

/// The wish to be answered only after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Blocking {
    pub(super) after: u64,
    pub(super) wait: Duration,
}

#[derive(Debug)]
pub(super) struct Query {
    pub(super) subject: Subject,
    pub(super) blocking: Option<Blocking>,
    pub(super) is_consistent: bool,
}

pub(super) fn parameters(uri: &Uri) -> Result<Vec<(String, String)>, Refusal> {
    let length = uri.path_and_query().map_or(0, |all| all.as_str().len());
    if length > ADDRESS_BYTES_MAX {
        let why = format!("the address has {length} bytes, but may have only {ADDRESS_BYTES_MAX}");
        return Err(Refusal(StatusCode::URI_TOO_LONG, why));
    }
    let parsed = axum::extract::Query::try_from_uri(uri);
    parsed
        .map(|all| all.0)
        .map_err(|why| invalid(why.to_string()))
}

impl Query {
    pub(super) fn parse(
        method: &Method,
        path: &str,
        parameters: Vec<(String, String)>,
        datacenter: &str,
    ) -> Result<Self, Refusal> {
        if !matches!(*method, Method::GET | Method::HEAD) {
            return Err(unsupported(&format!("{method} {path}")));
        }
        let mut subject = Subject {
            route: Route::parse(path)?,
            only_passing: false,
            tags: BTreeSet::new(),
            node_meta: BTreeSet::new(),
            is_pretty: false,
        };
        let (mut after, mut wait, mut is_consistent) = (0, WAIT_USUAL, false);
        for (name, value) in parameters {
            let wrong = |rule: &str| invalid(format!("{name}={value}: {rule}"));
            match (name.as_str(), value.as_str()) {
                ("passing", flag) => {
                    subject.only_passing =
                        boolean(flag).ok_or_else(|| wrong("use true or false"))?;
                }
                ("pretty", _) => subject.is_pretty = true,
                ("consistent", _) => is_consistent = true,
                (_, "") | ("wait", "0") | ("ns" | "partition", "default") => {}
                ("tag", tag) => drop(subject.tags.insert(tag.to_ascii_lowercase())),
                ("node-meta", pair) => drop(subject.node_meta.insert(pair.to_owned())),
                ("index", index) => {
                    after = index.parse().map_err(|_| wrong("use a whole number"))?
                }
                ("wait", time) => {
                    let time = humantime::parse_duration(time);
                    let time = time.map_err(|_| wrong("use a duration such as 30s"))?;
                    wait = if time.is_zero() {
                        WAIT_USUAL
                    } else {
                        time.min(WAIT_MAX)
                    };
                }
                ("dc", other) if !other.eq_ignore_ascii_case(datacenter) => {
                    let why = format!(
                        "No path to datacenter {other:?}. This one is {datacenter:?}, by consul.datacenter"
                    );
                    return Err(Refusal(StatusCode::INTERNAL_SERVER_ERROR, why));
                }
                // To ignore one of these would give the client instances that it has ruled out.
                ("filter" | "ns" | "partition" | "peer" | "sameness-group", _) => {
                    return Err(wrong(
                        "Tenure does not support this parameter. Select by `tag`, `passing` or `node-meta`",
                    ));
                }
                // Consul ignores what it does not know. `stale` and `near` change no result.
                (_, _) => {}
            }
        }
        let blocks = after > 0 && subject.route.follows_index();
        Ok(Self {
            subject,
            blocking: blocks.then_some(Blocking { after, wait }),
            is_consistent,
        })
    }
}

/// A flag as Go reads it. One without a value is true.
fn boolean(text: &str) -> Option<bool> {
    match text {
        "" | "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(method: &Method, address: &str) -> Result<Query, Refusal> {
        let uri: Uri = address.parse().unwrap();
        Query::parse(method, uri.path(), parameters(&uri)?, "dc1")
    }

    #[test]
    fn a_query_blocks_only_with_an_index_and_for_ten_minutes_at_most() {
        for (query, wait_ms) in [
            ("", None),
            ("index=0&wait=5s", None),
            ("index=&wait=", None),
            ("index=7", Some(300_000)),
            ("index=7&wait=0s", Some(300_000)),
            ("index=7&wait=120000ms", Some(120_000)),
            ("index=7&wait=1m30s", Some(90_000)),
            ("index=7&wait=1.5s", Some(1_500)),
            ("index=7&wait=1h", Some(600_000)),
        ] {
            let parsed = parse(&Method::GET, &format!("/v1/health/service/web?{query}")).unwrap();
            let wait = parsed.blocking.map(|blocking| blocking.wait.as_millis());
            assert_eq!(wait, wait_ms, "{query}");
        }
    }

    #[test]
    fn what_would_give_a_wrong_answer_is_refused() {
        for (method, address, status) in [
            (Method::GET, "/v1/kv/config", 501),
            (Method::PUT, "/v1/agent/service/register", 501),
            (Method::PUT, "/v1/catalog/services", 501),
            (Method::GET, "/v1/catalog/services?filter=a", 400),
            (Method::GET, "/v1/catalog/services?ns=other", 400),
            (Method::GET, "/v1/catalog/services?index=-1", 400),
            (Method::GET, "/v1/catalog/services?dc=dc2", 500),
            (Method::GET, "/v1/health/service/web?passing=maybe", 400),
        ] {
            assert_eq!(parse(&method, address).unwrap_err().0, status, "{address}");
        }
        let harmless = "/v1/catalog/services?filter=&ns=default&dc=dc1&stale&near=_agent";
        assert!(parse(&Method::GET, harmless).is_ok());
    }
}
