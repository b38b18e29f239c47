//! Asks the program of a running server how it would start again.
//!
//! The server can rewrite its command line, and so choose the program and the files. That gains it
//! nothing, because all of this happens with its own rights.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use procfs::process::{Process, all_processes};
use tenure_agent::driver::FenceStage;
use tenure_agent::driver::helper::HelperConfig;
use tenure_agent::driver::process::{UserEntry, UserRights, pid};
use tenure_host::pinned;
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::options;

/// The names of a server's process.
pub(crate) const PROGRAMS: &[&str] = &["mariadbd", "mysqld"];
/// The variables that decide which files and groups the program reads, and whether it runs at all.
const ENVIRONMENT: [&str; 6] = [
    "PWD",
    "HOME",
    "LD_LIBRARY_PATH",
    "MARIADB_HOME",
    "MYSQL_GROUP_SUFFIX",
    "MYSQL_HOME",
];
/// The usual option files, the last one first.
const USUAL_FILES: [&str; 2] = ["/etc/mysql/my.cnf", "/etc/my.cnf"];
const ANSWERS_WITHIN: Duration = Duration::from_secs(8);
const TEXT_BYTES_MAX: u32 = 4 << 20;

/// Why a restarted server may take writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Hazard {
    Files,
    CommandLine(String),
    Unit { unit: String, option: String },
    Persisted,
    InitFile(PathBuf),
    Unknown(String),
}

fn unknown(why: impl ToString) -> Hazard {
    Hazard::Unknown(why.to_string())
}

#[derive(Debug, Clone)]
pub(super) struct Server {
    program: PathBuf,
    arguments: Vec<String>,
    environment: BTreeMap<OsString, OsString>,
    rights: UserRights,
    datadir: PathBuf,
    /// Its unit, and the words with which that would start it now.
    unit: Option<(String, Vec<String>)>,
}

impl Server {
    pub(super) fn of_process(id: i32, datadir: PathBuf) -> Result<Self, Hazard> {
        let unreadable = |why| unknown(format!("its process cannot be read ({why})"));
        let process = Process::new(id).map_err(unreadable)?;
        let status = process.status().map_err(unreadable)?;
        // The server has named this process, and must not get a command of another user repeated.
        if !PROGRAMS.contains(&status.name.as_str()) {
            return Err(unknown(format!("its process is named {:?}", status.name)));
        }
        let mut arguments = process.cmdline().map_err(unreadable)?.into_iter();
        let named = PathBuf::from(arguments.next().unwrap_or_default());
        let running = || process.exe().ok().filter(|program| program.exists());
        let mut environment = BTreeMap::from_iter(process.environ().unwrap_or_default());
        environment.retain(|name, _| ENVIRONMENT.iter().any(|known| name == known));
        Ok(Self {
            // After an upgrade, the next start takes the new program of that name.
            program: match named.is_absolute() {
                true => named,
                false => running().unwrap_or(named),
            },
            arguments: arguments.collect(),
            environment,
            rights: UserRights::of_process(&status),
            datadir,
            unit: None,
        })
    }

    pub(super) async fn in_unit(config: &HelperConfig) -> Result<Self, Hazard> {
        let absent = || unknown(format!("it does not run in {}", config.unit));
        let id = process_in_unit(config).ok_or_else(absent)?;
        let datadir = config.layout.get("datadir").and_then(|path| path.as_str());
        let datadir =
            datadir.ok_or_else(|| unknown("the helper's settings name no data directory"))?;
        let mut server = Self::of_process(id, datadir.into())?;
        let shown = config.show_unit(&["ExecStart", "Environment", "EnvironmentFiles"]);
        let words = words_of_unit(&shown.await.map_err(unknown)?);
        // The helper may not read the environment of another user's process.
        let home = UserEntry::find(config.user).map_err(unknown)?.home;
        server.environment = BTreeMap::from([("HOME".into(), home.into())]);
        let pairs = words.iter().filter_map(|word| word.split_once('='));
        for (name, value) in pairs.filter(|(name, _)| ENVIRONMENT.contains(name)) {
            server.environment.insert(name.into(), value.into());
        }
        server.unit = Some((config.unit.clone(), words));
        Ok(server)
    }

