//! The role and the data of an instance, and the commands of its node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Maximum number of keys. It is small because a replica receives all of them after each change.
const KEYS_MAX: usize = 4_096;

/// The role of an instance.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum StandInRole {
    /// Takes no writes, and has no replicas.
    #[default]
    Fenced,
    /// Takes no writes; its replicas stay attached.
    HandsOver,
    /// Takes writes.
    Primary,
    /// Follows the instance at this endpoint.
    Follows(String),
}

/// The replication position of an instance: a history, and the number of changes in it. The history
/// is empty at first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Track {
    pub history: String,
    pub offset: u64,
}

/// An instance.
#[derive(Debug, Default)]
pub struct StandInState {
    pub role: StandInRole,
    pub values: BTreeMap<String, String>,
    pub at: Track,
    /// The previous history, up to the point where the current one branched off.
    before: Track,
    /// The position of each attached replica, and the number of its connection.
    pub attached: BTreeMap<String, (u64, u64)>,
    /// The replicas that may attach.
    permits: BTreeSet<String>,
    /// The primary rejects writes with fewer attached replicas.
    least: usize,
    /// When the latest pause of the writes began, and how long it lasts.
    pause: Option<(Instant, Duration)>,
    epoch: u64,
    /// Whether the instance was primary and has not followed another one since.
    pub was_primary: bool,
    /// How its history compared with the new primary's when it rejoined as replica.
    pub rejoin: Option<String>,
    /// Whether the instance has received data from its primary.
    pub linked: bool,
    /// Counts the changes of role. Tasks of an earlier role see the change and stop.
    pub turn: u64,
}

impl StandInState {
    /// Whether a write would be taken now. The error is the answer to the client.
    fn admit(&self) -> Result<(), &'static str> {
        if self.role != StandInRole::Primary {
            return Err("READONLY this instance takes no writes");
        }
        if self.attached.len() < self.least {
            return Err("NOREPLICAS too few replicas are attached");
        }
        Ok(())
    }

    /// How much longer writes wait. A pause ends by itself, because the node may die during it.
    pub fn paused_for(&self) -> Duration {
        self.pause.map_or(Duration::ZERO, |(began, lasting)| {
            lasting.saturating_sub(began.elapsed())
        })
    }

    /// A write of a client. The error is the answer to the client.
    pub fn set(&mut self, key: &str, value: &str) -> Result<u64, &'static str> {
        self.admit()?;
        if !self.paused_for().is_zero() {
            return Err("PAUSED the role is about to move");
        }
        if self.values.len() >= KEYS_MAX && !self.values.contains_key(key) {
            return Err("FULL there is no room for another key");
        }
        self.values.insert(key.to_owned(), value.to_owned());
        self.at.offset += 1;
        Ok(self.at.offset)
    }

    pub fn may_attach(&self, replica: &str) -> bool {
        self.permits.contains(replica)
            && matches!(self.role, StandInRole::Primary | StandInRole::HandsOver)
    }

    /// How many replicas have reached this position.
    pub fn have(&self, offset: u64) -> usize {
        let offsets = self.attached.values();
        offsets.filter(|(has, _)| *has >= offset).count()
    }

    /// Compares the history of a replica with this one.
    pub fn compare(&self, replica: &Track) -> &'static str {
        let shared = [&self.at, &self.before].into_iter();
        let mut shared = shared.filter(|track| track.history == replica.history);
        let fork = shared
            .next()
            .map_or(0, |track| track.offset.min(replica.offset));
        match (replica.offset > fork, self.at.offset > fork) {
            (false, false) => "identical",
            (false, true) => "behind",
            (true, false) => "ahead",
            (true, true) => "diverged",
        }
    }

    /// Carries out a command of the node; the error is a sentence.
    pub fn obey(&mut self, words: &[&str]) -> Result<(), String> {
        match words {
            ["STATE"] => {}
            ["PROMOTE", epoch, least, pause_ms, replicas @ ..] => {
                let epoch = number(epoch)?;
                let least = number(least)?;
                let pause = Duration::from_millis(number(pause_ms)?);
                if self.role != StandInRole::Primary || self.epoch != epoch {
                    self.turn_to(StandInRole::Primary);
                    let history = format!("{epoch}.{}", std::process::id());
                    let offset = self.at.offset;
                    self.before = std::mem::replace(&mut self.at, Track { history, offset });
                }
                self.epoch = epoch;
                self.least = usize::try_from(least).unwrap_or(usize::MAX);
                self.pause = Some((Instant::now(), pause));
                self.was_primary = true;
                self.permit(replicas);
            }
            ["FOLLOW", primary] => {
                let role = StandInRole::Follows((*primary).to_owned());
                if self.role != role {
                    self.rejoin = None;
                    self.turn_to(role);
                }
            }
            ["FENCE", replicas @ ..]
                if !replicas.is_empty()
                    && matches!(self.role, StandInRole::Primary | StandInRole::HandsOver) =>
            {
                self.role = StandInRole::HandsOver;
                self.pause = None;
                self.permit(replicas);
            }
            ["FENCE", ..] => self.turn_to(StandInRole::Fenced),
            _ => {
                return Err(
                    "ERR unknown command: the stand-in knows PING, GET, SET and WAIT".to_owned(),
                );
            }
        }
        Ok(())
    }

    fn permit(&mut self, replicas: &[&str]) {
        self.permits = replicas
            .iter()
            .map(|replica| (*replica).to_owned())
            .collect();
        self.attached
            .retain(|replica, _| self.permits.contains(replica));
    }

    fn turn_to(&mut self, role: StandInRole) {
        self.role = role;
        self.turn += 1;
        self.linked = false;
        self.pause = None;
        self.attached.clear();
    }

    /// The state for the node: role, process id, history or `-`, offset, result of the rejoin or
    /// `-`.
    pub fn reply(&self) -> String {
        let role = match self.role {
            StandInRole::Fenced | StandInRole::HandsOver => "fenced",
            StandInRole::Primary if self.admit().is_ok() => "primary",
            StandInRole::Primary => "lonely",
            StandInRole::Follows(_) if self.linked => "linked",
            StandInRole::Follows(_) => "replica",
        };
        let rejoin = self.rejoin.as_deref().unwrap_or("-");
        let (process, at) = (std::process::id(), &self.at);
        format!("{role} {process} {} {} {rejoin}", at.word(), at.offset)
    }
}

