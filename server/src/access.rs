//! The parts that only a secure server has: its keys, its connected callers, and its record of
//! refusals.
//!
//! A certificate says who the caller is, while the replicated state says whether the caller's key
//! is valid and what the caller may do. `docs/guides/security.md` describes this from the
//! operator's side.
//!
//! | Step | Code |
//! |---|---|
//! | The TLS handshake proves that the caller owns a key. The acceptor limits the resources that anonymous clients can use. | `proto/src/net/tls.rs`, `proto/src/net/acceptor.rs` |
//! | For each request, the authorizer looks the key up in the state. It refuses any method that has no row in its table. | `api/authorizer.rs` |
//! | One pure function decides whether a command is allowed, both before the command is proposed and again in `apply`. | `core/src/state/authorization.rs` |
//! | Servers close the connections of keys that are no longer valid, and pass the key of the certificate authority (CA) to each other. | `api/access/reconcile.rs` |
//! | The owner of a key replaces it in three steps, and a crash between any two of them locks nobody out. | `client/src/access/renew.rs` |
//!
//! The CA's signature is decisive only where the state cannot be consulted:
//!
//! - when a client verifies a server;
//! - when agents verify each other for pledges, because no server is responding then;
//! - when a server accepts another server whose key it cannot know yet;
//! - when a server that cannot catch up serves reads of the topology to a key that is newer than
//!   its state (promise 7).
//!
//! Each new CA is endorsed by the previous one, so a machine that has missed a rotation can still
//! verify the others.

mod audit;
mod keyring;
mod secret;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tenure_core::access::{AccessProblem, Denied, Fingerprint, Principal};
use tenure_core::health::Finding;
use tenure_core::records::Subject;
use tenure_core::state::State;
use tenure_core::values::{Millis, ServerId};
use tenure_identity::Presented;
use tenure_proto::net::{Acceptor, Admission, Connections, HttpVersion, Remote, Security};
use tenure_storage::StateReader;

use crate::clock;
use crate::config::Surface;
use audit::Audit;
pub use keyring::new_ca;
pub(crate) use keyring::{Keyring, trust};
pub(crate) use secret::{ClusterSecret, GrantKey};

/// Maximum connections of one key to the API. Beyond this limit, the server closes the key's oldest
/// connection.
const API_PER_KEY: usize = 4_096;
/// Maximum connections of one other server to this server's Raft port.
const RAFT_PER_KEY: usize = 32;
/// Wall clocks of servers may differ by this much without a warning.
const CLOCKS_APART_MAX: Millis = Millis(5_000);

/// The keys, connected callers and audit log of a secure server.
pub(crate) struct Access {
    pub(crate) keyring: Keyring,
    pub(crate) budgets: crate::api::budget::Budgets,
    pub(crate) audit: Audit,
    pub(crate) anonymous_may_see: Vec<Surface>,
    /// The connections to the API.
    pub(crate) api: Arc<Connections>,
    /// The connections to the port for servers.
    pub(crate) raft: Arc<Connections>,
    /// The keys that this server has found at the addresses of other servers.
    pub(crate) seen: Mutex<BTreeMap<ServerId, Fingerprint>>,
    /// The clock skew between this server and each other server.
    pub(crate) clocks: Mutex<BTreeMap<ServerId, Millis>>,
    /// Whether a quorum has recently confirmed that this server's state is complete.
    pub(crate) is_current: AtomicBool,
    reader: StateReader,
}

impl Access {
    /// `anonymous_clients` limits the connections of anonymous clients at the API. The port for
    /// servers keeps at most 128.
    pub(crate) fn new(
        keyring: Keyring,
        reader: StateReader,
        anonymous_may_see: Vec<Surface>,
        anonymous_clients: usize,
    ) -> Arc<Access> {
        Arc::new(Access {
            keyring,
            budgets: Default::default(),
            audit: Audit::default(),
            anonymous_may_see,
            api: Connections::new(anonymous_clients, API_PER_KEY),
            raft: Connections::new(anonymous_clients.min(128), RAFT_PER_KEY),
            seen: Mutex::default(),
            clocks: Mutex::default(),
            is_current: AtomicBool::new(false),
            reader,
        })
    }

    /// Checks a key against this server's state.
    pub(crate) fn identify(&self, who: &Presented) -> Result<(), Denied> {
        self.reader.read(|state| {
            state
                .identify(&who.principal, &who.key, clock::wall())
                .map(drop)
        })
    }

    /// The API serves anonymous clients too: they may join, and they learn why they are refused.
    pub(crate) fn api_acceptor(self: &Arc<Self>) -> Acceptor {
        self.acceptor(&self.api, |access, remote| {
            match remote.presented().map(|who| access.identify(who)) {
                Some(Ok(())) => Admission::Known,
                Some(Err(_)) | None => Admission::AnonymousClient,
            }
        })
    }

