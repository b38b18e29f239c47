//! Reads a replication stream: counts its commands, and finds the database that they are for.

use crate::facts::tail::Counted;

/// How many bytes of an argument are kept.
const HEAD_BYTES_MAX: usize = 64;
/// A `SELECT` in lower case, up to the length of its number.
const SELECT: &[u8] = b"*2\r\n$6\r\nselect\r\n$";
/// A `SET` without options in lower case, up to the length of its key.
const SET: &[u8] = b"*3\r\n$3\r\nset\r\n$";

#[derive(Debug)]
enum State {
    /// A line that is not complete yet.
    Line(Vec<u8>),
    /// How many bytes of the current argument are still to come, including its line ending.
    Argument(usize),
}

/// Counts the commands of a stream that arrives in pieces of any size.
#[derive(Debug)]
pub(crate) struct Counter<'a> {
    /// The prefix of the agent's own keys.
    own_keys: &'a str,
    state: State,
    /// How many arguments of the command are still to come.
    missing: u64,
    /// The first bytes of the first two arguments.
    heads: Vec<Vec<u8>>,
    arguments: usize,
    counted: Counted,
}

impl<'a> Counter<'a> {
    pub(crate) fn new(own_keys: &'a str) -> Self {
        Self {
            own_keys,
            state: State::Line(Vec::new()),
            missing: 0,
            heads: Vec::new(),
            arguments: 0,
            counted: Counted::default(),
        }
    }

    pub(crate) fn counted(&self) -> Counted {
        self.counted
    }

    pub(crate) fn feed(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            bytes = match &mut self.state {
                State::Line(line) => {
                    let end = bytes.iter().position(|byte| *byte == b'\n');
                    let taken = end.map_or(bytes.len(), |end| end + 1);
                    // A valid line is a short number. A longer line is not from a replication
                    // stream, and counts as a change.
                    let room = HEAD_BYTES_MAX.saturating_sub(line.len());
                    line.extend_from_slice(&bytes[..taken.min(room)]);
                    if end.is_some() {
                        self.line();
                    }
                    &bytes[taken..]
                }
                State::Argument(left) => {
                    let taken = bytes.len().min(*left);
                    *left -= taken;
                    let ended = *left == 0;
                    if let Some(head) = self.heads.last_mut() {
                        let room = HEAD_BYTES_MAX.saturating_sub(head.len());
                        head.extend_from_slice(&bytes[..taken.min(room)]);
                    }
                    if ended {
                        self.argument();
                    }
                    &bytes[taken..]
                }
            };
        }
    }

    fn line(&mut self) {
        let State::Line(line) = std::mem::replace(&mut self.state, State::Line(Vec::new())) else {
            return;
        };
        let text = String::from_utf8_lossy(&line).trim_end().to_owned();
        let number = text.get(1..).and_then(|digits| digits.parse::<u64>().ok());
        match (text.get(..1), number) {
            (Some("*"), Some(count)) if self.missing == 0 => {
                self.missing = count;
                self.arguments = 0;
                self.heads.clear();
            }
            (Some("$"), Some(length)) if self.missing > 0 => {
                // Only the first two arguments matter.
                self.arguments += 1;
                if self.arguments <= 2 {
                    self.heads.push(Vec::new());
                }
                let length = usize::try_from(length).unwrap_or(usize::MAX);
                self.state = State::Argument(length.saturating_add(2));
            }
            _ if text.is_empty() => {}
            _ => self.counted.changes += 1,
        }
    }

    fn argument(&mut self) {
        self.state = State::Line(Vec::new());
        self.missing = self.missing.saturating_sub(1);
        if self.missing > 0 {
            return;
        }
        let head = |index: usize| {
            let head = self.heads.get(index).map(Vec::as_slice).unwrap_or_default();
            String::from_utf8_lossy(head).trim_end().to_owned()
        };
        let word = head(0).to_ascii_uppercase();
        let is_probe =
            ["SET", "PUBLISH"].contains(&word.as_str()) && head(1).starts_with(self.own_keys);
        let is_barrier = word == "PUBLISH" && head(1).is_empty();
        let own = (is_probe || is_barrier) && self.arguments <= 3;
        let frame = ["PING", "REPLCONF", "SELECT", "MULTI", "EXEC"].contains(&word.as_str());
        if own || frame {
            self.counted.others += 1;
        } else {
            self.counted.changes += 1;
            let is_deletion = ["DEL", "UNLINK"].contains(&word.as_str()) && self.arguments == 2;
            self.counted.deletions += u64::from(is_deletion);
        }
    }
}

