//! Reads a driver's settings, and checks the values that their types do not check.

mod common;
mod secret;
mod store;
mod tls;

pub use common::{CommonSettings, OnRestart, StoreDefaults};
pub use secret::{Secret, StoreLogin, read_secret};
pub use store::{OnDiverged, ProcessSettings, StoreSetting, Treatment, settings_table};
pub use tls::{Pem, Tls, TlsCheck, TlsSettings, days_left};

use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tenure_core::values::Period;

/// Why the settings of a driver are invalid. The sentence names the key, the value and the right
/// form. A retry cannot help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub String);

/// Reads the settings from a table. The error names the key that is wrong. Its value may be a
/// password.
pub fn typed<T: DeserializeOwned>(settings: toml::Table) -> Result<T, SettingsError> {
    T::deserialize(settings)
        .map_err(|error| SettingsError(tenure_host::secret::without_values(&error.to_string())))
}

/// Checks that a time is from `least` to `most` milliseconds.
pub fn within(key: &str, value: Period, least: u64, most: u64) -> Result<Duration, SettingsError> {
    let refused = |why| SettingsError(format!("{key} = \"{value}\": {why}"));
    value.between(least, most).map_err(refused)
}

/// Checks a program with its arguments. Neither the list nor its first member may be empty.
pub fn program(key: &str, argv: Vec<String>) -> Result<Vec<String>, SettingsError> {
    match argv.first() {
        Some(program) if !program.is_empty() => Ok(argv),
        Some(_) | None => Err(SettingsError(format!(
            "{key} = {argv:?} names no program. Use [\"PROGRAM\", \"ARGUMENT\", ...]"
        ))),
    }
}

/// The bytes of a file that a setting names.
pub fn read(key: &str, path: &Path) -> Result<Vec<u8>, SettingsError> {
    std::fs::read(path).map_err(|error| {
        let path = path.display().to_string();
        SettingsError(format!("{key} = {path:?} cannot be read ({error})"))
    })
}

/// Like [`read`], for a secret. Refuses a file to which other users have access.
pub fn read_private(key: &str, path: &Path) -> Result<Vec<u8>, SettingsError> {
    tenure_host::secret::read(path)
        .map_err(|why| SettingsError(format!("{key} cannot be used: {why}")))
}
