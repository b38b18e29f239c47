//! The settings of the `command` driver.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use tenure_core::values::Period;

use super::super::SettingsError;
use super::super::settings::{program, typed, within};

/// How long each verb may take by default, in milliseconds. `follow` may have to save and to load
/// data.
const DEFAULTS: [(&str, u64); 14] = [
    ("observe", 1_000),
    ("promote", 5_000),
    ("follow", 60_000),
    ("fence", 2_000),
    ("detach", 1_000),
    ("quiesce", 1_000),
    ("resume", 1_000),
    ("permit", 1_000),
    ("measure", 1_000),
    ("probe", 500),
    ("fetch", 600_000),
    ("drop", 60_000),
    ("verify", 600_000),
    ("room", 1_000),
];

/// The table as the operator writes it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawSettings {
    /// The program and the arguments that come before the verb.
    program: Vec<String>,
    /// How long each verb may take.
    #[serde(default)]
    within: BTreeMap<String, Period>,
    /// How old an observation may be before the program is run again.
    #[serde(default = "observe_every")]
    observe_every: Period,
    /// Whether the program manages copies of items.
    #[serde(default)]
    copies: bool,
}

fn observe_every() -> Period {
    Period::from_millis(500)
}

/// The settings, checked.
#[derive(Debug)]
pub(super) struct Settings {
    /// Not empty.
    pub(super) program: Vec<String>,
    within: BTreeMap<&'static str, Duration>,
    pub(super) observe_every: Duration,
    pub(super) copies: bool,
}

impl Settings {
    pub(super) fn parse(table: toml::Table) -> Result<Self, SettingsError> {
        let raw: RawSettings = typed(table)?;
        for verb in raw.within.keys() {
            if !DEFAULTS.iter().any(|(known, _)| known == verb) {
                let known: Vec<&str> = DEFAULTS.iter().map(|(known, _)| *known).collect();
                return Err(SettingsError(format!(
                    "within.{verb} is not a verb of a driver script. Use one of {}",
                    known.join(", ")
                )));
            }
        }
        let limit = |(verb, usual): (&'static str, u64)| {
            let set = raw.within.get(verb).copied();
            let key = format!("within.{verb}");
            let limit = within(
                &key,
                set.unwrap_or(Period::from_millis(usual)),
                10,
                3_600_000,
            )?;
            Ok((verb, limit))
        };
        Ok(Self {
            program: program("program", raw.program)?,
            within: DEFAULTS
                .into_iter()
                .map(limit)
                .collect::<Result<_, SettingsError>>()?,
            observe_every: within("observe_every", raw.observe_every, 10, 60_000)?,
            copies: raw.copies,
        })
    }

    pub(super) fn within(&self, verb: &str) -> Duration {
        let usual = Duration::from_secs(1);
        self.within.get(verb).copied().unwrap_or(usual)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_key_and_the_value() {
        let table = [
            ("", "missing field `program`"),
            ("program = []", "program = [] names no program"),
            ("program = ['a']\nx = 1", "unknown field `x`"),
            (
                "program = ['a']\n[within]\nfly = '1s'",
                "within.fly is not a verb of a driver script. Use one of observe, promote",
            ),
            (
                "program = ['a']\n[within]\nfence = '1ms'",
                "within.fence = \"1ms\": it must be from 10ms to",
            ),
            ("program = ['a']\nobserve_every = 'x'", "in `observe_every`"),
        ];
        for (text, sentence) in table {
            let refused = Settings::parse(text.parse().unwrap())
                .expect_err(text)
                .to_string();
            assert!(refused.contains(sentence), "{text}: {refused}");
        }
        let settings = Settings::parse(
            "program = ['a']\nwithin = {fence = '77ms'}"
                .parse()
                .unwrap(),
        );
        assert_eq!(settings.unwrap().within("fence"), Duration::from_millis(77));
    }
}
