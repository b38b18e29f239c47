//! The patterns of `PSUBSCRIBE`: `*`, `?`, `[a-c]`, `[^a]` and `\`.

/// Whether the pattern matches the whole text. Only the latest `*` is retried, so no pattern takes
/// exponential time.
pub(super) fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    let mut retry = None;
    loop {
        if let [b'*', rest @ ..] = pattern {
            (pattern, retry) = (rest, Some((rest, text)));
            continue;
        }
        let [byte, later @ ..] = text else {
            return pattern.is_empty();
        };
        if let Some(rest) = step(pattern, *byte) {
            (pattern, text) = (rest, later);
        } else if let Some((rest, [_, later @ ..])) = retry {
            (pattern, text, retry) = (rest, later, Some((rest, later)));
        } else {
            return false;
        }
    }
}

/// The rest of the pattern, if its first element matches the byte.
fn step(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', rest @ ..] => class(rest, byte, false),
        [b'[', rest @ ..] => class(rest, byte, true),
        [b'\\', one, rest @ ..] | [one, rest @ ..] => (*one == byte).then_some(rest),
    }
}

fn class(mut pattern: &[u8], byte: u8, wanted: bool) -> Option<&[u8]> {
    let mut found = false;
    loop {
        let (from, to, rest) = match pattern {
            [b']', rest @ ..] | rest @ [] => return (found == wanted).then_some(rest),
            [b'\\', one, rest @ ..] => (one, one, rest),
            [from, b'-', to, rest @ ..] if *to != b']' => (from.min(to), from.max(to), rest),
            [one, rest @ ..] => (one, one, rest),
        };
        found |= (*from..=*to).contains(&byte);
        pattern = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_channels() {
        for pattern in [
            "*",
            "[-+]sdown",
            "[+-]sdown",
            "?[a-z]*n**",
            "[^-]*",
            "\\+sdown",
        ] {
            assert!(matches(pattern.as_bytes(), b"+sdown"), "{pattern}");
        }
        for pattern in ["", "sdown", "+sdow", "+sdown?", "[^+]*", "*x*", "[", "\\*"] {
            assert!(!matches(pattern.as_bytes(), b"+sdown"), "{pattern}");
        }
        assert!(!matches(("*a".repeat(60) + "b").as_bytes(), &[b'a'; 200]));
    }
}
