//! What the agent reports of an instance that answers: its role, its health, and its problems.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_core::agent::{Observation, Observed};
use tenure_core::{Attributes, Health, Note, Position, Presence};

use super::Mysql;
use super::gtid::Gtids;
use super::observe::Readings;
use super::status::{Replica, Replication};
use super::stuck::Stuck;

/// How long a remark says that commits did not wait for replicas.
const GAP_TOLD_FOR: Duration = Duration::from_secs(60);
/// The longest value of an attribute, in characters.
const VALUE_MAX: usize = 1_000;

impl Mysql {
    pub(super) fn observation(&mut self, look: &Readings, stranger: Option<String>) -> Observation {
        let verdict = self.supervisor.probe().verdict();
        let own = &look.seen.replication;
        let replica = own.replica.as_ref().filter(|_| !self.was_primary());
        self.stuck = Stuck::after(self.stuck.take(), own);
        let hopeless = self.hopeless(replica, look.seen.read_only);
        let alone = self.logged_by_itself(&look.seen).map(|alone| {
            format!("it has logged transactions by itself ({alone}); the agent removes them")
        });
        let mut warnings: Vec<String> = hopeless.clone().into_iter().collect();
        warnings.extend(look.seen.unsafe_settings.iter().cloned());
        warnings.extend(self.upkeep.remarks());
        warnings.extend(self.careless.then(careless));
        let warning = (!warnings.is_empty()).then(|| Note::truncated(&warnings.join("; ")));
        let mut trouble: Vec<String> = verdict.why.into_iter().collect();
        trouble.extend(self.gap_told());
        trouble.extend(alone.clone());
        trouble.extend(replica.and_then(unlinked));
        let told = self.copy_told().or(self.undone.clone());
        let told = told.filter(|_| look.seen.read_only || self.assigned.is_none());
        trouble.extend(told.filter(|_| hopeless.is_none()));
        trouble.extend(warnings);
        trouble.extend(stranger);
        self.recovery.report(self.number);
        // A replica that reports no link is told to follow again, which repairs these problems.
        let is_fit = hopeless.is_none() && alone.is_none() && !self.upkeep.is_misattached;
        let is_fit = is_fit && !self.recovery.lacks_goal();
        let role = match look.role(self.assigned) {
            // Between two tries a stuck replica runs for a moment, but it applies nothing.
            Observed::Following { linked } => Observed::Following {
                linked: linked && is_fit,
            },
            role @ (Observed::Nothing | Observed::Writable | Observed::Fenced | Observed::Peer) => {
                role
            }
        };
        let has = |goal: &Gtids| own.all().has_all_of(goal);
        let is_linked = role == Observed::Following { linked: true };
        let health = if hopeless.is_some() {
            Health::Failing
        } else if is_linked && self.recovery.is_behind(has) {
            Health::Starting
        } else if trouble.is_empty() {
            Health::Healthy
        } else {
            Health::Degraded
        };
        let attributes = self.attributes(own, replica, warning.as_ref());
        Observation {
            presence: Presence::Running,
            run: self.number,
            health,
            role,
            position: self.last_position(),
            stalled: verdict.stalled,
            writes: verdict.writes,
            note: Note::truncated(&trouble.join("; ")),
            attributes,
        }
    }

    fn last_position(&self) -> Option<Position> {
        self.supervisor.position.clone()
    }

    fn gap_told(&mut self) -> Option<String> {
        self.gap.take_if(|(_, at)| at.elapsed() > GAP_TOLD_FOR);
        let (gap, _) = self.gap.as_ref()?;
        Some(format!("writes were blocked: {gap}"))
    }

    fn attributes(
        &self,
        own: &Replication,
        replica: Option<&Replica>,
        warning: Option<&Note>,
    ) -> Attributes {
        let lag = own.lag().to_string();
        let behind = replica
            .and_then(|it| it.behind_s)
            .map(|behind| behind.to_string());
        let gtids = own.all().to_string();
        let mut attributes =
            BTreeMap::from([("version", self.version.as_str()), ("gtid", gtids.as_str())]);
        if replica.is_some() {
            attributes.insert("lag_transactions", &lag);
            // Among replicas that are equally complete, the leader prefers the one that can serve soonest.
            attributes.insert("load", &lag);
        }
        attributes.extend(behind.as_deref().map(|behind| ("lag_seconds", behind)));
        // `tenure status` shows this attribute.
        attributes.extend(warning.map(|warning| ("warning", warning.as_str())));
        let attributes = attributes.into_iter();
        // Truncate the values. Otherwise one value that is too long would make the agent report no attributes at all.
        let short = |text: &str| text.chars().take(VALUE_MAX).collect();
        let attributes = attributes.map(|(key, value)| (key.to_owned(), short(value)));
        Attributes::new(attributes.collect()).unwrap_or_default()
    }
}

fn careless() -> String {
    "its configuration file sets rpl_semi_sync_slave_enabled: remove that line, or a restart after a crash \
     can discard transactions"
        .to_owned()
}

fn unlinked(replica: &super::status::Replica) -> Option<String> {
    if !replica.by_gtid {
        return Some("it follows by file and offset, not by GTID".to_owned());
    }
    let (host, port) = (&replica.host, replica.port);
    match (replica.receives(), replica.receive_error.as_str()) {
        (true, _) => None,
        (false, "") => Some(format!("its link to {host}:{port} is down")),
        (false, error) => Some(format!("its link to {host}:{port} is down: {error}")),
    }
}
