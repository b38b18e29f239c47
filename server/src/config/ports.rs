//! The tables `[sentinel]`, `[dns]` and `[consul]`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde::Deserialize;
use tenure_core::values::{Endpoint, NodeName, Period, ServiceName};

/// Leaves room for the names of a service and a node in a DNS name of 255 bytes.
const DOMAIN_BYTES_MAX: usize = 100;

/// A key, its value, and what is wrong with it.
pub(super) type Mistake = (&'static str, String, &'static str);

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Sentinel {
    pub(crate) listen: SocketAddr,
    /// The clients' names of services. Without this table, each service has its own name.
    pub(crate) names: Option<BTreeMap<String, ServiceName>>,
    /// The address of this protocol on each server, by the server's number.
    #[serde(default)]
    pub(crate) addresses: BTreeMap<String, Endpoint>,
    pub(crate) username: Option<String>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) tls: Option<PortTls>,
    #[serde(default)]
    pub(crate) allow_failover: bool,
    #[serde(default)]
    public: bool,
}

/// Files in PEM.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PortTls {
    pub(crate) cert_file: PathBuf,
    pub(crate) key_file: PathBuf,
    /// With this file, each client needs a certificate from one of its CAs.
    pub(crate) ca_file: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Dns {
    pub(crate) listen: SocketAddr,
    domain: Option<String>,
    #[serde(default)]
    ttl: Period,
    #[serde(default)]
    public: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Consul {
    pub(crate) listen: SocketAddr,
    datacenter: Option<String>,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) tls: Option<PortTls>,
    #[serde(default)]
    public: bool,
}

impl Consul {
    /// The name by which clients know this cluster.
    pub(crate) fn datacenter(&self) -> &str {
        self.datacenter.as_deref().unwrap_or("dc1")
    }

    /// Finds the first mistake in `[consul]`. Loopback is no exception, because a browser on this
    /// machine could be made to read it.
    pub(super) fn mistake(&self) -> Option<Mistake> {
        let name = self.datacenter();
        let is_allowed = |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '-' | '_');
        if name.is_empty() || !name.chars().all(is_allowed) {
            let why = "use only a-z, 0-9, '-' and '_', such as \"dc1\"";
            return Some(("consul.datacenter", format!("{name:?}"), why));
        }
        let is_guarded =
            self.token_file.is_some() || self.tls.as_ref().is_some_and(|tls| tls.ca_file.is_some());
        let why = "any anonymous client could list the instances. Set consul.token_file, consul.tls.ca_file, or \
         consul.public = true";
        (!is_guarded && !self.public)
            .then(|| ("consul.listen", format!("\"{}\"", self.listen), why))
    }
}

impl Sentinel {
    /// Finds the first mistake in `[sentinel]`. `secure` says that the cluster checks identities.
    pub(super) fn mistake(&self, secure: bool) -> Option<Mistake> {
        let is_word =
            |name: &&String| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
        if let Some(name) = self
            .names
            .iter()
            .flat_map(BTreeMap::keys)
            .find(|name| !is_word(name))
        {
            return Some((
                "sentinel.names",
                format!("{name:?}"),
                "use printable ASCII without spaces",
            ));
        }
        if let Some(id) = self.addresses.keys().find(|id| id.parse::<u64>().is_err()) {
            return Some((
                "sentinel.addresses",
                format!("{id:?}"),
                "each key must be a server id",
            ));
        }
        if let (Some(name), None) = (&self.username, &self.password_file) {
            return Some((
                "sentinel.username",
                format!("{name:?}"),
                "set sentinel.password_file too",
            ));
        }
        if self.password_file.is_some()
            || self.tls.as_ref().is_some_and(|tls| tls.ca_file.is_some())
        {
            return None;
        }
        let is_local = self.listen.ip().is_loopback();
        if self.allow_failover && (secure || !is_local) {
            let why = "any anonymous client could move a primary. Set sentinel.password_file";
            return Some(("sentinel.allow_failover", true.to_string(), why));
        }
        let why = "any anonymous client could list the instances. Set sentinel.password_file, or \
         sentinel.public = true";
        (secure && !is_local && !self.public)
            .then(|| ("sentinel.listen", format!("\"{}\"", self.listen), why))
    }
}

