//! The runner of a node, in the agent and in the library alike. It passes events to the core's
//! state machine and carries out its outputs in order. Each instance has a task of its own, so a
//! store that hangs delays no other.

mod alarm;
mod failures;
mod instance;
mod outputs;
mod pledge_probe;
mod shared_state;
mod slot;
#[cfg(test)]
mod tests;

pub use shared_state::{FENCE_CAUSES, RunnerState, SharedState, TimedObservation};

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::failover::PledgeAnswer;
use tenure_core::failover::agent::{Agent, AgentInput, AgentOutput, PersistentState, Start};
use tenure_core::failover::store::Observation;
use tenure_core::failover::{Grant, Heartbeat};
use tenure_core::values::{Incarnation, Millis, Moment, ServiceName};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::pledge::{IncomingPledge, PledgeListener, PledgeSender};
use crate::store::Reconciler;
use crate::{OrderBook, clock};
use alarm::Alarm;
use instance::{Instance, TaskContext};
use outputs::{Outputs, Targets};
use slot::Slot;

/// The shortest time between two calls of the state machine when its timer is overdue.
const SHORTEST: Millis = Millis(1);

/// How many reports of instances may wait for the runner, and how many it processes at once. More
/// would delay a grant or the alarm.
const REPORTS_MAX: usize = 256;
/// How many other inputs may wait for the runner.
const INPUTS_MAX: usize = 256;

/// The shortest and longest interval between two observations of an instance. Within these bounds,
/// the interval is half the heartbeat interval.
const PACE_LEAST: Millis = Millis(20);
const PACE_MOST: Millis = Millis(1_000);

/// The connection to the servers.
pub trait Link: Send {
    /// Sends a heartbeat to every server. Never waits.
    fn beat(&self, beat: Heartbeat);
    /// The next grant. May be cancelled and called again.
    fn grant(&mut self) -> impl Future<Output = Option<Grant>> + Send;
    /// Whether a server of the cluster says that another machine has replaced this one.
    fn is_replaced(&self) -> bool;
}

/// Saves the state that must outlive the process, in the background.
pub trait StateSaver: Send {
    /// Hands over a state to save, and returns its number. It replaces a state that is not saved
    /// yet.
    fn keep(&mut self, kept: PersistentState) -> u64;
    /// Whether the state with this number, or a later one, is saved. Blocks for at most `within`.
    fn is_kept(&self, number: u64, within: Duration) -> bool;
    /// Waits until another state is saved. May be cancelled and called again.
    fn progress(&mut self) -> impl Future<Output = ()> + Send;
    /// Why the latest save failed. None if it succeeded.
    fn error(&self) -> Option<String>;
}

/// The saver of a node that joins as a new incarnation each time it starts, and so needs nothing
/// from before.
pub(crate) struct Unsaved;

impl StateSaver for Unsaved {
    fn keep(&mut self, _: PersistentState) -> u64 {
        0
    }

    fn is_kept(&self, _: u64, _: Duration) -> bool {
        true
    }

    async fn progress(&mut self) {
        std::future::pending().await
    }

    fn error(&self) -> Option<String> {
        None
    }
}

/// A request to the runner.
#[derive(Debug)]
pub enum Control {
    /// Hand over all roles, because the node is about to stop.
    Leave,
    /// End every lease, and stop every instance for good. Their tasks end after their last reports.
    StopInstances,
    /// Stop, and leave every instance as it is.
    Stop,
    /// Answer, to show that the loop runs.
    Ping(oneshot::Sender<()>),
}

/// An event that wakes the runner.
enum Event {
    Reported(ServiceName, AgentInput),
    Granted(Grant),
    PledgeHandler(IncomingPledge),
    Answered(AgentInput),
    Persisted,
    Wished(Control),
    Rang,
}

/// The interval between two observations of an instance, for an interval between heartbeats.
fn pace(heartbeat: Millis) -> Millis {
    Millis((heartbeat.0 / 2).clamp(PACE_LEAST.0, PACE_MOST.0))
}

/// The parts of a [`Runner`].
pub struct RunnerParts<L, S> {
    /// What the state machine starts with.
    pub start: Start,
    /// The connection to the servers.
    pub link: L,
    /// Saves the state machine's state.
    pub saver: S,
    /// The reconciler of each service in `start`.
    pub reconcilers: BTreeMap<ServiceName, Reconciler>,
    /// The order books of the instances that hold copies of items.
    pub books: BTreeMap<ServiceName, Arc<OrderBook>>,
    /// Receives other nodes' requests for pledges.
    pub questions: Option<PledgeListener>,
    /// Asks other nodes for pledges.
    pub asker: PledgeSender,
    /// Controls the runner. It stops when this channel closes.
    pub controls: mpsc::Receiver<Control>,
    /// Set to true when the node holds no role any more, after [`Control::Leave`].
    pub left: watch::Sender<bool>,
}

