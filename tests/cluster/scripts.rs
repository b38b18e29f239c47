//! Lints every file in shell, Python or JavaScript, and checks the types of those that are no
//! tests. `.config/unchecked-scripts.txt` lists the exceptions.

use std::fs;
use std::path::Path;
use std::process::Command;

use testkit::tools::{self, in_repository};

const UNCHECKED: &str = include_str!("../../.config/unchecked-scripts.txt");

struct Language {
    /// The first is that of a planted file.
    endings: &'static [&'static str],
    /// What the first line of a file without an ending ends with.
    interpreter: &'static str,
}

const SHELL: Language = Language {
    endings: &[".sh"],
    interpreter: "sh",
};
const PYTHON: Language = Language {
    endings: &[".py"],
    interpreter: "python3",
};
const JAVASCRIPT: Language = Language {
    endings: &[".js", ".cjs", ".mjs"],
    interpreter: "node",
};

impl Language {
    fn is_that_of(&self, file: &str) -> bool {
        let is_run_by = |line: &str| line.starts_with("#!") && line.ends_with(self.interpreter);
        let text = || fs::read_to_string(in_repository(file)).unwrap_or_default();
        self.endings.iter().any(|ending| file.ends_with(ending))
            || text().lines().next().is_some_and(is_run_by)
    }

    fn files(&self) -> Vec<String> {
        let mut git = Command::new("git");
        // In a container, the checkout may belong to another user.
        git.args(["-c", "safe.directory=*", "ls-files"]);
        git.args(["--cached", "--others", "--exclude-standard"]);
        let listed = git.current_dir(in_repository("")).output();
        let listed = String::from_utf8(listed.expect("git runs").stdout).expect("text");
        let all = Vec::from_iter(listed.lines());
        for file in UNCHECKED.lines().skip(1) {
            assert!(all.contains(&file), "remove {file} from the exceptions");
        }
        let is_new = |file: &&str| !UNCHECKED.lines().any(|old| old == *file);
        let files = all.into_iter().filter(is_new);
        Vec::from_iter(files.filter(|file| self.is_that_of(file)).map(String::from))
    }

    fn source_files(&self) -> Vec<String> {
        let is_source = |file: &String| {
            let mut directories = file.split('/');
            !directories.any(|name| ["tests", "benches", ".config"].contains(&name))
        };
        self.files().into_iter().filter(is_source).collect()
    }

    /// Fails if the command complains of one of these files, or not of a file with the `mistake`.
    fn check(&self, command: &[&str], files: &[String], mistake: &str) {
        let planted = tempfile::tempdir().expect("a directory");
        let name = format!("planted{}", self.endings[0]);
        fs::write(planted.path().join(&name), mistake).expect("written");
        let found = complaints(command, planted.path(), &[name]);
        assert!(found.is_some(), "{command:?} accepts {mistake}");
        if let Some(said) = complaints(command, &in_repository(""), files) {
            panic!("{said}");
        }
    }
}

/// What a command says if it fails, and names one of the files. A type checker also complains of
/// the older files that these import.
fn complaints(command: &[&str], directory: &Path, files: &[String]) -> Option<String> {
    files.first()?;
    let mut checker = tools::command(command[0]);
    checker.args(&command[1..]).args(files);
    let output = checker.current_dir(directory).output().expect("it starts");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let is_named = files.iter().any(|file| said.contains(file));
    (!output.status.success() && is_named).then_some(said)
}

#[test]
#[ignore = "needs shellcheck"]
fn shell_passes_its_linter() {
    let command = ["shellcheck", "--severity", "warning"];
    SHELL.check(&command, &SHELL.files(), "#!/bin/sh\nunused=1\n");
}

#[test]
#[ignore = "needs ruff, mypy"]
fn python_passes_its_linter_and_its_type_checker() {
    let ruff = ["ruff", "check", "--no-cache"];
    PYTHON.check(&ruff, &PYTHON.files(), "import os\n");
    let mypy = ["mypy", "--strict", "--cache-dir=/dev/null"];
    PYTHON.check(&mypy, &PYTHON.source_files(), "number: int = ''\n");
}

#[test]
#[ignore = "needs eslint"]
fn javascript_passes_its_linter_and_its_type_checker() {
    let config = in_repository(".config/eslint.config.cjs");
    let eslint = ["eslint", "--config", &config.to_string_lossy()];
    JAVASCRIPT.check(&eslint, &JAVASCRIPT.files(), "const unused = 1;\n");
    let tsc = ["tsc", "--noEmit", "--allowJs", "--checkJs", "--strict"];
    JAVASCRIPT.check(&tsc, &JAVASCRIPT.source_files(), "Math.abs('');\n");
}

#[test]
#[ignore = "needs ansible-lint"]
fn the_playbooks_pass_their_linter() {
    let mut linter = tools::command("ansible-lint");
    linter.args(["--offline", "--strict", "--profile", "production"]);
    linter.args(["site.yml", "patch.yml", "roles/tenure"]);
    let output = linter
        .current_dir(in_repository("packaging/ansible"))
        .output();
    let output = output.expect("it starts");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(
        output.status.success() && !said.contains(" 0 files processed"),
        "{said}"
    );
}
