//! Maintains the accounts that the agent relies on. The agent compares each account with its specification, and repairs
//! any difference.
//!
//! Without this, an account that expired, was dropped or lost its right would keep every replica away. The
//! agent changes only what differs. It never sets the same password twice, because servers that check for
//! reuse refuse that.
//!
//! Each server has its own accounts, so these statements stay out of the binary log.

use std::collections::BTreeSet;

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::connection::{Answers, Denial, Row, Statement};
use super::connections::Connections;
use super::dialect::Dialect;
use super::settings::{Login, Settings};
use super::{DriverError, StoreError};
use tenure_agent::driver::store::Secret;

/// The name prefix of every replica's account.
pub(crate) const REPLICA_PREFIX: &str = "tenure-replica-";

/// The account of the progress probe.
pub(crate) const PROBE: &str = "tenure-probe";

/// The right of a replica's account.
const MAY_REPLICATE: &str = "REPLICATION SLAVE ON *.*";
/// The rights of the probe's account.
const MAY_PROBE: &str = "SELECT, INSERT, UPDATE ON tenure.*";

/// An account as it is on the server.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Account {
    user: String,
    host: String,
    is_locked: bool,
    /// Whether its password never expires.
    is_lasting: bool,
    /// Whether its password has expired, and must be set again.
    is_expired: bool,
    /// Whether the account's password differs from the derived one. False if the server hides the hash.
    is_foreign: bool,
    /// Whether the account has the privileges that it needs.
    is_granted: bool,
    needs_tls: bool,
}

/// The specification of an account: its name, its privileges, and whether it may log in.
#[derive(Debug, Clone, PartialEq, Eq)]
struct AccountSpec {
    user: String,
    grant: &'static str,
    /// Whether the account may log in. None leaves the account locked or unlocked, as it is.
    is_open: Option<bool>,
}

/// Reads the accounts of the agent, the probe and the replicas, and the probe's rights.
fn reading(dialect: Dialect, agent: &str) -> String {
    let agent = quoted_secret(agent);
    let of = format!("WHERE User = {agent} OR User = '{PROBE}' OR User LIKE '{REPLICA_PREFIX}%'");
    let accounts = match dialect {
        Dialect::MariaDb => format!(
            "SELECT User AS user, Host AS host, JSON_VALUE(Priv, '$.account_locked') = 1 AS locked, \
             JSON_VALUE(Priv, '$.password_lifetime') = 0 AS lasting, \
             JSON_VALUE(Priv, '$.password_last_changed') = 0 AS expired, \
             JSON_VALUE(Priv, '$.plugin') = 'mysql_native_password' AS native, \
             IF(User = {agent}, '', JSON_VALUE(Priv, '$.authentication_string')) AS hash, \
             JSON_VALUE(Priv, '$.ssl_type') > 0 AS tls, \
             (JSON_VALUE(Priv, '$.access') & 524288) > 0 AS replicates FROM mysql.global_priv {of}"
        ),
        Dialect::MySql => format!(
            "SELECT User AS user, Host AS host, account_locked = 'Y' AS locked, \
             password_lifetime = 0 AS lasting, password_expired = 'Y' AS expired, \
             ssl_type <> '' AS tls, Repl_slave_priv = 'Y' AS replicates FROM mysql.user {of}"
        ),
    };
    format!(
        "{accounts}; SELECT COUNT(*) AS count FROM mysql.db WHERE Db = 'tenure' AND User = '{PROBE}' \
         AND Host = '%' AND Select_priv = 'Y' AND Insert_priv = 'Y' AND Update_priv = 'Y'"
    )
}

/// Hashes a password as MariaDB does. If MariaDB computed the hash, each check would have to send the password.
fn native_hash(password: &str) -> String {
    let once = digest(&SHA1_FOR_LEGACY_USE_ONLY, password.as_bytes());
    let twice = digest(&SHA1_FOR_LEGACY_USE_ONLY, once.as_ref());
    let digits = twice.as_ref().iter().map(|byte| format!("{byte:02X}"));
    format!("*{}", digits.collect::<String>())
}

/// The clause that says whether an account must use TLS.
pub(crate) fn requirement(tls: bool) -> &'static str {
    if tls { "REQUIRE SSL" } else { "REQUIRE NONE" }
}

