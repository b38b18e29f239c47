//! Detaches replicas that are not members from a primary and locks them out, so that only members
//! acknowledge writes.
//!
//! A replica reconnects within a millisecond after its connection is closed, so closing it is not
//! enough. The primary's agent makes one account for each member ([`super::account`]). When a
//! member may no longer acknowledge, the agent deletes its account. Redis then closes the member's
//! connections and refuses new ones. If all replicas share one login, the agent can only detach a
//! non-member each time it appears.
//!
//! Accounts can vanish (`ACL LOAD`, `ACL DELUSER`). So each observation compares the attached
//! replicas with the permitted ones.

use std::collections::BTreeSet;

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
        self.missing.is_empty()
            && self.stale.is_empty()
            && self.kill.is_empty()
            && self.non_members.is_empty()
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
        let Some(users) = &self.users else {
            admission.kill = whom_to_kill(&self.attached, &self.connections, &self.members);
            for connection in &self.connections {
                let is_trusted =
                    shared_user == Some(&connection.user) || connection.id <= adopted_up_to;
                if !is_trusted && !admission.kill.contains(&connection.id) {
                    admission.kill.push(connection.id);
                    admission
                        .non_members
                        .insert(format!("a replica logged in as {}", connection.user));
                }
            }
            return admission;
        };
        admission.accounts = self
            .members
            .iter()
            .map(|(host, port)| account_of(host, *port, run))
            .collect();
        admission.missing = admission
            .accounts
            .difference(users)
            .map(|account| replica_of(account).to_owned())
            .collect();
        admission.stale = users
            .difference(&admission.accounts)
            .filter(|user| user.starts_with(PREFIX))
            .cloned()
            .collect();
        let addresses: Members = self.attached.iter().map(Attached::address).collect();
        let has_members_alone = admission.non_members.is_empty()
            && admission.stale.is_empty()
            && addresses.len() == self.connections.len();
        for connection in &self.connections {
            let is_adopted = has_members_alone && connection.id <= adopted_up_to;
            if !is_adopted && !admission.accounts.contains(&connection.user) {
                admission.kill.push(connection.id);
                admission.non_members.insert(if connection.is_by_hand() {
                    format!("a replica logged in as {}", connection.user)
                } else {
                    replica_of(&connection.user).to_owned()
                });
            }
        }
        admission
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
