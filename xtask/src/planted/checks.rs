//! Runs the tests of a woven core against one planted bug or mutant.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::weave::VARIABLE;

/// The kinds of tests that take a few seconds together. The kind that most likely finds a bug comes
/// first.
pub const QUICK: &[&str] = &["unit", "machines", "transcripts", "scenarios", "tables"];
/// The other kinds of tests.
pub const SLOW: &[&str] = &["copies", "walk", FAULTS, "exhaustive", "small worlds"];
const FAULTS: &str = "random faults";

/// A bug may loop or allocate without end, so the tests get limits.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// CPU time, because a busy machine must not look like a finding.
    seconds: u32,
    kilobytes: u32,
}

const QUICK_LIMITS: Limits = Limits {
    seconds: 40,
    kilobytes: 2_000_000,
};
const SLOW_LIMITS: Limits = Limits {
    seconds: 1_800,
    kilobytes: 16_000_000,
};

/// The programs that hold all checks of the core.
#[derive(Debug)]
pub struct Checks {
    directory: PathBuf,
    unit: PathBuf,
    integration: PathBuf,
    /// The names of the integration tests.
    names: Vec<String>,
}

/// Which checks run.
#[derive(Debug)]
pub struct Search<'a> {
    /// The kinds of tests, in order.
    pub kinds: &'a [&'static str],
    /// How many seeds the random faults try. With None, they try those of plain `cargo test`.
    pub seeds: Option<u64>,
    /// Whether the search ends at the first test that fails.
    pub first: bool,
}

/// The results of the checks for one bug.
#[derive(Debug, Default)]
pub struct Found {
    /// How many tests of each kind failed.
    pub by: BTreeMap<&'static str, usize>,
    /// The name of one failed test.
    pub example: Option<String>,
    /// How many random seeds it took to find the bug. None if no seed found it.
    pub seeds: Option<u64>,
    /// The number of faults left after shrinking that seed.
    pub faults: Option<usize>,
    /// How long the random seeds took to run.
    pub took: Duration,
}

impl Found {
    /// Whether any check found the bug.
    #[must_use]
    pub fn is_found(&self) -> bool {
        !self.by.is_empty()
    }
}

impl Checks {
    /// Builds the copy in `directory`, with its own target directory.
    ///
    /// # Errors
    /// When the build fails, for example because a bug does not compile.
    pub fn build(directory: &Path) -> Result<Self, String> {
        let packages = ["--package=tenure-core", "--package=tenure-core-tests"];
        let said = cargo(directory, &[&["test", "--no-run"][..], &packages].concat())?;
        let directory = &directory
            .canonicalize()
            .map_err(|error| error.to_string())?;
        let program = |of: &str| {
            executable(&said, of)
                .map(|path| directory.join(path))
                .ok_or_else(|| format!("cargo did not say where the tests of {of} are:\n{said}"))
        };
        let integration = program("main.rs")?;
        let (_, listed) = output(Command::new(&integration).arg("--list"), false)?;
        let names = listed
            .lines()
            .filter_map(|line| line.strip_suffix(": test"));
        Ok(Self {
            directory: directory.to_owned(),
            unit: program("src/lib.rs")?,
            integration,
            names: names.map(str::to_owned).collect(),
        })
    }

    /// Runs the checks without a bug. A test that always fails would seem to find every bug.
    ///
    /// # Errors
    /// When a check fails, or cannot be started.
    pub fn pass(&self, search: &Search<'_>) -> Result<(), String> {
        let found = self.run(0, search)?;
        if found.is_found() {
            return Err(format!(
                "the core fails its checks without a bug: {found:?}; repair that first"
            ));
        }
        Ok(())
    }

    /// Runs the checks against the bug with this number.
    ///
    /// # Errors
    /// When a check cannot be started.
    pub fn run(&self, number: usize, search: &Search<'_>) -> Result<Found, String> {
        let mut found = Found::default();
        for &kind in search.kinds {
            let mut command = self.command(kind)?;
            command
                .env(VARIABLE, number.to_string())
                .env("TENURE_FAULTS_SHRINK", "1");
            command.envs(
                search
                    .seeds
                    .map(|seeds| ("TENURE_FAULTS_SEEDS", seeds.to_string())),
            );
            let began = Instant::now();
            // The test of random faults prints its seed last. So never stop that test at its first
            // failure.
            let (passed, said) = output(&mut command, search.first && kind != FAULTS)?;
            if kind == FAULTS {
                found.took = began.elapsed();
                (found.seeds, found.faults) = (seed(&said), faults(&said));
            }
            if !passed {
                found.by.insert(kind, failed(&said).count().max(1));
                let example = failed(&said).next().unwrap_or("crashed or hung");
                found.example.get_or_insert_with(|| example.to_owned());
                if search.first {
                    break;
                }
            }
        }
        Ok(found)
    }

