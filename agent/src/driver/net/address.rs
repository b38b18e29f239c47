//! Connects to the host and port of an instance.

use std::io::{Error, ErrorKind};
use std::net::{IpAddr, SocketAddr};

use rustix::io::Errno;
use rustix::net::sockopt;
use tenure_core::values::Endpoint;
use tenure_proto::net::names;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout_at};

use super::endpoint::host_and_port;
use super::{ConnectionError, Denial, dns};

/// The host and the port at which an instance listens.
#[derive(Debug, Clone)]
pub struct Address {
    /// A name or an IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Address {
    /// The address of an endpoint.
    pub fn of(endpoint: &Endpoint) -> Self {
        let (host, port) = host_and_port(endpoint);
        Self { host, port }
    }

    /// The addresses of the host. The one that worked last comes first.
    pub async fn addresses(&self, until: Instant) -> Result<Vec<IpAddr>, ConnectionError> {
        let within = until.saturating_duration_since(Instant::now());
        let found = dns::addresses(&self.host, within).await;
        found.map_err(|why| ConnectionError::Denied(Denial::Own(why.to_string())))
    }

    /// Notes that a connection to this address has worked.
    pub fn works(&self, address: IpAddr) {
        names::works(&self.host, address);
    }

    /// Opens a TCP connection, and sends nothing on it.
    pub async fn connect(&self, until: Instant) -> Result<TcpStream, ConnectionError> {
        let began = Instant::now();
        let addresses = self.addresses(until).await?.into_iter();
        let addresses: Vec<SocketAddr> = addresses
            .map(|address| SocketAddr::new(address, self.port))
            .collect();
        match timeout_at(until, TcpStream::connect(&addresses[..])).await {
            Ok(Ok(stream)) => {
                // Ignore an error: without this option, answers are only slower.
                let _ = stream.set_nodelay(true);
                if let Ok(peer) = stream.peer_addr() {
                    self.works(peer.ip());
                }
                Ok(stream)
            }
            Ok(Err(error)) => Err(unconnected(&error)),
            Err(_) => Err(ConnectionError::Timeout(began.elapsed())),
        }
    }
}

/// Finds out whether an instance's port is open, without the instance noticing. MySQL blocks a host
/// whose connections end before the login (`max_connect_errors`). So this delays the last packet of
/// the handshake, and sends a reset instead.
pub async fn knock(endpoint: &Endpoint, until: Instant) -> Result<(), ConnectionError> {
    let (place, began) = (Address::of(endpoint), Instant::now());
    let mut error = ConnectionError::Refused;
    for ip in place.addresses(until).await? {
        let attempt = async {
            let socket = if ip.is_ipv4() {
                TcpSocket::new_v4()
            } else {
                TcpSocket::new_v6()
            }?;
            sockopt::set_tcp_quickack(&socket, false)?;
            sockopt::set_socket_linger(&socket, Some(std::time::Duration::ZERO))?;
            socket.connect(SocketAddr::new(ip, place.port)).await
        };
        match timeout_at(until, attempt).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(why)) => error = unconnected(&why),
            Err(_) => return Err(ConnectionError::Timeout(began.elapsed())),
        }
    }
    Err(error)
}

/// Why the connection failed. If this machine lacks something, the store is not at fault.
pub fn unconnected(error: &Error) -> ConnectionError {
    const OWN: [Errno; 5] = [
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOBUFS,
        Errno::NOMEM,
        Errno::ADDRNOTAVAIL,
    ];
    let own = Errno::from_io_error(error).is_some_and(|error| OWN.contains(&error));
    if own {
        return ConnectionError::Denied(Denial::Own(error.to_string()));
    }
    if error.kind() == ErrorKind::ConnectionRefused {
        return ConnectionError::Refused;
    }
    ConnectionError::Unreachable(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_resource_shortage_is_not_blamed_on_the_store() {
        let full = Error::from_raw_os_error(Errno::MFILE.raw_os_error());
        assert!(matches!(
            unconnected(&full),
            ConnectionError::Denied(Denial::Own(_))
        ));
        let refused = Error::from_raw_os_error(Errno::CONNREFUSED.raw_os_error());
        assert_eq!(unconnected(&refused), ConnectionError::Refused);
        let away = Error::from_raw_os_error(Errno::HOSTUNREACH.raw_os_error());
        assert!(matches!(
            unconnected(&away),
            ConnectionError::Unreachable(_)
        ));
    }
}
