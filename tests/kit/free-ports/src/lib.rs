//! Loopback ports for servers that must come back at the same address after they were killed.
//!
//! Test processes run side by side. So all of them must take their ports from here.

use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::sync::{Mutex, Once, PoisonError};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The start of the kernel's default ephemeral range. An outgoing connection could take such a port
/// while its server is down, so tests use lower ports.
const EPHEMERAL_FROM: u16 = 32_768;
const FIRST: u16 = 12_000;

/// Too few free ports were found.
#[derive(Debug, thiserror::Error)]
#[error(
    "only {found} of {wanted} ports between {FIRST} and {EPHEMERAL_FROM} can be bound on 127.0.0.1; \
     stop what occupies them and start again"
)]
pub struct NoFreePorts {
    found: usize,
    wanted: usize,
}

/// Reserves `wanted` free TCP ports until this process exits.
/// An abstract socket for each port keeps other test processes from choosing the same one.
///
/// # Errors
/// Too few ports are free.
pub fn free_ports(wanted: usize) -> Result<Vec<u16>, NoFreePorts> {
    // Each reservation keeps a file open. The tests of one binary would soon pass the usual limit
    // of 1,024.
    static RAISED: Once = Once::new();
    RAISED.call_once(|| {
        let maximum = getrlimit(Resource::Nofile).maximum;
        let current = maximum;
        let _stays_lower = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    });
    let span = EPHEMERAL_FROM - FIRST;
    // Processes that run side by side start their search at different places.
    let start = u16::try_from(std::process::id() % u32::from(span)).unwrap_or(0);
    let mut ports = Vec::with_capacity(wanted);
    for step in 0..span {
        if ports.len() == wanted {
            break;
        }
        let offset = (u32::from(start) + u32::from(step)) % u32::from(span);
        let port = FIRST + u16::try_from(offset).unwrap_or(0);
        if reserve(port) {
            ports.push(port);
        }
    }
    if ports.len() < wanted {
        let found = ports.len();
        return Err(NoFreePorts { found, wanted });
    }
    Ok(ports)
}

/// Reserves one port, as [`free_ports`] does.
///
/// # Panics
/// No port is free.
#[must_use]
pub fn free_port() -> u16 {
    free_ports(1).expect("a free port")[0]
}

/// Names reserved by this process, held until it ends.
static RESERVED: Mutex<Vec<UnixListener>> = Mutex::new(Vec::new());

fn reserve(port: u16) -> bool {
    let name = SocketAddr::from_abstract_name(format!("tenure-test-port-{port}"));
    let Some(hold) = name
        .ok()
        .and_then(|name| UnixListener::bind_addr(&name).ok())
    else {
        return false;
    };
    if TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_err() {
        return false;
    }
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    reserved.push(hold);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_distinct_and_outside_the_range_of_outgoing_connections() {
        let mut ports = free_ports(9).expect("nine free ports");
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 9);
        assert!(
            ports
                .iter()
                .all(|port| (FIRST..EPHEMERAL_FROM).contains(port))
        );
    }
}
