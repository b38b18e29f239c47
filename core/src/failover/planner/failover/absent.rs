//! The copies that give no answer and are no members, but may have more than a survivor: dropped
//! and removed instances, and the machines that were replaced.

use super::{FailoverInput, ranking::Answer};
use crate::values::{NodeId, NodeName};

/// A copy of the service's data that is away.
pub(super) struct AbsentCopy<'a> {
    pub node: NodeId,
    pub name: &'a NodeName,
    /// Whether it is known to keep nothing on disk.
    pub is_volatile: bool,
}

/// The absent copies that `best` is not shown to cover.
pub(super) fn uncovered<'a>(
    input: &'a FailoverInput<'_>,
    best: &'a Answer<'_>,
) -> impl Iterator<Item = AbsentCopy<'a>> {
    let (assignment, bounds) = (input.assignment, &input.assignment.bounds.0);
    let instances = input.candidates.iter().filter(|candidate| {
        let bound = bounds.get(&candidate.node);
        // An instance that was removed and added again has a bound, but no report.
        let may_have_data = candidate.has_reported || bound.is_some();
        let is_dropped = !assignment.is_member(candidate.node) && may_have_data;
        bound.is_some_and(|bound| bound.is_on_former_machine)
            || (is_dropped && !candidate.is_back())
    });
    let instances = instances.map(|candidate| AbsentCopy {
        node: candidate.node,
        name: &candidate.name,
        is_volatile: candidate.is_volatile,
    });
    // The log has forgotten how a removed instance kept its data. It is likely to be like the rest.
    let removed = input.removed.iter().map(|(node, name)| AbsentCopy {
        node: *node,
        name,
        is_volatile: input.candidates.iter().all(|other| other.is_volatile),
    });
    instances.chain(removed).filter(|copy| {
        let bound = bounds.get(&copy.node);
        !input.policy.stateless
            && bound
                .is_none_or(|bound| !bound.is_covered_by(&best.position, best.candidate.test_write))
    })
}
