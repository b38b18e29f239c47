//! Rules for source files that clippy has no lint for.

use std::path::Path;

use xtask::source::{self, SourceFile};

const LEFTOVERS: &[&str] = &["TODO", "FIXME", "XXX"];

fn complaints(file: &SourceFile) -> Vec<String> {
    let mut found = Vec::new();
    for (number, line) in (1..).zip(file.text.lines()) {
        let words = line.split(|c: char| !c.is_alphanumeric());
        for word in words.filter(|word| LEFTOVERS.contains(word)) {
            found.push(format!("{}:{number}: remove {word}", file.path));
        }
    }
    found
}

#[test]
fn no_file_has_leftovers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let files = source::files(&root).expect("the sources can be read");
    let others = files.iter().filter(|file| file.path != file!());
    let found: Vec<String> = others.flat_map(complaints).collect();
    assert!(found.is_empty(), "\n{}\n", found.join("\n"));
}

#[test]
fn each_leftover_is_found() {
    let count = |text: String| {
        let path = "a.rs".to_owned();
        complaints(&SourceFile { path, text }).len()
    };
    for word in LEFTOVERS {
        assert_eq!(count(format!("// {word}: later")), 1, "{word}");
    }
}
