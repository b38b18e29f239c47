//! Keeps other web sites, and other users of this machine, from using a person's access.

use axum::{
    http::{HeaderValue, Method, request::Parts, uri::Authority},
    response::Response,
};
use std::net::IpAddr;

/// The web UI loads nothing from elsewhere, and no other site may frame or embed an answer.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
    // nginx would hold the events of a stream back.
    ("x-accel-buffering", "no"),
];

pub(super) struct Guard {
    /// The names of this host, beside `localhost` and IP addresses.
    hosts: Vec<String>,
    /// The secret of `tenure ui`. A cookie would leak it, because browsers send cookies to every
    /// port of a host.
    key: Option<String>,
}

impl Guard {
    pub(super) fn new(hosts: Vec<String>, key: Option<String>) -> Self {
        Self { hosts, key }
    }

    /// Says why a request is refused. The files of the web UI hold no data, so any site may link to
    /// them.
    pub(super) fn check(&self, head: &Parts, is_file: bool) -> Result<(), String> {
        let header = |name: &str| {
            head.headers
                .get(name)
                .map(|value| value.to_str().unwrap_or("?"))
        };
        let host = head.uri.authority().map(Authority::as_str);
        let host = host.or_else(|| header("host")).unwrap_or_default();
        if !self.is_own(host) {
            return Err(format!(
                "the host name {host:?} is not allowed. Use an IP address, or add the name to `ui_hosts` in server.toml"
            ));
        }
        if is_file {
            return Ok(());
        }
        let is_foreign = |origin: &str| origin.split_once("://").map(|parts| parts.1) != Some(host);
        let is_embedded = matches!(header("sec-fetch-site"), Some("cross-site" | "same-site"))
            && header("sec-fetch-dest") != Some("document");
        if is_embedded || header("origin").is_some_and(is_foreign) {
            return Err(
                "requests from other web sites are not allowed. Open the web UI directly"
                    .to_owned(),
            );
        }
        // A form of another site cannot send this type.
        let kind = header("content-type").and_then(|value| value.split(';').next());
        if head.method == Method::POST && kind != Some("application/json") {
            return Err("a POST needs the header `Content-Type: application/json`".to_owned());
        }
        let given = header("authorization").and_then(|value| value.strip_prefix("Bearer "));
        match &self.key {
            Some(key) if !is_equal(key, given.unwrap_or_default()) => Err(
                "the access key is missing or out of date. Open the full address that `tenure ui` printed".to_owned(),
            ),
            Some(_) | None => Ok(()),
        }
    }

    /// An attacker can point their domain at this address (DNS rebinding). The browser then lets
    /// their script read our answers. The attack needs a host name, so the guard accepts only known
    /// names.
    fn is_own(&self, host: &str) -> bool {
        let Ok(authority) = host.parse::<Authority>() else {
            return false;
        };
        let name = authority.host().trim_matches(['[', ']']);
        let mut known = self.hosts.iter().map(String::as_str).chain(["localhost"]);
        name.parse::<IpAddr>().is_ok() || known.any(|host| host.eq_ignore_ascii_case(name))
    }
}

/// Compares in constant time, so that timing does not reveal the key.
fn is_equal(key: &str, given: &str) -> bool {
    let pairs = key.bytes().zip(given.bytes());
    let differing = pairs.fold(0, |bits, (a, b)| std::hint::black_box(bits | (a ^ b)));
    key.len() == given.len() && differing == 0
}

pub(super) fn harden(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    response
}
