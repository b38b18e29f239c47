//! Where this machine keeps the files of Tenure, and which credentials file a command uses.

use crate::accounts::{Daemon, LocalUser};
use crate::{args::Global, exit::CommandError};
use std::{
    fs, io,
    os::unix::fs::{MetadataExt, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
    time::Duration,
};
use tenure_client::Credentials;
use tenure_core::values::{Endpoint, NodeName};
use tokio::time::{Instant, sleep};

/// The configuration of root, and of the package's units.
pub const SYSTEM_CONFIG: &str = "/etc/tenure";
/// Belongs to root, and has a directory for each of the package's users.
const SYSTEM_DATA: &str = "/var/lib/tenure";

/// Who uses a file in [`Home::config`]. Both kinds belong to root, because root acts on what they
/// say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigUse {
    /// This process reads it, through its group.
    Unit(Daemon),
    /// `tenure adopt` has written it for what runs as root.
    Root,
}

/// The directories that `init` and `join` write to.
pub struct Home {
    /// For `server.toml`, `agent.toml` and `credentials.pem`.
    pub config: PathBuf,
    /// For the data of the server and the state of the agent.
    pub data: PathBuf,
}

impl Home {
    /// `TENURE_DIR` if it is set. Otherwise the system's directories for root, and the user's own
    /// for others.
    pub fn find() -> Self {
        if let Some(dir) =
            crate::surroundings::tenure_dir().and_then(|dir| std::path::absolute(dir).ok())
        {
            return Self {
                config: dir.clone(),
                data: dir,
            };
        }
        match std::env::home_dir().filter(|_| !rustix::process::geteuid().is_root()) {
            Some(home) => Self {
                config: home.join(".config/tenure"),
                data: home.join(".local/state/tenure"),
            },
            None => Self {
                config: SYSTEM_CONFIG.into(),
                data: SYSTEM_DATA.into(),
            },
        }
    }

    /// The directory for what a command remembers until the next one. None if this user has no home
    /// of their own, as under a `sudo` that keeps `HOME`.
    pub fn cache() -> Option<PathBuf> {
        let (home, below) = match crate::surroundings::tenure_dir()
            .map(PathBuf::from)
            .filter(|directory| directory.is_dir())
        {
            Some(directory) => (directory, "cache"),
            None => (std::env::home_dir()?, ".cache/tenure"),
        };
        let is_own = home.metadata().ok()?.uid() == rustix::process::geteuid().as_raw();
        is_own.then(|| home.join(below))
    }

    /// The credentials file of a person.
    pub fn credentials(&self) -> PathBuf {
        self.config.join("credentials.pem")
    }

    /// The configuration of the server.
    pub fn server(&self) -> PathBuf {
        self.config.join("server.toml")
    }

    /// The configuration of the agent.
    pub fn agent(&self) -> PathBuf {
        self.config.join("agent.toml")
    }

    /// Names the node whose place this machine is taking, so that an interrupted join can go on.
    pub fn succession(&self) -> PathBuf {
        self.config.join("succeeds")
    }

    /// The user that runs a process: the package's own for it, or else the owner of the data
    /// directory. None if that is root.
    pub fn user_of(&self, daemon: Daemon) -> Option<LocalUser> {
        let of_data = || {
            let found = self.data.metadata().ok().filter(|found| found.uid() != 0)?;
            Some(LocalUser {
                uid: found.uid(),
                gid: found.gid(),
            })
        };
        let packaged = (self.data == Path::new(SYSTEM_DATA)).then(|| daemon.packaged_user());
        packaged.flatten().or_else(of_data)
    }

    /// Whether each process has a user of its own.
    pub fn has_separate_users(&self) -> bool {
        self.user_of(Daemon::Server) != self.user_of(Daemon::Proxy)
    }

