//! The blocks of output on the pages: how to find, compare and rewrite them.

use std::fs;
use std::path::{Path, PathBuf};

const MARK: &str = "<!-- output: ";
/// Longer lines are wrapped, as a terminal would wrap them.
const WIDTH: usize = 110;

/// One `console` block.
#[derive(Debug, Clone)]
pub struct Shown {
    page: PathBuf,
    situation: String,
    /// The lines between the fences. Those that begin with `$ ` are commands.
    text: String,
}

impl Shown {
    pub fn commands(&self) -> impl Iterator<Item = &str> {
        self.text.lines().filter_map(|line| line.strip_prefix("$ "))
    }

    fn is_excerpt(&self) -> bool {
        self.text.lines().any(|line| line == "...")
    }

    /// Whether the block shows these outputs of its commands.
    pub fn matches(&self, outputs: &[String]) -> bool {
        let printed = outputs.iter().flat_map(|output| without_progress(output));
        let mut printed = words(&Vec::from_iter(printed).join("\n"));
        let lines = self
            .text
            .lines()
            .filter(|line| !line.starts_with("$ ") && *line != "...");
        if self.is_excerpt() {
            let printed = printed.join(" ");
            return lines
                .into_iter()
                .all(|line| printed.contains(&words(line).join(" ")));
        }
        let mut shown: Vec<String> = lines.flat_map(words).collect();
        shown.sort();
        printed.sort();
        shown == printed
    }

    fn with(&self, outputs: &[String]) -> String {
        let mut text = String::new();
        for (command, output) in self.commands().zip(outputs) {
            text += &format!("$ {command}\n");
            text.extend(without_progress(output.trim_end()).map(wrapped));
        }
        text
    }
}

/// The lines of an output, except progress bars. A command prints those only if the machine happens
/// to be slow.
fn without_progress(output: &str) -> impl Iterator<Item = &str> {
    output
        .lines()
        .filter(|line| !(line.starts_with('[') && line.contains(" %  ")))
}

/// The words of a text, with a `0` for each number, id, key and unit of time.
fn words(text: &str) -> Vec<String> {
    // Which of two equal replicas is a test write ahead is a matter of chance.
    let text = text.replace(
        "has the same data, but ranks lower",
        "is behind by 0 in its replication position",
    );
    let masked = |word: &str| {
        let is_id = word.len() >= 8 && word.chars().all(|c| c.is_ascii_hexdigit());
        let is_number = word.contains(|c: char| c.is_ascii_digit());
        if is_id || is_number || ["ms", "s"].contains(&word) {
            "0"
        } else {
            word
        }
        .to_owned()
    };
    let words = text.split_whitespace().map(|word| {
        if word.starts_with("tenure1-") {
            "TOKEN"
        } else {
            word
        }
    });
    let words = words.flat_map(|word| word.split([',', ';', '(', ')', '`', '"', '[', ']']));
    let words = words
        .map(|word| word.trim_end_matches(['.', ':']))
        .filter(|word| !word.is_empty());
    words.map(masked).collect()
}

/// One line of output in lines of the page, each with its end. A join token is cut short.
fn wrapped(line: &str) -> String {
    if line.starts_with("tenure1-") {
        return format!("{}...\n", line.chars().take(40).collect::<String>());
    }
    // A line break would make JSON invalid.
    if line.trim_start().starts_with('"') {
        return format!("{line}\n");
    }
    // The text of a row continues below its last column.
    let indent = line
        .get(..70)
        .and_then(|start| start.rfind("  "))
        .map_or(4, |at| at + 2);
    let mut lines = String::new();
    let mut rest = line.trim_end().to_owned();
    while rest.len() > WIDTH {
        let is_outside_command = |at: &usize| rest[..*at].matches('`').count().is_multiple_of(2);
        let spaces = rest.match_indices(' ').map(|(at, _)| at);
        let mut breaks = spaces.filter(|at| (indent + 1..=WIDTH).contains(at));
        let Some(at) = breaks.rfind(is_outside_command) else {
            break;
        };
        lines += &format!("{}\n", rest[..at].trim_end());
        rest = format!("{:indent$}{}", "", rest[at..].trim_start());
    }
    format!("{lines}{rest}\n")
}

