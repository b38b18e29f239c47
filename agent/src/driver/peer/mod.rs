//! The driver of a peer: an instance without a role. It only checks whether the peer can serve requests.

mod check;
mod settings;

use tenure_core::agent::{Action, ActionResult, Observation, Observed};
use tenure_core::{Attributes, Health, InstanceFacts, Millis, Note, Position, Presence};
use tokio::time::Instant;

use super::presence::PresenceSender;
use super::{Driver, DriverError, DriverFuture, InstanceAt, PresenceWatch, SettingsError};
use check::{Checked, Failed};
use settings::Settings;

/// The agent rounds the load to this step. Every change of the load goes to every watcher of the service.
const LOAD_STEP: u64 = 10;
const LOAD_MAX: u64 = 1_000;

/// The driver of one peer.
pub(super) struct Peer {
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
}

impl Hysteresis {
    fn count(&mut self, well: bool, rise: u32, fall: u32) {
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
            None => Health::Starting,
        }
    }
}

/// Rounds the load to the nearest step.
fn in_steps(load: u64) -> u64 {
    let half = LOAD_STEP / 2;
    load.min(LOAD_MAX).saturating_add(half) / LOAD_STEP * LOAD_STEP
}

impl Peer {
    pub(super) fn parse(instance: InstanceAt, table: toml::Table) -> Result<Self, SettingsError> {
        Ok(Self {
            settings: Settings::parse(&instance, table)?,
            presence: PresenceSender::new(),
            hysteresis: Hysteresis::default(),
            due: Instant::now(),
            latest: LatestCheck::default(),
        })
    }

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
            presence: self.latest.presence.unwrap_or(Presence::Unknown),
            run: 0,
            health: self.hysteresis.health(),
            role: Observed::Peer,
            position: Position::Unknown,
            stalled: Millis(0),
            writes: tenure_core::Writes::Unknown,
            note: Note::truncated(self.latest.failure.as_deref().unwrap_or_default()),
            attributes: Attributes::default(),
            facts: InstanceFacts {
                load: self
                    .latest
                    .load
                    .map(in_steps)
                    .map(|it| u32::try_from(it).unwrap_or(u32::MAX)),
                ..InstanceFacts::default()
            },
        }
    }
}

impl Driver for Peer {
    fn observe(&mut self) -> DriverFuture<'_, Observation> {
        Box::pin(self.look())
    }

    fn act(&mut self, _: Action) -> DriverFuture<'_, Result<ActionResult, DriverError>> {
        Box::pin(std::future::ready(Err(DriverError::Unsupported {
            driver: "peer",
            why: "has no role, so it cannot be promoted, fenced or made a replica",
        })))
    }

    fn presence(&mut self) -> PresenceWatch {
        self.presence.watch()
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
        use Health::{Failing, Healthy, Starting};
        assert_eq!(feed("+-+"), [Starting; 3]);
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
