//! Violations to plant: states that `put` can make but `apply` never would.

use crate::{
    fixture::*,
    promotions::{account, heard},
};
use std::sync::Arc;
use tenure_core::records::{
    Assignment, Automation, Cause, Completeness, FenceProof, Instance, Lifecycle, NodeRecord,
    Pause, Pin, PinKind, Policy, PrimaryPolicy, Receipt, Scope, ServerStatus, Service, ServiceKind,
    Subject,
};
use tenure_core::state::{
    ClientRecord, Detail, Done, Key, Outcome, Record, Reject, RejectCode, State,
};
use tenure_core::values::limits::{
    CLIENT_WINDOW_MAX, PAUSES_MAX, RECEIPTS_PER_SERVICE_MAX, WEIGHT_MAX,
};
use tenure_core::values::{
    ClientId, Epoch, Incarnation, LogIndex, Loss, Millis, NodeId, Revision, ServerId, Timestamp,
};

pub fn edited<T>(record: &mut T, edit: impl FnOnce(&mut T)) {
    edit(record);
}

macro_rules! change {
    ($state:expr, $kind:ident, $key:expr, $edit:expr) => {{
        let Some(Record::$kind(record)) = $state.get(&$key) else {
            panic!("{} is there", $key);
        };
        let mut record = (*record).clone();
        edited(&mut record, $edit);
        $state.put(Record::$kind(Arc::new(record)));
    }};
}

pub(crate) use change;

pub fn sql(state: &mut State, edit: fn(&mut Assignment)) {
    change!(state, Assignment, Key::Assignment(service("sql")), edit);
}

pub fn node(state: &mut State, id: u64, edit: fn(&mut NodeRecord)) {
    change!(state, Node, Key::Node(NodeId(id)), edit);
}

pub fn instance_of(name: &str, on: u64) -> Record {
    Record::Instance(Arc::new(Instance {
        service: service(name),
        node: NodeId(on),
        endpoint: endpoint(1),
        preference: 1,
        report: healthy(),
        reported_in: Incarnation(0),
        created: Revision(1),
        modified: Revision(1),
    }))
}

pub fn client(state: &mut State, id: u64, last_active: u64, first_incomplete: u64, answers: u64) {
    let answer = Outcome::Done(Done {
        revision: Revision(1),
        created: None,
    });
    state.put(Record::Client(Arc::new(ClientRecord {
        owner: None,
        id: ClientId(id),
        last_active: LogIndex(last_active),
        first_incomplete,
        answers: (1..=answers).map(|n| (n, answer.clone())).collect(),
    })));
}

/// The numbers of the broken invariants, a label, and the function that plants the violation. The
/// base is the small world with a removed service `left`.
pub type Plant = (&'static [u32], &'static str, fn(&mut State));

pub const ASSIGNMENTS: &[Plant] = &[
    (&[1], "the epoch falls", |state| {
        sql(state, |assignment| assignment.epoch = Epoch(0));
    }),
    (&[1], "another primary in the same epoch", |state| {
        sql(state, |assignment| assignment.primary = Some(member(2, 1)));
    }),
    (&[1], "another incarnation in the same epoch", |state| {
        sql(state, |assignment| assignment.primary = Some(member(1, 2)));
    }),
    (
        &[1],
        "the assignment of a removed service is forgotten",
        |state| {
            state.delete(&Key::Assignment(service("left")));
        },
    ),
    (&[2], "a loss without a new epoch", |state| {
        sql(state, |assignment| assignment.loss = Loss(2));
    }),
    (&[2], "a loss is forgotten", |state| {
        change!(
            state,
            Assignment,
            Key::Assignment(service("left")),
            |assignment| { assignment.loss = Loss(0) }
        );
    }),
    (&[4], "the primary is not in sync", |state| {
        sql(state, |assignment| assignment.in_sync = [NodeId(2)].into());
    }),
    (&[4], "an anonymous client is in sync", |state| {
        sql(state, |assignment| {
            assignment.in_sync = [NodeId(1), NodeId(5)].into()
        });
    }),
    (&[4], "in sync without a primary", |state| {
        let key = Key::Assignment(service("idle"));
        change!(state, Assignment, key, |assignment| assignment.in_sync =
            [NodeId(2)].into());
    }),
];

