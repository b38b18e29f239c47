//! Duties of the leader that do not concern roles:
//!
//! - It records servers and their data directories.
//! - It completes interrupted changes of the group.
//! - It removes expired pins and pauses.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tenure_core::{Command, Endpoint, NodeRef, Revision, ServerId, ServerStatus, State, Timestamp};
use tokio::time::{Instant, timeout};

use super::{Consensus, SHORT, group, membership, own};
use crate::clock;
use crate::error::MembershipError;

/// How often the leader checks pins and pauses, and retries what failed before.
const EVERY: Duration = Duration::from_secs(1);

/// When each pause and pin ends, by a clock that does not jump. A jump of the wall clock would end a pause early, and
/// allow the failover that the operator has forbidden. Followers keep this too, because one of them may lead then.
struct Ends {
    /// Both clocks at the previous look. A record that is new now was set after that.
    looked: (Timestamp, Instant),
    /// The end of each record, by its revision and its `until`. None if that is too far away for the clock.
    known: BTreeMap<(Revision, Timestamp), Option<Instant>>,
}

impl Ends {
    fn new(wall: Timestamp) -> Self {
        let (looked, known) = ((wall, Instant::now()), BTreeMap::new());
        Self { looked, known }
    }

    fn look(&mut self, state: &State, wall: Timestamp) {
        let (then, at) = std::mem::replace(&mut self.looked, (wall, Instant::now()));
        let pins = state.pins().values().map(|it| (it.modified, it.until));
        let pauses = state.pauses().values().map(|it| (it.modified, it.until));
        let limited = pins
            .chain(pauses)
            .filter_map(|(set, until)| Some((set, until?)));
        let end = |key: (Revision, Timestamp)| {
            let new = || at.checked_add(Duration::from_millis(key.1.0.saturating_sub(then.0)));
            (key, self.known.get(&key).copied().unwrap_or_else(new))
        };
        self.known = limited.map(end).collect();
    }

    fn is_over(&self, set: Revision, until: Option<Timestamp>) -> bool {
        let end = until.and_then(|until| *self.known.get(&(set, until))?);
        end.is_some_and(|end| end <= Instant::now())
    }
}

/// Runs until consensus stops.
pub(crate) async fn run(consensus: Consensus) {
    let mut changes = consensus.raft().server_metrics();
    let mut links_up = consensus.links().peers.ups();
    let (mut has_logged_retirement, mut ends) = (false, Ends::new(clock::wall()));
    loop {
        let leads = {
            let metrics = changes.borrow_and_update();
            metrics.state.is_leader()
        };
        links_up.borrow_and_update();
        if consensus.is_shutting_down() {
            return;
        }
        consensus
            .reader()
            .read_aside(|state| ends.look(state, clock::wall()));
        if leads {
            if let Err(error) = lead(&consensus, &ends).await {
                tracing::debug!(server = %consensus.id(), %error, "a background task of the leader failed; retrying");
            }
        } else if !has_logged_retirement && is_retired(&consensus) {
            has_logged_retirement = true;
            tracing::error!(
                server = %consensus.id(),
                "this server was removed from the cluster, and its id is never used again. Stop it. To add \
                 the machine again, give it an empty data directory and a new server id"
            );
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            // A duty may wait for a fact that a server reports when it connects.
            Ok(()) = links_up.changed() => {}
            () = tokio::time::sleep(EVERY) => {}
        }
    }
}

fn is_retired(consensus: &Consensus) -> bool {
    consensus.reader().read_aside(|state| {
        state
            .servers()
            .get(&consensus.id())
            .is_some_and(|record| record.status == ServerStatus::Retired)
    })
}

