//! Relays carry heartbeats from each follower to the leader, and the leader's grants back.
//!
//! - A member that is cut off from the leader alone still gets its leases, through a follower.
//! - The leader also learns which members its followers do *not* hear.
//!
//! While one end is slow, the other end keeps only the latest message of each member. So memory
//! stays bounded and no session waits. Each message also says that the follower has sent everything
//! it heard before.

use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use prost::Message;
use tenure_core::failover::Heartbeat;
use tenure_core::values::{Incarnation, Member, NodeId, ServerId};
use tenure_proto::{raft as pb, v1};
use tokio::sync::{mpsc, watch};
use tokio::time::{Interval, MissedTickBehavior, interval, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::error::LinkError;
use super::leadership::Leadership;
use super::links::Links;
use super::peers::Peers;
use super::{Raft, dial, succession};
use crate::hub::{CoalescingQueue, GrantQueue, HeartbeatHub};

/// How often a follower shows that its relay is up.
const KEEPALIVE: Duration = Duration::from_millis(50);
/// A relay is closed after this long without a message.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Time limit for opening a relay.
const OPEN_WITHIN: Duration = Duration::from_secs(2);
/// Messages that may wait to be written. Later ones stay in the hub, where newer ones replace them.
const WRITTEN_MAX: usize = 2;
/// Pause after the first failed attempt. Each further failure doubles it.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// The longest pause.
const BACKOFF_MAX: Duration = Duration::from_millis(200);
const PAUSES: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(BACKOFF_MIN)
    .with_max_delay(BACKOFF_MAX)
    .without_max_times();

/// The leader's messages to one follower.
pub(super) type Answers = ReceiverStream<Result<pb::RelayDown, Status>>;

/// Serves a follower's relay. Ends when the follower falls silent or opens a new relay, or when
/// this server stops.
pub(super) fn answer(
    peers: Arc<Peers>,
    hub: Arc<HeartbeatHub>,
    from: u64,
    ups: Streaming<pb::RelayUp>,
) -> Answers {
    let (downs, queued) = mpsc::channel(WRITTEN_MAX);
    tokio::spawn(async move {
        let from = ServerId(from);
        let queue = hub.open_grants(from);
        hub.relay_alive(from);
        tokio::select! {
            () = hear(&peers, &hub, from, ups) => {}
            () = send_grants(&queue, &downs) => {}
            () = peers.closing.cancelled() => {}
        }
        hub.close_grants(from, &queue);
    });
    ReceiverStream::new(queued)
}

async fn hear(peers: &Peers, hub: &HeartbeatHub, from: ServerId, mut ups: Streaming<pb::RelayUp>) {
    while let Ok(Ok(Some(up))) = timeout(SILENCE_MAX, ups.message()).await {
        let mut complete = true;
        for heartbeat in up
            .heartbeats
            .into_iter()
            .filter(|heartbeat| !is_copy(hub, heartbeat))
        {
            match heard(heartbeat) {
                Ok((member, heartbeat)) => hub.relayed(from, member, heartbeat),
                Err(why) => {
                    complete = false;
                    peers.log_error(
                        from.0,
                        &format!("the other server relayed an invalid heartbeat: {why}"),
                    );
                }
            }
        }
        if complete {
            hub.relay_alive(from);
        }
    }
}

/// The first fields of a [`v1::Heartbeat`].
#[derive(Message)]
struct Numbers {
    #[prost(uint64, tag = "1")]
    session: u64,
    #[prost(uint64, tag = "2")]
    sequence: u64,
}

/// Whether the member's own session has delivered this heartbeat. Saves parsing each heartbeat
/// three times.
fn is_copy(hub: &HeartbeatHub, heartbeat: &pb::RelayedHeartbeat) -> bool {
    let member = Member {
        node: NodeId(heartbeat.node),
        incarnation: Incarnation(heartbeat.incarnation),
    };
    let numbers = Numbers::decode(&heartbeat.heartbeat[..]);
    numbers.is_ok_and(|numbers| {
        hub.sessions
            .has_passed_on(member, numbers.session, numbers.sequence)
    })
}

fn heard(heartbeat: pb::RelayedHeartbeat) -> Result<(Member, Heartbeat), String> {
    let member = v1::Member {
        node: heartbeat.node,
        incarnation: heartbeat.incarnation,
    };
    let member = Member::try_from(member).map_err(|error| error.to_string())?;
    let heartbeat =
        v1::Heartbeat::decode(heartbeat.heartbeat).map_err(|error| error.to_string())?;
    let heartbeat = Heartbeat::try_from(heartbeat).map_err(|error| error.to_string())?;
    Ok((member, heartbeat))
}

/// Sends grants until the relay is closed or the follower is gone.
async fn send_grants(queue: &GrantQueue, downs: &mpsc::Sender<Result<pb::RelayDown, Status>>) {
    while let Some(room) = room(queue, downs).await {
        let grants = queue.take().into_values();
        let grants = grants.map(|grant| grant.encode_to_vec().into()).collect();
        room.send(Ok(pb::RelayDown { grants }));
    }
}

/// Waits until there is something to send and room to send it. None when the relay has ended.
async fn room<'a, K: Ord, V, T>(
    from: &CoalescingQueue<K, V>,
    to: &'a mpsc::Sender<T>,
) -> Option<mpsc::Permit<'a, T>> {
    if !from.ready().await {
        return None;
    }
    to.reserve().await.ok()
}

/// Why a relay has ended.
enum Ended {
    /// Another server leads, or none.
    LeaderChanged,
    /// The relay broke, or could not be opened.
    Broken(LinkError),
    /// This server stops.
    Closed,
}

