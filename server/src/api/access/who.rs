//! The list of identities and open join tokens.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::access::{AccessRole, Denied, Principal, Rights};
use tenure_core::state::State;
use tenure_proto::v1::who_response::Entry;

use crate::clock;

/// The kind of an identity, and its name for people.
pub(super) fn named(state: &State, who: &Principal) -> (&'static str, String) {
    match who {
        Principal::Server(id) => ("server", id.to_string()),
        Principal::Node(id) => ("node", state.named(*id).to_string()),
        Principal::User(name) => ("user", name.to_string()),
    }
}

pub(super) fn entries(state: &State, places: &BTreeMap<Principal, BTreeSet<String>>) -> Vec<Entry> {
    let (registry, now) = (state.access(), clock::wall());
    let newest = registry.cas.last().map(|ca| ca.key);
    let mut entries = Vec::new();
    for (who, identity) in &registry.identities {
        // A server renews its own certificate without telling the state. So a server never counts
        // as outdated.
        let is_behind =
            Some(identity.key.ca) != newest && identity.rights.role != AccessRole::Server;
        let standing = match state.identity(who, now) {
            Ok(_) if is_behind => "old-ca",
            Ok(_) => "valid",
            Err(Denied::Revoked) => "revoked",
            Err(Denied::Ended { .. }) => "ended",
            Err(_) => continue,
        };
        entries.push(Entry {
            key_since_ms: Some(identity.key.since.0),
            until_ms: identity.until.map(|until| until.0),
            connected_from: places.get(who).into_iter().flatten().cloned().collect(),
            ..entry(named(state, who), &identity.rights, standing)
        });
    }
    let open = registry
        .invites
        .values()
        .filter(|invite| invite.uses > 0 && state.invite(&invite.id, now).is_ok());
    entries.extend(open.map(|invite| Entry {
        until_ms: Some(invite.until.0),
        ..entry(("invite", invite.id.to_string()), &invite.rights, "valid")
    }));
    entries
}

fn entry((kind, name): (&str, String), rights: &Rights, standing: &str) -> Entry {
    Entry {
        kind: kind.to_owned(),
        name,
        role: rights.role.to_string(),
        services: rights.services.iter().map(ToString::to_string).collect(),
        standing: standing.to_owned(),
        ..Entry::default()
    }
}
