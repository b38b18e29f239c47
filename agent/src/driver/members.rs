//! Decides how a primary's agent makes sure that only members acknowledge writes.
//!
//! A replica reconnects within a millisecond after its connection is closed, so closing it is not
//! enough. Each member logs in with an account of its own, and the agent closes the account of a
//! replica that may no longer acknowledge. Accounts can vanish and replicas can be attached by
//! hand, so a driver asks these functions in each observation too.
//!
//! # Invariants
//!
//! 1. Each member has an open account, and no other replica has one.
//! 2. A connection stays only if it has a member's account, or if the store's answers bear out its
//!    [`LinkClaim`]. An answer that is missing bears out nothing.
//! 3. Accounts are repaired before connections are ended, or the replica would be back at once.
//! 4. The members are proven only by a reading that leaves nothing to do, and never by a step that
//!    has succeeded. The driver reads the accounts no later than the connections, and its position
//!    after both. So that position covers every write that anybody else has acknowledged.
//! 5. One request ends connections only a few times. After that it names who keeps coming back.

use std::collections::{BTreeMap, BTreeSet};

/// How often one request ends the connections of replicas that keep reconnecting.
const ROUNDS_MAX: usize = 8;

/// Whether an account lets its replica log in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountState {
    /// It does.
    Open,
    /// It exists, and does not.
    Locked,
}

/// What must happen to the account of one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountOrder {
    /// A member has no account.
    Create,
    /// A member's account is locked.
    Open,
    /// A replica that is no member could log in. The driver locks or drops its account.
    Close,
}

/// What must happen to the accounts, by their names. `members` are the names of the members'
/// accounts, and `found` are all accounts that agents have made for members.
#[must_use]
pub fn account_orders(
    members: &BTreeSet<String>,
    found: &BTreeMap<String, AccountState>,
) -> BTreeMap<String, AccountOrder> {
    let order = |account: &String| {
        let order = match (members.contains(account), found.get(account)) {
            (true, None) => AccountOrder::Create,
            (true, Some(AccountState::Locked)) => AccountOrder::Open,
            (false, Some(AccountState::Open)) => AccountOrder::Close,
            (true, Some(AccountState::Open)) | (false, Some(AccountState::Locked) | None) => {
                return None;
            }
        };
        Some((account.clone(), order))
    };
    members
        .iter()
        .chain(found.keys())
        .filter_map(order)
        .collect()
}

/// Why a connection without a member's account might stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkClaim {
    /// For no reason.
    None,
    /// Its account is meant for replicas that do not acknowledge. It stays while no more
    /// connections acknowledge than members are attached.
    Reader,
    /// An operator has attached it before the adoption. It stays while each connection announces
    /// the address of a different member.
    Adopted,
    /// All replicas share one login, by the operator's choice, and this connection announces a
    /// member's address. The store shows no more than that, so it stays.
    SharedLogin,
}

/// The connection of a replica to its primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaLink {
    /// The store's number of the connection.
    pub id: u64,
    /// The account with which it has logged in.
    pub account: String,
    /// What a message calls it.
    pub name: String,
    /// Why it might stay without a member's account.
    pub claim: LinkClaim,
}

/// What a primary says of its replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaLinks {
    /// Every connection that could acknowledge.
    pub links: Vec<ReplicaLink>,
    /// How many of them do, read after the list. Only [`LinkClaim::Reader`] needs this.
    pub acknowledging: Option<u64>,
    /// For each address that a replica announces, the name of its account. Only
    /// [`LinkClaim::Adopted`] needs these.
    pub announced: BTreeSet<String>,
}

/// A connection that could acknowledge writes, and must not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NonMember {
    /// The store's number of the connection.
    pub id: u64,
    /// What a message calls it.
    pub name: String,
}

impl ReplicaLinks {
    /// Whether [`Self::acknowledging`] is worth reading.
    #[must_use]
    pub fn has_readers(&self) -> bool {
        self.links
            .iter()
            .any(|link| link.claim == LinkClaim::Reader)
    }

    /// How many members are attached with their own accounts. One with two connections counts once,
    /// because only one of them may acknowledge, and the other would hide a reader that does.
    #[must_use]
    pub fn attached_members(&self, members: &BTreeSet<String>) -> usize {
        let is_attached = |member: &&String| self.links.iter().any(|link| link.account == **member);
        members.iter().filter(is_attached).count()
    }

    /// The connections that must end. `members` are the names of the members' accounts.
    #[must_use]
    pub fn non_members(&self, members: &BTreeSet<String>) -> Vec<NonMember> {
        let attached = self.attached_members(members) as u64;
        let is_borne_out = |claim| match claim {
            LinkClaim::None => false,
            LinkClaim::Reader => self.acknowledging.is_some_and(|count| count <= attached),
            LinkClaim::Adopted => {
                self.announced.is_subset(members) && self.announced.len() == self.links.len()
            }
            LinkClaim::SharedLogin => true,
        };
        let must_end =
            |link: &&ReplicaLink| !members.contains(&link.account) && !is_borne_out(link.claim);
        let non_member = |link: &ReplicaLink| NonMember {
            id: link.id,
            name: link.name.clone(),
        };
        self.links.iter().filter(must_end).map(non_member).collect()
    }
}

