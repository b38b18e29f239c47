//! Messages of a broken or malicious sender. The parser either refuses a message and names the
//! field, or returns a value that survives a round trip.

use super::{
    automation, operate,
    sample::{commands, records},
    session,
};
use crate::{ParseError, filter_to_wire, parse_filter, v1};
use proptest::prelude::*;
use prost::Message;
use std::fmt::Debug;
use tenure_core::failover::decision::Blocker;
use tenure_core::failover::{Grant, Heartbeat, PledgeRequest};
use tenure_core::health::Explanation;
use tenure_core::records::{ControlLoss, Receipt, Subject};
use tenure_core::state::topology::TopologyStep;
use tenure_core::state::{Command, Detail, Event, Key, Record, Reject, RejectCode};
use tenure_garble::{frugally, garbled};

/// Decodes and parses some bytes, with memory in proportion to their length. An accepted value must
/// survive a round trip. A refusal must name its field.
fn parsed<W, T>(bytes: &[u8])
where
    W: Message + Default + for<'a> TryFrom<&'a T, Error: Debug>,
    T: TryFrom<W, Error = ParseError> + PartialEq + Debug,
{
    let Ok(wire) = frugally(bytes.len(), || W::decode(bytes)) else {
        return;
    };
    match frugally(bytes.len(), || T::try_from(wire)) {
        Ok(value) => assert_eq!(super::there_and_back::<W, T>(&value), Ok(value)),
        Err(refused) => {
            assert!(!refused.field.is_empty(), "{refused}");
            assert!(refused.to_string().len() < 2_000, "{refused}");
        }
    }
}

fn any_of<W, T>(values: Vec<T>) -> BoxedStrategy<Vec<u8>>
where
    W: Message + for<'a> TryFrom<&'a T, Error: Debug>,
{
    let encoded = values.iter().map(|value| {
        let wire = W::try_from(value).expect("the value has a message");
        wire.encode_to_vec()
    });
    let encoded: Vec<_> = encoded.collect();
    garbled(prop::sample::select(encoded).boxed()).boxed()
}

fn keys() -> Vec<Key> {
    records().iter().map(Record::key).collect()
}

fn events() -> Vec<Event> {
    let event = |record: Record| Event {
        key: record.key(),
        after: Some(record),
    };
    records().into_iter().map(event).collect()
}

fn rejects() -> Vec<Reject> {
    let reject = |code: &RejectCode| {
        Reject::new(*code, Subject::Nodes)
            .values(u64::MAX, 0)
            .detail(Detail::PinReason(super::note("x")))
    };
    RejectCode::ALL.iter().map(reject).collect()
}

fn steps() -> Vec<TopologyStep> {
    let step = |command| TopologyStep {
        what: tenure_core::state::topology::PlanStep::RemoveService {
            service: tenure_core::values::ServiceName::new("web").unwrap(),
        },
        command,
    };
    commands().into_iter().map(step).collect()
}

fn grants() -> Vec<Grant> {
    [ControlLoss::Pledge, ControlLoss::Fence]
        .map(session::grant)
        .into()
}

proptest! {
    #[test]
    fn commands_of_operators(bytes in any_of::<v1::Command, Command>(commands())) {
        parsed::<v1::Command, Command>(&bytes);
    }

    #[test]
    fn commands_on_automation(bytes in any_of::<v1::Command, Command>(automation::commands())) {
        parsed::<v1::Command, Command>(&bytes);
    }

    #[test]
    fn heartbeats(bytes in any_of::<v1::Heartbeat, Heartbeat>(vec![session::beat()])) {
        parsed::<v1::Heartbeat, Heartbeat>(&bytes);
    }

    #[test]
    fn grants_of_leaders(bytes in any_of::<v1::Grant, Grant>(grants())) {
        parsed::<v1::Grant, Grant>(&bytes);
    }

    #[test]
    fn pledges(bytes in any_of::<v1::PledgeRequest, PledgeRequest>(vec![session::pledge()])) {
        parsed::<v1::PledgeRequest, PledgeRequest>(&bytes);
    }

    #[test]
    fn records_of_servers(bytes in any_of::<v1::Record, Record>(records())) {
        parsed::<v1::Record, Record>(&bytes);
    }

    #[test]
    fn keys_and_events(
        key in any_of::<v1::Key, Key>(keys()),
        event in any_of::<v1::watch_response::Event, Event>(events()),
    ) {
        parsed::<v1::Key, Key>(&key);
        parsed::<v1::watch_response::Event, Event>(&event);
    }

    #[test]
    fn receipts(bytes in any_of::<v1::Receipt, Receipt>(operate::receipts())) {
        parsed::<v1::Receipt, Receipt>(&bytes);
    }

    #[test]
    fn rejects_and_holds(
        reject in any_of::<v1::Reason, Reject>(rejects()),
        blocker in any_of::<v1::Blocker, Blocker>(super::operate::holds()),
    ) {
        parsed::<v1::Reason, Reject>(&reject);
        parsed::<v1::Blocker, Blocker>(&blocker);
        // A message of one kind in the place of another.
        parsed::<v1::Blocker, Blocker>(&reject);
        parsed::<v1::ExplainResponse, Explanation>(&blocker);
    }

    #[test]
    fn plans(bytes in any_of::<v1::plan_response::Step, TopologyStep>(steps())) {
        parsed::<v1::plan_response::Step, TopologyStep>(&bytes);
    }

    #[test]
    fn topologies(bytes in any_of::<v1::Topology, _>(vec![super::topology()])) {
        parsed::<v1::Topology, tenure_core::state::topology::Topology>(&bytes);
    }

    #[test]
    fn filters(kinds: Vec<i32>, few in prop::collection::vec(-1..14_i32, 0..5), services in prop::collection::vec("[a-z-]{0,4}", 0..4)) {
        for kinds in [kinds, few] {
            match parse_filter(&kinds, &services) {
                Ok(filter) => {
                    let (kinds, services) = filter_to_wire(&filter);
                    prop_assert_eq!(parse_filter(&kinds, &services).ok(), Some(filter));
                }
                Err(refused) => prop_assert!(!refused.field.is_empty()),
            }
        }
    }

    #[test]
    fn the_details_of_a_status(bytes in garbled(prop::sample::select(rejects()).prop_map(|reject| {
        let status = crate::refusal::status(tonic::Code::Aborted, crate::refusal::rejected(&reject));
        status.details().to_vec()
    }).boxed())) {
        let length = bytes.len();
        let status = tonic::Status::with_details(tonic::Code::Aborted, "", bytes.into());
        drop(frugally(length, || crate::refusal::refusal(&status)));
    }
}
