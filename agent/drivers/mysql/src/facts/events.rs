//! Scheduled events run at the primary, and nowhere else.
//!
//! A replicated event is off at the replica (`SLAVESIDE_DISABLED`), even if it was off at the
//! primary. So after a failover all events are off, and nothing shows which of them ran. The
//! primary's agent therefore lists the events that are on in `tenure.events`. The next primary's
//! agent turns those on.
//!
//! A former primary returns with its events on. Its agent turns them off before they write rows
//! that no other instance has.
//!
//! If the agent's account lacks the right for this, the agent names the events instead.

use std::collections::BTreeSet;

use super::row::{ResultSets, Row, rows};

/// How many events a remark names.
const NAMED_MAX: usize = 3;

/// The schema and the name of an event.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EventName {
    pub(crate) db: String,
    pub(crate) name: String,
}

impl EventName {
    pub(crate) fn read(row: &Row) -> Self {
        Self {
            db: row.text("db").to_owned(),
            name: row.text("name").to_owned(),
        }
    }
}

/// An event as the server has it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Event {
    pub(crate) name: EventName,
    pub(crate) definer: String,
}

/// The events of a server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Events {
    /// Whether the server runs events at all.
    runs: bool,
    on: Vec<Event>,
    /// The events that are off because they arrived by replication.
    replicated: Vec<Event>,
    /// The events that were on at the primary, by schema and name. None if no agent has listed them
    /// yet.
    pub(crate) listed: Option<BTreeSet<EventName>>,
}

impl Events {
    /// Reads the answers to `sql::events`.
    pub(crate) fn read(answers: &ResultSets) -> Self {
        let rows = rows(answers, 1);
        let of = |wanted: fn(&str) -> bool| {
            let rows = rows.iter().filter(|row| wanted(row.text("status")));
            let events = rows.map(|row| Event {
                name: EventName::read(row),
                definer: row.text("definer").to_owned(),
            });
            events.collect()
        };
        let scheduler = answers.first().and_then(|rows| rows.first());
        Self {
            runs: scheduler.is_some_and(|row| row.is_on("scheduler")),
            listed: None,
            on: of(|status| status == "ENABLED"),
            replicated: of(|status| {
                matches!(status, "SLAVESIDE_DISABLED" | "REPLICA_SIDE_DISABLED")
            }),
        }
    }
}

fn names<'a>(events: impl IntoIterator<Item = &'a Event>) -> String {
    let mut events = events.into_iter();
    let first = events.by_ref().take(NAMED_MAX);
    let first = first.map(|event| format!("{}.{}", event.name.db, event.name.name));
    let mut names = first.collect::<Vec<_>>().join(", ");
    let more = events.count();
    if more > 0 {
        names.push_str(&format!(" and {more} more"));
    }
    names
}

/// Events that the agent must turn on or off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DueEvents {
    pub(crate) events: Vec<Event>,
    /// What an operator must do if that fails.
    pub(crate) error: String,
}

impl Events {
    /// The events that ran at the former primary, and are still off here.
    fn due(&self) -> impl Iterator<Item = &Event> + Clone {
        self.replicated.iter().filter(|event| {
            self.listed
                .iter()
                .any(|listed| listed.contains(&event.name))
        })
    }

    /// At the primary: turns on the events that ran at the former primary.
    pub(crate) fn turning_on(&self) -> Option<DueEvents> {
        let error = format!(
            "scheduled events are off since this instance became primary ({}). Turn them on with ALTER EVENT, or grant \
             the agent's account EVENT and also SET USER (MariaDB), SET_ANY_DEFINER (MySQL 8.2 and newer) or \
             SET_USER_ID (older MySQL)",
            names(self.due())
        );
        let events: Vec<Event> = self.due().cloned().collect();
        (!events.is_empty()).then_some(DueEvents { events, error })
    }

    /// At a replica: turns off the events that would write there.
    pub(crate) fn turning_off(&self) -> Option<DueEvents> {
        let error = format!(
            "scheduled events run on this replica ({}). Turn them off with ALTER EVENT ... DISABLE ON SLAVE, or grant \
             the agent's account EVENT and also SET USER (MariaDB), SET_ANY_DEFINER (MySQL 8.2 and newer) or \
             SET_USER_ID (older MySQL)",
            names(&self.on)
        );
        let events = self.on.clone();
        (self.runs && !events.is_empty()).then_some(DueEvents { events, error })
    }

    /// At the primary: lists the events that are on, if the list differs. A former primary may hold
    /// another list. So each new primary (`is_new`) writes it once, and replication replaces that
    /// list.
    pub(crate) fn listing(&self, is_new: bool) -> Option<BTreeSet<EventName>> {
        let on = self.on.iter().chain(self.due());
        let on: BTreeSet<_> = on.map(|event| event.name.clone()).collect();
        let is_due = match &self.listed {
            Some(listed) => is_new || *listed != on,
            None => self.replicated.is_empty() && !on.is_empty(),
        };
        is_due.then_some(on)
    }

    /// At the primary: what only an operator can do.
    pub(crate) fn remark(&self) -> Option<String> {
        if self.listed.is_none() && !self.replicated.is_empty() {
            // The former primary's agent did not list its events, so nothing shows which of them
            // ran.
            return Some(format!(
                "scheduled events are off because they were replicated ({}). Run ALTER EVENT with ENABLE or DISABLE \
                 for each of them",
                names(&self.replicated)
            ));
        }
        let is_idle = !self.runs && !self.on.is_empty();
        is_idle.then(|| {
            format!(
                "event_scheduler is off, so scheduled events do not run ({}). If they should, set event_scheduler = ON",
                names(&self.on)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_read_and_altered_with_their_definer() {
        let row = |name, status| {
            Row::of(&[
                ("db", "app"),
                ("name", name),
                ("definer", "a@b@%"),
                ("status", status),
            ])
        };
        let rows = vec![
            row("on", "ENABLED"),
            row("off", "DISABLED"),
            row("here", "SLAVESIDE_DISABLED"),
            row("there", "REPLICA_SIDE_DISABLED"),
        ];
        let events = Events::read(&vec![vec![Row::of(&[("scheduler", "ON")])], rows]);
        assert!(events.runs);
        assert_eq!(
            (names(&events.on), names(&events.replicated)),
            ("app.on".to_owned(), "app.here, app.there".to_owned())
        );
        assert_eq!(
            crate::sql::enable_event(&events.on[0]).text(),
            "ALTER DEFINER = `a@b`@`%` EVENT `app`.`on` ENABLE"
        );
        let many = vec![events.on[0].clone(); 5];
        assert_eq!(names(&many), "app.on, app.on, app.on and 2 more");
    }
}
