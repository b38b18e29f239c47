//! The rules of access, and the commands on identities.

mod ephemeral;
mod replacement;
mod table;

use crate::fixture::{World, add_instance, add_node, endpoint, envelope, join, node_name, service};
use tenure_core::access::{
    AccessCommand as Access, AccessProblem, AccessRole, CAS_MAX, Ca, DAY, Denied, Fingerprint,
    JoinTokenRecord, KeyEntry, Principal, Rights,
};
use tenure_core::health::Problem;
use tenure_core::state::{
    Command, Created, Detail, Done, Envelope, Reject, RejectCode, RequestId, invariants,
};
use tenure_core::values::{Millis, ServerId, Timestamp};

const NOW: Timestamp = Timestamp(1_000);
const ROOT: &str = "server/1";

fn who(name: &str) -> Principal {
    Principal::parse(name).expect("a name")
}

fn hash(number: u8) -> Fingerprint {
    Fingerprint([number; 32])
}

fn key(number: u8) -> KeyEntry {
    KeyEntry {
        key: hash(number),
        ca: hash(0),
        since: NOW,
    }
}

fn ca(number: u8) -> Access {
    let ca = Ca {
        key: hash(number),
        certificate: vec![1],
        endorsement: vec![2],
        trusted: true,
    };
    Access::AddCa {
        succeeds: number.checked_sub(1).map(hash),
        ca,
    }
}

fn invite(number: u8, role: AccessRole, name: &str, services: &[&str]) -> JoinTokenRecord {
    let services = services.iter().copied().map(service).collect();
    JoinTokenRecord {
        valid: None,
        id: hash(number),
        name: name.parse().ok(),
        rights: Rights { role, services },
        lasts: None,
        uses: 1,
        until: Timestamp(2_000),
        by: who(ROOT),
        replaces: false,
    }
}

fn redeem(invite: u8, with: u8, name: Option<&str>) -> Access {
    Access::Redeem {
        was: None,
        running: None,
        invite: hash(invite),
        key: key(with),
        name: name.map(node_name),
        addresses: None,
    }
}

fn revoke(name: &str) -> Access {
    Access::Revoke {
        of: who(name),
        now: false,
    }
}

fn denied(result: Result<Done, Reject>) -> Denied {
    match result.map_err(|reject| reject.values.detail) {
        Err(Some(Detail::Denied(why))) => why,
        other => panic!("not denied: {other:?}"),
    }
}

fn code(result: Result<Done, Reject>) -> RejectCode {
    result.expect_err("rejected").code
}

/// The small world with a CA, and with root on server 1.
#[derive(Clone)]
struct Secure(World);

impl Secure {
    fn new() -> Self {
        let mut world = Self(World::small());
        world.lead(ca(0)).expect("a CA");
        world
            .lead(Access::BindServer {
                id: ServerId(1),
                key: key(0),
            })
            .expect("root");
        world
    }

    fn send(
        &mut self,
        by: Option<&str>,
        request: Option<RequestId>,
        command: Command,
    ) -> Result<Done, Reject> {
        let (before, state) = (self.0.state.clone(), &mut self.0.state);
        let envelope = Envelope {
            by: by.map(who),
            stamp: NOW,
            ..envelope(request, command)
        };
        let applied = state.apply(before.applied().next(), &envelope);
        assert_eq!(invariants::check_step(&before, state, &applied), []);
        applied.outcome.into_result()
    }

    fn lead(&mut self, what: Access) -> Result<Done, Reject> {
        self.send(None, None, Command::Access(Box::new(what)))
    }

    /// Creates a join token and redeems it. The new key gets the same number as the join token.
    fn enrol(&mut self, invite: JoinTokenRecord) -> Done {
        let number = invite.id.0[0];
        self.lead(Access::Invite(invite)).expect("invited");
        self.lead(redeem(number, number, None)).expect("joined")
    }

    fn counts(&self, name: &str, key: u8) -> bool {
        self.0.state.identify(&who(name), &hash(key), NOW).is_ok()
    }
}