    /// The directories below which all must belong to one user, each with that user.
    pub fn owned_directories(&self) -> Vec<(PathBuf, LocalUser)> {
        if !self.has_separate_users() {
            let owner = self.user_of(Daemon::Server);
            return Vec::from_iter(owner.map(|owner| (self.data.clone(), owner)));
        }
        let own = |daemon: Daemon| Some((self.data.join(daemon.name()), self.user_of(daemon)?));
        Daemon::ALL.into_iter().filter_map(own).collect()
    }

    /// The command that starts `server` or `agent` here. Started by hand as root, it would leave
    /// files that its unit cannot read.
    pub fn start(&self, process: &str) -> String {
        match self.is_of_units() {
            true => format!("systemctl start tenure-{process}"),
            false => format!("tenure {process}"),
        }
    }

    /// Fails if this machine's files belong to root, and the user has none of their own.
    pub fn require_rights(&self) -> Result<(), CommandError> {
        let is_elsewhere =
            crate::surroundings::tenure_dir().is_some() || rustix::process::geteuid().is_root();
        if is_elsewhere
            || self.server().exists()
            || self.agent().exists()
            || !PathBuf::from(SYSTEM_CONFIG).exists()
        {
            return Ok(());
        }
        Err(CommandError::invalid(format!(
            "only root can use this machine's files in {SYSTEM_CONFIG}. Repeat the command with sudo"
        )))
    }

    pub fn is_of_units(&self) -> bool {
        rustix::process::geteuid().is_root() && self.user_of(Daemon::Server).is_some()
    }

    /// The files in [`Self::config`] that Tenure's units or root rely on. There are none if the
    /// owner of the data has the configuration too, as with `TENURE_DIR`.
    pub fn config_files(&self) -> Vec<(PathBuf, ConfigUse)> {
        let of_server = fs::read_to_string(self.server()).unwrap_or_default();
        let of_proxies = tenure_agent::AgentConfig::load(&self.agent())
            .map(|config| config.password_files_of_proxies(crate::drivers::STORES));
        let with_use = |path: PathBuf| {
            let name = path.file_name()?.to_str()?;
            let ends = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
            // Behind a link, a password is in a place that the operator looks after.
            let is_password = ends(&[".password"]) && !path.is_symlink();
            if path == self.server() || (is_password && of_server.contains(path.to_str()?)) {
                return Some((path, ConfigUse::Unit(Daemon::Server)));
            }
            if path == self.agent() || (is_password && of_proxies.as_ref().ok()?.contains(&path)) {
                return Some((path, ConfigUse::Unit(Daemon::Proxy)));
            }
            if is_password {
                return Some((path, ConfigUse::Unit(Daemon::Agent)));
            }
            let is_of_helper =
                crate::drivers::root_files().any(|ending| ends(&[&format!(".{ending}")]));
            let is_roots = name == crate::adoption::FILE || is_of_helper;
            is_roots.then_some((path, ConfigUse::Root))
        };
        if self.config == self.data {
            return Vec::new();
        }
        let entries = fs::read_dir(&self.config).into_iter().flatten().flatten();
        entries.filter_map(|entry| with_use(entry.path())).collect()
    }

    /// Gives the data that root has written to the users of the processes, and lets each read its
    /// configuration. A person's credentials file stays private.
    ///
    /// # Errors
    /// When `chown` fails; a retry is safe.
    pub fn hand_over(&self) -> Result<(), CommandError> {
        if !self.is_of_units() {
            return Ok(());
        }
        let failed = |path: &Path, why: io::Error| {
            CommandError::local(format!(
                "the files were written, but Tenure's processes cannot use them yet ({}). Run `tenure check`",
                tenure_host::secret::named(path, &why)
            ))
        };
        for (file, used_by) in self.config_files() {
            if let ConfigUse::Unit(daemon) = used_by
                && let Some(reader) = self.user_of(daemon)
            {
                share(&file, reader).map_err(|why| failed(&file, why))?;
            }
        }
        for (directory, owner) in self.owned_directories() {
            give_away(&directory, owner).map_err(|why| failed(&directory, why))?;
        }
        Ok(())
    }

