//! Carries out the outputs of the agent's state machine.
//!
//! An output that depends on saved state waits until that state is saved. Otherwise a restarted
//! agent could break a pledge. Only a fence never waits, because a disk that hangs must not keep a
//! primary taking writes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tenure_core::failover::agent::{
    AgentInput, AgentOutput, PersistentService, PersistentState, WriteRight,
};
use tenure_core::failover::store::StoreRequest;
use tenure_core::failover::{PledgeAnswer, PledgeRequest};
use tenure_core::values::{Endpoint, NodeId, ServiceName};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::StateSaver;
use super::slot::{Order, Slot};
use crate::pledge::PledgeSender;
use crate::store::Validity;
use crate::{OrderBook, clock};

/// How long the runner waits for a save. A write to the page cache takes microseconds.
const KEEP_WITHIN: Duration = Duration::from_millis(20);

/// The most requests to other agents at a time. A further one counts as refused.
const ASKS_MAX: usize = 1_024;

/// How long to wait for another agent's answer at most. A shorter pledge also shortens the wait.
const ANSWER_MOST: Duration = Duration::from_secs(1);

/// The most pledges that wait for their saves. Beyond that, the oldest one is refused.
pub(super) const UNSAVED_PLEDGES_MAX: usize = 1_024;

/// Where the outputs go.
pub(super) struct Targets<S> {
    pub(super) slots: BTreeMap<ServiceName, Arc<Slot>>,
    pub(super) saver: S,
    pub(super) asker: Arc<PledgeSender>,
    /// Takes the answers of other agents.
    pub(super) answer: mpsc::Sender<AgentInput>,
    /// The order books of the instances that hold copies of items.
    pub(super) books: BTreeMap<ServiceName, Arc<OrderBook>>,
    /// Set to true when the node holds no role any more.
    pub(super) left: watch::Sender<bool>,
}

/// A pledge that must not be given yet, because a restarted agent would not know of it.
struct UnsavedPledge {
    ask: u64,
    /// The number of the first state that records it.
    recorded_in: u64,
}

/// Carries out the outputs of the agent's state machine.
pub(super) struct Outputs<S> {
    pub(super) targets: Targets<S>,
    /// The latest state to save. At first, this is the state that the state machine started with.
    kept: PersistentState,
    /// The number of the latest state that outputs depend on. `behind` is true until that state is
    /// saved.
    number: u64,
    behind: bool,
    /// The outputs that wait for that state: at most one heartbeat, one request for each instance,
    /// and [`AgentOutput::Left`].
    buffered: Vec<AgentOutput>,
    /// Oldest first. Each waits only for its own save: every pledge changes the state, so a slow
    /// disk may never reach the latest one.
    unsaved_pledges: VecDeque<UnsavedPledge>,
    asks: JoinSet<()>,
    /// The leases that stores have received.
    leases: BTreeMap<ServiceName, Validity>,
    /// The services whose lease ran out before its renewal reached the store. The state machine
    /// does not know yet.
    pub(super) lapsed: Vec<ServiceName>,
}

/// A lease ends with its node, also after a panic.
impl<S> Drop for Outputs<S> {
    fn drop(&mut self) {
        self.leases.values().for_each(Validity::revoke);
    }
}

impl<S: StateSaver> Outputs<S> {
    pub(super) fn new(targets: Targets<S>, kept: PersistentState) -> Self {
        Self {
            targets,
            kept,
            number: 0,
            behind: false,
            buffered: Vec::new(),
            unsaved_pledges: VecDeque::new(),
            asks: JoinSet::new(),
            leases: BTreeMap::new(),
            lapsed: Vec::new(),
        }
    }

    /// Ends every lease, and tells every instance to stop for good.
    pub(super) fn stop_instances(&mut self) {
        for lease in std::mem::take(&mut self.leases).values() {
            lease.revoke();
        }
        for slot in self.targets.slots.values() {
            slot.close();
        }
    }

