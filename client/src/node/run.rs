//! Runs the core's agent for a node of the library. The node keeps no file: each process is a new incarnation.

use super::instance::{Instance, Order};
use super::{NodeError, Validity};
use crate::pledge::{IncomingPledge, PledgeListener, PledgeSender};
use crate::{Sessions, clock};
use std::{collections::BTreeMap, future::pending, sync::Arc, time::Duration};
use tenure_core::agent::{Action, Agent, AgentInput, AgentOutput, Observed, Start, WriteRight};
use tenure_core::{Health, Moment, ServiceName, lease};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// An overdue tick could otherwise cause a busy loop.
const SHORTEST: Duration = Duration::from_millis(1);
/// How long a node that leaves waits for the switchover of its stores.
const HANDED_OVER_WITHIN: Duration = Duration::from_secs(5);
/// How long it waits for its instances to stop. The longest lease is a minute.
const STOPPED_WITHIN: Duration = Duration::from_secs(61);
/// How long it waits for the leader to hear that they have stopped.
const HEARD_WITHIN: Duration = Duration::from_millis(300);
/// How long to wait for the pledge of another node at most.
const PLEDGED_WITHIN: Duration = Duration::from_secs(1);

/// The runner's end of an instance.
struct Link {
    orders: mpsc::UnboundedSender<Order>,
    lease: Option<Validity>,
}

pub(super) struct Runner {
    machine: Agent,
    sessions: Sessions,
    links: BTreeMap<ServiceName, Link>,
    /// The task of each instance that has not stopped for good.
    instances: JoinSet<()>,
    messages: mpsc::UnboundedReceiver<Vec<AgentInput>>,
    pace: watch::Sender<Duration>,
    questions: Option<PledgeListener>,
    asker: Arc<PledgeSender>,
    asks: JoinSet<AgentInput>,
    /// Until then the pledges of the node's earlier process may run, and the core refuses a promotion.
    ready_at: Moment,
    /// The number of the latest heartbeat, and of the latest one that a leader has answered.
    sent: u64,
    answered: u64,
    has_handed_over: bool,
}

impl Runner {
    pub(super) fn new(
        start: Start,
        sessions: Sessions,
        (instances, messages): (Vec<Instance>, mpsc::UnboundedReceiver<Vec<AgentInput>>),
        (questions, asker): (Option<PledgeListener>, PledgeSender),
    ) -> Self {
        let now = clock::now();
        let pace = watch::Sender::new(Duration::from_millis(start.heartbeat.0 / 2));
        let (mut links, mut tasks) = (BTreeMap::new(), JoinSet::new());
        for (service, instance) in start.services.iter().zip(instances) {
            let (orders, ordered) = mpsc::unbounded_channel();
            links.insert(
                service.clone(),
                Link {
                    orders,
                    lease: None,
                },
            );
            tasks.spawn(instance.run(ordered, pace.subscribe()));
        }
        Self {
            ready_at: match start.kept {
                Some(_) => now,
                None => now.after(lease::cautious(start.lease, 100)),
            },
            machine: Agent::new(start, now),
            sessions,
            links,
            instances: tasks,
            messages,
            pace,
            questions,
            asker: Arc::new(asker),
            asks: JoinSet::new(),
            sent: 0,
            answered: 0,
            has_handed_over: false,
        }
    }

    /// Runs until an instance has panicked. You may drop the future.
    pub(super) async fn serve(&mut self) -> NodeError {
        let all = self.instances.len();
        self.until(|it| it.instances.len() < all).await;
        NodeError::Stopped("a store has panicked".to_owned())
    }

    /// Asks for a switchover of these services, and waits for it. You may drop the future.
    pub(super) async fn hand_over(&mut self, services: &[ServiceName]) {
        self.feed(AgentInput::Leave, None);
        if services
            .iter()
            .any(|it| self.machine.primary_of(it, clock::now()).is_some())
        {
            drop(timeout(HANDED_OVER_WITHIN, self.until(|it| it.has_handed_over)).await);
        }
    }

    /// Stops every instance, and tells the leader. Without that, a successor would wait for the end of the lease.
    pub(super) async fn end(mut self) {
        for link in std::mem::take(&mut self.links).into_values() {
            let _has_panicked = link.orders.send(Order::End);
        }
        drop(
            timeout(
                STOPPED_WITHIN,
                self.until(|it| it.instances.is_empty() && it.messages.is_empty()),
            )
            .await,
        );
        // The latest heartbeat may be older than the last observation.
        let last = self.sent;
        drop(timeout(HEARD_WITHIN, self.until(|it| it.answered > last)).await);
    }