    /// If `directory` is among the data of the processes, root has only the rights of the server's
    /// user until the result is dropped. Otherwise any link that the user has put there would lead
    /// root astray.
    pub fn act_as_server(&self, directory: &Path) -> Result<Option<ActingAsOwner>, CommandError> {
        let is_needed = self.is_of_units() && directory.starts_with(&self.data);
        let Some(server) = self.user_of(Daemon::Server).filter(|_| is_needed) else {
            return Ok(None);
        };
        // The user cannot make its own directory, and an operator may have deleted it.
        let own = self.data.join(Daemon::Server.name());
        if self.has_separate_users() {
            tenure_host::durable::create_private_directory(&own).map_err(CommandError::local)?;
        }
        self.hand_over()?;
        ActingAsOwner::begin(server).map(Some).map_err(|why| {
            CommandError::local(format!(
                "cannot act as the owner of {}: {why}",
                own.display()
            ))
        })
    }

    /// The person's credentials file, or else the server's, or else the node's.
    fn any_credentials(&self) -> Option<PathBuf> {
        let there = |path: PathBuf| path.exists().then_some(path);
        // The server's credentials file may not exist before its first start. Name the file anyway,
        // or a command would connect without TLS.
        let of_server = || {
            let config = tenure_server::ServerConfig::load(&self.server()).ok()?;
            config.is_secure().then(|| config.credentials_file())
        };
        let of_node = || {
            there(
                tenure_agent::AgentConfig::load(&self.agent())
                    .ok()?
                    .credentials_file(),
            )
        };
        there(self.credentials())
            .or_else(of_server)
            .or_else(of_node)
    }
}

/// Root's commands go by the paths and passwords in these files. So the units may only read them.
fn share(path: &Path, reader: LocalUser) -> io::Result<()> {
    let file = tenure_host::pinned::open(path)?;
    fchown(&file, Some(0), Some(reader.gid))?;
    file.set_permissions(fs::Permissions::from_mode(0o640))
}

/// Gives what root owns in `directory` to `owner`.
///
/// The owner may swap a directory for a link meanwhile. `find` does not follow it, and a walk of
/// our own would. A hard link may be any file of root, and root follows only its own symbolic
/// links.
fn give_away(directory: &Path, LocalUser { uid, gid }: LocalUser) -> io::Result<()> {
    if !directory.exists() {
        return Ok(());
    }
    let mut find = std::process::Command::new("find");
    find.env("PATH", "/usr/bin:/bin").current_dir("/");
    find.arg("-H").arg(directory);
    find.args("-ignore_readdir_race -uid 0 ( -type d -o ! -type l -links 1 )".split(' '));
    find.args("-execdir chown -h --from=0".split(' '));
    match find.args([&format!("+{uid}:+{gid}"), "{}", "+"]).status()? {
        status if status.success() => Ok(()),
        status => Err(io::Error::other(status.to_string())),
    }
}

/// While this exists, all threads have the rights of another user.
pub struct ActingAsOwner {
    /// The group to return to.
    group: u32,
}

#[expect(unsafe_code, reason = "rustix changes the user of only one thread")]
impl ActingAsOwner {
    fn begin(owner: LocalUser) -> io::Result<Self> {
        let acting = Self {
            group: rustix::process::getegid().as_raw(),
        };
        // SAFETY: An empty list of groups is not read, and the other calls take only numbers.
        let has_changed = unsafe {
            libc::setgroups(0, std::ptr::null()) == 0
                && libc::setegid(owner.gid) == 0
                && libc::seteuid(owner.uid) == 0
        };
        if has_changed {
            Ok(acting)
        } else {
            Err(io::Error::last_os_error())
        }
    }
}

#[expect(unsafe_code, reason = "rustix changes the user of only one thread")]
impl Drop for ActingAsOwner {
    fn drop(&mut self) {
        // SAFETY: Both calls take only numbers. If they fail, the command goes on with fewer
        // rights.
        unsafe {
            libc::seteuid(0);
            libc::setegid(self.group);
        }
    }
}

