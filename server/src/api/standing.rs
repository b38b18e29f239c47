//! Finds out whether this server still speaks for the cluster.
//!
//! A server that is out would go on naming old primaries. It learns of that only from its own
//! agents, and from answers to its own questions. No request can tell it to stop, so neither a
//! restored copy nor a stolen key can.
//!
//! Each server counts its agents, and calls those that have no session with it. If they have chosen
//! another log, it marks its data directory and exits (`process/out.rs`).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::records::ServerStatus;
use tenure_core::recovery::{AgentCounts, Census, Supersession};
use tenure_core::state::State;
use tenure_core::values::{Endpoint, NodeId};
use tenure_proto::v1;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::read::Reads;
use crate::clock;
use crate::consensus::Consensus;
use crate::hub::HeartbeatHub;
use crate::recovery::call;

const COUNT_EVERY: Duration = Duration::from_millis(500);
const COUNT_EVERY_WHILE_CLOSED: Duration = Duration::from_millis(100);
const ASK_EVERY: Duration = Duration::from_secs(1);
/// How long after a server's start its agents have connected.
const CONNECTED_WITHIN: Duration = Duration::from_secs(3);
/// A state that no quorum has confirmed for this long may lack a failover.
const STALE_AFTER: Duration = Duration::from_secs(2);
/// In a large cluster, a follower hears from each agent only once a minute.
const FOLLOWED_WITHIN: Duration = Duration::from_secs(90);

/// How this server stands with the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerStanding {
    /// Whether the Sentinel and DNS ports may be open. These protocols cannot say that an answer
    /// may be old.
    pub(crate) names_primaries: bool,
    /// Why the server must stop for good.
    pub(crate) out: Option<Out>,
}

/// Why a server is no longer part of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Out {
    #[error("it was removed with `tenure raft remove`")]
    Removed,
    #[error("the agents follow other servers")]
    LedElsewhere,
    #[error("the agents have accepted a later restore")]
    PromisedElsewhere,
}

struct Lookout {
    consensus: Consensus,
    reads: Reads,
    hub: Arc<HeartbeatHub>,
    started: Instant,
    standing: watch::Sender<ServerStanding>,
}

/// Starts the task, which ends when the server stops. An isolated server asks nobody.
pub(super) fn start(
    consensus: Consensus,
    reads: Reads,
    hub: Arc<HeartbeatHub>,
    is_isolated: bool,
) -> watch::Receiver<ServerStanding> {
    let names_primaries = consensus.reader().read(|state| {
        let counts = Census::default().count(state, &consensus.grant_key());
        counts.confirms_stale_state() && !state.awaits_agents()
    });
    let (standing, receiver) = watch::channel(ServerStanding {
        names_primaries,
        out: None,
    });
    let lookout = Lookout {
        consensus,
        reads,
        hub,
        started: Instant::now(),
        standing,
    };
    tokio::spawn(async move {
        let out = tokio::select! {
            biased;
            () = lookout.consensus.closed() => return,
            out = lookout.count_agents() => out,
            () = lookout.is_removed() => Out::Removed,
            never = lookout.call_agents(), if !is_isolated => match never {},
        };
        lookout.standing.send_replace(ServerStanding {
            names_primaries: false,
            out: Some(out),
        });
    });
    receiver
}

impl Lookout {
    fn with_counts<T>(&self, look: impl FnOnce(&State, AgentCounts) -> T) -> T {
        self.consensus.reader().read(|state| {
            // Heartbeats must not wait for the count.
            let census = {
                let mut census = self.hub.census.lock();
                census.expire(clock::now(), state);
                census.clone()
            };
            look(state, census.count(state, &self.consensus.grant_key()))
        })
    }

    async fn count_agents(&self) -> Out {
        let mut followed_at = None;
        loop {
            let (standing, supersession, may_be_set_back) = self.with_counts(|state, counts| {
                self.consensus.set_disowned(counts.is_disowned());
                let has_quorum = self.reads.age() <= STALE_AFTER;
                if counts.following > 0 || (has_quorum && counts.is_partial) {
                    followed_at = Some(Instant::now());
                }
                let is_current = (has_quorum && !self.may_be_superseded(state, followed_at))
                    || counts.confirms_stale_state();
                let standing = ServerStanding {
                    names_primaries: is_current
                        && !state.awaits_agents()
                        && !counts.is_disowned()
                        && !self.is_retired(state),
                    out: None,
                };
                (
                    standing,
                    counts.supersession(state.recovery().stage),
                    counts.is_majority(counts.led_ahead),
                )
            });
            let has_taken_over = !self.consensus.reader().read(State::awaits_agents);
            match supersession {
                // Before that, an agent that follows this server may simply not be connected yet.
                Some(_) if has_taken_over && self.started.elapsed() < CONNECTED_WITHIN => {}
                Some(Supersession::LedElsewhere) => return Out::LedElsewhere,
                Some(Supersession::PromisedElsewhere) => return Out::PromisedElsewhere,
                None if may_be_set_back && self.is_set_back().await => return Out::LedElsewhere,
                None => {}
            }
            let pause = if standing.names_primaries {
                COUNT_EVERY
            } else {
                COUNT_EVERY_WHILE_CLOSED
            };
            self.publish(standing);
            sleep(pause).await;
        }
    }

