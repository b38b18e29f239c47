//! The runner passes events to the agent's state machine, and carries out its outputs in order.

mod effects;
#[cfg(test)]
mod tests;

pub(crate) use effects::{EffectRunner, Effects};

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use tenure_client::Sessions;
use tenure_client::pledge::{IncomingPledge, PledgeListener};
use tenure_core::agent::{AgentInput, AgentOutput};
use tenure_core::{
    AgentFacts, Endpoint, Grant, Heartbeat, Millis, Moment, Note, ServiceName, Settings,
};
use tokio::sync::{mpsc, oneshot, watch};

use crate::clock::{self, Alarm};
use crate::instance::{InstanceEvent, InstanceMessage};
use crate::shared_state::SharedState;

/// The shortest time between two calls of the state machine when its timer is overdue.
const SHORTEST: Millis = Millis(1);

/// How many messages of instances the runner processes at once. More would delay a grant or the alarm.
const MESSAGES_MAX: usize = 256;

/// The shortest and longest interval between two observations of an instance. Within these bounds, the interval is half
/// the heartbeat interval.
const PACE_LEAST: Millis = Millis(20);
const PACE_MOST: Millis = Millis(1_000);

/// The connection to the servers.
pub(crate) trait Link: Send {
    /// Sends a heartbeat to every server. Never waits.
    fn beat(&self, beat: Heartbeat);
    /// The next grant. May be cancelled and called again.
    fn grant(&mut self) -> impl Future<Output = Option<Grant>> + Send;
}

/// The sessions with all servers, and what the agent adds to its drivers' reports.
pub(crate) struct Servers {
    pub(crate) sessions: Sessions,
    pub(crate) configured: BTreeMap<ServiceName, crate::config::ConfiguredFacts>,
    pub(crate) proxies: Vec<Arc<crate::proxy::Counters>>,
    /// The address at which other agents ask for pledges.
    pub(crate) pledges: Option<Endpoint>,
}

impl Link for Servers {
    /// Every heartbeat has the configured facts, also one before the first observation. Otherwise a restart would send
    /// clients past the published proxy, or let the leader replace a primary that only its agent can stop.
    fn beat(&self, mut beat: Heartbeat) {
        for status in &mut beat.statuses {
            let facts = &mut status.report.facts;
            if let Some(configured) = self.configured.get(&status.service) {
                facts.published.clone_from(&configured.published);
                facts.barrier.clone_from(&configured.barrier);
                facts.needs_agent = configured.needs_agent;
            }
            let mut proxies = self
                .proxies
                .iter()
                .filter(|it| it.service == status.service);
            if let Some(warning) = proxies.find_map(|it| it.warning()) {
                facts.warning = Some(Note::truncated(&warning));
            }
        }
        // One instance carries this for the node. With thousands, all of them would swell each heartbeat.
        if let Some(first) = beat.statuses.first_mut() {
            first.report.facts.agent = Some(AgentFacts {
                version: Note::truncated(env!("CARGO_PKG_VERSION")),
                feature_level: Settings::FEATURE_LEVEL_SUPPORTED,
                pledges: self.pledges.clone(),
            });
        }
        self.sessions.heartbeat(beat);
    }

    async fn grant(&mut self) -> Option<Grant> {
        self.sessions.next().await
    }
}

/// A request to the runner.
#[derive(Debug)]
pub(crate) enum Control {
    /// Hand over all roles, because the node is about to stop.
    Leave,
    /// Stop, and leave every instance as it is.
    Stop,
    /// Answer, to show that the loop runs.
    Ping(oneshot::Sender<()>),
}

/// An event that wakes the runner.
enum Event {
    InstanceMessage(InstanceMessage),
    Granted(Grant),
    PledgeHandler(IncomingPledge),
    Answered(AgentInput),
    Persisted,
    Wished(Control),
    Rang,
}

/// The interval between two observations of an instance, for an interval between heartbeats.
pub(crate) fn pace(heartbeat: Millis) -> Millis {
    Millis((heartbeat.0 / 2).clamp(PACE_LEAST.0, PACE_MOST.0))
}

/// The parts of a [`Runner`].
pub(crate) struct RunnerParts<L> {
    pub(crate) shared: Arc<SharedState>,
    pub(crate) link: L,
    pub(crate) effect_runner: EffectRunner,
    pub(crate) messages: mpsc::Receiver<InstanceMessage>,
    pub(crate) questions: Option<PledgeListener>,
    pub(crate) answers: mpsc::Receiver<AgentInput>,
    pub(crate) controls: mpsc::Receiver<Control>,
    pub(crate) pace: watch::Sender<Millis>,
}

/// The only task that passes events to the state machine.
pub(crate) struct Runner<L> {
    parts: RunnerParts<L>,
    alarm: Alarm,
    asked: BTreeMap<u64, IncomingPledge>,
    next_ask: u64,
}

