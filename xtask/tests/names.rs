//! The code and the pages use the field's terms, and a type's name says which type it is.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use xtask::source;
use xtask::stage::root;

use crate::product::{self, is};

/// Words that Tenure once used for common things, each with the word that people search for.
const RETIRED: &[(&str, &str)] = &[
    ("condemn", "quarantine"),
    ("folder", "directory"),
    ("forgive", "reset"),
    ("horizon", "high-water mark"),
    ("ledger", "catalog"),
    ("mend", "fix"),
    ("patience", "timeout"),
    ("reign", "epoch"),
    ("roster", "membership record"),
    ("shelf", "local store"),
    ("spoilt", "corrupted"),
    ("stranger", "anonymous client"),
    ("testimony", "evidence"),
    ("verdict", "health"),
];

/// The names of mechanisms that are gone, each with what has replaced it. They count as written.
const REMOVED: &[(&str, &str)] = &[
    ("LossPolicy", "Mode"),
    ("RestartRecovery", "DataId"),
    ("TENURE_STRICT", "TENURE_WRITE_ACKS"),
    ("loss policy", "mode"),
    ("loss=available", "mode=asynchronous"),
    ("loss=bounded", "mode=asynchronous:LOSS"),
    ("loss=never", "mode=strict"),
    ("loss_bound", "mode=asynchronous:LOSS"),
    ("write_acks=", "mode="),
    ("write_acks`", "mode"),
];

/// Each crate has its own `Error`, as is usual in Rust.
const MAY_BE_SHARED: &[&str] = &["Error"];

/// The first retired word in a text or a name, and its replacement.
pub fn retired_word(text: &str) -> Option<(&'static str, &'static str)> {
    let mut spaced = String::new();
    let mut previous = ' ';
    for c in text.chars() {
        if c.is_uppercase() && previous.is_lowercase() {
            spaced.push(' ');
        }
        spaced.push(c.to_ascii_lowercase());
        previous = c;
    }
    let is_form_of = |word: &str, stem: &str| {
        let ending = word.strip_prefix(stem);
        ending.is_some_and(|ending| ["", "s", "ed", "ing", "n"].contains(&ending))
    };
    let mut words = spaced.split(|c: char| !c.is_ascii_alphabetic());
    let retired = words.find_map(|word| RETIRED.iter().find(|(stem, _)| is_form_of(word, stem)));
    let removed = || REMOVED.iter().find(|(name, _)| has_name(text, name));
    retired.or_else(removed).copied()
}

/// Whether `name` is in the text, and does not only end a longer name.
fn has_name(text: &str, name: &str) -> bool {
    let is_in_name = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(name)
        .any(|(at, _)| !text[..at].ends_with(is_in_name))
}

#[test]
fn no_file_uses_a_retired_word() {
    assert_eq!(
        retired_word("struct DataFolder"),
        Some(("folder", "directory"))
    );
    assert_eq!(retired_word("recommended, amended, foreign"), None);
    assert_eq!(retired_word("write_acks=1"), Some(("write_acks=", "mode=")));
    assert_eq!(retired_word("`no_write_acks`"), None);
    // These must name the old words.
    let exempt = [
        "CHANGELOG.md",
        "xtask/tests/names.rs",
        "xtask/tests/messages.rs",
        "server/web/ui/vendor/",
        "tests/released/0.3.0/json/",
    ];
    let mut complaints = Vec::new();
    for file in source::files(&root()).expect("the sources") {
        if exempt.iter().any(|prefix| file.path.starts_with(prefix)) {
            continue;
        }
        for (number, line) in (1..).zip(file.text.lines()) {
            if let Some((word, better)) = retired_word(line) {
                complaints.push(format!(
                    "{}:{number}: say \"{better}\" instead of \"{word}\"",
                    file.path
                ));
            }
        }
    }
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}

/// The names of the types that a file declares as `pub`.
fn public_types(tokens: &[TokenTree]) -> impl Iterator<Item = String> {
    let declares = |window: &&[TokenTree]| {
        is(&window[0], "pub")
            && ["struct", "enum", "trait"]
                .iter()
                .any(|word| is(&window[1], word))
    };
    tokens
        .windows(3)
        .filter(declares)
        .map(|window| window[2].to_string())
}

#[test]
fn no_two_public_types_share_a_name() {
    let mut declared: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for file in product::files() {
        for name in public_types(&file.tokens) {
            declared.entry(name).or_default().insert(file.path.clone());
        }
    }
    assert!(declared.contains_key("Blocker"));
    // The transport declares one type twice: with the feature `tls`, and without it.
    declared.remove("Security");
    declared.retain(|name, files| files.len() > 1 && !MAY_BE_SHARED.contains(&name.as_str()));
    assert!(declared.is_empty(), "give each its own name: {declared:#?}");
}

/// The uses of a tuple's third or later field, such as `row.3`.
fn far_fields(tokens: &[TokenTree], found: &mut Vec<String>) {
    for (at, tree) in tokens.iter().enumerate() {
        far_fields(&product::within(tree), found);
        if let [.., owner, dot] = &tokens[..at]
            && is(dot, ".")
            && !is(owner, ".")
            && ('2'..='9').any(|digit| is(tree, &digit.to_string()))
        {
            found.push(format!("{owner}.{tree}"));
        }
    }
}

#[test]
fn a_value_with_three_parts_has_named_fields() {
    let found_in = |tokens: &[TokenTree]| {
        let mut found = Vec::new();
        far_fields(tokens, &mut found);
        found
    };
    assert_eq!(
        found_in(&product::tokens("f(row.3, row.0, 1..3, 0.2)")),
        ["row.3"]
    );
    let mut complaints = Vec::new();
    for file in product::files() {
        let found = found_in(&file.tokens).into_iter();
        complaints
            .extend(found.map(|field| format!("{}: use a struct instead of `{field}`", file.path)));
    }
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}

/// Whether an identifier in `tokens` is `name`. Tests count too.
fn has_identifier(tokens: TokenStream, name: &str) -> bool {
    tokens.into_iter().any(|tree| match tree {
        TokenTree::Ident(identifier) => identifier == name,
        TokenTree::Group(group) => has_identifier(group.stream(), name),
        TokenTree::Punct(_) | TokenTree::Literal(_) => false,
    })
}

#[test]
fn nothing_is_called_it() {
    let has_it = |text: &str| has_identifier(text.parse().expect("valid Rust"), "it");
    assert!(has_it("#[cfg(test)] fn f() { all.map(|it| 1) }"));
    assert!(!has_it("/// Sends it.\nfn f(item: u8) { say(\"it\") }"));
    let files = source::files(&root()).expect("the sources").into_iter();
    let guilty = files.filter(|file| file.path.ends_with(".rs") && has_it(&file.text));
    let paths = Vec::from_iter(guilty.map(|file| file.path));
    assert!(
        paths.is_empty(),
        "name each `it` for what it is, in {paths:#?}"
    );
}
