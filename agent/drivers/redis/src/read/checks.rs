//! Checks now what only a failover would show otherwise: commands, rights, certificates and free
//! connections. Each check keeps its own interval and its latest result. They only ask, and return
//! [`Findings`].

use std::time::Duration;

use redis::Value;
use tenure_agent::driver::health::{ConnectionLimit, LimitAction, MARK, Readiness};
use tenure_agent::driver::process::pid::{LocalProcess, is_local};
use tenure_agent::driver::settings::OnRestart;
use tenure_agent::driver::settings::TlsCheck;
use tenure_core::values::ServiceName;
use tokio::time::Instant;

use super::bypass::Bypass;
use super::capabilities::CapabilityCheck;
use super::config_file::{FileWatch, Place};
use crate::commands::{self, RIGHTS_TRIED};
use crate::connection::answer::{Refusal, Replies, text};
use crate::connection::connections::Connections;
use crate::facts::account::PREFIX;
use crate::facts::answers::{CheckOrder, Findings};
use crate::facts::info::Process;
use crate::facts::{MoreClients, Warnings};
use crate::settings::Settings;

/// The commands that a change of role needs. The last one is only for accounts.
const NEEDED: [&str; 6] = ["replicaof", "client", "role", "script", "psync", "acl"];
/// How long the instance's remark names a command that has blocked all others.
const NAMED_FOR: Duration = Duration::from_secs(60);
/// The shortest timeout of the query for a slow command. The agent asks only once, while Redis is
/// still busy.
const NAMED_WITHIN: Duration = Duration::from_secs(1);

/// What the agent has found out about one process of Redis.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// The id of the process, if it runs on this machine.
    pub(crate) process: Option<i32>,
    /// The process, if the agent can watch it, until the supervisor takes it over.
    pub(crate) to_watch: Option<LocalProcess>,
    pub(crate) file: FileWatch,
    bypass: Bypass,
    capabilities: CapabilityCheck,
    missing_commands: Vec<String>,
    /// Whether Redis has denied the latest attempt to read the test write.
    is_get_denied: bool,
    /// How long the instance was busy, until the agent has asked with what.
    pub(crate) was_busy: Option<Duration>,
    /// Why the instance recently did not answer, and when it answered again.
    slow: Option<(String, Instant)>,
    tls: TlsCheck,
    room: ConnectionLimit,
    /// What the latest check of `maxclients` has asked for, until a step tries it.
    more_clients: Option<MoreClients>,
}

/// The instance that is checked.
pub(super) struct Subject<'a> {
    pub(super) process: &'a Process,
    pub(super) service: &'a ServiceName,
    pub(super) settings: &'a Settings,
    pub(super) connections: &'a mut Connections,
    /// It outlasts the process, and the supervisor reports it.
    pub(super) readiness: &'a mut Readiness,
    /// How many test writes the agent has sent so far.
    pub(super) test_writes: u64,
}

impl Checks {
    /// Finds the instance's process by its id. The id counts only if it is proven to be this
    /// instance on this machine.
    fn of(process: &Process, port: u16) -> Self {
        let found = process.id.and_then(|id| LocalProcess::find(id, port));
        // The agent may run as another user, and then cannot see the sockets of the process.
        let local = process
            .id
            .filter(|id| found.is_some() || is_local(*id, port, process.uptime_s));
        Self {
            process: local,
            to_watch: found,
            ..Self::default()
        }
    }

    /// Makes the checks that are due.
    pub(super) async fn run(&mut self, order: &CheckOrder, subject: Subject<'_>) -> Findings {
        let (connections, settings) = (&mut *subject.connections, subject.settings);
        let port = connections.connector.port();
        if order.is_new_process {
            *self = Self::of(subject.process, port);
            self.look_for_commands(connections, settings).await;
        }
        let mut findings = Findings {
            file: self.file.latest(),
            ..Findings::default()
        };
        if order.is_urgent {
            findings.warnings = self.warnings();
            return findings;
        }
        if order.is_managed {
            connections.warm_up().await;
            if settings.on_restart == OnRestart::Fence {
                let place = self.config_place(subject.process, port);
                findings.file = self.file.look(place).await;
            }
            findings.more_clients = self.look_at_clients(connections).await;
        }
        if order.promises_no_loss {
            self.bypass.look(connections, subject.test_writes).await;
        } else {
            self.bypass = Bypass::default();
        }
        if let Some(primary) = &order.linked_to
            && let Some(lacks) = self.capabilities.poll(&connections.connector, primary)
        {
            let is_intended = |name| settings.may_differ.iter().any(|allowed| allowed == name);
            findings.may_reject = Some(!lacks.into_iter().all(is_intended));
        }
        self.name_slow_command(connections).await;
        self.check_tls(connections, settings).await;
        check_readiness(self, order, subject).await;
        findings.warnings = self.warnings();
        findings
    }

