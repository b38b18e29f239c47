//! Compares the settings of an instance with what they should be, at every observation.
//!
//! Without this, the agent would miss an operator's change, a reloaded configuration file or a restart of the
//! store. Each time, the driver lists its [`Setting`]s. [`Upkeep`] picks those that differ, and the driver
//! repairs them. [`Upkeep`] keeps one sentence on each repair.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How long a repair stays in the instance's remark, so that an operator can see it.
const TOLD_FOR: Duration = Duration::from_secs(60);

/// One setting that the agent keeps at its value. Operators see the values, so never put a secret here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct Setting {
    /// The store's own name of the setting, such as `min-replicas-to-write`.
    pub(in super::super) name: String,
    pub(in super::super) wanted: String,
    /// The setting's present value. None if the store has no such setting.
    pub(in super::super) found: Option<String>,
}

impl Setting {
    pub(in super::super) fn new(
        name: impl Into<String>,
        wanted: impl Into<String>,
        found: Option<&str>,
    ) -> Self {
        Self {
            name: name.into(),
            wanted: wanted.into(),
            found: found.map(str::to_owned),
        }
    }

    fn holds(&self) -> bool {
        self.found.as_ref() == Some(&self.wanted)
    }
}

/// The recent repairs, and the settings that the agent cannot repair.
#[derive(Debug, Default)]
pub(in super::super) struct Upkeep {
    repaired: BTreeMap<String, Instant>,
    refused: BTreeMap<String, String>,
}

impl Upkeep {
    /// The settings that the driver has to repair. A setting that is correct again is no longer reported.
    pub(in super::super) fn differing(&mut self, facts: Vec<Setting>) -> Vec<Setting> {
        let (right, wrong): (Vec<Setting>, Vec<Setting>) =
            facts.into_iter().partition(Setting::holds);
        for fact in right {
            self.refused.remove(&fact.name);
        }
        wrong
    }

    /// Notes whether the repair of a setting has worked, or why not.
    pub(in super::super) fn tried(&mut self, fact: &Setting, result: Result<(), String>) {
        let Setting { name, wanted, .. } = fact;
        let found = fact.found.as_deref();
        match result {
            Ok(()) => {
                let was = match found {
                    Some("") => "was empty".to_owned(),
                    Some(found) => format!("was {found}"),
                    None => "was missing".to_owned(),
                };
                self.refused.remove(name);
                self.repaired(format!("{name} {was}: the agent set it to {wanted} again"));
            }
            Err(why) => {
                let is = found.unwrap_or("missing");
                self.wrong(name, format!("{name} is {is} and must be {wanted}: {why}"));
            }
        }
    }

    /// Notes a problem that only an operator can repair.
    pub(in super::super) fn wrong(&mut self, name: &str, said: String) {
        let known = self.refused.insert(name.to_owned(), said.clone());
        if known.as_ref() != Some(&said) {
            tracing::warn!("{said}");
        }
    }

    /// Notes a repair that is not about a [`Setting`].
    pub(in super::super) fn repaired(&mut self, said: String) {
        let known = self.repaired.insert(said.clone(), Instant::now());
        if known.is_none() {
            tracing::warn!("{said}");
        }
    }

    /// One sentence on each problem that the agent cannot repair.
    pub(in super::super) fn troubles(&self) -> Vec<String> {
        self.refused.values().cloned().collect()
    }

    /// One sentence on each repair of the last minute.
    pub(in super::super) fn repairs(&mut self, now: Instant) -> Vec<String> {
        self.repaired
            .retain(|_, at| now.saturating_duration_since(*at) < TOLD_FOR);
        self.repaired.keys().cloned().collect()
    }

    /// Forgets everything, because the instance's process is a new one.
    pub(in super::super) fn forget(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acks(found: Option<&str>) -> Setting {
        Setting::new("min-replicas-to-write", "1", found)
    }

    #[test]
    fn a_repair_is_reported_for_a_minute() {
        let mut upkeep = Upkeep::default();
        assert_eq!(upkeep.differing(vec![acks(Some("1"))]), []);
        let wrong = upkeep.differing(vec![acks(Some("0")), acks(Some("1"))]);
        assert_eq!(wrong, [acks(Some("0"))]);
        upkeep.tried(&wrong[0], Ok(()));
        let said = "min-replicas-to-write was 0: the agent set it to 1 again";
        let now = Instant::now();
        assert_eq!(upkeep.repairs(now), [said]);
        assert_eq!(upkeep.troubles(), Vec::<String>::new());
        assert_eq!(upkeep.repairs(now + TOLD_FOR), Vec::<String>::new());
    }

    #[test]
    fn a_refused_setting_is_reported_until_it_is_correct() {
        let mut upkeep = Upkeep::default();
        for _ in 0..2 {
            let wrong = upkeep.differing(vec![acks(None)]);
            upkeep.tried(&wrong[0], Err("NOPERM".to_owned()));
            let said = "min-replicas-to-write is missing and must be 1: NOPERM";
            assert_eq!(upkeep.troubles(), [said]);
        }
        assert_eq!(upkeep.differing(vec![acks(Some("1"))]), []);
        assert_eq!(upkeep.troubles(), Vec::<String>::new());
    }
}
