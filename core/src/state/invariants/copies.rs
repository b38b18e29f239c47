//! Checks the rules C1 to C7 for the catalog of every service.

use super::{Found, Violation};
use crate::copies;
use crate::records::Policy;
use crate::state::State;

pub(super) fn state(state: &State, found: &mut Found) {
    for (service, catalog) in state.catalogs() {
        for violation in copies::check(catalog) {
            let (number, what) = (violation.number, violation.what);
            found.check(21, false, || format!("{service}: C{number}: {what}"));
        }
        let known = state.services.get(service);
        let policy = known.map(|service| service.policy);
        let same = policy == Some(Policy::Copies(*catalog.policy()));
        found.check(21, same, || format!("{service}: {policy:?}"));
    }
}

/// Checks I22: the step that one entry made in the copies of every service. `lossy` says that the
/// entry may lose copies, or reports lost ones.
#[must_use]
pub fn check_copies_step(before: &State, after: &State, lossy: bool) -> Vec<Violation> {
    let mut found = Found::default();
    for (service, was) in before.catalogs() {
        let Some(now) = after.catalog(service) else {
            found.check(22, was.count() == 0, || {
                format!("{service} went with its items")
            });
            continue;
        };
        for violation in copies::check_step(was, now, lossy) {
            let (number, what) = (violation.number, violation.what);
            found.check(22, false, || format!("{service}: C{number}: {what}"));
        }
    }
    found.0
}
