//! Opens the connections to instances, also thousands each second.
//!
//! The side that closes a TCP connection first keeps its port for a minute (`TIME_WAIT`). The proxy
//! must pass a client's close on, because a reset could discard the client's last requests. At 470
//! connections a second that would take all ports of the machine, and its agent could not connect
//! either. But Linux lets a socket that is bound to such a port take the place of the closed one,
//! as `tcp_tw_reuse` does for all sockets. So the proxy uses its own ports again.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::values::Endpoint;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout_at};

use super::listener::keep_alive;
use crate::driver::net::{Address, ConnectionError, unconnected};

/// A port is used again once this many others have been closed after it. The more there are, the
/// longer a firewall has to forget a connection.
pub(super) const RESTING_PORTS: usize = 1_024;
/// For how long the addresses of a host are used without asking the name server again.
const RESOLVED_FOR: Duration = Duration::from_secs(1);

/// All proxies of a process share one, because they share the machine's ports.
#[derive(Default)]
pub(super) struct Dialer {
    /// The source ports that may be in `TIME_WAIT`, oldest first.
    resting: Mutex<VecDeque<u16>>,
    resolved: Mutex<BTreeMap<String, Resolved>>,
}

struct Resolved {
    addresses: Vec<IpAddr>,
    until: Instant,
}

impl Dialer {
    /// Opens a TCP connection to an instance, also while the name server is down.
    pub(super) async fn connect(
        &self,
        target: &Endpoint,
        within: Duration,
    ) -> Result<TcpStream, ConnectionError> {
        let (place, until) = (Address::of(target), Instant::now() + within);
        let mut error = ConnectionError::Refused;
        for ip in self.addresses(&place, until).await? {
            match timeout_at(until, self.open(SocketAddr::new(ip, place.port))).await {
                Ok(Ok(stream)) => {
                    place.works(ip);
                    return Ok(stream);
                }
                Ok(Err(why)) => error = unconnected(&why),
                Err(_) => {
                    // A firewall may drop connections from ports that it still remembers. It would
                    // otherwise delay every other client.
                    self.resting.lock().clear();
                    return Err(ConnectionError::Timeout(within));
                }
            }
        }
        Err(error)
    }

    /// Takes back the source port of a connection that the proxy has closed first.
    pub(super) fn recycle(&self, port: u16) {
        self.resting.lock().push_back(port);
    }

    async fn addresses(
        &self,
        place: &Address,
        until: Instant,
    ) -> Result<Vec<IpAddr>, ConnectionError> {
        let now = Instant::now();
        if let Some(known) = self.resolved.lock().get(&place.host)
            && now < known.until
        {
            return Ok(known.addresses.clone());
        }
        let addresses = place.addresses(until).await?;
        let fresh = Resolved {
            addresses: addresses.clone(),
            until: now + RESOLVED_FOR,
        };
        let mut resolved = self.resolved.lock();
        resolved.retain(|_, known| now < known.until);
        resolved.insert(place.host.clone(), fresh);
        Ok(addresses)
    }

    async fn open(&self, address: SocketAddr) -> io::Result<TcpStream> {
        if let Some(port) = self.rested_port() {
            let opened = open_from(Some(port), address).await;
            // Another program may have the port by now, or TCP timestamps may be turned off.
            let is_taken = opened.as_ref().is_err_and(|why| {
                matches!(
                    why.kind(),
                    ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable
                )
            });
            if !is_taken {
                return opened;
            }
        }
        open_from(None, address).await
    }

    fn rested_port(&self) -> Option<u16> {
        let mut resting = self.resting.lock();
        (resting.len() > RESTING_PORTS).then(|| resting.pop_front())?
    }
}

async fn open_from(port: Option<u16>, address: SocketAddr) -> io::Result<TcpStream> {
    let (socket, any) = match address {
        SocketAddr::V4(_) => (TcpSocket::new_v4()?, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
        SocketAddr::V6(_) => (TcpSocket::new_v6()?, IpAddr::from(Ipv6Addr::UNSPECIFIED)),
    };
    // Both the closed socket and its successor need this.
    socket.set_reuseaddr(true)?;
    if let Some(port) = port {
        socket.bind(SocketAddr::new(any, port))?;
    }
    socket.set_nodelay(true)?;
    keep_alive(socket.as_fd())?;
    socket.connect(address).await
}