impl Dns {
    /// The domain, without a final dot.
    pub(crate) fn domain(&self) -> &str {
        self.domain
            .as_deref()
            .unwrap_or("tenure")
            .trim_end_matches('.')
    }

    /// For how many seconds a resolver may keep an answer.
    pub(crate) fn ttl_seconds(&self) -> u32 {
        u32::try_from(self.ttl.0.0 / 1_000).unwrap_or(u32::MAX)
    }

    /// Finds the first mistake in `[dns]`. `secure` says that the cluster checks identities.
    pub(super) fn mistake(&self, secure: bool) -> Option<Mistake> {
        let domain = self.domain();
        if domain.len() > DOMAIN_BYTES_MAX
            || domain.split('.').any(|label| NodeName::new(label).is_err())
        {
            let why = "use at most 100 characters from a-z, 0-9, '-' and '.', such as \"tenure.example.com\"";
            return Some(("dns.domain", format!("{domain:?}"), why));
        }
        if !self.ttl.0.0.is_multiple_of(1_000) {
            return Some((
                "dns.ttl",
                format!("\"{}\"", self.ttl),
                "use whole seconds, because DNS has no smaller unit",
            ));
        }
        let why = "any anonymous client could list the instances. Listen on a loopback address, or set \
         dns.public = true";
        (secure && !self.listen.ip().is_loopback() && !self.public)
            .then(|| ("dns.listen", format!("\"{}\"", self.listen), why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_clients_get_only_what_the_operator_has_allowed() {
        for (ip, more, secure, refused) in [
            ("10.0.0.1", "", false, None),
            ("10.0.0.1", "", true, Some("sentinel.listen")),
            ("127.0.0.1", "", true, None),
            ("10.0.0.1", "public = true", true, None),
            (
                "10.0.0.1",
                "password_file = 'p'\nallow_failover = true",
                true,
                None,
            ),
            (
                "10.0.0.1",
                "allow_failover = true",
                false,
                Some("sentinel.allow_failover"),
            ),
            (
                "127.0.0.1",
                "allow_failover = true",
                true,
                Some("sentinel.allow_failover"),
            ),
            (
                "127.0.0.1",
                "username = 'u'",
                false,
                Some("sentinel.username"),
            ),
            (
                "127.0.0.1",
                "names = { 'a b' = 'c' }",
                false,
                Some("sentinel.names"),
            ),
        ] {
            let table: Sentinel = toml::from_str(&format!("listen = '{ip}:1'\n{more}")).unwrap();
            assert_eq!(
                table.mistake(secure).map(|mistake| mistake.0),
                refused,
                "{ip} {more}"
            );
        }
    }

    #[test]
    fn consuls_port_and_dns_are_public_only_on_request() {
        for (more, refused) in [
            ("", Some("consul.listen")),
            (
                "tls = { cert_file = 'c', key_file = 'k' }",
                Some("consul.listen"),
            ),
            (
                "tls = { cert_file = 'c', key_file = 'k', ca_file = 'a' }",
                None,
            ),
            ("token_file = 't'", None),
            ("public = true", None),
            (
                "public = true\ndatacenter = 'A B'",
                Some("consul.datacenter"),
            ),
        ] {
            let table: Consul = toml::from_str(&format!("listen = '127.0.0.1:1'\n{more}")).unwrap();
            assert_eq!(table.mistake().map(|mistake| mistake.0), refused, "{more}");
        }
        for (more, refused) in [
            ("", Some("dns.listen")),
            ("public = true", None),
            ("domain = 'a..b'", Some("dns.domain")),
        ] {
            let table: Dns = toml::from_str(&format!("listen = '10.0.0.1:53'\n{more}")).unwrap();
            assert_eq!(
                table.mistake(true).map(|mistake| mistake.0),
                refused,
                "{more}"
            );
        }
    }
}
