//! The background tasks of a secure server. Each task is a reconciliation loop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_core::access::{AccessCommand, Denied, Fingerprint, KeyEntry, Principal};
use tenure_core::records::ServerStatus;
use tenure_core::state::{Command, State};
use tenure_core::values::Millis;
use tenure_identity::PrivateKey;
use tenure_storage::work;
use tokio::time::{Instant, sleep};

use crate::access::{Access, trust};
use crate::api::read::Reads;
use crate::clock;
use crate::consensus::{Consensus, Peer};

const SECOND: Duration = Duration::from_secs(1);
/// The pause between two rounds of a task.
const ROUND: Duration = Duration::from_millis(200);
/// A revoked identity keeps its streams for this long at most. Its requests are refused at once.
const CUT_WITHIN: Duration = Duration::from_millis(50);
/// How often the servers compare their wall clocks.
const CLOCKS_EVERY: Duration = Duration::from_secs(30);

#[derive(Clone)]
struct Upkeep {
    consensus: Consensus,
    access: Arc<Access>,
    reads: Reads,
}

/// Starts the tasks. They end when the server stops.
pub(in crate::api) fn start(consensus: Consensus, reads: Reads) {
    let Some(access) = consensus.access().cloned() else {
        return;
    };
    let this = Upkeep {
        consensus,
        access,
        reads,
    };
    tokio::spawn(async move {
        tokio::select! {
            () = this.consensus.closed() => {}
            () = this.cut_connections() => {}
            () = this.follow_cas() => {}
            () = this.record_servers() => {}
            () = this.add_servers() => {}
            () = this.compare_clocks() => {}
        }
    });
}

