//! Detaches replicas that are not members from a primary and locks them out, so that only members acknowledge
//! writes.
//!
//! A replica reconnects within a millisecond after its connection is closed, so closing it is not enough. The
//! primary's agent makes one account for each member ([`super::account`]). When a member may no longer
//! acknowledge, the agent deletes its account. Redis then closes the member's connections and refuses new
//! ones. If all replicas share one login, the agent can only detach a non-member each time it appears.
//!
//! Accounts can vanish (`ACL LOAD`, `ACL DELUSER`). So each observation compares the attached replicas with the
//! permitted ones.

use std::collections::BTreeSet;
use std::time::Duration;

use redis::Pipeline;
use tenure_core::agent::ActionResult;
use tenure_core::{Endpoint, Epoch};
use tokio::time::Instant;

use super::account::{PREFIX, account_of, add_making, replica_of};
use super::answer::{Answers, another_run};
use super::connection::host_and_port;
use super::info::{Attached, Process, Replication};
use super::roles::replication;
use super::{DriverError, Redis};

/// The epoch of the first primary that a service ever has.
const FIRST: Epoch = Epoch(1);
/// How often one action detaches a replica that keeps reconnecting.
const ROUNDS_MAX: usize = 4;
/// How often the agent checks the account of each connection while all members are attached. Redis walks
/// through all its clients for each check.
const CONNECTIONS_EVERY: Duration = Duration::from_secs(1);

/// The announced addresses of the instances that may be attached.
pub(super) type Permits = BTreeSet<(String, u16)>;

/// One connection of a replica, as `CLIENT LIST` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ClientEntry {
    id: u64,
    host: String,
    user: String,
}

/// The attached replicas, and the accounts for replicas.
struct Round {
    own: Replication,
    connections: Vec<ClientEntry>,
    /// The members whose account was missing.
    missing: Vec<String>,
    /// The accounts of replicas that are no longer permitted.
    stale: Vec<String>,
}

impl Round {
    /// Whether each attached replica announces a member's address, and no two announce the same. This is
    /// enough for replication that an operator has set up. Each replica gets its own account when its agent
    /// makes it follow.
    fn has_members_alone(&self, permits: &Permits) -> bool {
        let attached: Permits = self.own.attached.iter().map(Attached::address).collect();
        let each_once = attached.len() == self.connections.len();
        attached.is_subset(permits) && each_once && self.stale.is_empty()
    }
}

impl Redis {
    pub(super) fn each_has_an_account(&self) -> bool {
        self.settings.replication.username.is_none()
    }

    pub(super) async fn permit(
        &mut self,
        members: impl Iterator<Item = &Endpoint>,
    ) -> Result<ActionResult, DriverError> {
        let permits: Permits = members.map(host_and_port).collect();
        if self.run.is_none() {
            self.is_as_seen().await?;
        }
        self.permits = Some(permits.clone());
        let mut strangers = BTreeSet::new();
        for _ in 0..ROUNDS_MAX {
            let round = self.round(&permits).await?;
            if round.own.upstream.is_some() {
                return Err(DriverError::Refused {
                    what: "the list of permitted replicas".to_owned(),
                    answer: "it is a replica".to_owned(),
                });
            }
            let pipe;
            (pipe, strangers) = self.add_detaching(&round, &permits);
            let nobody = pipe.is_empty() && strangers.is_empty();
            if nobody || (self.epoch == FIRST && round.has_members_alone(&permits)) {
                self.connections_at = Some(Instant::now());
                return Ok(ActionResult::Permits(
                    round.own.position(self.was_primary()),
                ));
            }
            // The next round shows whether the replicas were detached.
            self.send(&["detaching replicas"], &pipe).await?;
        }
        let strangers: Vec<String> = strangers.into_iter().collect();
        Err(DriverError::Refused {
            what: format!("detaching {}", strangers.join(", ")),
            answer: "it reconnects each time, because it does not log in with its own account"
                .to_owned(),
        })
    }

    /// Detaches replicas that are not permitted, and restores missing accounts of members.
    pub(super) async fn keep_permits(&mut self, own: &Replication) {
        let Some(permits) = self.permits.clone() else {
            return;
        };
        let here = host_and_port(&self.announced);
        let attached: Permits = own.attached.iter().map(Attached::address).collect();
        let others = permits.iter().filter(|member| **member != here);
        // Two replicas may announce the same address, so the number must match too.
        let as_wanted = others.eq(&attached) && attached.len() == own.attached.len();
        let looked_lately = self
            .connections_at
            .is_some_and(|at| at.elapsed() < CONNECTIONS_EVERY);
        if as_wanted && looked_lately {
            return;
        }
        // The next observation retries.
        let Ok(round) = self.round(&permits).await else {
            return;
        };
        self.connections_at = Some(Instant::now());
        // Detaching replicas that an operator attached would interrupt replication. They keep their links
        // until their agents give them accounts of their own.
        let (pipe, strangers) = match self.epoch == FIRST && round.has_members_alone(&permits) {
            true => (Pipeline::new(), BTreeSet::new()),
            false => self.add_detaching(&round, &permits),
        };
        if !pipe.is_empty() {
            // The next observation shows whether the replicas were detached.
            let _ = self.send(&["detaching replicas"], &pipe).await;
        }
        for replica in round.missing {
            let said = format!("the account of the replica {replica} was missing: recreated");
            self.upkeep.repaired(said);
        }
        for stranger in strangers {
            let said = format!("detached {stranger}: it is not a member");
            self.upkeep.repaired(said);
        }
    }

