//! What the state says about its era, and about the recovery that began it.

use crate::records::{Assignment, Assurances, Lineage, Recovery, RecoveryStage, Scope};
use crate::state::State;
use crate::values::{Epoch, Era, ServiceName};
use std::collections::BTreeSet;

impl State {
    /// What agents remember of an assignment, before it is signed.
    pub(crate) fn membership_record(
        &self,
        assignment: &crate::records::Assignment,
    ) -> crate::records::MembershipRecord {
        let name_of = |node| Some(self.nodes().get(&node)?.name.clone());
        crate::records::MembershipRecord::of(assignment, name_of)
    }

    /// The epoch of a service's next primary. The nodes of a stateless service may keep no file. So
    /// after a restore none may be left to tell of the epochs that a resource has seen, and even a
    /// first primary begins above the earlier eras.
    pub(crate) fn epoch_after(&self, now: &Assignment) -> Epoch {
        let (era, service) = (self.era(), self.services().get(&now.service));
        let next = era.epoch_after(now.epoch);
        match service.map(|service| service.policy) {
            Some(crate::records::Policy::Primary(primary)) if primary.stateless => {
                next.max(era.first_epoch())
            }
            _ => next,
        }
    }

    /// The present era.
    #[must_use]
    pub fn era(&self) -> Era {
        self.revision.era()
    }

    /// Whether a service's catalog may lack what its storage nodes have. So it is from the
    /// beginning of an era, until an operator ends the pause that began then.
    #[must_use]
    pub fn is_catalog_suspect(&self, service: &ServiceName) -> bool {
        let pause = self.pauses.get(&Scope::Service(service.clone()));
        pause.is_some_and(|pause| pause.kind == crate::records::PauseKind::SuspectCatalog)
    }

    /// The latest recovery. A cluster that never needed one has the default.
    #[must_use]
    pub fn recovery(&self) -> &Recovery {
        static NONE: Recovery = Recovery {
            lineage: Lineage(0),
            stage: RecoveryStage::Complete,
            assurances: Assurances {
                gone: BTreeSet::new(),
                trusted: BTreeSet::new(),
            },
        };
        self.settings.recovery.as_ref().unwrap_or(&NONE)
    }

    /// Whether this log was restored, and the agents have not accepted it yet. Until then it may be
    /// a mere copy of a living cluster, so it grants no lease, and its servers tell no client where
    /// to go.
    #[must_use]
    pub fn awaits_agents(&self) -> bool {
        self.recovery().stage == RecoveryStage::AwaitsAgents
    }
}
