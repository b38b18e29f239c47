//! Finds the stores that run on this machine, and their passwords.

use crate::drivers::{self, Database};
use crate::exit::CommandError;
use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
};
use tenure_agent::driver::process::pid;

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
) -> Result<Vec<(Database, SocketAddr)>, CommandError> {
    let (mut found, mut hidden) = (Vec::new(), String::new());
    for process in pid::listeners() {
        let runs = |database: &Database| {
            database
                .machine
                .programs
                .contains(&process.program.as_str())
        };
        let Some(database) = drivers::databases().find(runs) else {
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
            Some(port) => found.push((database, SocketAddr::new(ip, port))),
            None => hidden.extend(wanted.take(1).map(|address| {
                format!(
                    ". {} listens at {address}, so add {ip} to its `bind` setting",
                    process.program
                )
            })),
        }
    }
    found.sort_by_key(|(database, address)| (database.driver, *address));
    // A store that saves its data has a child with the same socket.
    found.dedup_by_key(|(database, address)| (database.driver, *address));
    match found.is_empty() {
        true => Err(CommandError::invalid(format!(
            "found no {} that listens at {ip}{hidden}. Check that the database \
             is running, and run this command as root. If it runs in a container, give --driver and --port",
            drivers::products()
        ))),
        false => Ok(found),
    }
}

/// The process that takes the connections to an address.
pub(in crate::commands) fn process_at(address: SocketAddr) -> Option<pid::Listening> {
    let covers = |own: &SocketAddr| {
        own.port() == address.port() && (own.ip() == address.ip() || own.ip().is_unspecified())
    };
    pid::listeners()
        .into_iter()
        .find(|process| process.addresses.iter().any(covers))
}

/// The addresses at which applications can reach a database today.
pub(super) fn addresses_of(database: SocketAddr) -> BTreeSet<IpAddr> {
    let sockets = process_at(database)
        .into_iter()
        .flat_map(|process| process.addresses);
    let ips = sockets
        .filter(|socket| socket.port() == database.port())
        .map(|socket| socket.ip());
    ips.flat_map(|ip| {
        if ip.is_unspecified() {
            own_addresses()
        } else {
            vec![ip]
        }
    })
    .collect()
}

/// The IPv4 addresses of this machine. The kernel lists each in the line before its kind.
fn own_addresses() -> Vec<IpAddr> {
    let routes = fs::read_to_string("/proc/net/fib_trie").unwrap_or_default();
    let pairs = routes.lines().zip(routes.lines().skip(1));
    let local = pairs.filter(|(_, kind)| kind.trim() == "/32 host LOCAL");
    local
        .filter_map(|(address, _)| address.rsplit(' ').next()?.parse().ok())
        .collect()
}
