//! The settings of Redis that the agent relies on: each observation compares them with what they should be.

use std::collections::BTreeMap;

use redis::{Pipeline, Value};

use super::super::store::Setting;
use super::answer::Answers;
use super::attach::CLOSED;
use super::connection::host_and_port;
use super::info::Replication;
use super::{DriverError, FENCED, Redis};

/// The settings that each observation reads, in this order.
const KEPT: [&str; 6] = [
    "min-replicas-to-write",
    "min-replicas-max-lag",
    "replica-read-only",
    "replica-announce-ip",
    "replica-announce-port",
    "masteruser",
];

/// The commands that a change of role needs.
const NEEDED: [&str; 6] = ["replicaof", "client", "role", "script", "psync", "acl"];

/// The settings as an observation found them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct LiveSettings(BTreeMap<&'static str, String>);

impl LiveSettings {
    pub(super) fn add_asking(pipe: &mut Pipeline) {
        for name in KEPT {
            pipe.cmd("CONFIG").arg("GET").arg(name);
        }
    }

    /// Reads the settings from the answers, of which the first is at `from`.
    pub(super) fn read(answers: &Answers, from: usize) -> Result<Self, DriverError> {
        let one = |(at, name): (usize, &'static str)| {
            let value = answers.parameter(from.saturating_add(at))?;
            Ok((name, value))
        };
        let found = KEPT.into_iter().enumerate().map(one);
        Ok(Self(found.collect::<Result<_, DriverError>>()?))
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// How many replicas a write needs.
    pub(super) fn acks(&self) -> &str {
        self.get("min-replicas-to-write").unwrap_or_default()
    }
}

impl Redis {
    /// Checks that Redis has the commands that the agent needs. Without this check, a command that
    /// `rename-command` has removed would make the next failover fail. Redis renames commands only when it
    /// starts, so one check for each run is enough.
    pub(super) async fn look_for_commands(&mut self) {
        let needed = match self.each_has_an_account() {
            true => &NEEDED[..],
            false => &NEEDED[..5],
        };
        let mut pipe = Pipeline::new();
        pipe.cmd("COMMAND").arg("INFO").arg(needed);
        // If the agent lacks the right to ask, it notices a missing command only when it needs it.
        let Ok(answers) = self.send(&["COMMAND INFO"], &pipe).await else {
            return;
        };
        let found = answers.get(0).ok().and_then(|value| value.as_sequence());
        for (name, about) in needed.iter().zip(found.unwrap_or_default()) {
            if *about == Value::Nil {
                let name = name.to_uppercase();
                let said = format!(
                    "the agent needs {name}, which this Redis does not have: remove its rename-command from \
                     redis.conf"
                );
                self.upkeep.wrong(&name, said);
            }
        }
    }

    /// Checks the certificates, and that the instance would use TLS as a replica.
    pub(super) async fn check_tls(&mut self) {
        if !self.tls_check.begin(self.settings.tls.as_ref()) {
            return;
        }
        self.tls_check
            .connected(self.connector.certificate_days().await);
        let mut pipe = Pipeline::new();
        pipe.cmd("CONFIG").arg("GET").arg("tls-replication");
        let answers = self.send(&["CONFIG GET tls-replication"], &pipe).await;
        if answers
            .and_then(|it| it.parameter(0))
            .is_ok_and(|it| it == "no")
        {
            let said =
                "it cannot follow a primary over TLS: set \"tls-replication yes\" in redis.conf";
            self.tls_check.remarks.push(said.to_owned());
        }
    }

    /// Restores settings that an operator, a script or a reloaded file has changed.
    pub(super) async fn keep_settings(&mut self, own: &Replication, kept: &LiveSettings) {
        if !self.supervisor.managed {
            return;
        }
        let follows = own.upstream.as_ref().is_some_and(|it| !it.is_nowhere());
        if follows && kept.get("masteruser") != Some(CLOSED) {
            // The next observation retries.
            let _ = self.close_login().await;
        }
        let wanted = self.wanted(own, kept).into_iter();
        let facts = wanted.map(|(name, value)| Setting::new(name, value, kept.get(name)));
        for fact in self.upkeep.differing(facts.collect()) {
            let mut pipe = Pipeline::new();
            let set = ["SET", &fact.name, &fact.wanted];
            pipe.cmd("CONFIG").arg(&set);
            let answers = self.send(&["CONFIG SET"], &pipe).await;
            let done = answers.and_then(|answers| answers.all_done());
            self.upkeep
                .tried(&fact, done.map_err(|why| why.to_string()));
        }
    }

    /// What should be set on the instance in its present role.
    fn wanted(&self, own: &Replication, kept: &LiveSettings) -> Vec<(&'static str, String)> {
        // With 0, Redis would ignore `min-replicas-to-write` and accept every write.
        let lag = self.settings.min_replicas_max_lag.to_string();
        let mut wanted = vec![("min-replicas-max-lag", lag)];
        let Some(upstream) = &own.upstream else {
            // If an operator has fenced the primary by hand, only a new promotion by the agent lifts that
            // fence.
            let acks = self.acks.filter(|_| kept.acks() != FENCED);
            wanted.extend(acks.map(|acks| ("min-replicas-to-write", acks.to_string())));
            return wanted;
        };
        wanted.push(("min-replicas-to-write", FENCED.to_owned()));
        wanted.push(("replica-read-only", "yes".to_owned()));
        if self.followed.is_some() && !upstream.is_nowhere() {
            let (host, port) = host_and_port(&self.announced);
            wanted.push(("replica-announce-ip", host));
            wanted.push(("replica-announce-port", port.to_string()));
        }
        wanted
    }
}
