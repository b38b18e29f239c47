//! What a recovery needs from an operator, by the findings, and the commands that give it.
//! `tenure recover` asks for consent and sends them, and so do the operators of the simulations.

use crate::failover::decision::Blocker;
use crate::health::Problem;
use crate::records::{Assurances, NodeRef, PrimariesKnownTo, Subject};
use crate::state::Command;
use crate::values::{Era, NodeName};
use std::collections::{BTreeMap, BTreeSet};

/// The nodes that the findings of a leader name, by what each needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryNeeds {
    /// The era of the leader's log.
    pub era: Era,
    /// They hear another leader, which no command here can change.
    pub led_elsewhere: BTreeSet<NodeName>,
    /// They follow another restore, of this era.
    pub strayed: BTreeMap<NodeName, Era>,
    /// They know of decisions that the log lacks, up to this era.
    pub knowing: BTreeMap<NodeName, Era>,
    /// The takeover or a roll call waits for them.
    pub awaited: BTreeSet<NodeName>,
    /// Their membership records have no signature.
    pub unproven: BTreeSet<NodeName>,
    /// They are declared gone, and are silent.
    pub gone: BTreeSet<NodeName>,
    /// They are declared gone, but are running.
    pub returned: BTreeSet<NodeName>,
}

impl RecoveryNeeds {
    /// No needs yet, of a log in this era.
    #[must_use]
    pub fn in_era(era: Era) -> Self {
        Self {
            era,
            ..Self::default()
        }
    }

    /// Takes a finding. Returns whether it keeps the recovery from ending.
    pub fn note(&mut self, subject: &Subject, problem: &Problem) -> bool {
        if let Problem::Blocked(blocker) | Problem::Unguarded(blocker) = problem {
            return self.note_blocker(blocker);
        }
        if let Problem::AwaitsAgents { silent } = problem {
            self.awaited.extend(silent.iter().cloned());
            return true;
        }
        let Subject::Node(NodeRef::Name(node)) = subject else {
            return false;
        };
        let node = node.clone();
        if let Problem::FollowsOtherRestore(era) = problem {
            self.strayed.insert(node, *era);
        } else if let Problem::RemembersMore(era) = problem {
            self.knowing.insert(node, *era);
        } else if *problem == Problem::LedByOtherServers {
            self.led_elsewhere.insert(node);
        } else if *problem == Problem::GoneButRunning {
            self.returned.insert(node);
        } else if *problem == Problem::DeclaredGone {
            self.gone.insert(node);
            return false;
        } else {
            return matches!(problem, Problem::EraUnproven(_));
        }
        true
    }

    fn note_blocker(&mut self, blocker: &Blocker) -> bool {
        if let Blocker::RollCall { missing, .. } = blocker {
            self.awaited.extend(missing.iter().cloned());
        } else if let Blocker::RecordUnproven { node, .. } = blocker {
            self.unproven.insert(node.clone());
        } else if let Blocker::LaterEpoch { node, .. } = blocker {
            self.knowing.entry(node.clone()).or_insert(self.era);
        } else {
            return matches!(blocker, Blocker::ClaimUnproven { .. });
        }
        true
    }

    /// The command that declares `gone` gone, takes the returned nodes back, and trusts the
    /// unproven ones. None if there is no such node.
    #[must_use]
    pub fn confirmation(&self, gone: BTreeSet<NodeName>) -> Option<Command> {
        let assurances = Assurances {
            gone,
            trusted: self.unproven.clone(),
        };
        let is_needed = assurances != Assurances::default() || !self.returned.is_empty();
        is_needed.then(|| Command::ConfirmRecovery {
            era: self.era,
            assurances,
            back: self.returned.clone(),
        })
    }

    /// The command that begins an era above all that the nodes prove, and above `claimed`. None if
    /// none is needed, so a repeated recovery begins no further one.
    #[must_use]
    pub fn next_era(&self, claimed: Option<Era>) -> Option<Command> {
        let proven = self.strayed.values().chain(self.knowing.values()).copied();
        let above = proven.chain(claimed.filter(|era| *era >= self.era)).max()?;
        Some(Command::BeginEra {
            succeeds: self.era,
            above,
            primaries: match self.knowing.is_empty() {
                true => PrimariesKnownTo::Log,
                false => PrimariesKnownTo::Agents,
            },
        })
    }
}
