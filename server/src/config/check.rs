//! Checks a configuration, once.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use tenure_core::values::{Endpoint, NodeName, Period, ServerId};

use super::file::{self, File};
use super::shared::{NAMES, OwnTables, TEXT_BYTES_MAX};
use super::{Address, Retention, ServerConfig, ServerConfigError, Timing};
use crate::error::Peer;

/// Reports wrong values in one file.
struct Checker<'a> {
    path: &'a Path,
}

type Checked<T> = Result<T, ServerConfigError>;

impl Checker<'_> {
    fn wrong<T>(&self, key: &str, value: impl ToString, why: impl Into<String>) -> Checked<T> {
        Err(ServerConfigError::Value {
            path: self.path.to_owned(),
            key: key.to_owned(),
            value: value.to_string(),
            why: why.into(),
        })
    }

    fn endpoint(&self, key: &str, text: &str) -> Checked<()> {
        match Endpoint::new(text) {
            Ok(_) => Ok(()),
            Err(error) => self.wrong(key, format!("{text:?}"), error.to_string()),
        }
    }
}

pub(super) fn check(
    path: &Path,
    file: File,
    texts: BTreeMap<String, String>,
) -> Checked<ServerConfig> {
    let checker = Checker { path };
    checker.identity(&file)?;
    checker.servers(&file)?;
    if let Some(host) = file
        .ui_hosts
        .iter()
        .find(|host| host.contains([':', '/', '*']))
    {
        let why = "use a full host name, without a scheme, port or wildcard";
        return checker.wrong("ui_hosts", format!("{host:?}"), why);
    }
    let own = file.servers.iter().find(|server| server.id == file.server);
    let raft = checker.address("raft", &file.raft, own.map(|own| own.raft.as_str()))?;
    let api = checker.address("api", &file.api, own.map(|own| own.api.as_str()))?;
    if raft.listen == api.listen && raft.listen.port() != 0 {
        return checker.wrong(
            "api.listen",
            format!("{:?}", file.api.listen),
            "raft.listen is the same address. Use two different ports",
        );
    }
    if let Some((key, value, why)) = file.backup.as_ref().and_then(|backup| backup.mistake()) {
        return checker.wrong(key, value, why);
    }
    let timing = checker.timing(&file.timing)?;
    let keeping = checker.keeping(&file.storage)?;
    let servers = file.servers.into_iter().map(|server| Peer {
        id: ServerId(server.id),
        raft: server.raft,
        api: server.api,
    });
    let hooks = super::hooks::check(file.hooks, file.traces);
    checker.ports(ServerConfig {
        cluster: file.cluster,
        server: ServerId(file.server),
        data_dir: file.data_dir,
        ui_hosts: file.ui_hosts,
        raft,
        api,
        servers: servers.collect(),
        join: file.join,
        hooks: hooks.or_else(|(key, value, why)| checker.wrong(&key, value, why))?,
        timing,
        sentinel: file.sentinel,
        dns: file.dns,
        consul: file.consul,
        keeping,
        access: file.access,
        backup: file.backup,
        tables: checker.tables(texts, file.without)?,
        probe: None,
        is_isolated: false,
    })
}