/// The database that is selected at the end of the stream. None if no command shows it. The bytes
/// may begin in the middle of a command.
pub(crate) fn database_at_end(stream: &[u8], own_keys: &str) -> Option<u32> {
    let mut rest = stream;
    while let Some(at) = rest.iter().rposition(|byte| *byte == b'*') {
        if let Some(database) = database_of(&stream[at..], own_keys) {
            return Some(database);
        }
        rest = &rest[..at];
    }
    None
}

/// The database that this command proves to be selected. None if the command proves nothing.
///
/// Redis sends a `SELECT` only when the database changes, and the last one may be long ago. The
/// agent writes its own keys several times a second, and always to database 0.
pub(crate) fn database_of(command: &[u8], own_keys: &str) -> Option<u32> {
    let begins_with = |words: &[u8]| {
        let head = command.get(..words.len());
        head.is_some_and(|head| head.eq_ignore_ascii_case(words))
    };
    let argument_after = |words: &[u8]| {
        let rest = command.get(words.len()..)?;
        rest.split(|byte| *byte == b'\n').nth(1)
    };
    if begins_with(SELECT) {
        let number = std::str::from_utf8(argument_after(SELECT)?).ok()?;
        return number.trim_end().parse().ok();
    }
    let is_own = begins_with(SET) && argument_after(SET)?.starts_with(own_keys.as_bytes());
    is_own.then_some(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(words: &[&str]) -> String {
        let words = words
            .iter()
            .map(|word| format!("${}\r\n{word}\r\n", word.len()));
        let words: Vec<String> = words.collect();
        format!("*{}\r\n{}", words.len(), words.concat())
    }

    #[test]
    fn pings_and_probes_are_no_changes_however_the_stream_is_split() {
        let stream = [
            command(&["SELECT", "0"]),
            command(&["PING"]),
            command(&["set", "own:r", "1:1"]),
            command(&["REPLCONF", "GETACK", "*"]),
            command(&["MULTI"]),
            command(&["set", "x", "a\r\n*1\r\n$4\r\nPING\r\n"]),
            command(&["del", &"k".repeat(500)]),
            command(&["EXEC"]),
        ]
        .concat();
        let expected = Counted {
            changes: 2,
            deletions: 1,
            others: 6,
        };
        for size in [1, 2, 3, 7, 64, stream.len()] {
            let mut counter = Counter::new("own:");
            stream
                .as_bytes()
                .chunks(size)
                .for_each(|piece| counter.feed(piece));
            assert_eq!(counter.counted(), expected, "pieces of {size}");
        }
    }

    #[test]
    fn the_last_select_or_own_write_shows_the_database() {
        let tail = [
            "3\r\nabc\r\n".to_owned(),
            command(&["SELECT", "1"]),
            command(&["set", "a", "b"]),
            command(&["select", "12"]),
            command(&["set", "a", "b"]),
        ]
        .concat();
        let at_end = |stream: &str| database_at_end(stream.as_bytes(), "own:");
        assert_eq!(at_end(&tail), Some(12));
        assert_eq!(at_end(&command(&["PING"])), None);
        let own = command(&["SET", "own:r", "1:1"]);
        assert_eq!(at_end(&[tail.clone(), own.clone()].concat()), Some(0));
        assert_eq!(at_end(&[own, tail].concat()), Some(12));
    }
}
