//! The driver of a peer: an instance without a role. It only checks whether the peer can serve
//! requests.

mod check;
mod grpc;
mod settings;

use std::convert::Infallible;

use tenure_client::store::{
    Attempt, FenceKind, FenceResult, Goal, Next, Observation, Observed, PresenceSender, Purpose,
    Reconciler, Store, StoreError, StoreRequest, WriteAccess,
};
use tenure_core::failover::Presence;
use tenure_core::records::{Health, InstanceFacts};
use tenure_core::values::{Attributes, Millis, Note, Position};
use tokio::time::Instant;

use super::{Driver, InstanceAt, SettingsError};
use check::{Checked, Failed};
use settings::Settings;

/// The agent rounds the load to this step. Every change of the load goes to every watcher of the
/// service.
const LOAD_STEP: u64 = 10;
const LOAD_MAX: u64 = 1_000;

/// The driver of one peer.
struct Peer {
    settings: Settings,
    presence: PresenceSender,
    hysteresis: Hysteresis,
    due: Instant,
    latest: LatestCheck,
}

/// The result of the latest check.
#[derive(Debug, Default)]
struct LatestCheck {
    presence: Option<Presence>,
    load: Option<u64>,
    failure: Option<String>,
}

/// Whether the peer can serve requests. This changes only after several checks in a row agree.
#[derive(Debug, Default)]
struct Hysteresis {
    serves: Option<bool>,
    in_a_row: u32,
    went_well: bool,
    has_failed: bool,
}

impl Hysteresis {
    fn count(&mut self, well: bool, rise: u32, fall: u32) {
        self.has_failed |= !well;
        if well == self.went_well {
            self.in_a_row = self.in_a_row.saturating_add(1);
        } else {
            self.went_well = well;
            self.in_a_row = 1;
        }
        if self.in_a_row >= if well { rise } else { fall } {
            self.serves = Some(well);
        }
    }

    fn health(&self) -> Health {
        match self.serves {
            Some(true) => Health::Healthy,
            Some(false) => Health::Failing,
            None if self.has_failed => Health::Starting,
            // If all agents restart together, `Starting` would leave the service without a route.
            None => Health::Unknown,
        }
    }
}

/// Rounds the load to the nearest step.
fn in_steps(load: u64) -> u64 {
    let half = LOAD_STEP / 2;
    load.min(LOAD_MAX).saturating_add(half) / LOAD_STEP * LOAD_STEP
}

pub(super) fn make(instance: InstanceAt, table: toml::Table) -> Result<Driver, SettingsError> {
    let peer = Peer {
        settings: Settings::parse(&instance, table)?,
        presence: PresenceSender::new(),
        hysteresis: Hysteresis::default(),
        due: Instant::now(),
        latest: LatestCheck::default(),
    };
    let watch = peer.presence.watch();
    Ok(Reconciler::new(peer).with_presence(watch).into())
}

impl Peer {
    async fn look(&mut self) -> Observation {
        if Instant::now() >= self.due {
            let checked = check::check(&self.settings).await;
            self.due = Instant::now() + self.settings.every;
            self.take_in(checked);
        }
        self.observation()
    }

    fn take_in(&mut self, checked: Result<Checked, Failed>) {
        let (rise, fall) = (self.settings.rise, self.settings.fall);
        self.hysteresis.count(checked.is_ok(), rise, fall);
        self.latest = match checked {
            Ok(checked) => LatestCheck {
                presence: Some(Presence::Running),
                load: checked.load,
                failure: None,
            },
            Err(failed) => LatestCheck {
                presence: Some(failed.presence),
                // A failed check reports no load. Keep the latest one.
                load: self.latest.load,
                failure: Some(failed.why),
            },
        };
        if let Some(presence) = self.latest.presence {
            self.presence.say(presence);
        }
    }

    fn observation(&self) -> Observation {
        Observation {
            continues: None,
            presence: self.latest.presence.unwrap_or(Presence::Unknown),
            run: 0,
            health: self.hysteresis.health(),
            role: Observed::Peer,
            position: Position::Unknown,
            stalled: Millis(0),
            writes: tenure_core::failover::Writes::Unknown,
            note: Note::truncated(self.latest.failure.as_deref().unwrap_or_default()),
            attributes: Attributes::default(),
            facts: InstanceFacts {
                load: self
                    .latest
                    .load
                    .map(in_steps)
                    .map(|load| u32::try_from(load).unwrap_or(u32::MAX)),
                ..InstanceFacts::default()
            },
        }
    }
}

const NO_ROLE: StoreError = StoreError::Unsupported {
    driver: "peer",
    why: "has no role, so it cannot be promoted, fenced or made a replica",
};

impl Store for Peer {
    type Facts = Observation;
    type Step = Infallible;

    async fn read(&mut self, _: Purpose<'_>) -> Result<Observation, StoreError> {
        Ok(self.look().await)
    }

    fn plan(_: &Observation, _: &Goal, _: &Attempt<Infallible>) -> Next<Infallible> {
        Next::Blocked(NO_ROLE.to_string())
    }

    async fn run(
        &mut self,
        step: &Infallible,
        _: &Observation,
        _: &WriteAccess,
    ) -> Result<(), StoreError> {
        match *step {}
    }

    async fn fence(&mut self, _: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        Err(NO_ROLE)
    }

    fn run_number(&self, facts: &Observation) -> u64 {
        facts.run
    }

    fn report(&mut self, facts: Observation) -> Observation {
        facts
    }

    async fn accept(&mut self, _: &mut StoreRequest) -> Result<(), StoreError> {
        Err(NO_ROLE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_rises_and_falls_after_consecutive_checks() {
        let mut hysteresis = Hysteresis::default();
        let mut feed = |checks: &str| -> Vec<Health> {
            let count = |check| {
                hysteresis.count(check == '+', 2, 3);
                hysteresis.health()
            };
            checks.chars().map(count).collect()
        };
        use Health::{Failing, Healthy, Starting, Unknown};
        assert_eq!(feed("+-+"), [Unknown, Starting, Starting]);
        assert_eq!(feed("+--+"), [Healthy; 4]);
        assert_eq!(feed("---"), [Healthy, Healthy, Failing]);
        assert_eq!(feed("+-++"), [Failing, Failing, Failing, Healthy]);
    }

    #[test]
    fn load_is_rounded_to_steps() {
        let message: Vec<u64> = [0, 4, 5, 37, 99, 5_000].map(in_steps).to_vec();
        assert_eq!(message, [0, 0, 10, 40, 100, 1_000]);
    }
}