pub const THINGS: &[Plant] = &[
    (&[3, 6], "the primary is on a removed node", |state| {
        node(state, 1, |node| node.lifecycle = Lifecycle::Removed);
    }),
    (&[3, 4], "the primary has no instance", |state| {
        state.delete(&Key::Instance(service("sql"), NodeId(1)));
    }),
    (&[5], "a service without assignment", |state| {
        let planted = Service {
            name: service("new"),
            policy: Policy::default_for(ServiceKind::Primary),
            created: Revision(1),
            modified: Revision(1),
        };
        state.put(Record::Service(Arc::new(planted)));
    }),
    (&[5], "a primary of peers", |state| {
        let key = Key::Service(service("sql"));
        change!(state, Service, key, |service| service.policy =
            Policy::default_for(ServiceKind::Peers));
    }),
    (&[7], "two of one name", |state| {
        let Some(Record::Node(old)) = state.get(&Key::Node(NodeId(4))) else {
            panic!("node 4 is there");
        };
        let twin = NodeRecord {
            id: NodeId(6),
            ..(*old).clone()
        };
        state.put(Record::Node(Arc::new(twin)));
    }),
    (&[6], "an instance of no service", |state| {
        state.put(instance_of("none", 1));
    }),
    (&[6], "an instance on no node", |state| {
        state.put(instance_of("web", 9));
    }),
    (&[6], "an instance on a removed node", |state| {
        state.put(instance_of("web", 5));
    }),
    (&[6], "a pin on a removed node", |state| {
        state.put(Record::Pin(Arc::new(Pin {
            node: NodeId(5),
            kind: PinKind::Down,
            until: Some(Timestamp(1)),
            reason: note(""),
            modified: Revision(1),
        })));
    }),
    (&[8], "a removed node is forgotten", |state| {
        state.delete(&Key::Node(NodeId(5)));
    }),
    (&[8], "an old id is used again", |state| {
        let Some(Record::Node(old)) = state.get(&Key::Node(NodeId(5))) else {
            panic!("node 5 is there");
        };
        let old = NodeRecord {
            id: NodeId(0),
            ..(*old).clone()
        };
        state.put(Record::Node(Arc::new(old)));
    }),
    (&[8], "a retired server is forgotten", |state| {
        state.delete(&Key::Server(ServerId(2)));
    }),
    (&[8], "a retired server comes back", |state| {
        let key = Key::Server(ServerId(2));
        change!(state, Server, key, |server| server.status =
            ServerStatus::Admitted);
    }),
    (&[9], "a record of the future", |state| {
        node(state, 1, |node| node.modified = Revision(9_999));
    }),
    (&[9], "activity of the future", |state| {
        client(state, 1, 9_999, 1, 0)
    }),
    (&[12], "no step of the lifecycle", |state| {
        node(state, 1, |node| node.lifecycle = Lifecycle::Joining);
    }),
    (&[12], "a removed node comes back", |state| {
        node(state, 5, |node| node.lifecycle = Lifecycle::Active);
    }),
    (&[12], "an earlier incarnation", |state| {
        node(state, 1, |node| node.incarnation = Incarnation(0));
    }),
];

pub const BOUNDS: &[Plant] = &[
    (&[11], "too much history", |state| {
        change!(state, Settings, Key::Settings, |settings| settings
            .history_max =
            1);
    }),
    (&[11], "too many registrations", |state| {
        change!(state, Settings, Key::Settings, |settings| settings
            .clients_max =
            16);
        (1..=17).for_each(|id| client(state, id, 1, 1, 0));
    }),
    (&[11], "too many answers", |state| {
        client(state, 1, 1, 1, CLIENT_WINDOW_MAX as u64 + 1);
    }),
    (&[11], "an answer that was settled", |state| {
        client(state, 1, 1, 3, 3)
    }),
    (&[11], "answers with too much text", |state| {
        client(state, 1, 1, 1, 0);
        let reject = Reject::new(RejectCode::NodePinnedDown, Subject::Nodes)
            .detail(Detail::PinReason(note(&"x".repeat(512))));
        change!(state, Client, Key::Client(ClientId(1)), |client| {
            client.answers = (1..=49)
                .map(|n| (n, Outcome::Rejected(reject.clone())))
                .collect();
        });
    }),
    (&[14], "the feature level falls", |state| {
        change!(state, Settings, Key::Settings, |settings| settings
            .feature_level =
            0);
    }),
    (&[15], "settings out of range", |state| {
        change!(state, Settings, Key::Settings, |settings| settings
            .clients_max =
            1);
    }),
    (&[15], "too heavy", |state| {
        node(state, 1, |node| node.weight = WEIGHT_MAX + 1);
    }),
    (&[15], "a contradictory policy", |state| {
        change!(state, Service, Key::Service(service("sql")), |service| {
            service.policy = Policy::Primary(PrimaryPolicy {
                replicas: 0,
                mode: tenure_core::records::Mode::Strict { acks: 2 },
                ..PrimaryPolicy::default()
            });
        });
    }),
    (&[16], "two of one name, and one is removed", |state| {
        let Some(Record::Node(old)) = state.get(&Key::Node(NodeId(4))) else {
            panic!("node 4 is there");
        };
        let twin = NodeRecord {
            id: NodeId(6),
            ..(*old).clone()
        };
        state.put(Record::Node(Arc::new(twin)));
        state.delete(&Key::Node(NodeId(6)));
    }),
];

