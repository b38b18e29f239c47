//! Outstanding leases: which members may be taking writes. This is the leader's side of promise 1.

use crate::records::NodeRecord;
use crate::values::{Member, Moment};
use std::collections::BTreeMap;

/// The members that may be taking writes of one service, each with the latest end of its lease.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct OutstandingLeases {
    until: BTreeMap<Member, Moment>,
    /// Until when a member that this leader does not know of may be taking writes.
    unknown_until: Moment,
}

impl OutstandingLeases {
    /// The leases at the start of a leadership. The assigned primary may hold one from an earlier
    /// leader. If no receipt proves that its predecessor was fenced, any member may hold one.
    pub fn inherit(assigned: Option<Member>, proven: bool, until: Moment) -> Self {
        Self {
            until: assigned.into_iter().map(|member| (member, until)).collect(),
            unknown_until: if proven { Moment(0) } else { until },
        }
    }

    /// Records a lease that this leader granted.
    pub fn granted(&mut self, member: Member, until: Moment) {
        let held = self.until.entry(member).or_default();
        *held = (*held).max(until);
    }

    /// The member says that it takes no writes, so leases from this leader are void. A lease from
    /// an earlier leader may still run, at most until `until`.
    pub fn release(&mut self, member: Member, until: Moment) {
        if let Some(held) = self.until.get_mut(&member) {
            *held = until.min(*held);
        }
    }

    /// The node has joined as this incarnation, so no process of an earlier incarnation can take
    /// writes, unless it runs on a machine that was replaced.
    pub(crate) fn rejoined(&mut self, member: Member, node: &NodeRecord) {
        self.until.retain(|other, _| {
            other.node != member.node
                || other.incarnation >= member.incarnation
                || node.has_other_machine_than(other.incarnation)
        });
    }

    /// The member says that it may be taking writes. If this leader knows of no lease, it assumes
    /// one from an earlier leader, until `until`.
    pub fn claims(&mut self, member: Member, until: Moment) {
        self.until.entry(member).or_insert(until);
    }

    /// Until when a member may be taking writes.
    pub fn until(&self, member: Member) -> Moment {
        self.until.get(&member).copied().unwrap_or_default()
    }

    /// Whether any other member may be taking writes now.
    pub fn others(&self, member: Member, now: Moment) -> bool {
        let others = self.until.iter().filter(|(other, _)| **other != member);
        now < self.unknown_until || others.into_iter().any(|(_, until)| now < *until)
    }

    /// The assigned primary holds its role in the current epoch, so no unknown member holds a
    /// lease.
    pub fn rule_out_unknown(&mut self) {
        self.unknown_until = Moment(0);
    }

    /// Forgets the leases that have ended.
    pub fn forget_past(&mut self, now: Moment) {
        self.until.retain(|_, until| now < *until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::{Incarnation, NodeId};

    #[test]
    fn a_lease_is_over_at_its_end() {
        let [leaseholder, next] = [1, 2].map(|node| Member {
            node: NodeId(node),
            incarnation: Incarnation(1),
        });
        let mut leases = OutstandingLeases::inherit(Some(leaseholder), true, Moment(10));
        assert!(leases.others(next, Moment(9)));
        assert!(!leases.others(next, Moment(10)));
        leases.forget_past(Moment(10));
        assert_eq!(leases.until(leaseholder), Moment(0));
    }
}
