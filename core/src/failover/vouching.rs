//! Whether the instance at an address has the data that the log names. Agents *vouch* for that,
//! and proxies serve by their word, because an address outlives the machine and the data behind it.
//!
//! An instance's own agent knows the identity of its data. While that agent is away, the agent of a
//! replica can log in at the primary, and compare the data there with its own. While no agent can
//! tell, a proxy goes on until it sees the instance go away, and then waits for a voucher.

use crate::failover::Presence;
use crate::failover::store::{Observation, Observed};
use crate::values::DataId;
use serde::{Deserialize, Serialize};

/// What an agent says of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DataEvidence {
    /// The agent cannot tell, or does not answer.
    Unknown,
    /// The agent could tell, but the instance has not answered it yet.
    Pending,
    /// The instance has the data that the log names.
    Vouches,
    /// It does not have them.
    Denies(Discrepancy),
}

/// How an agent knows that an instance lacks the data that the log names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Discrepancy {
    /// Its own agent has seen its process exit.
    Exited,
    /// Its own agent knows its data under another identity.
    OtherIdentity,
    /// It lacks writes that a replica has.
    LacksWrites,
    /// It refuses the login that a replica accepts.
    RefusesLogin,
}

/// What an agent has seen last of its own instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sighting {
    /// Whether the process exists.
    pub presence: Presence,
    /// The identity of the data. None while a restarted store loads them.
    pub data: Option<DataId>,
    /// The role that the instance's own state shows.
    pub role: Observed,
    /// Whether it answers its clients.
    pub serves: bool,
}

impl Sighting {
    pub(crate) fn of(seen: &Observation, data: Option<DataId>) -> Self {
        Self {
            presence: seen.presence,
            data,
            role: seen.role,
            serves: seen.health.serves(),
        }
    }

    /// What the agent says of this instance. `named` is None for a replica that is no member, of
    /// which the log knows only that it follows.
    #[must_use]
    pub fn of_own(self, named: Option<DataId>) -> DataEvidence {
        match (self.presence, named) {
            (Presence::Exited, _) => DataEvidence::Denies(Discrepancy::Exited),
            (Presence::Running, Some(_)) if self.data != named => {
                DataEvidence::Denies(Discrepancy::OtherIdentity)
            }
            // Until a new process has answered, the agent still has the identity of the old one.
            (Presence::Running, _) if self.role == Observed::Nothing => DataEvidence::Unknown,
            (Presence::Running, Some(_)) => DataEvidence::Vouches,
            (Presence::Running, None) if self.is_linked() && self.serves => DataEvidence::Vouches,
            (Presence::Running, None) | (Presence::Unknown, _) => DataEvidence::Unknown,
        }
    }

    /// What the agent says of the primary, in which it has `found` all of this instance's data, or
    /// not. `named` is the identity that the log has for this instance.
    #[must_use]
    pub fn of_primary(self, named: DataId, found: DataEvidence) -> DataEvidence {
        match found {
            // A replica that is empty too would vouch for anything.
            _ if self.of_own(Some(named)) != DataEvidence::Vouches => DataEvidence::Unknown,
            // An errant write or a wrong password here must not stop a primary that replicates.
            DataEvidence::Denies(_) if self.is_linked() => DataEvidence::Unknown,
            DataEvidence::Unknown
            | DataEvidence::Pending
            | DataEvidence::Vouches
            | DataEvidence::Denies(_) => found,
        }
    }

    fn is_linked(self) -> bool {
        self.role == Observed::Following { linked: true }
    }
}

/// What a proxy knows of the instance at one address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Trust {
    /// The proxy has yet to hear what the agents say.
    #[default]
    Unasked,
    /// An agent has vouched for the instance, or none can tell, and it has not gone away since.
    Served,
    /// The instance has gone away, so anything may answer at its address now.
    Away,
    /// An agent has said that the instance lacks the data.
    Denied(Discrepancy),
}

impl Trust {
    /// The trust after the agents were asked. They must have been asked after the address was last
    /// seen to be silent.
    #[must_use]
    pub fn after(self, evidence: DataEvidence) -> Self {
        match (self, evidence) {
            (_, DataEvidence::Vouches) | (Self::Unasked, DataEvidence::Unknown) => Self::Served,
            (_, DataEvidence::Denies(discrepancy)) => Self::Denied(discrepancy),
            (Self::Served | Self::Away | Self::Denied(_), DataEvidence::Unknown)
            | (_, DataEvidence::Pending) => self,
        }
    }

    /// The trust after the proxy has seen the instance go away.
    #[must_use]
    pub fn after_absence(self) -> Self {
        match self {
            Self::Unasked | Self::Served | Self::Away => Self::Away,
            Self::Denied(_) => self,
        }
    }

    /// What the next process of the proxy begins with. It cannot know what happens in between.
    #[must_use]
    pub fn after_restart(self) -> Self {
        match self {
            Self::Unasked | Self::Served => Self::Unasked,
            Self::Away | Self::Denied(_) => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DataEvidence::{Denies, Unknown, Vouches};
    use super::Discrepancy::{Exited, LacksWrites, OtherIdentity};
    use super::*;

    const NAMED: DataId = DataId(7);

    fn replica(presence: Presence, data: Option<u64>, linked: bool) -> Sighting {
        Sighting {
            presence,
            data: data.map(DataId),
            role: Observed::Following { linked },
            serves: true,
        }
    }

    #[test]
    fn an_agent_vouches_only_for_the_named_data_in_a_process_that_it_sees() {
        for (presence, data, said) in [
            (Presence::Running, Some(7), Vouches),
            (Presence::Running, Some(8), Denies(OtherIdentity)),
            (Presence::Running, None, Denies(OtherIdentity)),
            (Presence::Exited, Some(7), Denies(Exited)),
            (Presence::Unknown, Some(7), Unknown),
        ] {
            let own = replica(presence, data, true);
            assert_eq!(own.of_own(Some(NAMED)), said, "{own:?}");
        }
        let starting = Sighting {
            role: Observed::Nothing,
            ..replica(Presence::Running, Some(7), false)
        };
        assert_eq!(starting.of_own(Some(NAMED)), Unknown);
        let reader = |linked| replica(Presence::Running, Some(8), linked).of_own(None);
        assert_eq!([reader(true), reader(false)], [Vouches, Unknown]);
    }

    #[test]
    fn a_new_proxy_does_not_serve_an_instance_that_is_slow_to_show_its_data() {
        let slow =
            replica(Presence::Running, Some(7), false).of_primary(NAMED, DataEvidence::Pending);
        assert_eq!(Trust::Unasked.after(slow), Trust::Unasked);
        assert_eq!(Trust::Served.after(slow), Trust::Served);
    }

    #[test]
    fn a_replica_speaks_only_with_the_named_data_and_denies_only_without_a_link() {
        for (data, linked, found, said) in [
            (7, true, Vouches, Vouches),
            (7, false, Vouches, Vouches),
            (8, true, Vouches, Unknown),
            (7, false, Denies(LacksWrites), Denies(LacksWrites)),
            (7, true, Denies(LacksWrites), Unknown),
            (8, false, Denies(LacksWrites), Unknown),
        ] {
            let own = replica(Presence::Running, Some(data), linked);
            assert_eq!(own.of_primary(NAMED, found), said, "{own:?} {found:?}");
        }
    }
}
