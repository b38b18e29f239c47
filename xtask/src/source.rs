//! Reading the project's own files: finding them, and telling code, comments and tests apart.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustc_lexer::TokenKind::{BlockComment, LineComment, Literal};

/// A source file of the project.
#[derive(Debug, Clone)]
pub struct SourceFile {
    /// Relative to the root of the repository, with `/` between its parts.
    pub path: String,
    /// The whole text.
    pub text: String,
}

impl SourceFile {
    /// Whether this is a Rust file.
    pub fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    /// True for a file that holds nothing but tests.
    pub fn is_test(&self) -> bool {
        let folder = self.path.starts_with("tests/") || self.path.contains("/tests/");
        folder || self.path.ends_with("/tests.rs") || self.path.ends_with("_tests.rs")
    }
}

const TEXT_ENDINGS: &[&str] = &[
    "rs", "toml", "md", "proto", "sh", "html", "css", "js", "json", "txt", "yml", "yaml",
];

/// Every text file below `root`, in the order of their paths; build output, generated
/// code and version control are left out.
///
/// # Errors
/// When a folder or file cannot be read, or a file is not UTF-8.
pub fn files(root: &Path) -> io::Result<Vec<SourceFile>> {
    let mut paths = Vec::new();
    walk(root, &mut paths)?;
    paths.sort();
    paths
        .into_iter()
        .map(|path| {
            let text = fs::read_to_string(&path).map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", path.display()))
            })?;
            let relative = path.strip_prefix(root).unwrap_or(&path);
            let path = relative.to_string_lossy().replace('\\', "/");
            Ok(SourceFile { path, text })
        })
        .collect()
}

fn walk(folder: &Path, found: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let kind = entry.file_type()?;
        if kind.is_dir() && !["target", ".git", "generated"].contains(&&*name) {
            walk(&entry.path(), found)?;
        } else if kind.is_file() && is_text(&name, folder) {
            found.push(entry.path());
        }
    }
    Ok(())
}

fn is_text(name: &str, folder: &Path) -> bool {
    let ending = name.rsplit_once('.').map_or("", |(_, ending)| ending);
    TEXT_ENDINGS.contains(&ending) || folder.file_name().is_some_and(|folder| folder == ".ci")
}

/// The code of a Rust source. Comments and the contents of strings are blank, and every line keeps its place.
pub fn code(text: &str) -> String {
    let mut code = String::with_capacity(text.len());
    let mut rest = text;
    for token in rustc_lexer::tokenize(text) {
        let (piece, after) = rest.split_at(token.len);
        rest = after;
        if matches!(token.kind, LineComment | BlockComment { .. }) {
            code.push_str(&blank(piece));
        } else if matches!(token.kind, Literal { .. }) && piece.contains(['"', '\'']) {
            code.push_str(&blank(piece).replacen("  ", "\"\"", 1));
        } else {
            code.push_str(piece);
        }
    }
    code
}

fn blank(text: &str) -> String {
    text.chars()
        .map(|c| if c == '\n' { '\n' } else { ' ' })
        .collect()
}

/// Blanks every item behind `#[cfg(test)]` in code that [`code`] returned.
pub fn without_tests(code: &str) -> String {
    let mut rest = code;
    let mut kept = String::with_capacity(code.len());
    while let Some(at) = rest.find("#[cfg(test)]") {
        let (before, item) = rest.split_at(at);
        kept.push_str(before);
        let (test, after) = item.split_at(item_len(item));
        kept.push_str(&blank(test));
        rest = after;
    }
    kept.push_str(rest);
    kept
}

/// How far the item at the start of `code` reaches: to its closing brace, or to a semicolon
/// outside braces.
fn item_len(code: &str) -> usize {
    let mut depth = 0_usize;
    for (at, c) in code.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth <= 1 => return at + 1,
            '}' => depth -= 1,
            ';' if depth == 0 => return at + 1,
            _ => {}
        }
    }
    code.len()
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn strings_and_comments_are_told_from_code() {
        let code = code("let a = \"x // y\"; // note \"q\"\nlet b = 'z'; /* one /* two */ */ c");
        assert!(!code.contains("x // y"));
        assert!(code.contains("let b ="));
        assert!(code.ends_with(" c"));
        assert!(!code.contains("note") && !code.contains("two"));
    }

    #[test]
    fn raw_strings_escapes_and_lifetimes_do_not_confuse() {
        let text = r###"fn f<'a>(x: &'a str) { g(r#"a " // b"#, "\"", '\'', '"'); h() } // end"###;
        let code = code(text);
        assert!(code.contains("fn f<'a>(x: &'a str)"));
        assert!(code.contains("h() }"));
        assert!(!code.contains("// b"));
    }

    #[test]
    fn lines_keep_their_places() {
        let text = "a\n/* b\nc */\n\"d\ne\"\nf // g\nh";
        let code = code(text);
        assert_eq!(code.lines().count(), text.lines().count());
        assert_eq!(code.lines().nth(5).map(str::trim), Some("f"));
    }

    #[test]
    fn an_item_that_is_a_test_is_blanked_to_its_end() {
        let code = "fn a() {}\n#[cfg(test)]\nmod t {\n fn b() { x }\n}\nfn c() {}\n#[cfg(test)]\nmod u;\nfn d() {}";
        let kept = without_tests(code);
        assert!(kept.contains("fn a()") && kept.contains("fn c()") && kept.contains("fn d()"));
        assert!(!kept.contains("fn b()") && !kept.contains("mod u"));
        assert_eq!(kept.lines().count(), code.lines().count());
    }

    #[test]
    fn a_file_of_tests_is_known_by_its_path() {
        let file = |path: &str| SourceFile {
            path: path.to_owned(),
            text: String::new(),
        };
        assert!(file("tests/chaos.rs").is_test());
        assert!(file("storage/tests/suite.rs").is_test());
        assert!(file("core/src/state/tests.rs").is_test());
        assert!(!file("core/src/state.rs").is_test());
    }
}
