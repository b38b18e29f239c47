//! Builds the latest release from the history, and tests this tree against it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::debian::run;
use crate::long::tests_of;
use crate::stage::{Cargo, Failure, root, target, timed};
use crate::tools::{self, Need};

/// A version of Tenure that has been published.
struct Release {
    version: &'static str,
    commit: &'static str,
}

/// The release with which this tree must run in one cluster.
const LATEST: Release = Release {
    version: "0.3.0",
    commit: "d4e24e8af14e575c1830a73c700b0e53ddbed0ca",
};

/// Runs `tests/cluster/access/released.rs`, and `tests/cluster/access/upgrade.rs` with
/// `TENURE_RELEASED`.
///
/// # Errors
/// The history lacks the release, it does not build, or a test fails. A retry is safe.
pub fn check() -> Result<(), Failure> {
    tools::ensure(Need::Upgrade)?;
    let released = LATEST.program()?.display().to_string();
    timed("released files", || {
        tests_of("access::released").stage("released files")
    })?;
    timed("upgrade", || {
        tests_of("access::upgrade")
            .env("TENURE_RELEASED", released)
            .stage("upgrade")
    })
}

impl Release {
    /// The release's program, which is built only the first time.
    fn program(&self) -> Result<PathBuf, Failure> {
        let directory = target().join("released").join(self.commit);
        let program = directory.join("tenure");
        if !program.exists() {
            timed(self.version, || self.build(&directory, &program))?;
        }
        Ok(program)
    }

    fn build(&self, directory: &Path, program: &Path) -> Result<(), Failure> {
        let failed = |what| Failure {
            what,
            repeat: "cargo xtask verify upgrade".to_owned(),
        };
        let (tree, artifacts) = (directory.join("tree"), directory.join("artifacts"));
        self.export(&root(), &tree).map_err(failed)?;
        // Cargo tells the crates of two trees apart only by their versions. If those differ, the
        // compiled dependencies can be shared.
        let intermediates = match self.version == env!("CARGO_PKG_VERSION") {
            true => artifacts.clone(),
            false => target(),
        };
        // With the usual target directory, this would replace `target/debug/tenure`.
        Cargo::new(&["build", "--locked", "--bin", "tenure"])
            .arg(format!("--manifest-path={}/Cargo.toml", tree.display()))
            .arg(format!("--target-dir={}", artifacts.display()))
            .env("CARGO_BUILD_BUILD_DIR", intermediates.display().to_string())
            .stage(self.version)?;
        fs::rename(artifacts.join("debug/tenure"), program)
            .and_then(|()| fs::remove_dir_all(&artifacts))
            .and_then(|()| fs::remove_dir_all(&tree))
            .map_err(|why| failed(format!("{}: {why}", directory.display())))
    }

    /// Writes the release's sources from the history of `repository` into the directory `tree`.
    fn export(&self, repository: &Path, tree: &Path) -> Result<(), String> {
        let Self { version, commit } = self;
        if let Err(why) = git(repository, &["cat-file", "-t", commit]) {
            let shallow = git(repository, &["rev-parse", "--is-shallow-repository"]);
            let advice = match shallow.as_deref().map(str::trim) {
                Ok("true") => "this clone is shallow. Run `git fetch --unshallow`".to_owned(),
                _ => format!("it cannot be read here ({why}). Use a full clone of the repository"),
            };
            return Err(format!(
                "the upgrade tests build Tenure {version} from commit {commit}, but {advice}"
            ));
        }
        fs::create_dir_all(tree).map_err(|why| format!("{}: {why}", tree.display()))?;
        let output = format!("--output={}/sources.tar", tree.display());
        git(repository, &["archive", &output, commit])?;
        let mut tar = Command::new("tar");
        run(tar.args(["-xf", "sources.tar"]).current_dir(tree)).map(drop)
    }
}

fn git(repository: &Path, arguments: &[&str]) -> Result<String, String> {
    run(Command::new("git").args(arguments).current_dir(repository))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise the tests would go on with an older release after the next one.
    #[test]
    fn the_latest_release_is_the_newest_with_samples_before_this_version() {
        let numbers = |version: &str| {
            let parts = version.split('.').map(|part| part.parse::<u32>().ok());
            parts.collect::<Option<Vec<u32>>>()
        };
        let sampled = fs::read_dir(root().join("tests/released")).unwrap();
        let newest = sampled
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .filter(|name| name != env!("CARGO_PKG_VERSION"))
            .filter_map(|name| numbers(&name))
            .max();
        assert_eq!(numbers(LATEST.version), newest, "update `LATEST`");
    }

    #[test]
    fn a_shallow_clone_is_told_how_to_get_the_release() {
        let top = tempfile::tempdir().unwrap();
        let [full, shallow, tree] = ["full", "shallow", "tree"].map(|name| top.path().join(name));
        git(top.path(), &["init", "full"]).unwrap();
        for text in ["released", "later"] {
            fs::write(full.join("file"), text).unwrap();
            git(&full, &["add", "file"]).unwrap();
            let author = ["-c", "user.name=test", "-c", "user.email=test@example.com"];
            let commit = ["commit", "--no-gpg-sign", "--message", text];
            git(&full, &[author, commit].concat()).unwrap();
        }
        let clone = ["clone", "--no-local", "--depth=1", "full", "shallow"];
        git(top.path(), &clone).unwrap();
        let release = Release {
            version: "1.0.0",
            commit: git(&full, &["rev-parse", "HEAD~"]).unwrap().leak().trim(),
        };

        let refusal = release.export(&shallow, &tree).unwrap_err();
        assert!(refusal.ends_with("`git fetch --unshallow`"), "{refusal}");
        let refusal = LATEST.export(&full, &tree).unwrap_err();
        assert!(refusal.contains("Use a full clone"), "{refusal}");

        git(&shallow, &["fetch", "--unshallow"]).unwrap();
        release.export(&shallow, &tree).unwrap();
        assert_eq!(fs::read_to_string(tree.join("file")).unwrap(), "released");
    }
}
