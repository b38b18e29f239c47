//! Command-line arguments: the options that every command shares, and the parsers of values.

use clap::Args;
use std::{collections::BTreeMap, path::PathBuf, time::Duration};
use tenure_client::Login;
use tenure_core::{Attributes, Endpoint, NodeId, NodeName, NodeRef, Note};

/// The default of `--server`: the servers that `tenure dev` starts when its ports are free.
pub const SERVERS_DEFAULT: &str = "127.0.0.1:7410,127.0.0.1:7420,127.0.0.1:7430";

/// The time limit of a command without `--deadline`.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(10);

/// The options that every command shares.
#[derive(Debug, Clone, Args)]
pub struct Global {
    /// Servers to contact first; they name the other servers. With a login, the default is the login's servers
    #[arg(
        long,
        global = true,
        value_name = "HOST:PORT,..",
        env = "TENURE_SERVERS",
        value_delimiter = ',',
        default_value = SERVERS_DEFAULT,
        value_parser = endpoint
    )]
    pub server: Vec<Endpoint>,

    /// File with the identity for a secure cluster [default: the one that `tenure join` made here]
    #[arg(long, global = true, value_name = "FILE", env = "TENURE_LOGIN")]
    pub login: Option<PathBuf>,

    /// Print JSON for programs; errors are JSON too, on stderr
    #[arg(long, global = true)]
    pub json: bool,

    /// How long to try, such as 500ms, 10s or 2m; default: 10s, but 2m to move a primary or to change servers
    #[arg(long, global = true, value_name = "TIME", value_parser = duration)]
    pub deadline: Option<Duration>,

    /// Name to record in the history as the author of the change
    #[arg(long, global = true, value_name = "NAME", env = "TENURE_ACTOR", value_parser = note, hide = true)]
    pub actor: Option<Note>,
}

impl Global {
    /// The identity of the command. None for an open cluster.
    ///
    /// # Errors
    /// When the file is missing, damaged, or open to other users.
    pub fn login(&self) -> Result<Option<Login>, crate::exit::Failure> {
        Ok(self.login.as_ref().map(Login::load).transpose()?)
    }

    /// The time limit of a command, which includes its `--wait`.
    pub fn deadline(&self) -> Duration {
        self.deadline.unwrap_or(DEADLINE_DEFAULT)
    }
}

/// Parses an address of the form `HOST:PORT`.
pub fn endpoint(text: &str) -> Result<Endpoint, String> {
    Endpoint::new(text).map_err(|why| why.to_string())
}

/// Parses a short free text, such as the value of `--reason`.
pub fn note(text: &str) -> Result<Note, String> {
    Note::new(text).map_err(|why| why.to_string())
}

/// Parses a node's name, or its number as `id:7`.
pub fn node(text: &str) -> Result<NodeRef, String> {
    if let Some(number) = text.strip_prefix("id:") {
        let id = number
            .parse()
            .map_err(|_| "after id: a number is needed, as in id:7".to_owned())?;
        return Ok(NodeRef::Id(NodeId(id)));
    }
    NodeName::new(text)
        .map(NodeRef::Name)
        .map_err(|why| format!("{why}; or give its number as id:7"))
}

/// A length of time such as `500ms`, `10s`, `2m` or `4h`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let wrong = || "a whole number with ms, s, m or h is needed, as in 500ms or 10s".to_owned();
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let number: u64 = digits.parse().map_err(|_| wrong())?;
    let ms: u64 = match &text[digits.len()..] {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        _ => return Err(wrong()),
    };
    match number.checked_mul(ms) {
        Some(0) => Err("it must be longer than 0".to_owned()),
        Some(ms) if ms <= 366 * 24 * 3_600_000 => Ok(Duration::from_millis(ms)),
        Some(_) | None => Err("it must be at most a year".to_owned()),
    }
}

/// Parses an argument of the form `KEY=VALUE`.
pub fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text
        .split_once('=')
        .ok_or("KEY=VALUE is needed, as in disk=nvme")?;
    if key.is_empty() {
        return Err("the key before = is empty".to_owned());
    }
    Ok((key.to_owned(), value.to_owned()))
}

/// Adds the pairs of `set` to `before`, removes the keys of `unset`, and checks the result.
///
/// # Errors
/// When there are too many pairs, or one is too long or contains control characters.
pub fn attributes(
    before: &Attributes,
    set: &[(String, String)],
    unset: &[String],
) -> Result<Attributes, crate::exit::Failure> {
    let mut pairs: BTreeMap<String, String> = before.clone().into();
    pairs.retain(|key, _| !unset.contains(key));
    pairs.extend(set.iter().cloned());
    Attributes::new(pairs).map_err(crate::exit::Failure::invalid)
}

#[cfg(test)]
#[path = "args_tests.rs"]
mod lines;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit() {
        let table = [
            ("500ms", Some(500)),
            ("10s", Some(10_000)),
            ("2m", Some(120_000)),
            ("4h", Some(14_400_000)),
            ("10", None),
            ("0s", None),
            ("s", None),
            ("-1s", None),
            ("1.5s", None),
            ("1d", None),
            ("99999999999999999999s", None),
            ("18446744073709551615h", None),
            ("9000h", None),
        ];
        for (text, ms) in table {
            assert_eq!(duration(text).ok(), ms.map(Duration::from_millis), "{text}");
        }
    }

    #[test]
    fn nodes_are_named_or_numbered() {
        assert_eq!(node("id:7"), Ok(NodeRef::Id(NodeId(7))));
        assert_eq!(node("7"), Ok(NodeRef::Name(NodeName::new("7").unwrap())));
        assert_eq!(
            node("db-1"),
            Ok(NodeRef::Name(NodeName::new("db-1").unwrap()))
        );
        assert!(node("id:x").is_err());
        assert!(node("Db").unwrap_err().contains("id:7"));
    }

    #[test]
    fn pairs_have_a_key_and_a_value() {
        assert_eq!(pair("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert_eq!(pair("a="), Ok(("a".to_owned(), String::new())));
        assert!(pair("a").is_err());
        assert!(pair("=b").is_err());
    }

    #[test]
    fn labels_are_added_replaced_and_removed() {
        let before = attributes(
            &Attributes::default(),
            &[pair("a=1").unwrap(), pair("b=2").unwrap()],
            &[],
        );
        let after =
            attributes(&before.unwrap(), &[pair("b=3").unwrap()], &["a".to_owned()]).unwrap();
        assert_eq!(after.iter().collect::<Vec<_>>(), [("b", "3")]);
    }
}
