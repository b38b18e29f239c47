//! Duties of the leader that do not concern roles:
//!
//! - It gives a new cluster its feature level.
//! - It records servers and their data directories.
//! - It completes interrupted changes of the group.
//! - It ends the pins, pauses, join tokens and users whose time is over.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tenure_core::records::ServerStatus;
use tenure_core::state::{Command, State};
use tenure_core::values::{Endpoint, ServerId};
use tokio::time::timeout;

use super::{Consensus, SHORT, expiry::Ends, group, membership, own};
use crate::clock;
use crate::error::MembershipError;

/// How often the leader checks pins and pauses, and retries what failed before.
const EVERY: Duration = Duration::from_secs(1);

/// Runs until consensus stops.
pub(crate) async fn run(consensus: Consensus) {
    let mut changes = consensus.raft().server_metrics();
    let mut links_up = consensus.links().peers.ups();
    let mut ends = Ends::new(clock::wall());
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
        if leads && let Err(error) = lead(&consensus, &ends).await {
            tracing::debug!(server = %consensus.id(), %error, "a background task of the leader failed; retrying");
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            // A duty may wait for a fact that a server reports when it connects.
            Ok(()) = links_up.changed() => {}
            () = tokio::time::sleep(EVERY) => {}
        }
    }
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
        // Each command names the fact that it was decided on. A reject means that the fact has
        // changed.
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
    let mut due = Vec::from_iter(founding_level(consensus, state, servers));
    for known in servers {
        let peer = &known.peer;
        match state.servers().get(&peer.id) {
            Some(record)
                if record.status == ServerStatus::Retired || record.directory_id.is_some() => {}
            Some(_) => due.extend(bind(consensus, peer.id)),
            None => {
                // Parsing cannot fail here: invalid endpoints were refused when the server was
                // configured.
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
    due.extend(ends.due(state, clock::wall()));
    due
}

/// A new cluster has no older version to go back to, so it begins at the highest level of its
/// founders. The default level cannot do that, because older logs are applied from it too.
fn founding_level(
    consensus: &Consensus,
    state: &State,
    servers: &[group::PeerStatus],
) -> Option<Command> {
    let level = |known: &group::PeerStatus| consensus.links().level(known.peer.id.0);
    let from = state.settings().feature_level;
    let to = servers.iter().filter_map(level).min()?;
    (state.servers().is_empty() && to > from).then_some(Command::RaiseFeatureLevel { from, to })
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