    /// Waits for the next save. Waits forever if no output depends on one. May be cancelled and
    /// called again.
    pub(super) async fn kept(&mut self) {
        if !self.behind {
            std::future::pending::<()>().await;
        }
        self.targets.saver.progress().await;
    }

    /// Why the agent cannot save its state. None if it can.
    pub(super) fn error(&self) -> Option<String> {
        let silent = || self.behind.then(|| "the disk does not respond".to_owned());
        self.targets.saver.error().or_else(silent)
    }

    /// Starts to save new state. Returns the outputs that can be carried out now, in order.
    pub(super) fn sort(&mut self, out: Vec<AgentOutput>) -> Vec<AgentOutput> {
        let mut ready = self.released();
        for output in out {
            if let AgentOutput::Persist(kept) = output {
                self.keep(kept);
                // If the disk has caught up meanwhile, what waited must go first. Otherwise an old
                // request would replace a new one.
                ready.extend(self.released());
            } else if self.behind {
                ready.extend(self.blocker(output));
            } else {
                ready.push(output);
            }
        }
        ready
    }

    /// Returns the outputs that no longer have to wait.
    pub(super) fn released(&mut self) -> Vec<AgentOutput> {
        if self.behind && self.targets.saver.is_kept(self.number, Duration::ZERO) {
            self.behind = false;
        }
        let mut ready = Vec::new();
        while let Some(&UnsavedPledge { ask, recorded_in }) = self.unsaved_pledges.front()
            && self.targets.saver.is_kept(recorded_in, Duration::ZERO)
        {
            self.unsaved_pledges.pop_front();
            ready.push(AgentOutput::AnswerPledge { ask, pledged: true });
        }
        if !self.behind {
            ready.append(&mut self.buffered);
        }
        ready
    }

    /// Saves the state. No output waits for a save that only makes leases longer. If that save is
    /// lost, a restarted agent stops the primary earlier, which is safe.
    fn keep(&mut self, kept: PersistentState) {
        let only_leases_grew = only_leases_grew(&self.kept, &kept);

        self.kept = kept.clone();
        self.update_leases();
        let number = self.targets.saver.keep(kept);
        if only_leases_grew {
            return;
        }
        self.number = number;
        let within = if self.behind {
            Duration::ZERO
        } else {
            KEEP_WITHIN
        };
        self.behind = !self.targets.saver.is_kept(self.number, within);
    }

    /// Keeps an output back until the state is saved. Returns what may be carried out now.
    fn blocker(&mut self, output: AgentOutput) -> Option<AgentOutput> {
        match output {
            AgentOutput::Request {
                ref service,
                ref request,
                ..
            } => {
                self.buffered
                    .retain(|buffered| !is_order_for(buffered, service));
                if request.is_fence() {
                    return Some(output);
                }
            }
            AgentOutput::Heartbeat(_) => self
                .buffered
                .retain(|buffered| !matches!(buffered, AgentOutput::Heartbeat(_))),
            AgentOutput::AnswerPledge { ask, pledged: true } => return self.postpone_pledge(ask),
            AgentOutput::AnswerPledge { pledged: false, .. }
            | AgentOutput::AskPledge { .. }
            | AgentOutput::Persist(_)
            | AgentOutput::Orders { .. } => {
                return Some(output);
            }
            AgentOutput::Left => {}
        }
        self.buffered.push(output);
        None
    }

    /// Lets a pledge wait for its save. A late pledge is safe, because the primary counts from the
    /// time when it asked. A refusal would stop that primary. Returns a refusal only if saves fail,
    /// or too many pledges wait.
    fn postpone_pledge(&mut self, ask: u64) -> Option<AgentOutput> {
        let refuse = |ask| AgentOutput::AnswerPledge {
            ask,
            pledged: false,
        };
        if self.targets.saver.error().is_some() {
            return Some(refuse(ask));
        }
        self.unsaved_pledges.push_back(UnsavedPledge {
            ask,
            recorded_in: self.number,
        });
        if self.unsaved_pledges.len() <= UNSAVED_PLEDGES_MAX {
            return None;
        }
        self.unsaved_pledges
            .pop_front()
            .map(|pledge| refuse(pledge.ask))
    }

