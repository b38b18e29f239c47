//! Finds the stores that run on this machine, and their passwords.

use crate::exit::CommandError;
use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
};
use tenure_agent::driver::process::pid;

/// The programs of stores, each with its driver.
const PROGRAMS: [(&str, &str); 4] = [
    ("redis-server", "redis"),
    ("valkey-server", "redis"),
    ("mariadbd", "mysql"),
    ("mysqld", "mysql"),
];
/// Where distributions keep the configuration of Redis.
const REDIS_FILES: [&str; 3] = [
    "/etc/redis/redis.conf",
    "/etc/valkey/valkey.conf",
    "/etc/redis.conf",
];

pub(super) fn password_in(file: &Path) -> Result<String, CommandError> {
    let wrong = |why: &dyn std::fmt::Display| {
        CommandError::invalid(format!(
            "cannot read a password from {}: {why}",
            file.display()
        ))
    };
    let text = fs::read_to_string(file).map_err(|why| wrong(&why))?;
    match Vec::from_iter(text.lines()).as_slice() {
        [line] if !line.is_empty() => Ok((*line).to_owned()),
        _ => Err(wrong(
            &"the file must have exactly one line, with the password",
        )),
    }
}

/// The driver and the address of each store that listens at `ip`.
pub(super) fn stores(
    ip: IpAddr,
    port: Option<u16>,
) -> Result<Vec<(&'static str, SocketAddr)>, CommandError> {
    let (mut found, mut hidden) = (Vec::new(), String::new());
    for process in pid::listeners() {
        let Some((_, driver)) = PROGRAMS.iter().find(|program| program.0 == process.program) else {
            continue;
        };
        let wanted = process
            .addresses
            .iter()
            .filter(|address| port.is_none_or(|port| address.port() == port));
        // The higher ports of a store are for other protocols.
        match wanted
            .clone()
            .filter(|address| address.ip() == ip || address.ip().is_unspecified())
            .map(SocketAddr::port)
            .min()
        {
            Some(port) => found.push((*driver, SocketAddr::new(ip, port))),
            None => hidden.extend(wanted.take(1).map(|address| {
                format!(
                    ". {} listens at {address}, so add {ip} to its `bind` setting",
                    process.program
                )
            })),
        }
    }
    found.sort();
    // A store that saves its data has a child with the same socket.
    found.dedup();
    match found.is_empty() {
        true => Err(CommandError::invalid(format!(
            "found no Redis, Valkey, MariaDB or MySQL that listens at {ip}{hidden}. Check that the database \
             is running, and run this command as root. If it runs in a container, give --driver and --port"
        ))),
        false => Ok(found),
    }
}

/// The passwords in the usual configuration files of Redis.
pub(super) fn redis_passwords() -> impl Iterator<Item = String> {
    let read = |file: &&str| tenure_host::pinned::read_text(file.as_ref(), 4 << 20).ok();
    REDIS_FILES
        .iter()
        .filter_map(read)
        .filter_map(|text| requirepass(&text))
}

/// The password in the text of a `redis.conf`. The last line counts, as in Redis.
fn requirepass(text: &str) -> Option<String> {
    let value = text
        .lines()
        .rev()
        .find_map(|line| line.trim().strip_prefix("requirepass "))?
        .trim();
    let unquoted = ['"', '\'']
        .iter()
        .find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
    Some(unquoted.unwrap_or(value).to_owned())
}
