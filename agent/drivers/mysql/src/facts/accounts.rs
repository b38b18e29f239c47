//! The accounts that the agent relies on. The agent compares each account with its specification,
//! and repairs any difference.
//!
//! Without this, an account that expired, was dropped or lost its right would keep every replica
//! away. The agent changes only what differs. It never sets the same password twice, because
//! servers that check for reuse refuse that.
//!
//! Each server has its own accounts, so these statements stay out of the binary log.

use std::collections::BTreeSet;
use std::fmt;

use tenure_agent::driver::members::{AccountOrder, AccountState, account_orders};

use super::Setup;

/// The name prefix of every replica's account.
pub(crate) const REPLICA_PREFIX: &str = "tenure-replica-";

/// The account of all replicas that follow without acknowledging.
pub(crate) const READER: &str = "tenure-replica-reader";

/// The account of the progress probe.
pub(crate) const PROBE: &str = "tenure-probe";

/// The account with which the proxies of MariaDB read its counters. It has no privileges.
pub(crate) const PROXY: &str = "tenure-proxy";

/// An account as it is on the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Account {
    pub(crate) user: String,
    pub(crate) host: String,
    pub(crate) is_locked: bool,
    /// Whether its password never expires.
    pub(crate) is_lasting: bool,
    /// Whether its password has expired, and must be set again.
    pub(crate) is_expired: bool,
    /// Whether the account's password differs from the derived one. False if the server hides the
    /// hash.
    pub(crate) is_foreign: bool,
    /// Whether the account has the privileges that it needs.
    pub(crate) is_granted: bool,
    pub(crate) needs_tls: bool,
}

/// The specification of an account: its name, and whether it may log in.
#[derive(Debug, Clone, PartialEq, Eq)]
struct AccountSpec {
    user: String,
    /// None leaves the account locked or unlocked, as it is.
    order: Option<AccountOrder>,
}

/// One repair of an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AccountChange {
    Create { is_locked: bool },
    Grant,
    DropDuplicate { host: String },
    SetPassword,
    EndExpiry { host: String },
    SetTls,
    Unlock,
    Lock,
}

/// The words before "the account" in a description.
impl fmt::Display for AccountChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Create { .. } => "creating",
            Self::Grant => "granting privileges to",
            Self::DropDuplicate { .. } => "dropping a duplicate of",
            Self::SetPassword => "setting the password of",
            Self::EndExpiry { .. } => "ending password expiry for",
            Self::SetTls => "setting TLS for",
            Self::Unlock => "unlocking",
            Self::Lock => "locking",
        })
    }
}

/// What the accounts must be like.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AccountRules<'a> {
    /// The user of all agents.
    pub(crate) agent: &'a str,
    /// Only these replicas may log in. Without that list, each account stays locked or unlocked as
    /// it is.
    pub(crate) members: Option<&'a BTreeSet<String>>,
    pub(crate) needs_tls: bool,
}

/// The repairs of all accounts, in their order.
pub(crate) fn repairs(found: &[Account], rules: AccountRules<'_>) -> Vec<Setup> {
    let mut repairs = Vec::new();
    for spec in wanted(found, rules.members) {
        for change in changes(found, &spec, rules) {
            let user = spec.user.clone();
            repairs.push(Setup::Account { user, change });
        }
    }
    for own in found {
        if own.user == rules.agent && !own.is_lasting {
            let host = own.host.clone();
            repairs.push(Setup::Account {
                user: own.user.clone(),
                change: AccountChange::EndExpiry { host },
            });
        }
    }
    repairs
}

fn changes(found: &[Account], spec: &AccountSpec, rules: AccountRules<'_>) -> Vec<AccountChange> {
    let mut changes = Vec::new();
    let mut known = None;
    for account in found.iter().filter(|account| account.user == spec.user) {
        if account.host == "%" {
            known = Some(account);
        } else {
            // The server prefers an account with a named host to '%'. So a login would use this
            // other account.
            let host = account.host.clone();
            changes.push(AccountChange::DropDuplicate { host });
        }
    }
    let Some(known) = known else {
        let is_locked = !matches!(spec.order, Some(AccountOrder::Create | AccountOrder::Open));
        changes.extend([AccountChange::Create { is_locked }, AccountChange::Grant]);
        return changes;
    };
    if known.is_expired || known.is_foreign {
        changes.push(AccountChange::SetPassword);
    }
    if !known.is_lasting {
        let host = known.host.clone();
        changes.push(AccountChange::EndExpiry { host });
    }
    if known.needs_tls != rules.needs_tls {
        changes.push(AccountChange::SetTls);
    }
    if !known.is_granted {
        changes.push(AccountChange::Grant);
    }
    match spec.order {
        Some(AccountOrder::Open) if known.is_locked => changes.push(AccountChange::Unlock),
        Some(AccountOrder::Close) => changes.push(AccountChange::Lock),
        Some(_) | None => {}
    }
    changes
}

/// The account with which the instance at an endpoint logs in at its primary. The name contains a
/// digest of the endpoint, because MySQL allows only short names.
pub(crate) fn replica_user(endpoint: &tenure_core::values::Endpoint) -> String {
    let mut digest = tenure_core::values::Digest::new();
    digest.update(endpoint.as_str().as_bytes());
    format!("{REPLICA_PREFIX}{digest}")
}

fn wanted(found: &[Account], members: Option<&BTreeSet<String>>) -> Vec<AccountSpec> {
    let replicas = || {
        let is_replicas = |account: &&Account| account.user.starts_with(REPLICA_PREFIX);
        found.iter().filter(is_replicas)
    };
    let state = |account: &Account| match account.is_locked {
        true => (account.user.clone(), AccountState::Locked),
        false => (account.user.clone(), AccountState::Open),
    };
    let of_members = replicas().filter(|account| account.host == "%" && account.user != READER);
    let states = of_members.map(state).collect();
    let orders = members.map(|members| account_orders(members, &states));
    let mut users = BTreeSet::from_iter(replicas().map(|account| account.user.as_str()));
    users.extend(members.into_iter().flatten().map(String::as_str));
    let spec = |user: &str| AccountSpec {
        user: user.to_owned(),
        order: match (user, &orders) {
            (PROBE, _) | (READER, Some(_)) => Some(AccountOrder::Open),
            (_, Some(orders)) => orders.get(user).copied(),
            (_, None) => None,
        },
    };
    std::iter::once(PROBE).chain(users).map(spec).collect()
}

#[cfg(test)]
mod tests {
    use tenure_agent::driver::settings::Secret;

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
        let rules = AccountRules {
            agent: "tenure",
            members: admitted,
            needs_tls: false,
        };
        let text = |setup| crate::sql::set_up(setup, &secret, None).text().to_owned();
        repairs(found, rules).iter().map(text).collect()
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
            (|account| account.needs_tls = true, "REQUIRE NONE"),
            (|account| account.is_locked = true, "ACCOUNT UNLOCK"),
            (
                |account| account.is_lasting = false,
                "PASSWORD EXPIRE NEVER",
            ),
            (|account| account.is_expired = true, "IDENTIFIED BY 'Tn1-"),
            (|account| account.is_foreign = true, "IDENTIFIED BY 'Tn1-"),
            (
                |account| account.is_granted = false,
                "GRANT REPLICATION SLAVE",
            ),
            (
                |account| account.host = "10.%".to_owned(),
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
        let one = replica_user(&tenure_core::values::Endpoint::new("10.0.0.1:3306").unwrap());
        let other = replica_user(&tenure_core::values::Endpoint::new("10.0.0.2:3306").unwrap());
        assert!(one != other && one.len() <= 32, "{one}");
    }
}
