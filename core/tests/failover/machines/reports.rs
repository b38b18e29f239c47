//! What an agent tells its leader, its successor and the other parts of its own process.

use super::member::{Bench, endpoint, replica, running, standby};
use crate::failover::world::service;
use tenure_core::failover::agent::AgentInput;
use tenure_core::failover::store::{Goal, Observation, Observed};
use tenure_core::failover::{Directive, Presence, Writes};
use tenure_core::records::{InstanceRole, Lifecycle, MembershipRecord};
use tenure_core::values::{Epoch, Millis, NodeId};

/// Members without this agent's node.
fn other_members() -> MembershipRecord {
    MembershipRecord {
        epoch: Epoch(2),
        in_sync: [NodeId(2), NodeId(3)].into(),
        ..MembershipRecord::default()
    }
}

fn naming_other_members() -> Directive {
    Directive {
        membership_record: Some(other_members()),
        ..standby(2)
    }
}

#[test]
fn a_test_write_counts_for_two_seconds() {
    let mut bench = Bench::new();
    bench.see(Observation {
        writes: Writes::Confirmed,
        ..running(1, Observed::Writable)
    });
    bench.pass(1_800);
    assert_eq!(bench.next_status().writes, Writes::Confirmed);
    assert_eq!(bench.next_status().writes, Writes::Unknown);
}

#[test]
fn writes_are_said_to_fail_only_while_the_fence_can_be_seen() {
    let mut bench = Bench::new();
    for (presence, expected) in [
        (Presence::Running, Writes::Failing),
        (Presence::Unknown, Writes::Unknown),
    ] {
        bench.see(Observation {
            presence,
            ..running(1, Observed::Fenced)
        });
        assert_eq!(bench.next_status().writes, expected);
    }
}

#[test]
fn an_attached_replica_reports_its_role_as_an_agents_finding() {
    let mut bench = Bench::new();
    bench.attached(3);
    let report = &bench.status().report;
    assert_eq!(report.role, Some((InstanceRole::Replica, Epoch(3))));
    assert!(report.facts.from_agent);
}

#[test]
fn a_replica_judges_its_own_lag_until_a_leader_does() {
    let mut bench = Bench::new();
    for (lag, lags) in [(4_999, false), (5_000, true)] {
        let mut seen = running(1, Observed::Following { linked: true });
        seen.facts.apply_lag = Some(Millis(lag));
        bench.see(seen);
        assert_eq!(bench.agent.lags(&service()), lags);
        assert_eq!(bench.next_status().report.facts.lags, lags);
    }
    bench.direct(replica(1));
    assert!(!bench.agent.lags(&service()));
}

#[test]
fn the_members_are_reported_once_the_leader_is_lost() {
    let mut bench = Bench::new();
    bench.direct(naming_other_members());
    assert_eq!(bench.next_status().membership_record, None);
    bench.pass(500);
    assert_eq!(bench.next_status().membership_record, Some(other_members()));
}

#[test]
fn the_members_are_reported_to_a_leader_with_an_earlier_epoch() {
    let mut bench = Bench::new();
    bench.direct(naming_other_members());
    bench.direct(standby(1));
    assert_eq!(bench.next_status().membership_record, Some(other_members()));
}

#[test]
fn the_members_and_the_latest_term_outlast_a_reboot() {
    let mut bench = Bench::new();
    bench.direct(naming_other_members());
    bench.term = 2;
    bench.direct(naming_other_members());
    let booted = Bench::booted(bench.kept());
    assert_eq!(booted.status().membership_record, Some(other_members()));
    assert_eq!(booted.beat().high_water_mark.term, 2);
}

#[test]
fn the_goal_and_the_lifecycle_are_those_of_the_first_grant_with_a_number() {
    let mut bench = Bench::new();
    let mut grant = bench.grant(bench.beat().sequence, standby(1));
    bench.tell(AgentInput::Granted(grant.clone()));
    grant.directives = vec![replica(1)];
    grant.lifecycle = Lifecycle::Maintenance;
    bench.tell(AgentInput::Granted(grant));
    assert_eq!(bench.agent.goal_of(&service()), Some(&Goal::Idle));
    assert_eq!(bench.agent.lifecycle(), Some(Lifecycle::Active));
}

#[test]
fn heartbeats_say_that_the_node_is_leaving() {
    let mut bench = Bench::new();
    assert!(!bench.beat().leaving);
    bench.tell(AgentInput::Leave);
    bench.beats();
    assert!(bench.beat().leaving);
}

#[test]
fn a_primary_tests_its_pledgers_with_requests_that_bind_nobody() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let tests = bench.agent.test_pledges().into_iter();
    let tests = Vec::from_iter(tests.map(|(agent, request)| (agent, request.lasting)));
    assert_eq!(
        tests,
        ["a2", "a3"].map(|agent| (endpoint(agent), Millis(0)))
    );
}
