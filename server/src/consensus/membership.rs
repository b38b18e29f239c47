//! Changes of the group of servers. Each step is committed separately and can be repeated. A retry
//! completes an interrupted change, and so do the next leader's duties.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use tenure_core::records::ServerStatus;
use tenure_core::state::Command;
use tenure_core::values::{Endpoint, ServerId};
use tenure_storage::types::{ServerAddr, TypeConfig};
use tokio::time::{Instant, timeout, timeout_at};

use super::own::commit;
use super::{Consensus, SHORT, group, refused, write_error};
use crate::error::{MembershipError, Peer, ProposeError};
use crate::raft::fatal;

/// A learner may become a voter when it lacks at most this many entries.
const CAUGHT_UP: u64 = 64;
/// The leader gives up on an unreachable learner that makes no progress for this long.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(15);
/// The same limit for a reachable learner: it may be receiving a snapshot, and the leader sees no
/// progress of that.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a voter may take to show that it lives.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

type Change = ChangeMembers<u64, ServerAddr>;

pub(super) async fn add(
    consensus: &Consensus,
    peer: Peer,
    learner: bool,
) -> Result<bool, MembershipError> {
    require_leader(consensus)?;
    let raft = endpoint("raft", &peer.raft)?;
    let api = endpoint("api", &peer.api)?;
    check_addresses(consensus, &peer)?;
    // Reserve the id first, so that no other server can use it.
    let admit = Command::AdmitServer {
        id: peer.id,
        raft,
        api,
    };
    commit(consensus, admit).await?;
    let id = peer.id.0;
    let status = group::status(consensus.raft());
    let known = status.servers.iter().find(|known| known.peer.id == peer.id);
    if known.is_some_and(|known| known.voter) {
        return Ok(true);
    }
    if known.is_none() {
        let address = ServerAddr {
            raft: peer.raft.clone(),
            api: peer.api.clone(),
        };
        change(consensus, Change::AddNodes(BTreeMap::from([(id, address)]))).await?;
    }
    if learner {
        return Ok(false);
    }
    wait_caught_up(consensus, peer.id).await?;
    // Catching up has tested only the raft address. Clients need the API address, so check it
    // before the server votes.
    let found = consensus.links().check_api(id, &peer.api).await.map(drop);
    found.map_err(|why| {
        MembershipError::Invalid(format!(
            "server {id} was not found at its API address {} ({why}), so it stays a learner, without a vote. \
             Run `tenure raft move {id} --raft {} --api HOST:PORT` with the right address, then add it again",
            peer.api, peer.raft
        ))
    })?;
    change(consensus, Change::AddVoterIds(BTreeSet::from([id]))).await?;
    Ok(true)
}

pub(super) fn endpoint(what: &str, text: &str) -> Result<Endpoint, MembershipError> {
    Endpoint::new(text).map_err(|error| {
        MembershipError::Invalid(format!("the {what} address is invalid: {error}"))
    })
}

/// Refuses addresses that another server of the group uses. Also refuses new addresses for a server
/// that is a member already.
fn check_addresses(consensus: &Consensus, new: &Peer) -> Result<(), MembershipError> {
    let servers = group::status(consensus.raft()).servers;
    let known = servers.iter().map(|known| &known.peer);
    if let Some(known) = known.into_iter().find(|known| known.id == new.id)
        && known != new
    {
        let Peer { id, raft, api } = known;
        return Err(MembershipError::Invalid(format!(
            "server {id} is a member already, with the Raft address {raft} and the API address {api}. If it \
             has moved, run `tenure raft move {id} --raft {} --api {}`",
            new.raft, new.api
        )));
    }
    check_own_addresses(&servers, new)
}

/// Refuses addresses that another server of the group uses.
pub(super) fn check_own_addresses(
    servers: &[group::PeerStatus],
    new: &Peer,
) -> Result<(), MembershipError> {
    let others = servers.iter().map(|known| &known.peer);
    let mut others = others.filter(|known| known.id != new.id);
    match others.find(|known| known.raft == new.raft || known.api == new.api) {
        Some(known) => Err(MembershipError::Invalid(format!(
            "server {} already uses the Raft address {} and the API address {}. Choose addresses that no \
             other server uses",
            known.id, known.raft, known.api
        ))),
        None => Ok(()),
    }
}

