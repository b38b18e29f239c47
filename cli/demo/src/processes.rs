//! Starts the processes of the deployment. It starts each one again after it has ended, as a
//! service manager would, unless its machine is switched off.

use crate::janitor::{Janitor, is_postgres_in, kill_with_descendants};
use crate::{Error, say};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    os::unix::{fs::OpenOptionsExt, process::ExitStatusExt},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};
use tokio::{
    process::{Child, Command},
    sync::watch,
    task::JoinSet,
};

/// How long a process stays away. It gives a person the time to see the effect.
const AGAIN_AFTER: Duration = Duration::from_secs(3);
/// How many lines of its log an error shows when a process does not start.
const LINES_SHOWN: usize = 8;

/// The id of each process by its name, which is `MACHINE/PROGRAM`. None while the process is away.
type Pids = BTreeMap<String, Option<u32>>;

/// All processes of the deployment.
pub struct Processes {
    janitor: Janitor,
    pids: watch::Sender<Pids>,
    /// The machine that is switched off.
    off: watch::Sender<Option<String>>,
    keepers: RefCell<JoinSet<()>>,
}

impl Processes {
    /// Starts only the janitor.
    pub async fn new(tenure: &Path) -> Result<Self, Error> {
        let janitor = Janitor::start(tenure).await;
        Ok(Self {
            janitor: janitor.map_err(Error::system("start the demo's cleanup process"))?,
            pids: watch::Sender::default(),
            off: watch::Sender::default(),
            keepers: RefCell::default(),
        })
    }

    /// The directory for all files of the deployment. Each machine has one of its own below it.
    pub fn directory(&self) -> &Path {
        &self.janitor.directory
    }

    /// Adds text to a machine's file, and returns its path.
    pub fn write(&self, machine: &str, name: &str, text: &str) -> Result<PathBuf, Error> {
        let path = self.directory().join(machine).join(name);
        let file = File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(Error::system(format!("write {}", path.display())))?;
        Ok(path)
    }

    /// A call of a program on a machine. No setting of the person's own cluster reaches it.
    pub fn command(&self, machine: &str, program: &Path) -> Command {
        let home = self.directory().join(machine);
        let mut command = Command::new(program);
        command
            .env_clear()
            .envs(std::env::vars_os().filter(|(key, _)| key == "PATH"))
            .env("HOME", &home)
            // A killed MariaDB leaves its temporary tables behind, and the janitor removes only the
            // demo's directory.
            .env("TMPDIR", &home)
            .env("TENURE_DIR", &home)
            .current_dir(home)
            .stdin(Stdio::null())
            .process_group(self.janitor.group);
        command
    }

    /// Keeps a [command](Self::command) running. It logs to `MACHINE/PROGRAM.log`.
    pub fn start(&self, machine: &str, program: &str, command: Command) -> Result<(), Error> {
        let name = format!("{machine}/{program}");
        let mut keeper = Keeper {
            log: log(self.directory(), &name),
            machine: machine.to_owned(),
            name,
            command,
            pids: self.pids.clone(),
            off: self.off.subscribe(),
        };
        let child = keeper.spawn();
        let child = child.map_err(Error::system(format!("start {}", keeper.name)))?;
        self.keepers.borrow_mut().spawn(keeper.keep(child));
        Ok(())
    }

    /// The id of a process. None while the process is away.
    pub fn pid(&self, machine: &str, program: &str) -> Option<u32> {
        *self.pids.borrow().get(&format!("{machine}/{program}"))?
    }

    /// Kills all processes of a machine at once, and keeps them away.
    pub fn switch_off(&self, machine: &str) {
        self.off.send_replace(Some(machine.to_owned()));
        let (pids, prefix) = (self.pids.borrow().clone(), format!("{machine}/"));
        let own = pids.iter().filter(|(name, _)| name.starts_with(&prefix));
        let own = Vec::from_iter(own.filter_map(|(_, pid)| i32::try_from((*pid)?).ok()));
        let home = self.directory().join(machine);
        kill_with_descendants(|process| {
            own.contains(&process.pid) || is_postgres_in(&home, process)
        });
    }

    /// Starts the processes of that machine again.
    pub fn switch_on(&self) {
        self.off.send_replace(None);
    }

    /// Waits until any process has ended, and returns the error for a process that did not start.
    pub async fn first_end(&self) -> Error {
        let away = |pids: &Pids| {
            let found = pids.iter().find(|(_, pid)| pid.is_none());
            found.map(|(name, _)| name.clone())
        };
        let mut pids = self.pids.subscribe();
        let ended = pids.wait_for(|pids| away(pids).is_some()).await;
        let name = ended.ok().and_then(|pids| away(&pids)).unwrap_or_default();
        let text = fs::read_to_string(log(self.directory(), &name)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let log = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
        Error::NotStarted { name, log }
    }

    /// Kills all processes, and removes the directory.
    pub async fn stop(self) -> Result<(), Error> {
        self.keepers.into_inner().shutdown().await;
        let what = format!("remove {}", self.janitor.directory.display());
        self.janitor.finish().await.map_err(Error::system(what))
    }
}

/// Runs a [command](Processes::command) to its end, and returns its standard output.
pub async fn output(command: &mut Command) -> Result<String, Error> {
    let program = Path::new(command.as_std().get_program()).file_name();
    let words = program
        .into_iter()
        .chain(command.as_std().get_args().take(1));
    let line = Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" ");
    let ran = command.kill_on_drop(true).output().await;
    let ran = ran.map_err(Error::system(format!("run `{line}`")))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    match ran.status.success() {
        true => Ok(text(&ran.stdout)),
        false => Err(Error::Command {
            line,
            output: text(&[ran.stdout, ran.stderr].concat()),
        }),
    }
}

fn log(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.log"))
}

/// How a process has ended, to follow its name.
fn ending(status: ExitStatus) -> String {
    match status.signal() {
        Some(signal) => format!("was killed by signal {signal}"),
        None => format!("exited with code {}", status.code().unwrap_or_default()),
    }
}

/// Keeps one process running.
struct Keeper {
    machine: String,
    name: String,
    command: Command,
    log: PathBuf,
    pids: watch::Sender<Pids>,
    off: watch::Receiver<Option<String>>,
}

impl Keeper {
    fn spawn(&mut self) -> io::Result<Child> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        let child = self.command.stdout(log.try_clone()?).stderr(log).spawn()?;
        self.publish(child.id());
        Ok(child)
    }

    fn publish(&self, pid: Option<u32>) {
        self.pids.send_modify(|pids| {
            pids.insert(self.name.clone(), pid);
        });
    }

    async fn keep(mut self, mut child: Child) {
        let name = self.name.clone();
        loop {
            let how = child.wait().await;
            self.publish(None);
            if self.off.borrow().as_ref() == Some(&self.machine) {
                drop(self.off.wait_for(Option::is_none).await);
            } else {
                let how = how.map_or_else(|why| format!("has ended ({why})"), ending);
                let seconds = AGAIN_AFTER.as_secs();
                say(&format!(
                    "The process {name} {how}. The demo will restart it in {seconds} s."
                ));
                tokio::time::sleep(AGAIN_AFTER).await;
            }
            child = match self.spawn() {
                Ok(child) => child,
                Err(why) => return say(&format!("The demo cannot restart {name}: {why}")),
            };
        }
    }
}

/// Finds a program as a shell does.
pub fn installed(name: &str) -> Option<PathBuf> {
    which::which_global(name).ok()
}
