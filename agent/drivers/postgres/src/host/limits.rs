//! Lets a server start whose configuration has lower limits than its data demand.
//!
//! Every start is that of a standby, which refuses limits below those that the primary has last
//! written into the WAL. So the agent *holds* such a limit up, with one more line in
//! `postgresql.auto.conf`, until a restart finds that the primary has lowered it.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs;

use tenure_client::store::{StoreError, WriteAccess};

use super::replace::{append_settings, run};
use super::{Lock, SHUTS_DOWN_WITHIN, processes, recovery};
use crate::facts::Layout;
use crate::plan::Lowering;
use crate::sql::HELD;

/// Each setting, with the label of its least value in the output of `pg_controldata`.
const LEAST: [(&str, &str); 7] = [
    ("max_connections", "max_connections setting:"),
    ("max_worker_processes", "max_worker_processes setting:"),
    ("max_wal_senders", "max_wal_senders setting:"),
    ("max_prepared_transactions", "max_prepared_xacts setting:"),
    ("max_locks_per_transaction", "max_locks_per_xact setting:"),
    ("min_wal_size", SEGMENT),
    ("max_wal_size", SEGMENT),
];
const SEGMENT: &str = "Bytes per WAL segment:";

fn least(control: &str, label: &str) -> Option<u64> {
    let value = control.lines().find_map(|line| line.strip_prefix(label))?;
    let value: u64 = value.trim().parse().ok()?;
    // The sizes of the WAL are in MiB, and must hold two segments.
    Some(if label == SEGMENT {
        (2 * value) >> 20
    } else {
        value
    })
}

/// The value that a start of the stopped server would give a setting.
fn configured(layout: &Layout, name: &str, lock: &Lock) -> Result<String, StoreError> {
    let (datadir, options) = (&layout.datadir, recovery::options_of(&layout.datadir)?);
    let mut arguments = vec![
        OsStr::new("-C"),
        name.as_ref(),
        "-D".as_ref(),
        datadir.as_os_str(),
    ];
    arguments.extend(recovery::arguments_in(&options).into_iter().map(OsStr::new));
    run(layout, "postgres", &arguments, lock)
}

/// Raises each limit with which the stopped server would not start.
pub(super) fn hold(layout: &Layout, lock: &Lock, _: &WriteAccess) -> Result<(), StoreError> {
    let datadir = &layout.datadir;
    let control = run(layout, "pg_controldata", &[datadir.as_os_str()], lock)?;
    let mut lines = String::new();
    for (name, label) in LEAST {
        let configured = configured(layout, name, lock)?.trim().parse::<u64>().ok();
        if let Some((least, configured)) = least(&control, label).zip(configured)
            && configured < least
        {
            let _cannot_fail = writeln!(lines, "{name} = '{HELD}{least:x}'");
        }
    }
    append_settings(datadir, &lines)
}

fn is_held(line: &[u8]) -> bool {
    let mut names = LEAST.iter().map(|(name, _)| name);
    names.any(|name| line.starts_with(format!("{name} = '{HELD}").as_bytes()))
}

fn release(layout: &Layout, _: &WriteAccess) -> Result<(), StoreError> {
    let file = layout.datadir.join("postgresql.auto.conf");
    let rewrite = || {
        let text = fs::read(&file)?;
        let lines = text.split_inclusive(|byte| *byte == b'\n');
        let kept = Vec::from_iter(lines.filter(|line| !is_held(line)));
        tenure_host::durable::write(&file, &kept.concat())
    };
    rewrite().map_err(|why| StoreError::file("cannot rewrite", &file, why))
}

/// Stops the server, and leaves it ready to start with the lowest limits that it may have.
pub(super) fn restart(
    layout: &Layout,
    lowering: Lowering,
    access: &WriteAccess,
) -> Result<(), StoreError> {
    processes::stop(&layout.datadir, Some(SHUTS_DOWN_WITHIN), access)?;
    release(layout, access)?;
    let locked = || Lock::of_data(&layout.datadir);
    // To compute this value, the server makes most checks of a start, and loads its libraries.
    let tried = locked().and_then(|lock| configured(layout, "shared_memory_size", &lock));
    // A server in single-user mode writes its limits into the WAL, and admits no client.
    let lowered = tried.and_then(|_| match lowering {
        Lowering::AsPrimary => recovery::end(layout, access),
        Lowering::AsFarAsPrimary => Ok(()),
    });
    hold(layout, &locked()?, access).and(lowered)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_agents_own_lines_are_held() {
        assert!(is_held(b"max_connections = '0x64'\n"));
        assert!(!is_held(b"max_connections = '64'\n"));
        assert!(!is_held(b"unix_socket_permissions = '0x1ff'\n"));
    }

    #[test]
    fn the_wal_must_hold_two_segments() {
        let control = "max_connections setting:   200\nBytes per WAL segment:  67108864\n";
        assert_eq!(least(control, LEAST[0].1), Some(200));
        assert_eq!(least(control, SEGMENT), Some(128));
    }
}
