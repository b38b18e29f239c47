//! Finds servers whose log differs from the leader's, or that do not catch up.

use crate::cluster::{Cluster, ServerReport};
use serde::Serialize;
use std::fmt;
use std::time::{Duration, Instant};
use tenure_client::{RaftRole, RaftStatus};
use tenure_core::{Endpoint, ServerId, Severity};

/// How long a server may lag before it is reported.
const PATIENCE: Duration = Duration::from_millis(700);
/// Poll interval while a server lags.
const EVERY: Duration = Duration::from_millis(50);

/// A server that does not have the leader's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stray {
    pub(super) server: ServerId,
    pub(super) severity: Severity,
    pub(super) what: Lag,
}

/// How a server differs from the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "code", content = "values", rename_all = "snake_case")]
pub(super) enum Lag {
    LogDiffers {
        server: ServerId,
        entry: u64,
        leader: ServerId,
        leader_entry: u64,
    },
    Behind {
        applied: u64,
        committed: u64,
    },
    OtherTerm {
        term: u64,
        leader: ServerId,
        leader_term: u64,
    },
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LogDiffers {
                server,
                entry,
                leader,
                leader_entry,
            } => write!(
                f,
                "its log differs from the leader's: it has entry {entry}, server {leader}'s log ends at \
                 {leader_entry}. Run `tenure raft remove {server}` and add a server with an empty folder \
                 and a new id"
            ),
            Self::Behind { applied, committed } => write!(
                f,
                "has not caught up: it has applied entry {applied} of {committed}"
            ),
            Self::OtherTerm {
                term,
                leader,
                leader_term,
            } => write!(
                f,
                "does not follow server {leader}: it is in term {term}, the leader in {leader_term}"
            ),
        }
    }
}

/// Finds the servers whose log differs or lags. A healthy server often lags for a moment, so this polls for up to
/// [`PATIENCE`].
pub(super) async fn find(cluster: &Cluster, first: &[ServerReport]) -> Vec<Stray> {
    let until = Instant::now() + PATIENCE;
    let mut before = first.to_vec();
    let Some(committed) = leader(first).map(|leader| leader.committed.0) else {
        return Vec::new();
    };
    let servers: Vec<Endpoint> = first.iter().map(|look| look.api.clone()).collect();
    loop {
        if is_level(&before, committed) {
            return Vec::new();
        }
        tokio::time::sleep(EVERY).await;
        let now = cluster.look(&servers).await;
        let strays = compare(&before, &now, committed);
        if strays.is_empty() || Instant::now() >= until {
            return strays;
        }
        before = now;
    }
}

fn said(looks: &[ServerReport]) -> impl Iterator<Item = &RaftStatus> {
    looks.iter().filter_map(|look| look.said.as_ref().ok())
}

fn leader(looks: &[ServerReport]) -> Option<&RaftStatus> {
    let leading = said(looks).filter(|said| said.role == RaftRole::Leader);
    leading.max_by_key(|said| said.term)
}

fn is_level(looks: &[ServerReport], committed: u64) -> bool {
    leader(looks).is_none_or(|leader| {
        said(looks).all(|said| {
            said.term == leader.term
                && said.applied.0 >= committed
                && said.last_log.0 <= leader.last_log.0
        })
    })
}

/// If the leader answers before its followers, its log can look shorter than theirs. So this compares the
/// earlier answers of the followers with the latest answer of the leader.
fn compare(before: &[ServerReport], now: &[ServerReport], committed: u64) -> Vec<Stray> {
    let Some(leader) = leader(now) else {
        return Vec::new();
    };
    let others = said(now).filter(|said| said.server != leader.server);
    let stray = |said: &RaftStatus| {
        let before = self::said(before).find(|before| before.server == said.server)?;
        let had = before.last_log.0.min(said.last_log.0);
        let (severity, what) = if had > leader.last_log.0 {
            let what = Lag::LogDiffers {
                server: said.server,
                entry: had,
                leader: leader.server,
                leader_entry: leader.last_log.0,
            };
            (Severity::Critical, what)
        } else if said.applied.0 < committed {
            let applied = said.applied.0;
            (Severity::Warning, Lag::Behind { applied, committed })
        } else if said.term != leader.term {
            let what = Lag::OtherTerm {
                term: said.term,
                leader: leader.server,
                leader_term: leader.term,
            };
            (Severity::Warning, what)
        } else {
            return None;
        };
        Some(Stray {
            server: said.server,
            severity,
            what,
        })
    };
    others.filter_map(stray).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::LogIndex;

    fn look(id: u64, role: RaftRole, term: u64, last: u64, applied: u64) -> ServerReport {
        ServerReport {
            api: Endpoint::new(&format!("h:{id}")).unwrap(),
            said: Ok(RaftStatus {
                server: ServerId(id),
                role,
                term,
                leader: Some(ServerId(1)),
                last_log: LogIndex(last),
                committed: LogIndex(applied),
                applied: LogIndex(applied),
                checkpoint: LogIndex(0),
                purged: LogIndex(0),
                servers: Vec::new(),
                pid: 1,
                version: String::new(),
                checkpoint_at: None,
                sync_p99_us: None,
            }),
        }
    }

    #[test]
    fn a_longer_log_and_one_that_is_behind_are_named() {
        let leader = look(1, RaftRole::Leader, 4, 21, 21);
        let follower = |last, applied| look(2, RaftRole::Follower, 4, last, applied);
        let strays = |follower: ServerReport| {
            let looks = [leader.clone(), follower];
            let strays = compare(&looks, &looks, 21);
            assert_eq!(is_level(&looks, 21), strays.is_empty());
            strays
                .into_iter()
                .map(|it| (it.severity, it.what.to_string()))
                .next()
        };
        assert_eq!(strays(follower(21, 21)), None);
        let (severity, what) = strays(follower(526, 526)).unwrap();
        assert_eq!(severity, Severity::Critical);
        assert!(
            what.starts_with("its log differs from the leader's: it has entry 526"),
            "{what}"
        );
        let (severity, what) = strays(follower(21, 9)).unwrap();
        assert_eq!(severity, Severity::Warning);
        assert_eq!(what, "has not caught up: it has applied entry 9 of 21");
        let (_, what) = strays(look(2, RaftRole::Candidate, 7, 21, 21)).unwrap();
        assert!(what.contains("it is in term 7, the leader in 4"), "{what}");
    }
}