/// Waits until the learner has caught up. Fails when the learner makes no progress.
async fn wait_caught_up(consensus: &Consensus, id: ServerId) -> Result<(), MembershipError> {
    let mut metrics = consensus.raft().data_metrics();
    let mut snapshot_deadline = Instant::now() + CATCH_UP_TIMEOUT;
    let mut best = None;
    let mut deadline = Instant::now() + PROGRESS_TIMEOUT;
    loop {
        require_leader(consensus)?;
        let (matching, last) = {
            let now = metrics.borrow_and_update();
            let matching = now
                .replication
                .as_ref()
                .and_then(|replication| replication.get(&id.0).copied().flatten())
                .map(|matching| matching.index);
            (matching, now.last_log.map_or(0, |last| last.index))
        };
        if matching.is_some_and(|matching| matching + CAUGHT_UP >= last) {
            return Ok(());
        }
        if matching > best {
            best = matching;
            deadline = Instant::now() + PROGRESS_TIMEOUT;
            snapshot_deadline = Instant::now() + CATCH_UP_TIMEOUT;
        }
        // A reachable server that has stored nothing may be receiving a snapshot.
        let reachable = consensus.links().is_up(id.0);
        let until = if reachable {
            snapshot_deadline
        } else {
            deadline
        };
        let wake = until.min(Instant::now() + Duration::from_secs(1));
        match timeout_at(wake, metrics.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(stopped()),
            Err(_) if Instant::now() < until => {}
            Err(_) => {
                return Err(MembershipError::TimedOut(format!(
                    "server {id} is not catching up with the Raft log (it is at entry {} of {last}), so it \
                     stays a learner, without a vote. Check that it is running and that its Raft address is \
                     right, then try again",
                    best.unwrap_or(0)
                )));
            }
        }
    }
}

pub(super) async fn remove(consensus: &Consensus, id: ServerId) -> Result<(), MembershipError> {
    require_leader(consensus)?;
    let status = group::status(consensus.raft());
    let known = status.servers.iter().find(|known| known.peer.id == id);
    let others_vote = status.servers.iter().any(|s| s.voter && s.peer.id != id);
    if known.is_some_and(|known| known.voter) && !others_vote {
        return Err(MembershipError::Invalid(format!(
            "server {id} is the only voter, so it cannot be removed. Add another server first"
        )));
    }
    if known.is_some_and(|known| known.voter) {
        check_quorum_without(consensus, &status.servers, id).await?;
    }
    if let Some(known) = known {
        remember(consensus, &known.peer).await?;
    }
    // Retire the server first. If the removal stops half-way, the id stays used and the next leader
    // completes the removal. The server's vote counts until the server has left the membership.
    commit(consensus, Command::RetireServer { id }).await?;
    if known.is_none() {
        return Ok(());
    }
    if id == consensus.id() {
        let leader = transfer(consensus, None).await?;
        let leader = consensus.leader().filter(|peer| peer.id == leader);
        return Err(ProposeError::NotLeader { leader }.into());
    }
    leave(consensus, id).await
}

/// Promise 11: refuses a removal that leaves no majority that answers. Without a quorum no later
/// change could undo it.
async fn check_quorum_without(
    consensus: &Consensus,
    servers: &[group::PeerStatus],
    id: ServerId,
) -> Result<(), MembershipError> {
    let stay = servers
        .iter()
        .filter(|server| server.voter && server.peer.id != id);
    // An open connection proves nothing, because a frozen server keeps it. So ask each server now.
    let is_silent = async |peer: &Peer| {
        let asked = timeout(
            ANSWER_WITHIN,
            consensus.links().hello(peer.id.0, &peer.raft),
        );
        let answers = peer.id == consensus.id()
            || asked
                .await
                .is_ok_and(|answer| answer.is_ok_and(|hello| hello.formed));
        (!answers).then(|| peer.id.to_string())
    };
    let asked = join_all(stay.map(|server| is_silent(&server.peer))).await;
    let (voters, silent) = (asked.len(), Vec::from_iter(asked.into_iter().flatten()));
    if (voters - silent.len()) * 2 > voters {
        return Ok(());
    }
    Err(MembershipError::Invalid(format!(
        "removing server {id} would end the quorum, because only {} of the {voters} remaining voters can be \
         reached. First start or remove the unreachable ones (server {})",
        voters - silent.len(),
        silent.join(", ")
    )))
}