/// Runs every duty once, on a state that has everything that earlier leaders committed.
async fn lead(consensus: &Consensus, ends: &Ends) -> Result<(), MembershipError> {
    let index = match consensus.read_index().await {
        Ok(index) => index,
        // This server does not lead any more, or not yet.
        Err(_) => return Ok(()),
    };
    if timeout(SHORT, consensus.reader().wait_applied(index))
        .await
        .is_err()
    {
        return Ok(());
    }
    let servers = group::status(consensus.raft()).servers;
    let due = consensus
        .reader()
        .read_aside(|state| commands(consensus, state, &servers, ends));
    for command in due {
        // Each command names the fact that it was decided on. A reject means that the fact has changed.
        match own::commit(consensus, command).await {
            Err(MembershipError::Rejected(reject)) => {
                tracing::debug!(%reject, "a background command was rejected: the state has changed");
            }
            done => done?,
        }
    }
    finish_changes(consensus, &servers).await
}

fn commands(
    consensus: &Consensus,
    state: &State,
    servers: &[group::PeerStatus],
    ends: &Ends,
) -> Vec<Command> {
    let mut due = Vec::new();
    for known in servers {
        let peer = &known.peer;
        match state.servers().get(&peer.id) {
            Some(record)
                if record.status == ServerStatus::Retired || record.directory_id.is_some() => {}
            Some(_) => due.extend(bind(consensus, peer.id)),
            None => {
                // Parsing cannot fail here: invalid endpoints were refused when the server was configured.
                if let (Ok(raft), Ok(api)) = (Endpoint::new(&peer.raft), Endpoint::new(&peer.api)) {
                    due.push(Command::AdmitServer {
                        id: peer.id,
                        raft,
                        api,
                    });
                    due.extend(bind(consensus, peer.id));
                }
            }
        }
    }
    for pin in state
        .pins()
        .values()
        .filter(|pin| ends.is_over(pin.modified, pin.until))
    {
        due.push(Command::RemovePin {
            node: NodeRef::Id(pin.node),
            expected: pin.modified,
        });
    }
    let pauses = state.pauses().values();
    for pause in pauses.filter(|pause| ends.is_over(pause.modified, pause.until)) {
        due.push(Command::RemovePause {
            scope: pause.scope.clone(),
            expected: pause.modified,
        });
    }
    due
}

fn bind(consensus: &Consensus, id: ServerId) -> Option<Command> {
    let directory_id = consensus.links().peers.seen_directory_id(id.0)?;
    Some(Command::BindServer { id, directory_id })
}

/// Completes changes of the group that this leader or an earlier one began.
async fn finish_changes(
    consensus: &Consensus,
    servers: &[group::PeerStatus],
) -> Result<(), MembershipError> {
    let Ok(_only) = consensus.0.changes.try_lock() else {
        return Ok(());
    };
    let joint = {
        let metrics = consensus.raft().server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.get_joint_config().len() > 1
    };
    if joint {
        membership::settle(consensus).await?;
    }
    let retired: Vec<ServerId> = consensus.reader().read_aside(|state| {
        let ids = servers.iter().map(|known| known.peer.id);
        ids.filter(|id| {
            let record = state.servers().get(id);
            record.is_some_and(|record| record.status == ServerStatus::Retired)
        })
        .collect()
    });
    for id in retired {
        if id == consensus.id() {
            membership::transfer(consensus, None).await?;
            return Ok(());
        }
        membership::leave(consensus, id).await?;
        tracing::info!(server = %id, "removed this server id from the Raft membership");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_lasts_its_time_whatever_the_wall_clock_does() {
        const HOUR: u64 = 3_600_000;
        for jumped in [0, 7 * HOUR] {
            let (mut state, mut ends) = (State::default(), Ends::new(Timestamp(5 * HOUR)));
            let (until, modified) = (Some(Timestamp(6 * HOUR)), Revision(7));
            let (scope, reason) = (tenure_core::Scope::Cluster, tenure_core::Note::default());
            state.put(tenure_core::Record::Pause(
                tenure_core::Pause {
                    scope,
                    until,
                    reason,
                    modified,
                }
                .into(),
            ));
            for is_over in [false, true] {
                tokio::time::advance(Duration::from_millis(HOUR / 2)).await;
                ends.look(&state, Timestamp(jumped));
                assert_eq!(ends.is_over(modified, until), is_over);
            }
        }
    }
}
