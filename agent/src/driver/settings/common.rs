//! The keys of `settings` that the driver of every database has, with their defaults and bounds.

use std::path::PathBuf;
use std::time::Duration;

use serde::de::value::Error;
use serde::de::{DeserializeOwned, Error as _, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use tenure_core::values::{Endpoint, Period};

use super::{OnDiverged, ProcessSettings, SettingsError, Tls, TlsSettings, program, typed, within};
use crate::driver::net::PortOwner;
use crate::driver::{InstanceAt, rejoin};

/// The keys as an operator writes them.
#[derive(Deserialize)]
struct CommonKeys {
    endpoint: Option<Endpoint>,
    tls: Option<TlsSettings>,
    start: Option<Vec<String>>,
    stop: Option<Vec<String>>,
    kill_when_stuck: Option<bool>,
    connect_within: Option<Period>,
    answer_within: Option<Period>,
    fence_within: Option<Period>,
    link_within: Option<Period>,
    may_differ: Option<Vec<String>>,
    start_within: Option<Period>,
    probe_every: Option<Period>,
    on_diverged: Option<OnDiverged>,
    save_dir: Option<PathBuf>,
    saved_bytes_max: Option<u64>,
}

/// The defaults that depend on the store.
#[derive(Debug, Clone, Copy)]
pub struct StoreDefaults {
    /// That of [`CommonSettings::answer_within`].
    pub answer_within: Period,
    /// That of [`ProcessSettings::start_within`].
    pub start_within: Period,
}

/// The settings that every database has, checked.
#[derive(Debug)]
pub struct CommonSettings {
    /// Where the agent reaches the instance. By default this is the address that everybody uses.
    pub endpoint: Endpoint,
    /// None if the connections are not encrypted.
    pub tls: Option<Tls>,
    /// How the agent starts, probes and ends the process.
    pub process: ProcessSettings,
    /// How long one round trip may take.
    pub answer_within: Duration,
    /// How long a fence may take before the driver uses harsher means.
    pub fence_within: Duration,
    /// How long the agent waits for the link after it has attached the instance.
    pub link_within: Duration,
    /// The names of the store's settings that are not compared between the instances.
    pub may_differ: Vec<String>,
    /// Who may listen at the instance's port.
    pub owner: PortOwner,
    /// What happens to writes that exist only on this instance.
    pub on_diverged: OnDiverged,
    /// Where those writes are saved.
    pub save_dir: PathBuf,
    /// How many bytes of them are kept.
    pub saved_bytes_max: u64,
}

impl CommonSettings {
    /// Reads a table. `Own` is a struct with the keys that only this driver has.
    ///
    /// # Errors
    /// [`SettingsError`] names the key, the value and the right form. A retry cannot help.
    pub fn parse<Own: DeserializeOwned>(
        instance: &InstanceAt,
        table: toml::Table,
        defaults: StoreDefaults,
    ) -> Result<(Self, Own), SettingsError> {
        // With serde's `flatten`, errors would name no key, and unknown keys would pass.
        let (common_keys, own_keys) = (keys_of::<CommonKeys>(), keys_of::<Own>());
        let known = [common_keys, own_keys].concat();
        if let Some(key) = table.keys().find(|key| !known.contains(&key.as_str())) {
            let known = known.join("`, `");
            return Err(SettingsError(format!(
                "unknown field `{key}`, expected one of `{known}`"
            )));
        }
        let (common, own): (toml::Table, toml::Table) = table
            .into_iter()
            .partition(|(key, _)| common_keys.contains(&key.as_str()));
        let common = typed::<CommonKeys>(common)?.check(instance, defaults)?;
        Ok((common, typed(own)?))
    }
}

impl CommonKeys {
    fn check(
        self,
        instance: &InstanceAt,
        defaults: StoreDefaults,
    ) -> Result<CommonSettings, SettingsError> {
        let argv = |key, argv: Option<Vec<String>>| argv.map(|argv| program(key, argv)).transpose();
        let or_ms = |set: Option<Period>, default| set.unwrap_or(Period::from_millis(default));
        let start_within = self.start_within.unwrap_or(defaults.start_within);
        let answer_within = self.answer_within.unwrap_or(defaults.answer_within);
        let connect_within = or_ms(self.connect_within, 250);
        let endpoint = self.endpoint.unwrap_or(instance.endpoint.clone());
        Ok(CommonSettings {
            owner: PortOwner::new(&endpoint, &instance.directory),
            endpoint,
            process: ProcessSettings {
                start: argv("start", self.start)?,
                stop: argv("stop", self.stop)?,
                kill_when_stuck: self.kill_when_stuck.unwrap_or(false),
                start_within: within("start_within", start_within, 100, 600_000)?,
                probe_every: within("probe_every", or_ms(self.probe_every, 250), 20, 60_000)?,
                connect_within: within("connect_within", connect_within, 10, 10_000)?,
                needs_host_names: self.tls.is_some(),
            },
            tls: self.tls.map(Tls::load).transpose()?,
            answer_within: within("answer_within", answer_within, 10, 10_000)?,
            fence_within: within("fence_within", or_ms(self.fence_within, 500), 10, 60_000)?,
            link_within: within("link_within", or_ms(self.link_within, 100), 1, 10_000)?,
            may_differ: self.may_differ.unwrap_or_default(),
            on_diverged: self.on_diverged.unwrap_or(OnDiverged::SaveAndResync),
            save_dir: self.save_dir.unwrap_or(instance.directory.join("tails")),
            saved_bytes_max: self.saved_bytes_max.unwrap_or(rejoin::SAVED_BYTES_MAX),
        })
    }
}

/// The names of a struct's fields, as serde knows them.
fn keys_of<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut keys: &[&str] = &[];
    let _always_fails = T::deserialize(KeyReader(&mut keys));
    keys
}

