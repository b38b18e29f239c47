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

use super::connection::{Answers, Row, quoted};
use super::dialect::Dialect;
use super::{DriverError, Mysql};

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
pub(super) struct Events {
    /// Whether the server runs events at all.
    runs: bool,
    on: Vec<Event>,
    /// The events that are off because they arrived by replication.
    replicated: Vec<Event>,
}

/// The queries for the events. [`Events::read`] reads the answers.
pub(super) fn reading(dialect: Dialect) -> &'static str {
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
    pub(super) fn read(answers: &Answers) -> Self {
        let rows = answers.get(1).map(Vec::as_slice).unwrap_or_default();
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

impl Mysql {
    /// At the primary: turns on the events that ran at the former primary, and lists all that are on. Gives a
    /// remark if an operator must act.
    pub(super) async fn events_of_primary(
        &mut self,
        events: &Events,
    ) -> Result<Option<String>, DriverError> {
        let listed = self.listed_events().await?;
        if listed.is_none() && events.on.is_empty() && events.replicated.is_empty() {
            return Ok(None);
        }
        if listed.is_none() && !events.replicated.is_empty() {
            // The former primary's agent did not list its events, so nothing shows which of them ran.
            return Ok(Some(format!(
                "scheduled events are off because they were replicated: {}: run ALTER EVENT with ENABLE or \
                 DISABLE for each of them",
                names(&events.replicated)
            )));
        }
        let listed = listed.unwrap_or_default();
        let replicated = events.replicated.iter();
        let due: Vec<&Event> = replicated
            .filter(|event| listed.contains(&event.key()))
            .collect();
        for event in &due {
            let turned = self
                .send("turning an event on", &event.altered("ENABLE"))
                .await;
            if let Err(error) = turned {
                return Ok(Some(format!(
                    "scheduled events are off since this instance became primary: {}: turn them on with \
                     ALTER EVENT, or grant EVENT and SET USER to the agent's account ({error})",
                    names(due)
                )));
            }
        }
        let on = events.on.iter().chain(due);
        let on: BTreeSet<(String, String)> = on.map(Event::key).collect();
        // A former primary may hold a different list. Replication replaces that list with the one written here.
        if on != listed || self.upkeep.events_of != Some(self.epoch) {
            self.list_events(&on).await?;
            self.upkeep.events_of = Some(self.epoch);
        }
        let idle = !events.runs && !events.on.is_empty();
        Ok(idle.then(|| {
            let names = names(&events.on);
            format!("event_scheduler is off, so these scheduled events do not run: {names}")
        }))
    }

    /// The events that were on at the primary, by schema and name. None if no agent has listed them yet.
    async fn listed_events(&mut self) -> Result<Option<BTreeSet<(String, String)>>, DriverError> {
        let there = "SELECT COUNT(*) AS count FROM information_schema.TABLES \
                     WHERE TABLE_SCHEMA = 'tenure' AND TABLE_NAME = 'events'";
        let answers = self.send("looking for the list of events", there).await?;
        let count = answers
            .first()
            .and_then(|rows| rows.first()?.number("count"));
        if count != Some(1) {
            return Ok(None);
        }
        let text = "SELECT db, name FROM tenure.events";
        let answers = self.send("reading the list of events", text).await?;
        let key = |row: &Row| (row.text("db").to_owned(), row.text("name").to_owned());
        Ok(Some(answers.iter().flatten().map(key).collect()))
    }

    /// Replaces the whole table. Changing single rows would stop a replica that has other rows.
    async fn list_events(&mut self, on: &BTreeSet<(String, String)>) -> Result<(), DriverError> {
        let mut text = format!(
            "DROP TABLE IF EXISTS tenure.events_next, tenure.events_before; \
             CREATE TABLE IF NOT EXISTS tenure.events {COLUMNS}; \
             CREATE TABLE tenure.events_next {COLUMNS}; "
        );
        for (db, name) in on {
            let (db, name) = (quoted(db), quoted(name));
            text.push_str(&format!(
                "INSERT INTO tenure.events_next (db, name) VALUES ({db}, {name}); "
            ));
        }
        text.push_str(
            "RENAME TABLE tenure.events TO tenure.events_before, tenure.events_next TO tenure.events; \
             DROP TABLE tenure.events_before",
        );
        self.send("writing the list of events", &text)
            .await
            .map(drop)
    }

    /// At a former primary: turns events off before its data is compared. An event that still runs writes
    /// rows that no other instance has. Then all data would have to be copied.
    pub(super) async fn events_of_former_primary(
        &mut self,
        dialect: Dialect,
    ) -> Result<(), DriverError> {
        let answers = self.send("reading its events", reading(dialect)).await?;
        // The next observation names the events that stay on.
        self.events_of_replica(dialect, &Events::read(&answers))
            .await
            .map(drop)
    }

    /// At a replica: turns off the events that would write there. Gives a remark if an operator must act.
    pub(super) async fn events_of_replica(
        &mut self,
        dialect: Dialect,
        events: &Events,
    ) -> Result<Option<String>, DriverError> {
        if events.on.is_empty() {
            return Ok(None);
        }
        self.half_opened(dialect).await?;
        let mut refused = None;
        for event in &events.on {
            let text = event.altered("DISABLE ON SLAVE");
            refused = self.unlogged("turning an event off", &text).await.err();
            if refused.is_some() {
                break;
            }
        }
        if dialect == Dialect::MySql {
            self.send("the switch to read-only", dialect.close())
                .await?;
        }
        Ok(refused.filter(|_| events.runs).map(|error| {
            format!(
                "scheduled events run at this replica: {}: turn them off with ALTER EVENT ... DISABLE ON \
                 SLAVE, or grant EVENT and SET USER to the agent's account ({error})",
                names(&events.on)
            )
        }))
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
