//! Starts child processes whose configurations and logs lie in one directory.

use std::path::{Path, PathBuf};

use crate::Error;
use crate::failover::network::Host;
use crate::process::Process;

/// The directory and the process group that the child processes of a test or a benchmark share.
#[derive(Clone, Debug)]
pub struct Launcher {
    /// The directory for configurations, logs and data.
    pub dir: PathBuf,
    /// The process group that all processes join. None leaves them in the caller's group.
    pub group: Option<i32>,
}

impl Launcher {
    /// Keeps all files in `dir`.
    #[must_use]
    pub fn new(dir: &Path, group: Option<i32>) -> Self {
        Self {
            dir: dir.to_path_buf(),
            group,
        }
    }

    /// Describes a process that logs to `NAME.log`, and does not start it.
    #[must_use]
    pub fn process(&self, host: &Host, name: &str, program: &Path, args: Vec<String>) -> Process {
        let log = self.dir.join(format!("{name}.log"));
        let process = host.process(name.to_owned(), program, args, &log);
        let process = process.without_env("TENURE_");
        match self.group {
            Some(group) => process.in_group(group),
            None => process,
        }
    }

    /// Writes `config` to the file `name`, and starts the program with that file as its last
    /// argument.
    pub fn start(
        &self,
        host: &Host,
        name: &str,
        program: &Path,
        args: &[&str],
        config: &str,
    ) -> Result<Process, Error> {
        let file = self.dir.join(name);
        std::fs::write(&file, config).map_err(Error::file("write", &file))?;
        let mut args: Vec<String> = args.iter().map(ToString::to_string).collect();
        args.push(file.display().to_string());
        let stem = name.split_once('.').map_or(name, |(stem, _)| stem);
        let mut process = self.process(host, stem, program, args);
        process.start()?;
        Ok(process)
    }
}
