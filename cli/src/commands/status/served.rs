//! Whether a service has a working primary.

use tenure_core::{Assignment, Role, ServiceName, State};

/// The services of the kind `primary` that have no working primary now.
pub(super) fn unserved(state: &State) -> Vec<ServiceName> {
    let names = state.services().keys();
    let assigned = names.filter_map(|name| state.assignment(name));
    assigned
        .filter(|now| !is_served(state, now))
        .map(|now| now.service.clone())
        .collect()
}

/// Whether the primary is healthy and reports that role in the current epoch. A primary that reports no role
/// has no agent: an operator is responsible for it, so it counts as confirmed.
pub(in crate::commands) fn is_served(state: &State, now: &Assignment) -> bool {
    let Some(primary) = now.primary else {
        return false;
    };
    let instance = state.instance(&now.service, primary.node);
    instance.is_some_and(|instance| {
        let is_confirmed = match instance.report.role {
            None => true,
            Some(role) => role == (Role::Primary, now.epoch),
        };
        state.health(instance).serves() && is_confirmed
    })
}
