//! Commands on identities, invites and CAs.

use super::{ApplyResult, at_most, node, server, unchanged, within_limit};
use crate::access::{
    AccessCommand, AccessKey, AccessRecord, AccessRole, CAS_MAX, Ca, Denied, Fingerprint,
    IDENTITIES_MAX, INVITES_MAX, Identity, JoinTokenRecord, KeyEntry, Principal,
    RIGHTS_SERVICES_MAX, Rights, SPONSORED_MAX,
};
use crate::records::{NodeRecord, NodeRef, ServerStatus, Subject};
use crate::state::change::Change;
use crate::state::{Detail, Key, Record, Reject, RejectCode, State};
use crate::values::{
    Attributes, Endpoint, Incarnation, Member, NodeId, NodeName, ServerId, ServiceName, Timestamp,
};
use std::{collections::BTreeSet, sync::Arc};

/// The weight of a node that a join token adds.
const USUAL_WEIGHT: u32 = 100;

pub(super) fn run(change: &mut Change<'_>, now: Timestamp, command: &AccessCommand) -> ApplyResult {
    match command {
        AccessCommand::AddCa { succeeds, ca } => add_ca(change, *succeeds, ca),
        AccessCommand::RetireCas { keep, force } => retire(change, now, *keep, *force),
        AccessCommand::BindServer { id, key } => bind(change, *id, *key),
        AccessCommand::Invite(new) => invite(change, now, new),
        AccessCommand::Withdraw(id) => {
            withdraw(change, |invite| invite.id == *id);
            Ok(None)
        }
        AccessCommand::Redeem {
            invite,
            key,
            name,
            addresses,
            was,
            running,
        } => redeem(
            change,
            now,
            invite,
            *key,
            JoiningNode {
                name: name.as_ref(),
                was: *was,
                running: *running,
            },
            addresses.as_ref(),
        ),
        AccessCommand::Readmit {
            of,
            predecessor,
            key,
        } => readmit(change, of, predecessor, *key),
        AccessCommand::Expire { of, until } => expire(change, of, *until),
        AccessCommand::Renew { of, expected, key } => {
            let (subject, mut identity) = changeable(change, of)?;
            if identity
                .next
                .is_none_or(|next| (next.key, next.ca) != (key.key, key.ca))
            {
                // A late renewal would replace the key that the owner has already saved. So check
                // the revision.
                unchanged(&subject, *expected, identity.modified)?;
                identity.next = Some(*key);
            }
            put(change, identity)
        }
        AccessCommand::Confirm { of, key } => {
            let (_, mut identity) = changeable(change, of)?;
            if let Some(next) = identity.next.take_if(|next| next.key == *key) {
                identity.key = next;
            }
            put(change, identity)
        }
        AccessCommand::Revoke { of, now } => revoke_by_name(change, of, *now),
        AccessCommand::SetRights {
            of,
            expected,
            rights,
        } => set_rights(change, of, *expected, rights),
        AccessCommand::Sponsor {
            by,
            name,
            services,
            key,
        } => sponsor(change, by, name, services, *key),
        AccessCommand::KeyProxy { of, key } => key_proxy(change, *of, *key),
    }
}

fn set_rights(
    change: &mut Change<'_>,
    of: &Principal,
    expected: crate::values::Revision,
    rights: &Rights,
) -> ApplyResult {
    let (subject, mut identity) = changeable(change, of)?;
    unchanged(&subject, expected, identity.modified)?;
    let (old, new) = (identity.rights.role, rights.role);
    if old != new && !(old.is_of_users() && new.is_of_users()) {
        return Err(Reject::new(RejectCode::KindIsFixed, subject));
    }
    for node in sponsored_by(change.state, of) {
        if new != AccessRole::Service || !node.rights.services.is_subset(&rights.services) {
            revoke(change, &node.principal, true)?;
        }
    }
    identity.rights = rights.clone();
    put(change, identity)
}

