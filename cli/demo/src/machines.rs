//! The names of the demo's machines, and their ports.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
};

pub const MACHINES: [&str; 3] = ["m1", "m2", "m3"];
/// The machine that gets all primaries at first, and that the demo kills.
pub const FIRST: &str = MACHINES[0];
/// The machine of the clients.
pub const APP: &str = "app";

/// What listens at a port of a machine. On [`APP`], the proxy of that service does.
#[derive(Debug, Clone, Copy)]
pub enum Port {
    /// Raft has the next port.
    Api = 1,
    Pledges = 3,
    Web,
    Job,
    Cache,
    MariaDb,
    Copies,
    Postgres,
}

/// A block of ports on loopback, ten for each machine.
pub struct Ports {
    first: u16,
    /// Holds the first port, so that another demo takes another block.
    _claim: TcpListener,
}

impl Ports {
    const BLOCK: u16 = 40;

    pub fn choose() -> io::Result<Self> {
        // An outgoing connection could take a port from 32,768 on while its process is away. So
        // these are lower.
        let mut blocks = (8_400..12_000).step_by(Self::BLOCK.into());
        let claim = |first: u16| {
            let _claim = TcpListener::bind(loopback(first)).ok()?;
            let is_free = |at| TcpListener::bind(loopback(first + at)).is_ok();
            (1..Self::BLOCK)
                .all(is_free)
                .then_some(Self { first, _claim })
        };
        let none = || io::Error::other("no block of 40 ports from 8400 to 11999 is free");
        blocks.find_map(claim).ok_or_else(none)
    }

    pub fn of(&self, machine: &str, port: Port) -> SocketAddr {
        let number = (1..).zip(MACHINES).find(|(_, name)| *name == machine);
        loopback(self.first + 10 * number.map_or(0, |(number, _)| number) + port as u16)
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
