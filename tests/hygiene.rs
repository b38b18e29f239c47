//! Rules for source files that clippy has no lint for.

use std::path::Path;

use xtask::source::{self, SourceFile};

const LINES_MAX: usize = 400;
const LEFTOVERS: &[&str] = &["TODO", "FIXME", "XXX", "#[ignore"];

fn complaints(file: &SourceFile) -> Vec<String> {
    let mut found = Vec::new();
    let lines = file.text.lines().count();
    if file.is_rust() && lines > LINES_MAX {
        found.push(format!("{}: {lines} lines; split it", file.path));
    }
    for (number, line) in (1..).zip(file.text.lines()) {
        let words = line.split(|c: char| !c.is_alphanumeric() && !"#[".contains(c));
        for word in words.filter(|word| LEFTOVERS.contains(word)) {
            found.push(format!("{}:{number}: remove {word}", file.path));
        }
    }
    found
}

#[test]
fn no_file_is_too_long_or_has_leftovers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let files = source::files(&root).expect("the sources can be read");
    let others = files.iter().filter(|file| file.path != file!());
    let found: Vec<String> = others.flat_map(complaints).collect();
    assert!(found.is_empty(), "\n{}\n", found.join("\n"));
}

#[test]
fn a_long_file_and_each_leftover_are_found() {
    let count = |text: String| {
        let path = "a.rs".to_owned();
        complaints(&SourceFile { path, text }).len()
    };
    assert_eq!(count("\n".repeat(LINES_MAX)), 0);
    assert_eq!(count("\n".repeat(LINES_MAX + 1)), 1);
    for word in LEFTOVERS {
        assert_eq!(count(format!("// {word}: later")), 1, "{word}");
    }
}
