//! Makes a digest of the text of a routine, a trigger, an event or a view. It leaves out what a
//! dump and its reload change.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// Adds one definition to the digest of its cell, which a function and a procedure may share. The
/// result is comparable only within this process.
pub(super) fn add_digest(earlier: Option<&String>, cell: &str, others: &str, text: &str) -> String {
    let mut essence = essence(text);
    // MySQL keeps the semicolon that has ended the statement, if the client has sent it along.
    essence.truncate(essence.trim_end_matches(';').len());
    // A reload puts each join of a view into parentheses.
    if cell.starts_with("view ") {
        essence.retain(|letter| !"()".contains(letter));
    }
    let mut hasher = DefaultHasher::new();
    (others, essence).hash(&mut hasher);
    let earlier: u64 = earlier.and_then(|sum| sum.parse().ok()).unwrap_or(0);
    earlier.wrapping_add(hasher.finish()).to_string()
}

/// The text without comments, carriage returns, and the spaces outside of quotes.
fn essence(text: &str) -> String {
    let (mut essence, mut rest) = (String::new(), text);
    while let Some(first) = rest.chars().next() {
        let after = |end: &str| rest.split_once(end).map_or("", |(_, after)| after);
        let after_dashes = rest.strip_prefix("--");
        rest = match first {
            '#' => after("\n"),
            '-' if after_dashes.is_some_and(|next| next.starts_with(char::is_whitespace)) => {
                after("\n")
            }
            '/' if rest.starts_with("/*") => after("*/"),
            '\'' | '"' | '`' => {
                let (quoted, after) = rest.split_at(quoted_length(rest, first));
                essence.extend(quoted.chars().filter(|letter| *letter != '\r'));
                after
            }
            _ => {
                essence.extend((!first.is_whitespace()).then_some(first));
                &rest[first.len_utf8()..]
            }
        };
    }
    essence
}

/// How many bytes the literal or name has with which the text begins.
fn quoted_length(text: &str, quote: char) -> usize {
    let mut letters = text.char_indices().skip(1);
    while let Some((at, letter)) = letters.next() {
        if letter == quote {
            return at + 1;
        }
        if letter == '\\' && quote != '`' {
            letters.next();
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_comments_and_layout_are_left_out() {
        let digest = |text| add_digest(None, "routine p", "1", text);
        let plain = digest("BEGIN SELECT 'a # b', 1--1; END");
        assert_eq!(
            digest("BEGIN\r\n -- it's é\r\n SELECT /* x */ 'a # b', 1--1; # y\nEND"),
            plain
        );
        assert_eq!(digest("BEGIN SELECT 'a # b', 1--1; END;"), plain);
        for other in [
            "BEGIN SELECT 'a # c', 1--1; END",
            "BEGIN SELECT 'a #b', 1--1; END",
            "BEGIN SELECT 'a # b', 1--2; END",
        ] {
            assert_ne!(digest(other), plain, "{other}");
        }
    }
}
