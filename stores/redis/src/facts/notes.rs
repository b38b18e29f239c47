//! What the agent keeps in its journal, because Redis cannot tell it after a restart of the agent.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_agent::driver::history::PendingRejoin;
use tenure_core::{Endpoint, Epoch};

use super::received::Received;

/// The parameters that the agent sets, with the defaults of Redis.
pub(crate) const CHANGED: [(&str, &str); 8] = [
    ("min-replicas-to-write", "0"),
    ("min-replicas-max-lag", "10"),
    ("replica-read-only", "yes"),
    ("replica-ignore-maxmemory", "yes"),
    ("replica-announce-ip", ""),
    ("replica-announce-port", "0"),
    ("masteruser", ""),
    ("masterauth", ""),
];

/// The role that the agent gave the instance last. A former primary keeps its role until its link is up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    /// A write needs `acks` replicas.
    Primary {
        epoch: Epoch,
        acks: u32,
    },
    Replica,
}

/// The primary that an instance was last attached to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Followed {
    pub(crate) epoch: Epoch,
    pub(crate) primary: Endpoint,
    /// The run id of the primary's process.
    pub(crate) run: String,
}

/// Where the instance's writes part from those of a primary. Reading them replaces the replication id that shows this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fork {
    /// The epoch of that primary.
    pub(crate) epoch: Epoch,
    /// The instance's replication id at the comparison.
    pub(crate) history: String,
    /// The last offset that both have. None if they have nothing in common.
    pub(crate) offset: Option<u64>,
}

/// What a restarted agent must still know.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notes {
    /// The run id of the process that was observed last.
    pub(crate) run: Option<String>,
    pub(crate) role: Option<Role>,
    pub(crate) followed: Option<Followed>,
    /// Without its offset, which changes with every write.
    pub(crate) received: Received,
    pub(crate) fork: Option<Fork>,
    pub(crate) rejoin: PendingRejoin,
    /// [`Status::rejected`](super::status::Status::rejected) for the present data. `CONFIG RESETSTAT` and a restart reset Redis's own count.
    pub(crate) rejected: u64,
    pub(crate) former: Former,
    /// The highest id among the replicas' connections when the agent first listed them. An operator has set those up.
    pub(crate) adopted_up_to: Option<u64>,
    /// The latest run that has had every write which the instance had acknowledged.
    pub(crate) complete_run: u64,
}

impl Notes {
    pub(crate) fn as_primary(&self) -> Option<(Epoch, u32)> {
        match self.role? {
            Role::Primary { epoch, acks } => Some((epoch, acks)),
            Role::Replica => None,
        }
    }

    /// Notes that Redis has another process than the one that was observed last.
    pub(crate) fn note_new_run(&mut self, run: &str) {
        self.run = Some(run.to_owned());
        self.fork = None;
        // The new process numbers its connections from the start.
        self.adopted_up_to = self.adopted_up_to.map(|_| 0);
    }

    /// Notes a promotion. All that is known of the instance as a replica ends with it, except its losses.
    pub(crate) fn note_promotion(&mut self, epoch: Epoch, acks: u32) {
        self.received.forget();
        *self = Self {
            run: self.run.take(),
            role: Some(Role::Primary { epoch, acks }),
            received: self.received.clone(),
            former: self.former.clone(),
            adopted_up_to: self.adopted_up_to,
            ..Self::default()
        };
    }

    /// Notes that the link is up, so that the instance has nothing of its own any more.
    pub(crate) fn note_link(&mut self) {
        self.role = Some(Role::Replica);
        self.fork = None;
    }

    pub(crate) fn follows(&self, epoch: Epoch, primary: &Endpoint) -> bool {
        self.followed
            .as_ref()
            .is_some_and(|it| it.epoch == epoch && it.primary == *primary)
    }
}

/// The values of [`CHANGED`] before the agent's first step.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Former(pub(crate) BTreeMap<String, String>);

/// Leaves out the values, because one is a password.
impl std::fmt::Debug for Former {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}
