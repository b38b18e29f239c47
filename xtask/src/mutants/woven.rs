//! Weaves all mutants into one copy of the core. A build for each mutant would take many hours.
//!
//! A function begins with `if is(N) { return BODY; }` for each of its mutants. The layout of
//! rustfmt tells where a function begins and ends.

use std::path::Path;

use crate::planted::checks::{Checks, cargo};
use crate::planted::weave::{copy_with, read};
use crate::stage::root;

/// Each woven line ends with this text and the mutant's number. So a compiler error identifies its
/// mutant.
const MARK: &str = " // mutant ";

/// One change of one function.
#[derive(Debug)]
pub struct Mutant {
    /// The value of the switch that turns the mutant on.
    pub number: usize,
    /// File, line, column and change, as cargo-mutants prints them.
    pub name: String,
    /// The index of the line that opens the function's body.
    opens: usize,
    /// The index of the line that closes the function's body.
    closes: usize,
    /// Whether the function returns `impl Iterator`. All its bodies must then end in the same type.
    iterates: bool,
    /// The lines of the changed body.
    body: Vec<String>,
}

/// Reads the output of `cargo mutants --list --diff`. `source` gives the text of a file.
pub fn parse(
    list: &str,
    source: impl Fn(&str) -> Result<String, String>,
) -> Result<Vec<Mutant>, String> {
    let one = |(number, entry): (usize, &str)| {
        let text = source(entry.split(':').next().unwrap_or_default())?;
        mutant(number, entry, &text)
            .ok_or_else(|| format!("this mutant cannot be woven into a function:\n{entry}"))
    };
    (1..).zip(list.split_terminator("\n\n")).map(one).collect()
}

fn mutant(number: usize, entry: &str, text: &str) -> Option<Mutant> {
    let name = entry.lines().next()?.to_owned();
    let line: usize = name.split(':').nth(1)?.parse().ok()?;
    let lines: Vec<&str> = text.lines().collect();
    let is_head = |line: &&str| !line.contains("//") && line.split(' ').any(|word| word == "fn");
    let head = lines.get(..line)?.iter().rposition(is_head)?;
    let end = format!("{}}}", " ".repeat(lines[head].find(|c| c != ' ')?));
    let opens = (head..line).find(|at| lines[*at].ends_with('{'))?;
    let closes = (opens..lines.len()).find(|at| lines[*at] == end)?;
    let changed = patched(&lines, entry)?;
    let body = changed.get(opens + 1..changed.len().checked_sub(lines.len() - closes)?)?;
    let body = body.iter().map(|line| (*line).to_owned()).collect();
    let iterates = lines[opens].contains("-> impl Iterator");
    (line <= closes).then_some(Mutant {
        number,
        name,
        opens,
        closes,
        iterates,
        body,
    })
}

/// Applies a unified diff.
fn patched<'a>(lines: &[&'a str], diff: &'a str) -> Option<Vec<&'a str>> {
    let (mut changed, mut done) = (Vec::new(), 0);
    for hunk in diff.split("\n@@ -").skip(1) {
        let first: usize = hunk.split(',').next()?.parse().ok()?;
        changed.extend(lines.get(done..first - 1)?);
        let hunk = hunk.lines().skip(1);
        done = first - 1 + hunk.clone().filter(|line| !line.starts_with('+')).count();
        changed.extend(hunk.filter_map(|line| line.strip_prefix([' ', '+'])));
    }
    changed.extend(lines.get(done..)?);
    Some(changed)
}

fn weave(file: &str, text: &str, mutants: &[Mutant]) -> String {
    let mut lines: Vec<String> = text.split_inclusive('\n').map(str::to_owned).collect();
    let file = format!("core/{file}:");
    for mutant in mutants
        .iter()
        .filter(|mutant| mutant.name.starts_with(&file))
    {
        let (number, body) = (mutant.number, mutant.body.join("\n"));
        let tail = if mutant.iterates {
            ".collect::<Vec<_>>().into_iter()"
        } else {
            ""
        };
        lines[mutant.closes].insert_str(0, tail);
        let switch = format!("if crate::planted::is({number}) {{ return {{\n{body}\n{tail}}}; }}");
        for line in switch.lines() {
            // A line that ends with a backslash is inside a string.
            let mark = format!("{MARK}{number}");
            let mark = if line.ends_with('\\') { "" } else { &mark };
            lines[mutant.opens].extend([line, mark, "\n"]);
        }
    }
    lines.concat()
}

/// Builds the tests of a copy in `directory`. Removes the mutants that do not compile from the
/// list.
pub fn build(directory: &Path, mutants: &mut Vec<Mutant>) -> Result<Checks, String> {
    loop {
        copy_with(&root(), directory, |file| {
            Ok(weave(&file.path, &file.text, mutants))
        })?;
        let Err(said) = cargo(directory, &["build", "--profile=test"]) else {
            return Checks::build(directory);
        };
        let blamed: Vec<usize> = said
            .lines()
            .filter_map(|line| blame(directory, line))
            .collect();
        if blamed.is_empty() {
            return Err(said);
        }
        mutants.retain(|mutant| !blamed.contains(&mutant.number));
    }
}

/// The number of the mutant that an error of the compiler points at.
fn blame(directory: &Path, message: &str) -> Option<usize> {
    let mut place = message.split_once(": error")?.0.split(':');
    let text = read(&directory.join(place.next()?)).ok()?;
    let line = text.lines().nth(place.next()?.parse::<usize>().ok()? - 1)?;
    line.rsplit_once(MARK)?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "fn f() -> u8 {\n    g();\n    1\n}\nconst C: u8 = 1 + 1;\n";

    #[test]
    fn a_function_begins_with_its_changed_body() {
        let list = "core/a.rs:2:5: x\n--- a\n+++ b\n@@ -2,3 +2,2 @@\n-    g();\n-    1\n+0\n }\n\n";
        let mutants = parse(list, |_| Ok(TEXT.to_owned())).unwrap();
        let woven = weave("a.rs", TEXT, &mutants).replace(" // mutant 1\n", " ");
        let switch = "{\nif crate::planted::is(1) { return { 0 }; } ";
        assert_eq!(woven, TEXT.replace("{\n", switch));
        assert_eq!(weave("b.rs", TEXT, &mutants), TEXT);
    }

    #[test]
    fn a_mutant_outside_a_function_is_an_error() {
        assert!(parse("core/a.rs:5:17: x\n\n", |_| Ok(TEXT.to_owned())).is_err());
    }
}
