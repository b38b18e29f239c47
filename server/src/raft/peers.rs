//! What this server knows of the other servers, and the checks of their identity.
//!
//! Both ends of a link check the other's cluster, id and data directory. A server is refused when
//! its id was removed. It is also refused when its data directory is not the one it was first seen
//! with. In both cases it has forgotten its votes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tenure_core::access::Denied;
use tenure_core::records::{Lineage, ServerRecord, ServerStatus, Settings};
use tenure_core::values::ServerId;
use tenure_identity::Presented;
use tenure_proto::raft as pb;
use tenure_storage::StateReader;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Raft;
use super::backoff::Backoff;
use super::refusal::PeerRefusal;
use super::rollback::RollbackGuard;
use super::wire::{directory_id_to_wire, parse_directory_id};
use crate::access::Access;

/// A server's answer to a hello.
#[derive(Debug, Clone)]
pub(crate) struct Hello {
    /// Whether the server has a log or a vote.
    pub(crate) formed: bool,
    /// The data directory that the server's state has on record for this server.
    pub(crate) known_directory_id: Option<u128>,
    /// Whether the server's state says that this server was removed.
    pub(crate) retired: bool,
    /// The lineage of the server's log, if this server has also left its Raft membership.
    pub(crate) removed_from: Option<Lineage>,
    /// The highest feature level that the server supports.
    pub(crate) feature_level: u32,
}

/// The other servers, as this one knows them.
pub(crate) struct Peers {
    cluster: String,
    id: u64,
    directory_id: u128,
    reader: StateReader,
    raft: OnceLock<Raft>,
    /// The addresses of the other servers, from the configuration.
    configured: BTreeMap<u64, String>,
    /// The data directories that other servers reported.
    seen: Mutex<BTreeMap<u64, u128>>,
    /// When the latest append or heartbeat of a leader arrived.
    pub(super) led_at: Mutex<Instant>,
    pub(crate) leaderless: Mutex<super::leaderless::Leaderless>,
    backoff: Backoff,
    /// Counts links that came up.
    ups: watch::Sender<u64>,
    /// This server's `election_max`.
    raft_lease: Duration,
    /// That of each other server, by its latest answer to a hello.
    raft_leases: Mutex<BTreeMap<u64, Duration>>,
    /// Until this moment the server neither votes nor asks for votes.
    quiet_until: Instant,
    /// Whether this server has asked every other server for the position that it has seen of this
    /// one. This server does not vote before that.
    asked: AtomicBool,
    /// The entries that must stay while snapshots are on their way.
    pub(crate) holds: super::holds::LogHolds,
    /// The log positions of all servers.
    pub(crate) rollback: Arc<RollbackGuard>,
    /// The last problem logged for each server, so that a cause is logged once and not at every
    /// attempt.
    logged: Mutex<BTreeMap<u64, String>>,
    /// Cancelled when the Raft core is about to stop. From then on this server refuses messages of
    /// others.
    pub(crate) closing: CancellationToken,
    /// None in an open cluster.
    pub(crate) access: Option<Arc<Access>>,
    /// Whether other machines can reach this server.
    pub(crate) is_exposed: bool,
    pub(crate) own_settings: crate::own_settings::OwnSettings,
}

impl Peers {
    /// `quiet` is how long after its start this server neither votes nor asks for votes.
    ///
    /// Without this pause there could be two leaders. A restarted server has forgotten whose lease
    /// it confirmed. Its vote could elect a new leader while that lease still runs.
    pub(crate) fn new(
        cluster: String,
        id: u64,
        directory_id: u128,
        reader: StateReader,
        quiet: Duration,
        rollback: Arc<RollbackGuard>,
        configured: BTreeMap<u64, String>,
    ) -> Peers {
        Peers {
            configured,
            asked: AtomicBool::new(false),
            backoff: Backoff::new(rollback.log().clone(), quiet),
            rollback,
            cluster,
            id,
            directory_id,
            reader,
            raft: OnceLock::new(),
            seen: Mutex::default(),
            led_at: Mutex::new(Instant::now()),
            leaderless: Mutex::default(),
            ups: watch::Sender::new(0),
            raft_lease: quiet,
            raft_leases: Mutex::default(),
            quiet_until: Instant::now() + quiet,
            holds: Default::default(),
            logged: Mutex::default(),
            closing: CancellationToken::new(),
            access: None,
            is_exposed: false,
            own_settings: Default::default(),
        }
    }

    pub(crate) fn secured(self, access: Option<Arc<Access>>, is_exposed: bool) -> Peers {
        Peers {
            access,
            is_exposed,
            ..self
        }
    }

