//! Runs the agent's state machine for a process that only holds copies. Such a process can never be
//! primary. So it has no store and no lease, and does not need the runner of a node.

use super::book::OrderBook;
use crate::Sessions;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tenure_core::copies::StorageNodeStatus;
use tenure_core::failover::Presence;
use tenure_core::failover::agent::{Agent, AgentInput, AgentOutput, PersistentState, Start};
use tenure_core::failover::store::{Observation, Observed};
use tenure_core::records::{Automation, Health};
use tenure_core::values::{Member, Millis, Moment, Note, ServiceName};

/// Minimum time between two ticks. An overdue tick could otherwise cause a busy loop.
const SHORTEST: Duration = Duration::from_millis(1);

pub(super) struct Heartbeats {
    sessions: Sessions,
    machine: Agent,
    service: ServiceName,
    book: Arc<OrderBook>,
    origin: Instant,
    /// Identifies the process, so that the leader can tell a restart from a pause.
    run: u64,
}

impl Heartbeats {
    pub(super) fn new(
        sessions: Sessions,
        member: Member,
        session: u64,
        service: ServiceName,
        book: Arc<OrderBook>,
    ) -> Self {
        let start = Start {
            member,
            session,
            agent: None,
            services: vec![service.clone()],
            kept: Some(PersistentState::default()),
            before_boot: Default::default(),
            heartbeat: Automation::default().fast_heartbeat,
            lease: Millis(0),
        };
        Self {
            sessions,
            machine: Agent::new(start, Moment(1)),
            service,
            book,
            origin: Instant::now(),
            run: session,
        }
    }

    fn now(&self) -> Moment {
        let micros = self.origin.elapsed().as_micros();
        Moment(u64::try_from(micros).unwrap_or(u64::MAX).saturating_add(1))
    }

    /// Runs until the sessions end.
    pub(super) async fn run(mut self) {
        loop {
            let due = Duration::from_micros(self.machine.next_tick().0);
            let wait = due.saturating_sub(self.origin.elapsed()).max(SHORTEST);
            let input = tokio::select! {
                biased;
                () = tokio::time::sleep(wait) => AgentInput::Tick,
                grant = self.sessions.next() => match grant {
                    Some(grant) => AgentInput::Granted(grant),
                    None => return,
                },
                () = self.book.changed() => AgentInput::Tick,
            };
            self.tell();
            self.feed(input);
        }
    }

    /// Passes new reports of the process to the state machine.
    fn tell(&mut self) {
        if let Some(storage_node) = self.book.news() {
            let service = self.service.clone();
            let (health, note) = self.book.health();
            let seen = self.observation(health, note);
            if let Some(mut reporter) = self.machine.reporter(&service) {
                reporter.observed(seen);
                self.feed(AgentInput::Reported {
                    service,
                    report: reporter.report().clone(),
                    conclusion: None,
                });
            }
            self.feed(self.stored(storage_node));
        }
    }

    fn stored(&self, storage_node: StorageNodeStatus) -> AgentInput {
        let service = self.service.clone();
        AgentInput::Stored {
            service,
            storage_node,
        }
    }

    fn observation(&self, health: Health, note: Note) -> Observation {
        Observation {
            presence: Presence::Running,
            run: self.run,
            health,
            role: Observed::Peer,
            note,
            ..Observation::nothing()
        }
    }

    fn feed(&mut self, input: AgentInput) {
        let mut out = Vec::new();
        self.machine.handle(self.now(), input, &mut out);
        for output in out {
            match output {
                AgentOutput::Heartbeat(beat) => self.sessions.heartbeat(beat),
                AgentOutput::Orders { orders, .. } => self.book.take(orders),
                AgentOutput::Request { .. }
                | AgentOutput::AskPledge { .. }
                | AgentOutput::AnswerPledge { .. }
                | AgentOutput::Persist(_)
                | AgentOutput::Left => {}
            }
        }
    }
}
