//! Checks now what only a failover would show otherwise: commands, rights, certificates and free connections.

use std::collections::BTreeSet;
use std::time::Duration;

use redis::{Pipeline, Value};
use tenure_agent::driver::store::{
    ConnectionLimit, Every, LimitAction, MARK, Supervisor, TlsCheck, warn,
};
use tenure_core::agent::Observation;
use tokio::time::Instant;

use super::answer::{Answers, commands, refusal, text};
use super::barrier::past_the_proxies;
use super::connection::ask;
use super::connections::Connections;
use super::members::clients;
use super::settings::Settings;

/// The commands that a change of role needs. The last one is only for accounts.
const NEEDED: [&str; 6] = ["replicaof", "client", "role", "script", "psync", "acl"];
/// These change nothing, but need the same rights as a failover. Two of them end in an error.
pub(crate) const TRIED: [&str; 4] = [
    "REPLICAOF tenure-tries its-rights",
    "CONFIG SET tenure-tries its-rights",
    "CLIENT KILL ID 9223372036854775807",
    "CLIENT SETNAME tenure-tries",
];
const ASKED: [&str; 3] = ["ACL LIST", "ACL USERS", "CONFIG GET protected-mode"];
/// How long the instance's remark names a command that has blocked all others.
const NAMED_FOR: Duration = Duration::from_secs(60);
/// The shortest timeout of the query for a slow command. The agent asks only once, while Redis is still busy.
const NAMED_WITHIN: Duration = Duration::from_secs(1);

/// How often a primary's agent lists all clients, if a durable proxy is in use. Redis serves nobody meanwhile.
const CLIENTS_EVERY: Duration = Duration::from_secs(5);

/// What the agent has found out about one process of Redis.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// The id of the process, if it runs on this machine. None before the agent has looked.
    pub(crate) process: Option<Option<i32>>,
    /// When the accounts of the attached replicas are read.
    pub(crate) attachments: Every,
    pub(crate) relinking: super::relink::Relinking,
    missing_commands: Vec<String>,
    /// Why the instance recently did not answer, and when it answered again.
    slow: Option<(String, Instant)>,
    tls: TlsCheck,
    room: ConnectionLimit,
    listing: Every,
    /// The machines that were past the proxies at the two latest listings. One listing may miss a proxy that reconnects.
    direct: [BTreeSet<String>; 2],
}

impl Checks {
    pub(crate) fn of(process: Option<i32>) -> Self {
        Self {
            process: Some(process),
            ..Self::default()
        }
    }

    /// Makes the checks that are due, and adds all warnings to the observation.
    pub(crate) async fn run(
        &mut self,
        connections: &mut Connections,
        settings: &Settings,
        may_change: bool,
        seen: &mut Observation,
    ) {
        self.slow.take_if(|(_, at)| at.elapsed() > NAMED_FOR);
        warn(seen, self.slow.as_ref().map(|(said, _)| said.clone()));
        for name in &self.missing_commands {
            let said = format!(
                "the agent needs the command {name}, which this Redis does not have. Give its new name in the \
                 setting `renamed`, or remove its rename-command"
            );
            warn(seen, Some(said));
        }
        if seen.health.serves() {
            self.check_tls(connections, settings).await;
            warn(seen, self.tls.said());
        }
        if may_change && self.room.is_due() {
            self.keep_room(connections).await;
        }
        warn(seen, self.room.said());
    }

    /// The warning about clients of this primary that do not use a durable proxy.
    pub(crate) async fn direct_clients(&mut self, connections: &mut Connections) -> Option<String> {
        if self.listing.is_due(CLIENTS_EVERY) {
            self.direct.swap(0, 1);
            self.direct[1] = list_direct(connections).await.unwrap_or_default();
        }
        let [before, now] = &self.direct;
        let named = Vec::from_iter(before.intersection(now).take(3).map(String::as_str)).join(", ");
        (!named.is_empty()).then(|| {
            format!("clients at {named} bypass the durable proxy, so a failover can lose their last writes. Connect them \
                 through a proxy")
        })
    }

