//! Every code has an entry in the runbook, and the entry shows the messages that Tenure really
//! prints.

use super::messages_of;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use tenure_core::RunbookCode;

/// The parts of an entry, in their order.
const HEADINGS: [&str; 4] = [
    "## What you see",
    "## What it means",
    "## How to confirm it",
    "## What to do",
];
const WIDTH: usize = 100;

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")
}

/// The message in lines that a reader need not scroll.
fn wrapped(message: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    let mut is_quoted = false;
    let words = message.split(move |c| {
        is_quoted ^= c == '`';
        c == ' ' && !is_quoted
    });
    for word in words {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= WIDTH => *line += &format!(" {word}"),
            Some(_) => lines.push(format!("    {word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

/// The page with the examples of its code in its first block of text.
fn with_messages(page: &str, code: RunbookCode) -> Option<String> {
    let (before, rest) = page.split_once("```text\n")?;
    let (_, after) = rest.split_once("```\n")?;
    let mut shown: Vec<String> = Vec::new();
    for message in messages_of(code) {
        let message = wrapped(&format!("[{code}] {message}"));
        if !shown.contains(&message) {
            shown.push(message);
        }
    }
    assert!(
        !shown.is_empty(),
        "core/tests/reasons has no example of {code}"
    );
    Some(format!(
        "{before}```text\n{}\n```\n{after}",
        shown.join("\n\n")
    ))
}

/// What is wrong with the entry of a code.
fn complaint(code: RunbookCode, page: &str) -> Option<String> {
    if !page.starts_with(&format!("# {code}\n")) {
        return Some(format!("its title is not `# {code}`"));
    }
    let headings = page.lines().filter(|line| HEADINGS.contains(line));
    if !headings.eq(HEADINGS) {
        return Some(format!(
            "it needs these headings, in this order: {HEADINGS:?}"
        ));
    }
    let is_current = with_messages(page, code).is_some_and(|now| now == page);
    (!is_current).then(|| {
        "its messages are out of date; run this test with TENURE_WRITE_GOLDEN=1".to_owned()
    })
}

#[test]
fn every_code_has_an_entry_with_its_real_messages() {
    let read = |path: &str| fs::read_to_string(docs().join(path)).unwrap_or_default();
    let (index, summary) = (read("runbook/README.md"), read("SUMMARY.md"));
    let mut complaints = Vec::new();
    for code in RunbookCode::ALL.iter().copied() {
        let path = format!("runbook/{code}.md");
        if std::env::var_os("TENURE_WRITE_GOLDEN").is_some()
            && let Some(now) = with_messages(&read(&path), code)
        {
            fs::write(docs().join(&path), now).expect("written");
        }
        complaints.extend(complaint(code, &read(&path)).map(|why| format!("docs/{path}: {why}")));
        if !index.contains(&format!("({code}.md)")) || !summary.contains(&format!("({path})")) {
            complaints.push(format!(
                "docs/runbook/README.md and docs/SUMMARY.md must link to {code}"
            ));
        }
    }
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

#[test]
fn a_missing_or_incomplete_entry_is_found() {
    let code = RunbookCode::DiskLow;
    let skeleton = format!("# {code}\n{}\n```text\n```\n", HEADINGS.join("\n"));
    let complete = with_messages(&skeleton, code).expect("a block");
    assert_eq!(complaint(code, &complete), None);
    for wrong in ["", &skeleton, &complete.replace("## What to do", "")] {
        assert!(complaint(code, wrong).is_some(), "{wrong}");
    }
}

#[test]
fn every_entry_belongs_to_a_code() {
    let entries = fs::read_dir(docs().join("runbook")).expect("the runbook");
    let names = entries.map(|entry| {
        entry
            .expect("an entry")
            .file_name()
            .to_string_lossy()
            .into_owned()
    });
    let pages: BTreeSet<String> = names.filter(|name| name != "README.md").collect();
    let codes = RunbookCode::ALL.iter().map(|code| format!("{code}.md"));
    assert_eq!(pages, codes.collect());
}