    /// The port for servers reads requests only from servers.
    pub(crate) fn raft_acceptor(self: &Arc<Self>) -> Acceptor {
        self.acceptor(&self.raft, |access, remote| {
            let why = match remote.presented().map(|who| (who, &who.principal)) {
                Some((who, Principal::Server(id))) => match access.is_server(*id, who) {
                    // A removed server may stay only while its vote is needed. The handler decides
                    // that.
                    Ok(()) if access.identify(who) == Err(Denied::Removed) => {
                        return Admission::AnonymousClient;
                    }
                    Ok(()) => return Admission::Known,
                    // A server that has lost its disk must learn that from `Hello`.
                    Err(_) if who.vouched => return Admission::AnonymousClient,
                    Err(why) => why,
                },
                Some(_) => Denied::NotOwn,
                None => Denied::Anonymous,
            };
            access.audit.refused(
                remote.address(),
                &Subject::Caller,
                "the port for servers",
                &why,
            );
            Admission::Refused
        })
    }

    fn acceptor(
        self: &Arc<Self>,
        connections: &Arc<Connections>,
        admit: fn(&Access, &Remote) -> Admission,
    ) -> Acceptor {
        let access = self.clone();
        Acceptor {
            tls_identity: self.keyring.tls_identity.clone(),
            preferred: HttpVersion::Two,
            connections: connections.clone(),
            admit: Box::new(move |remote| admit(&access, remote)),
        }
    }

    /// Checks that a certificate is that of server `id`.
    ///
    /// The key in the state decides. The state may lack the key if that server is new, or this one
    /// is behind. Only then is the CA's signature enough. Otherwise a follower could never learn of
    /// a new leader.
    pub(crate) fn is_server(&self, id: ServerId, who: &Presented) -> Result<(), Denied> {
        if who.principal != Principal::Server(id) {
            return Err(Denied::NotOwn);
        }
        self.reader.read(|state| {
            let knows_all =
                self.is_current.load(Ordering::Relaxed) && !state.access().cas.is_empty();
            match state.access().identities.get(&who.principal) {
                Some(known) if known.has_key(&who.key) => Ok(()),
                _ if !who.vouched => Err(Denied::Foreign),
                Some(_) => Err(Denied::UnknownKey),
                None if knows_all && !state.servers().contains_key(&id) => {
                    Err(Denied::UnknownIdentity)
                }
                None => Ok(()),
            }
        })
    }

    /// Connects to server `id` and to no other.
    pub(crate) fn to_server(self: &Arc<Self>, id: ServerId) -> Security {
        let access = self.clone();
        let expect = move |who: &Presented| {
            let refused = |why| {
                format!(
                    "{} answered, but is not accepted as server {id}: {why}",
                    who.principal
                )
            };
            access.is_server(id, who).map_err(refused)?;
            access.seen.lock().insert(id, who.key);
            Ok(())
        };
        Security::Mutual(self.keyring.tls_identity.clone(), Arc::new(expect))
    }

    /// The addresses from which each identity is connected to the API.
    pub(crate) fn places(&self) -> BTreeMap<Principal, BTreeSet<String>> {
        let mut places: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for remote in self.api.known() {
            if let Some(who) = remote.presented() {
                places
                    .entry(who.principal.clone())
                    .or_default()
                    .insert(remote.address().to_string());
            }
        }
        places
    }

    /// The access findings from the replicated state, plus this server's own: refusals, shared keys
    /// and clock skew.
    pub(crate) fn findings(&self, state: &State) -> Vec<Finding> {
        let mut found = state.access_findings(clock::wall());
        found.extend(self.audit.findings(self.keyring.id));
        for (who, places) in self.places() {
            if matches!(who, Principal::Node(_)) && places.len() > 1 {
                found.push(
                    AccessProblem::SeveralPlaces(places.into_iter().take(4).collect())
                        .about(state.subject(&who)),
                );
            }
        }
        let clocks = self.clocks.lock();
        let mut apart = clocks.clone();
        apart.retain(|_, by| *by > CLOCKS_APART_MAX);
        // If this server disagrees with all of several others, its own clock is the wrong one.
        if let Some(by) = apart
            .values()
            .min()
            .filter(|_| apart.len() == clocks.len().max(2))
        {
            apart = BTreeMap::from([(self.keyring.id, *by)]);
        }
        let finding = |(id, by)| AccessProblem::ClockApart(by).about(Subject::Server(id));
        found.extend(apart.into_iter().map(finding));
        found
    }
}
