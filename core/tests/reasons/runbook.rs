//! Every code has an example, and is listed on the page to which Tenure sends the reader.

use super::has_example;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use tenure_core::health::RunbookCode;

/// The codes of each page, by the page's name.
type Pages = BTreeMap<String, BTreeSet<String>>;

fn runbook() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/runbook")
}

fn pages_of_the_codes() -> Pages {
    let mut pages = Pages::new();
    for code in RunbookCode::ALL {
        let codes = pages.entry(code.page().to_owned()).or_default();
        codes.insert(code.to_string());
    }
    pages
}

/// The words in backticks.
fn quoted(text: &str) -> impl Iterator<Item = String> {
    text.split('`').skip(1).step_by(2).map(str::to_owned)
}

/// The codes in the first column of the table with which a page opens.
fn listed_codes(page: &str) -> BTreeSet<String> {
    let table = page
        .lines()
        .skip_while(|line| *line != "| Code | Meaning |");
    let rows = table.take_while(|line| line.starts_with('|'));
    let first_cells = rows.filter_map(|row| row.split('|').nth(1));
    first_cells.flat_map(quoted).collect()
}

#[test]
fn every_code_has_an_example() {
    for code in RunbookCode::ALL {
        assert!(has_example(*code), "core/tests/reasons lacks {code}");
    }
}

#[test]
fn every_page_opens_with_its_codes() {
    let mut pages = Pages::new();
    for entry in fs::read_dir(runbook()).expect("the runbook") {
        let file = entry.expect("an entry").path();
        let name = file.file_stem().expect("a name").to_string_lossy();
        if name != "README" {
            let page = fs::read_to_string(&file).expect("a page");
            pages.insert(name.into_owned(), listed_codes(&page));
        }
    }
    assert_eq!(pages, pages_of_the_codes());
}

#[test]
fn the_index_leads_from_every_code_to_its_page() {
    let index = fs::read_to_string(runbook().join("README.md")).expect("the index");
    let row = |line: &str| {
        let (_, link) = line.strip_prefix("| [")?.split_once("](")?;
        let (page, codes) = link.split_once(".md) |")?;
        Some((page.to_owned(), quoted(codes).collect()))
    };
    assert_eq!(
        Pages::from_iter(index.lines().filter_map(row)),
        pages_of_the_codes()
    );
}
