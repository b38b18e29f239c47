//! The backup files that an operator fetches during a run.

use std::cell::RefCell;
use std::fs;
use std::path::PathBuf;
use std::rc::Rc;

use tenure_client::{Client, Error, Options};
use tenure_core::records::ServerStatus;
use tenure_core::values::{Revision, ServerId};
use tenure_dice::Dice;
use tenure_server::Backup;

use crate::servers::api;

/// What the run shares with the operator who takes backups.
#[derive(Default)]
pub struct Backups {
    /// The server that the operator asks when their host next starts.
    pub from: Option<usize>,
    /// How the latest request ended. None while it goes on.
    pub outcome: Option<Result<(), String>>,
    /// The revision at which the cluster was set up. An earlier state may lack the service, so
    /// nobody restores one.
    pub set_up: Revision,
    files: Vec<BackupFile>,
}

struct BackupFile {
    path: PathBuf,
    /// The servers that an earlier restore has removed. Their ids cannot be used with this file.
    retired: Vec<ServerId>,
}

impl Backups {
    /// Any of the files that can be restored on this server.
    pub fn any_for(&self, server: usize, dice: &mut Dice) -> Option<PathBuf> {
        let id = ServerId(server as u64 + 1);
        let usable = Vec::from_iter(self.files.iter().filter(|file| !file.retired.contains(&id)));
        let last = usable.len().checked_sub(1)?;
        Some(usable[dice.up_to(last)].path.clone())
    }
}

/// Fetches one backup into `directory`. The request may fail, but it is an error if it yields an
/// unreadable file.
pub async fn fetch(backups: Rc<RefCell<Backups>>, directory: PathBuf) -> turmoil::Result {
    let Some(server) = backups.borrow_mut().from.take() else {
        return Ok(());
    };
    let admin = Client::new([api(server)], Options::default())?.admin();
    let mut bytes = Vec::new();
    let append = |chunk: &[u8]| {
        bytes.extend_from_slice(chunk);
        Ok::<(), Error>(())
    };
    let outcome = admin.backup(None, append).await;
    let mut backups = backups.borrow_mut();
    if outcome.is_ok() {
        let path = directory.join(format!("backup-{}", backups.files.len()));
        fs::write(&path, bytes)?;
        let state = Backup::read(&path)?.state;
        let servers = state.servers().values();
        let retired = servers.filter(|server| server.status == ServerStatus::Retired);
        let retired = retired.map(|server| server.id).collect();
        if state.revision() >= backups.set_up {
            backups.files.push(BackupFile { path, retired });
        }
    }
    backups.outcome = Some(outcome.map_err(|why| why.to_string()));
    Ok(())
}
