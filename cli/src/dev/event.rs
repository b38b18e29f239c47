//! The events of the demo cluster: a line for people, and a JSON object for programs.

mod shape;

use super::kind::Kind;
use serde_json::Value;
use std::{fmt, time::Duration};

/// What a process runs: a server, an agent or an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Who {
    /// The server with this id.
    Server(u64),
    /// The agent of a node.
    Agent(&'static str),
    /// The instance of the real service on a node.
    Store(Kind, &'static str),
}

/// An event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A process was started.
    Started {
        /// The server, agent or instance that started.
        who: Who,
        /// The id of the new process.
        pid: u32,
        /// Whether this start is a restart.
        again: bool,
    },
    /// A process ended, although `dev` did not stop it.
    Died {
        /// The server, agent or instance that died.
        who: Who,
        /// The id that the process had.
        pid: u32,
        /// The exit code or signal, as text.
        how: String,
        /// How soon `dev` restarts the process. None for instances, which their agents restart.
        restart_after: Option<Duration>,
    },
    /// The cluster is ready and contains the example.
    Ready {
        /// The server that leads.
        leader: Option<u64>,
        /// The process id of the leader.
        pid: Option<u32>,
        /// The API addresses of the servers.
        servers: String,
    },
    /// Another server became leader and has acknowledged a write.
    Leads {
        /// The new leader.
        server: u64,
        /// The new leader's process id, for the next `kill`.
        pid: Option<u32>,
        /// The new leader's Raft term.
        term: u64,
        /// The old leader, if it no longer answers.
        lost: Option<u64>,
        /// How long no write was acknowledged. None when the writer noticed no gap.
        gap: Option<Duration>,
        /// How many acknowledged writes the writer checked afterwards. All were found.
        found: Option<u64>,
    },
    /// A service has a new primary.
    Primary(Primary),
    /// The new primary takes writes.
    Serves {
        /// The service, node and epoch of the new primary.
        primary: Primary,
        /// The new primary's process id, for the next `kill`.
        pid: Option<u32>,
    },
    /// The receipt of a change of primary.
    Receipt(Receipt),
    /// The writer of the service continues at another primary.
    Resumed(Resumed),
    /// Writes fail, or an acknowledged write is missing.
    Trouble {
        /// A description of the problem, for people.
        what: String,
    },
}

/// A primary and its epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Primary {
    /// The name of the service.
    pub service: String,
    /// The name of the primary's node.
    pub node: String,
    /// The epoch in which the node is primary.
    pub epoch: u64,
}

/// The receipt of a change of primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The new primary.
    pub primary: Primary,
    /// The text for people.
    pub lines: Vec<String>,
    /// The record for programs, as `tenure receipts --json` prints it.
    pub shape: Value,
}

/// Where the writer continues, and which write it found there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resumed {
    /// The kind of the service that the writer writes to.
    pub kind: Kind,
    /// The node of the new primary.
    pub node: String,
    /// The epoch of the new primary.
    pub epoch: u64,
    /// The time from the last acknowledged write before the move to the first one after it.
    pub gap: Duration,
    /// The last write that was acknowledged before the move, if the new primary has it. None when it is lost.
    pub found: Option<u64>,
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(id) => write!(f, "server {id}"),
            Self::Agent(node) => write!(f, "the agent of {node}"),
            Self::Store(kind, node) => write!(f, "{} on {node}", kind.name()),
        }
    }
}

impl Event {
    /// The line for people.
    pub fn text(&self) -> String {
        match self {
            Self::Started { who, pid, again } => started(*who, *pid, *again),
            Self::Died {
                who,
                pid,
                how,
                restart_after,
            } => died(*who, *pid, how, *restart_after),
            Self::Ready {
                leader,
                pid,
                servers,
            } => ready(*leader, *pid, servers),
            Self::Leads {
                server,
                term,
                lost,
                gap,
                found,
                ..
            } => leads(*server, *term, *lost, *gap, *found),
            Self::Primary(primary) => primary.is("is primary of"),
            Self::Serves { primary, pid } => {
                let kill =
                    pid.map_or_else(String::new, |pid| format!("; kill it with: kill -9 {pid}"));
                format!("{}{kill}", primary.is("serves"))
            }
            Self::Receipt(receipt) => receipt.lines.join("; "),
            Self::Resumed(resumed) => resumed.text(),
            Self::Trouble { what } => what.clone(),
        }
    }