/// How far a request for the members of a primary has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembersProgress<'a> {
    /// Whether the latest reading has found nothing wrong with the accounts.
    pub are_accounts_right: bool,
    /// The names of the non-members in that reading.
    pub non_members: Vec<&'a str>,
    /// How often this request has ended connections.
    pub rounds: usize,
}

/// What a request for the members of a primary must do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembersAction {
    /// Only members can acknowledge, so the goal is reached.
    Proven,
    /// Carry out the [`account_orders`].
    RepairAccounts,
    /// End the connections of the non-members.
    EndLinks,
    /// End the request with this sentence. The leader repeats it.
    NotYet(String),
}

impl MembersProgress<'_> {
    /// What the request must do next.
    #[must_use]
    pub fn next(&self) -> MembersAction {
        if !self.are_accounts_right {
            MembersAction::RepairAccounts
        } else if self.non_members.is_empty() {
            MembersAction::Proven
        } else if self.rounds < ROUNDS_MAX {
            MembersAction::EndLinks
        } else {
            let names = self.non_members.join(", ");
            MembersAction::NotYet(format!(
                "the agent cannot detach {names}, which is still attached or keeps reconnecting without a member's \
                 account. If this lasts, stop replication there"
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(all: &str) -> BTreeSet<String> {
        all.chars().map(String::from).collect()
    }

    #[test]
    fn the_orders_leave_exactly_the_members_accounts_open() {
        let states = [None, Some(AccountState::Open), Some(AccountState::Locked)];
        for members in ["", "a", "b", "ab"].map(names) {
            for number in 0..9 {
                let pairs = [("a", states[number % 3]), ("b", states[number / 3])];
                let exists = |(name, state): (&str, Option<_>)| Some((name.to_owned(), state?));
                let mut found = BTreeMap::from_iter(pairs.into_iter().filter_map(exists));
                for (account, order) in account_orders(&members, &found) {
                    let (before, after) = match order {
                        AccountOrder::Create => (None, AccountState::Open),
                        AccountOrder::Open => (Some(AccountState::Locked), AccountState::Open),
                        AccountOrder::Close => (Some(AccountState::Open), AccountState::Locked),
                    };
                    assert_eq!(found.insert(account, after), before);
                }
                assert_eq!(account_orders(&members, &found), BTreeMap::new());
                found.retain(|_, state| *state == AccountState::Open);
                assert_eq!(BTreeSet::from_iter(found.into_keys()), members);
            }
        }
    }

    /// The connections that must end at a primary with the members `a` and `b`. Each letter is the
    /// account of a connection: `r` is a reader's, `o` an operator's and `s` the shared one.
    fn ended(accounts: &str, acknowledging: Option<u64>, announced: &str) -> String {
        let link = |(account, id): (char, u64)| ReplicaLink {
            id,
            account: account.to_string(),
            name: account.to_string(),
            claim: match account {
                'r' => LinkClaim::Reader,
                'o' => LinkClaim::Adopted,
                's' => LinkClaim::SharedLogin,
                _ => LinkClaim::None,
            },
        };
        let links = ReplicaLinks {
            links: accounts.chars().zip(1..).map(link).collect(),
            acknowledging,
            announced: names(announced),
        };
        let ended = links.non_members(&names("ab"));
        ended.into_iter().map(|link| link.name).collect()
    }

    #[test]
    fn an_address_does_not_replace_an_account() {
        assert_eq!(ended("abs", None, "ab"), "");
        assert_eq!(ended("ac", Some(0), "ab"), "c");
    }

    #[test]
    fn a_reader_stays_only_while_it_cannot_be_one_that_acknowledges() {
        let table = [
            ("abr", Some(2), ""),
            ("r", Some(0), ""),
            ("abr", Some(3), "r"),
            ("abr", None, "r"),
            // A member's second connection must not hide the reader.
            ("aar", Some(2), "r"),
        ];
        for (accounts, acknowledging, expected) in table {
            assert_eq!(ended(accounts, acknowledging, ""), expected, "{accounts}");
        }
    }

    #[test]
    fn an_adopted_link_stays_only_while_each_link_announces_another_member() {
        let table = [
            ("oo", "ab", ""),
            ("ao", "ab", ""),
            ("oo", "ac", "oo"),
            ("ao", "a", "o"),
            ("o", "", "o"),
        ];
        for (accounts, announced, expected) in table {
            assert_eq!(ended(accounts, None, announced), expected, "{announced}");
        }
    }

    #[test]
    fn accounts_come_first_and_only_a_clean_reading_proves_the_members() {
        let next = |are_accounts_right, non_members: &[&str], rounds| {
            let progress = MembersProgress {
                are_accounts_right,
                non_members: non_members.to_vec(),
                rounds,
            };
            progress.next()
        };
        for rounds in [0, ROUNDS_MAX] {
            assert_eq!(next(true, &[], rounds), MembersAction::Proven);
            assert_eq!(next(false, &[], rounds), MembersAction::RepairAccounts);
            assert_eq!(next(false, &["c"], rounds), MembersAction::RepairAccounts);
        }
        assert_eq!(next(true, &["c"], ROUNDS_MAX - 1), MembersAction::EndLinks);
        let given_up = next(true, &["c", "d"], ROUNDS_MAX);
        assert!(matches!(given_up, MembersAction::NotYet(why) if why.contains("detach c, d,")));
    }
}
