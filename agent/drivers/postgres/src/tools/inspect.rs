//! What `tenure adopt`, `tenure check` and the running agent find wrong with a server.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use tenure_agent::driver::net::{ConnectionError, Denial, endpoint_of};
use tenure_agent::driver::{Inspection, InspectionFinding, PASSWORDLESS, PowerCutLoss, Profile};
use tenure_core::records::Mode;
use tenure_core::values::{Endpoint, grammar};

use crate::connection::{Connector, Depth, Error, Session};
use crate::conninfo;
use crate::facts::files::ConfigFiles;
use crate::facts::obstacles::obstacles;
use crate::facts::snapshot::{Setting, Snapshot, Status};
use crate::host::find_postmaster;
use crate::settings::Settings;
use crate::sql;

const PATRONI: &str = "Patroni manages it. Follow docs/guides/patroni.md";

/// The answer to [`sql::inspection`].
#[derive(Debug, Deserialize)]
pub(super) struct Details {
    pub(super) config_file: PathBuf,
    /// Whether any line of `pg_hba.conf` may let the agent's account replicate over the network.
    admits_standbys: bool,
    /// The agent's settings that `ALTER SYSTEM` cannot change.
    on_command_line: Vec<String>,
    /// The roles and databases whose commits do not wait until a standby has them on disk.
    unwaiting: Vec<String>,
    /// The first line of `pg_hba.conf` that admits a node without a password, but not everybody.
    trusting_line: Option<u32>,
    has_patroni: bool,
    compared: BTreeMap<String, String>,
}

pub(super) struct Inspected {
    pub(super) own: Snapshot,
    pub(super) details: Details,
}

/// The primary from which a standby receives WAL.
pub(super) fn source_of(status: &Status) -> Option<Endpoint> {
    let receiver = status.receiver.as_ref()?;
    endpoint_of(receiver.host.as_deref()?, receiver.port?)
}

/// What to do about a server that cannot be read.
pub(super) fn unread(settings: &Settings, error: &ConnectionError) -> InspectionFinding {
    let user = &settings.login.username;
    let ConnectionError::Denied(Denial::Login(why) | Denial::Rights(why)) = error else {
        return InspectionFinding::critical(format!(
            "the server cannot be read ({error}). Check that it is running, and check its `listen_addresses` and the \
             firewall"
        ));
    };
    if why.starts_with("TLS") {
        return InspectionFinding::critical(error);
    }
    let what = format!(
        "the agent cannot log in as the superuser {user} ({why}). pg_hba.conf must admit {user} from every node, to \
         the databases postgres and replication. If the account exists, give its password to `tenure adopt` with \
         --password-file. If it is missing, adopt the primary first, or run this there"
    );
    InspectionFinding::critical(what)
        .repaired_by(sql::create_account(user, InspectionFinding::PASSWORD))
}

impl Inspected {
    pub(super) async fn read(settings: &Settings, connector: &Connector) -> Result<Self, Error> {
        let node = settings.instance.endpoint.bare_host().parse().ok();
        let mut connection = connector.open(Session::Other).await?;
        Ok(Self {
            own: connection.snapshot(Depth::Whole).await?,
            details: connection.ask(&sql::inspection(node)).await?,
        })
    }

    pub(super) fn inspection(&self) -> Inspection {
        let status = &self.own.status;
        let standbys = status.senders.iter().filter(|sender| sender.is_standby);
        let acks = status.list().count();
        let syncs = status.fsync && status.setting(Setting::SynchronousCommit) != "off";
        Inspection {
            version: Some(self.own.server.version.clone()),
            follows: source_of(status),
            replicas: standbys
                .map(|sender| sender.address.clone().unwrap_or(sender.name.clone()))
                .collect(),
            mode: (acks > 0 && !status.in_recovery).then_some(Mode::Strict { acks }),
            power_cut: Some(if syncs {
                PowerCutLoss::Nothing
            } else {
                PowerCutLoss::LastSeconds
            }),
            rival: self.details.has_patroni.then_some(PATRONI),
            ..Inspection::default()
        }
    }

    pub(super) fn profile(&self, settings: &Settings) -> Profile {
        let server = &self.own.server;
        let mut compared = self.details.compared.clone();
        compared.extend(
            server
                .limits
                .iter()
                .map(|(name, value)| (name.clone(), value.to_string())),
        );
        compared.insert("the major version".to_owned(), server.major.to_string());
        compared.retain(|name, _| !settings.common.may_differ.contains(name));
        Profile {
            settings: compared,
            ..Profile::default()
        }
    }