impl Upkeep {
    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.consensus.reader().read(read)
    }

    fn is_current(&self) -> bool {
        self.reads.age() < SECOND
    }

    fn others(&self) -> Vec<Peer> {
        let all = self
            .consensus
            .group()
            .servers
            .into_iter()
            .map(|server| server.peer);
        all.filter(|peer| peer.id != self.consensus.id()).collect()
    }

    /// Closes the connections whose key is no longer valid. Runs after each entry in the history,
    /// and every second.
    async fn cut_connections(&self) {
        let (mut seen, mut at) = (None, Instant::now());
        loop {
            sleep(CUT_WITHIN).await;
            self.access
                .is_current
                .store(self.is_current(), Ordering::Relaxed);
            let latest = self.read(|state| state.history().keys().next_back().copied());
            if latest != seen || at.elapsed() >= SECOND {
                (seen, at) = (latest, Instant::now());
                self.cut();
            }
        }
    }

    fn cut(&self) {
        for remote in self.access.api.known() {
            match remote.presented().map(|who| self.access.identify(who)) {
                Some(Ok(())) => {}
                Some(Err(Denied::UnknownKey)) => {
                    // An agent with a renewed key would lose all its sessions at once.
                    // So the servers close its old connections in turn.
                    let before = self
                        .others()
                        .iter()
                        .filter(|peer| peer.id < self.consensus.id())
                        .count();
                    tokio::spawn(async move {
                        sleep(ROUND * u32::try_from(before).unwrap_or(0)).await;
                        remote.cut();
                    });
                }
                Some(Err(_)) | None => remote.cut(),
            }
        }
        let peers = &self.consensus.links().peers;
        for remote in self.access.raft.known() {
            if let Some(who) = remote.presented()
                && let Principal::Server(id) = who.principal
                && peers.check_certificate(id.0, Some(who)).is_err()
            {
                remote.cut();
            }
        }
    }

    /// Fetches the newest CA's key, and updates this server's certificate and trust to match the
    /// state.
    async fn follow_cas(&self) {
        let mut followed = None;
        loop {
            sleep(ROUND).await;
            // A server that replays its log would trust retired CAs again. So wait for a current
            // state.
            if !self.is_current() {
                continue;
            }
            let (all, trust) = self.read(|state| (state.access().cas.clone(), trust(state)));
            let Some(newest) = all.last().map(|ca| ca.key) else {
                continue;
            };
            // The newest key may be lost with its leader. Then fetch an older key, to endorse the
            // next CA.
            for wanted in all.iter().rev().filter(|ca| ca.trusted) {
                if self.access.keyring.holds(wanted.key).is_some() || self.fetch(wanted.key).await {
                    break;
                }
            }
            let signer = self
                .access
                .keyring
                .signer(&all)
                .map(|signer| signer.fingerprint());
            let wanted = Some((newest, signer, trust.clone()));
            if wanted != followed
                && self
                    .save(move |access| access.keyring.follow(&all, trust))
                    .await
            {
                followed = wanted;
            }
        }
    }

    async fn fetch(&self, wanted: Fingerprint) -> bool {
        for peer in self.others() {
            let answer = self
                .consensus
                .links()
                .keys(&peer, Some(wanted))
                .await
                .unwrap_or_default();
            let mut keys = PrivateKey::all_in(answer.key.as_bytes())
                .into_iter()
                .flatten();
            if let Some(key) = keys.find(|key| key.public().fingerprint() == wanted) {
                return self.save(move |access| access.keyring.add(key)).await;
            }
        }
        false
    }

    async fn save(
        &self,
        write: impl FnOnce(&Access) -> std::io::Result<()> + Send + 'static,
    ) -> bool {
        let access = self.access.clone();
        let written = work::blocking(move || write(&access)).await;
        if let Ok(Err(error)) = &written {
            tracing::warn!(%error, "cannot save the server's keys; retrying");
            sleep(5 * SECOND).await;
        }
        matches!(written, Ok(Ok(())))
    }

    /// As leader, records the first CA, and the keys of servers that started from the CA's file.
    async fn record_servers(&self) {
        loop {
            let due = (self.consensus.leads() && self.is_current()).then(|| self.unrecorded());
            let command = due
                .flatten()
                .map(|command| Command::Access(Box::new(command)));
            let submitted = command.map(|command| self.consensus.submit_own("leader", command));
            let is_done = match submitted {
                Some(Ok(outcome)) => outcome
                    .await
                    .is_ok_and(|outcome| outcome.into_result().is_ok()),
                Some(Err(_)) | None => false,
            };
            if !is_done {
                sleep(ROUND).await;
            }
        }
    }

    fn unrecorded(&self) -> Option<AccessCommand> {
        let (keyring, group) = (&self.access.keyring, self.consensus.group().servers);
        let mut seen = self.access.seen.lock().clone();
        seen.insert(keyring.id, keyring.tls_identity.own().key);
        self.read(|state| {
            let Some(newest) = state.access().cas.last() else {
                // After this entry, the cluster refuses a server without a record. So wait until
                // every server has one.
                group
                    .iter()
                    .all(|server| state.servers().contains_key(&server.peer.id))
                    .then_some(())?;
                let ca = keyring.signers().last()?.ca(None).ok()?;
                return Some(AccessCommand::AddCa { succeeds: None, ca });
            };
            let (id, key) = seen.into_iter().find(|(id, _)| {
                state
                    .servers()
                    .get(id)
                    .is_some_and(|server| server.status == ServerStatus::Admitted)
                    && !state
                        .access()
                        .identities
                        .contains_key(&Principal::Server(*id))
            })?;
            let key = KeyEntry {
                key,
                ca: newest.key,
                since: clock::wall(),
            };
            Some(AccessCommand::BindServer { id, key })
        })
    }

    /// As leader, makes each server that has joined by a join token a voter, once it runs.
    async fn add_servers(&self) {
        loop {
            sleep(ROUND).await;
            if !self.consensus.leads() {
                continue;
            }
            let (group, links) = (self.consensus.group().servers, self.consensus.links());
            for peer in self.read(invited_servers) {
                let id = peer.id;
                if group
                    .iter()
                    .any(|server| server.peer.id == id && server.voter)
                {
                    continue;
                }
                let added = match links.hello(id.0, &peer.raft).await {
                    Ok(_) => self
                        .consensus
                        .add_server(peer, false)
                        .await
                        .map_err(|why| why.to_string()),
                    Err(why) => Err(why.to_string()),
                };
                if let Err(why) = added {
                    links.peers.log_error(
                        id.0,
                        &format!("the invited server is not a voter yet: {why}. The leader keeps trying to add it"),
                    );
                }
            }
        }
    }

    async fn compare_clocks(&self) {
        loop {
            let (others, mut apart) = (self.others(), BTreeMap::new());
            let own = self.access.keyring.tls_identity.own();
            // Until this server has a record, the others would refuse it and log each refusal.
            for peer in others.iter().filter(|_| self.access.identify(&own).is_ok()) {
                if let Ok(answer) = self.consensus.links().keys(peer, None).await {
                    apart.insert(peer.id, Millis(answer.wall_ms.abs_diff(clock::wall().0)));
                }
            }
            let pause = if apart.is_empty() {
                2 * SECOND
            } else {
                CLOCKS_EVERY
            };
            *self.access.clocks.lock() = apart;
            sleep(pause).await;
        }
    }
}

fn invited_servers(state: &State) -> Vec<Peer> {
    let is_invited = |id| {
        state
            .identity(&Principal::Server(id), clock::wall())
            .is_ok_and(|identity| identity.invite.is_some())
    };
    let invited = state
        .servers()
        .values()
        .filter(|server| is_invited(server.id));
    invited
        .map(|server| Peer {
            id: server.id,
            raft: server.raft.to_string(),
            api: server.api.to_string(),
        })
        .collect()
}
