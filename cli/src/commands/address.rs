//! The address at which other machines reach this one.

use crate::exit::CommandError;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};
use tenure_core::values::Endpoint;

/// An IP address of this machine, and the name by which the others know it.
#[derive(Debug, Clone)]
pub(super) struct Address {
    pub(super) ip: IpAddr,
    name: Option<String>,
    /// What the others connect to in its place, as through NAT.
    advertised: Option<Endpoint>,
}

impl From<IpAddr> for Address {
    fn from(ip: IpAddr) -> Self {
        Self {
            ip,
            name: None,
            advertised: None,
        }
    }
}

impl Address {
    /// Takes an IP address or a host name. Without one, it takes the address on the route to the
    /// `servers`.
    pub(super) fn find(given: Option<&str>, servers: &[Endpoint]) -> Result<Self, CommandError> {
        let routed = || {
            servers
                .iter()
                .find_map(|server| source_towards(server.as_str().to_socket_addrs().ok()?.next()?))
        };
        let Some(given) = given else {
            let why = "this machine has no route to the servers. Check the network, or give this machine's address with --address";
            return routed()
                .map(|ip| Self {
                    ip,
                    name: None,
                    advertised: None,
                })
                .ok_or_else(|| CommandError::local(why));
        };
        let wrong = |why: &str| {
            CommandError::invalid(format!(
                "--address {given}: {why}. Give the address at which other machines reach this one"
            ))
        };
        let resolved = (given, 0)
            .to_socket_addrs()
            .map_err(|why| wrong(&why.to_string()))?;
        let mut all = Vec::from_iter(resolved.map(|address| address.ip().to_canonical()));
        all.sort_by_key(|ip| {
            (
                ip.is_loopback(),
                UdpSocket::bind((*ip, 0)).is_err(),
                ip.is_ipv6(),
            )
        });
        let is_usable = |ip: &&IpAddr| {
            !ip.is_unspecified() && !ip.is_multicast() && **ip != Ipv4Addr::BROADCAST
        };
        let ip = *all
            .iter()
            .find(is_usable)
            .ok_or_else(|| wrong("no machine can connect to it"))?;
        if given.parse::<IpAddr>().is_ok() {
            return Ok(Self {
                ip,
                name: None,
                advertised: None,
            });
        }
        // Debian's /etc/hosts gives a machine's own name the address 127.0.1.1.
        let ip = match ip.is_loopback() && given != "localhost" {
            true => routed()
                .or_else(outward)
                .ok_or_else(|| wrong("on this machine it names only the loopback interface"))?,
            false => ip,
        };
        Ok(Self {
            ip,
            name: Some(given.to_owned()),
            advertised: None,
        })
    }

    /// The same address, which the others reach at this IP address or host name.
    pub(super) fn advertising(self, host: Option<&str>) -> Result<Self, CommandError> {
        let Some(host) = host else {
            return Ok(self);
        };
        let wrong = |why: &dyn std::fmt::Display| {
            CommandError::invalid(format!(
                "--advertise {host}: {why}. Give an IP address or a host name, without a port"
            ))
        };
        let text = match host.parse::<IpAddr>() {
            Ok(ip) if ip.is_unspecified() || ip.is_multicast() => {
                return Err(wrong(&"no machine can connect to it"));
            }
            Ok(ip) => SocketAddr::new(ip, 1).to_string(),
            Err(_) => format!("{host}:1"),
        };
        let advertised = Some(Endpoint::new(&text).map_err(|why| wrong(&why))?);
        Ok(Self { advertised, ..self })
    }

    /// What other machines connect to, if that is no address of this machine.
    pub(super) fn advertised(&self, port: u16) -> Option<String> {
        Some(format!("{}:{port}", self.advertised.as_ref()?.host()))
    }

    /// What other machines connect to.
    pub(super) fn endpoint(&self, port: u16) -> Result<Endpoint, CommandError> {
        let host = self.advertised.as_ref().map(Endpoint::host);
        let text = match host.or(self.name.as_deref()) {
            Some(name) => format!("{name}:{port}"),
            None => SocketAddr::new(self.ip, port).to_string(),
        };
        Endpoint::new(&text).map_err(CommandError::invalid)
    }

    /// Where a server listens. A name may lead to another address here than on other machines, or
    /// tomorrow.
    pub(super) fn listen(&self, port: u16) -> SocketAddr {
        let is_named = self.name.is_some() && !self.ip.is_loopback();
        SocketAddr::new(if is_named { any_like(self.ip) } else { self.ip }, port)
    }
}

/// Whether an IP address or a host name leads to this machine.
pub(super) fn is_own(host: &str) -> bool {
    let mut all = (host, 1).to_socket_addrs().into_iter().flatten();
    // A bind would also succeed for a foreign address where keepalived needs `ip_nonlocal_bind`.
    all.any(|at| at.ip().is_loopback() || source_towards(at) == Some(at.ip()))
}

fn any_like(ip: IpAddr) -> IpAddr {
    if ip.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    }
}

/// Connecting a UDP socket selects the route and sends nothing.
fn source_towards(other: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((any_like(other.ip()), 0)).ok()?;
    socket.connect(other).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// This machine's address on its widest route, which is normally the default route.
pub(super) fn outward() -> Option<IpAddr> {
    let route = procfs::net::route()
        .ok()?
        .into_iter()
        .min_by_key(|route| route.mask)?;
    let next = if route.gateway.is_unspecified() {
        (route.destination.to_bits() | 1).into()
    } else {
        route.gateway
    };
    source_towards((next, 1).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_kept_and_an_address_of_no_machine_is_refused() {
        let named = Address::find(Some("localhost"), &[]).unwrap();
        assert_eq!(named.endpoint(7).unwrap().as_str(), "localhost:7");
        for given in [
            "0.0.0.0",
            "0",
            "::",
            "::ffff:0.0.0.0",
            "224.0.0.1",
            "255.255.255.255",
            "",
        ] {
            assert!(Address::find(Some(given), &[]).is_err(), "{given}");
        }
    }
}
