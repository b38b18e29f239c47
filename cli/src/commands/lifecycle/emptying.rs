//! Waits until a node has no primaries, and prints each move and each hold meanwhile.

use super::super::{Context, explain};
use crate::{
    cluster::Cluster,
    exit::Failure,
    output::{self, shape},
};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};
use tenure_core::{
    Assignment, Node, NodeId, RecordKind, ServiceName, State,
    decision::{Activity, Hold},
    wording::Worded,
};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

/// Poll interval of the assignments. Each poll costs the servers one read.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Once in this many polls, the command asks the leader why the remaining primaries do not move.
const LOOKS_PER_QUESTION: u32 = 10;

const KINDS: &[RecordKind] = &[
    RecordKind::Node,
    RecordKind::Service,
    RecordKind::Assignment,
];

/// The primaries that have left a node, and those that are still there.
#[derive(Debug, Default)]
pub(super) struct Emptied {
    pub(super) moved: Vec<MovedAway>,
    pub(super) left: Vec<Left>,
}

impl Emptied {
    pub(super) fn is_empty(&self) -> bool {
        self.left.is_empty()
    }
}

/// A service whose primary has moved away.
#[derive(Debug, Serialize)]
pub(super) struct MovedAway {
    service: String,
    primary: String,
    epoch: u64,
}

impl MovedAway {
    pub(super) fn new(service: &ServiceName, primary: &str, epoch: u64) -> Self {
        Self {
            service: service.to_string(),
            primary: primary.to_owned(),
            epoch,
        }
    }
}

impl fmt::Display for MovedAway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            service,
            primary,
            epoch,
        } = self;
        write!(f, "{service}: moved to {primary}, epoch {epoch}")
    }
}

/// A service whose primary has not moved: the leader's decision, or its reason to hold. Both are null when
/// the leader was not asked.
#[derive(Debug, Serialize)]
pub(super) struct Left {
    service: String,
    decision: Option<Worded<Activity>>,
    hold: Option<shape::Hold>,
    #[serde(skip)]
    wording: Option<String>,
}

impl Left {
    pub(super) fn new(service: &ServiceName, decision: Option<&Result<Activity, Hold>>) -> Self {
        let done = decision.and_then(|it| it.as_ref().ok());
        let hold = decision.and_then(|it| it.as_ref().err());
        Self {
            service: service.to_string(),
            decision: done.cloned().map(Worded::new),
            hold: hold.map(Into::into),
            wording: decision.map(explain::wording),
        }
    }
}

impl fmt::Display for Left {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: still primary here", self.service)?;
        match &self.wording {
            Some(wording) => write!(f, "; {wording}"),
            None => Ok(()),
        }
    }
}

/// The services whose primary is on a node now.
pub(super) async fn held(cluster: &Cluster, node: &Node) -> Result<Vec<ServiceName>, Failure> {
    let state = cluster.state(KINDS, &[]).await?;
    Ok(held_by(&state, node.id))
}

/// Compares the node's primaries of `before` with the current state. Does not ask the leader for reasons.
pub(super) async fn look(
    cluster: &Cluster,
    node: &Node,
    before: Vec<ServiceName>,
) -> Result<Emptied, Failure> {
    let state = cluster.state(KINDS, &[]).await?;
    let all = joined(before, held_by(&state, node.id));
    Ok(Progress::new(node, true).emptied(&state, &all))
}

/// Waits until a draining node has no primaries, for at most `--deadline`. A draining node gets no new
/// primaries, so their number only falls.
pub(super) async fn wait(
    cluster: &Cluster,
    node: &Node,
    before: Vec<ServiceName>,
    context: &Context,
) -> Result<Emptied, Failure> {
    let until = Instant::now() + context.global.deadline();
    let mut state = cluster.state(KINDS, &[]).await?;
    let all = joined(before, held_by(&state, node.id));
    let mut progress = Progress::new(node, context.out.json);
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in 0_u32.. {
        let left = progress.tell(&state, &all);
        if left.is_empty() || timeout_at(until, looks.tick()).await.is_err() {
            break;
        }
        if number % LOOKS_PER_QUESTION == LOOKS_PER_QUESTION / 2 {
            // After a timeout, or without a leader, the command keeps showing the leader's earlier reasons.
            let _late = timeout_at(until, progress.ask(cluster, &left)).await;
        }
        let looked = timeout_at(until, cluster.state(KINDS, &all)).await;
        match looked {
            Ok(now) => state = now?,
            Err(_late) => break,
        }
    }
    Ok(progress.emptied(&state, &all))
}

/// Merges both lists, sorted and without duplicates: a primary may have moved between the two reads.
fn joined(before: Vec<ServiceName>, now: Vec<ServiceName>) -> Vec<ServiceName> {
    let all: BTreeSet<ServiceName> = before.into_iter().chain(now).collect();
    all.into_iter().collect()
}

fn held_by(state: &State, node: NodeId) -> Vec<ServiceName> {
    let held = |name: &&ServiceName| {
        let now = state.assignment(name);
        now.is_some_and(|now| is_primary(now, node))
    };
    state.services().keys().filter(held).cloned().collect()
}

fn is_primary(now: &Assignment, node: NodeId) -> bool {
    now.primary.is_some_and(|primary| primary.node == node)
}

/// What was printed so far.
struct Progress {
    node: NodeId,
    /// The last line that was printed for each service.
    told: BTreeMap<ServiceName, String>,
    decisions: BTreeMap<ServiceName, Result<Activity, Hold>>,
    is_silent: bool,
}

impl Progress {
    fn new(node: &Node, is_silent: bool) -> Self {
        Self {
            node: node.id,
            told: BTreeMap::new(),
            decisions: BTreeMap::new(),
            is_silent,
        }
    }

    /// Prints what has changed, and returns the services that have not moved yet.
    fn tell(&mut self, state: &State, all: &[ServiceName]) -> Vec<ServiceName> {
        let mut left = Vec::new();
        for name in all {
            let line = match moved_away(state, name, self.node) {
                Some(moved) => moved.to_string(),
                None => {
                    left.push(name.clone());
                    Left::new(name, self.decisions.get(name)).to_string()
                }
            };
            if self.told.get(name) != Some(&line) {
                if !self.is_silent {
                    output::remark(&line);
                }
                self.told.insert(name.clone(), line);
            }
        }
        left
    }

    async fn ask(&mut self, cluster: &Cluster, left: &[ServiceName]) {
        for name in left {
            if let Ok((_, explained)) = cluster.admin().explain(name).await {
                self.decisions.insert(name.clone(), explained.decision);
            }
        }
    }

    fn emptied(&self, state: &State, all: &[ServiceName]) -> Emptied {
        let mut emptied = Emptied::default();
        for name in all {
            match moved_away(state, name, self.node) {
                Some(moved) => emptied.moved.push(moved),
                None => {
                    let left = Left::new(name, self.decisions.get(name));
                    emptied.left.push(left);
                }
            }
        }
        emptied
    }
}

/// The new primary of a service; None while the node is still primary.
fn moved_away(state: &State, service: &ServiceName, node: NodeId) -> Option<MovedAway> {
    let (primary, epoch) = match state.assignment(service) {
        Some(now) if is_primary(now, node) => return None,
        Some(now) => (now.primary, now.epoch.0),
        None => (None, 0),
    };
    let name = primary.map_or_else(
        || "nobody".to_owned(),
        |primary| shape::node_name(state, primary.node),
    );
    Some(MovedAway::new(service, &name, epoch))
}
