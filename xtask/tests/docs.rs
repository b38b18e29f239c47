//! The documents name files, directories and headings that exist.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use xtask::source;

/// The pages at the root. Every page in `docs/` is checked too.
const ROOT_PAGES: &[&str] = &[
    "README.md",
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "client/README.md",
];
/// A newcomer reads the whole README.
const README_LINES_MAX: usize = 150;
/// A user of one database reads at most this much before production, with all commands and tables.
const PATH_WORDS_MAX: usize = 8_000;

/// File extensions that make a word with a slash a path, wherever it starts.
const FILES: &[&str] = &[".rs", ".md", ".proto", ".toml", ".txt", ".html", ".sh"];
/// Extensions that make a word a file of ours even without a directory. Not `.toml`: such names
/// are mostly those of our users' files.
const FILES_BY_NAME: &[&str] = &[".rs", ".md", ".proto"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the tests are a directory of the repository")
        .to_path_buf()
}

/// The names in the repository that a page may use.
struct Repository {
    root: PathBuf,
    top: BTreeSet<String>,
    names: BTreeSet<String>,
}

impl Repository {
    fn read(root: PathBuf) -> Self {
        let top = std::fs::read_dir(&root)
            .expect("the root can be read")
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .collect();
        let names = source::files(&root)
            .expect("the sources can be read")
            .iter()
            .filter_map(|file| file.path.rsplit('/').next().map(str::to_owned))
            .collect();
        Self { root, top, names }
    }