/// Keeps a relay to the current leader until this server stops.
pub(crate) async fn run(
    raft: Raft,
    links: Arc<Links>,
    hub: Arc<HeartbeatHub>,
    mut leadership: watch::Receiver<Leadership>,
) {
    let mut pauses = PAUSES.build();
    loop {
        let leader = leadership.borrow_and_update().leader;
        let ended = match leader.filter(|leader| leader.0 != links.peers.id()) {
            Some(leader) => tokio::select! {
                error = relay(&links, &hub, leader.0, &mut pauses) => Ended::Broken(error),
                ended = change(&links.peers, &mut leadership, leader) => ended,
            },
            None => tokio::select! {
                changed = leadership.changed() => changed.map_or(Ended::Closed, |()| Ended::LeaderChanged),
                () = links.peers.closing.cancelled() => Ended::Closed,
            },
        };
        hub.outbox.close();
        match ended {
            Ended::LeaderChanged => pauses = PAUSES.build(),
            Ended::Broken(error) => {
                tracing::debug!(server = links.peers.id(), ?leader, %error, "no relay to the leader");
                let pause = pauses.next().unwrap_or(BACKOFF_MAX);
                let is_first_failure = pause == BACKOFF_MIN;
                if let Some(lost) = leader.filter(|_| is_first_failure) {
                    let led_at = *links.peers.led_at.lock();
                    tokio::spawn(succession::stand(
                        raft.clone(),
                        leadership.clone(),
                        lost,
                        led_at,
                    ));
                }
                tokio::select! {
                    () = sleep(pause) => {}
                    _changed = leadership.changed() => pauses = PAUSES.build(),
                    () = links.peers.closing.cancelled() => return,
                }
            }
            Ended::Closed => return,
        }
    }
}

/// Waits until the leader changes.
async fn change(
    peers: &Peers,
    leadership: &mut watch::Receiver<Leadership>,
    leader: ServerId,
) -> Ended {
    tokio::select! {
        changed = leadership.wait_for(|now| now.leader != Some(leader)) => {
            changed.map_or(Ended::Closed, |_| Ended::LeaderChanged)
        }
        () = peers.closing.cancelled() => Ended::Closed,
    }
}

/// Relays to one leader until the connection breaks.
async fn relay(
    links: &Links,
    hub: &HeartbeatHub,
    leader: u64,
    pauses: &mut ExponentialBackoff,
) -> LinkError {
    let (ups, queued) = mpsc::channel(WRITTEN_MAX);
    let opened = timeout(OPEN_WITHIN, open(links, leader, &ups, queued));
    let mut downs = match opened.await {
        Ok(Ok(downs)) => downs,
        Ok(Err(error)) => return error,
        Err(_) => return LinkError::TimedOut(OPEN_WITHIN),
    };
    *pauses = PAUSES.build();
    hub.outbox.open();
    let mut keepalive = every(KEEPALIVE);
    loop {
        tokio::select! {
            down = downs.message() => match down {
                Ok(Some(down)) => deliver(&links.peers, hub, leader, down),
                Ok(None) => return LinkError::Failed("it closed the relay".into()),
                Err(status) => return LinkError::Failed(status.message().to_owned()),
            },
            room = room(&hub.outbox, &ups) => match room {
                Some(room) => room.send(up(hub)),
                None => return LinkError::Unreachable("the relay broke".into()),
            },
            _ = keepalive.tick() => {
                // A full queue means a slow leader. Send no keepalive then: the leader must not
                // conclude that it has everything this follower hears.
                if let Ok(room) = ups.try_reserve() {
                    room.send(up(hub));
                }
            }
        }
    }
}

fn every(period: Duration) -> Interval {
    let mut interval = interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

async fn open(
    links: &Links,
    leader: u64,
    ups: &mpsc::Sender<pb::RelayUp>,
    queued: mpsc::Receiver<pb::RelayUp>,
) -> Result<Streaming<pb::RelayDown>, LinkError> {
    let link = links.link_to(leader).ok_or_else(LinkError::unknown)?;
    let mut client = link.connection().await?.client();
    let first = pb::RelayUp {
        identity: Some(link.identity()),
        heartbeats: Vec::new(),
    };
    ups.try_send(first)
        .map_err(|error| LinkError::Unreachable(error.to_string()))?;
    let opened = client.relay(ReceiverStream::new(queued)).await;
    opened
        .map(tonic::Response::into_inner)
        .map_err(|status| dial::refused(link.address(), &status))
}

/// All heartbeats since the last message.
fn up(hub: &HeartbeatHub) -> pb::RelayUp {
    let heartbeats = hub.outbox.take().into_iter();
    let heartbeats = heartbeats.map(|(member, heartbeat)| pb::RelayedHeartbeat {
        node: member.node.0,
        incarnation: member.incarnation.0,
        heartbeat: v1::Heartbeat::from(&heartbeat).encode_to_vec().into(),
    });
    pb::RelayUp {
        identity: None,
        heartbeats: heartbeats.collect(),
    }
}

fn deliver(peers: &Peers, hub: &HeartbeatHub, leader: u64, down: pb::RelayDown) {
    for grant in down.grants {
        match granted(grant) {
            Ok((member, grant)) => hub.sessions.grant(member, grant),
            Err(why) => peers.log_error(
                leader,
                &format!("the leader sent an invalid lease grant: {why}"),
            ),
        }
    }
}

fn granted(grant: bytes::Bytes) -> Result<(Member, v1::Grant), String> {
    let grant = v1::Grant::decode(grant).map_err(|error| error.to_string())?;
    let member = grant.member.ok_or("it names no member")?;
    let member = Member::try_from(member).map_err(|error| error.to_string())?;
    Ok((member, grant))
}
