//! Through which server the leader answers a member. A member may reach a server that does not
//! reach it.

use super::controller::{Bench, beat, member};
use super::scene::{Scene, following, strict};
use tenure_core::failover::controller::{ControllerInput, ControllerOutput};
use tenure_core::records::{Policy, ServiceKind};
use tenure_core::values::{Millis, ServerId};

/// The leader, and the heartbeats of n2.
struct Relays {
    bench: Bench,
    sequence: u64,
    /// The number of the latest grant that n2 has received.
    heard: u64,
    /// The number of the latest grant that the leader has sent to n2.
    sent: u64,
    interval: Millis,
}

impl Relays {
    /// n2 has just confirmed a grant, through server 1.
    fn of(scene: Scene) -> Self {
        let mut relays = Self {
            bench: scene.bench,
            sequence: 1_000_000,
            heard: 0,
            sent: 0,
            interval: Millis(0),
        };
        relays.beat_after(0);
        relays.receive_grant();
        relays.beat_after(0);
        relays
    }

    /// The leader has just turned from server 1 to server 2.
    fn rerouted() -> Self {
        let mut relays = Self::of(Scene::steady(&strict()));
        relays.beat_after(50);
        assert!(relays.is_answered_via(2));
        relays
    }

    fn receive_grant(&mut self) {
        self.heard = self.sent;
    }

    /// Server 1 is the first to relay each new heartbeat.
    fn beat_after(&mut self, span: u64) {
        self.bench.now = self.bench.now.after(Millis(span));
        self.bench.quorum();
        self.sequence += 1;
        assert!(self.is_answered_via(1));
    }

    /// Lets a server relay the latest heartbeat.
    fn is_answered_via(&mut self, server: u64) -> bool {
        let input = ControllerInput::Heartbeat {
            via: ServerId(server),
            member: member(2),
            beat: beat(7, self.sequence, (5, self.heard), following()),
        };
        for output in self.bench.tell(input) {
            if let ControllerOutput::Grant { via, grant } = output
                && grant.member == member(2)
            {
                assert_eq!(via, ServerId(server));
                (self.sent, self.interval) = (grant.number, grant.heartbeat);
                return true;
            }
        }
        false
    }
}

#[test]
fn a_grant_takes_a_second_way_after_half_an_interval_without_a_confirmation() {
    let mut peers = strict().unassigned();
    peers.services[0].1 = Policy::default_for(ServiceKind::Peers);
    let mut short_lease = strict();
    if let Policy::Primary(policy) = &mut short_lease.services[0].1 {
        policy.lease_ms = Millis(400);
    }
    for (scene, interval) in [
        (Scene::steady(&strict()), 100),
        (Scene::steady(&peers), 1_000),
        (Scene::steady(&short_lease), 40),
    ] {
        let mut relays = Relays::of(scene);
        assert_eq!(relays.interval, Millis(interval));
        relays.beat_after(interval / 2 - 1);
        assert!(!relays.is_answered_via(2));
        relays.beat_after(1);
        assert!(!relays.is_answered_via(1));
        assert!(relays.is_answered_via(2));
        assert!(!relays.is_answered_via(3));
    }
}

#[test]
fn an_old_heartbeat_shows_no_way() {
    let mut relays = Relays::of(Scene::steady(&strict()));
    relays.beat_after(50);
    relays.sequence -= 1;
    assert!(!relays.is_answered_via(2));
}

#[test]
fn the_second_way_gets_as_much_time_as_the_first() {
    for (span, is_used) in [(49, true), (50, false)] {
        let mut relays = Relays::rerouted();
        relays.beat_after(span);
        assert_eq!(relays.is_answered_via(2), is_used);
    }
}

#[test]
fn every_way_gets_its_turn_though_the_servers_always_relay_in_the_same_order() {
    let mut relays = Relays::of(Scene::steady(&strict()));
    let mut second_way = || {
        relays.beat_after(50);
        (2..=5).find(|server| relays.is_answered_via(*server))
    };
    let tried = [(); 6].map(|()| second_way());
    assert_eq!(tried, [Some(2), Some(3), Some(4), Some(5), None, Some(2)]);
}

#[test]
fn a_second_way_that_works_is_kept_for_ten_seconds() {
    let mut relays = Relays::rerouted();
    for (span, is_used) in [(9_999, true), (1, false)] {
        relays.receive_grant();
        relays.beat_after(span);
        assert_eq!(relays.is_answered_via(2), is_used);
    }
}
