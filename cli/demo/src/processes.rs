//! Starts the processes of the deployment. It starts each one again after it has ended, as a
//! service manager would.

use crate::{Error, janitor::Janitor, say};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::process::ExitStatusExt,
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

/// The id of each process by its name. None while the process is away.
type Pids = BTreeMap<String, Option<u32>>;

/// All processes of the deployment.
pub struct Processes {
    janitor: Janitor,
    pids: watch::Sender<Pids>,
    stop: watch::Sender<()>,
    keepers: JoinSet<()>,
}

impl Processes {
    /// Starts only the janitor.
    pub async fn new(tenure: &Path) -> Result<Self, Error> {
        let janitor = Janitor::start(tenure).await;
        Ok(Self {
            janitor: janitor.map_err(Error::system("start the demo's cleanup process"))?,
            pids: watch::Sender::default(),
            stop: watch::Sender::default(),
            keepers: JoinSet::new(),
        })
    }

    /// The directory for all files of the deployment.
    pub fn directory(&self) -> &Path {
        &self.janitor.directory
    }

    /// Starts a process in the deployment's directory. It logs to `NAME.log` there.
    pub fn start(&mut self, name: &str, program: &Path, words: &[&str]) -> Result<(), Error> {
        let mut command = Command::new(program);
        command
            .args(words)
            .current_dir(self.directory())
            .stdin(Stdio::null())
            .process_group(self.janitor.group);
        let mut keeper = Keeper {
            name: name.to_owned(),
            command,
            log: log(self.directory(), name),
            pids: self.pids.clone(),
        };
        let child = keeper.spawn();
        let child = child.map_err(Error::system(format!("start {}", program.display())))?;
        self.keepers
            .spawn(keeper.keep(child, self.stop.subscribe()));
        Ok(())
    }

    /// The id of a process. None while the process is away.
    pub fn pid(&self, name: &str) -> Option<u32> {
        self.pids.borrow().get(name).copied().flatten()
    }

    /// Waits until any process has ended, and returns the error for a process that did not start.
    pub fn first_end(&self) -> impl Future<Output = Error> + use<> {
        let (mut pids, directory) = (self.pids.subscribe(), self.directory().to_owned());
        let away = |pids: &Pids| {
            let found = pids.iter().find(|(_, pid)| pid.is_none());
            found.map(|(name, _)| name.clone())
        };
        async move {
            let ended = pids.wait_for(|pids| away(pids).is_some()).await;
            let name = ended.ok().and_then(|pids| away(&pids)).unwrap_or_default();
            let text = fs::read_to_string(log(&directory, &name)).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            let log = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
            Error::NotStarted { name, log }
        }
    }

    /// Kills all processes, and removes the directory.
    pub async fn stop(self) -> Result<(), Error> {
        drop(self.stop);
        self.keepers.join_all().await;
        let what = format!("remove {}", self.janitor.directory.display());
        self.janitor.finish().await.map_err(Error::system(what))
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
    name: String,
    command: Command,
    log: PathBuf,
    pids: watch::Sender<Pids>,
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

    async fn keep(mut self, mut child: Child, mut stop: watch::Receiver<()>) {
        let name = self.name.clone();
        loop {
            let again = async {
                let how = child.wait().await;
                let how = how.map_or_else(|why| format!("has ended ({why})"), ending);
                self.publish(None);
                let seconds = AGAIN_AFTER.as_secs();
                say(&format!(
                    "The process {name} {how}. The demo will restart it in {seconds} s."
                ));
                tokio::time::sleep(AGAIN_AFTER).await;
            };
            tokio::select! {
                () = again => {}
                _ = stop.changed() => break,
            }
            child = match self.spawn() {
                Ok(child) => child,
                Err(why) => return say(&format!("The demo cannot restart {name}: {why}")),
            };
        }
        // An error means that the process has ended already.
        let _ended = child.kill().await;
    }
}