fn read(answers: &Answers, secret: &Secret) -> Vec<Account> {
    let probes = answers
        .get(1)
        .and_then(|rows| rows.first()?.number("count"));
    let account = |row: &Row| {
        let user = row.text("user").to_owned();
        let hash = native_hash(&secret.of_account(&user).text());
        Account {
            is_granted: match user == PROBE {
                true => probes == Some(1),
                false => row.is_on("replicates"),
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

/// The steps that repair the accounts, in their order.
fn steps(found: &[Account], wanted: &[AccountSpec], secret: &Secret, tls: bool) -> Vec<Statement> {
    let (mut steps, require) = (Vec::new(), requirement(tls));
    for it in wanted {
        let secret = quoted_secret(&secret.of_account(&it.user).text());
        let name = format!("'{}'@'%'", it.user);
        let mut step = |what: &str, text: String| {
            let what = format!("{what} the account {}", it.user);
            steps.push(Statement { what, text });
        };
        // The server prefers an account with a named host to '%'. So a login would use this other account.
        let is_double = |at: &&Account| at.user == it.user && at.host != "%";
        for other in found.iter().filter(is_double) {
            let host = quoted_secret(&other.host);
            step(
                "dropping a duplicate of",
                format!("DROP USER '{}'@{host}", it.user),
            );
        }
        let known = found.iter().find(|at| at.user == it.user && at.host == "%");
        let Some(known) = known else {
            let locked = if it.is_open == Some(false) {
                " ACCOUNT LOCK"
            } else {
                ""
            };
            let text = format!(
                "CREATE USER IF NOT EXISTS {name} IDENTIFIED BY {secret} {require} PASSWORD EXPIRE NEVER{locked}"
            );
            step("creating", text);
            step(
                "granting privileges to",
                format!("GRANT {} TO {name}", it.grant),
            );
            continue;
        };
        if known.is_expired || known.is_foreign {
            step(
                "setting the password of",
                format!("ALTER USER {name} IDENTIFIED BY {secret}"),
            );
        }
        if !known.is_lasting {
            step(
                "ending password expiry for",
                format!("ALTER USER {name} PASSWORD EXPIRE NEVER"),
            );
        }
        if known.needs_tls != tls {
            step("setting TLS for", format!("ALTER USER {name} {require}"));
        }
        if !known.is_granted {
            step(
                "granting privileges to",
                format!("GRANT {} TO {name}", it.grant),
            );
        }
        match it.is_open {
            Some(true) if known.is_locked => {
                step("unlocking", format!("ALTER USER {name} ACCOUNT UNLOCK"));
            }
            Some(false) if !known.is_locked => {
                step("locking", format!("ALTER USER {name} ACCOUNT LOCK"));
            }
            Some(_) | None => {}
        }
    }
    steps
}

/// The account with which the instance at an endpoint logs in at its primary. The name contains a digest of the
/// endpoint, because MySQL allows only short names.
pub(crate) fn replica_user(endpoint: &tenure_core::Endpoint) -> String {
    let mut digest = tenure_core::Digest::new();
    digest.update(endpoint.as_str().as_bytes());
    format!("{REPLICA_PREFIX}{digest}")
}

/// The login of the progress probe.
pub(crate) fn probe_login(settings: &Settings) -> Login {
    Login {
        username: PROBE.to_owned(),
        password: Some(settings.replication_password.of_account(PROBE)),
    }
}

/// Creates a replica's account if it is missing.
pub(crate) fn creating(settings: &Settings, user: &str) -> Statement {
    let secret = quoted_secret(&settings.replication_password.of_account(user).text());
    let require = requirement(settings.tls.is_some());
    let text = format!(
        "CREATE USER IF NOT EXISTS '{user}'@'%' IDENTIFIED BY {secret} {require} PASSWORD EXPIRE NEVER; \
         GRANT {MAY_REPLICATE} TO '{user}'@'%'"
    );
    Statement::new(format!("creating the account {user}"), text)
}

/// Reads the accounts, and returns the statements that repair them.
///
/// Only the accounts in `members` may log in. Without that list, each account stays locked or unlocked as it is.
pub(crate) async fn repairs(
    connections: &mut Connections,
    settings: &Settings,
    dialect: Dialect,
    members: Option<&BTreeSet<String>>,
    has_old_password: bool,
) -> Result<Vec<Statement>, DriverError> {
    let (secret, agent) = (&settings.replication_password, &settings.login.username);
    let mut found = read(
        &connections
            .send("reading the agent's accounts", &reading(dialect, agent))
            .await?,
        secret,
    );
    found
        .iter_mut()
        .for_each(|it| it.is_foreign |= has_old_password);
    let mut steps = steps(
        &found,
        &wanted(&found, members),
        secret,
        settings.tls.is_some(),
    );
    for own in found
        .iter()
        .filter(|it| it.user == *agent && !it.is_lasting)
    {
        let name = format!("{}@{}", quoted_secret(&own.user), quoted_secret(&own.host));
        let what = format!("ending password expiry for the account {agent}");
        steps.push(Statement::new(
            what,
            format!("ALTER USER {name} PASSWORD EXPIRE NEVER"),
        ));
    }
    Ok(steps)
}

/// Whether the accounts still have the password of an earlier file. MySQL does not show that. So the
/// agent logs in as the probe, whose password derives from the same secret. `tried` is the one that worked last.
pub(crate) async fn has_old_password(
    connections: &Connections,
    settings: &Settings,
    tried: &mut Option<String>,
) -> bool {
    let login = probe_login(settings);
    let secret = login.secret();
    if *tried == secret {
        return false;
    }
    let answered = connections.connector.by(login).open().await;
    if answered.is_ok() {
        *tried = secret;
    }
    matches!(answered, Err(StoreError::Denied(Denial::Login(why))) if !why.starts_with("TLS"))
}

fn wanted(found: &[Account], members: Option<&BTreeSet<String>>) -> Vec<AccountSpec> {
    let replicas = found.iter().map(|it| it.user.clone());
    let mut replicas: BTreeSet<String> = replicas
        .filter(|user| user.starts_with(REPLICA_PREFIX))
        .collect();
    replicas.extend(members.into_iter().flatten().cloned());
    let is_open = |user: &String| members.map(|it| it.contains(user));
    let probe = AccountSpec {
        user: PROBE.to_owned(),
        grant: MAY_PROBE,
        is_open: Some(true),
    };
    let replica = |user: String| AccountSpec {
        is_open: is_open(&user),
        user,
        grant: MAY_REPLICATE,
    };
    std::iter::once(probe)
        .chain(replicas.into_iter().map(replica))
        .collect()
}

/// A password as a plain literal. Statements about accounts accept nothing else.
pub(crate) fn quoted_secret(secret: &str) -> String {
    let escaped = secret.replace('\\', "\\\\").replace('\'', "''");
    format!("'{escaped}'")
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "tenure-replica-1";

    fn account(user: &str) -> Account {
        Account {
            user: user.to_owned(),
            host: "%".to_owned(),
            is_locked: false,
            is_lasting: true,
            is_expired: false,
            is_foreign: false,
            is_granted: true,
            needs_tls: false,
        }
    }

    fn statements_for(found: &[Account], admitted: Option<&BTreeSet<String>>) -> Vec<String> {
        let secret = Secret::given("x".to_owned());
        let steps = steps(found, &wanted(found, admitted), &secret, false);
        steps.into_iter().map(|step| step.text).collect()
    }

    #[test]
    fn correct_accounts_are_left_alone() {
        let found = [account(PROBE), account(ONE)];
        assert!(statements_for(&found, Some(&[ONE.to_owned()].into())).is_empty());
        assert!(statements_for(&found, None).is_empty());
    }

    #[test]
    fn a_missing_account_is_made_with_one_password_statement() {
        let only = BTreeSet::from([ONE.to_owned()]);
        let all = statements_for(&[], Some(&only)).join("\n");
        assert_eq!(all.matches("IDENTIFIED BY").count(), 2, "{all}");
        assert_eq!(all.matches("PASSWORD EXPIRE NEVER").count(), 2, "{all}");
        assert!(all.contains("GRANT REPLICATION SLAVE ON *.* TO 'tenure-replica-1'@'%'"));
    }

    #[test]
    fn each_difference_has_its_own_step() {
        type Change = fn(&mut Account);
        let table: [(Change, &str); 7] = [
            (|it| it.needs_tls = true, "REQUIRE NONE"),
            (|it| it.is_locked = true, "ACCOUNT UNLOCK"),
            (|it| it.is_lasting = false, "PASSWORD EXPIRE NEVER"),
            (|it| it.is_expired = true, "IDENTIFIED BY 'Tn1-"),
            (|it| it.is_foreign = true, "IDENTIFIED BY 'Tn1-"),
            (|it| it.is_granted = false, "GRANT REPLICATION SLAVE"),
            (
                |it| it.host = "10.%".to_owned(),
                "DROP USER 'tenure-replica-1'@'10.%'",
            ),
        ];
        for (change, step) in table {
            let mut one = account(ONE);
            change(&mut one);
            let found = [account(PROBE), one];
            let all = statements_for(&found, Some(&[ONE.to_owned()].into()));
            assert!(
                all.first().is_some_and(|text| text.contains(step)),
                "{all:?}"
            );
        }
        let nobody = BTreeSet::new();
        let all = statements_for(&[account(PROBE), account(ONE)], Some(&nobody));
        assert_eq!(all, ["ALTER USER 'tenure-replica-1'@'%' ACCOUNT LOCK"]);
    }

    #[test]
    fn each_replica_has_its_own_account_with_a_short_name() {
        let one = replica_user(&tenure_core::Endpoint::new("10.0.0.1:3306").unwrap());
        let other = replica_user(&tenure_core::Endpoint::new("10.0.0.2:3306").unwrap());
        assert!(one != other && one.len() <= 32, "{one}");
    }

    #[test]
    fn a_password_cannot_escape_its_literal() {
        assert_eq!(quoted_secret("a'b\\c"), "'a''b\\\\c'");
    }
}
