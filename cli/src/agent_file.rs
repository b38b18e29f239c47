//! Changes `agent.toml`, and keeps the operator's comments.

use crate::drivers::{self, Database};
use crate::exit::CommandError;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use tenure_core::values::ServiceName;
use tenure_host::address;
use toml_edit::{ArrayOfTables, DocumentMut, Item, Table, TableLike, value};

pub struct AgentFile {
    path: PathBuf,
    saved: String,
    document: DocumentMut,
    /// The machine's address, if the file refers to it.
    address: Option<IpAddr>,
}

/// How this machine reaches its instance of a database.
pub struct DatabaseAddress<'a> {
    pub database: Database,
    pub endpoint: &'a str,
}

fn text<'a>(table: &'a Table, key: &str) -> Option<&'a str> {
    table.get(key)?.as_str()
}

impl AgentFile {
    /// Reads the file without the passwords that it names, which may be gone.
    pub fn read(path: &Path) -> Result<Self, CommandError> {
        let failed = |why: &dyn std::fmt::Display| {
            CommandError::invalid(format!("cannot read {}: {why}", path.display()))
        };
        let saved = std::fs::read_to_string(path).map_err(|why| failed(&why))?;
        let expanded = address::expand(path, &saved).map_err(|why| failed(&why))?;
        let mut document: DocumentMut = expanded
            .parse()
            .map_err(|why: toml_edit::TomlError| failed(&why.message()))?;
        for key in ["services", "proxies"] {
            if let Some(inline) = document.get_mut(key).filter(|entry| entry.is_array()) {
                *inline = std::mem::take(inline)
                    .into_array_of_tables()
                    .unwrap_or_default()
                    .into();
            }
        }
        Ok(Self {
            path: path.to_owned(),
            saved: document.to_string(),
            document,
            address: address::read(path).ok().filter(|_| expanded != saved),
        })
    }

    /// Writes the file, if it has changed. Returns whether it has.
    pub fn save(self) -> Result<bool, CommandError> {
        let new = self.document.to_string();
        if new == self.saved {
            return Ok(false);
        }
        let new = match self.address {
            Some(own) => address::refer(&new, own),
            None => new,
        };
        tenure_agent::AgentConfig::parse(&self.path, &new).map_err(CommandError::invalid)?;
        let written = self
            .path
            .canonicalize()
            .and_then(|path| tenure_host::secret::write(&path, new.as_bytes()));
        written
            .map(|()| true)
            .map_err(|why| CommandError::local(format!("cannot write {why}")))
    }

    fn tables(&self, key: &str) -> impl Iterator<Item = &Table> {
        self.document
            .get(key)
            .and_then(Item::as_array_of_tables)
            .into_iter()
            .flatten()
    }

    fn change_tables(&mut self, key: &str, change: impl FnOnce(&mut ArrayOfTables)) {
        let entry = self
            .document
            .entry(key)
            .or_insert(ArrayOfTables::new().into());
        entry.as_array_of_tables_mut().map(change);
    }

    /// The services whose store is a database.
    pub fn databases(&self) -> Vec<ServiceName> {
        let all = self
            .tables("services")
            .filter(|table| text(table, "driver").and_then(drivers::database).is_some());
        all.filter_map(|table| text(table, "name")?.parse().ok())
            .collect()
    }