/// The only task that passes events to the state machine.
pub struct Runner<L, S> {
    shared: Arc<SharedState>,
    link: L,
    outputs: Outputs<S>,
    reports: mpsc::Receiver<(ServiceName, AgentInput)>,
    questions: Option<PledgeListener>,
    answers: mpsc::Receiver<AgentInput>,
    controls: mpsc::Receiver<Control>,
    pace: watch::Sender<Millis>,
    alarm: Alarm,
    asked: BTreeMap<u64, IncomingPledge>,
    next_ask: u64,
    incarnation: Incarnation,
}

impl<L: Link, S: StateSaver> Runner<L, S> {
    /// Makes a runner, and adds the task of each instance to `instances`. Must be called within a
    /// tokio runtime.
    ///
    /// # Errors
    /// The system's error if it provides no timer.
    pub fn new(parts: RunnerParts<L, S>, instances: &mut JoinSet<()>) -> io::Result<Self> {
        let alarm = Alarm::new()?;
        let kept = parts.start.kept.clone().unwrap_or_default();
        let pace = watch::Sender::new(pace(parts.start.heartbeat));
        let incarnation = parts.start.member.incarnation;
        let machine = Agent::new(parts.start, clock::now());
        let (tell, reports) = mpsc::channel(REPORTS_MAX);
        let (answer, answers) = mpsc::channel(INPUTS_MAX);
        let mut slots = BTreeMap::new();
        let mut tasks = Vec::new();
        for (service, reconciler) in parts.reconcilers {
            let Some(reporter) = machine.reporter(&service) else {
                continue;
            };
            let slot = Arc::new(Slot::default());
            slots.insert(service.clone(), slot.clone());
            let context = TaskContext {
                service,
                slot,
                reports: tell.clone(),
                pace: pace.subscribe(),
                presence: reconciler.presence(),
                reporter,
                seen: Observation::nothing(),
            };
            tasks.push(Instance::new(reconciler, context));
        }
        let shared = Arc::new(SharedState::new(machine, slots.keys().cloned()));
        let targets = Targets {
            slots,
            saver: parts.saver,
            asker: Arc::new(parts.asker),
            answer,
            books: parts.books,
            left: parts.left,
        };
        let runner = Self {
            shared,
            link: parts.link,
            outputs: Outputs::new(targets, kept),
            reports,
            questions: parts.questions,
            answers,
            controls: parts.controls,
            pace,
            alarm,
            asked: BTreeMap::new(),
            next_ask: 0,
            incarnation,
        };
        // The first observation must know of a maintenance that began under an earlier process.
        runner.direct_instances();
        for task in tasks {
            instances.spawn(task.run());
        }
        Ok(runner)
    }

    /// The state machine and its latest inputs.
    #[must_use]
    pub fn shared(&self) -> Arc<SharedState> {
        self.shared.clone()
    }

    /// The interval between two observations of an instance.
    #[must_use]
    pub fn pace(&self) -> watch::Receiver<Millis> {
        self.pace.subscribe()
    }

    /// Takes further inputs for the state machine, such as the reports of storage nodes.
    #[must_use]
    pub fn inputs(&self) -> mpsc::Sender<AgentInput> {
        self.outputs.targets.answer.clone()
    }

    /// Runs until [`Control::Stop`].
    ///
    /// # Errors
    /// The system's error if the timer fails. Without it the agent cannot stop a primary in time.
    pub async fn run(mut self) -> io::Result<()> {
        let mut probe = JoinSet::new();
        probe.spawn(pledge_probe::run(
            self.shared(),
            self.outputs.targets.asker.clone(),
        ));
        loop {
            let due = self.shared.lock().machine.next_tick();
            let now = clock::now();
            self.alarm
                .set(if due <= now { now.after(SHORTEST) } else { due })?;
            let event = self.wait().await?;
            // Check the clock first. After a stall of the process or the machine, a lease may have
            // expired.
            let woke = clock::now();
            if woke >= due {
                let input = match self.link.is_replaced() {
                    true => AgentInput::Replaced,
                    false => AgentInput::Tick,
                };
                self.feed(woke, input);
            }
            if let Event::Wished(Control::Stop) = event {
                return Ok(());
            }
            self.take(event);
        }
    }

