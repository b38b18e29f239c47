//! Checks who listens at the port of the node's own instance, before that gets a password. Any user
//! of the machine can take the port while the instance is down.

use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_core::values::Endpoint;
use tokio::time::Instant;

use super::{Address, ConnectionError, Denial, knock};
use crate::driver::process::pid;

/// The file in the instance's directory that has the id of the store's user.
const FILE: &str = "port-owner";

/// The user as which an instance runs: the first one who was seen at its port.
#[derive(Debug, Clone)]
pub struct PortOwner {
    endpoint: Endpoint,
    file: PathBuf,
    known: Arc<Mutex<Option<u32>>>,
}

impl PortOwner {
    /// For the instance at `endpoint`, whose driver has its files in `directory`.
    #[must_use]
    pub fn new(endpoint: &Endpoint, directory: &Path) -> Self {
        Self {
            endpoint: endpoint.clone(),
            file: directory.join(FILE),
            known: Arc::default(),
        }
    }

    /// For a pooler of the same instance.
    #[must_use]
    pub fn of_pooler(&self, endpoint: &Endpoint) -> Self {
        let port = Address::of(endpoint).port;
        Self {
            endpoint: endpoint.clone(),
            file: self.file.with_file_name(format!("{FILE}-{port}")),
            known: Arc::default(),
        }
    }

    /// Succeeds if `endpoint` may get the password. Only TLS can check another machine, or a port
    /// that the firewall leads into a container.
    ///
    /// # Errors
    /// Nothing listens there, or another user does. A retry is safe.
    pub async fn check(&self, endpoint: &Endpoint, until: Instant) -> Result<(), ConnectionError> {
        if *endpoint != self.endpoint {
            return Ok(());
        }
        // A search that finds nothing is slow, and a failover waits for the refusal.
        knock(endpoint, until).await?;
        let place = Address::of(endpoint);
        let local = place.addresses(until).await?.into_iter();
        let local = local.filter(|ip| UdpSocket::bind((*ip, 0)).is_ok());
        let users = local.filter_map(|ip| pid::listener_at(SocketAddr::new(ip, place.port)));
        self.judge(&Vec::from_iter(users))
    }

    fn judge(&self, users: &[u32]) -> Result<(), ConnectionError> {
        let (mut known, own) = (self.known.lock(), rustix::process::geteuid().as_raw());
        if known.is_none_or(|owner| users.first() != Some(&owner)) {
            // An operator may have changed the file.
            *known = self.read().or(*known);
        }
        let Some(owner) = *known else {
            *known = users.first().copied();
            users.first().inspect(|user| self.write(**user, own));
            return Ok(());
        };
        // A listener that was there a moment ago may be back before the login.
        users.first().ok_or(ConnectionError::Refused)?;
        match users.iter().find(|user| ![owner, own, 0].contains(user)) {
            None => Ok(()),
            Some(other) => Err(ConnectionError::Denied(Denial::Own(format!(
                "the user {other} listens at the port of a store that ran as {owner}, and gets no password. End that \
                 process, or write its user's number into {}",
                self.file.display()
            )))),
        }
    }

    fn read(&self) -> Option<u32> {
        std::fs::read_to_string(&self.file)
            .ok()?
            .trim()
            .parse()
            .ok()
    }

    /// An operator's command must leave no file or directory that the agent cannot use.
    fn write(&self, user: u32, own: u32) {
        let state_dir = self.file.ancestors().nth(3);
        let found = state_dir.and_then(|directory| directory.metadata().ok());
        if found.is_none_or(|directory| directory.uid() != own) {
            return;
        }
        let file = self.file.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(why) = tenure_host::durable::write(&file, format!("{user}\n").as_bytes()) {
                tracing::warn!(file = %file.display(), %why, "cannot note the store's user. Check the disk");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_first_user_at_the_port_gets_the_password() {
        let state_dir = tempfile::tempdir().unwrap();
        let endpoint = Endpoint::new("127.0.0.1:1").unwrap();
        let start = || PortOwner::new(&endpoint, &state_dir.path().join("services/db"));
        let owner = start();
        assert_eq!(owner.judge(&[]), Ok(()));
        assert_eq!(owner.judge(&[70_001]), Ok(()));
        while owner.read().is_none() {
            tokio::task::yield_now().await;
        }
        for owner in [owner, start()] {
            assert_eq!(owner.judge(&[]), Err(ConnectionError::Refused));
            assert!(owner.judge(&[70_002]).is_err());
            assert!(owner.judge(&[70_001, 70_002]).is_err());
            assert_eq!(owner.judge(&[70_001]), Ok(()));
            assert_eq!(owner.judge(&[0]), Ok(()));
        }
        let owner = start();
        assert!(owner.judge(&[70_002]).is_err());
        std::fs::write(&owner.file, "70002\r\n").unwrap();
        assert_eq!(owner.judge(&[70_002]), Ok(()));
    }
}