fn to_input(InstanceMessage { service, what }: InstanceMessage) -> AgentInput {
    match what {
        InstanceEvent::TimedObservation(seen) => AgentInput::Observed { service, seen },
        InstanceEvent::Done { action, result } => AgentInput::Acted {
            service,
            action,
            result,
        },
    }
}

impl<L: Link> Runner<L> {
    /// Makes a runner. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// The system's error if it provides no timer.
    pub(crate) fn new(parts: RunnerParts<L>) -> io::Result<Self> {
        Ok(Self {
            parts,
            alarm: Alarm::new()?,
            asked: BTreeMap::new(),
            next_ask: 0,
        })
    }

    /// Runs until [`Control::Stop`].
    ///
    /// # Errors
    /// The system's error if the timer fails. Without it the agent cannot stop a primary in time.
    pub(crate) async fn run(mut self) -> io::Result<()> {
        let mut due = self.parts.shared.lock().machine.next_tick();
        loop {
            self.alarm.set(due)?;
            let event = self.wait().await?;
            // Check the clock first. After a stall of the process or the machine, a lease may have expired.
            let woke = clock::now();
            if woke >= due {
                self.feed(woke, AgentInput::Tick);
            }
            if let Event::Wished(Control::Stop) = event {
                return Ok(());
            }
            self.take(event);
            let now = clock::now();
            due = self.parts.shared.lock().machine.next_tick();
            if due <= now {
                due = now.after(SHORTEST);
            }
        }
    }

    async fn wait(&mut self) -> io::Result<Event> {
        let parts = &mut self.parts;
        let asked = async {
            match &mut parts.questions {
                Some(questions) => questions.next().await,
                None => None,
            }
        };
        Ok(tokio::select! {
            biased;
            rang = self.alarm.rings() => rang.map(|()| Event::Rang)?,
            Some(messages) = parts.messages.recv() => Event::InstanceMessage(messages),
            Some(grant) = parts.link.grant() => Event::Granted(grant),
            Some(question) = asked => Event::PledgeHandler(question),
            Some(answer) = parts.answers.recv() => Event::Answered(answer),
            () = parts.effect_runner.kept() => Event::Persisted,
            control = parts.controls.recv() => Event::Wished(control.unwrap_or(Control::Stop)),
        })
    }

    fn take(&mut self, event: Event) {
        let input = match event {
            Event::InstanceMessage(messages) => return self.take_messages(messages),
            Event::Granted(grant) => {
                self.keep_pace(grant.heartbeat);
                AgentInput::Granted(grant)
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
            Event::Persisted => return self.flush(),
            Event::Wished(Control::Stop) | Event::Rang => return,
        };
        self.feed(clock::now(), input);
    }

    /// Processes an instance's message, together with those of other instances that are waiting.
    fn take_messages(&mut self, first: InstanceMessage) {
        let mut services = BTreeSet::from([first.service.clone()]);
        let mut inputs = vec![to_input(first)];
        for _ in 1..MESSAGES_MAX {
            let Ok(next) = self.parts.messages.try_recv() else {
                break;
            };
            if !services.insert(next.service.clone()) {
                // The state machine must decide between two messages of the same instance.
                self.feed_all(clock::now(), std::mem::take(&mut inputs));
                services = BTreeSet::from([next.service.clone()]);
            }
            inputs.push(to_input(next));
        }
        self.feed_all(clock::now(), inputs);
    }

    fn feed(&mut self, now: Moment, input: AgentInput) {
        self.feed_all(now, vec![input]);
    }

    fn feed_all(&mut self, now: Moment, inputs: Vec<AgentInput>) {
        let mut out = Vec::new();
        self.parts.shared.lock().handle(now, inputs, &mut out);
        let ready = self.parts.effect_runner.sort(out);
        self.carry_out(ready);
    }

    fn flush(&mut self) {
        let ready = self.parts.effect_runner.released();
        self.carry_out(ready);
    }

    fn carry_out(&mut self, ready: Vec<AgentOutput>) {
        for output in ready {
            match output {
                AgentOutput::Heartbeat(beat) => self.parts.link.beat(beat),
                AgentOutput::AnswerPledge { ask, pledged } => {
                    if let Some(question) = self.asked.remove(&ask) {
                        question.answer(pledged);
                    }
                }
                AgentOutput::Act { .. }
                | AgentOutput::AskPledge { .. }
                | AgentOutput::Left
                | AgentOutput::Persist(_)
                | AgentOutput::Orders { .. } => {
                    self.parts.effect_runner.carry_out(output);
                }
            }
        }
        self.parts.shared.lock().unkept = self.parts.effect_runner.error();
    }

    fn keep_pace(&self, heartbeat: Millis) {
        let wanted = pace(heartbeat);
        self.parts.pace.send_if_modified(|now| {
            let differs = *now != wanted;
            *now = wanted;
            differs
        });
    }
}
