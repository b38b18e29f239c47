//! The findings on servers, and on what operators have decided. `failover/scenarios/assessments.rs`
//! has those on services.

use crate::fixture::*;
use tenure_core::health::{DiskUsage, Finding, Severity};
use tenure_core::records::Lifecycle;
use tenure_core::values::{Millis, ServerId};

fn lines(found: impl IntoIterator<Item = Finding>) -> Vec<String> {
    let line = |finding: Finding| {
        format!(
            "{} [{}] {}",
            finding.severity,
            finding.what.runbook(),
            finding.subject
        )
    };
    found.into_iter().map(line).collect()
}

#[test]
fn a_log_that_differs_or_lags_is_named() {
    use tenure_core::health::LogState;
    use tenure_core::values::LogIndex;
    let log = |server, term, last, applied| LogState {
        server: ServerId(server),
        term,
        last: LogIndex(last),
        applied: LogIndex(applied),
        durable: Some(LogIndex(last)),
    };
    let found = |other: LogState| {
        let finding = other.finding(LogIndex(21), &log(1, 4, 23, 23));
        finding
            .map(|finding| format!("{} {finding}", finding.severity))
            .unwrap_or_default()
    };
    assert_eq!(found(log(2, 4, 23, 21)), "");
    assert!(
        found(log(2, 4, 526, 526)).starts_with("CRITICAL Tenure's server 2 has another history")
    );
    assert!(found(log(2, 4, 23, 9)).starts_with("WARNING Tenure's server 2 is behind"));
    assert!(found(log(2, 7, 23, 23)).contains("its Raft term is 7, the leader's is 4"));
    let hanging = LogState {
        durable: Some(LogIndex(9)),
        ..log(1, 4, 23, 23)
    };
    assert!(found(hanging).contains("only 9 of 21 log entries on its disk"));
}

#[test]
fn a_server_may_stop_only_if_a_majority_is_left_that_stores_entries() {
    use tenure_core::health::{Problem, stopping};
    use tenure_core::records::Subject;
    use tenure_core::values::{LogIndex, Note};
    let (durable, committed) = (LogIndex(1), LogIndex(2));
    let faults = [
        Problem::NoAnswer(String::new()),
        Problem::DiskFails(Note::default()),
        Problem::NotDurable { durable, committed },
    ];
    for (size, fault) in (1..=5).flat_map(|size| faults.iter().map(move |fault| (size, fault))) {
        let voters = Vec::from_iter((1..=size).map(ServerId));
        for broken in 0..1_u32 << size {
            let is_broken = |server: &&ServerId| broken >> (server.0 - 1) & 1 == 1;
            let finding = |server: &ServerId| {
                fault
                    .clone()
                    .of(Subject::Server(*server), Severity::Warning)
            };
            let findings = Vec::from_iter(voters.iter().filter(is_broken).map(finding));
            let down = u64::from((broken | 1).count_ones());
            let obstacle = stopping::of_server(&findings, &voters, ServerId(1), "");
            assert_eq!(obstacle.is_none(), 2 * down < size, "{size}: {findings:?}");
        }
    }
}

#[test]
fn a_disk_is_named_before_it_is_full_and_when_it_is_slow() {
    let worst = |free: u64, total: u64, sync| {
        let (free, total, sync) = (free << 20, total << 20, Millis(sync));
        Severity::worst(&Vec::from_iter(
            DiskUsage { free, total, sync }.findings(ServerId(1)),
        ))
    };
    assert_eq!(worst(41, 200, 5), Severity::Ok);
    assert_eq!(worst(39, 200, 5), Severity::Warning);
    assert_eq!(worst(19, 200, 5), Severity::Critical);
    assert_eq!(worst(3_000, 1_000_000, 5), Severity::Ok);
    assert_eq!(worst(2_000, 1_000_000, 5), Severity::Warning);
    assert_eq!(worst(200, 1_000_000, 5), Severity::Critical);
    assert_eq!(worst(100, 200, 100), Severity::Warning);
}

#[test]
fn nodes_out_of_service_are_named() {
    let mut world = World::empty();
    assert_eq!(world.state.findings(), []);
    world.must(add_node("n1"));
    world.must(add_node("n2"));
    world.must(set_lifecycle(1, world.at_node(1), Lifecycle::Maintenance));
    world.must(join(2, 0));
    world.must(set_lifecycle(2, world.at_node(2), Lifecycle::Draining));
    assert_eq!(
        lines(world.state.findings()),
        [
            "WARNING [node-out-of-service] node n1",
            "WARNING [node-out-of-service] node n2"
        ]
    );
}