    /// Checks that a caller is server `id`, and still belongs to the group. An open cluster trusts
    /// the caller.
    pub(crate) fn check_certificate(
        &self,
        id: u64,
        who: Option<&Presented>,
    ) -> Result<(), PeerRefusal> {
        let Some(access) = &self.access else {
            return Ok(());
        };
        let counts = who.map_or(Err(Denied::Anonymous), |who| {
            access.is_server(ServerId(id), who)
        });
        counts.map_err(|why| PeerRefusal::Certificate(id, why))?;
        self.check_known(id, None)
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// This server's `election_max`.
    pub(crate) fn raft_lease(&self) -> Duration {
        self.raft_lease
    }

    /// Another server's `election_max`. A server acknowledges nothing before it has answered a
    /// hello, so this is None only for one that does not count yet, or is too old to say it.
    pub(crate) fn raft_lease_of(&self, server: u64) -> Option<Duration> {
        self.raft_leases.lock().get(&server).copied()
    }

    /// Whether this server has just started, and neither votes nor asks for votes.
    pub(super) fn is_quiet(&self) -> bool {
        Instant::now() < self.quiet_until || !self.asked.load(Ordering::Relaxed)
    }

    /// Notes a message from the leader of a term.
    pub(super) fn heard_leader(&self, term: u64) {
        let mut leaderless = self.leaderless.lock();
        let now = Instant::now();
        leaderless.heard(term, now);
        *self.led_at.lock() = now;
    }

    /// Notes that this server has voted in a term, for itself or for another.
    pub(super) fn voted(&self, term: u64) {
        self.backoff.voted(term, *self.led_at.lock());
    }

    /// Whether this server has voted since it last heard a leader.
    pub(super) fn has_failed_election(&self) -> bool {
        self.backoff.has_voted_since(*self.led_at.lock())
    }

    /// Refuses a pre-vote while the latest election may still succeed.
    pub(super) fn check_backoff(&self) -> Result<(), String> {
        match self.backoff.is_waiting(*self.led_at.lock()) {
            true => Err("it is waiting for the current election to finish".to_owned()),
            false => Ok(()),
        }
    }

    /// Notes that every other server was asked for the position that it has seen of this one.
    pub(super) fn has_asked(&self) {
        self.asked.store(true, Ordering::Relaxed);
    }

    /// Sets the Raft core, which is built after its network.
    pub(crate) fn attach(&self, raft: Raft) {
        // Called only once, when the server starts.
        let _first = self.raft.set(raft);
    }

    /// The address of a server of the group. None when it is not known.
    pub(super) fn address(&self, server: u64) -> Option<String> {
        let metrics = self.raft.get()?.server_metrics();
        let metrics = metrics.borrow_watched();
        Some(metrics.membership_config.get_node(&server)?.raft.clone())
    }

    /// The configured address of a server, if it differs from `address`.
    pub(super) fn configured(&self, server: u64, address: &str) -> Option<&str> {
        let configured = self.configured.get(&server)?;
        (configured != address).then_some(configured)
    }

    /// Subscribes to the number of links that came up.
    pub(crate) fn ups(&self) -> watch::Receiver<u64> {
        self.ups.subscribe()
    }

    /// Notes that a link came up.
    pub(super) fn is_now_up(&self) {
        self.ups.send_modify(|ups| *ups += 1);
    }

    /// This server's identity, as `target` gets it.
    pub(crate) fn identity(&self, target: u64) -> pb::Identity {
        pb::Identity {
            cluster: self.cluster.clone(),
            from: self.id,
            to: target,
            feature_level: Settings::FEATURE_LEVEL_SUPPORTED,
            directory_id: directory_id_to_wire(self.directory_id),
            reached: Some(self.rollback.reached()),
            seen: self.rollback.seen(target),
            vouched: self.rollback.vouched(target),
        }
    }

    /// Answers another server's hello.
    pub(crate) fn describe(&self, asker: u64, formed: bool) -> pb::HelloResponse {
        let known = self.record(asker);
        let known_directory_id = known.as_ref().and_then(|record| record.directory_id);
        let has_left = self.check_known(asker, None) == Err(PeerRefusal::Retired(asker));
        pb::HelloResponse {
            removed_from: has_left
                .then(|| self.reader.read_aside(|state| state.recovery().lineage.0)),
            cluster: self.cluster.clone(),
            server: self.id,
            directory_id: directory_id_to_wire(self.directory_id),
            formed,
            known_directory_id: known_directory_id
                .map(directory_id_to_wire)
                .unwrap_or_default(),
            retired: known.is_some_and(|record| record.status == ServerStatus::Retired),
            feature_level: Settings::FEATURE_LEVEL_SUPPORTED,
            reached: Some(self.rollback.reached()),
            seen: self.rollback.seen(asker),
            election_max_ms: u64::try_from(self.raft_lease.as_millis()).ok(),
        }
    }

    /// Checks a server that calls this one. Returns its id.
    pub(crate) fn check_caller(&self, identity: Option<&pb::Identity>) -> Result<u64, PeerRefusal> {
        let identity = identity.ok_or(PeerRefusal::Nameless)?;
        let from = identity.from;
        self.check_addressed(identity)?;
        let directory_id =
            parse_directory_id(&identity.directory_id).ok_or(PeerRefusal::Nameless)?;
        self.check_known(from, Some(directory_id))?;
        let (reached, vouched) = (identity.reached.as_ref(), identity.vouched.as_ref());
        self.rollback.admits(from, directory_id, reached, vouched)?;
        // Without this, an old server would get votes after a finalize, and lead.
        self.check_level(from, identity.feature_level)?;
        self.seen.lock().insert(from, directory_id);
        Ok(from)
    }

    /// Checks only that the caller means this server of this cluster. `Hello` needs no more: a
    /// server that is refused elsewhere must be able to learn the reason.
    pub(crate) fn check_addressed(&self, identity: &pb::Identity) -> Result<(), PeerRefusal> {
        let from = identity.from;
        if identity.cluster != self.cluster {
            return Err(PeerRefusal::Cluster {
                id: from,
                theirs: identity.cluster.clone(),
                ours: self.cluster.clone(),
            });
        }
        if identity.to != self.id {
            return Err(PeerRefusal::WrongTarget {
                from,
                wanted: identity.to,
                found: self.id,
            });
        }
        if from == self.id {
            return Err(PeerRefusal::SameId(from));
        }
        self.rollback.is_seen(from, identity.seen.as_ref(), false)
    }

    /// Checks that the server found at an address is the wanted one.
    pub(super) fn check_found(
        &self,
        wanted: u64,
        cluster: &str,
        found: u64,
    ) -> Result<(), PeerRefusal> {
        if cluster != self.cluster {
            return Err(PeerRefusal::Cluster {
                id: found,
                theirs: cluster.to_owned(),
                ours: self.cluster.clone(),
            });
        }
        if found != wanted {
            let from = self.id;
            return Err(PeerRefusal::WrongTarget {
                from,
                wanted,
                found,
            });
        }
        Ok(())
    }

    /// Checks the server that answered this server's hello.
    pub(crate) fn check_answerer(
        &self,
        target: u64,
        answer: &pb::HelloResponse,
    ) -> Result<Hello, PeerRefusal> {
        self.check_found(target, &answer.cluster, answer.server)?;
        let directory_id = parse_directory_id(&answer.directory_id).ok_or(PeerRefusal::Nameless)?;
        self.check_known(target, Some(directory_id))?;
        self.check_level(target, answer.feature_level)?;
        self.rollback.is_seen(target, answer.seen.as_ref(), true)?;
        self.rollback
            .sees(target, directory_id, answer.reached.as_ref());
        self.seen.lock().insert(target, directory_id);
        let raft_lease = answer.election_max_ms.map(Duration::from_millis);
        let known = raft_lease.map(|lease| (target, lease));
        self.raft_leases.lock().extend(known);
        Ok(Hello {
            formed: answer.formed,
            known_directory_id: parse_directory_id(&answer.known_directory_id),
            retired: answer.retired,
            removed_from: answer.removed_from.map(Lineage),
            feature_level: answer.feature_level,
        })
    }

    fn check_level(&self, id: u64, theirs: u32) -> Result<(), PeerRefusal> {
        let ours = self
            .reader
            .read_aside(|state| state.settings().feature_level);
        match theirs < ours {
            true => Err(PeerRefusal::TooOld { id, theirs, ours }),
            false => Ok(()),
        }
    }

    /// Checks a server against its record in the state.
    ///
    /// A retired server is accepted until it has left the membership. Its vote may be needed to
    /// commit the change that removes it.
    pub(crate) fn check_known(
        &self,
        id: u64,
        directory_id: Option<u128>,
    ) -> Result<(), PeerRefusal> {
        let Some(record) = self.record(id) else {
            return Ok(());
        };
        if record.status == ServerStatus::Retired && self.address(id).is_none() {
            return Err(PeerRefusal::Retired(id));
        }
        match (record.directory_id, directory_id) {
            (Some(bound), Some(directory_id)) if bound != directory_id => {
                Err(PeerRefusal::OtherDirectory(id))
            }
            (Some(_), Some(_)) | (Some(_), None) | (None, _) => Ok(()),
        }
    }

    fn record(&self, id: u64) -> Option<Arc<ServerRecord>> {
        self.reader
            .read_aside(|state| state.servers().get(&ServerId(id)).cloned())
    }

    /// The data directory that a server reported last.
    pub(crate) fn seen_directory_id(&self, id: u64) -> Option<u128> {
        if id == self.id {
            return Some(self.directory_id);
        }
        self.seen.lock().get(&id).copied()
    }

    /// Logs a problem with a server, once for each cause.
    pub(crate) fn log_error(&self, peer: u64, why: &str) {
        let mut logged = self.logged.lock();
        if logged.get(&peer).is_none_or(|last| last != why) {
            tracing::warn!(server = self.id, peer, "{why}");
            logged.insert(peer, why.to_owned());
        }
    }

    /// The servers with a problem that is not known to be over.
    pub(super) fn with_errors(&self) -> Vec<u64> {
        self.logged.lock().keys().copied().collect()
    }

    /// Logs that a problem with a server is over.
    pub(crate) fn log_recovery(&self, peer: u64) {
        if self.logged.lock().remove(&peer).is_some() {
            tracing::info!(
                server = self.id,
                peer,
                "the connection to the other server works again"
            );
        }
    }
}

#[cfg(test)]
mod tests;
