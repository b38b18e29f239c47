//! A place in a topology file. It reads values there, and its errors name the place.

use crate::fields;
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, fmt};
use toml::{Table, Value};

/// Values longer than this are cut in errors.
const SHOWN_CHARS_MAX: usize = 60;

/// Why a topology file is unusable. The cluster received no command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopologyError {
    /// The file is unreadable.
    #[error("{file}: {why}; name a readable topology file")]
    Unreadable {
        /// The name of the topology file.
        file: String,
        /// The error of the system.
        why: String,
    },
    /// The file is not valid TOML.
    #[error("{file}: invalid TOML: {why}")]
    Syntax {
        /// The name of the topology file.
        file: String,
        /// The error of the parser, with line and column.
        why: String,
    },
    /// A key has an invalid value.
    #[error("{file}: {key} = {value}: {right}")]
    Value {
        /// The name of the topology file.
        file: String,
        /// The key with its full path.
        key: String,
        /// The invalid value.
        value: String,
        /// What is allowed.
        right: String,
    },
    /// A key is missing, or is not allowed here.
    #[error("{file}: {key}: {right}")]
    Key {
        /// The name of the topology file.
        file: String,
        /// The key with its full path.
        key: String,
        /// What is allowed.
        right: String,
    },
}

/// A place in the file: a key with its full path.
pub(super) struct Place<'a> {
    file: &'a str,
    path: String,
}

impl<'a> Place<'a> {
    pub(super) fn root(file: &'a str) -> Self {
        Self {
            file,
            path: String::new(),
        }
    }

    pub(super) fn at(&self, key: &str) -> Self {
        let key = quoted(key);
        let path = if self.path.is_empty() {
            key
        } else {
            format!("{}.{key}", self.path)
        };
        Self {
            file: self.file,
            path,
        }
    }

    /// The error for an invalid value at this place.
    pub(super) fn wrong(&self, value: &Value, right: &str) -> TopologyError {
        TopologyError::Value {
            file: self.file.to_owned(),
            key: self.path.clone(),
            value: shown(value),
            right: right.to_owned(),
        }
    }

    /// The error for a key that is not allowed under this place.
    pub(super) fn wrong_key(&self, key: &str, right: &str) -> TopologyError {
        self.at(key).not_here(right)
    }

    /// The error for a missing key.
    pub(super) fn missing(&self, needed: &str) -> TopologyError {
        self.not_here(&format!("missing; set it to {needed}"))
    }

    fn not_here(&self, right: &str) -> TopologyError {
        TopologyError::Key {
            file: self.file.to_owned(),
            key: self.path.clone(),
            right: right.to_owned(),
        }
    }

    /// Refuses every key that is not in `allowed`.
    pub(super) fn only(
        &self,
        table: &Table,
        allowed: &[impl AsRef<str>],
    ) -> Result<(), TopologyError> {
        let allowed: Vec<&str> = allowed.iter().map(AsRef::as_ref).collect();
        match table.keys().find(|key| !allowed.contains(&key.as_str())) {
            None => Ok(()),
            Some(key) => Err(self.wrong_key(
                key,
                &format!("unknown key; the keys here are {}", allowed.join(", ")),
            )),
        }
    }

    pub(super) fn as_table<'v>(&self, value: &'v Value) -> Result<&'v Table, TopologyError> {
        value
            .as_table()
            .ok_or_else(|| self.wrong(value, "must be a table"))
    }

    pub(super) fn text<'v>(
        &self,
        table: &'v Table,
        key: &str,
    ) -> Result<Option<&'v str>, TopologyError> {
        let wrong = |value: &Value| self.at(key).wrong(value, "must be a text in quotes");
        table
            .get(key)
            .map(|value| value.as_str().ok_or_else(|| wrong(value)))
            .transpose()
    }

    /// `base`, with the fields that `table` sets. serde's errors name no key, so the keys are set one by one.
    pub(super) fn over<T: Serialize + DeserializeOwned>(
        &self,
        mut base: T,
        table: &Table,
    ) -> Result<T, TopologyError> {
        let known = fields::of(&base);
        self.only(table, &Vec::from_iter(known.keys()))?;
        for (key, value) in table {
            let here = self.at(key);
            let nested = value.as_table().filter(|_| known[key].is_object());
            for (inner, value) in nested.into_iter().flatten() {
                let alone = Table::from_iter([(inner.clone(), value.clone())]);
                with(&base, key, Value::Table(alone))
                    .map_err(|right| here.at(inner).wrong(value, &right))?;
            }
            base = with(&base, key, value.clone()).map_err(|right| here.wrong(value, &right))?;
        }
        Ok(base)
    }

    /// A whole number from 0 to `max`.
    pub(super) fn number<N>(
        &self,
        table: &Table,
        key: &str,
        max: N,
    ) -> Result<Option<N>, TopologyError>
    where
        N: TryFrom<i64> + PartialOrd + fmt::Display + Copy,
    {
        let Some(value) = table.get(key) else {
            return Ok(None);
        };
        let number = value
            .as_integer()
            .and_then(|number| N::try_from(number).ok());
        match number.filter(|number| *number <= max) {
            Some(number) => Ok(Some(number)),
            None => {
                let right = format!("must be a whole number from 0 to {max}");
                Err(self.at(key).wrong(value, &right))
            }
        }
    }

    /// Everything in the table under `key`. Empty if the key is missing.
    pub(super) fn each<K: Ord, V>(
        &self,
        table: &Table,
        key: &str,
        name: impl Fn(&Place<'_>, &str) -> Result<K, TopologyError>,
        read: impl Fn(&Place<'_>, &Value) -> Result<V, TopologyError>,
    ) -> Result<BTreeMap<K, V>, TopologyError> {
        let Some(value) = table.get(key) else {
            return Ok(BTreeMap::new());
        };
        let here = self.at(key);
        let entries = here.as_table(value)?.iter();
        entries
            .map(|(key, value)| Ok((name(&here, key)?, read(&here.at(key), value)?)))
            .collect()
    }
}

/// `base` with one field replaced. The error says what the field allows, without the names of Rust's types.
fn with<T: Serialize + DeserializeOwned>(base: &T, key: &str, value: Value) -> Result<T, String> {
    let mut table = Table::try_from(base).map_err(|why| why.to_string())?;
    table.insert(key.to_owned(), value);
    table.try_into().map_err(|why: toml::de::Error| {
        match why.message().rsplit(", expected ").next() {
            Some("u32") => format!("must be a whole number from 0 to {}", u32::MAX),
            Some("u64") => "must be a whole number, 0 or more".to_owned(),
            Some("a boolean") => "must be true or false".to_owned(),
            Some("a string") => "must be a text in quotes".to_owned(),
            Some("a map") => "must be a table".to_owned(),
            _ => why.message().to_owned(),
        }
    })
}

fn quoted(key: &str) -> String {
    let bare = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !key.is_empty() && key.chars().all(bare) {
        key.to_owned()
    } else {
        format!("{key:?}")
    }
}

fn shown(value: &Value) -> String {
    let text = match value {
        Value::Table(_) => "{…}".to_owned(),
        Value::Array(_) => "[…]".to_owned(),
        Value::String(text) => format!("{text:?}"),
        Value::Integer(_) | Value::Float(_) | Value::Boolean(_) | Value::Datetime(_) => {
            value.to_string()
        }
    };
    if text.chars().count() <= SHOWN_CHARS_MAX {
        return text;
    }
    let cut: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    format!("{cut}…")
}
