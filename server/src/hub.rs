//! Passes heartbeats and grants between sessions, the driver of the controller, and the relays
//! between servers.
//!
//! Nothing here waits: the hub keeps only the latest message of each member. So a slow reader
//! delays no other task, and memory stays bounded.
//!
//! With 256 sessions or more, the heartbeats of peers travel in batches, for which they wait up to
//! 20 ms at the leader, or 50 ms at a follower.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_core::failover::Heartbeat;
use tenure_core::failover::controller::ControllerInput;
use tenure_core::recovery::{Allegiance, Census};
use tenure_core::values::{Member, NodeId, ServerId};
use tenure_proto::v1;

mod disks;
mod queue;
mod sessions;

pub(crate) use disks::{DiskReport, DiskReports};
pub(crate) use queue::CoalescingQueue;
use sessions::Sessions;
pub(crate) use sessions::{Next, NotOpened, SessionHandle};

/// From this many sessions on, heartbeats of peers wait for the next tick of the controller or the
/// relay. Otherwise each of them would wake two threads and cost a message between servers.
const CROWD: usize = 256;

/// The key of an input for the controller. A newer input replaces the one with the same key.
///
/// The driver reads inputs in the order of these variants. `RelayAlive` comes last: it says that
/// everything heard before it has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// A member's heartbeats in its session with this server, which is the shortest way back to the
    /// member.
    Session(Member),
    /// A member's heartbeats, relayed by another server.
    Relay(ServerId, Member),
    /// The end of a member's session with this server. Comes after the member's last heartbeat.
    Ended(Member),
    /// Another process asked for a member's session and was refused.
    Duplicate(Member),
    /// An agent's answer to this server's call.
    Answer(NodeId),
    /// A server's relay is up, and nothing that the server heard is missing.
    RelayAlive(ServerId),
}

/// Grants that wait for a follower, which carries them to its members.
pub(crate) type GrantQueue = CoalescingQueue<Member, v1::Grant>;

/// Passes heartbeats and grants on within one server.
pub(crate) struct HeartbeatHub {
    own: ServerId,
    /// The sessions of members with this server.
    pub(crate) sessions: Sessions,
    /// Inputs for the controller. Open while this server leads.
    pub(crate) heard: CoalescingQueue<Source, ControllerInput>,
    /// Heartbeats for the leader. Open while a relay to the leader is up.
    pub(crate) outbox: CoalescingQueue<Member, Heartbeat>,
    grants: Mutex<BTreeMap<ServerId, Arc<GrantQueue>>>,
    /// What storage nodes reported about their disks.
    pub(crate) disks: DiskReports,
    /// Which log each agent follows.
    pub(crate) census: Mutex<Census>,
}

impl HeartbeatHub {
    pub(crate) fn new(own: ServerId) -> Arc<HeartbeatHub> {
        Arc::new(HeartbeatHub {
            own,
            sessions: Sessions::default(),
            heard: CoalescingQueue::closed(),
            outbox: CoalescingQueue::closed(),
            grants: Mutex::default(),
            disks: DiskReports::default(),
            census: Mutex::default(),
        })
    }

    /// Takes a member's heartbeat from its session with this server.
    pub(crate) fn beat(&self, member: Member, beat: Heartbeat) {
        self.disks.hear(member.node, &beat);
        self.census.lock().hear(
            crate::clock::now(),
            member.node,
            beat.allegiance(),
            beat.membership_records(),
        );
        let urgent = !is_routine(&beat) || self.sessions.count() < CROWD;
        let (session, sequence) = (beat.session, beat.sequence);
        self.outbox.insert_with(member, urgent, || beat.clone());
        let via = self.own;
        let input = ControllerInput::Heartbeat { via, member, beat };
        if self
            .heard
            .insert_with(Source::Session(member), urgent, || input)
        {
            self.sessions.passed_on(member, session, sequence);
        }
    }

    /// Takes what an agent of another lineage has answered to this server's call.
    pub(crate) fn answered(&self, node: NodeId, allegiance: Allegiance) {
        self.census
            .lock()
            .hear_answer(crate::clock::now(), node, allegiance);
        let input = ControllerInput::Answered { node, allegiance };
        self.heard.insert(Source::Answer(node), input);
    }

    /// Notes that a session with this server has ended.
    pub(crate) fn ended(&self, member: Member, session: u64) {
        let input = ControllerInput::SessionEnded { member, session };
        self.heard.insert(Source::Ended(member), input);
    }

    /// Notes that another process was refused a session, because the member's own process is still
    /// heard.
    pub(crate) fn duplicate(&self, member: Member) {
        self.heard
            .insert(Source::Duplicate(member), ControllerInput::Doubled(member));
    }

    /// Takes a member's heartbeat that another server relayed.
    pub(crate) fn relayed(&self, via: ServerId, member: Member, beat: Heartbeat) {
        self.disks.hear(member.node, &beat);
        self.census.lock().hear(
            crate::clock::now(),
            member.node,
            beat.allegiance(),
            beat.membership_records(),
        );
        let input = ControllerInput::Heartbeat { via, member, beat };
        self.heard.insert(Source::Relay(via, member), input);
    }

    /// Notes that everything a server has heard until now has arrived here.
    pub(crate) fn relay_alive(&self, of: ServerId) {
        self.heard
            .insert(Source::RelayAlive(of), ControllerInput::RelayAlive(of));
    }

    /// Sends a grant to a member, through the server that heard the member. A grant without a
    /// listener is lost: the member's next heartbeat gets a new one.
    pub(crate) fn grant(&self, via: ServerId, member: Member, grant: v1::Grant) {
        if via == self.own {
            self.sessions.grant(member, grant);
        } else if let Some(queue) = self.grants.lock().get(&via) {
            queue.insert(member, grant);
        }
    }

    /// Opens the queue of grants for a follower's new relay. Closes the queue of the follower's
    /// earlier relay.
    pub(crate) fn open_grants(&self, of: ServerId) -> Arc<GrantQueue> {
        let queue = Arc::new(GrantQueue::opened());
        if let Some(earlier) = self.grants.lock().insert(of, queue.clone()) {
            earlier.close();
        }
        queue
    }

    /// Closes the queue of a relay that has ended.
    pub(crate) fn close_grants(&self, of: ServerId, queue: &Arc<GrantQueue>) {
        queue.close();
        let mut grants = self.grants.lock();
        if grants
            .get(&of)
            .is_some_and(|known| Arc::ptr_eq(known, queue))
        {
            grants.remove(&of);
        }
    }
}

/// Whether the heartbeat may be delayed, because no failover or repair depends on it.
fn is_routine(beat: &Heartbeat) -> bool {
    let mut storage_nodes = beat
        .statuses
        .iter()
        .filter_map(|status| status.storage_node.as_ref());
    beat.is_of_peers() && storage_nodes.all(|storage_node| storage_node.orders.is_empty())
}

#[cfg(test)]
mod tests;