/// A deserializer that only records for which fields it is asked.
struct KeyReader<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for KeyReader<'_> {
    type Error = Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom(""))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// Who sees to it that a restarted instance takes no writes before a promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnRestart {
    /// The agent, which also checks that all the time.
    Fence,
    /// The operator. The agent neither writes nor checks the instance's configuration.
    Leave,
}

#[cfg(test)]
mod tests {
    use tenure_core::values::ServiceName;

    use super::*;

    #[derive(Debug, Deserialize)]
    struct Own {
        port: Option<u16>,
    }

    fn parse(text: &str) -> Result<(CommonSettings, Own), SettingsError> {
        let instance = InstanceAt {
            service: ServiceName::new("db").unwrap(),
            endpoint: Endpoint::new("10.0.0.1:1").unwrap(),
            directory: PathBuf::from("/nowhere"),
        };
        let defaults = StoreDefaults {
            answer_within: Period::from_millis(70),
            start_within: Period::from_millis(700),
        };
        CommonSettings::parse(&instance, text.parse().unwrap(), defaults)
    }

    #[test]
    fn each_key_goes_to_its_owner_and_the_others_have_defaults() {
        let (common, own) = parse("port = 7\nfence_within = '2s'").unwrap();
        assert_eq!((own.port, common.fence_within.as_secs()), (Some(7), 2));
        assert_eq!(common.answer_within.as_millis(), 70);
        assert_eq!(common.endpoint.as_str(), "10.0.0.1:1");
        assert_eq!(common.save_dir, PathBuf::from("/nowhere/tails"));
    }

    #[test]
    fn an_error_names_the_key() {
        let table = [
            (
                "prot = 1",
                "unknown field `prot`, expected one of `endpoint`",
            ),
            ("prot = 1", "`saved_bytes_max`, `port`"),
            ("port = 'a'", "in `port`"),
            ("probe_every = 250", "in `probe_every`"),
            ("probe_every = '5ms'", "it must be from 20ms to 1m"),
        ];
        for (text, sentence) in table {
            let refused = parse(text).expect_err(text).to_string();
            assert!(refused.contains(sentence), "{text}: {refused}");
        }
    }
}