impl Track {
    /// The name of the history, or `-` if it is empty.
    pub fn word(&self) -> &str {
        match self.history.as_str() {
            "" => "-",
            history => history,
        }
    }

    /// Parses a history and a number of changes.
    pub fn read(word: &str, offset: &str) -> Result<Self, String> {
        let history = word.trim_start_matches('-').to_owned();
        let offset = number(offset)?;
        Ok(Self { history, offset })
    }
}

pub fn number(word: &str) -> Result<u64, String> {
    word.parse()
        .map_err(|_| format!("ERR invalid number: {word}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_are_compared_with_what_they_came_from() {
        let mut primary = StandInState::default();
        primary.obey(&["PROMOTE", "1", "0", "0"]).unwrap();
        let first = primary.at.history.clone();
        for _ in 0..5 {
            primary.set("k", "v").unwrap();
        }
        primary.obey(&["PROMOTE", "2", "0", "0"]).unwrap();
        let at = |history: &str, offset| Track {
            history: history.to_owned(),
            offset,
        };
        let before = [(4, "behind"), (5, "identical"), (6, "ahead")];
        for (offset, outcome) in before {
            assert_eq!(primary.compare(&at(&first, offset)), outcome);
        }
        assert_eq!(primary.set("k", "v"), Ok(6));
        assert_eq!(primary.compare(&at(&first, 6)), "diverged");
        assert_eq!(primary.compare(&at(&primary.at.history, 6)), "identical");
        assert_eq!(primary.compare(&at("x", 1)), "diverged");
        assert_eq!(primary.compare(&at("", 0)), "behind");
    }

    #[test]
    fn a_pause_ends_by_itself() {
        let mut state = StandInState::default();
        state.obey(&["PROMOTE", "1", "0", "3600000"]).unwrap();
        assert!(state.set("k", "v").unwrap_err().starts_with("PAUSED"));
        state.obey(&["PROMOTE", "1", "0", "1"]).unwrap();
        std::thread::sleep(state.paused_for());
        assert_eq!(state.set("k", "v"), Ok(1));
    }

    #[test]
    fn only_a_primary_with_enough_replicas_takes_writes() {
        let mut state = StandInState::default();
        assert!(state.set("k", "v").unwrap_err().starts_with("READONLY"));
        state.obey(&["PROMOTE", "1", "1", "0", "h:1"]).unwrap();
        assert!(state.set("k", "v").unwrap_err().starts_with("NOREPLICAS"));
        state.attached.insert("h:1".to_owned(), (0, 7));
        assert_eq!(state.set("k", "v"), Ok(1));
        state.obey(&["PROMOTE", "1", "1", "0", "h:2"]).unwrap();
        assert!(!state.may_attach("h:1") && state.attached.is_empty());
        state.obey(&["FENCE"]).unwrap();
        assert!(state.set("k", "v").is_err() && !state.may_attach("h:2"));
    }
}