fn receipt(epoch: u64, from: Option<u64>, fence: FenceProof, completeness: Completeness) -> Record {
    Record::Receipt(Arc::new(Receipt {
        service: service("sql"),
        epoch: Epoch(epoch),
        from: from.map(|node| member(node, 1)),
        to: member(1, 1),
        account: account(Cause::Exited, fence, completeness),
        stamp: Timestamp(1),
        reviewed: false,
        amended: false,
        returned: None,
        set_aside: None,
    }))
}

fn pause(state: &mut State, scope: Scope) {
    state.put(Record::Pause(Arc::new(Pause {
        kind: tenure_core::records::PauseKind::Operator,
        scope,
        until: None,
        reason: note(""),
        modified: Revision(1),
    })));
}

pub const DECISIONS: &[Plant] = &[
    (&[17], "both in sync and syncing", |state| {
        sql(state, |assignment| {
            assignment.syncing = [NodeId(2), NodeId(3)].into()
        });
    }),
    (&[17], "an anonymous client is syncing", |state| {
        sql(state, |assignment| assignment.syncing = [NodeId(5)].into());
    }),
    (
        &[24],
        "more acknowledgements than the mode asks for",
        |state| {
            sql(state, |assignment| assignment.acks = 1);
        },
    ),
    (&[24], "an identity without a member", |state| {
        sql(state, |assignment| {
            assignment.identities = [(NodeId(3), DATA.into())].into()
        });
    }),
    (
        &[25],
        "the lease limit is below the policy's lease",
        |state| {
            sql(state, |assignment| {
                assignment.lease_limit = tenure_core::records::LeaseLimit::of(Millis(100))
            });
        },
    ),
    (&[20], "the longest lease is forgotten", |state| {
        state.put(Record::Automation(Arc::new(Automation {
            fast_lease: Millis(500),
            ..Automation::default()
        })));
    }),
    (&[18], "a receipt of a future epoch", |state| {
        state.put(receipt(2, Some(2), FenceProof::Exited, heard(&[1])));
    }),
    (&[18], "no fence, but there was a primary", |state| {
        state.put(receipt(1, Some(2), FenceProof::Nobody, heard(&[1])));
    }),
    (&[18], "a fence, but there was no primary", |state| {
        state.put(receipt(1, None, FenceProof::Exited, heard(&[1])));
    }),
    (&[18], "a loss that was not counted", |state| {
        state.put(receipt(
            1,
            Some(2),
            FenceProof::Exited,
            Completeness::Unknown,
        ));
    }),
    (&[18], "too many receipts", |state| {
        sql(state, |assignment| assignment.epoch = Epoch(40));
        for epoch in 1..=RECEIPTS_PER_SERVICE_MAX as u64 + 1 {
            state.put(receipt(epoch, Some(2), FenceProof::Confirmed, heard(&[1])));
        }
    }),
    (&[18, 19], "too many pauses, of unknown scopes", |state| {
        for node in 0..=PAUSES_MAX as u64 {
            pause(state, Scope::Node(NodeId(1_000 + node)));
        }
    }),
    (&[19], "a pause of no service", |state| {
        pause(state, Scope::Service(service("none")));
    }),
    (&[19], "a pause of a removed node", |state| {
        pause(state, Scope::Node(NodeId(5)));
    }),
];

pub const HONEST: &[Plant] = &[
    (&[], "a receipt of the present epoch", |state| {
        state.put(receipt(1, Some(2), FenceProof::Exited, heard(&[1])));
    }),
    (&[], "of the first primary", |state| {
        state.put(receipt(1, None, FenceProof::Nobody, Completeness::First));
    }),
    (&[], "some are syncing", |state| {
        sql(state, |assignment| {
            assignment.syncing = [NodeId(3), NodeId(4)].into()
        });
    }),
    (&[], "pauses of existing scopes", |state| {
        for scope in [
            Scope::Cluster,
            Scope::Service(service("web")),
            Scope::Node(NodeId(4)),
        ] {
            pause(state, scope);
        }
    }),
];
