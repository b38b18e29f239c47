//! Decides how an instance is given back to its operator: in which role, and with which settings.
//!
//! # Invariants
//!
//! 1. The record of the operator's settings changes only before the agent's first command. Until
//!    then it follows the operator's changes.
//! 2. The agent's own values never enter the record. An agent that has lost its journal finds those
//!    of an earlier agent, and a primary that got them back could refuse writes for ever.
//! 3. A reading that is incomplete changes nothing.
//! 4. Without a record, the instance gets the store's defaults, and the operator is told so.
//! 5. Only an instance with a working role is released, and a replica only after its primary.

use std::fmt;

use serde::{Deserialize, Serialize};
use tenure_client::store::StoreError;
use tenure_core::values::Endpoint;

/// Such a primary would take writes beside its successor.
const DESERTED: &str = "this primary lacks the replicas that its writes need, so another instance may be primary by now. Run the agent \
     until `tenure status` shows this instance's role, or set mode=synchronous if it is still the primary";
const FENCED: &str = "this instance is fenced and replicates from no primary. Run the agent until `tenure status` shows \
     the instance's role, then try again";

/// What a reading shows of the settings that the agent would change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FoundSettings<S> {
    /// Their values, none of which bears the mark of an agent.
    Unmarked(S),
    /// One of them has a value that only an agent sets.
    Marked,
    /// Not all of them could be read.
    Incomplete,
}

/// The settings that the operator had before the agent changed them. It belongs in the journal.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OperatorSettings<S>(Option<S>);

/// The settings that a release puts into force.
pub struct RestoredSettings<S> {
    /// The operator's values, or else the defaults.
    pub values: S,
    /// A sentence for the operator, if these are the defaults.
    pub remark: Option<String>,
}

impl<S> Default for OperatorSettings<S> {
    fn default() -> Self {
        Self(None)
    }
}

/// Leaves out the values, because one may be a password.
impl<S> fmt::Debug for OperatorSettings<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OperatorSettings")
            .field("is_recorded", &self.0.is_some())
            .finish()
    }
}

impl<S: Clone> OperatorSettings<S> {
    /// Takes a reading. `is_managed` says whether the agent may have changed the instance.
    pub fn see(&mut self, found: FoundSettings<S>, is_managed: bool) {
        match found {
            FoundSettings::Unmarked(values) if !is_managed => self.0 = Some(values),
            FoundSettings::Unmarked(_) | FoundSettings::Marked | FoundSettings::Incomplete => {}
        }
    }

    /// None if the agent has no record of them.
    pub fn found(&self) -> Option<&S> {
        self.0.as_ref()
    }

    /// The settings to restore. `example` names one that an operator may have set.
    pub fn restored(&self, defaults: S, example: &str) -> RestoredSettings<S> {
        let remark = self.0.is_none().then(|| {
            format!(
                "the agent has no record of the former settings, so this instance gets the defaults. If you had your \
                 own values for settings such as {example}, set them again"
            )
        });
        RestoredSettings {
            values: self.0.clone().unwrap_or(defaults),
            remark,
        }
    }
}

/// How a release finds an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoleAtRelease {
    /// Neither the journal nor the instance shows that an agent has changed it.
    Untouched,
    /// It takes writes.
    Primary {
        /// How many replicas a write needs.
        needed: u64,
        /// How many that acknowledge are attached.
        attached: u64,
    },
    /// It replicates.
    Replica {
        /// From where.
        primary: Endpoint,
        /// Whether that instance shows that it has left.
        is_primary_released: bool,
    },
    /// It neither takes writes nor replicates.
    Fenced,
}

/// The role in which an instance is given back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FinalRole {
    /// The one that it has always had.
    Untouched,
    /// It stays the primary.
    Primary,
    /// It goes on replicating from there, with an ordinary login.
    ReplicaOf(Endpoint),
}

impl RoleAtRelease {
    /// The role in which the instance can be given back.
    ///
    /// # Errors
    /// [`StoreError::Blocked`] says what the operator must do first. A retry is safe.
    pub fn final_role(self) -> Result<FinalRole, StoreError> {
        let why = match self {
            Self::Untouched => return Ok(FinalRole::Untouched),
            Self::Primary { needed, attached } if attached >= needed => {
                return Ok(FinalRole::Primary);
            }
            Self::Replica {
                primary,
                is_primary_released: true,
            } => {
                return Ok(FinalRole::ReplicaOf(primary));
            }
            Self::Primary { .. } => DESERTED.to_owned(),
            Self::Replica {
                primary,
                is_primary_released: false,
            } => format!(
                "Tenure still manages the primary {primary}, whose writes may wait for this replica and whose agent \
                 would detach it. That instance must leave first"
            ),
            Self::Fenced => FENCED.to_owned(),
        };
        Err(StoreError::Blocked(why))
    }
}

#[cfg(test)]
mod tests {
    use super::FoundSettings::{Incomplete, Marked, Unmarked};
    use super::*;

    /// What a release restores after these readings, and whether it says so. The default is 0.
    fn restored(readings: &[(FoundSettings<u8>, bool)]) -> (u8, bool) {
        let mut settings = OperatorSettings::default();
        for (found, is_managed) in readings {
            settings.see(found.clone(), *is_managed);
        }
        let restored = settings.restored(0, "x");
        (restored.values, restored.remark.is_some())
    }

    #[test]
    fn only_the_operators_latest_values_are_restored() {
        assert_eq!(
            restored(&[(Unmarked(1), false), (Unmarked(2), false)]),
            (2, false)
        );
        for useless in [
            (Unmarked(2), true),
            (Marked, false),
            (Marked, true),
            (Incomplete, false),
        ] {
            assert_eq!(
                restored(&[(Unmarked(1), false), useless.clone()]),
                (1, false)
            );
            assert_eq!(restored(&[useless]), (0, true));
        }
    }

    #[test]
    fn a_password_among_the_values_is_not_shown() {
        let mut settings = OperatorSettings::default();
        settings.see(Unmarked("secret"), false);
        assert!(!format!("{settings:?}").contains("secret"));
    }

    #[test]
    fn only_an_instance_with_a_working_role_is_released_and_a_primary_first() {
        let primary = |attached| RoleAtRelease::Primary {
            needed: 2,
            attached,
        };
        let replica = |is_primary_released| RoleAtRelease::Replica {
            primary: Endpoint::new("db:1").unwrap(),
            is_primary_released,
        };
        let table = [
            (RoleAtRelease::Untouched, "Ok(Untouched)"),
            (primary(2), "Ok(Primary)"),
            (replica(true), "Ok(ReplicaOf("),
            (primary(1), "another instance may be primary"),
            (replica(false), "must leave first"),
            (RoleAtRelease::Fenced, "is fenced"),
        ];
        for (found, expected) in table {
            let role = format!("{:?}", found.final_role());
            assert!(role.contains(expected), "{role}");
        }
    }
}