    pub(crate) fn config_place(&self, process: &Process, port: u16) -> Place {
        Place {
            file: process.file.clone().into(),
            process: self.process,
            port,
        }
    }

    fn warnings(&self) -> Warnings {
        let slow = self.slow.iter().filter(|(_, at)| at.elapsed() <= NAMED_FOR);
        let mut general = Vec::from_iter(slow.map(|(said, _)| said.clone()));
        general.extend(self.missing_commands.iter().map(|name| {
            format!(
                "the agent needs the command {name}, which this Redis does not have. Give its new name in the \
                 setting `renamed`, or remove its rename-command"
            )
        }));
        if self.is_get_denied {
            let said = "the agent cannot read its test write, so it cannot date a loss and may save data without need. \
                        Grant its user +get and ~tenure:probe:*";
            general.push(said.to_owned());
        }
        general.extend(self.room.said());
        Warnings {
            bypass: self.bypass.warning(),
            tls: self.tls.said(),
            general,
        }
    }

    /// Finds commands that `rename-command` has removed. Redis renames commands only when it
    /// starts.
    async fn look_for_commands(&mut self, connections: &mut Connections, settings: &Settings) {
        let needed = &NEEDED[..NEEDED.len() - usize::from(settings.replication.username.is_some())];
        let names = Vec::from_iter(needed.iter().map(|command| settings.renamed.name(command)));
        // If the agent lacks the right to ask, it notices a missing command only when it needs it.
        let Ok(answers) = connections
            .query(&commands::describe_commands(&names))
            .await
        else {
            return;
        };
        let found = answers
            .get(0)
            .ok()
            .and_then(Value::as_sequence)
            .unwrap_or_default();
        let missing = needed
            .iter()
            .zip(found)
            .filter(|(_, about)| **about == Value::Nil);
        self.missing_commands = missing.map(|(name, _)| name.to_uppercase()).collect();
    }

    /// Notes which command has kept the instance from answering. Its arguments may be private.
    async fn name_slow_command(&mut self, connections: &mut Connections) {
        let Some(busy) = self.was_busy.take() else {
            return;
        };
        let answers = connections
            .query_within(&commands::slow_log(), connections.within.max(NAMED_WITHIN))
            .await;
        let named = answers
            .ok()
            .as_ref()
            .and_then(slowest)
            .unwrap_or("a slow command".to_owned());
        let said = format!(
            "Redis did not respond for {}, because {named} blocked it. See SLOWLOG GET",
            tenure_core::values::Millis(busy.as_secs() * 1_000)
        );
        self.slow = Some((said, Instant::now()));
    }

    /// Checks the certificates, and that the instance would use TLS as a replica.
    async fn check_tls(&mut self, connections: &mut Connections, settings: &Settings) {
        if !self.tls.begin(settings.tls.as_ref()) {
            return;
        }
        self.tls
            .connected(connections.connector.certificate_days().await);
        let answers = connections
            .query(&commands::get_parameter("tls-replication"))
            .await;
        if answers.is_ok_and(|answers| answers.parameter(0).is_ok_and(|value| value == "no")) {
            let said = "this instance cannot replicate over TLS. Set \"tls-replication yes\" in redis.conf";
            self.tls.remarks.push(said.to_owned());
        }
    }

    /// A higher `maxclients`, while few connections are left for replicas and the agent.
    async fn look_at_clients(&mut self, connections: &mut Connections) -> Option<MoreClients> {
        if !self.room.is_due() {
            return self.more_clients;
        }
        let query = commands::info("clients").and(commands::get_parameter("maxclients"));
        let answers = connections.query(&query).await.ok()?;
        let clients = answers.text(0).ok()?;
        let taken = clients
            .lines()
            .find_map(|line| line.strip_prefix("connected_clients:"))?;
        let taken = taken.trim().parse().ok()?;
        let limit = answers.parameter(1).ok()?.parse().ok()?;
        self.room.looked("maxclients", taken, limit);
        self.more_clients = match self.room.needs(taken, limit) {
            LimitAction::Raise(to) => Some(MoreClients { from: limit, to }),
            LimitAction::Nothing | LimitAction::Full => None,
        };
        self.more_clients
    }