#[test]
fn a_registration_belongs_to_its_owner_and_a_retry_keeps_its_answer() {
    let mut world = Secure::new();
    world.enrol(invite(1, AccessRole::Operator, "ann", &[]));
    world.enrol(invite(2, AccessRole::Node, "b", &[]));
    let ann = Some("user/ann");
    let Some(Created::Client(client)) = world.send(ann, None, Command::OpenClient).unwrap().created
    else {
        panic!("no client")
    };
    let id = |sequence| {
        Some(RequestId {
            client,
            sequence,
            first_incomplete: 1,
        })
    };
    assert_eq!(
        denied(world.send(Some("node/2"), id(1), join(2, 1))),
        Denied::NotOwn
    );
    assert_eq!(
        denied(world.send(Some("node/2"), None, Command::CloseClient { client })),
        Denied::NotOwn
    );
    let done = world.send(ann, id(1), add_node("x")).unwrap();
    world.lead(revoke("user/ann")).unwrap();
    assert_eq!(world.send(ann, id(1), add_node("x")), Ok(done));
    assert_eq!(
        denied(world.send(ann, id(2), add_node("y"))),
        Denied::Revoked
    );
}

#[test]
fn a_node_that_names_itself_takes_over_nothing() {
    let mut world = Secure::new();
    world
        .lead(Access::Invite(JoinTokenRecord {
            uses: 2,
            ..invite(1, AccessRole::Node, "", &["web"])
        }))
        .unwrap();
    assert_eq!(
        denied(world.lead(redeem(1, 1, Some("a")))),
        Denied::NotInvited,
        "it runs sql"
    );
    world.lead(redeem(1, 1, Some("new"))).unwrap();
    world.lead(redeem(1, 1, Some("new"))).unwrap();
    assert_eq!(
        denied(world.lead(redeem(1, 2, Some("new")))),
        Denied::NameTaken("new".parse().unwrap())
    );
    world.lead(redeem(1, 2, Some("newer"))).unwrap();
    assert_eq!(
        denied(world.lead(redeem(1, 3, Some("newest")))),
        Denied::JoinTokenUsed
    );
    let expected = world
        .enrol(JoinTokenRecord {
            replaces: true,
            ..invite(2, AccessRole::Node, "new", &[])
        })
        .revision;
    assert!(world.counts("node/6", 2) && !world.counts("node/6", 1));

    let set = |role| Access::SetRights {
        of: who("node/6"),
        expected,
        rights: invite(0, role, "", &["sql"]).rights,
    };
    assert_eq!(
        code(world.lead(set(AccessRole::Admin))),
        RejectCode::KindIsFixed
    );
    world.lead(set(AccessRole::Node)).unwrap();
    world
        .send(Some("node/6"), None, add_instance("sql", 6, 1))
        .unwrap();
}

#[test]
fn invites_are_void_without_their_author_and_must_fit_their_role() {
    let mut world = Secure::new();
    world.enrol(invite(1, AccessRole::Admin, "ann", &[]));
    world
        .lead(Access::Invite(JoinTokenRecord {
            by: who("user/ann"),
            ..invite(2, AccessRole::Admin, "friend", &[])
        }))
        .unwrap();
    world
        .lead(Access::Invite(invite(3, AccessRole::Admin, "ann", &[])))
        .unwrap();
    world.lead(revoke("user/ann")).unwrap();
    world.enrol(invite(4, AccessRole::Admin, "ann", &[]));
    world
        .lead(Access::Invite(JoinTokenRecord {
            until: Timestamp(9 * DAY.0),
            ..invite(8, AccessRole::Admin, "future", &[])
        }))
        .unwrap();
    for void in [2, 3, 8] {
        assert_eq!(
            denied(world.lead(redeem(void, 9, None))),
            Denied::UnknownJoinToken
        );
    }
    let as_server = |invite, port| Access::Redeem {
        was: None,
        running: None,
        invite: hash(invite),
        key: key(9),
        name: None,
        addresses: Some((endpoint(port), endpoint(port + 1))),
    };
    world
        .lead(Access::Invite(invite(5, AccessRole::Node, "x", &[])))
        .unwrap();
    assert_eq!(code(world.lead(as_server(5, 900))), RejectCode::Invalid);
    assert_eq!(
        denied(world.lead(redeem(5, 9, Some("a")))),
        Denied::NotInvited
    );
    world
        .lead(Access::Invite(invite(6, AccessRole::Server, "", &[])))
        .unwrap();
    world.lead(as_server(6, 900)).unwrap();
    assert!(world.counts("server/4", 9));
    let dated = JoinTokenRecord {
        lasts: Some(DAY),
        ..invite(7, AccessRole::Node, "y", &[])
    };
    assert_eq!(code(world.lead(Access::Invite(dated))), RejectCode::Invalid);
    assert_eq!(code(world.lead(revoke(ROOT))), RejectCode::Invalid);
}