    /// True when `word` looks like a path of this repository.
    fn is_claimed(&self, word: &str) -> bool {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_./*".contains(c);
        let built = word.starts_with("target/");
        if built || word.starts_with(['/', '-']) || !word.chars().all(plain) {
            return false;
        }
        let ends = |endings: &[&str]| endings.iter().any(|ending| word.ends_with(ending));
        match word.split_once('/') {
            Some((first, _)) => self.top.contains(first) || ends(FILES),
            None => self.top.contains(word) || ends(FILES_BY_NAME),
        }
    }

    fn has(&self, word: &str) -> bool {
        let path = word.trim_end_matches('*').trim_end_matches('/');
        self.root.join(path).exists() || self.names.contains(path)
    }
}

/// The words in backticks outside of fenced blocks, and the targets of links.
fn named(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut fenced = false;
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            fenced = !fenced;
        } else if !fenced {
            found.extend(line.split('`').skip(1).step_by(2).map(str::to_owned));
        }
    }
    found
}

/// The targets of links inside the repository: a page, empty for the same one, and a heading, empty
/// for none.
fn linked(text: &str) -> Vec<(String, String)> {
    text.split("](")
        .skip(1)
        .filter_map(|rest| rest.split_once(')'))
        .filter(|(target, _)| !target.contains("://"))
        .map(|(target, _)| target.split_once('#').unwrap_or((target, "")))
        .map(|(page, heading)| (page.to_owned(), heading.to_owned()))
        .collect()
}

/// The anchors that a renderer makes of a page's headings.
fn anchors(text: &str) -> BTreeSet<String> {
    let headings = text.lines().filter(|line| line.starts_with('#'));
    let anchor = |line: &str| {
        let heading = line.trim_start_matches('#').trim().to_lowercase();
        let kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
        heading.chars().filter(kept).collect::<String>()
    };
    headings
        .map(|line| anchor(line).replace(' ', "-"))
        .collect()
}

/// The broken links of a document. A link is relative to the directory of its document.
fn broken_links(repository: &Repository, document: &str, text: &str) -> Vec<String> {
    let directory = Path::new(document).parent().unwrap_or(Path::new(""));
    let leads = |(page, heading): &(String, String)| {
        let target = match page.as_str() {
            "" => Some(text.to_owned()),
            page => std::fs::read(repository.root.join(directory).join(page))
                .ok()
                .map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
        };
        target.is_some_and(|target| heading.is_empty() || anchors(&target).contains(heading))
    };
    let broken = linked(text).into_iter().filter(|link| !leads(link));
    broken
        .map(|(page, heading)| {
            format!("{document} links to `{page}#{heading}`, which is not there")
        })
        .collect()
}

fn missing(repository: &Repository, document: &str, text: &str) -> Vec<String> {
    let claimed = named(text)
        .into_iter()
        .filter(|word| repository.is_claimed(word) && !repository.has(word))
        .map(|word| format!("{document} names `{word}`, which is not there"));
    claimed
        .chain(broken_links(repository, document, text))
        .collect()
}

/// Every page, as its path below the root and its text.
fn documents(root: &Path) -> Vec<(String, String)> {
    let mut pages: Vec<String> = ROOT_PAGES.iter().map(|page| (*page).to_owned()).collect();
    let docs = source::files(&root.join("docs")).expect("the pages");
    pages.extend(docs.iter().map(|file| format!("docs/{}", file.path)));
    pages.retain(|page| page.ends_with(".md"));
    let read = |page: String| {
        let text = std::fs::read_to_string(root.join(&page));
        (page, text.expect("the page can be read"))
    };
    pages.into_iter().map(read).collect()
}

#[test]
fn what_the_documents_name_is_there() {
    let repository = Repository::read(root());
    let complaints: Vec<String> = documents(&repository.root)
        .iter()
        .flat_map(|(document, text)| missing(&repository, document, text))
        .collect();
    assert!(complaints.is_empty(), "\n  {}\n", complaints.join("\n  "));
}

#[test]
fn each_test_that_a_premise_names_exists() {
    let page = std::fs::read_to_string(root().join("docs/concepts/protocol.md")).expect("the page");
    let premises = page
        .split("\n## ")
        .find(|part| part.starts_with("Premises"));
    let quoted = premises
        .expect("the premises")
        .split('`')
        .skip(1)
        .step_by(2);
    let mut names: BTreeSet<&str> = quoted
        .filter(|name| name.matches('_').count() > 3)
        .collect();
    assert!(!names.is_empty(), "the premises name no test");
    let files = source::files(&root()).expect("the sources");
    for file in files.iter().filter(|file| file.path.ends_with(".rs")) {
        names.retain(|name| !file.text.contains(&format!("fn {name}")));
    }
    assert!(names.is_empty(), "no test has these names: {names:?}");
}

#[test]
fn the_book_has_every_page() {
    let summary =
        std::fs::read_to_string(root().join("docs/SUMMARY.md")).expect("the table of contents");
    let is_listed = |page: &str| {
        let link = page
            .strip_prefix("docs/")
            .map_or(format!("../{page}"), str::to_owned);
        page == "docs/SUMMARY.md" || summary.contains(&format!("]({link})"))
    };
    let pages = documents(&root()).into_iter().map(|(page, _)| page);
    let unlisted: Vec<String> = pages.filter(|page| !is_listed(page)).collect();
    assert!(unlisted.is_empty(), "docs/SUMMARY.md lacks {unlisted:?}");
}

/// `tests/cluster/access/shown.rs` compares each marked block with what the commands really print.
#[test]
fn every_shown_output_is_marked_for_its_test() {
    for (page, text) in documents(&root()) {
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        for pair in lines.windows(2).filter(|pair| pair[1] == "```console") {
            assert!(
                pair[0].starts_with("<!-- output: "),
                "{page} shows output that no test compares, after: {}",
                pair[0]
            );
        }
    }
}

/// Redis's rights have the form `+config|get`. Without quotes, a shell would cut the command there.
#[test]
fn a_bar_within_a_word_is_quoted_in_shell_commands() {
    for (page, text) in documents(&root()) {
        let blocks = text
            .split("```sh\n")
            .skip(1)
            .filter_map(|block| block.split("```").next());
        for line in blocks.flat_map(str::lines) {
            let unquoted: String = line.split(['\'', '"']).step_by(2).collect();
            let is_cut = |word: &str| word.starts_with('+') && word.contains('|');
            assert!(!unquoted.split(' ').any(is_cut), "{page}: {line}");
        }
    }
}

#[test]
fn readme_stays_short() {
    let text = std::fs::read_to_string(root().join("README.md")).expect("README");
    assert!(
        text.lines().count() <= README_LINES_MAX,
        "README.md has more than {README_LINES_MAX} lines: move details to docs/"
    );
}

/// The words of a page in `docs`, or of the one section that `heading` names.
fn words_at(page: &str, heading: &str) -> usize {
    let text = std::fs::read_to_string(root().join("docs").join(page)).expect("the page");
    let is_named = |section: &&str| anchors(&format!("#{section}")).contains(heading);
    let read = match heading {
        "" => text.as_str(),
        _ => text.split("\n## ").find(is_named).expect("the section"),
    };
    read.split_whitespace().count()
}

/// Where a step offers one page for each database, the longest counts.
#[test]
fn the_path_to_production_stays_short() {
    let index = std::fs::read_to_string(root().join("docs/README.md")).expect("the index");
    let is_step = |line: &&str| line.starts_with(|c: char| c.is_ascii_digit());
    let longest = |step: &str| {
        let pages = linked(step).into_iter();
        let words = pages.map(|(page, heading)| words_at(&page, &heading));
        words.max().expect("a step links to a page")
    };
    let steps = Vec::from_iter(index.lines().filter(is_step).map(longest));
    assert!(!steps.is_empty(), "docs/README.md has no numbered steps");
    let words = steps.iter().sum::<usize>() + index.split_whitespace().count();
    println!("The path to production has {words} words: {steps:?}");
    assert!(
        words <= PATH_WORDS_MAX,
        "the path to production has {words} words: move details to the reference"
    );
}

#[test]
fn a_name_that_points_nowhere_is_found() {
    let repository = Repository::read(root());
    for lie in [
        "`core/src/no_such_file.rs`",
        "`nowhere/at/all.md`",
        "`no_such_file.rs`",
        "[x](docs/none.md)",
        "[x](CONTRIBUTING.md#no-such-heading)",
        "`tests/no_such_directory/`",
    ] {
        assert_eq!(missing(&repository, "x", lie).len(), 1, "{lie}");
    }
    for fine in [
        "`core/src/lib.rs`",
        "`core/`",
        "`core/src/*`",
        "`layering.rs`",
        "`/metrics`",
        "`tenure primary redis-server`",
        "`text/plain`",
        "`target/release/tenure`",
        "`topology.toml`",
        "[x](CONTRIBUTING.md#three-commands)",
        "# A `b`, c\n[x](#a-b-c)",
        "```sh\ncat `no/such.rs`\n```",
    ] {
        assert_eq!(
            missing(&repository, "x", fine),
            Vec::<String>::new(),
            "{fine}"
        );
    }
}

#[test]
fn the_protocol_page_has_every_refusal_and_only_calls_that_exist() {
    let page = include_str!("../../docs/reference/protocol.md");
    let files = source::files(&root().join("proto/proto/tenure/v1")).expect("the protocol");
    let protocol: String = files.into_iter().map(|file| file.text).collect();
    let reasons = |text: &str| -> BTreeSet<String> {
        let words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
        let reasons =
            words.filter(|word| word.starts_with("REASON_") && *word != "REASON_UNSPECIFIED");
        reasons.map(str::to_owned).collect()
    };
    assert_eq!(reasons(page), reasons(&protocol));
    let words = page.split([' ', '`', '\n']);
    for (service, call) in words.filter_map(|word| word.strip_prefix("tenure.v1.")?.split_once('/'))
    {
        let head = format!("service {service} {{");
        let calls = protocol.split("\n}").find(|block| block.contains(&head));
        let exists = calls.is_some_and(|calls| calls.contains(&format!("rpc {call}(")));
        assert!(exists, "{service}/{call}");
    }
}