    pub(super) fn program(&self) -> &Path {
        &self.program
    }

    /// A group of an option file that this server reads, and no other with the same files.
    pub(super) fn group(&self) -> String {
        let inherited = || {
            self.environment
                .get(&OsString::from("MYSQL_GROUP_SUFFIX"))?
                .to_str()
        };
        let suffix = options::value_of(&self.arguments, "defaults-group-suffix").or_else(inherited);
        // The server has named the suffix, and root writes it into a file.
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"@._-".contains(&byte);
        let suffix = suffix.filter(|suffix| suffix.bytes().all(is_allowed));
        format!("mysqld{}", suffix.unwrap_or_default())
    }

    /// The option file that the server reads last, unless its user has one at home.
    pub(super) fn last_file(&self) -> PathBuf {
        let named = |option| options::value_of(&self.arguments, option);
        let usual = || {
            USUAL_FILES
                .into_iter()
                .find(|file| Path::new(file).exists())
        };
        let file = named("defaults-file").or_else(|| named("defaults-extra-file"));
        file.or_else(usual).unwrap_or(USUAL_FILES[1]).into()
    }

    /// Whether the server would start read-only.
    pub(super) async fn check(&self, stage: FenceStage) -> Result<(), Hazard> {
        let (server, runtime) = (self.clone(), Handle::current());
        let checking = self.rights.act(move || {
            let in_files = runtime.block_on(server.options_in_files());
            Ok(in_files.and_then(|in_files| server.judge(in_files, stage)))
        });
        let checked = timeout(ANSWERS_WITHIN * 2, checking).await;
        checked
            .map_err(|_| unknown("its files cannot be read in time"))?
            .map_err(unknown)?
    }

    /// Where a relative `--defaults-file` lies. The process has since moved to its data directory.
    fn started_in(&self) -> &Path {
        let named = self.environment.get(OsStr::new("PWD"));
        named.map_or(Path::new("/"), Path::new)
    }

    /// Call it with the server's rights, because the program skips a file that it cannot read.
    async fn options_in_files(&self) -> Result<Vec<String>, Hazard> {
        // MySQL takes `--no-defaults --print-defaults` for the order to start.
        if self
            .arguments
            .iter()
            .any(|argument| argument == "--no-defaults")
        {
            return Ok(Vec::new());
        }
        let arguments = self.arguments.iter();
        let mut command = Command::new(&self.program);
        command
            .args(arguments.take_while(|argument| argument.starts_with("--defaults-")))
            // If the program overlooks the first of these, the second keeps it from starting.
            .args(["--print-defaults", "--version"])
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .envs(&self.environment)
            .current_dir(self.started_in())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let failed = |why: &dyn std::fmt::Display| {
            unknown(format!(
                "`{} --print-defaults` fails ({why})",
                self.program.display()
            ))
        };
        let running = tenure_host::program::run(&mut command, &[], TEXT_BYTES_MAX as usize);
        let ended = timeout(ANSWERS_WITHIN, running).await;
        let ended = ended
            .map_err(|why| failed(&why))?
            .map_err(|why| failed(&why))?;
        let complaint = String::from_utf8_lossy(&ended.stderr);
        options::printed(&String::from_utf8_lossy(&ended.stdout))
            .filter(|_| ended.status.success())
            .ok_or_else(|| failed(&complaint.lines().next().unwrap_or("it prints no options")))
    }

