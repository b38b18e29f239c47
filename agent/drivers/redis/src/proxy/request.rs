//! What a client's request means for its session.

use std::time::Duration;

use tenure_agent::driver::Leftover;

use super::stateless::is_stateless;
use crate::connection::resp::{encode, strings};

/// Longer than the name of any command that the proxy knows.
const NAME_BYTES_MAX: usize = 24;
/// Redis would take a timeout that it rounds to 0 for an endless one.
const TIMEOUT_MIN: Duration = Duration::from_millis(10);
/// Pushes although Redis's memory is full. Redis checks its memory only before the first write of a
/// script, and this `LTRIM` changes nothing. The flag `allow-oom` would need Redis 7.
const PUSH_DESPITE_FULL_MEMORY: &[u8] =
    b"redis.call('LTRIM', KEYS[1], 0, -1) return redis.call(ARGV[1], KEYS[1], ARGV[2])";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Leaves nothing behind in the connection.
    Plain,
    /// Waits for data.
    Blocking,
    /// Sets a property of the connection, which the same request sets again on another.
    Setting,
    Select,
    /// Has the text of a script in this argument.
    Script(usize),
    /// Names a script that the client may have sent earlier.
    ScriptByHash,
    FlushScripts,
    /// Names a script that is part of the data.
    Function,
    Multi,
    Watch,
    Unwatch,
    EndOfTransaction,
    /// Returns a cursor that only this process understands.
    Scan,
    /// With the command that subscribes to channels of this kind.
    Subscribe(&'static str),
    Unsubscribe(&'static str),
    /// May tie the connection to its instance, if it succeeds.
    Unknown,
    /// Does so, and may bring replies that answer no request.
    Binding,
    /// Ends the rule that each request has one reply.
    Irregular,
}

pub(super) fn classify(request: &[u8]) -> Kind {
    let mut words = strings(request);
    let (mut first, mut second) = ([0; NAME_BYTES_MAX], [0; NAME_BYTES_MAX]);
    let Some(name) = words.next() else {
        return Kind::Irregular;
    };
    match upper_case(name, &mut first) {
        b"BLPOP" | b"BRPOP" | b"BLMOVE" | b"BRPOPLPUSH" | b"BZPOPMIN" | b"BZPOPMAX" | b"BLMPOP"
        | b"BZMPOP" | b"BLMOVEM" | b"BZMOVE" => Kind::Blocking,
        b"XREAD" | b"XREADGROUP" if words.any(|word| word.eq_ignore_ascii_case(b"BLOCK")) => {
            Kind::Blocking
        }
        b"AUTH" | b"HELLO" => Kind::Setting,
        b"SELECT" => Kind::Select,
        b"EVAL" | b"EVAL_RO" => Kind::Script(1),
        b"EVALSHA" | b"EVALSHA_RO" => Kind::ScriptByHash,
        b"FCALL" | b"FCALL_RO" => Kind::Function,
        b"SCRIPT" => match upper_case(words.next().unwrap_or_default(), &mut second) {
            b"LOAD" => Kind::Script(2),
            b"FLUSH" => Kind::FlushScripts,
            b"DEBUG" => Kind::Irregular,
            _ => Kind::Plain,
        },
        b"MULTI" => Kind::Multi,
        b"WATCH" => Kind::Watch,
        b"UNWATCH" => Kind::Unwatch,
        b"EXEC" | b"DISCARD" => Kind::EndOfTransaction,
        b"SCAN" | b"HSCAN" | b"SSCAN" | b"ZSCAN" | b"PHSCAN" => Kind::Scan,
        b"BLESS" if cursor_of(request).is_some() => Kind::Scan,
        b"SUBSCRIBE" => Kind::Subscribe("SUBSCRIBE"),
        b"PSUBSCRIBE" => Kind::Subscribe("PSUBSCRIBE"),
        b"SSUBSCRIBE" => Kind::Subscribe("SSUBSCRIBE"),
        b"UNSUBSCRIBE" => Kind::Unsubscribe("SUBSCRIBE"),
        b"PUNSUBSCRIBE" => Kind::Unsubscribe("PSUBSCRIBE"),
        b"SUNSUBSCRIBE" => Kind::Unsubscribe("SSUBSCRIBE"),
        b"CLIENT" => match upper_case(words.next().unwrap_or_default(), &mut second) {
            b"SETNAME" | b"SETINFO" | b"NO-EVICT" | b"NO-TOUCH" | b"CAPA" => Kind::Setting,
            b"GETNAME" | b"INFO" | b"LIST" => Kind::Plain,
            b"REPLY" => Kind::Irregular,
            _ => Kind::Binding,
        },
        // On another connection, `WAIT` would not cover the earlier writes.
        b"WAIT" | b"WAITAOF" | b"QUIT" | b"RESET" | b"MONITOR" | b"SYNC" | b"PSYNC"
        | b"REPLCONF" => Kind::Irregular,
        name if is_stateless(name) => Kind::Plain,
        _ => Kind::Unknown,
    }
}

/// Empty if the word is too long.
fn upper_case<'a>(word: &[u8], buffer: &'a mut [u8]) -> &'a [u8] {
    let Some(buffer) = buffer.get_mut(..word.len()) else {
        return &[];
    };
    buffer.copy_from_slice(word);
    buffer.make_ascii_uppercase();
    buffer
}