    /// The text for people in several lines, for events that are too long for one.
    pub fn rows(&self) -> Vec<String> {
        if let Self::Receipt(receipt) = self {
            return receipt.lines.clone();
        }
        vec![self.text()]
    }

    /// Whether the live view lists the event. Events whose result the view shows anyway are left out.
    pub fn is_news(&self, kind: Kind) -> bool {
        match self {
            Self::Started { who, again, .. } => *again && !matches!(who, Who::Store(..)),
            Self::Primary(primary) => primary.service != kind.name(),
            Self::Ready { .. } | Self::Serves { .. } => false,
            Self::Died { .. }
            | Self::Leads { .. }
            | Self::Receipt(_)
            | Self::Resumed(_)
            | Self::Trouble { .. } => true,
        }
    }
}

impl Primary {
    fn is(&self, what: &str) -> String {
        let Self {
            service,
            node,
            epoch,
        } = self;
        format!("{node} {what} {service} now, epoch {epoch}")
    }
}

impl Resumed {
    fn text(&self) -> String {
        let (gap, node) = (millis(self.gap), &self.node);
        let found = match self.found {
            Some(found) => format!("acknowledged write {found} is there"),
            None => "an acknowledged write is LOST".to_owned(),
        };
        format!("writes resumed on {node} after {gap} ms; {found}")
    }
}

fn started(who: Who, pid: u32, again: bool) -> String {
    let again = if again { " again" } else { "" };
    let then = match who {
        Who::Server(_) if !again.is_empty() => ": it catches up by itself",
        Who::Store(..) if !again.is_empty() => ", by its agent",
        Who::Server(_) | Who::Agent(_) | Who::Store(..) => "",
    };
    format!("{who} started{again}, pid {pid}{then}")
}

fn died(who: Who, pid: u32, how: &str, restart_after: Option<Duration>) -> String {
    let then = match restart_after {
        Some(after) => format!("; restarted in {} s", after.as_secs()),
        None => String::new(),
    };
    format!("{who} (pid {pid}) died: {how}{then}")
}

fn ready(leader: Option<u64>, pid: Option<u32>, servers: &str) -> String {
    let mut text = format!("ready: ask {servers}");
    if let (Some(leader), Some(pid)) = (leader, pid) {
        text.push_str(&format!(
            "; server {leader} leads, kill it with: kill -9 {pid}"
        ));
    }
    text
}

fn leads(
    server: u64,
    term: u64,
    lost: Option<u64>,
    gap: Option<Duration>,
    found: Option<u64>,
) -> String {
    let mut text = match lost {
        Some(_) => format!("leader lost: server {server} leads now"),
        None => format!("server {server} leads now, in term {term}"),
    };
    if let Some(gap) = gap {
        text.push_str(&format!(", writes resumed after {} ms", millis(gap)));
    }
    if found.is_some() {
        text.push_str("; none lost");
    }
    text
}

/// Whole milliseconds.
pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_leader_is_reported_with_the_gap() {
        let event = Event::Leads {
            server: 2,
            pid: Some(7),
            term: 5,
            lost: Some(1),
            gap: Some(Duration::from_millis(240)),
            found: Some(99),
        };
        let text = "leader lost: server 2 leads now, writes resumed after 240 ms; none lost";
        assert_eq!(event.text(), text);
        let shape = serde_json::to_value(event.shape(Duration::from_secs(1))).unwrap();
        assert_eq!(
            (&shape["event"], &shape["gap_ms"], &shape["at_ms"]),
            (&"leads".into(), &240.into(), &1000.into())
        );
    }

    #[test]
    fn a_dead_store_is_left_to_its_agent() {
        let event = Event::Died {
            who: Who::Store(Kind::Redis, "db-1"),
            pid: 7,
            how: "killed (SIGKILL)".to_owned(),
            restart_after: None,
        };
        let text = "redis-server on db-1 (pid 7) died: killed (SIGKILL)";
        assert_eq!(event.text(), text);
        let shape = serde_json::to_value(event.shape(Duration::ZERO)).unwrap();
        assert_eq!(
            (&shape["process"], &shape["node"], &shape["server"]),
            (&"store".into(), &"db-1".into(), &Value::Null)
        );
    }
}
