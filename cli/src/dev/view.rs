//! The data of the live view, and the events that follow from its changes. It has no side effects. Times are
//! arguments, as durations since the start.

use super::{
    event::{Event, Who},
    kind::Kind,
    primaries::Primaries,
    seen::{
        Said, Seen,
        written::{Gap, Written},
    },
};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tenure_core::Endpoint;

/// How many events the view keeps.
const EVENTS_MAX: usize = 50;

/// How long to wait for the first write under a new leader before the change is reported without it.
const RESUME_WITHIN: Duration = Duration::from_secs(10);

/// How late `dev` may notice an event.
const SLACK: Duration = Duration::from_millis(500);

/// How long to wait for the check of the acknowledged writes.
const CHECK_WITHIN: Duration = Duration::from_secs(2);

/// Whether a server's process runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Life {
    /// The process runs and has this id.
    Running(u32),
    /// The process died and will be restarted.
    Dead {
        /// The exit code or signal, as text.
        how: String,
        /// When the process ended, counted from the start of `dev`.
        at: Duration,
        /// When `dev` will restart the process.
        restart_at: Duration,
    },
}

/// One server in the live view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The server's id.
    pub id: u64,
    /// The server's address for clients.
    pub api: Endpoint,
    /// Whether the server's process runs.
    pub life: Option<Life>,
    /// The status that the server reported last.
    pub said: Option<Said>,
}

impl Row {
    /// The server's process id. None while the server is dead.
    pub fn pid(&self) -> Option<u32> {
        match self.life {
            Some(Life::Running(pid)) => Some(pid),
            Some(Life::Dead { .. }) | None => None,
        }
    }
}

/// A change of leader after which no write was acknowledged yet.
#[derive(Debug)]
struct Change {
    to: u64,
    term: u64,
    lost: Option<u64>,
    /// When the old leader failed, as far as is known, and when the new one was first seen.
    fell: Duration,
    seen: Duration,
}

/// The data of the live view.
#[derive(Debug)]
pub struct View {
    /// The kind of the service that runs as real processes.
    pub kind: Kind,
    /// One row for each server.
    pub servers: Vec<Row>,
    /// The id of the leader.
    pub leader: Option<u64>,
    /// The running processes of the instances, by node.
    pub stores: BTreeMap<&'static str, u32>,
    /// The last events of the view with their times, oldest first.
    pub events: VecDeque<(Duration, Event)>,
    /// The id and process id of the last known leader, even if it is dead.
    led: Option<(u64, Option<u32>)>,
    term: u64,
    change: Option<Change>,
    primaries: Primaries,
    trouble: Option<String>,
}

impl View {
    /// An empty view of the servers at these endpoints. `kind` is the real service.
    pub fn new(servers: &[Endpoint], kind: Kind) -> Self {
        let row = |(id, api): (u64, &Endpoint)| Row {
            id,
            api: api.clone(),
            life: None,
            said: None,
        };
        Self {
            kind,
            servers: (1..).zip(servers).map(row).collect(),
            leader: None,
            stores: BTreeMap::new(),
            events: VecDeque::new(),
            led: None,
            term: 0,
            change: None,
            primaries: Primaries::of(kind),
            trouble: None,
        }
    }

    /// The server with this id.
    pub fn server(&self, id: u64) -> Option<&Row> {
        self.servers.iter().find(|row| row.id == id)
    }

    /// The process id of the leader.
    pub fn leader_pid(&self) -> Option<u32> {
        self.server(self.leader?)?.pid()
    }

