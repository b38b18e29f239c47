//! The settings of the `peer` driver.

use std::time::Duration;

use serde::Deserialize;
use tenure_core::values::{Endpoint, Period};

use super::super::settings::{Tls, TlsSettings, program, typed, within};
use super::super::{InstanceAt, SettingsError};

/// The table as the operator writes it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawSettings {
    check: Kind,
    /// The address to check. By default the address that clients use.
    endpoint: Option<Endpoint>,
    path: Option<String>,
    /// The value of the header `Host`. By default the endpoint.
    host: Option<String>,
    load_header: Option<String>,
    /// The service that a check over gRPC asks about. By default the whole server.
    grpc_service: Option<String>,
    tls: Option<TlsSettings>,
    program: Option<Vec<String>>,
    #[serde(default = "within_usually")]
    within: Period,
    #[serde(default = "every_usually")]
    every: Period,
    #[serde(default = "rise_usually")]
    rise: u32,
    #[serde(default = "fall_usually")]
    fall: u32,
}

fn within_usually() -> Period {
    Period::from_millis(1_000)
}

fn every_usually() -> Period {
    Period::from_millis(1_000)
}

fn rise_usually() -> u32 {
    2
}

fn fall_usually() -> u32 {
    3
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Http,
    Https,
    Grpc,
    Tcp,
    Command,
}

/// How to check the peer.
#[derive(Debug)]
pub(super) enum Check {
    /// The peer is healthy if it answers a `GET` with a status of 200 to 399.
    Http {
        endpoint: Endpoint,
        path: String,
        host: String,
        /// The header that holds the load, a number.
        load_header: Option<String>,
        tls: Option<Tls>,
    },
    /// The peer is healthy if gRPC's standard health service says `SERVING`.
    Grpc {
        endpoint: Endpoint,
        service: String,
        tls: Option<Tls>,
    },
    /// The peer is healthy if it accepts a connection.
    Tcp(Endpoint),
    /// The peer is healthy if this program exits with status 0. The program may print
    /// `load=NUMBER`.
    Command(Vec<String>),
}

/// The settings, checked.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) check: Check,
    /// How long a check may take.
    pub(super) within: Duration,
    pub(super) every: Duration,
    /// The peer counts as up after `rise` successful checks in a row, and as down after `fall`
    /// failed ones.
    pub(super) rise: u32,
    pub(super) fall: u32,
}

impl Settings {
    pub(super) fn parse(instance: &InstanceAt, table: toml::Table) -> Result<Self, SettingsError> {
        let raw: RawSettings = typed(table)?;
        for (key, value) in [("rise", raw.rise), ("fall", raw.fall)] {
            if !(1..=100).contains(&value) {
                return Err(SettingsError(format!(
                    "{key} = {value} is out of range. It must be from 1 to 100"
                )));
            }
        }
        Ok(Self {
            within: within("within", raw.within, 10, 60_000)?,
            every: within("every", raw.every, 10, 600_000)?,
            rise: raw.rise,
            fall: raw.fall,
            check: check(instance, raw)?,
        })
    }
}

/// Refuses a key that this kind of check would ignore.
fn refuse_unused(raw: &RawSettings) -> Result<(), SettingsError> {
    const WEB: (&[Kind], &str) = (&[Kind::Http, Kind::Https], r#""http" or "https""#);
    let keys = [
        ("path", raw.path.is_some(), WEB),
        ("host", raw.host.is_some(), WEB),
        ("load_header", raw.load_header.is_some(), WEB),
        (
            "grpc_service",
            raw.grpc_service.is_some(),
            (&[Kind::Grpc], r#""grpc""#),
        ),
        (
            "tls",
            raw.tls.is_some(),
            (&[Kind::Https, Kind::Grpc], r#""https" or "grpc""#),
        ),
        (
            "program",
            raw.program.is_some(),
            (&[Kind::Command], r#""command""#),
        ),
    ];
    let mut unused = keys
        .iter()
        .filter(|(_, is_set, (kinds, _))| *is_set && !kinds.contains(&raw.check));
    unused.next().map_or(Ok(()), |(key, _, (_, kinds))| {
        Err(SettingsError(format!(
            "{key} is only allowed with check = {kinds}"
        )))
    })
}

fn check(instance: &InstanceAt, raw: RawSettings) -> Result<Check, SettingsError> {
    refuse_unused(&raw)?;
    let endpoint = raw.endpoint.unwrap_or(instance.endpoint.clone());
    let tls = raw.tls.map(Tls::load).transpose()?;
    match raw.check {
        Kind::Https if tls.is_none() => Err(SettingsError(
            "check = \"https\" needs the CA of the peer's certificate. Set tls = { ca_file = \"...\" }".to_owned(),
        )),
        Kind::Http | Kind::Https => {
            let path = raw.path.unwrap_or("/".to_owned());
            if !path.starts_with('/') || path.contains(char::is_whitespace) {
                return Err(SettingsError(format!(
                    "path = {path:?} must begin with '/' and contain no spaces"
                )));
            }
            Ok(Check::Http {
                host: raw.host.unwrap_or(endpoint.to_string()),
                endpoint,
                path,
                load_header: raw.load_header,
                tls,
            })
        }
        Kind::Grpc => Ok(Check::Grpc {
            endpoint,
            service: raw.grpc_service.unwrap_or_default(),
            tls,
        }),
        Kind::Tcp => Ok(Check::Tcp(endpoint)),
        Kind::Command => Ok(Check::Command(program(
            "program",
            raw.program.unwrap_or_default(),
        )?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::values::ServiceName;

    #[test]
    fn an_error_names_the_key() {
        let instance = InstanceAt {
            service: ServiceName::new("web").unwrap(),
            endpoint: Endpoint::new("10.0.0.1:80").unwrap(),
            directory: "/nowhere".into(),
        };
        let table = [
            ("", "missing field `check`"),
            (
                "check = 'ping'",
                "unknown variant, expected one of `http`, `https`, `grpc`, `tcp`, `command`",
            ),
            (
                "check = 'tcp'\npath = '/'",
                "path is only allowed with check = \"http\"",
            ),
            (
                "check = 'http'\nprogram = ['a']",
                "program is only allowed with check = \"command\"",
            ),
            (
                "check = 'http'\npath = 'x'",
                "path = \"x\" must begin with '/'",
            ),
            ("check = 'https'", "Set tls = { ca_file"),
            (
                "check = 'http'\ntls.ca_file = 'a'",
                "tls is only allowed with check = \"https\" or \"grpc\"",
            ),
            ("check = 'command'", "program = [] names no program"),
            (
                "check = 'tcp'\nrise = 0",
                "rise = 0 is out of range. It must be from 1 to 100",
            ),
            (
                "check = 'tcp'\nevery = '1ms'",
                "every = \"1ms\": it must be from 10ms to 10m",
            ),
        ];
        for (text, sentence) in table {
            let refused = Settings::parse(&instance, text.parse().unwrap());
            let refused = refused.expect_err(text).to_string();
            assert!(refused.contains(sentence), "{text}: {refused}");
        }
    }
}