/// The identities of the present nodes that have joined with a user's credentials.
fn sponsored_by(state: &State, user: &Principal) -> Vec<Arc<Identity>> {
    let present = state.nodes.values().filter(|node| node.is_present());
    let identities =
        present.filter_map(|node| state.access.identities.get(&Principal::Node(node.id)));
    identities
        .filter(|identity| identity.sponsor.as_ref() == Some(user))
        .cloned()
        .collect()
}

fn sponsor(
    change: &mut Change<'_>,
    by: &Principal,
    name: &NodeName,
    services: &BTreeSet<ServiceName>,
    key: KeyEntry,
) -> ApplyResult {
    let (subject, user) = changeable(change, by)?;
    let known = change
        .state
        .find_node(&NodeRef::from(name))
        .map(|node| node.id);
    let id = known.unwrap_or_else(|| change.state.next_node());
    let mut identity = Identity {
        principal: Principal::Node(id),
        rights: Rights {
            role: AccessRole::Node,
            services: services.clone(),
        },
        key,
        next: None,
        until: user.until,
        lasts: None,
        keys_modified: None,
        sponsor: Some(by.clone()),
        revoked: false,
        invite: None,
        modified: change.revision,
    };
    let is_own = change.state.sponsor_of(id) == Some(by)
        && change.state.services_on(id).all(|service| {
            user.rights.services.contains(service) && change.state.is_without_data(service)
        });
    let identities = &change.state.access.identities;
    if identities
        .get(&identity.principal)
        .is_some_and(|identity| identity.revoked)
    {
        // A node that has only lost its rights with its user comes back with it, but without its
        // old key.
        if !is_own {
            return Err(Reject::denied(name, Denied::Revoked));
        }
        // It keeps its instances, so taking their services from the user must still find it.
        identity
            .rights
            .services
            .extend(change.state.services_on(id).cloned());
    } else if is_own {
        // An earlier process of this name may be alive. It keeps its key until the new one has
        // joined.
        let (_, earlier) = changeable(change, &identity.principal)?;
        // Its rights stay too, or taking a service from the user would miss it.
        identity.rights.services.extend(earlier.rights.services);
        if earlier.key.key != key.key {
            (identity.key, identity.next) = (earlier.key, Some(key));
        }
    } else {
        within_limit(subject, sponsored_by(change.state, by).len(), SPONSORED_MAX)?;
        node::add(
            change,
            name,
            None,
            &NodeRecord::ephemeral_labels(),
            USUAL_WEIGHT,
        )?;
    }
    put(change, identity)
}

/// The identity has no service, so it may only read the topology. It is valid for as long as the
/// node's own identity from the same join token (`State::identity`).
fn key_proxy(change: &mut Change<'_>, of: NodeId, key: KeyEntry) -> ApplyResult {
    let (_, node) = changeable(change, &Principal::Node(of))?;
    let principal = Principal::proxy_of(of);
    if let Ok((subject, earlier)) = changeable(change, &principal) {
        if earlier.sponsor.as_ref() != Some(&node.principal) {
            return Err(Reject::new(RejectCode::AlreadyExists, subject));
        }
        // Otherwise the agent would hand the next key to the same thief at once.
        if earlier.revoked && earlier.invite == node.invite {
            return Err(Reject::denied(subject, Denied::Revoked));
        }
    }
    let identity = Identity {
        principal,
        rights: Rights {
            role: AccessRole::Service,
            services: BTreeSet::new(),
        },
        key,
        next: None,
        until: None,
        lasts: None,
        keys_modified: None,
        sponsor: Some(node.principal),
        revoked: false,
        invite: node.invite,
        modified: change.revision,
    };
    put(change, identity)
}

fn expire(change: &mut Change<'_>, of: &Principal, until: Timestamp) -> ApplyResult {
    let (subject, identity) = changeable(change, of)?;
    if identity.until != Some(until) {
        return Err(Reject::new(RejectCode::Changed, subject));
    }
    for node in sponsored_by(change.state, of) {
        revoke(change, &node.principal, true)?;
    }
    let until = Some(Identity::EXPIRED);
    put(change, Identity { until, ..identity })
}

