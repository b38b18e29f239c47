//! The checks of [`Readiness`](super::super::store::Readiness) for Redis.

use redis::{Pipeline, Value};

use super::super::store::MARK;
use super::answer::{Answers, refusal, text};
use super::{Redis, ask};

/// The first three change nothing, but need the same rights as a failover. Two of them end in an error.
const ASKED: [&str; 6] = [
    "REPLICAOF tenure-tries its-rights",
    "CONFIG SET tenure-tries its-rights",
    "CLIENT KILL ID 9223372036854775807",
    "ACL LIST",
    "ACL USERS",
    "CONFIG GET protected-mode",
];

impl Redis {
    pub(super) async fn check_readiness(&mut self) {
        if !self.supervisor.readiness.begin() {
            return;
        }
        let (within, is_managed) = (self.settings.answer_within, self.supervisor.managed);
        let mut pipe = Pipeline::new();
        match is_managed {
            true => pipe.cmd("CLIENT").arg("SETNAME").arg(MARK),
            false => pipe.cmd("CLIENT").arg("LIST"),
        };
        if let Ok(answers) = ask(&mut self.watching, &self.connector, &pipe, within).await {
            let clients = answers.first().and_then(text).unwrap_or_default();
            self.supervisor.readiness.is_taken = clients.contains(&format!(" name={MARK} "));
        }
        if is_managed {
            self.try_rights().await;
        }
    }

    async fn try_rights(&mut self) {
        let mut pipe = Pipeline::new();
        for line in ASKED {
            let (name, rest) = line.split_once(' ').unwrap_or((line, ""));
            pipe.cmd(name).arg(Vec::from_iter(rest.split(' ')));
        }
        let within = self.settings.answer_within;
        let answers = match ask(&mut None, &self.connector, &pipe, within).await {
            Ok(answers) => answers,
            Err(trouble) => {
                let trouble = self.connector.explained(trouble).await;
                return self.supervisor.readiness.not_connected(&trouble);
            }
        };
        let readiness = &mut self.supervisor.readiness;
        readiness.unfit = answers.iter().take(3).find_map(|answer| {
            let Value::ServerError(error) = answer else {
                return None;
            };
            let said = refusal(error);
            let is_missing =
                matches!(error.code(), "NOPERM" | "NOAUTH") || said.contains("unknown command");
            is_missing
                .then(|| format!("its agent could not change its role: {said}; see docs/redis.md"))
        });
        let answers = Answers::new(&ASKED, answers);
        let users: Option<Vec<String>> = answers.texts(3).or_else(|_| answers.texts(4)).ok();
        let is_protected = answers.parameter(5).is_ok_and(|it| it == "yes");
        readiness.logins = users.map(|users| digest(&users, is_protected));
    }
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
