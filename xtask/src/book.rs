//! Builds the documentation as a searchable book, with mdBook.
//!
//! The pages link to README, ARCHITECTURE.md and the examples, so that they also work in a clone
//! and in the packages. mdBook reads only one directory. So the book is built from a copy of these
//! files that keeps their paths.

use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;

use crate::debian::run;
use crate::packages::Package;
use crate::stage::{Failure, root};

const MDBOOK: Package = Package::Conda("mdbook=0.5.2");

/// What the pages link to, relative to the root of the repository.
const CONTENTS: &[&str] = &[
    "README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "client/README.md",
    "client/examples",
    "docs",
];

/// Writes the book to `target/book/html`. Uses the `mdbook` in `PATH`, or else installs one from
/// conda-forge.
///
/// # Errors
/// A file cannot be copied, or mdBook is missing or fails. A retry is safe.
pub fn build() -> Result<(), Failure> {
    let failed = |what: String| Failure {
        what,
        repeat: "cargo xtask book".to_owned(),
    };
    let book = root().join("target/book");
    gather(&book).map_err(|error| {
        failed(format!(
            "cannot copy the pages to {}: {error}",
            book.display()
        ))
    })?;
    let mut mdbook = if run(Command::new("mdbook").arg("--version")).is_ok() {
        Command::new("mdbook")
    } else {
        MDBOOK.ensure()?;
        Command::new(MDBOOK.prefix().join("bin/mdbook"))
    };
    run(mdbook.arg("build").arg(&book)).map_err(failed)?;
    println!("The book is in target/book/html. Open index.html there.");
    Ok(())
}

fn gather(book: &Path) -> io::Result<()> {
    if book.exists() {
        fs::remove_dir_all(book)?;
    }
    let sources = book.join("src");
    for path in CONTENTS {
        copy(&root().join(path), &sources.join(path))?;
    }
    fs::rename(sources.join("docs/book.toml"), book.join("book.toml"))?;
    // mdBook wants the table of contents at the top, so its links must start there too.
    let summary = fs::read_to_string(sources.join("docs/SUMMARY.md"))?;
    let summary = summary.replace("](", "](docs/").replace("](docs/../", "](");
    fs::write(sources.join("SUMMARY.md"), summary)
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        fs::create_dir_all(to.parent().unwrap_or(to))?;
        return fs::copy(from, to).map(drop);
    }
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}
