//! How a cluster under test is set up.

use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;
use tenure_core::records::Automation;
use tenure_core::values::{Millis, Period};

use crate::failover::network::Host;
use crate::launcher::Launcher;

/// Whether callers need an identity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// Mutual TLS, and rights for each identity, as after `tenure init`.
    #[default]
    Secure,
    /// No TLS and no identities. An open cluster hides every missing right, so a test that uses one
    /// says why.
    Open,
}

/// The timing of consensus.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Elections {
    /// The interval of the leader's heartbeats.
    pub heartbeat: Period,
    /// The shortest election timeout.
    pub election_min: Period,
    /// The longest election timeout.
    pub election_max: Period,
}

/// When checkpoints are written, and what is kept.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Keeping {
    /// Entries between two checkpoints.
    pub checkpoint_entries: u64,
    /// Entries before the checkpoint that stay in the log.
    pub log_keep_entries: u64,
    /// Events kept for watchers that come back.
    pub events_max: u64,
}

/// The leases and timeouts of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Timing {
    /// Leases, switchovers and elections have about ten times as long as in production, so a busy
    /// machine causes no failover that the test did not ask for. A killed store is still noticed at
    /// once, because its agent sees the exit.
    #[default]
    Relaxed,
    /// The product's defaults, for benchmarks and for tests whose subject is a timeout: a frozen
    /// process, a partition, a lost agent or a lost leader.
    Production,
}

impl Timing {
    /// The cluster's automation settings.
    #[must_use]
    pub fn automation(self) -> Automation {
        match self {
            Self::Production => Automation::default(),
            Self::Relaxed => Automation {
                fast_lease: Millis(10_000),
                slow_lease: Millis(30_000),
                agent_grace: Millis(30_000),
                replica_grace: Millis(30_000),
                stuck_after: Millis(20_000),
                survey: Millis(2_000),
                switchover: Millis(10_000),
                ..Automation::default()
            },
        }
    }

    /// The options of a client, without a credentials file.
    #[must_use]
    pub fn client_options(self) -> tenure_client::Options {
        let defaults = tenure_client::Options::default();
        match self {
            Self::Production => defaults,
            // A retry after a short timeout would turn a refusal into an unknown outcome.
            Self::Relaxed => defaults
                .with_deadline(Duration::from_secs(60))
                .with_attempt(Duration::from_secs(10))
                .with_connect(Duration::from_secs(10)),
        }
    }

    /// The `[timing]` table of a server's file. None leaves the server's defaults.
    #[must_use]
    pub fn elections(self) -> Option<Elections> {
        match self {
            Self::Production => None,
            Self::Relaxed => Some(Elections {
                heartbeat: Period::from_millis(250),
                election_min: Period::from_millis(1_000),
                election_max: Period::from_millis(1_300),
            }),
        }
    }
}

/// How a cluster under test is set up. The default is three secure servers on loopback, with
/// relaxed timing.
#[derive(Clone, Debug)]
pub struct Options {
    /// One server runs on each of these hosts. Their ids start at 1.
    pub hosts: Vec<Host>,
    /// Whether callers need an identity.
    pub access: Access,
    /// The value of `access.anonymous_may_see`, such as `["metrics"]`.
    pub public: &'static [&'static str],
    /// The leases and timeouts.
    pub timing: Timing,
    /// The servers' checkpoint settings. None means the defaults.
    pub keeping: Option<Keeping>,
    /// More tables for each server's file, in the order of `hosts`.
    pub tables: Vec<String>,
    /// The log level of servers and agents.
    pub log: &'static str,
    /// The `tenure` to run. None means the one that is built from the current sources.
    pub program: Option<PathBuf>,
    /// The cluster's directory is created in this launcher's directory, and its processes join this
    /// launcher's group.
    pub parent: Launcher,
}

impl Default for Options {
    fn default() -> Self {
        Self::servers(3)
    }
}

impl Options {
    /// This many servers on loopback.
    #[must_use]
    pub fn servers(count: usize) -> Self {
        Self::on(&vec![Host::LOOPBACK; count])
    }

    /// One server on each host.
    #[must_use]
    pub fn on(hosts: &[Host]) -> Self {
        Self {
            hosts: hosts.to_vec(),
            access: Access::default(),
            public: &[],
            timing: Timing::default(),
            keeping: None,
            tables: Vec::new(),
            log: "info",
            program: None,
            parent: Launcher::new(&std::env::temp_dir(), None),
        }
    }

    /// Chooses [`Access::Open`].
    #[must_use]
    pub fn open(self) -> Self {
        Self {
            access: Access::Open,
            ..self
        }
    }

    /// Chooses [`Timing::Production`].
    #[must_use]
    pub fn production_timing(self) -> Self {
        Self {
            timing: Timing::Production,
            ..self
        }
    }

    /// Prepares for a benchmark of `program`: the product's timing, and only warnings in the logs.
    #[must_use]
    pub fn measuring(self, program: impl Into<PathBuf>, parent: &Launcher) -> Self {
        Self {
            log: "warn",
            program: Some(program.into()),
            parent: parent.clone(),
            ..self.production_timing()
        }
    }
}