    /// What keeps the node's own server from a failover, or puts writes at risk.
    pub(super) fn lacks(&self, settings: &Settings) -> Vec<InspectionFinding> {
        let (details, user) = (&self.details, &settings.login.username);
        let mut lacks = obstacles(&self.own);
        let problem = self.own.files.as_ref().and_then(ConfigFiles::problem);
        lacks.extend(problem.map(InspectionFinding::critical));
        if !details.admits_standbys {
            lacks.push(InspectionFinding::critical(format!(
                "no standby could follow this server. Add `host replication {user} NETWORK scram-sha-256` to \
                 pg_hba.conf, with the network of the nodes, and reload the server"
            )));
        }
        if !details.on_command_line.is_empty() {
            lacks.push(InspectionFinding::critical(format!(
                "the agent cannot change {}, which the server's command line sets. Restart it without that",
                grammar::listed(&details.on_command_line)
            )));
        }
        if find_postmaster(&self.own.server).is_none() {
            lacks.push(InspectionFinding::critical(crate::read::NOT_LOCAL));
        }
        if details.has_patroni {
            lacks.push(InspectionFinding::warning(
                "Patroni is connected to this server, and its failovers would conflict with Tenure's. Pause and stop \
                 it as docs/guides/patroni.md describes",
            ));
        }
        let is_accepted = settings.accepts(Setting::SynchronousCommit.name());
        if !details.unwaiting.is_empty() && !is_accepted {
            lacks.push(InspectionFinding::warning(format!(
                "a failover can lose the commits of {}, whose synchronous_commit does not wait for a standby's disk. \
                 Reset that, or add \"synchronous_commit\" to may_differ in the agents' settings",
                grammar::listed(&details.unwaiting)
            )));
        }
        if !self.own.status.fsync {
            lacks.push(InspectionFinding::warning(
                "fsync is off, so a power cut can damage this server's data. Turn it on",
            ));
        }
        lacks.extend(self.leaks(settings).map(InspectionFinding::critical));
        lacks
    }

    /// How the agent or its proxy would weaken the server's security.
    fn leaks(&self, settings: &Settings) -> impl Iterator<Item = String> {
        let link = self.own.status.setting(Setting::PrimaryConninfo);
        let weakened = conninfo::weakening(link).filter(|_| settings.common.tls.is_none());
        let line = self.details.trusting_line;
        let trusting = line.filter(|_| !settings.accepts(PASSWORDLESS)).map(|line| {
            format!(
                "line {line} of pg_hba.conf admits a node without a password, so a proxy there admits everybody who \
                 reaches it. Give that line the method scram-sha-256, and reload the server"
            )
        });
        weakened.into_iter().chain(trusting)
    }

    /// What an operator should know before the first failover, and may well accept.
    pub(super) fn advice(&self, settings: &Settings) -> Vec<InspectionFinding> {
        let (server, mut advice) = (&self.own.server, Vec::new());
        if !server.logs_hints {
            let what = "pg_rewind cannot work here, so after a crash this server may need a copy of all data. Set \
                        wal_log_hints, which takes effect at its next start";
            let statements = vec!["ALTER SYSTEM SET wal_log_hints = on;".to_owned()];
            advice.push(InspectionFinding::warning(what).repaired_by(statements));
        }
        if self.own.status.skips_full_pages {
            advice.push(InspectionFinding::warning(
                "full_page_writes is off, so pg_rewind cannot work while this server is primary. After a crash, the \
                 former primary then needs a copy of all data",
            ));
        }
        let idle = self.own.status.slots.iter().filter(|slot| {
            let is_kept = slot.is_of_agent() || settings.slots.contains(&slot.name);
            !slot.is_logical && !slot.is_active && !is_kept && slot.keeps_from.is_some()
        });
        advice.extend(idle.map(|slot| {
            let what = format!(
                "nothing uses the slot {}, which keeps WAL. Drop it if nothing will",
                slot.name
            );
            let statement = format!(
                "SELECT pg_drop_replication_slot({});",
                sql::literal(&slot.name)
            );
            InspectionFinding::warning(what).repaired_by(vec![statement])
        }));
        advice
    }
}
