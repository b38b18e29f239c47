//! Carries out the outputs of the agent's state machine.
//!
//! An output that depends on saved state waits until that state is saved. Otherwise a restarted agent could
//! break a pledge. Only a fence never waits, because a disk that hangs must not keep a primary taking writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_client::{Credentials, pledge::PledgeSender};
use tenure_core::agent::{Action, AgentInput, AgentOutput, PersistentService, PersistentState};
use tenure_core::{Endpoint, Lifecycle, Moment, NodeId, PledgeRequest, ServiceName};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::copies::OrderBooks;
use crate::instance::{Order, Slot};
use crate::state::StateWriter;

/// How long the runner waits for a save. A write to the page cache takes microseconds.
const KEEP_WITHIN: Duration = Duration::from_millis(20);

/// The most requests to other agents at a time. A further one counts as refused.
const ASKS_MAX: usize = 1_024;

/// How long to wait for another agent's answer at most. A shorter pledge also shortens the wait.
const ANSWER_MOST: Duration = Duration::from_secs(1);

/// The parts of an [`EffectRunner`].
pub(crate) struct Effects {
    pub(crate) slots: BTreeMap<ServiceName, Arc<Slot>>,
    pub(crate) writer: StateWriter,
    /// The latest state to save. At first, this is the state that the state machine started with.
    pub(crate) kept: PersistentState,
    /// Takes the answers of other agents.
    pub(crate) answer: mpsc::Sender<AgentInput>,
    /// The order books of the instances that hold copies of items.
    pub(crate) books: OrderBooks,
    /// Set to true when the node holds no role any more.
    pub(crate) left: watch::Sender<bool>,
}

/// Carries out the outputs of the agent's state machine.
pub(crate) struct EffectRunner {
    effects: Effects,
    /// The number of the latest state that outputs depend on. `behind` is true until that state is saved.
    number: u64,
    behind: bool,
    /// The outputs that wait for that state: at most one heartbeat, one action for each instance, and
    /// [`AgentOutput::Left`].
    buffered: Vec<AgentOutput>,
    asker: Arc<PledgeSender>,
    asks: JoinSet<()>,
}

impl EffectRunner {
    pub(crate) fn new(effects: Effects) -> Self {
        tell_lifecycle(&effects, &effects.kept);
        Self {
            effects,
            number: 0,
            behind: false,
            buffered: Vec::new(),
            asker: Arc::new(PledgeSender::new()),
            asks: JoinSet::new(),
        }
    }

    /// Asks other agents with the node's credentials file.
    pub(crate) fn asking_as(mut self, credentials: Option<&Credentials>) -> Self {
        self.asker = Arc::new(PledgeSender::with_credentials(credentials.cloned()));
        self
    }

    /// Waits for the next save. Waits forever if no output depends on one. May be cancelled and called again.
    pub(crate) async fn kept(&mut self) {
        if !self.behind {
            std::future::pending::<()>().await;
        }
        self.effects.writer.progress().await;
    }

    /// Why the agent cannot save its state. None if it can.
    pub(crate) fn error(&self) -> Option<String> {
        let silent = || self.behind.then(|| "the disk does not respond".to_owned());
        self.effects.writer.error().or_else(silent)
    }

    /// Starts to save new state. Returns the outputs that can be carried out now, in order.
    pub(crate) fn sort(&mut self, out: Vec<AgentOutput>) -> Vec<AgentOutput> {
        let mut ready = self.released();
        for output in out {
            if let AgentOutput::Persist(kept) = output {
                self.keep(kept);
            } else if self.behind {
                ready.extend(self.blocker(output));
            } else {
                ready.push(output);
            }
        }
        ready
    }

    /// Returns the outputs that no longer have to wait.
    pub(crate) fn released(&mut self) -> Vec<AgentOutput> {
        if self.behind && self.effects.writer.is_kept(self.number, Duration::ZERO) {
            self.behind = false;
        }
        if self.behind {
            return Vec::new();
        }
        std::mem::take(&mut self.buffered)
    }

    /// Saves the state. No output waits for a save that only makes leases longer. If that save is lost, a
    /// restarted agent stops the primary earlier, which is safe.
    fn keep(&mut self, kept: PersistentState) {
        let only_leases_grew = only_leases_grew(&self.effects.kept, &kept);
        if !only_leases_grew {
            tell_lifecycle(&self.effects, &kept);
        }
        self.effects.kept = kept.clone();
        let number = self.effects.writer.keep(kept);
        if only_leases_grew {
            return;
        }
        self.number = number;
        let within = if self.behind {
            Duration::ZERO
        } else {
            KEEP_WITHIN
        };
        self.behind = !self.effects.writer.is_kept(self.number, within);
    }