fn readmit(
    change: &mut Change<'_>,
    of: &Principal,
    predecessor: &Fingerprint,
    key: KeyEntry,
) -> ApplyResult {
    let (subject, identity) = changeable(change, of)?;
    if identity.revoked || !identity.has_key(predecessor) {
        return Err(Reject::denied(subject, Denied::UnknownKey));
    }
    put(
        change,
        Identity {
            key,
            next: None,
            ..identity
        },
    )
}

/// The identity of a node or user. A server's identity never changes: an admin removes the server
/// instead.
fn changeable(change: &Change<'_>, of: &Principal) -> Result<(Subject, Identity), Reject> {
    let subject = change.state.subject(of);
    match change.state.access.identities.get(of) {
        None => Err(Reject::new(RejectCode::NotFound, subject)),
        Some(identity) if identity.rights.role == AccessRole::Server => {
            Err(Reject::new(RejectCode::Invalid, subject))
        }
        Some(identity) => Ok((subject, (**identity).clone())),
    }
}

fn put(change: &mut Change<'_>, identity: Identity) -> ApplyResult {
    at_most(
        Subject::Services,
        identity.rights.services.len(),
        RIGHTS_SERVICES_MAX,
    )?;
    let all = &change.state.access.identities;
    match all.get(&identity.principal) {
        Some(known) if **known == identity => return Ok(None),
        Some(_) => {}
        None => within_limit(Subject::Cluster, all.len(), IDENTITIES_MAX)?,
    }
    let with_same_keys = all
        .get(&identity.principal)
        .filter(|existing| (existing.key, existing.next) == (identity.key, identity.next));
    let identity = Arc::new(Identity {
        modified: change.revision,
        keys_modified: with_same_keys.map(|existing| existing.keys_since()),
        ..identity
    });
    change.put(Record::Access(AccessRecord::Identity(identity)));
    Ok(None)
}

/// Returns all CAs. Rejects the command if `newest` is no longer the key of the newest CA.
fn cas(change: &Change<'_>, newest: Option<Fingerprint>) -> Result<Vec<Ca>, Reject> {
    let all = &change.state.access.cas;
    if all.last().map(|ca| ca.key) != newest {
        return Err(Reject::new(RejectCode::Changed, Subject::Ca));
    }
    Ok(all.to_vec())
}

fn add_ca(change: &mut Change<'_>, succeeds: Option<Fingerprint>, new: &Ca) -> ApplyResult {
    let mut all = cas(change, succeeds)?;
    if all.len() >= CAS_MAX && !all[0].trusted {
        all.remove(0);
    }
    within_limit(Subject::Ca, all.len(), CAS_MAX)?;
    all.push(new.clone());
    change.put(Record::Access(AccessRecord::Cas(Arc::new(all))));
    Ok(None)
}

/// Retires all CAs but `keep`. Other agents would refuse the pledges of a node that has not renewed
/// its certificate. So such a node blocks the command, unless `force` is set. A user never blocks
/// it.
fn retire(change: &mut Change<'_>, now: Timestamp, keep: Fingerprint, force: bool) -> ApplyResult {
    let mut all = cas(change, Some(keep))?;
    let state = &*change.state;
    let is_behind = |id| {
        state
            .identity(&Principal::Node(id), now)
            .is_ok_and(|identity| identity.key.ca != keep)
    };
    let behind = state.nodes.values().filter(|node| is_behind(node.id));
    let behind: Vec<&NodeName> = behind.map(|node| &node.name).collect();
    if !force && !behind.is_empty() {
        let (count, first) = (behind.len() as u64, Detail::first(behind));
        let reject = Reject::new(RejectCode::TransitionNotAllowed, Subject::Ca);
        return Err(reject.detail(Detail::Denied(Denied::NotRenewed { count, first })));
    }
    for ca in &mut all {
        ca.trusted = ca.key == keep;
    }
    change.put(Record::Access(AccessRecord::Cas(Arc::new(all))));
    Ok(None)
}