#[test]
fn a_late_renewal_does_not_replace_a_newer_one() {
    let mut world = Secure::new();
    let expected = world.enrol(invite(1, AccessRole::Node, "a", &[])).revision;
    let renew = |with| Access::Renew {
        of: who("node/1"),
        expected,
        key: key(with),
    };
    let confirm = |with| Access::Confirm {
        of: who("node/1"),
        key: hash(with),
    };
    assert_eq!(world.lead(renew(3)), world.lead(renew(3)));
    assert_eq!(code(world.lead(renew(2))), RejectCode::Changed);
    world.lead(confirm(1)).unwrap();
    assert_eq!(
        [1, 2, 3].map(|key| world.counts("node/1", key)),
        [true, false, true]
    );
    world.lead(confirm(3)).unwrap();
    assert_eq!(
        [1, 2, 3].map(|key| world.counts("node/1", key)),
        [false, false, true]
    );
    assert_eq!(
        code(world.lead(revoke("node/1"))),
        RejectCode::NodeHoldsPrimary
    );
}

#[test]
fn the_state_keeps_a_few_cas() {
    let mut world = Secure::new();
    world.enrol(invite(1, AccessRole::Node, "a", &[]));
    (1..6).for_each(|number| _ = world.lead(ca(number)).unwrap());
    assert_eq!(code(world.lead(ca(6))), RejectCode::LimitReached);
    let retire = |force| Access::RetireCas {
        keep: hash(5),
        force,
    };
    assert!(matches!(
        denied(world.lead(retire(false))),
        Denied::NotRenewed { count: 1, .. }
    ));
    world.lead(retire(true)).unwrap();
    world.lead(ca(6)).unwrap();
    assert_eq!(code(world.lead(ca(6))), RejectCode::Changed);
    assert_eq!(world.0.state.access().cas.len(), CAS_MAX);
}

#[test]
fn the_status_warns_in_time() {
    let mut world = Secure::new();
    world.enrol(JoinTokenRecord {
        lasts: Some(Millis(8 * DAY.0)),
        ..invite(1, AccessRole::Reader, "guest", &[])
    });
    world.enrol(invite(2, AccessRole::Node, "a", &[]));
    for (days, wanted) in [
        (5, None),
        (7, Some(AccessProblem::UserExpires(DAY))),
        (59, None),
        (60, Some(AccessProblem::OldKey { days: 60 })),
    ] {
        let now = Timestamp(NOW.0 + days * DAY.0);
        let found = world
            .0
            .state
            .access_findings(now)
            .into_iter()
            .map(|finding| finding.what);
        assert_eq!(
            Vec::from_iter(found),
            Vec::from_iter(wanted.map(Problem::Access))
        );
        assert_eq!(key(2).is_due(now), days > 30);
    }
}

#[test]
fn only_a_token_that_says_so_takes_over_a_node() {
    let mut world = Secure::new();
    for (number, replaces) in [(1, false), (2, false), (3, true)] {
        let token = JoinTokenRecord {
            replaces,
            ..invite(number, AccessRole::Node, "new", &[])
        };
        world.lead(Access::Invite(token)).unwrap();
    }
    world.lead(redeem(1, 1, None)).unwrap();
    assert_eq!(
        denied(world.lead(redeem(2, 2, None))),
        Denied::NameTaken("new".parse().unwrap())
    );
    world.lead(redeem(3, 2, None)).unwrap();
}