    /// Keeps an output back until the state is saved. Returns the output if it may be carried out now.
    fn blocker(&mut self, output: AgentOutput) -> Option<AgentOutput> {
        match output {
            AgentOutput::Act {
                ref service,
                ref what,
                ..
            } => {
                self.buffered
                    .retain(|buffered| !is_order_for(buffered, service));
                if matches!(what, Action::Fence { .. }) {
                    return Some(output);
                }
            }
            AgentOutput::Heartbeat(_) => self
                .buffered
                .retain(|buffered| !matches!(buffered, AgentOutput::Heartbeat(_))),
            // The agent refuses the pledge, because a restarted agent would not know of it.
            AgentOutput::AnswerPledge { ask, .. } => {
                let pledged = false;
                return Some(AgentOutput::AnswerPledge { ask, pledged });
            }
            AgentOutput::AskPledge { .. }
            | AgentOutput::Persist(_)
            | AgentOutput::Orders { .. } => {
                return Some(output);
            }
            AgentOutput::Left => {}
        }
        self.buffered.push(output);
        None
    }

    /// Carries out an output. Heartbeats and answers to other agents are the runner's part.
    pub(crate) fn carry_out(&mut self, output: AgentOutput) {
        match output {
            AgentOutput::Act {
                service,
                action,
                what,
            } => self.order(&service, action, what),
            AgentOutput::AskPledge {
                request,
                node,
                agent,
                what,
            } => self.ask(request, node, agent, what),
            AgentOutput::Left => {
                self.effects.left.send_replace(true);
            }
            AgentOutput::Orders { service, orders } => {
                if let Some(book) = self.effects.books.get(&service) {
                    book.take(orders);
                }
            }
            AgentOutput::Persist(_)
            | AgentOutput::Heartbeat(_)
            | AgentOutput::AnswerPledge { .. } => {}
        }
    }

    fn order(&self, service: &ServiceName, action: u64, what: Action) {
        let kept = self.effects.kept.services.get(service);
        // A restarted instance may have lost the data that it was chosen for. So a promotion is for one
        // process only.
        let run = match &what {
            Action::Promote { .. } => kept.map_or(0, |kept| kept.run),
            Action::Follow { .. }
            | Action::Fence { .. }
            | Action::Detach
            | Action::Quiesce { .. }
            | Action::Resume
            | Action::Permit { .. }
            | Action::Measure
            | Action::Probe { .. } => 0,
        };
        let until = match &what {
            Action::Promote { .. } | Action::Resume => Some(may_write_until(kept)),
            Action::Follow { .. }
            | Action::Fence { .. }
            | Action::Detach
            | Action::Quiesce { .. }
            | Action::Permit { .. }
            | Action::Measure
            | Action::Probe { .. } => None,
        };
        let epoch = kept.map(|kept| kept.epoch).unwrap_or_default();
        if let Some(slot) = self.effects.slots.get(service) {
            slot.put(Order {
                action,
                what,
                epoch,
                until,
                run,
            });
        }
    }

    fn ask(&mut self, request: u64, from: NodeId, agent: Endpoint, what: PledgeRequest) {
        while self.asks.try_join_next().is_some() {}
        let answer = self.effects.answer.clone();
        let refused = AgentInput::PledgeAnswered {
            request,
            from,
            pledged: false,
        };
        if self.asks.len() >= ASKS_MAX {
            // If the channel is full too, the round of requests expires without an answer.
            let _full = answer.try_send(refused);
            return;
        }
        let within = Duration::from_millis(what.lasting.0).min(ANSWER_MOST);
        let asker = self.asker.clone();
        self.asks.spawn(async move {
            let pledged = asker.ask(&agent, &what, within).await;
            let answered = AgentInput::PledgeAnswered {
                request,
                from,
                pledged,
            };
            // The receiver is gone when the agent ends.
            let _ended = answer.send(answered).await;
        });
    }
}

/// Tells the drivers whether the node is in maintenance.
fn tell_lifecycle(effects: &Effects, kept: &PersistentState) {
    let lifecycle = kept.rules.and_then(|rules| rules.lifecycle);
    for slot in effects.slots.values() {
        slot.set_maintenance(lifecycle == Some(Lifecycle::Maintenance));
    }
}

/// Until when the instance may take writes, by the latest state.
fn may_write_until(kept: Option<&PersistentService>) -> Moment {
    kept.map_or(Moment(0), |kept| kept.leased_until)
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
    matches!(output, AgentOutput::Act { service, .. } if service == whom)
}