    async fn until(&mut self, is_done: impl Fn(&Self) -> bool) {
        while !is_done(self) {
            let asked = async {
                match &mut self.questions {
                    Some(questions) => questions.next().await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(inputs) = self.messages.recv() => self.feed_all(inputs, None),
                Some(grant) = self.sessions.next() => {
                    self.answered = self.answered.max(grant.answers);
                    self.pace.send_replace(Duration::from_millis(grant.heartbeat.0 / 2).max(SHORTEST));
                    self.feed(AgentInput::Granted(grant), None);
                }
                Some(question) = asked => {
                    let request = question.request.clone();
                    self.feed(AgentInput::PledgeAsked { ask: 0, request }, Some(question));
                }
                Some(Ok(answer)) = self.asks.join_next() => self.feed(answer, None),
                Some(_) = self.instances.join_next() => {}
                () = sleep(clock::until(self.machine.next_tick()).max(SHORTEST)) => self.feed(AgentInput::Tick, None),
            }
        }
    }

    fn feed(&mut self, input: AgentInput, question: Option<IncomingPledge>) {
        self.feed_all(vec![input], question);
    }

    fn feed_all(&mut self, mut inputs: Vec<AgentInput>, mut question: Option<IncomingPledge>) {
        let (now, mut out) = (clock::now(), Vec::new());
        // After a stall, the core must see the end of a lease before it sees a late grant.
        if now >= self.machine.next_tick() {
            inputs.insert(0, AgentInput::Tick);
        }
        for input in &mut inputs {
            // Otherwise the leader would choose this instance, and the service would wait for it.
            if let AgentInput::Observed { seen, .. } = input
                && now < self.ready_at
                && seen.role != Observed::Peer
                && seen.health == Health::Healthy
            {
                seen.health = Health::Starting;
            }
        }
        self.machine.handle_all(now, inputs, &mut out);
        self.update_leases(now, &out);
        for output in out {
            match output {
                AgentOutput::Heartbeat(beat) => {
                    self.sent = beat.sequence;
                    self.sessions.heartbeat(beat);
                }
                AgentOutput::Act {
                    service,
                    action: id,
                    what,
                } => {
                    if let Some(link) = self.links.get(&service) {
                        let _has_panicked = link.orders.send(Order::Act {
                            id,
                            what,
                            lease: link.lease.clone(),
                        });
                    }
                }
                AgentOutput::AskPledge {
                    request,
                    node: from,
                    agent,
                    what,
                } => {
                    let (asker, within) =
                        (self.asker.clone(), Duration::from_millis(what.lasting.0));
                    self.asks.spawn(async move {
                        let pledged = asker.ask(&agent, &what, within.min(PLEDGED_WITHIN)).await;
                        AgentInput::PledgeAnswered {
                            request,
                            from,
                            pledged,
                        }
                    });
                }
                AgentOutput::AnswerPledge { pledged, .. } => question
                    .take()
                    .into_iter()
                    .for_each(|it| it.answer(pledged)),
                AgentOutput::Left => self.has_handed_over = true,
                AgentOutput::Orders { .. } | AgentOutput::Persist(_) => {}
            }
        }
    }

    /// Makes each lease what the core says. Only a promotion begins one.
    fn update_leases(&mut self, now: Moment, out: &[AgentOutput]) {
        for (service, link) in &mut self.links {
            let term = match (
                self.machine.primary_of(service, now),
                self.machine.standing(service, now),
            ) {
                (Some(epoch), WriteRight::Leased(left) | WriteRight::Pledged(left)) => {
                    Some((epoch, now.after(left)))
                }
                _ => None,
            };
            let acts = |is_it: fn(&Action) -> bool| {
                out.iter().any(|it| matches!(it, AgentOutput::Act { service: of, what, .. } if of == service && is_it(what)))
            };
            let is_fenced = acts(|it| matches!(it, Action::Fence { .. }));
            let is_over = |lease: &mut Validity| {
                is_fenced || term.is_none_or(|(epoch, _)| epoch != lease.epoch())
            };
            link.lease.take_if(is_over).inspect(Validity::revoke);
            let Some((epoch, until)) = term else { continue };
            link.lease.as_ref().inspect(|it| it.renew(until));
            if acts(|it| matches!(it, Action::Promote { .. }))
                && !link.lease.as_ref().is_some_and(Validity::is_valid)
            {
                link.lease = Some(Validity::new(epoch, until));
            }
        }
    }
}

/// A lease ends with its node, also after a panic.
impl Drop for Link {
    fn drop(&mut self) {
        self.lease.as_ref().inspect(|it| it.revoke());
    }
}
