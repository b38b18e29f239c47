//! Describes a primary's replicas and accounts to [`tenure_agent::driver::members`], which decides
//! who may stay.
//!
//! Redis closes the connections of an account when that is deleted, so the agent never locks one.
//! If all replicas share one login, the agent can only detach a non-member each time it appears.

use std::collections::BTreeSet;

use tenure_agent::driver::members::{
    AccountOrder, AccountState, LinkClaim, MembersAction, MembersProgress, ReplicaLink,
    ReplicaLinks, account_orders,
};

use super::account::{PREFIX, account_of, replica_of};
use super::info::Attached;

/// The announced addresses of the instances that may be attached.
pub(crate) type Members = BTreeSet<(String, u16)>;

/// One connection, as `CLIENT LIST` shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) host: String,
    /// 0 for a Unix socket.
    pub(crate) port: u16,
    /// The seconds since it was opened, and since its latest command.
    pub(crate) age_s: u64,
    pub(crate) idle_s: u64,
    pub(crate) user: String,
    pub(crate) name: String,
    /// Its latest command, in lower case.
    pub(crate) command: String,
    /// Whether that command waits, as in a pause.
    pub(crate) is_blocked: bool,
}

impl Client {
    /// Whether it has logged in with an account that no agent has made.
    pub(crate) fn is_by_hand(&self) -> bool {
        !self.user.starts_with(PREFIX)
    }

    fn as_link(&self, claim: LinkClaim) -> ReplicaLink {
        ReplicaLink {
            id: self.id,
            account: self.user.clone(),
            name: if self.is_by_hand() {
                format!("a replica logged in as {}", self.user)
            } else {
                replica_of(&self.user).to_owned()
            },
            claim,
        }
    }
}

/// The attached replicas of a primary, and its accounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Attachments {
    pub(crate) members: Members,
    pub(crate) attached: Vec<Attached>,
    pub(crate) connections: Vec<Client>,
    /// None if all replicas share one login.
    pub(crate) users: Option<BTreeSet<String>>,
}

/// What makes the attached replicas equal the members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Admission {
    /// The members' accounts. Redis does not show their rights to every agent, so the step sets
    /// them all.
    pub(crate) accounts: BTreeSet<String>,
    /// The members whose account is missing.
    pub(crate) missing: Vec<String>,
    /// The accounts of replicas that are no members.
    pub(crate) stale: Vec<String>,
    /// The connections to close.
    pub(crate) kill: Vec<u64>,
    /// The names of the attached replicas that are no members.
    pub(crate) non_members: BTreeSet<String>,
}

impl Admission {
    /// Whether only members are attached, and only they have accounts.
    pub(crate) fn is_done(&self) -> bool {
        self.progress(0).next() == MembersAction::Proven
    }

    fn add_accounts(&mut self, members: &Members, run: &str, users: &BTreeSet<String>) {
        let account = |(host, port): &(String, u16)| account_of(host, *port, run);
        self.accounts = members.iter().map(account).collect();
        let found = users.iter().filter(|user| user.starts_with(PREFIX));
        let found = found.map(|user| (user.clone(), AccountState::Open));
        for (account, order) in account_orders(&self.accounts, &found.collect()) {
            match order {
                AccountOrder::Create | AccountOrder::Open => {
                    self.missing.push(replica_of(&account).to_owned());
                }
                AccountOrder::Close => self.stale.push(account),
            }
        }
    }

    /// How far a request has come that has taken this many admissions.
    pub(crate) fn progress(&self, rounds: usize) -> MembersProgress<'_> {
        MembersProgress {
            are_accounts_right: self.missing.is_empty() && self.stale.is_empty(),
            non_members: self.non_members.iter().map(String::as_str).collect(),
            rounds,
        }
    }
}

impl Attachments {
    /// `run` is the primary's run id, and `shared_user` the one user of all replicas if there is
    /// one.
    ///
    /// The connections up to `adopted_up_to` are those of replicas that an operator has attached.
    /// They stay until their agents give them accounts of their own. No later connection is trusted
    /// for the address that it shows.
    pub(crate) fn admission(
        &self,
        run: &str,
        shared_user: Option<&str>,
        adopted_up_to: u64,
    ) -> Admission {
        let foreign = self
            .attached
            .iter()
            .filter(|replica| !is_permitted(replica, &self.members));
        let mut admission = Admission {
            non_members: foreign
                .map(|replica| format!("{}:{}", replica.host, replica.port))
                .collect(),
            ..Admission::default()
        };
        let links = match &self.users {
            Some(users) => {
                admission.add_accounts(&self.members, run, users);
                // A member that has left may be behind any connection that is older than that.
                let adopted_up_to = admission.stale.is_empty().then_some(adopted_up_to);
                self.links_by_account(run, adopted_up_to)
            }
            None => self.links_by_address(shared_user, adopted_up_to),
        };
        for non_member in links.non_members(&admission.accounts) {
            admission.kill.push(non_member.id);
            admission.non_members.insert(non_member.name);
        }
        admission
    }

