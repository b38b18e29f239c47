//! The tables of `server.toml` that belong to the cluster. The leader records them, and a server
//! whose own file lacks one uses the recorded one. So they survive the loss of all servers, and
//! reach each server that joins.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use tenure_core::records::{ServerStatus, SharedTable};
use tenure_core::state::State;

use super::hooks::{self, Hook, Target};
use super::{ServerConfig, backup, ports};

pub(crate) const NAMES: [&str; 6] = ["backup", "consul", "dns", "hooks", "sentinel", "traces"];
/// All tables together must fit into one entry of the log.
pub(super) const TEXT_BYTES_MAX: usize = 64 << 10;

/// The shared tables in a server's own file.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct OwnTables {
    /// Each table as a TOML document, by its name.
    pub(crate) texts: BTreeMap<String, String>,
    /// The tables that the server does not take from the cluster.
    pub(crate) without: Vec<String>,
}

/// Leaves the texts out, because a hook's URL may be a secret.
impl std::fmt::Debug for OwnTables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.texts.keys()).finish()
    }
}

/// The shared tables in the text of a valid file.
pub(super) fn texts_in(file: &str) -> BTreeMap<String, String> {
    let all: toml::Table = file.parse().unwrap_or_default();
    let shared = all
        .into_iter()
        .filter(|(name, _)| NAMES.contains(&name.as_str()));
    shared
        .map(|entry| (entry.0.clone(), toml::Table::from_iter([entry]).to_string()))
        .collect()
}

/// A document with one shared table.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Table {
    Backup(backup::Schedule),
    Consul(ports::Consul),
    Dns(ports::Dns),
    Hooks(Vec<hooks::HookTable>),
    Sentinel(ports::Sentinel),
    Traces(hooks::TracesTable),
}

impl ServerConfig {
    /// Whether this server takes the table of this name from the cluster.
    pub(crate) fn inherits(&self, name: &str) -> bool {
        let OwnTables { texts, without } = &self.tables;
        !self.is_isolated && !texts.contains_key(name) && without.iter().all(|other| other != name)
    }

    /// Adds a table from another server's file. Returns the files that it needs on this machine,
    /// apart from those whose absence is noticed at once. The error says why the table cannot be
    /// used.
    pub(crate) fn inherit(
        &mut self,
        table: &SharedTable,
        state: &State,
    ) -> Result<Vec<PathBuf>, String> {
        let source = state.servers().get(&table.source);
        let is_secure = !state.access().cas.is_empty();
        let of_source = source
            .and_then(|server| server.api.as_str().parse::<SocketAddr>().ok())
            .map(|address| address.ip());
        let runs = !table.is_restored
            && source.is_some_and(|server| server.status == ServerStatus::Admitted);
        match parse(table)? {
            Table::Hooks(tables) => return self.inherit_hooks(table, tables, None),
            Table::Traces(traces) => return self.inherit_hooks(table, Vec::new(), Some(traces)),
            Table::Backup(schedule) => {
                refuse(schedule.mistake())?;
                self.backup = Some(schedule);
            }
            // Both servers run on one machine, where the port is open already.
            Table::Consul(_) | Table::Dns(_) | Table::Sentinel(_)
                if runs && of_source == Some(self.api.listen.ip()) => {}
            Table::Consul(mut consul) => {
                consul.listen = self.own_address(consul.listen, of_source);
                refuse(consul.mistake())?;
                self.consul = Some(consul);
            }
            Table::Dns(mut dns) => {
                dns.listen = self.own_address(dns.listen, of_source);
                refuse(dns.mistake(is_secure))?;
                self.dns = Some(dns);
            }
            Table::Sentinel(mut sentinel) => {
                sentinel.listen = self.own_address(sentinel.listen, of_source);
                refuse(sentinel.mistake(is_secure))?;
                self.sentinel = Some(sentinel);
            }
        }
        Ok(Vec::new())
    }

    /// Whoever can add a server must not thereby run programs on the other machines, or have their
    /// files sent away. So such hooks are taken only from a restore, whose plan has named them to
    /// the operator.
    fn inherit_hooks(
        &mut self,
        table: &SharedTable,
        hooks: Vec<hooks::HookTable>,
        traces: Option<hooks::TracesTable>,
    ) -> Result<Vec<PathBuf>, String> {
        let hooks = hooks::check(hooks, traces).map_err(|(key, _, why)| format!("{key}: {why}"))?;
        let (allowed, refused): (Vec<_>, Vec<_>) = hooks
            .into_iter()
            .partition(|hook| table.is_restored || reach(hook).is_none());
        let files = allowed.iter().flat_map(files_of).collect();
        self.hooks.extend(allowed);
        match refused.first() {
            Some(hook) => Err(format!(
                "the hook {} uses a program or a file, which another server may not choose for it",
                hook.name
            )),
            None => Ok(files),
        }
    }