/// The blocks of all pages that have not been compared yet, and those that have differed.
pub struct Book {
    open: Vec<Shown>,
    /// The excerpts, which only a person can rewrite.
    differences: Vec<String>,
    /// The other blocks, each with the text that it should have.
    outdated: Vec<(Shown, String)>,
}

impl Book {
    pub fn read() -> Self {
        Self::of_pages(&["README.md", "client/README.md", "docs"])
    }

    /// The blocks of these pages, and of those in these directories.
    pub fn of_pages(paths: &[&str]) -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut paths = Vec::from_iter(paths.iter().map(|path| root.join(path)));
        let mut open = Vec::new();
        while let Some(page) = paths.pop() {
            if page.is_dir() {
                let entries = fs::read_dir(&page).expect("a directory");
                paths.extend(entries.map(|entry| entry.expect("an entry").path()));
                paths.sort();
            } else if page.extension().is_some_and(|extension| extension == "md") {
                let text = fs::read_to_string(&page).expect("a page");
                for marked in text.split(&format!("\n{MARK}")).skip(1) {
                    let (situation, rest) = marked.split_once(" -->\n```console\n").expect(marked);
                    let (text, _) = rest.split_once("```").expect(rest);
                    open.push(Shown {
                        page: page.clone(),
                        situation: situation.to_owned(),
                        text: text.to_owned(),
                    });
                }
            }
        }
        Self {
            open,
            differences: Vec::new(),
            outdated: Vec::new(),
        }
    }

    /// Takes the blocks that show a situation.
    pub fn of(&mut self, situation: &str) -> Vec<Shown> {
        self.open
            .extract_if(.., |block| block.situation == situation)
            .collect()
    }

    /// Notes a block that does not show these outputs.
    pub fn settle(&mut self, shown: &Shown, outputs: &[String]) {
        if shown.matches(outputs) {
            return;
        }
        let now = shown.with(outputs);
        if !shown.is_excerpt() {
            self.outdated.push((shown.clone(), now));
        } else {
            let page = shown.page.display();
            self.differences.push(format!(
                "{page} shows:\n{}but the output is:\n{now}",
                shown.text
            ));
        }
    }

    pub fn finish(self) {
        for (shown, now) in &self.outdated {
            let block =
                |text: &str| format!("{MARK}{} -->\n```console\n{text}```", shown.situation);
            let page = fs::read_to_string(&shown.page).expect("a page");
            let page = page.replace(&block(&shown.text), &block(now));
            expect_test::expect_file![&shown.page].assert_eq(&page);
        }
        assert!(self.open.is_empty(), "no such situation: {:#?}", self.open);
        assert!(
            self.differences.is_empty(),
            "\n{}",
            self.differences.join("\n")
        );
    }
}

#[test]
fn other_numbers_are_the_same_output_but_other_words_are_not() {
    let shown = |text: &str| Shown {
        page: PathBuf::new(),
        situation: String::new(),
        text: text.to_owned(),
    };
    let printed = ["OK: db-3 is the primary,\nafter 1.2 s.".to_owned()];
    assert!(shown("$ a\nOK: db-2 is the primary, after 90 ms.\n").matches(&printed));
    assert!(shown("$ a\n...\ndb-2 is the primary\n").matches(&printed));
    assert!(!shown("$ a\nOK: db-2 is the leader, after 90 ms.\n").matches(&printed));
    assert!(!shown("$ a\nOK: db-2 is the primary.\n").matches(&printed));
    assert!(!shown("$ a\n...\ndb-2 is the leader\n").matches(&printed));
}

#[test]
fn a_progress_bar_is_no_part_of_the_output() {
    let output = "[####] 100 %  of 46.8 KiB sent\n[no-primary] cache has no primary";
    assert_eq!(
        Vec::from_iter(without_progress(output)),
        ["[no-primary] cache has no primary"]
    );
}
