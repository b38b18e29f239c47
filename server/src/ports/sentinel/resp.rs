//! The bytes of requests and replies, in RESP2 and RESP3.

use std::fmt::Display;

/// The maximum size of one request, in bytes.
const REQUEST_BYTES_MAX: usize = 4_096;
/// The maximum number of words in one request.
const WORDS_MAX: usize = 128;

pub(super) type Word = Vec<u8>;

/// Why the bytes hold no request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unparsed {
    Incomplete,
    Invalid(&'static str),
}

/// Parses the first request. Returns its words and its size in bytes.
pub(super) fn parse(bytes: &[u8]) -> Result<(Vec<Word>, usize), Unparsed> {
    let size = bytes.len().min(REQUEST_BYTES_MAX);
    let mut rest = &bytes[..size];
    match words(&mut rest) {
        Ok(words) => Ok((
            words.into_iter().map(<[u8]>::to_vec).collect(),
            size - rest.len(),
        )),
        Err(Unparsed::Incomplete) if size == REQUEST_BYTES_MAX => {
            Err(Unparsed::Invalid("too big request"))
        }
        Err(why) => Err(why),
    }
}

fn words<'a>(rest: &mut &'a [u8]) -> Result<Vec<&'a [u8]>, Unparsed> {
    let first = line(rest)?;
    if !first.starts_with(b"*") {
        return inline(first);
    }
    let count =
        length(first, b'*', WORDS_MAX).ok_or(Unparsed::Invalid("invalid multibulk length"))?;
    let mut words = Vec::new();
    for _ in 0..count {
        let size = length(line(rest)?, b'$', REQUEST_BYTES_MAX)
            .ok_or(Unparsed::Invalid("invalid bulk length"))?;
        let word = rest.split_off(..size + 2).ok_or(Unparsed::Incomplete)?;
        words.push(
            word.strip_suffix(b"\r\n")
                .ok_or(Unparsed::Invalid("expected CRLF"))?,
        );
    }
    Ok(words)
}

/// Parses an inline command: one line of text. Health checks of load balancers use this form.
fn inline(line: &[u8]) -> Result<Vec<&[u8]>, Unparsed> {
    let words = line.split(u8::is_ascii_whitespace);
    let words: Vec<&[u8]> = words.filter(|word| !word.is_empty()).collect();
    // A web page can make a browser post commands to this port.
    if words.last().is_some_and(|word| word.starts_with(b"HTTP/")) {
        return Err(Unparsed::Invalid("this port does not speak HTTP"));
    }
    (words.len() <= WORDS_MAX)
        .then_some(words)
        .ok_or(Unparsed::Invalid("too big request"))
}

fn line<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Unparsed> {
    let end = rest.iter().position(|byte| *byte == b'\n');
    let line = end.and_then(|end| rest.split_off(..=end));
    line.map(<[u8]>::trim_ascii_end).ok_or(Unparsed::Incomplete)
}

fn length(line: &[u8], mark: u8, most: usize) -> Option<usize> {
    let digits = str::from_utf8(line.strip_prefix(&[mark])?).ok()?;
    digits.parse().ok().filter(|length| *length <= most)
}

#[derive(Debug)]
pub(super) enum Reply {
    Status(String),
    Error(String),
    Number(usize),
    Bulk(Word),
    NoBulk,
    Array(Vec<Reply>),
    NoArray,
    Map(Vec<(&'static str, Reply)>),
    Push(Vec<Reply>),
    /// Replies that follow each other.
    Several(Vec<Reply>),
}

/// A bulk string. Numbers in records are strings too, because some clients take nothing else.
pub(super) fn text(value: impl Display) -> Reply {
    Reply::Bulk(value.to_string().into_bytes())
}

impl Reply {
    pub(super) fn ok() -> Self {
        Self::Status("OK".into())
    }

    pub(super) fn encode(&self, resp3: bool, out: &mut Vec<u8>) {
        match self {
            Self::Status(status) => head('+', status, out),
            // An error may repeat the client's words. A line break there would forge a second
            // reply.
            Self::Error(error) => head('-', &error.replace(['\r', '\n'], " "), out),
            Self::Number(number) => head(':', number, out),
            Self::Bulk(bytes) => bulk(bytes, out),
            Self::NoBulk | Self::NoArray if resp3 => head('_', &"", out),
            Self::NoBulk => head('$', &-1, out),
            Self::NoArray => head('*', &-1, out),
            Self::Push(items) if resp3 => head('>', &items.len(), out),
            Self::Array(items) | Self::Push(items) => head('*', &items.len(), out),
            Self::Map(fields) if resp3 => head('%', &fields.len(), out),
            Self::Map(fields) => head('*', &(2 * fields.len()), out),
            Self::Several(_) => {}
        }
        if let Self::Array(items) | Self::Push(items) | Self::Several(items) = self {
            items.iter().for_each(|item| item.encode(resp3, out));
        } else if let Self::Map(fields) = self {
            for (name, value) in fields {
                bulk(name.as_bytes(), out);
                value.encode(resp3, out);
            }
        }
    }
}

fn head(mark: char, value: &dyn Display, out: &mut Vec<u8>) {
    out.extend_from_slice(format!("{mark}{value}\r\n").as_bytes());
}

fn bulk(bytes: &[u8], out: &mut Vec<u8>) {
    head('$', &bytes.len(), out);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tenure_garble::{frugally, garbled};

    const REQUEST: &[u8] = b"*3\r\n$8\r\nSENTINEL\r\n$6\r\nMASTER\r\n$3\r\na\nb\r\n";

    #[test]
    fn every_prefix_of_a_request_is_incomplete() {
        for end in 0..REQUEST.len() {
            assert_eq!(parse(&REQUEST[..end]), Err(Unparsed::Incomplete));
        }
        let (words, size) = parse(&REQUEST.repeat(2)).unwrap();
        assert_eq!(
            (words.concat(), size),
            (b"SENTINELMASTERa\nb".to_vec(), REQUEST.len())
        );
    }

    proptest! {
        #[test]
        fn garbage_is_refused_or_encodes_to_the_same_words(bytes in garbled(Just(REQUEST.to_vec()).boxed())) {
            if let Ok((words, _)) = frugally(bytes.len(), || parse(&bytes)) {
                let mut again = Vec::new();
                Reply::Array(words.iter().cloned().map(Reply::Bulk).collect()).encode(false, &mut again);
                prop_assume!(again.len() <= REQUEST_BYTES_MAX);
                prop_assert_eq!(parse(&again), Ok((words, again.len())));
            }
        }
    }
}
