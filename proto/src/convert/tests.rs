//! Round trips of every kind, and refusals that name the field.

use crate::{ParseError, v1};
use prost::Message;
use sample::{commands, endpoint, labels, name, note, policies, records};
use std::{fmt::Debug, sync::Arc};
use tenure_core::health::{Finding, Problem, Severity};
use tenure_core::records::{
    NodeRef, Policy, PrimaryPolicy, Rejoin, Report, Returned, ServiceKind, Subject,
};
use tenure_core::state::topology::{
    Topology, TopologyInstance, TopologyNode, TopologyService, TopologyStep,
};
use tenure_core::state::{
    Command, Created, Detail, Done, Event, Key, Record, Reject, RejectCode, RequestId,
};
use tenure_core::values::{
    ClientId, Epoch, NodeId, NodeName, Revision, ServerId, ServiceName, Zone,
};

mod automation;
mod bad_input;
mod bad_session;
mod garbage;
mod operate;
mod sample;
mod session;

/// Encodes a value and decodes it again.
fn there_and_back<W, T>(value: &T) -> Result<T, ParseError>
where
    W: Message + Default + for<'a> TryFrom<&'a T, Error: Debug>,
    T: TryFrom<W, Error = ParseError>,
{
    let wire = W::try_from(value).expect("the value has a message");
    let bytes = wire.encode_to_vec();
    T::try_from(W::decode(bytes.as_slice()).expect("the encoded bytes decode"))
}

/// A change that makes a message invalid, and the field that the refusal names.
type Wrong<W> = (fn(&mut W), &'static str);

/// Makes a valid message invalid, and checks which field the refusal names.
fn refused<W, T>(value: &T, table: Vec<Wrong<W>>)
where
    W: for<'a> From<&'a T> + Debug,
    T: TryFrom<W, Error = ParseError> + Debug,
{
    for (change, field) in table {
        let mut wire = W::from(value);
        change(&mut wire);
        let message = format!("{wire:?}");
        let error = T::try_from(wire).unwrap_err();
        assert_eq!(error.field, field, "{error}: {message}");
    }
}

/// Repeats the elements.
fn times<T: Clone>(elements: &[T], times: usize) -> Vec<T> {
    let all = elements.iter().cycle().take(elements.len() * times);
    all.cloned().collect()
}

#[test]
fn every_record_and_key_comes_back_as_it_was() {
    for record in records() {
        let key = record.key();
        assert_eq!(
            there_and_back::<v1::Record, _>(&record).as_ref(),
            Ok(&record)
        );
        assert_eq!(there_and_back::<v1::Key, _>(&key).as_ref(), Ok(&key));
        for after in [Some(record), None] {
            let event = Event {
                key: key.clone(),
                after,
            };
            assert_eq!(
                there_and_back::<v1::watch_response::Event, _>(&event),
                Ok(event)
            );
        }
    }
}

#[test]
fn every_command_comes_back_as_it_was() {
    for command in commands() {
        assert_eq!(
            there_and_back::<v1::Command, _>(&command).as_ref(),
            Ok(&command)
        );
        let step = TopologyStep {
            what: tenure_core::state::topology::PlanStep::RemoveService {
                service: tenure_core::values::ServiceName::new("web").unwrap(),
            },
            command,
        };
        assert_eq!(
            there_and_back::<v1::plan_response::Step, _>(&step).as_ref(),
            Ok(&step)
        );
    }
}

#[test]
fn commands_between_servers_have_no_api_message() {
    let admit = Command::AdmitServer {
        id: ServerId(1),
        raft: endpoint(),
        api: endpoint(),
    };
    let bind = Command::BindServer {
        id: ServerId(1),
        directory_id: 1,
    };
    let promote = Command::Promote {
        service: sample::service(),
        to: sample::member(),
        succeeds: Epoch(1),
        expected: Revision(1),
        members: tenure_core::records::Membership::default(),
        account: operate::receipts().remove(0).account,
        reason: note("why"),
    };
    let members = Command::SetMembers {
        service: sample::service(),
        epoch: Epoch(1),
        expected: Revision(1),
        members: tenure_core::records::Membership::default(),
    };
    let complete = Command::CompleteReceipt {
        service: sample::service(),
        epoch: Epoch(1),
        timeline: [].into(),
    };
    let noted = Command::NoteReturn {
        service: sample::service(),
        returned: Returned {
            epoch: Epoch(1),
            rejoin: Rejoin::Identical,
            tail: note(""),
        },
    };
    let nested = Command::Batch(vec![Command::Batch(vec![])]);
    let hidden = Command::Batch(vec![Command::RetireServer { id: ServerId(1) }]);
    for command in [
        admit, bind, promote, members, complete, noted, nested, hidden,
    ] {
        assert!(v1::Command::try_from(&command).is_err(), "{command:?}");
    }
    let receipt = Key::Receipt(sample::service(), Epoch(1));
    for key in [Key::Client(ClientId(1)), receipt] {
        assert!(v1::Key::try_from(&key).is_err(), "{key}");
    }
    let receipt = Record::Receipt(Arc::new(operate::receipts().remove(0)));
    assert!(v1::Record::try_from(&receipt).is_err());
}

fn topology() -> Topology {
    let node = |zone| TopologyNode {
        zone,
        labels: labels(),
        weight: 5,
    };
    let instance = TopologyInstance {
        endpoint: endpoint(),
        preference: 100,
    };
    let services = policies().into_iter().enumerate().map(|(at, policy)| {
        let wanted = TopologyService {
            policy,
            instances: [(name(), instance.clone())].into(),
            first_primary: (at == 0).then(name),
        };
        (ServiceName::new(&format!("s{at}")).unwrap(), wanted)
    });
    Topology {
        nodes: [
            (name(), node(None)),
            (
                NodeName::new("b").unwrap(),
                node(Some(Zone::new("z").unwrap())),
            ),
        ]
        .into(),
        services: services.collect(),
    }
}

#[test]
fn a_topology_comes_back_as_it_was() {
    let topology = topology();
    assert_eq!(there_and_back::<v1::Topology, _>(&topology), Ok(topology));
}

#[test]
fn outcomes_findings_and_requests_come_back_as_they_were() {
    let things = [
        None,
        Some(Created::Node(NodeId(1))),
        Some(Created::Client(ClientId(2))),
        Some(Created::Epoch(Epoch(3))),
    ];
    for created in things {
        let done = Done {
            revision: Revision(9),
            created,
        };
        assert_eq!(Done::from(v1::ExecuteResponse::from(done)), done);
    }
    for code in RejectCode::ALL {
        let reject = Reject::new(*code, Subject::Pin(NodeId(1).into()))
            .values(0, u64::MAX)
            .detail(Detail::PinReason(note("x")))
            .step(2);
        assert_eq!(
            there_and_back::<v1::Reason, _>(&reject).as_ref(),
            Ok(&reject)
        );
    }
    for severity in [Severity::Ok, Severity::Warning, Severity::Critical] {
        let finding = Finding {
            severity,
            subject: Subject::Server(ServerId(1)),
            what: Problem::NoPrimary,
        };
        assert_eq!(there_and_back::<v1::Finding, _>(&finding), Ok(finding));
    }
    let request = RequestId {
        client: ClientId(1),
        sequence: 9,
        first_incomplete: 9,
    };
    assert_eq!(
        RequestId::try_from(v1::RequestId::from(request)),
        Ok(request)
    );
}