    /// The members' accounts for the run that was seen last. Empty if the operator has set one login for all
    /// replicas.
    fn accounts(&self, permits: &Permits) -> BTreeSet<String> {
        let run = self.run.as_deref().unwrap_or_default();
        let own = permits.iter().filter(|_| self.each_has_an_account());
        own.map(|(host, port)| account_of(host, *port, run))
            .collect()
    }

    /// Makes the members' accounts, and lists the attached replicas. Fails if the instance was restarted
    /// since the last observation. Replicas must not attach to a process that no agent has checked.
    async fn round(&mut self, permits: &Permits) -> Result<Round, DriverError> {
        const WORDS: &[&str] = &[
            "INFO server",
            "INFO replication",
            "CLIENT LIST",
            "ACL USERS",
            "ACL SETUSER",
        ];
        let run = self.run.clone().unwrap_or_default();
        let allowed = self.accounts(permits);
        let mut pipe = Pipeline::new();
        pipe.cmd("INFO").arg("server");
        pipe.cmd("INFO").arg("replication");
        pipe.cmd("CLIENT").arg("LIST").arg("TYPE").arg("replica");
        let mut users = BTreeSet::new();
        if self.each_has_an_account() {
            pipe.cmd("ACL").arg("USERS");
            for account in &allowed {
                add_making(&mut pipe, account);
            }
        }
        let answers = self.send(WORDS, &pipe).await?;
        let there = Process::read(&answers.text(0)?).run;
        if there != run {
            return Err(another_run(&run, &there));
        }
        if self.each_has_an_account() {
            users = users_of(&answers, pipe.len())?;
        }
        let missing = allowed.difference(&users);
        let stale = users.difference(&allowed);
        Ok(Round {
            own: replication(&answers, 1)?,
            connections: connections(&answers.text(2)?),
            missing: missing.map(|it| replica_of(it).to_owned()).collect(),
            stale: stale
                .filter(|user| user.starts_with(PREFIX))
                .cloned()
                .collect(),
        })
    }

    /// The commands that detach replicas which are not permitted, and the names of those replicas.
    fn add_detaching(&self, round: &Round, permits: &Permits) -> (Pipeline, BTreeSet<String>) {
        let mut pipe = Pipeline::new();
        let mut kill = |id: u64| {
            pipe.cmd("CLIENT").arg("KILL").arg("ID").arg(id);
        };
        let foreign = round.own.attached.iter();
        let foreign = foreign.filter(|it| !is_permitted(it, permits));
        let mut strangers: BTreeSet<String> = foreign
            .map(|it| format!("{}:{}", it.host, it.port))
            .collect();
        if !self.each_has_an_account() {
            let ids = whom_to_kill(&round.own.attached, &round.connections, permits);
            ids.into_iter().for_each(&mut kill);
            return (pipe, strangers);
        }
        let allowed = self.accounts(permits);
        let connections = round.connections.iter();
        for connection in connections.filter(|it| !allowed.contains(&it.user)) {
            strangers.insert(match connection.user.strip_prefix(PREFIX) {
                Some(_) => replica_of(&connection.user).to_owned(),
                None => format!("a replica of user {}", connection.user),
            });
            kill(connection.id);
        }
        for account in &round.stale {
            pipe.cmd("ACL").arg("DELUSER").arg(account);
        }
        (pipe, strangers)
    }
}

/// The users that existed before this round made accounts.
fn users_of(answers: &Answers, count: usize) -> Result<BTreeSet<String>, DriverError> {
    let made = (3..count).try_for_each(|index| answers.get(index).map(|_| ()));
    made.map_err(|error| DriverError::Refused {
        what: "making an account for each replica".to_owned(),
        answer: format!(
            "{error}; allow +acl|setuser, +acl|deluser and +acl|users, or set replication_username"
        ),
    })?;
    answers.texts(3)
}

fn is_permitted(attached: &Attached, permits: &Permits) -> bool {
    permits.contains(&attached.address())
}

fn connections(list: &str) -> Vec<ClientEntry> {
    let field = |line: &str, key: &str| {
        let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
        let mut values = pairs.filter(|(name, _)| *name == key);
        values.next().map(|(_, value)| value.to_owned())
    };
    let mut found: Vec<ClientEntry> = list
        .lines()
        .filter_map(|line| {
            let address = field(line, "addr")?;
            Some(ClientEntry {
                id: field(line, "id")?.parse().ok()?,
                host: address
                    .rsplit_once(':')?
                    .0
                    .trim_matches(['[', ']'])
                    .to_owned(),
                user: field(line, "user").unwrap_or_default(),
            })
        })
        .collect();
    found.sort_by_key(|connection| connection.id);
    found
}

/// The connections of replicas that are not permitted.
///
/// Redis does not show which connection belongs to which announced address. If each instance has its own
/// host, the host tells. If instances share a host, the order tells: Redis numbers connections as they are
/// made, and lists replicas as they attach. A wrong guess does no harm, because a member that was detached by
/// mistake reconnects.
fn whom_to_kill(attached: &[Attached], connections: &[ClientEntry], permits: &Permits) -> Vec<u64> {
    let mut ids = BTreeSet::new();
    for (index, stranger) in attached.iter().enumerate() {
        if is_permitted(stranger, permits) {
            continue;
        }
        let alone = attached
            .iter()
            .all(|it| it.host != stranger.host || !is_permitted(it, permits));
        let by_host = connections
            .iter()
            .filter(|it| alone && it.host == stranger.host);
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
            waits: false,
        };
        all.iter().map(one).collect()
    }

    #[test]
    fn a_stranger_is_found_by_its_host_or_by_connection_order() {
        let list = "id=9 addr=10.0.0.3:4 laddr=x name= cmd=replconf\nid=7 addr=10.0.0.2:5 name=\n";
        let found = connections(list);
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
            &connections(list),
            &permits,
        );
        assert_eq!(whom, [4]);
    }
}
