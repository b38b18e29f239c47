//! The oracles of promises 10 and 12 for real stores. Writers are the prober: they share no code
//! with the health.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_client::Client;
use tenure_core::failover::decision::{Blocker, BlockerKind, Fact};
use tenure_core::health::Severity;
use tenure_core::values::{Millis, NodeName, ServiceName};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::deployment::NODES;

/// How often the oracle compares the health with the writers.
const EVERY: Duration = Duration::from_millis(500);
/// How long the two may disagree.
const SETTLES_WITHIN: Duration = Duration::from_secs(5);
/// How long one faulty instance may stop the writes: the default `agent_grace`, and the time for a
/// failover.
const SERVES_WITHIN: Duration = Duration::from_secs(20);
/// An agent that has been silent for longer does not count as reachable.
const HEARD_WITHIN: Millis = Millis(1_000);

/// Compares the leader's health of a service with what its writers see. Dropping it panics if they
/// have disagreed, or if the service has stayed down without need.
#[derive(Debug)]
pub struct Oracle {
    wrong: Arc<Mutex<Option<String>>>,
    _task: JoinSet<()>,
}

impl Oracle {
    /// Starts to compare. `acknowledged` counts the writes that were confirmed to the writers.
    #[must_use]
    pub fn start(
        client: &Client,
        service: &ServiceName,
        acknowledged: watch::Receiver<u64>,
    ) -> Self {
        let (wrong, mut task) = (Arc::new(Mutex::new(None)), JoinSet::new());
        let (client, service, found) = (client.clone(), service.clone(), wrong.clone());
        task.spawn(async move {
            let what = tokio::select! {
                what = first_disagreement(&client, &service, acknowledged.clone()) => what,
                what = first_needless_outage(&client, &service, acknowledged) => what,
            };
            *found.lock() = Some(what);
        });
        Self { wrong, _task: task }
    }

    /// Whether dropping it would panic.
    #[must_use]
    pub fn has_complaint(&self) -> bool {
        self.wrong.lock().is_some()
    }
}

impl Drop for Oracle {
    fn drop(&mut self) {
        match self.wrong.lock().take() {
            // An outage that lasts usually ends its test with a timeout, which says less.
            Some(what) if std::thread::panicking() => eprintln!("{what}"),
            Some(what) => panic!("{what}"),
            None => {}
        }
    }
}

async fn first_disagreement(
    client: &Client,
    service: &ServiceName,
    acknowledged: watch::Receiver<u64>,
) -> String {
    let mut agreed = Instant::now();
    loop {
        let before = *acknowledged.borrow();
        sleep(EVERY).await;
        let works = *acknowledged.borrow() > before;
        // Without a leader there is no health, and every surface says so.
        let found = timeout(EVERY, client.admin().findings(service)).await;
        let found = found.ok().and_then(Result::ok);
        match (works, found.as_ref().map(Severity::worst)) {
            (true, Some(Severity::Critical)) | (false, Some(Severity::Ok | Severity::Warning)) => {
                if agreed.elapsed() > SETTLES_WITHIN {
                    let writes = if works { "succeed" } else { "fail" };
                    return format!(
                        "for more than {SETTLES_WITHIN:?}, writes {writes}, but the health is {found:?}"
                    );
                }
            }
            _ => agreed = Instant::now(),
        }
    }
}

/// Finds an outage of a fully redundant service, through which all instances but one have stayed
/// sound. Those have every acknowledged write between them, and are enough to acknowledge more.
async fn first_needless_outage(
    client: &Client,
    service: &ServiceName,
    acknowledged: watch::Receiver<u64>,
) -> String {
    let (mut sound, mut worked) = (StayedSound::default(), Instant::now());
    // The first look must come at once. Most tests inject their fault within the first interval,
    // and the service would never be seen fully redundant.
    let mut works = true;
    loop {
        // A slow answer must not count as a lost leader, which excuses the whole outage.
        if let Ok(Ok((_, explained))) =
            timeout(SETTLES_WITHIN, client.admin().explain(service)).await
        {
            let blocker = explained.decision.as_ref().err();
            // The leader's word that the service serves counts only if the writers agree.
            let blocker = blocker.filter(|blocker| works || **blocker != Blocker::Serving);
            sound.note(sound_instances(&explained.facts), blocker);
            if sound.could_serve() && worked.elapsed() > SERVES_WITHIN {
                return format!(
                    "{sound:?} could serve, but writes have failed for {SERVES_WITHIN:?}: {explained:?}"
                );
            }
        } else {
            sound = StayedSound::default();
        }
        let before = *acknowledged.borrow();
        sleep(EVERY).await;
        works = *acknowledged.borrow() > before;
        if works {
            worked = Instant::now();
        }
    }
}

/// The instances that have been sound since the service was last fully redundant, with their
/// offsets then.
#[derive(Debug, Default)]
struct StayedSound(BTreeMap<NodeName, u64>);

impl StayedSound {
    fn note(&mut self, now: BTreeMap<NodeName, u64>, blocker: Option<&Blocker>) {
        let is_held = |blocker: &Blocker| {
            matches!(
                blocker.kind(),
                BlockerKind::Paused | BlockerKind::Pinned | BlockerKind::AntiFlap
            )
        };
        if now.len() == NODES && blocker == Some(&Blocker::Serving) {
            self.0 = now;
        } else if blocker.is_some_and(is_held) {
            self.0.clear();
        } else {
            // An offset that goes back shows a crash between two looks.
            self.0.retain(|node, offset| now.get(node) >= Some(offset));
        }
    }

    fn could_serve(&self) -> bool {
        self.0.len() >= NODES - 1
    }
}

/// The offset of each instance that is heard and answers its clients. A degraded one must count,
/// because every replica is degraded once it has lost its primary.
fn sound_instances(facts: &[Fact]) -> BTreeMap<NodeName, u64> {
    let sound = |fact: &Fact| {
        let Fact::Instance {
            node,
            silent,
            health,
            offset,
            ..
        } = fact
        else {
            return None;
        };
        let is_sound = *silent < HEARD_WITHIN && health.serves();
        Some((node.clone(), offset.filter(|_| is_sound)?))
    };
    facts.iter().filter_map(sound).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offsets: &[u64]) -> BTreeMap<NodeName, u64> {
        let names = (1..).map(|number| NodeName::new(&format!("db-{number}")).unwrap());
        names.zip(offsets.iter().copied()).collect()
    }

    #[test]
    fn one_lost_instance_is_no_excuse_but_the_crash_of_a_second_is() {
        let mut sound = StayedSound::default();
        sound.note(at(&[9, 9, 9]), Some(&Blocker::Serving));
        sound.note(at(&[9, 12]), None);
        assert!(sound.could_serve());
        sound.note(at(&[9, 3]), None);
        sound.note(at(&[9, 12]), None);
        assert!(!sound.could_serve());
    }
}
