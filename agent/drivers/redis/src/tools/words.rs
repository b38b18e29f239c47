//! Splits a line of `redis.conf` or `sentinel.conf` into its arguments, as Redis does.

/// The arguments of a line, without their quotes and escapes. A comment has none. None if a quote
/// is not closed, or if text follows it without a space.
#[must_use]
pub fn configuration_words(line: &str) -> Option<Vec<String>> {
    let mut rest = line.trim_ascii().as_bytes();
    let mut words = Vec::new();
    if rest.starts_with(b"#") {
        return Some(words);
    }
    while !rest.is_empty() {
        let mut word = Vec::new();
        rest = take_word(rest, &mut word)?.trim_ascii_start();
        words.push(String::from_utf8_lossy(&word).into_owned());
    }
    Some(words)
}

/// Returns what follows the word.
fn take_word<'a>(text: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    let ends_plain = |byte: &u8| byte.is_ascii_whitespace() || b"\"'".contains(byte);
    let (plain, rest) = text.split_at(text.iter().position(ends_plain).unwrap_or(text.len()));
    word.extend(plain);
    let after = match rest {
        [b'"', quoted @ ..] => take_double_quoted(quoted, word)?,
        [b'\'', quoted @ ..] => take_single_quoted(quoted, word)?,
        _ => rest,
    };
    let is_set_apart = after.first().is_none_or(u8::is_ascii_whitespace);
    is_set_apart.then_some(after)
}

fn take_single_quoted<'a>(mut text: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, rest) = match text {
            [] => return None,
            [b'\'', rest @ ..] => return Some(rest),
            [b'\\', b'\'', rest @ ..] => (b'\'', rest),
            [byte, rest @ ..] => (*byte, rest),
        };
        word.push(byte);
        text = rest;
    }
}

fn take_double_quoted<'a>(mut text: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, rest) = match text {
            [] => return None,
            [b'"', rest @ ..] => return Some(rest),
            [b'\\', b'x', high, low, rest @ ..] if let Some(byte) = from_hex(*high, *low) => {
                (byte, rest)
            }
            [b'\\', letter, rest @ ..] => (unescaped(*letter), rest),
            [byte, rest @ ..] => (*byte, rest),
        };
        word.push(byte);
        text = rest;
    }
}

fn from_hex(high: u8, low: u8) -> Option<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    u8::try_from(digit(high)? * 16 + digit(low)?).ok()
}

fn unescaped(letter: u8) -> u8 {
    match letter {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_split_as_redis_splits_it() {
        let table: [(&str, &[&str]); 9] = [
            ("\tKEY\t\tword  \r", &["KEY", "word"]),
            ("  # key 'open", &[]),
            ("key #word", &["key", "#word"]),
            (r#"key "a b\"c#\x41\\$x\t""#, &["key", "a b\"c#A\\$x\t"]),
            (r#"key "\xe2\x82\xac\xzz""#, &["key", "€xzz"]),
            (r"key 'it\'s #\n'", &["key", r"it's #\n"]),
            (r#"key >"a b" ''"#, &["key", ">a b", ""]),
            (r"key a\b", &["key", r"a\b"]),
            ("key pässwörd", &["key", "pässwörd"]),
        ];
        for (line, words) in table {
            assert_eq!(configuration_words(line).unwrap(), words, "{line}");
        }
        for refused in ["key \"open", "key 'a'b", r#"key "a\""#] {
            assert_eq!(configuration_words(refused), None, "{refused}");
        }
    }
}
