//! The rules that every message of the product follows.

use proc_macro2::TokenTree;

use crate::product::{self, is};

/// The levels of the log that an operator sees.
const LOG_MACROS: &[&str] = &["error", "warn", "info"];
/// Their text is for whoever debugs the program.
const DEVELOPER_CALLS: &[&str] = &[
    "debug",
    "trace",
    "expect",
    "assert",
    "debug_assert",
    "unreachable",
];

#[derive(Debug, Default)]
struct Found {
    messages: Vec<String>,
    /// The calls that would put Rust's debug output into the log.
    debug_logs: Vec<String>,
}

fn search(tokens: &[TokenTree], found: &mut Found) {
    for (at, tree) in tokens.iter().enumerate() {
        let before = |distance: usize| at.checked_sub(distance).and_then(|index| tokens.get(index));
        let is_macro = before(1).is_some_and(|token| is(token, "!"));
        let called = before(if is_macro { 2 } else { 1 });
        let calls =
            |names: &[&str]| called.is_some_and(|token| names.iter().any(|name| is(token, name)));
        match tree {
            TokenTree::Group(_) if calls(DEVELOPER_CALLS) => {}
            TokenTree::Group(_) => {
                let inside = product::within(tree);
                if is_macro && calls(LOG_MACROS) && has_debug_output(&inside) {
                    found.debug_logs.push(tree.to_string());
                }
                search(&inside, found);
            }
            TokenTree::Literal(literal) => {
                found
                    .messages
                    .extend(text(&literal.to_string()).filter(|text| is_prose(text)));
            }
            TokenTree::Ident(_) | TokenTree::Punct(_) => {}
        }
    }
}

/// Whether the arguments of a log macro have a field `?value`, or a placeholder `{value:?}`.
fn has_debug_output(arguments: &[TokenTree]) -> bool {
    let begins_value =
        |at: usize| at == 0 || is(&arguments[at - 1], ",") || is(&arguments[at - 1], "=");
    let mut all = arguments.iter().enumerate();
    all.any(|(at, token)| (is(token, "?") && begins_value(at)) || token.to_string().contains("?}"))
}

/// The text of a string literal, on one line. None for any other literal.
fn text(literal: &str) -> Option<String> {
    let quoted = literal.trim_start_matches(['r', '#']).trim_end_matches('#');
    let inner = quoted.strip_prefix('"')?.strip_suffix('"')?;
    let mut lines = inner.split("\\\n");
    let first = lines.next().unwrap_or_default().to_owned();
    let joined = lines.fold(first, |all, line| all + line.trim_start());
    Some(joined.replace("\\\"", "\"").replace('\n', "\\n"))
}

/// A message has at least two plain words in a row. Keys, paths and most commands for a store do
/// not.
fn is_prose(text: &str) -> bool {
    let is_word = |word: &str| {
        let word = word
            .trim_end_matches([',', '.', ':', ';'])
            .trim_end_matches("(s)");
        word.len() > 1
            && word
                .chars()
                .skip(1)
                .all(|c| c.is_ascii_lowercase() || c == '\'')
    };
    let words: Vec<&str> = text.split(' ').collect();
    let is_placeholder = |word: &str| word.starts_with('{') && word.contains('}');
    words.windows(2).any(|pair| {
        let (first, second) = (pair[0], pair[1]);
        (is_word(first) && (is_word(second) || is_placeholder(second)))
            || (is_placeholder(first) && is_word(second))
    })
}

/// The rule that a message breaks.
fn complaint(message: &str) -> Option<String> {
    let without_code: String = message.split('`').step_by(2).collect();
    let has_chain = |sentence: &str| sentence.matches(": ").count() > 1;
    if message.contains("(s)") {
        Some("use `wording::counted` for a correct plural".to_owned())
    } else if without_code
        .split("\\n")
        .flat_map(|line| line.split(". "))
        .any(has_chain)
    {
        Some("it has a chain of colons; write sentences".to_owned())
    } else {
        None
    }
}

fn found_in(tokens: &[TokenTree]) -> Found {
    let mut found = Found::default();
    search(tokens, &mut found);
    found
}

#[test]
fn every_message_follows_the_rules() {
    let mut complaints = Vec::new();
    for file in product::files() {
        let found = found_in(&file.tokens);
        for message in found.messages {
            complaints
                .extend(complaint(&message).map(|why| format!("{}: {why}: {message}", file.path)));
        }
        for call in found.debug_logs {
            complaints.push(format!(
                "{}: log with Display (%), not with Debug (?): {call}",
                file.path
            ));
        }
    }
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}

#[test]
fn a_message_that_breaks_a_rule_is_found() {
    let breaks_rule = |source: &str| {
        let found = found_in(&product::tokens(source));
        !found.debug_logs.is_empty()
            || found
                .messages
                .iter()
                .any(|message| complaint(message).is_some())
    };
    for wrong in [
        r#"format!("{count} replica(s)")"#,
        r#"format!("waiting: blocked: it cannot take over")"#,
        r#"tracing::info!(?result, "done")"#,
        r#"warn!(what = ?step, "not done")"#,
        r#"error!("it is {state:?}")"#,
    ] {
        assert!(breaks_rule(wrong), "{wrong}");
    }
    for fine in [
        r#"format!("It failed: {why}. Run this: `a: b`")"#,
        r#"tracing::debug!(?result, "done")"#,
        r#"info!(size = %read()?, "done")"#,
        r#"#[cfg(test)] mod tests { const A: &str = "two file(s)"; }"#,
    ] {
        assert!(!breaks_rule(fine), "{fine}");
    }
}
