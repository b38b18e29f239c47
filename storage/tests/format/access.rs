//! Samples of the commands and records about access, and of a client with an owner.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_core::access::{
    AccessCommand, AccessRecord, AccessRole, Ca, Fingerprint, Identity, JoinTokenRecord, KeyEntry,
    Principal, Rights,
};
use tenure_core::records::Subject;
use tenure_core::state::{
    ClientRecord, Command, Created, Detail, Done, Outcome, Record, Reject, RejectCode,
};
use tenure_core::values::{
    ClientId, Endpoint, Epoch, Incarnation, LogIndex, Millis, NodeId, Revision, ServerId, Timestamp,
};

const HASH: Fingerprint = Fingerprint([1; 32]);
const KEY: KeyEntry = KeyEntry {
    key: Fingerprint([2; 32]),
    ca: HASH,
    since: Timestamp(3),
};

fn ca() -> Ca {
    Ca {
        key: HASH,
        certificate: vec![4],
        endorsement: vec![5],
        trusted: true,
    }
}

fn invite() -> JoinTokenRecord {
    let services = ["git".parse().expect("a name")].into();
    JoinTokenRecord {
        id: HASH,
        name: "shop".parse().ok(),
        rights: Rights {
            role: AccessRole::Service,
            services,
        },
        lasts: Some(Millis(6)),
        uses: 1,
        until: Timestamp(7),
        by: Principal::User("ann".parse().expect("a name")),
        replaces: false,
        valid: Some(Millis(5)),
    }
}

#[rustfmt::skip]
pub fn commands() -> Vec<(&'static str, Command)> {
    let (of, expected) = (|| Principal::Node(NodeId(8)), Revision(9));
    let addresses = Endpoint::new("a:1").ok().zip(Endpoint::new("a:2").ok());
    [
        ("add CA", AccessCommand::AddCa { succeeds: Some(KEY.key), ca: ca() }),
        ("retire CAs", AccessCommand::RetireCas { keep: HASH, force: true }),
        ("bind key", AccessCommand::BindServer { id: ServerId(2), key: KEY }),
        ("invite", AccessCommand::Invite(invite())),
        ("withdraw", AccessCommand::Withdraw(HASH)),
        ("redeem", AccessCommand::Redeem { was: None, invite: HASH, key: KEY, name: "a".parse().ok(), addresses, running: None }),
        ("redeem on the same machine", AccessCommand::Redeem { was: Some(NodeId(3)), invite: HASH, key: KEY, name: None, addresses: None, running: Some(Incarnation(2)) }),
        ("renew key", AccessCommand::Renew { of: of(), expected, key: KEY }),
        ("confirm key", AccessCommand::Confirm { of: of(), key: HASH }),
        ("readmit", AccessCommand::Readmit { of: of(), predecessor: HASH, key: KEY }),
        ("sponsor", AccessCommand::Sponsor { by: of(), name: "a".parse().expect("a name"), services: invite().rights.services, key: KEY }),
        ("expire", AccessCommand::Expire { of: of(), until: Timestamp(8) }),
        ("revoke", AccessCommand::Revoke { of: of(), now: true }),
        ("set rights", AccessCommand::SetRights { of: of(), expected, rights: invite().rights }),
    ].map(|(name, what)| (name, Command::Access(Box::new(what)))).into()
}

pub fn records() -> Vec<Record> {
    let identity = |principal| {
        AccessRecord::Identity(Arc::new(Identity {
            keys_modified: Some(Revision(2)),
            sponsor: None,
            principal,
            rights: invite().rights,
            key: KEY,
            next: Some(KEY),
            until: Some(Timestamp(8)),
            lasts: Some(Millis(6)),
            revoked: true,
            invite: Some(HASH),
            modified: Revision(9),
        }))
    };
    let all = [
        AccessRecord::Cas(Arc::new(vec![ca()])),
        identity(Principal::Server(ServerId(2))),
        identity(Principal::Node(NodeId(1))),
        identity(invite().by),
        AccessRecord::Invite(Arc::new(invite())),
    ];
    all.map(Record::Access).into()
}

pub fn client() -> ClientRecord {
    let done = |created| {
        Outcome::Done(Done {
            revision: Revision(8),
            created,
        })
    };
    let reject = Reject::new(RejectCode::WrongEpoch, Subject::Pin(NodeId(7).into()))
        .values(3, 4)
        .detail(Detail::NameOf(NodeId(8)))
        .step(2);
    ClientRecord {
        owner: Some(invite().by),
        id: ClientId(42),
        last_active: LogIndex(99),
        first_incomplete: 5,
        answers: BTreeMap::from([
            (5, done(None)),
            (6, done(Some(Created::Node(NodeId(300))))),
            (7, done(Some(Created::Client(ClientId(42))))),
            (8, done(Some(Created::Epoch(Epoch(7))))),
            (9, Outcome::Rejected(reject)),
        ]),
    }
}