    fn judge(&self, mut all: Vec<String>, stage: FenceStage) -> Result<(), Hazard> {
        let last_if_off = |words: &[String]| {
            let mut options = words
                .iter()
                .filter_map(|word| Some(&word[word.find("--")?..]));
            let last = options.rfind(|option| options::turns_on(option).is_some())?;
            (options::turns_on(last) == Some(false)).then(|| last.to_owned())
        };
        if let Some((unit, words)) = &self.unit
            && let Some(option) = last_if_off(words)
        {
            let unit = unit.clone();
            return Err(Hazard::Unit { unit, option });
        }
        if let Some(option) = last_if_off(&self.arguments) {
            return Err(Hazard::CommandLine(option));
        }
        let are_files_right = options::end_read_only(&all, stage);
        all.extend(self.arguments.iter().cloned());
        if let Some(text) = read(&self.datadir.join("mysqld-auto.cnf"))? {
            let persisted = serde_json::from_str(&text)
                .map_err(|why| unknown(format!("its mysqld-auto.cnf is damaged ({why})")))?;
            if options::is_persisted_off(&persisted) {
                return Err(Hazard::Persisted);
            }
        }
        if let Some(file) = options::value_of(&all, "init-file").map(|file| self.datadir.join(file))
            && read(&file)?.is_some_and(|text| options::may_change(&text))
        {
            return Err(Hazard::InitFile(file));
        }
        // A unit may have lost the option since it started the server.
        let is_still_passed = self.unit.as_ref().is_none_or(|(_, words)| {
            words.iter().any(|word| {
                word.find("--")
                    .is_some_and(|at| options::turns_on(&word[at..]).is_some())
            })
        });
        match are_files_right
            || (is_still_passed && options::end_read_only(&self.arguments, FenceStage::Managed))
        {
            true => Ok(()),
            false => Err(Hazard::Files),
        }
    }
}

fn process_in_unit(config: &HelperConfig) -> Option<i32> {
    let is_server = |process: &Process| {
        pid::user_of(process.pid, |name| PROGRAMS.contains(&name)) == Some(config.user)
            && pid::unit_of(process).as_ref() == Some(&config.unit)
    };
    let mut all = all_processes().ok()?.flatten();
    all.find(is_server).map(|process| process.pid)
}

/// None if there is no such file.
fn read(file: &Path) -> Result<Option<String>, Hazard> {
    match pinned::read_text(file, TEXT_BYTES_MAX.into()) {
        Ok(text) => Ok(Some(text)),
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(None),
        Err(why) => Err(unknown(format!(
            "{} cannot be read ({why})",
            file.display()
        ))),
    }
}

/// The words of a unit's command and environment, from the output of `systemctl show`.
fn words_of_unit(shown: &str) -> Vec<String> {
    let mut text = String::new();
    for (property, value) in shown.lines().filter_map(|line| line.split_once('=')) {
        if property == "EnvironmentFiles" {
            let file = value.rsplit_once(" (").map_or(value, |(file, _)| file);
            let content =
                pinned::read_text(file.as_ref(), TEXT_BYTES_MAX.into()).unwrap_or_default();
            let lines = content
                .lines()
                .filter(|line| !line.trim_start().starts_with(['#', ';']));
            text.extend(lines.flat_map(|line| [line, " "]));
        } else {
            text.extend([value, " "]);
        }
    }
    let words = text.split_whitespace();
    Vec::from_iter(words.map(|word| word.replace(['"', '\''], "")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(in_files: &str, arguments: &str, unit: Option<&str>) -> Result<(), Hazard> {
        let words = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        let server = Server {
            program: "mysqld".into(),
            arguments: words(arguments),
            environment: BTreeMap::new(),
            rights: UserRights::of_process(&Process::myself().unwrap().status().unwrap()),
            datadir: "/nowhere".into(),
            unit: unit.map(|shown| ("mysql.service".to_owned(), words_of_unit(shown))),
        };
        server.judge(words(in_files), FenceStage::Managed)
    }

    #[test]
    fn the_command_line_and_the_unit_override_the_files() {
        let (on, off) = ("--read-only", "--read-only=0");
        assert_eq!(judged(on, "", None), Ok(()));
        assert_eq!(judged(off, on, None), Ok(()));
        assert_eq!(
            judged(on, off, None),
            Err(Hazard::CommandLine(off.to_owned()))
        );
        let edited = judged(
            on,
            "",
            Some("Environment=\"MYSQLD_OPTS=--read-only=0 --port=1\""),
        );
        assert!(matches!(edited, Err(Hazard::Unit { option, .. }) if option == off));
        assert_eq!(
            judged("", on, Some("Environment=MYSQLD_OPTS=--read-only")),
            Ok(())
        );
        assert_eq!(judged("", on, Some("Environment=")), Err(Hazard::Files));
    }
}
