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

pub(super) fn has_socket(datadir: &Path) -> bool {
    datadir.join(Layout::SIGNAL).exists()
}

/// Makes the socket anew for data that have come from another server, and removes what that has
/// left in its place. A backup right after the start would otherwise have the file.
pub(super) fn renew_socket(datadir: &Path, access: &WriteAccess) -> Result<(), StoreError> {
    for file in [SIGNAL, Layout::SIGNAL].map(|name| datadir.join(name)) {
        if file.exists() {
            fs::remove_file(&file).map_err(|why| StoreError::file("cannot remove", &file, why))?;
        }
    }
    make_socket(datadir, access)
}
