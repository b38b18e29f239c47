//! Reads of the state, and the age of what they return.
//!
//! A linearizable read asks consensus for the read index. For that the leader confirms with a
//! quorum that it still leads. The read waits until this server has applied the log up to that
//! index.
//!
//! The same confirmation gives the age of a local read. The state has everything that was committed
//! when the last successful confirmation *began*. So the state is at most as old as that moment. A
//! local read states the greatest age that it accepts, and needs no confirmation of its own. If the
//! state is older, the server refuses the read and reports the age.

use super::{interests::Interests, refusal};
use crate::consensus::Consensus;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tenure_core::state::State;
use tenure_proto::v1;
use tonic::{Code, Status};

/// How often the age is refreshed when no linearizable read does so.
const REFRESH_EVERY: Duration = Duration::from_millis(100);

/// Time limit for the quorum's confirmation and for applying the log up to the read index.
const READ_WITHIN: Duration = Duration::from_secs(2);

/// Reads of the state with a known consistency.
#[derive(Clone)]
pub(super) struct Reads {
    consensus: Consensus,
    freshness: Arc<Freshness>,
    pub(super) interests: Arc<Interests>,
}

/// When the state was last known to be current, in microseconds after `origin`; 0 means never.
struct Freshness {
    origin: Instant,
    current_at: AtomicU64,
}

impl Freshness {
    fn confirm(&self, began: Instant) {
        let at = u64::try_from(began.duration_since(self.origin).as_micros()).unwrap_or(u64::MAX);
        self.current_at.fetch_max(at, Ordering::AcqRel);
    }

    fn age(&self) -> Option<Duration> {
        match self.current_at.load(Ordering::Acquire) {
            0 => None,
            at => Some(
                self.origin
                    .elapsed()
                    .saturating_sub(Duration::from_micros(at)),
            ),
        }
    }
}

impl Reads {
    pub(super) fn start(consensus: Consensus) -> Self {
        let freshness = Arc::new(Freshness {
            origin: Instant::now(),
            current_at: AtomicU64::new(0),
        });
        let reads = Self {
            consensus,
            freshness,
            interests: Arc::default(),
        };
        tokio::spawn(refresh(reads.clone()));
        tokio::spawn(wake_watchers(reads.clone()));
        reads
    }

    /// Reads with the consistency that the caller names. The default is linearizable.
    pub(super) async fn read<R>(
        &self,
        consistency: Option<v1::Consistency>,
        read: impl FnOnce(&State) -> R,
    ) -> Result<(v1::Header, R), Status> {
        let age = match consistency.and_then(|c| c.local_max_age_ms) {
            None => {
                self.catch_up().await?;
                Duration::ZERO
            }
            Some(max) => self.young_enough(max)?,
        };
        Ok(self.now(age, read))
    }

    /// As [`Self::read`], for a read that fails unless its subject exists. A server that has just
    /// joined would deny every service, and no client asks another server after that. So a local
    /// read catches up before it says so. Without a quorum, the word of a server stands if its
    /// state has once been current.
    pub(super) async fn find<R>(
        &self,
        consistency: Option<v1::Consistency>,
        find: impl Fn(&State) -> Result<R, Status>,
    ) -> Result<(v1::Header, R), Status> {
        let is_local = consistency.is_some_and(|wanted| wanted.local_max_age_ms.is_some());
        let (header, found) = match self.read(consistency, &find).await? {
            (_, Err(absent)) if is_local && absent.code() == Code::NotFound => {
                let has_been_current = self.freshness.age().is_some();
                let confirmed = self.read(None, &find).await;
                confirmed.map_err(|why| if has_been_current { absent } else { why })?
            }
            answer => answer,
        };
        Ok((header, found?))
    }

    /// Waits until the state has everything that was committed before this call.
    async fn catch_up(&self) -> Result<(), Status> {
        let began = Instant::now();
        let confirmed = async {
            let index = self.consensus.read_index().await.map_err(refusal::read)?;
            self.consensus.reader().wait_applied(index).await;
            Ok::<(), Status>(())
        };
        match tokio::time::timeout(READ_WITHIN, confirmed).await {
            Ok(result) => result?,
            Err(_) => {
                return Err(refusal::no_quorum(
                    "this server could not confirm with a quorum within 2 s that its state is current; try again, or \
                     check the servers with `tenure raft status`",
                ));
            }
        }
        self.freshness.confirm(began);
        Ok(())
    }

    /// Reads the present state. `age` goes into the header; [`Duration::MAX`] means that the state
    /// was never known to be current.
    pub(super) fn now<R>(&self, age: Duration, read: impl FnOnce(&State) -> R) -> (v1::Header, R) {
        let (revision, value) = self
            .consensus
            .reader()
            .read(|state| (state.revision().0, read(state)));
        (self.header(revision, age), value)
    }

    /// The header of an answer at `revision`.
    pub(super) fn header(&self, revision: u64, age: Duration) -> v1::Header {
        v1::Header {
            revision,
            age_ms: whole_ms(age),
            server: self.consensus.id().0,
        }
    }

    /// The age of this server's state.
    pub(super) fn age(&self) -> Duration {
        self.freshness.age().unwrap_or(Duration::MAX)
    }

    fn young_enough(&self, max_ms: u64) -> Result<Duration, Status> {
        let age = self.age();
        if whole_ms(age) <= max_ms {
            Ok(age)
        } else {
            Err(refusal::too_stale(
                whole_ms(age),
                max_ms,
                self.consensus.leader(),
            ))
        }
    }
}

/// Rounds up, so that an answer is never older than its header says.
fn whole_ms(age: Duration) -> u64 {
    u64::try_from(age.as_micros().div_ceil(1000)).unwrap_or(u64::MAX)
}

/// Wakes watchers until the server begins to stop.
async fn wake_watchers(reads: Reads) {
    tokio::select! {
        biased;
        () = reads.consensus.closed() => {}
        () = reads.interests.run(reads.consensus.reader()) => {}
    }
}

/// Refreshes the age until the server begins to stop.
async fn refresh(reads: Reads) {
    let mut tick = tokio::time::interval(REFRESH_EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !reads.consensus.is_shutting_down() {
        tick.tick().await;
        if reads.age() >= REFRESH_EVERY
            && let Err(status) = reads.catch_up().await
        {
            tracing::debug!(
                why = status.message(),
                "age of local reads was not refreshed"
            );
        }
    }
}