/// Makes sure that the state has a record of the server. The leader adds these records shortly
/// after the formation, but a removal may come earlier.
async fn remember(consensus: &Consensus, peer: &Peer) -> Result<(), MembershipError> {
    let known = consensus
        .reader()
        .read(|state| state.servers().contains_key(&peer.id));
    if known {
        return Ok(());
    }
    let admit = Command::AdmitServer {
        id: peer.id,
        raft: endpoint("raft", &peer.raft)?,
        api: endpoint("api", &peer.api)?,
    };
    match commit(consensus, admit).await {
        // The server is retired already, and this server had not applied that entry yet.
        Ok(()) | Err(MembershipError::Rejected(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Takes a retired server out of the membership.
pub(super) async fn leave(consensus: &Consensus, id: ServerId) -> Result<(), MembershipError> {
    let set = BTreeSet::from([id.0]);
    let voter = group::status(consensus.raft())
        .servers
        .iter()
        .any(|known| known.peer.id == id && known.voter);
    if voter {
        change(consensus, Change::RemoveVoters(set)).await
    } else {
        change(consensus, Change::RemoveNodes(set)).await
    }
}

/// Completes a change of voters that an earlier leader began.
pub(super) async fn settle(consensus: &Consensus) -> Result<(), MembershipError> {
    change(consensus, Change::AddVoterIds(BTreeSet::new())).await
}

pub(super) async fn change(consensus: &Consensus, what: Change) -> Result<(), MembershipError> {
    let write = consensus.raft().change_membership(what, false);
    match timeout(2 * SHORT, write).await {
        Err(_) => {
            let why = "a majority of the servers did not store the new membership in time";
            Err(ProposeError::Unknown(why.into()).into())
        }
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::Fatal(error))) => Err(ProposeError::Fatal(fatal(&error)).into()),
        Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => {
            Err(change_error(&error))
        }
        Ok(Err(RaftError::APIError(error))) => Err(write_error(error).into()),
    }
}

fn change_error(
    error: &ChangeMembershipError<
        tenure_storage::types::CommittedLeaderId,
        u64,
        impl openraft::errors::ErrorSource,
    >,
) -> MembershipError {
    match error {
        ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_) => {
            MembershipError::Busy
        }
        ChangeMembershipError::EmptyMembership(_)
        | ChangeMembershipError::LearnerNotFound(_)
        | ChangeMembershipError::UnsupportedMembershipTransition(_)
        | ChangeMembershipError::UnprovenReadWriteIntersection(_)
        | ChangeMembershipError::WriteVoterWithoutReceiveLogs(_)
        | ChangeMembershipError::UserDefined(_)
        | ChangeMembershipError::NodeMetadataChanged(_) => {
            MembershipError::Invalid(error.to_string())
        }
    }
}

fn stopped() -> MembershipError {
    ProposeError::Fatal("Raft was shut down".into()).into()
}

pub(super) fn require_leader(consensus: &Consensus) -> Result<(), MembershipError> {
    match consensus.raft().as_leader() {
        Ok(_) => Ok(()),
        Err(forward) => {
            let forward: openraft::errors::ForwardToLeader<TypeConfig> = forward;
            Err(refused(&forward).into())
        }
    }
}

pub(super) async fn transfer(
    consensus: &Consensus,
    to: Option<ServerId>,
) -> Result<ServerId, MembershipError> {
    require_leader(consensus)?;
    let own = consensus.id();
    let to = match to {
        Some(to) => to,
        None => most_complete(consensus)?,
    };
    if to == own {
        return Ok(own);
    }
    let servers = group::status(consensus.raft()).servers;
    if !servers.iter().any(|s| s.peer.id == to && s.voter) {
        return Err(MembershipError::Invalid(format!(
            "server {to} is not a voter, so it cannot become the leader. `tenure raft status` lists the voters"
        )));
    }
    if !consensus.links().comes_up(to.0).await {
        return Err(MembershipError::Invalid(format!(
            "server {to} cannot be reached, so it cannot take over as leader. Start it, or choose another voter"
        )));
    }
    let others = servers
        .iter()
        .filter(|s| s.voter && s.peer.id != own && s.peer.id != to)
        .map(|s| s.peer.id);
    let candidates: Vec<ServerId> = std::iter::once(to).chain(others).collect();
    // If the transfer stopped with its caller, this server could lead on without granting leases.
    // So the transfer runs in its own task.
    let this = consensus.clone();
    let offers = async move { hand_over(&this, &candidates).await };
    match timeout(2 * SHORT, consensus.0.runtime.spawn(offers)).await {
        Ok(Ok(result)) => result,
        Ok(Err(ended)) => Err(ProposeError::Unknown(ended.to_string()).into()),
        Err(_) => Err(MembershipError::TimedOut(format!(
            "server {to} has not taken over as leader yet, but still may. `tenure raft status` shows the leader"
        ))),
    }
}

/// Offers leadership to one candidate after the other. Each offer ends this server's leadership
/// sooner or later: from then on it sends no heartbeats, so the voters hold an election.
async fn hand_over(
    consensus: &Consensus,
    candidates: &[ServerId],
) -> Result<ServerId, MembershipError> {
    // A leader that has begun a transfer proposes nothing more until another server leads. So if
    // the chosen server does not take over, any other voter may.
    for candidate in candidates.iter().cycle().take(TRANSFER_ATTEMPTS) {
        // This server may have been elected again since the last offer.
        consensus.stop_granting().await;
        if let Some(leader) = offer(consensus, *candidate).await? {
            return Ok(leader);
        }
    }
    Err(MembershipError::TimedOut(
        "no other voter took over as leader in time. An election follows, which this server may win again. \
         `tenure raft status` shows the leader"
            .into(),
    ))
}

/// How many offers of leadership this server makes, to one voter after the other, before it gives
/// up.
const TRANSFER_ATTEMPTS: usize = 12;
/// How long a voter has to take over. A majority must store its vote in this time.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(400);

/// Offers leadership to a voter. Returns the new leader, or None when no server took over in time.
async fn offer(consensus: &Consensus, to: ServerId) -> Result<Option<ServerId>, MembershipError> {
    let raft = consensus.raft();
    raft.trigger()
        .transfer_leader(to.0)
        .await
        .map_err(|error| ProposeError::Fatal(fatal(&error)))?;
    let mut metrics = raft.server_metrics();
    let taken = async {
        loop {
            let leader = metrics.borrow_and_update().current_leader;
            if let Some(leader) = leader.filter(|leader| *leader != consensus.id().0) {
                return Ok(ServerId(leader));
            }
            metrics.changed().await.map_err(|_| stopped())?;
        }
    };
    timeout(TRANSFER_TIMEOUT, taken).await.ok().transpose()
}

/// The reachable voter with the most complete log, except this server and retired ones.
fn most_complete(consensus: &Consensus) -> Result<ServerId, MembershipError> {
    let retired: BTreeSet<ServerId> = consensus.reader().read(|state| {
        let servers = state.servers().values();
        servers
            .filter(|record| record.status == ServerStatus::Retired)
            .map(|record| record.id)
            .collect()
    });
    group::status(consensus.raft())
        .servers
        .iter()
        .filter(|s| s.voter && s.peer.id != consensus.id() && !retired.contains(&s.peer.id))
        .filter(|s| consensus.links().is_up(s.peer.id.0))
        .min_by_key(|s| s.lag.unwrap_or(u64::MAX))
        .map(|s| s.peer.id)
        .ok_or_else(|| {
            MembershipError::Invalid(
                "no other voter can be reached to take over as leader. Start or add one first"
                    .into(),
            )
        })
}
