//! Finds the commands on a page of the documentation, and runs them as the admin of a cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use testkit::cluster::Cluster;
use testkit::tools::in_repository;
use testkit::wait::Wait;
use tokio::process::Command;

pub const WAIT: Wait = Wait::seconds(120).every_ms(50);

pub fn read_page(path: &str) -> String {
    fs::read_to_string(in_repository(path)).expect("the page exists")
}

/// The commands in a page's blocks and tables, in their order.
pub fn commands(page: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut language = None;
    let page = page.replace("\\\n", "");
    for line in page.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some(name) = line.strip_prefix("```") {
            language = language.is_none().then_some(name);
            continue;
        }
        match language {
            Some("sh" | "bash") => found.push(line.to_owned()),
            Some("console") => found.extend(line.strip_prefix("$ ").map(str::to_owned)),
            Some(_) => {
                for key in ["ExecStart=", "ForceCommand "] {
                    let command = line.strip_prefix(key);
                    found.extend(
                        command.map(|command| command.replace("/usr/bin/tenure", "tenure")),
                    );
                }
            }
            None if line.starts_with('|') => found.extend(commands_in_row(line)),
            None => {}
        }
    }
    assert!(!found.is_empty(), "the page has no commands");
    found
}

/// A command with an `[OPTIONAL]` part counts twice: without that part, and with it.
fn commands_in_row(row: &str) -> Vec<String> {
    let mut found = Vec::new();
    for code in row.split('`').skip(1).step_by(2) {
        // A bare `tenure run` is the name of the wrapper.
        if !code.starts_with("tenure ") || code == "tenure run" {
            continue;
        }
        if let Some((before, rest)) = code.split_once('[') {
            let (_, after) = rest.split_once(']').expect("a closing bracket");
            found.push(format!("{before}{after}"));
        }
        found.push(code.replace(['[', ']'], ""));
    }
    found
}

/// Runs each command in a new shell, in the cluster's directory.
pub struct Terminal<'a> {
    cluster: &'a Cluster,
    placeholders: Vec<(&'static str, String)>,
    /// The latest join token that a command has printed. It stands for `TOKEN`.
    token: String,
}

impl<'a> Terminal<'a> {
    pub fn new(cluster: &'a Cluster) -> Self {
        assert!(cluster.client().credentials().is_some(), "an open cluster");
        Self {
            cluster,
            placeholders: Vec::new(),
            token: String::new(),
        }
    }

    pub fn define(&mut self, placeholder: &'static str, value: &str) {
        self.placeholders.push((placeholder, value.to_owned()));
    }

    /// Writes a shell script into the cluster's directory.
    pub fn install(&self, name: &str, script: &str) {
        let path = self.cluster.dir().join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).expect("a file");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("our own file");
    }

    pub fn shell(&self, line: &str) -> Command {
        let mut line = line.to_owned();
        for (placeholder, value) in &self.placeholders {
            line = line.replace(*placeholder, value);
        }
        let programs = self.cluster.program().with_file_name("");
        let path = std::env::var("PATH").expect("a PATH");
        let mut shell = Command::new("sh");
        shell
            .arg("-ec")
            .arg(line.replace("TOKEN", &self.token))
            .current_dir(self.cluster.dir())
            .env_clear()
            .envs(
                self.cluster
                    .environment(self.cluster.client().credentials()),
            )
            .envs(
                ["GIT_AUTHOR_NAME", "GIT_COMMITTER_NAME", "EMAIL"]
                    .map(|variable| (variable, "test")),
            )
            .env("GIT_CONFIG_NOSYSTEM", "1")
            .env("PATH", format!("{}:{path}", programs.display()))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        shell
    }

    /// The standard output, if the command exits with 0.
    async fn attempt(&self, line: &str) -> Result<String, String> {
        let mut shell = self.shell(line);
        let ended = tokio::time::timeout(WAIT.bound, shell.output()).await;
        let output = ended.map_err(|why| why.to_string())?.expect("a shell");
        if !output.status.success() {
            return Err(format!("{output:?}"));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs a command once. It must exit with 0.
    pub async fn run(&mut self, line: &str) -> String {
        let outcome = self.attempt(line).await;
        let printed = outcome.unwrap_or_else(|why| panic!("{line}\n{why}"));
        if let Some(token) = printed.lines().find(|line| line.starts_with("tenure1-")) {
            self.token = token.to_owned();
        }
        printed
    }

    /// Waits until a command exits with 0.
    pub async fn until(&self, condition: &str) {
        let outcome = WAIT.until(condition, async || self.attempt(condition).await);
        outcome.await.expect("the condition comes true");
    }
}