    /// Notes that a step is about to raise `maxclients`. If it fails, the next attempt waits for
    /// the next check.
    pub(crate) fn note_raising(&mut self) {
        self.more_clients = None;
    }

    pub(crate) fn note_raised(&mut self, more: MoreClients) {
        self.room.raised(more.from, more.to);
    }
}

fn slowest(slowlog: &Replies) -> Option<String> {
    let entries = slowlog
        .get(0)
        .ok()?
        .as_sequence()?
        .iter()
        .filter_map(Value::as_sequence);
    let took = |entry: &&[Value]| match entry.get(2) {
        Some(Value::Int(took)) => *took,
        Some(_) | None => 0,
    };
    Some(text(entries.max_by_key(took)?.get(3)?.as_sequence()?.first()?)?.to_uppercase())
}

/// Marks the instance, or looks for another agent's mark. Tries the agent's login and rights on a
/// new connection.
async fn check_readiness(checks: &mut Checks, order: &CheckOrder, subject: Subject<'_>) {
    let Subject {
        connections,
        readiness,
        service,
        ..
    } = subject;
    let is_managed = order.is_managed;
    if !readiness.begin() {
        return;
    }
    let marking = if is_managed {
        commands::name_connection(MARK)
    } else {
        commands::list_connections()
    };
    if let Ok(answers) = connections.query(&marking).await {
        readiness.is_taken = answers
            .text(0)
            .is_ok_and(|list| list.contains(&format!(" name={MARK} ")));
    }
    if !is_managed {
        return;
    }
    let query = commands::try_rights()
        .and(commands::list_user_rules())
        .and(commands::list_users())
        .and(commands::get_parameter("protected-mode"))
        .and(commands::get_probe_key(service));
    let answers = match connections
        .connector
        .query_once(&query, connections.within)
        .await
    {
        Ok(answers) => answers,
        Err(error) => {
            return readiness.not_connected(&connections.connector.explained(error).await);
        }
    };
    readiness.unfit = missing_right(&answers).map(|said| {
        format!("the agent would be unable to change this instance's role ({said}). See docs/reference/redis.md for \
             the permissions that it needs")
    });
    // A failover works without this right, so its absence must not make the instance unfit.
    checks.is_get_denied = answers
        .refusal(RIGHTS_TRIED + 3)
        .is_some_and(|refusal| refusal.code == "NOPERM");
    let users = answers
        .texts(RIGHTS_TRIED)
        .or_else(|_| answers.texts(RIGHTS_TRIED + 1));
    let users: Option<Vec<String>> = users.ok();
    let is_protected = answers
        .parameter(RIGHTS_TRIED + 2)
        .is_ok_and(|value| value == "yes");
    readiness.logins = users.map(|users| digest(&users, is_protected));
}

/// The first refusal among the answers to [`commands::try_rights`] that shows a missing right or
/// command.
pub(crate) fn missing_right(answers: &Replies) -> Option<Refusal> {
    let mut refusals = (0..RIGHTS_TRIED).filter_map(|index| answers.refusal(index));
    refusals.find(|refusal| {
        matches!(refusal.code.as_str(), "NOPERM" | "NOAUTH") || refusal.is_unknown_command()
    })
}

/// Covers the names of the users, whether each is on, and their passwords. Versions of Redis print
/// the rights differently, so those are left out. The digest is too short to test a guessed
/// password.
fn digest(users: &[String], is_protected: bool) -> String {
    let mut logins: Vec<String> = users.iter().filter_map(|line| login(line)).collect();
    logins.sort();
    // Protected mode has an effect only while the default user needs no password.
    let is_open = |user: &String| {
        user == "default" || (user.starts_with("default ") && user.contains("nopass"))
    };
    let is_protected = is_protected && logins.iter().any(is_open);
    let sum = crc32c::crc32c(format!("{logins:?} {is_protected}").as_bytes());
    format!("{:03x}", sum & 0xfff)
}

/// None for the accounts that agents make for replicas.
fn login(line: &str) -> Option<String> {
    let mut words = line.strip_prefix("user ").unwrap_or(line).split(' ');
    let name = words.next().filter(|name| !name.starts_with(PREFIX))?;
    let mut kept: Vec<&str> = words
        .filter(|word| word.starts_with('#') || ["on", "nopass"].contains(word))
        .collect();
    kept.sort_unstable();
    kept.insert(0, name);
    Some(kept.join(" "))
}