impl Checker<'_> {
    fn identity(&self, file: &File) -> Checked<()> {
        if let Err(error) = NodeName::new(&file.cluster) {
            return self.wrong("cluster", format!("{:?}", file.cluster), error.to_string());
        }
        if file.server == 0 {
            return self.wrong("server", 0, "server ids start at 1");
        }
        if file.data_dir.as_os_str().is_empty() {
            return self.wrong(
                "data_dir",
                "\"\"",
                "set it to a directory that only this server uses",
            );
        }
        Ok(())
    }

    fn servers(&self, file: &File) -> Checked<()> {
        let mut ids = BTreeMap::new();
        let mut addresses = BTreeMap::new();
        for (at, server) in file.servers.iter().enumerate() {
            let key = format!("servers[{at}]");
            if server.id == 0 {
                return self.wrong(&format!("{key}.id"), 0, "server ids start at 1");
            }
            if let Some(before) = ids.insert(server.id, at) {
                return self.wrong(
                    &format!("{key}.id"),
                    server.id,
                    format!("servers[{before}] has the same id, but every server needs its own"),
                );
            }
            for (what, text) in [("raft", &server.raft), ("api", &server.api)] {
                let key = format!("{key}.{what}");
                self.endpoint(&key, text)?;
                if let Some(before) = addresses.insert(text.clone(), key.clone()) {
                    return self.wrong(
                        &key,
                        format!("{text:?}"),
                        format!("{before} is the same address"),
                    );
                }
            }
        }
        if !file.servers.is_empty() && !ids.contains_key(&file.server) {
            return self.wrong(
                "server",
                file.server,
                "it is not in the list of [[servers]]. Add it there, or set `join = true` and remove the list",
            );
        }
        Ok(())
    }

    fn address(
        &self,
        what: &str,
        address: &file::Address,
        listed: Option<&str>,
    ) -> Checked<Address> {
        let key = format!("{what}.listen");
        let Ok(listen) = address.listen.parse::<SocketAddr>() else {
            return self.wrong(
                &key,
                format!("{:?}", address.listen),
                "it must be IP:PORT, such as \"10.0.0.1:7401\" or \"0.0.0.0:7401\"",
            );
        };
        if let Some(advertise) = &address.advertise {
            let key = format!("{what}.advertise");
            self.endpoint(&key, advertise)?;
            if let Some(listed) = listed.filter(|listed| listed != advertise) {
                return self.wrong(
                    &key,
                    format!("{advertise:?}"),
                    format!("the list of [[servers]] says {listed:?}. Use the same address in both places"),
                );
            }
        }
        let advertise = address
            .advertise
            .clone()
            .or_else(|| listed.map(str::to_owned));
        if advertise.is_none() && listen.ip().is_unspecified() {
            return self.wrong(
                &key,
                format!("{:?}", address.listen),
                format!(
                    "other machines cannot connect to this address. Set {what}.advertise to one that they can \
                     reach"
                ),
            );
        }
        Ok(Address { listen, advertise })
    }

    fn tables(&self, texts: BTreeMap<String, String>, without: Vec<String>) -> Checked<OwnTables> {
        let is_wrong =
            |name: &&String| !NAMES.contains(&name.as_str()) || texts.contains_key(*name);
        if let Some(name) = without.iter().find(is_wrong) {
            let why = format!(
                "choose from {}, and name no table that this file has",
                NAMES.join(", ")
            );
            return self.wrong("without", format!("{name:?}"), why);
        }
        if let Some((name, _)) = texts.iter().find(|(_, text)| text.len() > TEXT_BYTES_MAX) {
            return self.wrong(
                name,
                "(not shown)",
                format!("shorten the table to {TEXT_BYTES_MAX} bytes"),
            );
        }
        Ok(OwnTables { texts, without })
    }

    fn ports(&self, config: ServerConfig) -> Checked<ServerConfig> {
        let sentinel = config
            .sentinel
            .as_ref()
            .and_then(|sentinel| sentinel.mistake(config.is_secure()));
        let mistake = sentinel.or_else(|| config.dns.as_ref()?.mistake(config.is_secure()));
        let mistake = mistake.or_else(|| config.consul.as_ref()?.mistake());
        mistake.map_or(Ok(config), |(key, value, why)| self.wrong(key, value, why))
    }

    fn timing(&self, timing: &file::Timing) -> Checked<Timing> {
        let (beat, min) = (timing.heartbeat, timing.election_min);
        let between = |key: &str, time: Period, least, most, because: &str| {
            let why = |rule| self.wrong(key, format!("\"{time}\""), format!("{rule}{because}"));
            time.between(least, most).or_else(why)
        };
        let late = format!(
            ". With less than three times timing.heartbeat = \"{beat}\", one late heartbeat would start an \
             election"
        );
        let split = format!(
            ". It must be at least 10ms above timing.election_min = \"{min}\", or two servers would often \
             start an election at the same time"
        );
        Ok(Timing {
            heartbeat: between("timing.heartbeat", beat, 5, 10_000, "")?,
            election_min: between("timing.election_min", min, 3 * beat.0.0, 59_000, &late)?,
            election_max: between(
                "timing.election_max",
                timing.election_max,
                min.0.0 + 10,
                60_000,
                &split,
            )?,
        })
    }

    fn keeping(&self, storage: &file::Storage) -> Checked<Retention> {
        let key = "storage.checkpoint_entries";
        if !(100..=10_000_000).contains(&storage.checkpoint_entries) {
            return self.wrong(
                key,
                storage.checkpoint_entries,
                "it must be from 100 to 10000000",
            );
        }
        if storage.log_keep_entries > 100_000_000 {
            return self.wrong(
                "storage.log_keep_entries",
                storage.log_keep_entries,
                "it must be at most 100000000",
            );
        }
        let events_max = usize::try_from(storage.events_max).unwrap_or(usize::MAX);
        if !(1_000..=100_000_000).contains(&events_max) {
            return self.wrong(
                "storage.events_max",
                storage.events_max,
                "it must be from 1000 to 100000000",
            );
        }
        Ok(Retention {
            checkpoint_entries: storage.checkpoint_entries,
            log_keep_entries: storage.log_keep_entries,
            events_max,
        })
    }
}