    fn links_by_account(&self, run: &str, adopted_up_to: Option<u64>) -> ReplicaLinks {
        let link = |client: &Client| match Some(client.id) <= adopted_up_to {
            true => client.as_link(LinkClaim::Adopted),
            false => client.as_link(LinkClaim::None),
        };
        let account = |replica: &Attached| account_of(&replica.host, replica.port, run);
        ReplicaLinks {
            links: self.connections.iter().map(link).collect(),
            acknowledging: None,
            announced: self.attached.iter().map(account).collect(),
        }
    }

    fn links_by_address(&self, shared_user: Option<&str>, adopted_up_to: u64) -> ReplicaLinks {
        let foreign = whom_to_kill(&self.attached, &self.connections, &self.members);
        let link = |client: &Client| {
            let has_login = shared_user == Some(&client.user) || client.id <= adopted_up_to;
            match has_login && !foreign.contains(&client.id) {
                true => client.as_link(LinkClaim::SharedLogin),
                false => client.as_link(LinkClaim::None),
            }
        };
        ReplicaLinks {
            links: self.connections.iter().map(link).collect(),
            ..ReplicaLinks::default()
        }
    }
}

fn is_permitted(attached: &Attached, members: &Members) -> bool {
    members.contains(&attached.address())
}

/// Reads `CLIENT LIST`. The oldest connection comes first.
pub(crate) fn clients(list: &str) -> Vec<Client> {
    let client = |line: &str| {
        let field = |key: &str| line.split(' ').find_map(|pair| pair.strip_prefix(key));
        let seconds = |key| field(key).and_then(|text| text.parse().ok()).unwrap_or(0);
        let (host, port) = field("addr=")?.rsplit_once(':')?;
        Some(Client {
            id: field("id=")?.parse().ok()?,
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().unwrap_or(0),
            age_s: seconds("age="),
            idle_s: seconds("idle="),
            user: field("user=").unwrap_or_default().to_owned(),
            name: field("name=").unwrap_or_default().to_owned(),
            command: field("cmd=").unwrap_or_default().to_owned(),
            is_blocked: field("flags=").is_some_and(|flags| flags.contains('b')),
        })
    };
    let mut found: Vec<Client> = list.lines().filter_map(client).collect();
    found.sort_by_key(|connection| connection.id);
    found
}

/// Reads the list of replicas, without backups such as `redis-cli --rdb`. An acknowledgement would
/// be their latest command.
pub(crate) fn replicas(list: &str) -> Vec<Client> {
    let mut all = clients(list);
    all.retain(|client| client.command != "sync" || !client.is_by_hand());
    all
}

/// The connections of replicas that are not permitted.
///
/// Redis does not show which connection belongs to which announced address. If each instance has
/// its own host, the host tells. If instances share a host, the order tells: Redis numbers
/// connections as they are made, and lists replicas as they attach. A wrong guess does no harm,
/// because a member that was detached by mistake reconnects.
fn whom_to_kill(attached: &[Attached], connections: &[Client], permits: &Members) -> Vec<u64> {
    let mut ids = BTreeSet::new();
    for (index, non_member) in attached.iter().enumerate() {
        if is_permitted(non_member, permits) {
            continue;
        }
        let alone = attached
            .iter()
            .all(|replica| replica.host != non_member.host || !is_permitted(replica, permits));
        let by_host = connections
            .iter()
            .filter(|client| alone && client.host == non_member.host);
        let before = ids.len();
        ids.extend(by_host.map(|connection| connection.id));
        if ids.len() == before
            && let Some(connection) = connections.get(index)
        {
            ids.insert(connection.id);
        }
    }
    ids.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attached(all: &[(&str, u16)]) -> Vec<Attached> {
        let one = |(host, port): &(&str, u16)| Attached {
            host: (*host).to_owned(),
            port: *port,
            state: crate::facts::info::LinkState::Online,
        };
        all.iter().map(one).collect()
    }

    #[test]
    fn a_non_member_is_found_by_its_host_or_by_connection_order() {
        let list = "id=9 addr=10.0.0.3:4 laddr=x name= cmd=replconf\nid=7 addr=10.0.0.2:5 name=\n";
        let found = clients(list);
        let permits = BTreeSet::from([("10.0.0.2".to_owned(), 6379)]);
        let whom = whom_to_kill(
            &attached(&[("10.0.0.3", 6379), ("10.0.0.2", 6379)]),
            &found,
            &permits,
        );
        assert_eq!(whom, [9]);

        let list = "id=3 addr=127.0.0.1:4\nid=5 addr=127.0.0.1:5\nid=4 addr=127.0.0.1:6\n";
        let permits = BTreeSet::from([("127.0.0.1".to_owned(), 1), ("127.0.0.1".to_owned(), 3)]);
        let whom = whom_to_kill(
            &attached(&[("127.0.0.1", 1), ("127.0.0.1", 2), ("127.0.0.1", 3)]),
            &clients(list),
            &permits,
        );
        assert_eq!(whom, [4]);
    }
}
