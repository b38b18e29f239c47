//! Finds out whether this server still speaks for the cluster.
//!
//! A server that is out would go on naming old primaries. It learns of that only from its own
//! agents, and from answers to its own questions. No request can tell it to stop, so neither a
//! restored copy nor a stolen key can.
//!
//! Each server counts its agents, and one without a majority asks at the other servers' addresses.
//! If another log was chosen, it marks its data directory and exits (`process/out.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::recovery::{AgentCounts, Census, Neighbour, Supersession};
use tenure_core::{Era, ServerStatus, State};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::read::Reads;
use crate::clock;
use crate::consensus::Consensus;
use crate::hub::HeartbeatHub;
use crate::recovery::neighbours;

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
    /// What this server tells the servers of other logs.
    pub(super) as_neighbour: Option<Neighbour>,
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
    #[error("too few agents follow it, and the cluster runs at {0}")]
    RunsAt(String),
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
        as_neighbour: None,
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
            api = lookout.ask_neighbours(), if !is_isolated => Out::RunsAt(api),
        };
        lookout.standing.send_replace(ServerStanding {
            names_primaries: false,
            as_neighbour: None,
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
                let has_quorum = self.reads.age() <= STALE_AFTER;
                if counts.following > 0 || (has_quorum && counts.is_partial) {
                    followed_at = Some(Instant::now());
                }
                let is_current = (has_quorum && !self.may_be_superseded(state, followed_at))
                    || counts.confirms_stale_state();
                let standing = ServerStanding {
                    names_primaries: is_current
                        && !state.awaits_agents()
                        && !self.is_retired(state),
                    as_neighbour: counts.as_neighbour(state),
                    out: None,
                };
                (
                    standing,
                    counts.supersession(state),
                    counts.is_majority(counts.led_ahead),
                )
            });
            match supersession {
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
                "this server may have missed a failover, so it keeps any Sentinel and DNS ports closed until \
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

    /// Returns the address of another log's server to which this one must give way. Agents that do
    /// not know this server's address could not tell it.
    async fn ask_neighbours(&self) -> String {
        loop {
            sleep(ASK_EVERY).await;
            let standing = self.standing.borrow().as_neighbour;
            if standing.is_some_and(|standing| {
                standing.is_followed || self.started.elapsed() < CONNECTED_WITHIN
            }) {
                continue;
            }
            let (addresses, securities) = self.with_counts(|state, counts| {
                (
                    self.other_addresses(state, counts),
                    neighbours::securities(state),
                )
            });
            for ready in neighbours::with_quorum(&addresses, &securities).await {
                let yields = |state: &State, counts: AgentCounts| {
                    let other = ready.log(state, &self.consensus.grant_key());
                    other.is_some_and(|other| counts.yields_to(state, other))
                };
                if self.with_counts(yields) {
                    return ready.api;
                }
            }
        }
    }

    /// Where a restore may have replaced one of this log's servers, or where those that this log
    /// has replaced were.
    fn other_addresses(&self, state: &State, counts: AgentCounts) -> BTreeSet<String> {
        let mut addresses = BTreeSet::new();
        for server in state
            .servers()
            .values()
            .filter(|server| server.id != self.consensus.id())
        {
            let may_be_another = match server.status {
                ServerStatus::Admitted => !self.consensus.links().is_up(server.id.0),
                // Once a restored log has several servers and its own agents, it is no copy.
                ServerStatus::Retired => {
                    state.era() > Era(0)
                        && (counts.all == 0 || self.consensus.group().servers.len() == 1)
                }
            };
            addresses.extend(may_be_another.then(|| server.api.to_string()));
        }
        addresses
    }
}