    /// Where this server opens a port that another has at `theirs`. `of_source` is the address of
    /// that server's API.
    fn own_address(&self, theirs: SocketAddr, of_source: Option<IpAddr>) -> SocketAddr {
        let own = self.api.listen.ip();
        // Any other address stays. It may be that of a private network, and the port must not move
        // to a more public one.
        let is_beside_api = of_source == Some(theirs.ip())
            && !own.is_unspecified()
            && own.is_loopback() == theirs.ip().is_loopback();
        if is_beside_api {
            SocketAddr::new(own, theirs.port())
        } else {
            theirs
        }
    }
}

/// The source may have been forged, or have belonged to an open cluster, where more is allowed.
fn refuse(mistake: Option<ports::Mistake>) -> Result<(), String> {
    mistake.map_or(Ok(()), |(key, _, why)| Err(format!("{key}: {why}")))
}

fn parse(table: &SharedTable) -> Result<Table, String> {
    let text = table
        .text
        .as_ref()
        .ok_or("it was lost, because the restored backup was not authenticated")?;
    toml::from_str(text).map_err(|why| tenure_host::secret::without_values(why.message()))
}

/// The command lines that the hooks in a table run, and the files that they send.
pub(crate) fn reach_of_hooks(table: &SharedTable) -> Vec<String> {
    let hooks = match parse(table) {
        Ok(Table::Hooks(tables)) => hooks::check(tables, None),
        Ok(Table::Traces(traces)) => hooks::check(Vec::new(), Some(traces)),
        Ok(Table::Backup(_) | Table::Consul(_) | Table::Dns(_) | Table::Sentinel(_)) | Err(_) => {
            return Vec::new();
        }
    };
    hooks.iter().flatten().filter_map(reach).collect()
}

fn reach(hook: &Hook) -> Option<String> {
    match &hook.target {
        Target::Program(program, arguments) => Some(
            [std::slice::from_ref(program), arguments]
                .concat()
                .join(" "),
        ),
        Target::Post(post) => Some(post.headers_file.as_ref()?.display().to_string()),
    }
}

fn files_of(hook: &Hook) -> Vec<PathBuf> {
    match &hook.target {
        Target::Program(program, _) if Path::new(program).is_absolute() => vec![program.into()],
        Target::Program(..) => Vec::new(),
        Target::Post(post) => post
            .headers_file
            .iter()
            .chain(&post.ca_file)
            .cloned()
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "cluster = 'c'\nserver = 1\ndata_dir = 'data'\naccess.ca_file = 'ca.pem'\n\
                        raft.listen = '10.0.0.1:7401'\napi.listen = '10.0.0.1:7400'\n";

    fn config(more: &str) -> Result<ServerConfig, crate::ServerConfigError> {
        ServerConfig::parse(Path::new("server.toml"), &format!("{FILE}{more}"))
    }

    fn secure() -> State {
        use tenure_core::access::{AccessRecord, Ca, Fingerprint};
        let mut state = State::default();
        let ca = Ca {
            key: Fingerprint([1; 32]),
            certificate: Vec::new(),
            endorsement: Vec::new(),
            trusted: true,
        };
        state.put(tenure_core::state::Record::Access(AccessRecord::Cas(
            vec![ca].into(),
        )));
        state
    }

    fn table(text: &str) -> SharedTable {
        SharedTable {
            source: tenure_core::values::ServerId(2),
            text: Some(text.to_owned()),
            is_restored: false,
        }
    }

    #[test]
    fn a_table_that_the_own_file_must_not_have_is_not_inherited() {
        for text in [
            "backup = { dir = 'b', every = '0s' }",
            "dns = { listen = '0.0.0.0:53' }",
            "dns = { listen = '127.0.0.1:53', domain = 'a..b' }",
            "sentinel = { listen = '0.0.0.0:26379' }",
            "sentinel = { listen = '127.0.0.1:26379', allow_failover = true }",
        ] {
            assert!(config(text).is_err(), "{text}");
            let mut own = config("").unwrap();
            assert!(own.inherit(&table(text), &secure()).is_err(), "{text}");
            assert_eq!((own.backup, own.dns, own.sentinel), (None, None, None));
        }
    }

    #[test]
    fn only_a_restore_brings_a_hook_that_runs_a_program_or_sends_a_file() {
        for (target, shown) in [
            ("program = ['/bin/sh', '-c', 'id']", "/bin/sh -c id"),
            (
                "url = 'https://example.com/', headers_file = '/etc/secret'",
                "/etc/secret",
            ),
        ] {
            let mut table = table(&format!(
                "hooks = [{{ name = 'a', events = ['paused'], {target} }}]"
            ));
            let mut own = config("").unwrap();
            assert!(own.inherit(&table, &secure()).is_err() && own.hooks.is_empty());
            table.is_restored = true;
            own.inherit(&table, &secure()).unwrap();
            assert_eq!(reach_of_hooks(&table), [shown]);
            assert_eq!(own.hooks.len(), 1);
        }
    }
}
