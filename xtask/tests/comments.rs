//! Comments wrap at the width of the code. rustfmt sees to that only on nightly Rust.

use xtask::source;
use xtask::stage::root;

/// The `max_width` of rustfmt.
const COLUMNS_MAX: usize = 100;

/// The comment that a line ends with, without its slashes.
///
/// Slashes in a string begin no comment. A comment begins its line or follows a space, which also
/// rules out the URLs in strings that began on an earlier line.
fn comment(line: &str) -> Option<&str> {
    line.match_indices("//").find_map(|(at, _)| {
        let (code, rest) = line.split_at(at);
        let quotes = code.replace("\\\\", "").replace("\\\"", "");
        let is_in_string = quotes.replace("'\"'", "").matches('"').count() % 2 == 1;
        let stands_apart = code.is_empty() || code.ends_with(' ');
        (stands_apart && !is_in_string).then(|| rest.trim_start_matches(['/', '!']).trim_start())
    })
}

/// A row of a Markdown table cannot be wrapped.
fn is_too_wide(line: &str) -> bool {
    line.chars().count() > COLUMNS_MAX && comment(line).is_some_and(|text| !text.starts_with('|'))
}

#[test]
fn only_comments_count_as_too_wide() {
    let padded = |start: &str, columns: usize| format!("{start:é<columns$}");
    for start in ["// ", "    /// ", "//! ", r#"f('"', "\""); // "#] {
        assert!(!is_too_wide(&padded(start, COLUMNS_MAX)), "{start}");
        assert!(is_too_wide(&padded(start, COLUMNS_MAX + 1)), "{start}");
    }
    for start in ["//! | ", "f(\"a // ", "see http://"] {
        assert!(!is_too_wide(&padded(start, COLUMNS_MAX + 1)), "{start}");
    }
}

#[test]
fn no_comment_is_wider_than_the_code() {
    let mut complaints = Vec::new();
    let files = source::files(&root()).expect("the sources");
    for file in files.iter().filter(|file| file.path.ends_with(".rs")) {
        let lines = (1..).zip(file.text.lines());
        for (number, _) in lines.filter(|(_, line)| is_too_wide(line)) {
            complaints.push(format!("{}:{number}", file.path));
        }
    }
    assert!(
        complaints.is_empty(),
        "wrap these comments at {COLUMNS_MAX} columns:\n{}\n",
        complaints.join("\n")
    );
}
