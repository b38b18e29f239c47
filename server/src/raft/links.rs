//! This server's links to the other servers of the group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::access::Fingerprint;
use tenure_core::records::Settings;
use tenure_proto::raft::link_request::Body as Ask;
use tenure_proto::raft::link_response::Body as Answer;
use tenure_proto::raft::{KeysRequest, KeysResponse, ReadIndexRequest, ServerSettings};
use tokio::time::Instant;

use super::dial;
use super::error::LinkError;
use super::link::Link;
use super::peers::{Hello, Peers};
use crate::error::Peer;

/// Time limit for asking the leader for a read index.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Twice the longest pause between two attempts to connect.
const UP_WITHIN: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// This server's links to the other servers.
pub(crate) struct Links {
    pub(crate) peers: Arc<Peers>,
    links: Mutex<BTreeMap<u64, Arc<Link>>>,
    pub(crate) started: Instant,
}

impl Links {
    pub(crate) fn new(peers: Peers) -> Arc<Links> {
        Arc::new(Links {
            peers: Arc::new(peers),
            links: Mutex::default(),
            started: Instant::now(),
        })
    }

    /// The link to a server. Creates a new link when the address has changed.
    pub(super) fn link(&self, target: u64, address: &str) -> Arc<Link> {
        let mut links = self.links.lock();
        match links.get(&target) {
            Some(link) if link.address() == address => link.clone(),
            Some(_) | None => {
                let link = Link::new(self.peers.clone(), target, address.to_owned());
                links.insert(target, link.clone());
                link
            }
        }
    }

    /// The link to a server of the group. None when its address is not known.
    pub(super) fn link_to(&self, server: u64) -> Option<Arc<Link>> {
        Some(self.link(server, &self.peers.address(server)?))
    }

    /// Asks the leader for the index up to which a reader must have applied the log.
    pub(crate) async fn read_index(&self, leader: u64) -> Result<u64, LinkError> {
        let link = self.link_to(leader).ok_or_else(LinkError::unknown)?;
        let ask = Ask::ReadIndex(ReadIndexRequest {});
        match link.call(ask, READ_TIMEOUT).await? {
            Answer::ReadIndex(answer) => Ok(answer.index),
            other @ (Answer::Append(_)
            | Answer::Vote(_)
            | Answer::Transfer(_)
            | Answer::Failed(_)
            | Answer::Settings(_)
            | Answer::Reached(_)) => Err(LinkError::unexpected(&other)),
        }
    }

    /// Asks a server of the group, which may be this one, for its settings. None if it does not
    /// answer.
    pub(crate) async fn settings(&self, of: u64) -> Option<ServerSettings> {
        if of == self.peers.id() {
            return self.peers.own_settings.answer();
        }
        match self
            .link_to(of)?
            .call(Ask::Settings(true), READ_TIMEOUT)
            .await
        {
            Ok(Answer::Settings(settings)) => Some(settings),
            Ok(_) | Err(_) => None,
        }
    }

    /// Asks the server at an address to identify itself, over a separate connection.
    pub(crate) async fn hello(&self, target: u64, address: &str) -> Result<Hello, LinkError> {
        let (_, hello) = dial::hello(&self.peers, target, address).await?;
        Ok(hello)
    }

    /// Asks a server which keys of CAs it has, and for the key `wanted`.
    pub(crate) async fn keys(
        &self,
        of: &Peer,
        wanted: Option<Fingerprint>,
    ) -> Result<KeysResponse, LinkError> {
        let wanted = wanted
            .map(|fingerprint| fingerprint.0.to_vec().into())
            .unwrap_or_default();
        dial::keys(&self.peers, of.id.0, &of.raft, KeysRequest { wanted }).await
    }

    /// Checks that the API at an address belongs to a server, and returns what that server says of
    /// itself.
    pub(crate) async fn check_api(
        &self,
        target: u64,
        address: &str,
    ) -> Result<tenure_proto::v1::RaftStatusResponse, LinkError> {
        dial::api(&self.peers, target, address).await
    }

    /// A channel to the API of a server, which connects on first use. None if the address is
    /// invalid.
    pub(crate) fn api_channel(
        &self,
        target: u64,
        address: &str,
    ) -> Option<tenure_proto::net::Channel> {
        dial::lazily(&self.peers, target, address).ok()
    }

    /// Whether the stream to a server is open.
    pub(crate) fn is_up(&self, target: u64) -> bool {
        let links = self.links.lock();
        links.get(&target).is_some_and(|link| link.is_up())
    }

    /// The servers to which the latest attempt to connect has failed. Every server tries every
    /// other about once a second.
    pub(crate) fn unreached(&self) -> Vec<u64> {
        let mut servers = self.peers.with_errors();
        servers.retain(|id| self.peers.address(*id).is_some() && !self.is_up(*id));
        servers
    }

    /// Like [`Links::is_up`], but begins to connect if there is no link, as between two followers.
    pub(crate) fn reaches(&self, target: u64) -> bool {
        target == self.peers.id() || self.link_to(target).is_some_and(|link| link.is_up())
    }

    /// Whether the stream to a server is open, or opens soon. A server that has just started is
    /// still known as down until the pause after the last attempt ends.
    pub(crate) async fn comes_up(&self, target: u64) -> bool {
        let up = async {
            while !self.is_up(target) {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        tokio::time::timeout(UP_WITHIN, up).await.is_ok()
    }

    /// The highest feature level that a server supports. None for another server while no stream to
    /// it is open: it may come back with another version.
    pub(crate) fn level(&self, id: u64) -> Option<u32> {
        if id == self.peers.id() {
            return Some(Settings::FEATURE_LEVEL_SUPPORTED);
        }
        self.links.lock().get(&id)?.level()
    }
}
