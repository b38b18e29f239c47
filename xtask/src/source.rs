//! Finds the project's own text files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// A source file of the project.
#[derive(Debug, Clone)]
pub struct SourceFile {
    /// Relative to the root of the repository, with `/` between its parts.
    pub path: String,
    /// The whole text.
    pub text: String,
}

const TEXT_ENDINGS: &[&str] = &[
    "rs", "toml", "md", "proto", "sh", "html", "css", "js", "json", "txt", "yml", "yaml",
];

/// Every text file below `root`, in the order of their paths; build output, generated
/// code and version control are left out.
///
/// # Errors
/// When a directory or file cannot be read, or a file is not UTF-8.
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

fn walk(directory: &Path, found: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let kind = entry.file_type()?;
        if kind.is_dir() && !["target", ".git", "generated"].contains(&&*name) {
            walk(&entry.path(), found)?;
        } else if kind.is_file() && is_text(&name, directory) {
            found.push(entry.path());
        }
    }
    Ok(())
}

fn is_text(name: &str, directory: &Path) -> bool {
    let ending = name.rsplit_once('.').map_or("", |(_, ending)| ending);
    TEXT_ENDINGS.contains(&ending)
        || directory
            .file_name()
            .is_some_and(|directory| directory == ".ci")
}
