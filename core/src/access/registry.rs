//! The part of the state that is about access.

use super::{AccessKey, AccessRecord, Ca, Fingerprint, Identity, JoinTokenRecord, Principal};
use std::{collections::BTreeMap, sync::Arc};

/// CAs, identities and join tokens. Empty in an open cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Registry {
    /// The CAs, oldest first. The last one signs.
    pub cas: Arc<Vec<Ca>>,
    /// The identities, revoked ones included.
    pub identities: BTreeMap<Principal, Arc<Identity>>,
    /// The join tokens. Each new join token removes the expired ones.
    pub invites: BTreeMap<Fingerprint, Arc<JoinTokenRecord>>,
}

impl Registry {
    /// The identity that joined by this join token with this key.
    #[must_use]
    pub fn redeemed(&self, invite: &Fingerprint, key: &Fingerprint) -> Option<&Arc<Identity>> {
        let mut all = self.identities.values();
        all.find(|identity| {
            identity.invite == Some(*invite) && identity.key.key == *key && !identity.revoked
        })
    }

    pub(crate) fn get(&self, key: &AccessKey) -> Option<AccessRecord> {
        match key {
            AccessKey::Cas if self.cas.is_empty() => None,
            AccessKey::Cas => Some(AccessRecord::Cas(self.cas.clone())),
            AccessKey::Identity(name) => self
                .identities
                .get(name)
                .cloned()
                .map(AccessRecord::Identity),
            AccessKey::Invite(id) => self
                .invites
                .get(&Fingerprint(*id))
                .cloned()
                .map(AccessRecord::Invite),
        }
    }

    pub(crate) fn put(&mut self, record: AccessRecord) {
        match record {
            AccessRecord::Cas(all) => self.cas = all,
            AccessRecord::Identity(identity) => {
                drop(self.identities.insert(identity.principal.clone(), identity))
            }
            AccessRecord::Invite(invite) => drop(self.invites.insert(invite.id, invite)),
        }
    }

    pub(crate) fn delete(&mut self, key: &AccessKey) {
        match key {
            AccessKey::Cas => self.cas = Arc::default(),
            AccessKey::Identity(name) => drop(self.identities.remove(name)),
            AccessKey::Invite(id) => drop(self.invites.remove(&Fingerprint(*id))),
        }
    }

    /// Every record, in key order.
    pub(crate) fn records(&self) -> impl Iterator<Item = AccessRecord> {
        let cas = self.get(&AccessKey::Cas).into_iter();
        cas.chain(
            self.identities
                .values()
                .cloned()
                .map(AccessRecord::Identity),
        )
        .chain(self.invites.values().cloned().map(AccessRecord::Invite))
    }
}
