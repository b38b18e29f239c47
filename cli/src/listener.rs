//! Decides whether the process at a database's port may get the database's password.
//!
//! Any user can listen at a free port, and give the process any name. So only the owner of the
//! socket counts.

use crate::{
    adoption::AdoptionRecord,
    agent_file::{AgentFile, DatabaseAddress},
    drivers::Database,
};
use std::{
    net::{SocketAddr, UdpSocket},
    time::Duration,
};
use tenure_agent::driver::process::pid::{self, ListeningSocket};
use tenure_core::values::ServiceName;
use tokio::net::{TcpSocket, TcpStream};

const CONNECT_WITHIN: Duration = Duration::from_secs(2);

/// Why no password is sent to an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Untrusted {
    #[error(
        "the process at {address} belongs to the user {user}, who is not known to run a database, so it gets no \
         password. Only if that is your database, run `tenure adopt --port {} --user {user}`",
        address.port()
    )]
    User { address: SocketAddr, user: String },
    #[error("nothing listens at {0}. Start the database")]
    Absent(SocketAddr),
}

/// Who may run a database, besides root and the user of this command.
#[derive(Debug, Clone, Copy)]
pub struct TrustedUsers {
    /// The user of one kind of database must not get the password of another.
    pub database: Database,
    /// A user whom the operator has named.
    pub accepted: Option<u32>,
}

impl TrustedUsers {
    fn ids(self) -> Vec<u32> {
        let usual = self.database.machine.users;
        let known = [0, rustix::process::geteuid().as_raw()]
            .into_iter()
            .chain(self.accepted);
        known
            .chain(usual.iter().filter_map(|name| id_of(name)))
            .collect()
    }
}

/// Checks who listens at an address, and returns that user. None if it is not a socket of this
/// machine.
pub async fn trusted_user(
    address: SocketAddr,
    trust: TrustedUsers,
) -> Result<Option<u32>, Untrusted> {
    if UdpSocket::bind((address.ip(), 0)).is_err() {
        return Ok(None);
    }
    let users = users_at(address, &pid::sockets_at(address.port()));
    let trusted = trust.ids();
    if let Some(other) = users.iter().find(|user| !trusted.contains(user)) {
        let user = accounts().into_iter().find(|(_, id)| id == other);
        let user = user.map_or_else(|| other.to_string(), |(name, _)| name);
        return Err(Untrusted::User { address, user });
    }
    if users.is_empty() && !is_forwarded(address).await {
        return Err(Untrusted::Absent(address));
    }
    Ok(users.first().copied())
}

/// As [`trusted_user`], for this machine's instance of a service. Any other than a database passes.
pub async fn check_service(
    file: &AgentFile,
    record: &AdoptionRecord,
    service: &ServiceName,
) -> Result<(), Untrusted> {
    let Some(DatabaseAddress { database, endpoint }) = file.login(service) else {
        return Ok(());
    };
    let accepted = record.user_of(service);
    check(endpoint, TrustedUsers { database, accepted }).await
}

/// As [`trusted_user`], for each address of `HOST:PORT`.
pub async fn check(endpoint: &str, trust: TrustedUsers) -> Result<(), Untrusted> {
    let mut outcome = None;
    // The login reports a name that cannot be resolved.
    for address in tokio::net::lookup_host(endpoint)
        .await
        .into_iter()
        .flatten()
    {
        match trusted_user(address, trust).await {
            Ok(_) => outcome = Some(Ok(())),
            // A database often listens at only one of the addresses of `localhost`.
            Err(why @ Untrusted::Absent(_)) => _ = outcome.get_or_insert(Err(why)),
            Err(why @ Untrusted::User { .. }) => return Err(why),
        }
    }
    outcome.unwrap_or(Ok(()))
}

/// The owners of those `sockets` that may get a connection to `address`.
fn users_at(address: SocketAddr, sockets: &[ListeningSocket]) -> Vec<u32> {
    let wanted = address.ip().to_canonical();
    let of_family = |is_ipv4: bool| {
        let takes = |socket: &&ListeningSocket| {
            let ip = socket.address.ip();
            ip.is_ipv4() == is_ipv4
                && (ip == wanted || ip.is_unspecified() || wanted.is_unspecified())
        };
        Vec::from_iter(sockets.iter().filter(takes).map(|socket| socket.user))
    };
    // A socket at `::` gets connections of IPv4 only if no socket of that family takes them.
    let users = of_family(wanted.is_ipv4());
    if users.is_empty() {
        of_family(false)
    } else {
        users
    }
}

/// Whether the firewall leads an address without a socket elsewhere, such as into a container. This
/// holds the port meanwhile, or a user could listen there just after the search for sockets.
async fn is_forwarded(address: SocketAddr) -> bool {
    let held = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    };
    let Ok(_held) = held.and_then(|socket| socket.bind(address).map(|()| socket)) else {
        return false;
    };
    let connected = tokio::time::timeout(CONNECT_WITHIN, TcpStream::connect(address)).await;
    matches!(connected, Ok(Ok(_)))
}

/// Reads the value of `--user`.
pub fn parse_user(text: &str) -> Result<u32, &'static str> {
    let id = text.parse().ok().or_else(|| id_of(text));
    id.ok_or("/etc/passwd has no such user. Give the user's numeric id")
}

fn id_of(name: &str) -> Option<u32> {
    let (_, id) = accounts().into_iter().find(|(known, _)| known == name)?;
    Some(id)
}

/// The name and the id of each local user.
fn accounts() -> Vec<(String, u32)> {
    let all = crate::accounts::local_users().into_iter();
    all.map(|(name, user)| (name, user.uid)).collect()
}