    /// Updates the view after an event.
    pub fn happened(&mut self, event: Event, now: Duration) {
        match &event {
            Event::Started {
                who: Who::Server(server),
                pid,
                ..
            } => self.live(*server, Life::Running(*pid)),
            Event::Started {
                who: Who::Store(_, node),
                pid,
                ..
            } => drop(self.stores.insert(node, *pid)),
            Event::Died {
                who: Who::Store(_, node),
                pid,
                ..
            } if self.stores.get(node) == Some(pid) => drop(self.stores.remove(node)),
            Event::Died {
                who: Who::Server(server),
                how,
                restart_after,
                ..
            } => {
                let restart_at = now + restart_after.unwrap_or_default();
                self.live(
                    *server,
                    Life::Dead {
                        how: how.clone(),
                        at: now,
                        restart_at,
                    },
                );
            }
            Event::Started { .. }
            | Event::Died { .. }
            | Event::Ready { .. }
            | Event::Leads { .. }
            | Event::Primary(_)
            | Event::Serves { .. }
            | Event::Receipt(_)
            | Event::Resumed(_)
            | Event::Trouble { .. } => {}
        }
        if !event.is_news(self.kind) {
            return;
        }
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back((now, event));
    }

    fn live(&mut self, server: u64, life: Life) {
        if let Some(row) = self.servers.iter_mut().find(|row| row.id == server) {
            row.life = Some(life);
            row.said = None;
        }
    }

    /// Compares the new observations with the previous ones, and returns the resulting events.
    pub fn look(&mut self, seen: &Seen, now: Duration) -> Vec<Event> {
        for row in &mut self.servers {
            let said = seen.said.get(&row.id).cloned().flatten();
            row.said = said.filter(|_| matches!(row.life, Some(Life::Running(_))));
        }
        let mut events = Vec::new();
        self.follow_leader(now);
        events.extend(self.resumed(&seen.written, now));
        events.extend(self.primaries.look(seen, &self.stores, now));
        let trouble = seen
            .written
            .lost
            .clone()
            .or_else(|| seen.written.trouble.clone());
        if trouble != self.trouble {
            self.trouble.clone_from(&trouble);
            events.extend(trouble.map(|what| Event::Trouble {
                what: format!("the writer: {what}"),
            }));
        }
        events
    }

    fn follow_leader(&mut self, now: Duration) {
        let leads = |row: &Row| {
            let said = row.said.as_ref().filter(|said| said.leads)?;
            Some((said.term, row.id))
        };
        let leader = self.servers.iter().filter_map(leads).max();
        self.leader = leader.map(|(_, id)| id);
        let Some((term, id)) = leader.filter(|(term, _)| *term > self.term) else {
            return;
        };
        self.term = term;
        let pid = self.server(id).and_then(Row::pid);
        let Some((before, led_by)) = self.led.replace((id, pid)) else {
            return;
        };
        let Some(before) = self.server(before) else {
            return;
        };
        let fell = match before.life {
            Some(Life::Dead { at, .. }) => at,
            Some(Life::Running(_)) | None => now,
        };
        // The old leader may be back already, and may even lead again.
        let is_lost = before.said.is_none() || before.pid() != led_by;
        let lost = is_lost.then_some(before.id);
        // A second election may come before the first is reported. The report must still name the lost leader.
        let (lost, fell) = match self.change.take().filter(|first| first.lost.is_some()) {
            Some(first) => (first.lost, first.fell),
            None => (lost, fell),
        };
        self.change = Some(Change {
            to: id,
            term,
            lost,
            fell,
            seen: now,
        });
    }

    /// Reports a change of leader once writes have resumed, with the length of the gap.
    fn resumed(&mut self, written: &Written, now: Duration) -> Option<Event> {
        let change = self.change.as_ref()?;
        let ended = |gap: &&Gap| gap.to + SLACK >= change.fell;
        let gap = written.gaps.iter().rev().find(ended);
        let is_told = match gap {
            Some(gap) => gap.found.is_some() || now > gap.to + CHECK_WITHIN,
            None => {
                let unnoticed = written.last.is_some_and(|last| last > change.seen + SLACK);
                unnoticed || now > change.seen + RESUME_WITHIN
            }
        };
        let event = Event::Leads {
            server: change.to,
            pid: self.server(change.to).and_then(Row::pid),
            term: change.term,
            lost: change.lost,
            gap: gap.map(|gap| gap.to.saturating_sub(gap.from)),
            found: gap.and_then(|gap| gap.found),
        };
        if !is_told {
            return None;
        }
        self.change = None;
        Some(event)
    }
}

#[cfg(test)]
#[path = "view_tests.rs"]
mod tests;