/// A blocking request with the rest of its timeout. With all of it, the client's own timeout could
/// end first. None if the request waits for a stream's entries "from now on", because a repetition
/// would skip some.
pub(super) fn after_waiting(request: &[u8], waited: Duration) -> Option<Vec<u8>> {
    let mut words = Vec::from_iter(strings(request));
    let name = words.first()?.to_ascii_uppercase();
    let is_of_stream = name.starts_with(b"XREAD");
    if is_of_stream && words.iter().any(|word| matches!(*word, b"$" | b"+")) {
        return None;
    }
    let at = match name.as_slice() {
        _ if is_of_stream => {
            1 + words
                .iter()
                .position(|word| word.eq_ignore_ascii_case(b"BLOCK"))?
        }
        b"BLMPOP" | b"BZMPOP" => 1,
        b"BZMOVE" => 4,
        b"BLMOVEM" => 5,
        _ => words.len() - 1,
    };
    let given: f64 = str::from_utf8(words.get(at)?).ok()?.parse().ok()?;
    let timeout =
        Duration::try_from_secs_f64(if is_of_stream { given / 1e3 } else { given }).ok()?;
    if timeout.is_zero() {
        return Some(request.to_vec());
    }
    let left = timeout.saturating_sub(waited).max(TIMEOUT_MIN);
    let left = if is_of_stream {
        left.as_millis().to_string()
    } else {
        format!("{:.3}", left.as_secs_f64())
    };
    words[at] = left.as_bytes();
    Some(encode(&words))
}

/// Whether a request asks for invalidations of cached values, or for those of another connection.
pub(super) fn asks_for_invalidations(request: &[u8]) -> bool {
    let (mut words, mut buffer) = (strings(request), [0; NAME_BYTES_MAX]);
    match upper_case(words.next().unwrap_or_default(), &mut buffer) {
        b"CLIENT" => words
            .next()
            .is_some_and(|word| word.eq_ignore_ascii_case(b"TRACKING")),
        b"SUBSCRIBE" => words.any(|channel| channel == b"__redis__:invalidate"),
        _ => false,
    }
}

/// The cursor of `SCAN` or one of its relatives. None for another command, or if these bytes end
/// before the cursor does.
pub(super) fn cursor_of(request: &[u8]) -> Option<&[u8]> {
    let (mut words, mut buffer) = (strings(request), [0; NAME_BYTES_MAX]);
    match upper_case(words.next()?, &mut buffer) {
        b"SCAN" => words.next(),
        b"HSCAN" | b"SSCAN" | b"ZSCAN" => words.nth(1),
        b"PHSCAN" => words.nth(2),
        b"BLESS" if words.next()?.eq_ignore_ascii_case(b"SCAN") => words.next(),
        _ => None,
    }
}

/// What a blocking request has taken out of Redis, by its complete reply.
pub(super) fn taken_by(request: &[u8], reply: &[u8]) -> Leftover {
    let mut buffer = [0; NAME_BYTES_MAX];
    match upper_case(strings(request).next().unwrap_or_default(), &mut buffer) {
        // A timeout or an error.
        _ if strings(reply).next().is_none() => Leftover::Nothing,
        b"BLPOP" | b"BRPOP" => Leftover::Job,
        b"BZPOPMIN" | b"BZPOPMAX" | b"BLMPOP" | b"BZMPOP" => Leftover::Irreversible,
        // The job is in another list, or still in its stream.
        _ => Leftover::Nothing,
    }
}

/// Two requests, each of which puts back what `BLPOP` or `BRPOP` has taken. The second works when
/// memory is full, but needs more rights.
pub(super) fn inverses(request: &[u8], reply: &[u8]) -> Option<[Vec<u8>; 2]> {
    let push: &[u8] = match strings(request).next()?.to_ascii_uppercase().as_slice() {
        b"BLPOP" => b"LPUSH",
        b"BRPOP" => b"RPUSH",
        _ => return None,
    };
    let mut taken = strings(reply);
    let (queue, job) = (taken.next()?, taken.next()?);
    Some([
        encode(&[push, queue, job]),
        encode(&[b"EVAL", PUSH_DESPITE_FULL_MEMORY, b"1", queue, push, job]),
    ])
}