    /// The first of these quick integration tests that fails with the bug of this number.
    ///
    /// # Errors
    /// When the tests cannot be started.
    pub fn first_failure(
        &self,
        number: usize,
        tests: &BTreeSet<String>,
    ) -> Result<Option<String>, String> {
        // Without a name, all tests would run.
        if tests.is_empty() {
            return Ok(None);
        }
        let mut command = self.limited(&self.integration, QUICK_LIMITS);
        command.arg("--exact").args(tests);
        let (_, said) = output(command.env(VARIABLE, number.to_string()), true)?;
        Ok(failed(&said).next().map(str::to_owned))
    }

    fn command(&self, of: &str) -> Result<Command, String> {
        let limits = if QUICK.contains(&of) {
            QUICK_LIMITS
        } else {
            SLOW_LIMITS
        };
        if of == "unit" {
            return Ok(self.limited(&self.unit, limits));
        }
        let names: Vec<_> = self.names.iter().filter(|name| kind(name) == of).collect();
        if names.is_empty() {
            return Err(format!("no test is of the kind {of}; update {}", file!()));
        }
        let mut command = self.limited(&self.integration, limits);
        command.arg("--exact").args(names);
        Ok(command)
    }

    fn limited(&self, tests: &Path, Limits { seconds, kilobytes }: Limits) -> Command {
        let limited =
            format!("ulimit -c 0; ulimit -t {seconds}; ulimit -d {kilobytes}; exec \"$@\" 2>&1");
        let mut command = Command::new("sh");
        command
            .args(["-c", &limited, "sh"])
            .arg(tests)
            .arg("--test-threads=1")
            .current_dir(self.directory.join("core"));
        command
    }
}

/// Runs cargo on the copy in `directory`, and returns its messages.
///
/// # Errors
/// When cargo fails. The error has one line for each error of the compiler.
pub fn cargo(directory: &Path, arguments: &[&str]) -> Result<String, String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(arguments)
        .args([
            "--offline",
            "--message-format=short",
            "--color=never",
            "--target-dir=target",
        ])
        .current_dir(directory)
        .env_remove("CARGO_MANIFEST_DIR")
        .output()
        .map_err(|error| format!("cargo cannot be started: {error}"))?;
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() {
        return Ok(said);
    }
    Err(format!("the woven core does not compile:\n{said}"))
}

/// Runs tests, and returns whether they passed and what they printed. `first` stops them at a
/// failure.
fn output(command: &mut Command, first: bool) -> Result<(bool, String), String> {
    let broken = |error| format!("the tests cannot be run: {error}");
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(broken)?;
    let lines = BufReader::new(child.stdout.take().ok_or("the tests have no output")?).lines();
    let mut said = String::new();
    for line in lines.map_while(Result::ok) {
        said.extend([&line, "\n"]);
        if first && failed(&line).next().is_some() {
            child.kill().map_err(broken)?;
        }
    }
    Ok((child.wait().map_err(broken)?.success(), said))
}

/// Finds the test executable of a crate root in cargo's output.
fn executable(said: &str, of: &str) -> Option<String> {
    let line = said
        .lines()
        .find(|line| line.contains("Executable") && line.contains(of))?;
    let (_, path) = line.rsplit_once('(')?;
    Some(path.trim_end_matches(')').to_owned())
}

/// The names of the tests that failed.
fn failed(said: &str) -> impl Iterator<Item = &str> {
    said.lines()
        .filter_map(|line| line.strip_prefix("test ")?.strip_suffix(" ... FAILED"))
}

/// What kind of check a test is, by its module.
fn kind(name: &str) -> &'static str {
    let kinds = [
        ("exhaustive::", "exhaustive"),
        ("failover::exhaustive::", "small worlds"),
        ("failover::faults::", FAULTS),
        ("walk::", "walk"),
        ("copies::", "copies"),
        ("failover::scenarios::", "scenarios"),
        ("failover::machines::", "machines"),
        ("failover::transcripts::", "transcripts"),
    ];
    let kind = kinds.iter().find(|(module, _)| name.starts_with(module));
    kind.map_or("tables", |(_, kind)| *kind)
}

/// The seed that random faults failed with.
fn seed(said: &str) -> Option<u64> {
    let (_, rest) = said.split_once("\nseed ")?;
    let digits = rest.split(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse().ok()
}

/// The number of faults in the replay command.
fn faults(said: &str) -> Option<usize> {
    let (_, rest) = said.split_once(" --steps ")?;
    Some(rest.split_whitespace().next()?.split(',').count())
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn test_output_is_parsed() {
        let said =
            "test a::b ... ok\ntest c::d ... FAILED\n\nseed 17, step 3\n x --steps 2,3 --trace";
        assert_eq!(failed(said).collect::<Vec<_>>(), ["c::d"]);
        assert_eq!((seed(said), faults(said)), (Some(17), Some(2)));
        assert_eq!(kind("failover::scenarios::x"), "scenarios");
        assert_eq!(kind("promotions::x"), "tables");
        let said = "  Executable unittests src/lib.rs (/t/debug/deps/core-1)\n";
        let path = executable(said, "src/lib.rs");
        assert_eq!(path.as_deref(), Some("/t/debug/deps/core-1"));
        assert_eq!(executable(said, "tests/main.rs"), None);
    }
}
