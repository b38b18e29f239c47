//! Reads a program's answer: lines of `key=value`. An unknown key or value is an error.

use std::collections::BTreeMap;

use tenure_core::copies::{Checksum, StoredCopy};
use tenure_core::failover::store::{Observation, Observed};
use tenure_core::failover::{Presence, Writes};
use tenure_core::records::{Health, InstanceFacts, Rejoin};
use tenure_core::values::{Ancestor, Attributes, HistoryId, Millis, Note, Position};

use super::super::Capacity;
use tenure_client::store::StoreError;

/// The allowed words for one key of an answer, each with its parsed value.
type Words<T, const N: usize> = [(&'static str, T); N];

const ATTRIBUTE: &str = "attribute.";

/// The answer to one verb.
#[derive(Debug)]
pub(super) struct Answer {
    verb: &'static str,
    fields: BTreeMap<String, String>,
}

/// The keys that the answer to a verb may have.
fn known(verb: &str) -> &'static [&'static str] {
    match verb {
        "observe" => &[
            "presence",
            "health",
            "role",
            "linked",
            "history",
            "offset",
            "empty",
            "parent",
            "parent_until",
            "version",
            "load",
            "stalled_ms",
            "run",
            "continues",
            "pid",
            "note",
        ],
        "follow" => &["rejoin", "tail"],
        "fence" | "detach" | "quiesce" | "permit" | "measure" => {
            &["history", "offset", "empty", "parent", "parent_until"]
        }
        "probe" => &["sees"],
        "fetch" | "drop" | "verify" => &["missing", "version", "checksum", "size"],
        "room" => &["directory", "data", "free", "total", "load"],
        _ => &[],
    }
}

impl Answer {
    /// Reads an answer.
    pub(super) fn read(verb: &'static str, text: &str) -> Result<Self, StoreError> {
        let mut answer = Self {
            verb,
            fields: BTreeMap::new(),
        };
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let Some((key, value)) = line.split_once('=') else {
                return Err(answer.unreadable(format!("{line:?} is not key=value")));
            };
            let (key, value) = (key.trim(), value.trim());
            let attribute = verb == "observe" && key.starts_with(ATTRIBUTE);
            if !attribute && !known(verb).contains(&key) {
                let known = known(verb).join(", ");
                return Err(answer.unreadable(format!("{key:?} is not one of the keys {known}")));
            }
            if answer
                .fields
                .insert(key.to_owned(), value.to_owned())
                .is_some()
            {
                return Err(answer.unreadable(format!("{key:?} appears twice")));
            }
        }
        Ok(answer)
    }

    fn unreadable(&self, why: String) -> StoreError {
        StoreError::Unreadable {
            what: format!("the driver script's verb `{}`", self.verb),
            why,
        }
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.fields.get(key).map(String::as_str)
    }

    fn number<T: std::str::FromStr>(&self, key: &str) -> Result<Option<T>, StoreError> {
        let Some(text) = self.get(key) else {
            return Ok(None);
        };
        let number = text.parse().map_err(|_| {
            self.unreadable(format!("{key}={text} is not a number, or is out of range"))
        })?;
        Ok(Some(number))
    }

    /// What the word under this key stands for. None if the key is missing.
    fn word<T: Copy, const N: usize>(
        &self,
        key: &str,
        words: Words<T, N>,
    ) -> Result<Option<T>, StoreError> {
        let Some(text) = self.get(key) else {
            return Ok(None);
        };
        let found = words.iter().find(|(word, _)| *word == text);
        found.map(|(_, value)| Some(*value)).ok_or_else(|| {
            let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
            self.unreadable(format!(
                "{key}={text} is not one of the values {}",
                words.join(", ")
            ))
        })
    }

    fn needed<T>(&self, key: &str, value: Option<T>) -> Result<T, StoreError> {
        value.ok_or_else(|| self.unreadable(format!("{key} is missing")))
    }

    pub(super) fn position(&self) -> Result<Position, StoreError> {
        let is_empty = self.word("empty", [("yes", true), ("no", false)])? == Some(true);
        let parent = self.point("parent", "parent_until")?;
        let parent = parent.map(|(history, until)| Ancestor { history, until });
        match (self.point("history", "offset")?, is_empty) {
            (Some(_), true) => Err(self.unreadable("empty=yes is given with a history".to_owned())),
            (Some((history, offset)), false) => Ok(Position::descended(history, offset, parent)),
            (None, _) if parent.is_some() => {
                Err(self.unreadable("parent is given without history".to_owned()))
            }
            (None, true) => Ok(Position::Empty),
            (None, false) => Ok(Position::Unknown),
        }
    }

    /// A history and an offset in it, by their keys. The answer must have both or neither.
    fn point(&self, history: &str, offset: &str) -> Result<Option<(HistoryId, u64)>, StoreError> {
        match (self.get(history), self.number(offset)?) {
            (None, None) => Ok(None),
            (Some(name), Some(number)) => match HistoryId::new(name) {
                Ok(name) => Ok(Some((name, number))),
                Err(error) => Err(self.unreadable(format!("{history}: {error}"))),
            },
            (Some(_), None) => Err(self.unreadable(format!("{history} is given without {offset}"))),
            (None, Some(_)) => Err(self.unreadable(format!("{offset} is given without {history}"))),
        }
    }

    pub(super) fn rejoin(&self) -> Result<Option<(Rejoin, Note)>, StoreError> {
        let words = [
            Rejoin::Identical,
            Rejoin::Behind,
            Rejoin::Ahead,
            Rejoin::Diverged,
        ];
        let [identical, behind, ahead, diverged] = words;
        let rejoin = self.word(
            "rejoin",
            [
                ("identical", identical),
                ("behind", behind),
                ("ahead", ahead),
                ("diverged", diverged),
            ],
        )?;
        let tail = Note::truncated(self.get("tail").unwrap_or_default());
        Ok(rejoin.map(|rejoin| (rejoin, tail)))
    }

    pub(super) fn sees(&self) -> Result<bool, StoreError> {
        let sees = self.word("sees", [("yes", true), ("no", false)])?;
        self.needed("sees", sees)
    }

    /// The copy of an item. Version and size are those of the order if the answer does not name
    /// them.
    pub(super) fn stored(&self, version: u64, size: u64) -> Result<Option<StoredCopy>, StoreError> {
        let missing = self.word("missing", [("yes", true), ("no", false)])?;
        if missing == Some(true) {
            return Ok(None);
        }
        let checksum = match self.get("checksum") {
            None | Some("") => None,
            Some(text) => Some(self.checksum(text)?),
        };
        Ok(Some(StoredCopy {
            version: self.number("version")?.unwrap_or(version),
            checksum,
            size: self.number("size")?.unwrap_or(size),
        }))
    }

    fn checksum(&self, text: &str) -> Result<Checksum, StoreError> {
        let wrong = || {
            self.unreadable(format!(
                "checksum={text} is not 1 to 32 bytes in hexadecimal"
            ))
        };
        if !text.is_ascii() || !text.len().is_multiple_of(2) {
            return Err(wrong());
        }
        let digits = (0..text.len()).step_by(2);
        let bytes = digits.map(|at| u8::from_str_radix(&text[at..at + 2], 16));
        let bytes: Vec<u8> = bytes.collect::<Result<_, _>>().map_err(|_| wrong())?;
        Checksum::new(&bytes).map_err(|_| wrong())
    }

    /// Reads the space for copies and the load. The answer may leave out either.
    pub(super) fn capacity(&self) -> Result<Capacity, StoreError> {
        let bytes = match (self.number("free")?, self.number("total")?) {
            (Some(free), Some(total)) => Some((free, total)),
            (None, None) => None,
            (Some(_), None) => {
                return Err(self.unreadable("free is given without total".to_owned()));
            }
            (None, Some(_)) => {
                return Err(self.unreadable("total is given without free".to_owned()));
            }
        };
        Ok(Capacity {
            directory: self.get("data").map_or(0, run_number),
            bytes,
            load: self.number("load")?.unwrap_or(0),
        })
    }

    /// The directory whose disk holds the copies.
    pub(super) fn directory(&self) -> Option<&str> {
        self.get("directory")
    }

    /// The observation, and the id of the process to watch.
    pub(super) fn observation(&self) -> Result<(Observation, Option<i32>), StoreError> {
        let presence = self.word(
            "presence",
            [
                ("running", Presence::Running),
                ("exited", Presence::Exited),
                ("unknown", Presence::Unknown),
            ],
        )?;
        let presence = presence.unwrap_or(Presence::Running);
        let health = self.word(
            "health",
            [
                ("healthy", Health::Healthy),
                ("starting", Health::Starting),
                ("degraded", Health::Degraded),
                ("failing", Health::Failing),
            ],
        )?;
        let usual = match presence {
            Presence::Running => Health::Healthy,
            Presence::Exited | Presence::Unknown => Health::Failing,
        };
        let seen = Observation {
            continues: self.get("continues").map(run_number),
            presence,
            run: self.get("run").map_or(0, run_number),
            health: health.unwrap_or(usual),
            role: self.role(presence)?,
            position: self.position()?,
            stalled: Millis(self.number("stalled_ms")?.unwrap_or(0)),
            writes: match self.number::<u64>("stalled_ms")? {
                None => Writes::Unknown,
                Some(0) => Writes::Confirmed,
                Some(_) => Writes::Failing,
            },
            note: Note::truncated(self.get("note").unwrap_or_default()),
            attributes: self.attributes()?,
            facts: InstanceFacts {
                version: self.get("version").map(Note::truncated),
                load: self.number("load")?,
                ..InstanceFacts::default()
            },
        };
        Ok((seen, self.number("pid")?))
    }

    fn role(&self, presence: Presence) -> Result<Observed, StoreError> {
        let linked = self.word("linked", [("yes", true), ("no", false)])?;
        let linked = linked.unwrap_or(false);
        let role = self.word(
            "role",
            [
                ("writable", Observed::Writable),
                ("fenced", Observed::Fenced),
                ("following", Observed::Following { linked }),
                ("peer", Observed::Peer),
            ],
        )?;
        match presence {
            Presence::Running => self.needed("role", role),
            Presence::Exited | Presence::Unknown => Ok(role.unwrap_or(Observed::Nothing)),
        }
    }

    fn attributes(&self) -> Result<Attributes, StoreError> {
        let pairs = self.fields.iter().filter_map(|(key, value)| {
            let name = key.strip_prefix(ATTRIBUTE)?;
            Some((name.to_owned(), value.clone()))
        });
        Attributes::new(pairs.collect())
            .map_err(|error| self.unreadable(format!("attributes: {error}")))
    }
}

