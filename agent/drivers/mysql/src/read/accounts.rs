//! Reads the accounts that the agent relies on.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tenure_agent::driver::settings::Secret;
use tenure_client::store::StoreError;

use crate::connection::{Connections, wrong_password};
use crate::facts::accounts::{Account, PROBE};
use crate::facts::dialect::Dialect;
use crate::facts::row::{ResultSets, Row};
use crate::settings::Settings;
use crate::sql;

/// Reads the accounts of the agent, the probe and the replicas.
pub(crate) async fn read(
    connections: &mut Connections,
    settings: &Settings,
    dialect: Dialect,
) -> Result<Vec<Account>, StoreError> {
    let query = sql::accounts(dialect, &settings.login.username);
    let answers = connections
        .read("reading the agent's accounts", &query)
        .await?;
    Ok(parse(&answers, &settings.replication_password))
}

/// Reads the answers to `sql::accounts`.
pub(super) fn parse(answers: &ResultSets, secret: &Secret) -> Vec<Account> {
    let probes = answers
        .get(1)
        .and_then(|rows| rows.first()?.number("count"));
    let account = |row: &Row| {
        let user = row.text("user").to_owned();
        let hash = native_hash(&secret.of_account(&user).text());
        Account {
            is_granted: if user == PROBE {
                probes == Some(1)
            } else {
                row.is_on("replicates")
            },
            user,
            host: row.text("host").to_owned(),
            is_locked: row.is_on("locked"),
            is_lasting: row.is_on("lasting"),
            is_expired: row.is_on("expired"),
            is_foreign: row.is_on("native") && row.text("hash") != hash,
            needs_tls: row.is_on("tls"),
        }
    };
    answers.first().into_iter().flatten().map(account).collect()
}

/// Hashes a password as MariaDB does. If MariaDB computed the hash, each check would have to send
/// the password.
fn native_hash(password: &str) -> String {
    let once = digest(&SHA1_FOR_LEGACY_USE_ONLY, password.as_bytes());
    let twice = digest(&SHA1_FOR_LEGACY_USE_ONLY, once.as_ref());
    let digits = twice.as_ref().iter().map(|byte| format!("{byte:02X}"));
    format!("*{}", digits.collect::<String>())
}

/// Whether the accounts still have the password of an earlier file. MySQL does not show that. So
/// the agent logs in as the probe, whose password derives from the same secret. `tried` is the one
/// that worked last.
pub(crate) async fn has_old_password(
    connections: &Connections,
    settings: &Settings,
    tried: &mut Option<String>,
) -> bool {
    let login = settings.probe_login();
    let secret = login.secret();
    if *tried == secret {
        return false;
    }
    let answered = connections.connector.by(login).open().await;
    if answered.is_ok() {
        *tried = secret;
    }
    answered.is_err_and(|error| wrong_password(&error).is_some())
}