/// How a command reaches its cluster.
pub struct Reach {
    /// The servers to contact first.
    pub servers: Vec<String>,
    /// The file with the identity. None for an open cluster.
    pub credentials: Option<PathBuf>,
}

impl Reach {
    /// The options that were given, completed by this machine's credentials file and the servers in
    /// it. A server writes its credentials file when it first starts, so this waits for that file.
    ///
    /// # Errors
    /// When this machine's server has not started within the deadline.
    pub async fn find(global: &Global) -> Result<Self, CommandError> {
        let credentials = global
            .credentials
            .clone()
            .or_else(|| Home::find().any_credentials());
        let until = Instant::now() + global.deadline();
        let is_own = global.credentials.is_none() && global.server.is_empty();
        while let Some(path) = credentials.as_ref().filter(|path| is_own && !path.exists()) {
            if Instant::now() >= until {
                return Err(CommandError::local(format!(
                    "the server on this machine has never run, so its credentials file {} does not exist yet. \
                     Start it with `{}`",
                    path.display(),
                    Home::find().start("server")
                )));
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(Self::known(global))
    }

    /// As [`Self::find`], but this waits for nothing.
    pub fn known(global: &Global) -> Self {
        let credentials = global
            .credentials
            .clone()
            .or_else(|| Home::find().any_credentials());
        // Ignore a damaged file here. A command that needs the credentials file reports the error
        // later.
        let known = credentials
            .as_ref()
            .and_then(|path| Credentials::load(path).ok());
        let known = known
            .map(|credentials| credentials.servers())
            .unwrap_or_default();
        let servers = match [&global.server, &known]
            .into_iter()
            .find(|servers| !servers.is_empty())
        {
            Some(servers) => servers.iter().map(Endpoint::to_string).collect(),
            None => vec![tenure_client::Client::LOCAL_SERVER.to_owned()],
        };
        Self {
            servers,
            credentials,
        }
    }

    /// Reads the identity.
    ///
    /// # Errors
    /// When the file is missing, damaged, or open to other users.
    pub fn credentials(&self) -> Result<Option<Credentials>, CommandError> {
        Ok(self
            .credentials
            .as_ref()
            .map(Credentials::load)
            .transpose()?)
    }
}

/// The option of `server` and `agent` that says where their file is.
#[derive(Debug, clap::Args)]
pub struct ConfigArgs {
    /// Configuration file, in TOML [default: the one that `tenure init` or `tenure join` wrote]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Validate the configuration file, and exit
    #[arg(long)]
    pub check: bool,
}

impl ConfigArgs {
    /// The file that was named, or else `usual`.
    ///
    /// # Errors
    /// When no file was named, and the usual one does not exist.
    pub fn file(&self, usual: PathBuf) -> Result<PathBuf, CommandError> {
        if self.config.is_none() {
            Home::find().require_rights()?;
        }
        match &self.config {
            Some(named) => Ok(named.clone()),
            None if usual.exists() => Ok(usual),
            None => Err(CommandError::invalid(format!(
                "{} does not exist. Run `tenure init` or `tenure join` first. If the file is elsewhere, \
                 give --config or set TENURE_DIR",
                usual.display()
            ))),
        }
    }
}

/// The first label of this machine's name.
pub fn host_name() -> Result<NodeName, CommandError> {
    let system = rustix::system::uname();
    let name = system.nodename().to_string_lossy();
    let name = name
        .trim()
        .split('.')
        .next()
        .unwrap_or_default()
        .to_lowercase();
    NodeName::new(&name).map_err(|why| {
        CommandError::invalid(format!(
            "the host name \"{name}\" is not a valid node name ({why}). Choose a name for this node, with \
             --name for `tenure join` or --node for `tenure run`"
        ))
    })
}