    /// Whether the agents may have gone to a restore that has replaced a missing server. The old
    /// servers can still have a quorum among themselves, and after a rotation of the CA nobody can
    /// tell them that they are out.
    fn may_be_superseded(&self, state: &State, followed_at: Option<Instant>) -> bool {
        let mut admitted = state
            .servers()
            .values()
            .filter(|server| server.status == ServerStatus::Admitted);
        followed_at.is_none_or(|at| at.elapsed() > FOLLOWED_WITHIN)
            && admitted.any(|server| !self.consensus.links().reaches(server.id.0))
    }

    /// Whether this server has a quorum, and yet most agents get their leases from a leader with a
    /// longer log. So it is if the only server of a young cluster is reverted to a snapshot after
    /// others have joined.
    async fn is_set_back(&self) -> bool {
        // The read covers every revision that a leader of this group had named when the copy was
        // taken.
        let (census, key) = (self.hub.census.lock().clone(), self.consensus.grant_key());
        let counted = timeout(
            COUNT_EVERY,
            self.reads.read(None, |state| census.count(state, &key)),
        )
        .await;
        matches!(counted, Ok(Ok((_, counts))) if counts.is_majority(counts.led_ahead) && !counts.is_partial)
    }

    fn publish(&self, standing: ServerStanding) {
        let earlier = self.standing.borrow().clone();
        if earlier.names_primaries && !standing.names_primaries {
            tracing::info!(
                server = %self.consensus.id(),
                "this server may have missed a failover, so it keeps any Sentinel, DNS and Consul ports closed until \
                 it is back in the cluster"
            );
        }
        if earlier != standing {
            self.standing.send_replace(standing);
        }
    }

    fn is_retired(&self, state: &State) -> bool {
        let own = state.servers().get(&self.consensus.id());
        own.is_some_and(|server| server.status == ServerStatus::Retired)
    }

    /// Returns once this server has left the Raft membership. Until then its vote may be needed to
    /// remove it.
    async fn is_removed(&self) {
        let (consensus, id) = (&self.consensus, self.consensus.id());
        loop {
            sleep(ASK_EVERY).await;
            let group = consensus.group().servers;
            let (is_retired, lineage) = consensus
                .reader()
                .read(|state| (self.is_retired(state), state.recovery().lineage));
            // The leader sends a removed server nothing more, so its own log may never show the
            // removal.
            if is_retired || self.reads.age() > ASK_EVERY {
                let others = group.iter().filter(|server| server.peer.id != id);
                let questions =
                    Vec::from_iter(others.map(|server| {
                        consensus.links().hello(server.peer.id.0, &server.peer.raft)
                    }));
                if join_all(questions)
                    .await
                    .iter()
                    .flatten()
                    .any(|answer| answer.removed_from == Some(lineage))
                {
                    return;
                }
            }
        }
    }

    /// Calls the agents that have no session with this server, some in each round.
    async fn call_agents(&self) -> std::convert::Infallible {
        let mut after = NodeId(0);
        loop {
            let (unheard, request) = self.consensus.reader().read(|state| {
                let own = state.servers().get(&self.consensus.id());
                let own = own.filter(|own| own.status == ServerStatus::Admitted);
                let request = v1::CallRequest {
                    cluster: self.consensus.cluster().to_owned(),
                    api: own.map(|own| own.api.to_string()).unwrap_or_default(),
                    era: state.era().0,
                };
                (self.unheard(state, after), request)
            });
            after = match unheard.last().filter(|_| unheard.len() == call::AT_ONCE) {
                Some((last, _)) => *last,
                None => NodeId(0),
            };
            let calls = unheard
                .iter()
                .map(|(node, address)| self.call(*node, address, request.clone()));
            tokio::join!(join_all(calls), sleep(ASK_EVERY));
        }
    }

    /// The next nodes above the id `after` that have no session here, with their agents' addresses.
    fn unheard(&self, state: &State, after: NodeId) -> Vec<(NodeId, Endpoint)> {
        let nodes = state.nodes().keys().copied().filter(|node| *node > after);
        let unheard = nodes.filter(|node| !self.hub.sessions.has(*node));
        let known = unheard.filter_map(|node| Some((node, state.agent_address(node)?.clone())));
        known.take(call::AT_ONCE).collect()
    }

    async fn call(&self, node: NodeId, address: &Endpoint, mut request: v1::CallRequest) {
        let is_gone = |state: &State| state.is_declared_gone(node) && !state.awaits_agents();
        // R5: such a node must not even learn this server's address, or its proxies could follow
        // it.
        if self.consensus.reader().read(is_gone) {
            request.api.clear();
        }
        let own = self.consensus.access();
        let own = own.map(|access| &access.keyring.tls_identity);
        let Ok(allegiance) = call::call(own, node, address, request).await else {
            return;
        };
        let lineage = self
            .consensus
            .reader()
            .read(|state| state.recovery().lineage);
        // An answer has no membership records, so it must not vouch for this server's own state.
        if allegiance.mark.lineage != lineage && !allegiance.is_new() {
            self.hub.answered(node, allegiance);
        }
    }
}