/// Turns a text into a number other than 0. The same text always gives the same number (FNV-1a, 64
/// bits).
fn run_number(text: &str) -> u64 {
    let begin = 0xcbf2_9ce4_8422_2325_u64;
    let hash = text.bytes().fold(begin, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    hash.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_can_name_the_run_whose_data_it_has_kept() {
        let seen = |text| {
            Answer::read("observe", text)
                .unwrap()
                .observation()
                .unwrap()
                .0
        };
        let before = seen("role=writable\nrun=a");
        let after = seen("role=fenced\nrun=b\ncontinues=a");
        assert_eq!(
            (before.continues, after.continues),
            (None, Some(before.run))
        );
    }

    #[test]
    fn an_invalid_answer_is_reported() {
        let table = [
            ("observe", "", "role is missing"),
            ("observe", "role", "\"role\" is not key=value"),
            (
                "observe",
                "role=king",
                "role=king is not one of the values writable, fenced, following, peer",
            ),
            ("observe", "role=peer\nrole=peer", "\"role\" appears twice"),
            (
                "observe",
                "role=peer\nage=1",
                "\"age\" is not one of the keys presence, health",
            ),
            (
                "observe",
                "role=peer\nstalled_ms=-1",
                "stalled_ms=-1 is not a number, or is out of range",
            ),
            ("measure", "offset=1", "offset is given without history"),
            ("measure", "history=a", "history is given without offset"),
            (
                "measure",
                "history=a\noffset=0\nempty=yes",
                "empty=yes is given with a history",
            ),
            (
                "measure",
                "parent=a\nparent_until=0",
                "parent is given without history",
            ),
            ("probe", "", "sees is missing"),
            (
                "probe",
                "sees=maybe",
                "sees=maybe is not one of the values yes, no",
            ),
            (
                "follow",
                "rejoin=lost",
                "rejoin=lost is not one of the values identical, behind",
            ),
            ("promote", "done=yes", "\"done\" is not one of the keys "),
        ];
        for (verb, text, sentence) in table {
            let answer = Answer::read(verb, text);
            let refused = answer.and_then(|answer| match verb {
                "observe" => answer.observation().map(|_| ()),
                "probe" => answer.sees().map(|_| ()),
                "follow" => answer.rejoin().map(|_| ()),
                _ => answer.position().map(|_| ()),
            });
            let said = refused.expect_err(text).to_string();
            assert!(said.contains(sentence), "{verb} {text:?}: {said}");
        }
    }

    #[test]
    fn all_fields_of_an_observation_are_read() {
        let text = "role=following\nlinked=yes\nhistory=h\noffset=7\nrun=abc\npid=42\nnote=a=b\n\
                    parent=g\nparent_until=5\nload=20\nattribute.load=30\nhealth=degraded\nstalled_ms=5\n";
        let (seen, pid) = Answer::read("observe", text)
            .unwrap()
            .observation()
            .unwrap();
        assert_eq!(pid, Some(42));
        assert_eq!(seen.role, Observed::Following { linked: true });
        assert_eq!((seen.health, seen.stalled), (Health::Degraded, Millis(5)));
        assert_eq!(seen.position.offset(), Some(7));
        assert_eq!(seen.position.ancestry()[0].until, 5);
        assert_eq!(seen.facts.load, Some(20));
        assert_eq!(seen.note.as_str(), "a=b");
        assert_eq!(seen.attributes.get("load"), Some("30"));
        assert_eq!(seen.run, run_number("abc"));
        assert_ne!(seen.run, run_number("abd"));
    }
}