    /// Carries out an output. Heartbeats, requests and answers to other agents are the runner's
    /// part.
    pub(super) fn carry_out(&mut self, output: AgentOutput) {
        match output {
            AgentOutput::AskPledge {
                request,
                node,
                agent,
                what,
            } => self.ask(request, node, agent, what),
            AgentOutput::Left => {
                self.targets.left.send_replace(true);
            }
            AgentOutput::Orders { service, orders } => {
                if let Some(book) = self.targets.books.get(&service) {
                    book.take(orders);
                }
            }
            AgentOutput::Persist(_)
            | AgentOutput::Heartbeat(_)
            | AgentOutput::Request { .. }
            | AgentOutput::AnswerPledge { .. } => {}
        }
    }

    /// Makes each lease what the latest state says.
    fn update_leases(&mut self) {
        self.leases.retain(|service, lease| {
            let kept = self.kept.services.get(service);
            let Some(kept) = kept.filter(|kept| kept.writes_in == Some(lease.epoch())) else {
                lease.revoke();
                return false;
            };
            if kept.leased_until > clock::now() {
                lease.renew(kept.leased_until);
            } else {
                lease.revoke();
            }
            // Without this, a grant that is already waiting could renew the role while the store's
            // lease stays dead.
            if !lease.is_renewable() {
                self.lapsed.push(service.clone());
            }
            lease.is_renewable()
        });
    }

    /// Leaves a request for the task of its instance.
    pub(super) fn order(
        &mut self,
        service: &ServiceName,
        id: u64,
        request: StoreRequest,
        only_run: Option<u64>,
        write_right: WriteRight,
    ) {
        let kept = self.kept.services.get(service).copied().unwrap_or_default();
        if request.is_fence() {
            self.leases.remove(service).inspect(Validity::revoke);
        }
        let lease = request.of_primary().map(|(goal, _)| {
            let lease = self.leases.entry(service.clone());
            let new = || Validity::new(goal.epoch, kept.leased_until);
            lease.or_insert_with(new).clone()
        });
        if let Some(slot) = self.targets.slots.get(service) {
            slot.put(Order {
                id,
                request,
                epoch: kept.epoch,
                write_right,
                lease,
                only_run,
            });
        }
    }

    fn ask(&mut self, request: u64, from: NodeId, agent: Endpoint, what: PledgeRequest) {
        while self.asks.try_join_next().is_some() {}
        let answer = self.targets.answer.clone();
        let unasked = AgentInput::PledgeAnswered {
            request,
            from,
            answer: PledgeAnswer::Unknown,
        };
        if self.asks.len() >= ASKS_MAX {
            // If the channel is full too, the round of requests expires without an answer.
            let _full = answer.try_send(unasked);
            return;
        }
        let within = Duration::from_millis(what.lasting.0).min(ANSWER_MOST);
        let asker = self.targets.asker.clone();
        self.asks.spawn(async move {
            let answered = AgentInput::PledgeAnswered {
                request,
                from,
                answer: asker.ask(&agent, &what, within).await,
            };
            // The receiver is gone when the agent ends.
            let _ended = answer.send(answered).await;
        });
    }
}

/// Whether the later state differs only in longer leases.
fn only_leases_grew(earlier: &PersistentState, later: &PersistentState) -> bool {
    earlier.services.len() == later.services.len()
        && earlier.pledgers == later.pledgers
        && earlier.rules == later.rules
        && earlier.membership_records == later.membership_records
        && earlier.high_water_mark.ballot() == later.high_water_mark.ballot()
        && earlier.services.iter().all(|(name, before)| {
            later.services.get(name).is_some_and(|after| {
                let leased_until = before.leased_until;
                after.leased_until >= leased_until
                    && *before
                        == PersistentService {
                            leased_until,
                            ..*after
                        }
            })
        })
}

fn is_order_for(output: &AgentOutput, whom: &ServiceName) -> bool {
    matches!(output, AgentOutput::Request { service, .. } if service == whom)
}