fn bind(change: &mut Change<'_>, id: ServerId, key: KeyEntry) -> ApplyResult {
    server::admitted(change, id)?;
    let principal = Principal::Server(id);
    if change.state.access.identities.contains_key(&principal) {
        return Err(Reject::new(RejectCode::AlreadyExists, Subject::Server(id)));
    }
    let (role, services) = (AccessRole::Server, BTreeSet::new());
    let identity = Identity {
        principal,
        rights: Rights { role, services },
        key,
        next: None,
        until: None,
        lasts: None,
        keys_modified: None,
        sponsor: None,
        revoked: false,
        invite: None,
        modified: change.revision,
    };
    put(change, identity)
}

fn invite(change: &mut Change<'_>, now: Timestamp, invite: &JoinTokenRecord) -> ApplyResult {
    let role = invite.rights.role;
    let fits = match invite.name {
        Some(_) => invite.uses == 1 && role != AccessRole::Server,
        None => invite.uses > 0 && !role.is_of_users(),
    };
    // Promise 7: the identity of a node or a server must never expire.
    if !fits || (invite.lasts.is_some() && !role.is_of_users()) {
        return Err(Reject::new(RejectCode::Invalid, Subject::Invite));
    }
    if change.state.access.invites.contains_key(&invite.id) {
        return Ok(None);
    }
    at_most(
        Subject::Services,
        invite.rights.services.len(),
        RIGHTS_SERVICES_MAX,
    )?;
    withdraw(change, |invite| invite.until <= now);
    within_limit(
        Subject::Invite,
        change.state.access.invites.len(),
        INVITES_MAX,
    )?;
    change.put(Record::Access(AccessRecord::Invite(Arc::new(
        invite.clone(),
    ))));
    Ok(None)
}

fn withdraw(change: &mut Change<'_>, is_void: impl Fn(&JoinTokenRecord) -> bool) {
    let void = change
        .state
        .access
        .invites
        .values()
        .filter(|invite| is_void(invite));
    for id in void.map(|invite| invite.id).collect::<Vec<_>>() {
        change.delete(&Key::Access(AccessKey::Invite(id.0)));
    }
}

/// What a machine says of itself when it uses a join token. See [`AccessCommand::Redeem`].
#[derive(Clone, Copy)]
struct JoiningNode<'a> {
    name: Option<&'a NodeName>,
    was: Option<NodeId>,
    running: Option<Incarnation>,
}

fn redeem(
    change: &mut Change<'_>,
    now: Timestamp,
    id: &Fingerprint,
    key: KeyEntry,
    node: JoiningNode<'_>,
    addresses: Option<&(Endpoint, Endpoint)>,
) -> ApplyResult {
    let refused = |why| Reject::denied(Subject::Invite, why);
    let mut invite = change.state.invite(id, now).map_err(refused)?.clone();
    // A retry succeeds without another use of the join token. The answer to the first attempt may
    // have been lost.
    if change.state.access.redeemed(id, &key.key).is_some() {
        return Ok(None);
    }
    invite.uses = invite
        .uses
        .checked_sub(1)
        .ok_or_else(|| refused(Denied::JoinTokenUsed))?;
    let principal = match (invite.rights.role, &invite.name, addresses) {
        (AccessRole::Server, _, Some((raft, api))) => new_server(change, raft, api)?,
        (AccessRole::Node, _, None) => invited_node(change, &invite, node)?,
        (role, Some(name), None) if role.is_of_users() => Principal::User(name.clone()),
        (_, _, _) => return Err(Reject::new(RejectCode::Invalid, Subject::Invite)),
    };
    // A thief may have made invites and nodes with the key that is replaced here. So those end too.
    withdraw(change, |invite| invite.by == principal);
    for node in sponsored_by(change.state, &principal) {
        revoke(change, &node.principal, true)?;
    }
    let identity = Identity {
        principal,
        rights: invite.rights.clone(),
        key,
        next: None,
        until: invite
            .lasts
            .map(|lasts| Timestamp(now.0.saturating_add(lasts.0))),
        lasts: invite.lasts,
        keys_modified: None,
        sponsor: None,
        revoked: false,
        invite: Some(*id),
        modified: change.revision,
    };
    change.put(Record::Access(AccessRecord::Invite(Arc::new(invite))));
    put(change, identity)
}

