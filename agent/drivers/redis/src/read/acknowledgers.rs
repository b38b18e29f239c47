//! Finds out how many of the replicas that `WAIT` has counted are members.
//!
//! `WAIT` counts every replica, and any replica can show a member's address. One that connects
//! through a proxy even does so by accident. So a replica counts only by the account with which it
//! has logged in ([`crate::facts::account`]). Redis does not say which connections `WAIT` has
//! counted, so every other replica is assumed to be among them.

use crate::commands::{self, Query};
use crate::facts::account::{PREFIX, replica_of};
use crate::facts::info::{Attached, LinkState};
use crate::facts::members::{Client, replicas};

/// What one waiting connection knows about the replicas of its primary.
#[derive(Debug, Clone, Default)]
pub(crate) struct Acknowledgers {
    /// The one user of all replicas, if the operator has set `replication_username`.
    shared_user: Option<String>,
    /// The replicas at the latest listing, if they were all members.
    members: Option<Listed>,
    /// How many replicas at the latest listing were not members.
    outsiders: u32,
}

#[derive(Debug, Clone)]
struct Listed {
    connections: Vec<u64>,
    attached: usize,
    are_online: bool,
}

impl Acknowledgers {
    pub(crate) fn new(shared_user: Option<String>) -> Self {
        Self {
            shared_user,
            ..Self::default()
        }
    }

    pub(crate) fn outsiders(&self) -> u32 {
        self.outsiders
    }

    /// How many replicas there were at the latest listing, if all were members and online.
    pub(crate) fn online_members(&self) -> Option<usize> {
        self.members
            .as_ref()
            .filter(|members| members.are_online)
            .map(|members| members.attached)
    }

    /// How many replicas `WAIT` must wait for. An outsider that is faster than the members would
    /// otherwise end each wait.
    pub(crate) fn awaited(&self, acks: u32) -> u32 {
        acks.saturating_add(self.outsiders)
    }

    /// The command that lists the replicas' connections. It must follow `WAIT` in the same
    /// pipeline.
    ///
    /// Redis walks through all its clients to list those of one type, so the usual command names
    /// the connections.
    pub(crate) fn listing(&self) -> Query {
        match &self.members {
            Some(listed) => commands::list_by_id(&listed.connections),
            None => commands::list_replicas(),
        }
    }

    /// How many of the `confirmed` replicas are certainly members. None if the replicas have
    /// changed, so that `listing` is incomplete; the next listing is complete.
    ///
    /// `attached` comes from `INFO` in the same pipeline. `is_instance` says whether the service
    /// has an instance at `HOST:PORT`.
    pub(crate) fn members_among(
        &mut self,
        confirmed: u32,
        listing: &str,
        attached: &[Attached],
        is_instance: impl Fn(&str) -> bool,
    ) -> Option<u32> {
        let connections = replicas(listing);
        if let Some(before) = self.members.take()
            && (before.connections.len(), before.attached) != (connections.len(), attached.len())
        {
            return None;
        }
        let is_member = |client: &&Client| match &self.shared_user {
            Some(user) => client.user == *user,
            None => client.user.starts_with(PREFIX) && is_instance(replica_of(&client.user)),
        };
        let members = connections.iter().filter(is_member).count();
        let mut outsiders = connections.len().max(attached.len()) - members;
        // A shared account does not say which instance uses it, and the agent cannot lock a former
        // member out.
        if self.shared_user.is_some() {
            let is_foreign =
                |replica: &&Attached| !is_instance(&format!("{}:{}", replica.host, replica.port));
            outsiders = outsiders.max(attached.iter().filter(is_foreign).count());
        }
        self.outsiders = u32::try_from(outsiders).unwrap_or(u32::MAX);
        self.members = (outsiders == 0 && members > 0).then(|| Listed {
            connections: connections.iter().map(|client| client.id).collect(),
            attached: attached.len(),
            are_online: attached.len() == members
                && attached
                    .iter()
                    .all(|replica| replica.state == LinkState::Online),
        });
        Some(confirmed.saturating_sub(self.outsiders))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: &str = "id=1 addr=10.0.0.2:1 user=tenure-replica@10.0.0.2:6379/run\n";
    const OUTSIDER: &str = "id=2 addr=10.0.0.2:2 user=default\n";

    /// Every replica shows the address of the only instance.
    fn count(
        known: &mut Acknowledgers,
        confirmed: u32,
        listing: &str,
        attached: usize,
    ) -> Option<u32> {
        let replica = Attached {
            host: "10.0.0.2".to_owned(),
            port: 6379,
            state: crate::facts::info::LinkState::Online,
        };
        known.members_among(confirmed, listing, &vec![replica; attached], |address| {
            address == "10.0.0.2:6379"
        })
    }

    #[test]
    fn a_replica_counts_by_its_account() {
        let former = "id=3 addr=10.0.0.9:1 user=tenure-replica@10.0.0.9:6379/run\n";
        let both = format!("{MEMBER}{OUTSIDER}");
        for (confirmed, listing, members) in [
            (1, MEMBER, 1),
            (1, OUTSIDER, 0),
            (1, former, 0),
            (1, &both, 0),
            (2, &both, 1),
        ] {
            let attached = listing.lines().count();
            let found = count(&mut Acknowledgers::default(), confirmed, listing, attached);
            assert_eq!(found, Some(members), "{confirmed} of {listing}");
        }
        let mut shared = Acknowledgers::new(Some("repl".to_owned()));
        assert_eq!(count(&mut shared, 1, OUTSIDER, 1), Some(0));
        assert_eq!(
            count(&mut shared, 1, "id=4 addr=10.0.0.2:1 user=repl\n", 1),
            Some(1)
        );
    }

    #[test]
    fn a_short_listing_proves_nothing_after_a_change() {
        for (listing, attached) in [(MEMBER, 2), ("", 1)] {
            let mut known = Acknowledgers::default();
            assert_eq!(count(&mut known, 1, MEMBER, 1), Some(1));
            assert_eq!(count(&mut known, 1, MEMBER, 1), Some(1));
            assert_eq!(count(&mut known, 1, listing, attached), None);
        }
    }
}
