//! The event queue, ordered by time, and the events that it holds.

use super::model::At;
use std::{cmp::Reverse, collections::BinaryHeap, rc::Rc};
use tenure_core::failover::store::{Proof, RequestError, StoreRequest};
use tenure_core::failover::{Grant, Heartbeat, PledgeRequest};
use tenure_core::state::Outcome;
use tenure_core::values::{Member, Moment};

/// A request as the driver has received it.
#[derive(Clone)]
pub struct Order {
    pub(super) at: At,
    pub(super) session: u64,
    pub(super) id: u64,
    pub(super) request: StoreRequest,
    pub(super) only_run: Option<u64>,
    /// The process that the agent had observed last. Only the checks use this, because they must
    /// not trust `only_run`.
    pub(super) run: u64,
}

/// A scheduled event.
#[derive(Clone)]
pub enum Event {
    /// Every leading server gets a tick.
    Tick,
    /// Every server that leads asks the others to acknowledge it.
    Append,
    /// Servers that hear no leader stand for election.
    Elect,
    /// A new leader has applied all that earlier leaders committed.
    Settled {
        server: u64,
        term: u64,
    },
    /// A stalled server resumes.
    ServerWakes(u64),
    Quorum {
        server: u64,
        term: u64,
        sent: Moment,
    },
    Heartbeat {
        server: u64,
        member: Member,
        beat: Rc<Heartbeat>,
    },
    SessionEnds {
        server: u64,
        member: Member,
        session: u64,
    },
    Relayed {
        via: u64,
        to: u64,
        member: Member,
        beat: Rc<Heartbeat>,
    },
    Ear {
        from: u64,
        to: u64,
    },
    Carry {
        via: u64,
        node: u64,
        grant: Rc<Grant>,
    },
    Grant {
        node: u64,
        grant: Rc<Grant>,
    },
    /// A proposal reaches a quorum, if its proposer has one.
    Decide(u64),
    Outcome {
        server: u64,
        term: u64,
        proposal: u64,
        outcome: Option<Outcome>,
    },
    /// A stalled node resumes.
    NodeWakes(u64),
    Wake {
        node: u64,
        session: u64,
    },
    Observe {
        node: u64,
        session: u64,
        again: bool,
    },
    /// A driver begins a request.
    Begin(Rc<Order>),
    /// A driver goes on with a request after a pause.
    GoOn(Rc<Order>),
    /// A driver hears the end of a request.
    Conclude(Rc<Order>, Rc<Result<Proof, RequestError>>),
    /// A store gets to a step that its driver has given up.
    Late {
        at: At,
        number: u64,
    },
    PledgeAsk {
        from: u64,
        to: u64,
        request: u64,
        what: Rc<PledgeRequest>,
    },
    PledgeAnswer {
        to: u64,
        from: u64,
        request: u64,
        answer: tenure_core::failover::PledgeAnswer,
    },
    /// Stores replicate, clients write, and writes are acknowledged.
    Data,
}

/// Events, ordered by time and then by insertion.
#[derive(Clone, Default)]
pub struct Queue {
    due: BinaryHeap<Reverse<(Moment, u64, usize)>>,
    events: Vec<Option<Event>>,
    free: Vec<usize>,
    order: u64,
}

impl Queue {
    pub fn put(&mut self, when: Moment, event: Event) {
        self.order += 1;
        let slot = self.free.pop().unwrap_or(self.events.len());
        if slot == self.events.len() {
            self.events.push(None);
        }
        self.events[slot] = Some(event);
        self.due.push(Reverse((when, self.order, slot)));
    }

    /// Takes the next event that is due by `end`.
    pub fn next(&mut self, end: Moment) -> Option<(Moment, Event)> {
        let Reverse((when, ..)) = *self.due.peek()?;
        if when > end {
            return None;
        }
        let Reverse((when, _, slot)) = self.due.pop()?;
        self.free.push(slot);
        Some((when, self.events[slot].take()?))
    }
}