    /// None for a service that is not a database.
    pub fn login(&self, service: &ServiceName) -> Option<DatabaseAddress<'_>> {
        let own = self
            .tables("services")
            .find(|table| text(table, "name") == Some(service.as_str()))?;
        let database = drivers::database(text(own, "driver")?)?;
        let setting = || own.get("settings")?.get("endpoint")?.as_str();
        let endpoint = setting().or_else(|| text(own, "endpoint"))?;
        Some(DatabaseAddress { database, endpoint })
    }

    /// The configuration as it would be after [`Self::save`].
    pub fn unsaved(&self) -> Result<tenure_agent::AgentConfig, CommandError> {
        let config = tenure_agent::AgentConfig::parse(&self.path, &self.document.to_string());
        let config = config.and_then(|config| config.with_stores(drivers::STORES));
        config.map_err(CommandError::invalid)
    }

    pub fn add_service(&mut self, service: &ServiceName, driver: &str, endpoint: &str) {
        let keys = [
            ("name", service.as_str()),
            ("driver", driver),
            ("endpoint", endpoint),
        ];
        self.change_tables("services", |all| all.push(Table::from_iter(keys)));
    }

    /// Gives a service a setting, unless it has one of that name.
    pub fn add_setting(&mut self, service: &ServiceName, key: &str, setting: toml_edit::Value) {
        self.change_settings(service, |settings| {
            settings.entry(key).or_insert(setting.into());
        });
    }

    /// Gives a service a setting, in place of any other of that name.
    pub fn set_setting(&mut self, service: &ServiceName, key: &str, setting: toml_edit::Value) {
        self.change_settings(service, |settings| {
            drop(settings.insert(key, setting.into()))
        });
    }

    /// Makes the agent read a service's password from this file, and from nowhere else.
    pub fn set_password_file(&mut self, service: &ServiceName, file: &Path) {
        self.change_settings(service, |settings| drop(settings.remove("password")));
        self.set_setting(service, "password_file", file.display().to_string().into());
    }

    fn change_settings(&mut self, service: &ServiceName, change: impl FnOnce(&mut dyn TableLike)) {
        self.change_tables("services", |all| {
            let own = all
                .iter_mut()
                .find(|table| text(table, "name") == Some(service.as_str()));
            let settings = own.and_then(|table| {
                table
                    .entry("settings")
                    .or_insert(toml_edit::table())
                    .as_table_like_mut()
            });
            settings.map(change);
        });
    }

    /// Removes a service. Its proxies stay, because applications may still use them.
    pub fn remove_service(&mut self, service: &ServiceName) {
        self.change_tables("services", |all| {
            all.retain(|table| text(table, "name") != Some(service.as_str()))
        });
        self.change_tables("proxies", |all| {
            for proxy in all
                .iter_mut()
                .filter(|table| text(table, "service") == Some(service.as_str()))
            {
                proxy.remove("publish");
            }
        });
    }

    /// The address at which the proxy to a service's primary listens. A published one comes first.
    pub fn proxy(&self, service: &ServiceName) -> Option<&str> {
        let own = || {
            self.tables("proxies")
                .filter(|proxy| leads_to_primary(proxy, service))
        };
        let published = own().find(|proxy| proxy.contains_key("publish"));
        text(published.or_else(|| own().next())?, "listen")
    }

    /// The published address of a service's proxy.
    pub fn published(&self, service: &ServiceName) -> Option<&str> {
        let mut own = self
            .tables("proxies")
            .filter(|proxy| leads_to_primary(proxy, service));
        own.find_map(|proxy| text(proxy, "publish"))
    }

    /// Whether the proxy at this address leads durably to the primary of the service. None if there
    /// is no proxy.
    pub fn is_durable_proxy(&self, listen: &str, service: &ServiceName) -> Option<bool> {
        let proxy = self
            .tables("proxies")
            .find(|proxy| text(proxy, "listen") == Some(listen))?;
        Some(leads_to_primary(proxy, service))
    }

    /// Makes the proxy that listens at `old` listen at `listen`, or else adds one there.
    pub fn set_proxy(
        &mut self,
        service: &ServiceName,
        old: Option<&str>,
        listen: &str,
        publish: Option<&str>,
    ) {
        self.change_tables("proxies", |all| {
            let at = |all: &ArrayOfTables, address| {
                all.iter()
                    .position(|proxy| text(proxy, "listen") == address)
            };
            let place = at(all, Some(listen))
                .or_else(|| at(all, Some(old?)))
                .unwrap_or_else(|| {
                    all.push(Table::from_iter([("service", service.as_str())]));
                    all.len() - 1
                });
            let keys = [("listen", Some(listen)), ("publish", publish)];
            for (key, wanted) in keys {
                // An assignment would drop the operator's comment.
                if let Some((proxy, wanted)) = all.get_mut(place).zip(wanted)
                    && text(proxy, key) != Some(wanted)
                {
                    proxy[key] = value(wanted);
                }
            }
        });
    }
}

/// Whether a proxy leads to the primary of a service, and is durable if the database needs that.
fn leads_to_primary(proxy: &Table, service: &ServiceName) -> bool {
    text(proxy, "service") == Some(service.as_str())
        && text(proxy, "role").is_none_or(|role| role == "primary")
        && proxy.get("durable").and_then(Item::as_bool) != Some(false)
}