fn new_server(
    change: &mut Change<'_>,
    raft: &Endpoint,
    api: &Endpoint,
) -> Result<Principal, Reject> {
    let servers = &change.state.servers;
    let mut admitted = servers
        .values()
        .filter(|server| server.status == ServerStatus::Admitted);
    if let Some(there) = admitted.find(|server| server.raft == *raft || server.api == *api) {
        return Err(Reject::new(
            RejectCode::AlreadyExists,
            Subject::Server(there.id),
        ));
    }
    // An id must never be reused. Removed servers stay in the state, so an id that is missing there
    // is new.
    let mut id = change.state.era().first_server();
    while servers.contains_key(&id) {
        id = id.next();
    }
    server::admit(change, id, raft, api)?;
    Ok(Principal::Server(id))
}

fn invited_node(
    change: &mut Change<'_>,
    invite: &JoinTokenRecord,
    joining: JoiningNode<'_>,
) -> Result<Principal, Reject> {
    let invited = invite
        .name
        .as_ref()
        .and_then(|name| NodeName::new(name.as_str()).ok());
    let nameless = || Reject::new(RejectCode::Invalid, Subject::Invite);
    let name = joining.name.or(invited.as_ref()).ok_or_else(nameless)?;
    let state = &*change.state;
    let known = state.find_node(&NodeRef::from(name)).map(|node| node.id);
    // A machine that chooses its own name must not take over another node, or get the data of other
    // services.
    let is_free = |id| {
        !state.access.identities.contains_key(&Principal::Node(id))
            && state
                .services_on(id)
                .all(|service| invite.rights.services.contains(service))
    };
    let is_covered = match &invited {
        Some(invited) => invited == name,
        None => known.is_none_or(is_free),
    };
    let identity = known.and_then(|id| state.access.identities.get(&Principal::Node(id)));
    let is_for_another = invited.as_ref().is_some_and(|invited| invited != name);
    if identity.is_some_and(|identity| !identity.revoked) && !invite.replaces && !is_for_another {
        return Err(Reject::denied(name, Denied::NameTaken(name.clone())));
    }
    if !is_covered {
        return Err(Reject::denied(name, Denied::NotInvited));
    }
    // The node's agent runs on under its earlier id.
    let is_lost = |id: &NodeId| *id < state.era().node_floor() && !state.nodes.contains_key(id);
    if let Some(node) = joining.was.filter(is_lost) {
        let incarnation = Incarnation(0);
        super::era::return_node(change, Member { node, incarnation }, name)?;
        return Ok(Principal::Node(node));
    }
    let id = known.unwrap_or_else(|| state.next_node());
    if known.is_none() {
        node::add(change, name, None, &Attributes::default(), USUAL_WEIGHT)?;
    }
    let running = joining.running.filter(|_| joining.was == Some(id));
    super::replacement::on_new_key(change, id, running);
    Ok(Principal::Node(id))
}

/// A node that an admin revokes also loses its sponsor, who could otherwise give it a new key.
fn revoke_by_name(change: &mut Change<'_>, of: &Principal, now: bool) -> ApplyResult {
    revoke(change, of, now)?;
    let (_, identity) = changeable(change, of)?;
    put(
        change,
        Identity {
            sponsor: None,
            ..identity
        },
    )
}

fn revoke(change: &mut Change<'_>, of: &Principal, now: bool) -> ApplyResult {
    let (_, mut identity) = changeable(change, of)?;
    let name = match of {
        Principal::Node(id) => {
            let found = node(change.state, &NodeRef::Id(*id))?;
            if !now {
                node::holds_no_primary(change, &found)?;
            }
            found.name.to_string()
        }
        Principal::User(name) => {
            for node in sponsored_by(change.state, of) {
                revoke(change, &node.principal, now)?;
            }
            name.to_string()
        }
        Principal::Server(_) => String::new(),
    };
    // An open join token for the same name would undo the revocation.
    let is_user = identity.rights.role.is_of_users();
    withdraw(change, |invite| {
        let is_named = invite
            .name
            .as_ref()
            .is_some_and(|invited| invited.as_str() == name);
        invite.by == *of || (is_named && invite.rights.role.is_of_users() == is_user)
    });
    identity.revoked = true;
    put(change, identity)
}
