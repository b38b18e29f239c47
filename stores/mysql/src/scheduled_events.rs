//! Scheduled events run at the primary, and nowhere else.
//!
//! A replicated event is off at the replica (`SLAVESIDE_DISABLED`), even if it was off at the primary. So
//! after a failover all events are off, and nothing shows which of them ran. The primary's agent therefore
//! lists the events that are on in `tenure.events`. The next primary's agent turns those on.
//!
//! A former primary returns with its events on. Its agent turns them off before they write rows that no other
//! instance has.
//!
//! If the agent's account lacks the right for this, the agent names the events instead.

use std::collections::BTreeSet;

use super::connection::{Answers, Row, Statement, quoted, rows};
use super::dialect::Dialect;
use super::{DriverError, connections::Connections};

/// How many events a remark names.
const NAMED_MAX: usize = 3;

const COLUMNS: &str = "(db VARCHAR(64) NOT NULL, name VARCHAR(64) NOT NULL, PRIMARY KEY (db, name)) \
     ENGINE=InnoDB DEFAULT CHARSET=utf8mb4";

/// An event as the server has it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    db: String,
    name: String,
    definer: String,
}

impl Event {
    fn key(&self) -> (String, String) {
        (self.db.clone(), self.name.clone())
    }

    /// The statement that turns the event on or off. It keeps the definer.
    fn altered(&self, how: &str) -> String {
        let (user, host) = self
            .definer
            .rsplit_once('@')
            .unwrap_or((&self.definer, "%"));
        let name = |text: &str| format!("`{}`", text.replace('`', "``"));
        let (user, host) = (name(user), name(host));
        let (db, event) = (name(&self.db), name(&self.name));
        format!("ALTER DEFINER = {user}@{host} EVENT {db}.{event} {how}")
    }
}

/// The events of a server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Events {
    /// Whether the server runs events at all.
    runs: bool,
    on: Vec<Event>,
    /// The events that are off because they arrived by replication.
    replicated: Vec<Event>,
    /// The events that were on at the primary, by schema and name. None if no agent has listed them yet.
    listed: Option<BTreeSet<(String, String)>>,
}

/// The queries for the events. [`Events::read`] reads the answers.
fn reading(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::MariaDb => {
            "SELECT @@event_scheduler AS scheduler; \
             SELECT db, name, definer, status FROM mysql.event ORDER BY db, name"
        }
        Dialect::MySql => {
            "SELECT @@event_scheduler AS scheduler; \
             SELECT EVENT_SCHEMA AS db, EVENT_NAME AS name, DEFINER AS definer, STATUS AS status \
             FROM information_schema.EVENTS ORDER BY EVENT_SCHEMA, EVENT_NAME"
        }
    }
}

impl Events {
    fn read(answers: &Answers) -> Self {
        let rows = rows(answers, 1);
        let of = |wanted: fn(&str) -> bool| {
            let rows = rows.iter().filter(|row| wanted(row.text("status")));
            let events = rows.map(|row| Event {
                db: row.text("db").to_owned(),
                name: row.text("name").to_owned(),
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
    let first = first.map(|event| format!("{}.{}", event.db, event.name));
    let mut names = first.collect::<Vec<_>>().join(", ");
    let more = events.count();
    if more > 0 {
        names.push_str(&format!(" and {more} more"));
    }
    names
}

/// Statements on events, and what an operator must do if they fail.
pub(crate) type Change = (String, Vec<Statement>);

impl Events {
    pub(crate) async fn of(
        connections: &mut Connections,
        dialect: Dialect,
    ) -> Result<Self, DriverError> {
        let there = "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'tenure' AND TABLE_NAME = 'events'";
        let answers = connections
            .send(
                "reading the scheduled events",
                &format!("{}; {there}", reading(dialect)),
            )
            .await?;
        let mut events = Self::read(&answers);
        if !rows(&answers, 2).is_empty() {
            let answers = connections
                .send(
                    "reading tenure.events",
                    "SELECT db, name FROM tenure.events",
                )
                .await?;
            let key = |row: &Row| (row.text("db").to_owned(), row.text("name").to_owned());
            events.listed = Some(rows(&answers, 0).iter().map(key).collect());
        }
        Ok(events)
    }

    /// The events that ran at the former primary, and are still off here.
    fn due(&self) -> impl Iterator<Item = &Event> + Clone {
        self.replicated
            .iter()
            .filter(|event| self.listed.iter().any(|it| it.contains(&event.key())))
    }

    /// At the primary: turns on the events that ran at the former primary.
    pub(crate) fn turning_on(&self) -> Option<Change> {
        let error = format!(
            "scheduled events are off since this instance became primary ({}). Turn them on with ALTER EVENT, or grant \
             the agent's account EVENT and also SET USER (MariaDB), SET_ANY_DEFINER (MySQL 8.2 and newer) or \
             SET_USER_ID (older MySQL)",
            names(self.due())
        );
        let all: Vec<_> = self
            .due()
            .map(|it| Statement::new("enabling a scheduled event", it.altered("ENABLE")))
            .collect();
        (!all.is_empty()).then_some((error, all))
    }

    /// At a replica: turns off the events that would write there.
    pub(crate) fn turning_off(&self) -> Option<Change> {
        let error = format!(
            "scheduled events run on this replica ({}). Turn them off with ALTER EVENT ... DISABLE ON SLAVE, or grant \
             the agent's account EVENT and also SET USER (MariaDB), SET_ANY_DEFINER (MySQL 8.2 and newer) or \
             SET_USER_ID (older MySQL)",
            names(&self.on)
        );
        let all = self.on.iter().map(|it| {
            Statement::new(
                "disabling a scheduled event",
                it.altered("DISABLE ON SLAVE"),
            )
        });
        (self.runs && !self.on.is_empty()).then(|| (error, all.collect()))
    }

    /// At the primary: lists the events that are on, if the list differs. A former primary may hold another list. So
    /// each new primary (`is_new`) writes it once, and replication replaces that list.
    pub(crate) fn listing(&self, is_new: bool) -> Option<Statement> {
        let on: BTreeSet<_> = self.on.iter().chain(self.due()).map(Event::key).collect();
        let is_due = match &self.listed {
            Some(listed) => is_new || *listed != on,
            None => self.replicated.is_empty() && !on.is_empty(),
        };
        // This replaces the whole table. Changing single rows would stop a replica that has other rows.
        let row = |(db, name): &(String, String)| {
            format!(
                "INSERT INTO tenure.events_next (db, name) VALUES ({}, {}); ",
                quoted(db),
                quoted(name)
            )
        };
        let text = format!(
            "DROP TABLE IF EXISTS tenure.events_next, tenure.events_before; \
             CREATE TABLE IF NOT EXISTS tenure.events {COLUMNS}; CREATE TABLE tenure.events_next {COLUMNS}; {}\
             RENAME TABLE tenure.events TO tenure.events_before, tenure.events_next TO tenure.events; \
             DROP TABLE tenure.events_before",
            on.iter().map(row).collect::<String>()
        );
        is_due.then(|| Statement::new("writing tenure.events", text))
    }

    /// At the primary: what only an operator can do.
    pub(crate) fn remark(&self) -> Option<String> {
        if self.listed.is_none() && !self.replicated.is_empty() {
            // The former primary's agent did not list its events, so nothing shows which of them ran.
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
            events.on[0].altered("ENABLE"),
            "ALTER DEFINER = `a@b`@`%` EVENT `app`.`on` ENABLE"
        );
        let many = vec![events.on[0].clone(); 5];
        assert_eq!(names(&many), "app.on, app.on, app.on and 2 more");
    }
}
