//! Builds a stand-in for the next release, and tests an upgrade to it.
//!
//! A release must know how to be the old version before a newer one exists. The stand-in is a copy
//! of this tree with a higher feature level and one new command, `tenure node pin`, whose log entry
//! the present version cannot read.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::long::tests_of;
use crate::stage::{Cargo, Failure, root, target, timed};

/// Replaces each occurrence of a text in a file.
struct Edit {
    file: &'static str,
    old: &'static str,
    new: &'static str,
}

const EDITS: [Edit; 4] = [
    // With the same version, cargo could take the crates of one tree for those of the other.
    Edit {
        file: "Cargo.toml",
        old: concat!(env!("CARGO_PKG_VERSION"), "\""),
        new: concat!(env!("CARGO_PKG_VERSION"), "-next\""),
    },
    Edit {
        file: "core/src/settings.rs",
        old: "FEATURE_LEVEL_SUPPORTED: u32 = ",
        new: "FEATURE_LEVEL_SUPPORTED: u32 = 1 + ",
    },
    Edit {
        file: "core/src/command.rs",
        old: "#[n(21)] SetPin",
        new: "#[n(999)] SetPin",
    },
    Edit {
        file: "core/src/command.rs",
        old: "Self::RaiseFeatureLevel { .. } => 0,",
        new: "Self::RaiseFeatureLevel { .. } => 0, Self::SetPin { .. } if true => crate::Settings::FEATURE_LEVEL_SUPPORTED,",
    },
];

/// Runs `tests/access/upgrade.rs` with `TENURE_NEXT`.
///
/// # Errors
/// The stand-in does not build, or a test fails. A retry is safe.
pub fn check() -> Result<(), Failure> {
    let next = build()?.display().to_string();
    timed("upgrade", || {
        tests_of("access::upgrade")
            .env("TENURE_NEXT", next)
            .stage("upgrade")
    })
}

fn build() -> Result<PathBuf, Failure> {
    let failed = |what| Failure {
        what,
        repeat: "cargo xtask verify upgrade".to_owned(),
    };
    let (tree, program) = (target().join("next/tree"), target().join("next/tenure"));
    copy_tree(&tree).map_err(failed)?;
    let [manifest, shared] =
        [tree.join("Cargo.toml"), target()].map(|path| path.display().to_string());
    // In the usual directory, the dependencies are compiled already.
    Cargo::new(&[
        "build",
        "--bin",
        "tenure",
        "--manifest-path",
        &manifest,
        "--target-dir",
        &shared,
    ])
    .stage("the next version")?;
    fs::rename(target().join("debug/tenure"), &program)
        .map_err(|why| failed(format!("{}: {why}", program.display())))?;
    Cargo::new(&["build", "--locked", "--bin", "tenure"]).stage("this version")?;
    Ok(program)
}

fn copy_tree(tree: &Path) -> Result<(), String> {
    let mut list = Command::new("git");
    list.args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .current_dir(root());
    for file in crate::debian::run(&mut list)?
        .lines()
        .filter(|file| root().join(file).is_file())
    {
        let (copy, bytes) = (tree.join(file), edited(file)?);
        // Cargo would compile a file again that was only rewritten.
        if fs::read(&copy).is_ok_and(|existing| existing == bytes) {
            continue;
        }
        let made = copy.parent().map_or(Ok(()), fs::create_dir_all);
        made.and_then(|()| fs::write(&copy, bytes))
            .map_err(|why| format!("{}: {why}", copy.display()))?;
    }
    Ok(())
}

fn edited(file: &str) -> Result<Vec<u8>, String> {
    let mut bytes = fs::read(root().join(file)).map_err(|why| format!("{file}: {why}"))?;
    for edit in EDITS.iter().filter(|edit| edit.file == file) {
        let text = String::from_utf8_lossy(&bytes);
        if !text.contains(edit.old) {
            return Err(format!(
                "{file} no longer has `{}`; update xtask/src/upgrade.rs",
                edit.old
            ));
        }
        bytes = text.replace(edit.old, edit.new).into_bytes();
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_edit_still_applies() {
        for edit in EDITS {
            edited(edit.file).unwrap();
        }
    }
}