    async fn wait(&mut self) -> io::Result<Event> {
        let asked = async {
            match &mut self.questions {
                Some(questions) => questions.next().await,
                None => None,
            }
        };
        Ok(tokio::select! {
            biased;
            rang = self.alarm.rings() => rang.map(|()| Event::Rang)?,
            Some((service, report)) = self.reports.recv() => Event::Reported(service, report),
            Some(grant) = self.link.grant() => Event::Granted(grant),
            Some(question) = asked => Event::PledgeHandler(question),
            Some(answer) = self.answers.recv() => Event::Answered(answer),
            () = self.outputs.kept() => Event::Persisted,
            control = self.controls.recv() => Event::Wished(control.unwrap_or(Control::Stop)),
        })
    }

    fn take(&mut self, event: Event) {
        let input = match event {
            Event::Reported(service, report) => return self.take_reports(service, report),
            Event::Granted(grant) => {
                self.keep_pace(grant.heartbeat);
                self.feed(clock::now(), AgentInput::Granted(grant));
                return self.direct_instances();
            }
            Event::PledgeHandler(question) => {
                self.next_ask += 1;
                let (ask, request) = (self.next_ask, question.request.clone());
                self.asked.insert(ask, question);
                AgentInput::PledgeAsked { ask, request }
            }
            Event::Answered(input) => input,
            Event::Wished(Control::Leave) => AgentInput::Leave,
            Event::Wished(Control::Ping(answer)) => return answer.send(()).unwrap_or_default(),
            Event::Wished(Control::StopInstances) => return self.outputs.stop_instances(),
            Event::Persisted => return self.flush(),
            Event::Wished(Control::Stop) | Event::Rang => return,
        };
        self.feed(clock::now(), input);
    }

    /// Processes an instance's report, together with those of other instances that are waiting.
    fn take_reports(&mut self, service: ServiceName, first: AgentInput) {
        let mut services = BTreeSet::from([service]);
        let mut inputs = vec![first];
        for _ in 1..REPORTS_MAX {
            let Ok((service, report)) = self.reports.try_recv() else {
                break;
            };
            if !services.insert(service.clone()) {
                // The state machine must decide between two reports of the same instance.
                self.feed_all(clock::now(), std::mem::take(&mut inputs));
                services = BTreeSet::from([service]);
            }
            inputs.push(report);
        }
        self.feed_all(clock::now(), inputs);
    }

    /// Tells each instance its goal, and whether the node is in maintenance.
    fn direct_instances(&self) {
        let machine = &self.shared.lock().machine;
        let maintenance = machine.maintenance();
        for (service, slot) in &self.outputs.targets.slots {
            slot.direct(machine.ballot(), maintenance, machine.goal_of(service));
        }
    }

    fn feed(&mut self, now: Moment, input: AgentInput) {
        self.feed_all(now, vec![input]);
    }

    fn feed_all(&mut self, now: Moment, inputs: Vec<AgentInput>) {
        let mut out = Vec::new();
        self.shared.lock().handle(now, inputs, &mut out);
        let ready = self.outputs.sort(out);
        self.carry_out(ready);
        let lapsed = std::mem::take(&mut self.outputs.lapsed);
        if !lapsed.is_empty() {
            let inputs = lapsed.into_iter().map(AgentInput::LeaseLapsed);
            self.feed_all(clock::now(), inputs.collect());
        }
    }

    fn flush(&mut self) {
        let ready = self.outputs.released();
        self.carry_out(ready);
    }

    fn carry_out(&mut self, ready: Vec<AgentOutput>) {
        for output in ready {
            match output {
                AgentOutput::Heartbeat(mut beat) => {
                    beat.self_tests
                        .faults
                        .clone_from(&self.shared.lock().pledge_faults);
                    self.link.beat(beat);
                }
                AgentOutput::AnswerPledge { ask, pledged } => {
                    if let Some(question) = self.asked.remove(&ask) {
                        question.answer(match pledged {
                            true => PledgeAnswer::Given(Some(self.incarnation)),
                            false => PledgeAnswer::Refused,
                        });
                    }
                }
                AgentOutput::Request {
                    service,
                    id,
                    request,
                    only_run,
                } => {
                    let right = self.shared.lock().machine.standing(&service, clock::now());
                    self.outputs.order(&service, id, request, only_run, right);
                }
                AgentOutput::AskPledge { .. }
                | AgentOutput::Left
                | AgentOutput::Persist(_)
                | AgentOutput::Orders { .. } => {
                    self.outputs.carry_out(output);
                }
            }
        }
        self.shared.lock().unkept = self.outputs.error();
    }

    fn keep_pace(&self, heartbeat: Millis) {
        let wanted = pace(heartbeat);
        self.pace.send_if_modified(|now| {
            let differs = *now != wanted;
            *now = wanted;
            differs
        });
    }
}
