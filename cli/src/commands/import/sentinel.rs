//! Reads a `sentinel.conf`.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use tenure_core::values::{Endpoint, TextError};

/// The arguments of each setting, by its name in lower case.
pub(super) type Settings = BTreeMap<String, Vec<String>>;

/// One primary that the Sentinels watch.
pub(super) struct Monitored {
    pub(super) name: String,
    /// The primary, then its replicas.
    pub(super) instances: Vec<Endpoint>,
    pub(super) settings: Settings,
    /// The usual names of the renamed commands.
    pub(super) renamed: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct Setup {
    pub(super) monitored: Vec<Monitored>,
    /// The Sentinel of this file, then the others.
    pub(super) sentinels: Vec<Endpoint>,
    pub(super) settings: Settings,
    /// The users with a password.
    pub(super) users: Vec<String>,
    /// The users without one.
    pub(super) open_users: Vec<String>,
}

/// Why a `sentinel.conf` cannot be imported, as a sentence. No error repeats a line, which may hold
/// a password.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParseError {
    #[error("In line {number}, {why}")]
    Line {
        number: usize,
        #[source]
        why: LineError,
    },
    #[error(
        "No line begins with `sentinel monitor`, so this is not the configuration of a Sentinel. Import a \
         Sentinel's sentinel.conf instead"
    )]
    NothingMonitored,
    #[error("The Sentinel's own address is invalid: {0}")]
    OwnAddress(#[source] TextError),
}

/// What is wrong with one line.
#[derive(Debug, thiserror::Error)]
pub(super) enum LineError {
    #[error("a quote is not closed, or no space follows it")]
    OpenQuote,
    #[error("the name {0:?} must be unique, in ASCII and without spaces")]
    Name(String),
    #[error("`sentinel {0}` has the wrong number of arguments")]
    Arguments(String),
    #[error(
        "a setting refers to a primary that has no `sentinel monitor` line. Correct the name, or put that line \
         before the setting"
    )]
    NotMonitored,
    #[error("the address is invalid: {0}")]
    Address(#[from] TextError),
}

/// `host` overrides the address of this Sentinel.
pub(super) fn parse(text: &str, host: Option<&str>) -> Result<Setup, ParseError> {
    let mut setup = Setup::default();
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let words = words(line).ok_or(ParseError::Line {
            number,
            why: LineError::OpenQuote,
        })?;
        lines.push((number, words));
    }
    // Sentinel accepts the settings of a primary before its `monitor` line.
    lines.sort_by_key(|(_, words)| words.get(1).is_none_or(|word| word != "monitor"));
    for (number, words) in &lines {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        setup.take(&words).map_err(|why| ParseError::Line {
            number: *number,
            why,
        })?;
    }
    if setup.monitored.is_empty() {
        return Err(ParseError::NothingMonitored);
    }
    let own = setup.own_endpoint(host).map_err(ParseError::OwnAddress)?;
    setup.sentinels.retain(|sentinel| *sentinel != own);
    setup.sentinels.insert(0, own);
    Ok(setup)
}

impl Setup {
    fn take(&mut self, words: &[&str]) -> Result<(), LineError> {
        let owned = |words: &[&str]| words.iter().map(ToString::to_string).collect();
        match *words {
            ["sentinel", "monitor", name, host, port, _quorum] => {
                if name.is_empty()
                    || !name.bytes().all(|byte| byte.is_ascii_graphic())
                    || self.find(name).is_ok()
                {
                    return Err(LineError::Name(name.to_owned()));
                }
                self.monitored.push(Monitored {
                    name: name.to_owned(),
                    instances: vec![endpoint(host, port)?],
                    settings: Settings::new(),
                    renamed: BTreeSet::new(),
                });
            }
            [
                "sentinel",
                "known-replica" | "known-slave",
                name,
                host,
                port,
            ] => {
                add(&mut self.find(name)?.instances, endpoint(host, port)?);
            }
            // Sentinel marks an address that another Sentinel has taken over by the port 0.
            ["sentinel", "known-sentinel", _, _, "0", ..] | [] => {}
            ["sentinel", "rename-command", name, usual, _] => {
                self.find(name)?.renamed.insert(usual.to_uppercase());
            }
            ["sentinel", "known-sentinel", _, host, port, ..] => {
                add(&mut self.sentinels, endpoint(host, port)?)
            }
            [
                "sentinel",
                key @ ("monitor" | "known-replica" | "known-slave" | "known-sentinel"),
                ..,
            ] => {
                return Err(LineError::Arguments(key.to_owned()));
            }
            ["sentinel", key, name, _, ..] => {
                self.find(name)?
                    .settings
                    .insert(key.to_owned(), owned(&words[3..]));
            }
            ["user", name, ref rules @ ..] => self.take_user(name, rules),
            ["sentinel", key, ref rest @ ..] | [key, ref rest @ ..] => {
                self.settings.insert(key.to_owned(), owned(rest));
            }
        }
        Ok(())
    }

    fn take_user(&mut self, name: &str, rules: &[&str]) {
        if rules.contains(&"on") && rules.iter().any(|rule| rule.starts_with(['>', '#'])) {
            self.users.push(name.to_owned());
        } else if rules.contains(&"on") && rules.contains(&"nopass") {
            self.open_users.push(name.to_owned());
        }
    }

    /// Whether clients need no password, although a user with one exists.
    pub(super) fn is_half_open(&self) -> bool {
        let is_open = self.open_users.iter().any(|user| user == "default");
        is_open && self.get("requirepass").is_none() && !self.users.is_empty()
    }

    fn find(&mut self, name: &str) -> Result<&mut Monitored, LineError> {
        let found = self
            .monitored
            .iter_mut()
            .find(|monitored| monitored.name == name);
        found.ok_or(LineError::NotMonitored)
    }

    /// The first argument of a setting. An empty one, or 0, turns a setting off.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        let first = self.settings.get(key)?.first()?.as_str();
        Some(first).filter(|argument| !matches!(*argument, "" | "0"))
    }

    pub(super) fn port(&self) -> &str {
        self.get("tls-port").or(self.get("port")).unwrap_or("26379")
    }

    fn own_endpoint(&self, host: Option<&str>) -> Result<Endpoint, TextError> {
        let bound = self.settings.get("bind").into_iter().flatten();
        let bound =
            bound.filter_map(|address| address.trim_start_matches('-').parse::<IpAddr>().ok());
        let bound = bound
            .filter(|ip| !ip.is_unspecified())
            .min_by_key(IpAddr::is_loopback);
        let bound = bound.map(|ip| ip.to_string());
        let host = host.or(self.get("announce-ip")).or(bound.as_deref());
        let port = self.get("announce-port").unwrap_or(self.port());
        endpoint(host.unwrap_or(UNKNOWN_HOST), port)
    }
}

/// The placeholder for the host of a Sentinel that listens on all addresses.
pub(super) const UNKNOWN_HOST: &str = "this-host.invalid";

fn add(all: &mut Vec<Endpoint>, one: Endpoint) {
    if !all.contains(&one) {
        all.push(one);
    }
}

fn endpoint(host: &str, port: &str) -> Result<Endpoint, TextError> {
    let text = if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    };
    Endpoint::new(&text)
}

/// Splits a line. The name of the setting becomes lower case.
fn words(line: &str) -> Option<Vec<String>> {
    let mut words = tenure_redis::configuration_words(line)?;
    let is_long = words
        .first()
        .is_some_and(|word| word.eq_ignore_ascii_case("sentinel"));
    for word in words.iter_mut().take(1 + usize::from(is_long)) {
        word.make_ascii_lowercase();
    }
    Some(words)
}