    /// Finds commands that `rename-command` has removed. Redis renames commands only when it starts.
    pub(crate) async fn look_for_commands(
        &mut self,
        connections: &mut Connections,
        settings: &Settings,
    ) {
        let needed = &NEEDED[..NEEDED.len() - usize::from(settings.replication.username.is_some())];
        let mut pipe = Pipeline::new();
        let names = needed.iter().map(|it| settings.renamed.name(it));
        pipe.cmd("COMMAND").arg("INFO").arg(Vec::from_iter(names));
        // If the agent lacks the right to ask, it notices a missing command only when it needs it.
        let Ok(answers) = connections.ask(&pipe).await else {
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
    pub(crate) async fn name_slow_command(
        &mut self,
        connections: &mut Connections,
        busy: Duration,
    ) {
        let answers = connections
            .ask_within(
                &commands(&["SLOWLOG GET 8"]),
                connections.within.max(NAMED_WITHIN),
            )
            .await;
        let named = answers
            .ok()
            .as_ref()
            .and_then(slowest)
            .unwrap_or("a slow command".to_owned());
        let said = format!(
            "Redis did not respond for {}, because {named} blocked it. See SLOWLOG GET",
            tenure_core::Millis(busy.as_secs() * 1_000)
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
            .ask(&commands(&["CONFIG GET tls-replication"]))
            .await;
        if answers.is_ok_and(|it| it.parameter(0).is_ok_and(|it| it == "no")) {
            let said = "this instance cannot replicate over TLS. Set \"tls-replication yes\" in redis.conf";
            self.tls.remarks.push(said.to_owned());
        }
    }

    /// Raises `maxclients` while few connections are left for replicas and the agent.
    async fn keep_room(&mut self, connections: &mut Connections) -> Option<()> {
        let answers = connections
            .ask(&commands(&["INFO clients", "CONFIG GET maxclients"]))
            .await
            .ok()?;
        let clients = answers.text(0).ok()?;
        let taken = clients
            .lines()
            .find_map(|line| line.strip_prefix("connected_clients:"))?;
        let (taken, mut limit) = (
            taken.trim().parse().ok()?,
            answers.parameter(1).ok()?.parse().ok()?,
        );
        if let LimitAction::Raise(to) = self.room.needs(taken, limit) {
            let raised = connections
                .ask(&commands(&[&format!("CONFIG SET maxclients {to}")]))
                .await;
            if raised.is_ok_and(|it| it.all_done().is_ok()) {
                self.room.raised(limit, to);
                limit = to;
            }
        }
        self.room.looked("maxclients", taken, limit);
        Some(())
    }
}

async fn list_direct(connections: &mut Connections) -> Option<BTreeSet<String>> {
    let stats = connections
        .ask(&commands(&["INFO commandstats"]))
        .await
        .ok()?;
    stats.text(0).ok()?.find("cmdstat_spublish:")?;
    let list = connections
        .ask(&commands(&["CLIENT LIST TYPE normal"]))
        .await
        .ok()?;
    Some(past_the_proxies(&clients(&list.text(0).ok()?)))
}

fn slowest(slowlog: &Answers) -> Option<String> {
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

/// Marks the instance, or looks for another agent's mark. Tries the agent's login and rights on a new connection.
pub(crate) async fn check_readiness(connections: &mut Connections, supervisor: &mut Supervisor) {
    let (is_managed, readiness) = (supervisor.managed, &mut supervisor.readiness);
    if !readiness.begin() {
        return;
    }
    let naming = format!("CLIENT SETNAME {MARK}");
    if let Ok(answers) = connections
        .ask(&commands(&[if is_managed {
            &naming
        } else {
            "CLIENT LIST"
        }]))
        .await
    {
        readiness.is_taken = answers
            .text(0)
            .is_ok_and(|it| it.contains(&format!(" name={MARK} ")));
    }
    if !is_managed {
        return;
    }
    let pipe = commands(&[&TRIED[..], &ASKED].concat());
    let answers = match ask(&mut None, &connections.connector, &pipe, connections.within).await {
        Ok(answers) => answers,
        Err(error) => {
            return readiness.not_connected(&connections.connector.explained(error).await);
        }
    };
    readiness.unfit = missing_right(&answers).map(|said| {
        format!("the agent would be unable to change this instance's role ({said}). See docs/guides/redis.md for the \
             permissions that it needs")
    });
    let answers = Answers::new(&pipe, answers);
    let users: Option<Vec<String>> = answers.texts(4).or_else(|_| answers.texts(5)).ok();
    let is_protected = answers.parameter(6).is_ok_and(|it| it == "yes");
    readiness.logins = users.map(|users| digest(&users, is_protected));
}

/// The first refusal among the answers to [`TRIED`] that shows a missing right or command.
pub(crate) fn missing_right(answers: &[Value]) -> Option<String> {
    answers.iter().take(TRIED.len()).find_map(|answer| {
        let Value::ServerError(error) = answer else {
            return None;
        };
        let said = refusal(error);
        (matches!(error.code(), "NOPERM" | "NOAUTH") || said.contains("unknown command"))
            .then_some(said)
    })
}

/// Covers the names of the users, whether each is on, and their passwords. Versions of Redis print the rights
/// differently, so those are left out. The digest is too short to test a guessed password.
fn digest(users: &[String], is_protected: bool) -> String {
    let mut logins: Vec<String> = users.iter().filter_map(|it| login(it)).collect();
    logins.sort();
    // Protected mode has an effect only while the default user needs no password.
    let is_open =
        |it: &String| it == "default" || (it.starts_with("default ") && it.contains("nopass"));
    let is_protected = is_protected && logins.iter().any(is_open);
    let sum = crc32c::crc32c(format!("{logins:?} {is_protected}").as_bytes());
    format!("{:03x}", sum & 0xfff)
}

/// None for the accounts that agents make for replicas.
fn login(line: &str) -> Option<String> {
    let mut words = line.strip_prefix("user ").unwrap_or(line).split(' ');
    let name = words
        .next()
        .filter(|it| !it.starts_with(super::account::PREFIX))?;
    let mut kept: Vec<&str> = words
        .filter(|it| it.starts_with('#') || ["on", "nopass"].contains(it))
        .collect();
    kept.sort_unstable();
    kept.insert(0, name);
    Some(kept.join(" "))
}
