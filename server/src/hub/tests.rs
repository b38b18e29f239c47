use super::*;
use tenure_core::values::{Incarnation, NodeId};

const OWN: ServerId = ServerId(2);
const OTHER: ServerId = ServerId(1);

fn member(node: u64) -> Member {
    Member {
        node: NodeId(node),
        incarnation: Incarnation(1),
    }
}

fn beat(sequence: u64) -> Heartbeat {
    Heartbeat {
        high_water_mark: Default::default(),
        contact: Default::default(),
        session: 7,
        sequence,
        heard: (0, 0),
        agent: None,
        leaving: false,
        statuses: Vec::new(),
        self_tests: Default::default(),
    }
}

fn grant(number: u64) -> v1::Grant {
    v1::Grant {
        number,
        ..v1::Grant::default()
    }
}

/// Server and sequence number of each heartbeat. `RelayAlive` has no sequence number.
fn taken(hub: &HeartbeatHub) -> Vec<(ServerId, Option<u64>)> {
    let message = hub.heard.take().into_iter();
    message
        .map(|(source, input)| match (source, input) {
            (Source::Session(_), ControllerInput::Heartbeat { via: OWN, beat, .. }) => {
                (OWN, Some(beat.sequence))
            }
            (Source::Relay(from, _), ControllerInput::Heartbeat { via, beat, .. })
                if from == via =>
            {
                (via, Some(beat.sequence))
            }
            (Source::RelayAlive(from), ControllerInput::RelayAlive(of)) if from == of => (of, None),
            other => panic!("{other:?}"),
        })
        .collect()
}

#[tokio::test]
async fn the_latest_beat_of_each_route_comes_before_relay_alive() {
    let hub = HeartbeatHub::new(OWN);
    hub.beat(member(1), beat(1));
    assert!(!hub.heard.ready().await, "closed, and ready");
    hub.heard.open();
    hub.relay_alive(OTHER);
    hub.relayed(OTHER, member(1), beat(2));
    hub.beat(member(1), beat(2));
    hub.beat(member(1), beat(3));
    assert!(hub.heard.ready().await);
    let expected = vec![(OWN, Some(3)), (OTHER, Some(2)), (OTHER, None)];
    assert_eq!(taken(&hub), expected);
    assert!(hub.outbox.take().is_empty(), "no relay is up");
}

#[tokio::test]
async fn grants_use_the_newest_connection_of_a_follower() {
    let hub = HeartbeatHub::new(OWN);
    hub.grant(OTHER, member(1), grant(1));
    let first = hub.open_grants(OTHER);
    let second = hub.open_grants(OTHER);
    assert!(!first.ready().await, "the earlier relay is still open");
    hub.close_grants(OTHER, &first);
    hub.grant(OTHER, member(1), grant(2));
    hub.grant(OTHER, member(1), grant(3));
    let carried: Vec<u64> = second.take().values().map(|grant| grant.number).collect();
    assert_eq!(carried, [3]);
    hub.close_grants(OTHER, &second);
    assert!(!second.ready().await);
}
