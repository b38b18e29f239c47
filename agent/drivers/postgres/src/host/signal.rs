//! The file `standby.signal`, with which every start is that of a standby.
//!
//! In a backup it would keep the restored server from ever ending its recovery. PostgreSQL only
//! asks whether it exists, and backups leave sockets out, so the agent makes it one. A shell cannot
//! make a socket, so a second name keeps it through a promotion.

use std::fs::{self, File};
use std::path::Path;

use rustix::fs::{CWD, FileType, Mode, mknodat};
use tenure_client::store::{StoreError, WriteAccess};

use crate::facts::Layout;

const SIGNAL: &str = "standby.signal";

/// Makes the server in this directory start as a standby.
pub(super) fn make_standby(datadir: &Path) -> Result<(), StoreError> {
    let (signal, socket) = (datadir.join(SIGNAL), datadir.join(Layout::SIGNAL));
    if signal.exists() {
        return Ok(());
    }
    let created = match socket.exists() {
        true => fs::hard_link(socket, &signal),
        false => File::create(&signal).map(drop),
    };
    let synced = created.and_then(|()| File::open(datadir)?.sync_all());
    synced.map_err(|why| StoreError::file("cannot create", &signal, why))
}

pub(super) fn make_socket(datadir: &Path, _: &WriteAccess) -> Result<(), StoreError> {
    let socket = datadir.join(Layout::SIGNAL);
    mknodat(CWD, &socket, FileType::Socket, Mode::RUSR | Mode::WUSR, 0)
        .map_err(|why| StoreError::file("cannot create", &socket, why))
}
