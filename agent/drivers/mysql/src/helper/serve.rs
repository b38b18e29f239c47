//! The helper's own process. It runs as root, and trusts neither the agent nor the database's user.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde::{Deserialize, Serialize};
use tenure_client::store::{StoreError, WriteAccess};
use tenure_host::file_lock::FileLock;
use tenure_host::pinned;
use tokio::io::BufReader;
use tokio::net::UnixStream;

use super::{Task, read_line, receive, send_chunks, send_outcome};
use crate::layout::Layout;
use crate::pour::StreamEnd;
use crate::read::copy_record::{COPY_SAYS, beside};
use crate::run::copy::{Running, receive_backup};
use crate::run::swap::{self, Owner};

/// The file that `tenure adopt` writes for the helper.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Config {
    /// The server's systemd unit.
    pub(crate) unit: String,
    /// The user as which the server runs.
    pub(crate) user: u32,
    /// The server's Unix socket.
    pub(crate) socket: PathBuf,
    #[serde(flatten)]
    pub(crate) layout: Layout,
}

/// Carries out one task of the agent at the other end of `stream`. `config` is the file that
/// `tenure adopt` has written.
///
/// # Errors
/// The agent has gone. It is told of every other failure.
pub async fn serve_helper(config: &Path, stream: UnixStream) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let outcome = carry_out(config, &mut stream).await;
    send_outcome(&outcome.map_err(|why| why.to_string()), stream).await
}

async fn carry_out(file: &Path, stream: &mut BufReader<UnixStream>) -> Result<(), StoreError> {
    let task = read_line(&mut *stream).await?;
    let file = open_config(file)?;
    let config: Config = toml::from_str(&io::read_to_string(&file)?).map_err(io::Error::other)?;
    // The helper of an agent that was restarted may still be at work.
    let lock = || {
        FileLock::acquire(file).map_err(|_| {
            StoreError::Blocked("the helper has not finished its previous task".to_owned())
        })
    };
    let (datadir, access) = (&config.layout.datadir, &WriteAccess::for_operator());
    match task {
        Task::Read(path) => {
            Ok(send_chunks(tokio::fs::File::from_std(config.open(&path)?), stream).await?)
        }
        Task::Backup { user, password } => {
            let (user, socket) = (
                format!("--user={user}"),
                format!("--socket={}", config.socket.display()),
            );
            let argv = [
                "mariadb-backup",
                "--backup",
                "--stream=xbstream",
                "--target-dir=/tmp",
                &user,
                &socket,
            ]
            .map(str::to_owned);
            let mut backup = Running::spawn(
                &argv,
                Stdio::null(),
                &[("MYSQL_PWD", &password)],
                Some(config.owner()?),
            )?;
            send_chunks(backup.output()?, stream).await?;
            backup.finish().await
        }
        Task::Receive(aside) => {
            let (_locked, owner) = (lock()?, config.owner()?);
            let feed = |to| async move {
                match receive(stream, to).await {
                    Err(why) if why.kind() == io::ErrorKind::BrokenPipe => Ok(StreamEnd::Refused),
                    received => Ok(received.map(|()| StreamEnd::Complete)?),
                }
            };
            receive_backup(datadir, owner, aside, feed, access).await
        }
        Task::Swap { layout, .. } if layout != config.layout => Err(StoreError::Blocked(
            "the server's files have moved since its adoption. Run `tenure adopt` again".to_owned(),
        )),
        Task::Swap { aside, .. } => {
            let (_locked, owner) = (lock()?, config.owner()?);
            config.systemctl("stop").await?;
            let swapped = config.layout.swap_in(owner, aside, access);
            swapped.and(config.systemctl("start").await)
        }
        Task::UndoSwap(aside) => {
            let _locked = lock()?;
            config.owner_of(&beside(datadir, aside.ending()))?;
            swap::undo_half_a_swap(datadir, aside, access)?;
            config.systemctl("start").await
        }
        Task::ForgetCopy => config.owner().map(|_| swap::forget_copy(datadir, access)),
    }
}

/// Whoever can change this file chooses the unit that root stops, and the user as which it runs
/// programs.
fn open_config(path: &Path) -> Result<std::fs::File, StoreError> {
    let file = pinned::open(path).map_err(|why| StoreError::file("cannot read", path, why))?;
    if !pinned::is_roots_alone(path) {
        return Err(StoreError::Blocked(format!(
            "the helper refuses {}, because users other than root can change it. Run `tenure check` as root",
            path.display()
        )));
    }
    Ok(file)
}

impl Config {
    fn owner(&self) -> Result<Owner, StoreError> {
        self.owner_of(&self.layout.datadir)
    }

    /// The server itself has named the data directory. It must not be able to name that of another
    /// user.
    fn owner_of(&self, datadir: &Path) -> Result<Owner, StoreError> {
        let owner = Owner::of(datadir)?;
        if owner.user != self.user {
            let datadir = datadir.display();
            return Err(StoreError::Blocked(format!(
                "{datadir} does not belong to the database's user"
            )));
        }
        Ok(owner)
    }

    fn open(&self, path: &Path) -> io::Result<std::fs::File> {
        let Layout { datadir, logs, .. } = &self.layout;
        let is_known = path.with_extension("") == *logs
            || COPY_SAYS.iter().any(|name| datadir.join(name) == path);
        if !is_known {
            return Err(io::Error::other(
                "the helper does not know this file. If you have moved the logs, run `tenure adopt` again",
            ));
        }
        let file = pinned::open(path)?;
        if file.metadata()?.uid() != self.user {
            return Err(io::Error::other(
                "it does not belong to the database's user",
            ));
        }
        Ok(file)
    }

    async fn systemctl(&self, verb: &str) -> Result<(), StoreError> {
        let argv = ["systemctl", verb, "--", &self.unit].map(str::to_owned);
        Running::spawn(&argv, Stdio::null(), &[], None)?
            .finish()
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_helper_refuses_a_configuration_that_another_user_can_change() {
        use std::os::unix::fs::PermissionsExt as _;
        use tokio::io::AsyncWriteExt as _;
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("helper.toml");
        let (datadir, user) = (
            directory.path().display(),
            rustix::process::geteuid().as_raw(),
        );
        let text = format!(
            "unit='u'\nuser={user}\nsocket='s'\ndatadir='{datadir}'\nlogs='l'\nlog_index='i'"
        );
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o660)).unwrap();
        let (mut agent, helper) = UnixStream::pair().unwrap();
        let task = crate::helper::line(&Task::ForgetCopy).unwrap();
        agent.write_all(&task).await.unwrap();
        serve_helper(&file, helper).await.unwrap();
        let refused = receive(agent, tokio::io::sink()).await.unwrap_err();
        assert!(
            refused.to_string().contains("users other than root"),
            "{refused}"
        );
    }

    #[test]
    fn the_helper_reads_only_the_logs_of_its_own_user() {
        let datadir = tempfile::tempdir().unwrap();
        let at = |name: &str| datadir.path().join(name);
        let mut config = Config {
            unit: String::new(),
            user: rustix::process::geteuid().as_raw(),
            socket: PathBuf::new(),
            layout: Layout {
                datadir: at(""),
                logs: at("binlog"),
                log_index: at("binlog.index"),
            },
        };
        for name in ["binlog.000001", "server-key.pem"] {
            std::fs::write(at(name), "").unwrap();
        }
        assert!(config.open(&at("binlog.000001")).is_ok());
        assert!(config.open(&at("server-key.pem")).is_err());
        config.user += 1;
        assert!(config.open(&at("binlog.000001")).is_err() && config.owner().is_err());
    }
}
