//! Compares two instances of a service. `tenure adopt`, `tenure check` and the running agent all
//! use this.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use tenure_core::values::{Millis, Timestamp};

use super::InspectionFinding;

/// Clocks that are this far apart move the expiry of a short lock by much of its length.
const CLOCKS_APART: Millis = Millis(2_000);

/// What an instance must have in common with the others, and what it must not.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Profile {
    /// The settings that applications would notice after a failover, by name. Findings quote them,
    /// so they must not be secret.
    pub settings: BTreeMap<String, String>,
    /// The values that must be unique, by name.
    pub identities: BTreeMap<String, String>,
    /// What each account has. A replica may have more than its primary. None if they were not read.
    pub accounts: Option<BTreeMap<String, BTreeSet<String>>>,
    /// A checksum of each account's salted password hash. Replication copies the salt, so equal
    /// checksums prove equal passwords. Different ones prove nothing.
    pub salted_passwords: BTreeMap<String, String>,
    /// None if the store does not show its clock.
    pub clock: Option<ClockReading>,
    /// What the node's own instance lacks for a failover, or for a copy from this one.
    pub lacks: Vec<InspectionFinding>,
}

/// By how many milliseconds a store's clock is ahead of this machine's. The round trip leaves a
/// range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    least: i128,
    most: i128,
}

impl ClockReading {
    /// The store has just answered a question from `asked`, with `shown` as its time.
    #[must_use]
    pub fn new(asked: SystemTime, shown: Timestamp) -> Self {
        let ahead_of = |own: SystemTime| {
            let own = own
                .duration_since(SystemTime::UNIX_EPOCH)
                .unwrap_or_default();
            i128::from(shown.0) - i128::from(Millis::from(own).0)
        };
        Self {
            least: ahead_of(SystemTime::now()),
            most: ahead_of(asked),
        }
    }

    /// The least difference that the two readings prove.
    fn apart_from(self, other: Self) -> Millis {
        let apart = (self.least - other.most).max(other.least - self.most);
        Millis(u64::try_from(apart).unwrap_or(0))
    }
}

impl Profile {
    /// One sentence for each identity that both instances have.
    #[must_use]
    pub fn clashes(&self, other: &Self) -> Vec<String> {
        let shared = self
            .identities
            .iter()
            .filter(|(name, own)| other.identities.get(*name) == Some(own));
        shared
            .map(|(name, own)| {
                format!("both have the {name} {own}, which must be unique. Change it on a replica")
            })
            .collect()
    }

    /// One sentence for each thing that would change if this replica replaced its primary. A
    /// setting that only one of them shows is not compared.
    #[must_use]
    pub fn differences(&self, primary: &Self) -> Vec<String> {
        let mut found = Vec::new();
        for (name, own) in &self.settings {
            if let Some(theirs) = primary.settings.get(name).filter(|theirs| *theirs != own) {
                found.push(format!(
                    "{name} is {own:?} on the replica and {theirs:?} on the primary. Make them equal, or add {name:?} \
                     to may_differ in the agents' settings"
                ));
            }
        }
        if let Some((theirs, own)) = primary.accounts.as_ref().zip(self.accounts.as_ref())
            && let Some((name, _)) = theirs
                .iter()
                .find(|(name, has)| own.get(*name).is_none_or(|rights| !rights.is_superset(has)))
        {
            found.push(format!(
                "the account {name} is missing or locked on the replica, or has another password or other privileges. Unless \
                 replication is about to bring the change, make it there, or add \"accounts\" to may_differ in the agents' settings"
            ));
        }
        let is_set_apart = |(name, theirs): &(&String, &String)| {
            self.salted_passwords
                .get(*name)
                .is_some_and(|own| own != *theirs)
        };
        if let Some((name, _)) = primary.salted_passwords.iter().find(is_set_apart) {
            found.push(format!(
                "the password of the account {name} was set separately on the replica, so it cannot be compared. Set the \
                 present password again on the primary, which replicates it, or add \"accounts\" to may_differ in the agents' settings"
            ));
        }
        let apart = self
            .clock
            .zip(primary.clock)
            .map(|(own, theirs)| own.apart_from(theirs));
        found.extend(apart.filter(|apart| *apart >= CLOCKS_APART).map(|apart| {
            format!("the clocks of the replica and the primary are {apart} apart, so keys and locks would expire at the wrong time. Check NTP")
        }));
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profile(name: &str, value: &str, (least, most): (i128, i128)) -> Profile {
        let one = BTreeMap::from([(name.to_owned(), value.to_owned())]);
        Profile {
            settings: one.clone(),
            identities: one,
            clock: Some(ClockReading { least, most }),
            ..Profile::default()
        }
    }

    #[test]
    fn only_what_both_have_shown_is_compared() {
        let own = profile("a", "1", (0, 5));
        let table = [
            (profile("a", "1", (0, 5)), 0, 1),
            (profile("a", "2", (0, 5)), 1, 0),
            (profile("b", "2", (0, 5)), 0, 0),
            (profile("b", "1", (60_000, 60_005)), 1, 0),
            (profile("b", "1", (-60_005, -60_000)), 1, 0),
            (profile("b", "1", (1_000, 9_000)), 0, 0),
        ];
        for (other, differences, clashes) in table {
            let found = (own.differences(&other).len(), own.clashes(&other).len());
            assert_eq!(found, (differences, clashes), "{other:?}");
        }
    }
}
