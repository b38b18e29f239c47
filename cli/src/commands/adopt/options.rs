//! The options that `adopt` shares with `init --adopt` and `join --adopt`.

use crate::exit::CommandError;
use clap::Args;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

/// How to adopt a database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Options of the adoption")]
pub struct AdoptionOptions {
    /// File with the password that the agent uses to log in to the database; may be /dev/stdin
    #[arg(long, value_name = "FILE")]
    pub(super) password_file: Option<PathBuf>,
    /// Use TLS to the database and for its replication, and trust the CAs in this file
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Certificate of the agent, if the database asks for one
    #[arg(long, value_name = "FILE", requires_all = ["tls_ca", "tls_key"])]
    tls_cert: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Name in the certificates of the databases [default: the IP address of each]
    #[arg(long, value_name = "NAME", requires = "tls_ca")]
    tls_server_name: Option<String>,
    /// Where the proxy listens; 0.0.0.0 means all addresses [default: the node's address, and the
    /// database's port plus 1, or else plus 10000]
    #[arg(long, value_name = "[IP:]PORT")]
    pub(super) proxy: Option<ProxyAddress>,
    /// Add no proxy; with Redis, applications must then send WAIT, or a failover can lose their
    /// writes
    #[arg(long, conflicts_with = "proxy")]
    pub(super) no_proxy: bool,
    /// Leave it to `tenure service start` to name the first primary
    #[arg(long)]
    pub(super) no_start: bool,
}

/// The value of `--proxy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProxyAddress {
    /// None for the node's address.
    pub(super) ip: Option<IpAddr>,
    pub(super) port: u16,
}

impl std::str::FromStr for ProxyAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let whole = text
            .parse()
            .map(|address: SocketAddr| (Some(address.ip()), address.port()));
        match whole.ok().or_else(|| Some((None, text.parse().ok()?))) {
            Some((ip, port @ 1..)) => Ok(Self { ip, port }),
            Some(_) | None => Err("expected PORT or IP:PORT, such as 6380 or 0.0.0.0:6380"),
        }
    }
}

impl AdoptionOptions {
    /// The files that the agent must be able to read for TLS, by the keys of the table `tls`.
    pub(super) fn tls_files(&self) -> Result<Vec<(&'static str, PathBuf)>, CommandError> {
        let all = [
            ("ca_file", &self.tls_ca),
            ("cert_file", &self.tls_cert),
            ("key_file", &self.tls_key),
        ];
        let absolute = |(key, file): (_, &Path)| {
            Ok((
                key,
                std::path::absolute(file).map_err(CommandError::invalid)?,
            ))
        };
        let given = all
            .into_iter()
            .filter_map(|(key, file)| Some((key, file.as_deref()?)));
        given.map(absolute).collect()
    }

    /// The keys and values of the driver's table `tls`. Empty without TLS.
    pub(super) fn tls(&self) -> Result<Vec<(&'static str, String)>, CommandError> {
        let files = self
            .tls_files()?
            .into_iter()
            .map(|(key, file)| (key, file.display().to_string()));
        let name = self
            .tls_server_name
            .clone()
            .map(|name| ("server_name", name));
        Ok(files.chain(name).collect())
    }

    /// The options to repeat on the other machines, each after a space. A value that may differ
    /// there is a placeholder.
    pub(in crate::commands) fn for_other_machines(&self) -> String {
        let proxy = self.proxy.map(|ProxyAddress { ip, port }| match ip {
            Some(ip) if ip.is_unspecified() || ip.is_loopback() => {
                format!("--proxy {}", SocketAddr::new(ip, port))
            }
            Some(_) => format!("--proxy IP:{port}"),
            None => format!("--proxy {port}"),
        });
        let name = self
            .tls_server_name
            .as_ref()
            .map(|name| format!("--tls-server-name {name}"));
        let fixed = [
            (self.password_file.is_some(), "--password-file FILE"),
            (self.tls_ca.is_some(), "--tls-ca FILE"),
            (self.tls_cert.is_some(), "--tls-cert FILE --tls-key FILE"),
            (self.no_proxy, "--no-proxy"),
            (self.no_start, "--no-start"),
        ];
        let given = fixed.into_iter().filter(|(is_given, _)| *is_given);
        let all = given
            .map(|(_, option)| option.to_owned())
            .chain(name)
            .chain(proxy);
        all.fold(String::new(), |line, option| line + " " + &option)
    }
}
