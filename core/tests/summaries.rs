//! The row of a service is never more hopeful than its findings, or than the quorum.

use tenure_core::health::summary::{
    Quorum, Redundancy, RedundancyUnit, ServiceSummary, ServingState, Survival,
};
use tenure_core::health::{Finding, Problem, Severity, stopping};
use tenure_core::records::Subject;
use tenure_core::values::ServerId;

fn judged(unit: RedundancyUnit, findings: &[Finding], quorum: Quorum) -> (ServingState, Survival) {
    let mut summary = ServiceSummary {
        service: "db".parse().expect("a name"),
        state: ServingState::Unknown,
        is_direct: false,
        instances: Vec::new(),
        serving: 1,
        addresses: Vec::new(),
        redundancy: Redundancy {
            unit,
            have: Some(2),
            want: 2,
        },
        survival: Survival::Yes,
        successor: None,
        rows_equal_at: None,
    };
    summary.judge(findings, quorum);
    (summary.state, summary.survival)
}

#[test]
fn findings_and_a_bare_quorum_take_the_yes_back() {
    use {Quorum::*, RedundancyUnit::*};
    let found = |severity| [Problem::NoPrimary.of(Subject::Cluster, severity)];
    assert_eq!(
        judged(Replicas, &[], WithSpare),
        (ServingState::Ok, Survival::Yes)
    );
    assert_eq!(judged(Replicas, &[], Bare).1, Survival::NeedsAllServers);
    assert_eq!(judged(Copies, &[], Bare).1, Survival::NeedsAllServers);
    assert_eq!(judged(Peers, &[], Bare).1, Survival::Yes);
    assert_eq!(
        judged(Peers, &found(Severity::Unknown), WithSpare),
        (ServingState::Unknown, Survival::Unknown)
    );
    assert_eq!(
        judged(Replicas, &found(Severity::Critical), WithSpare),
        (ServingState::Failing, Survival::No)
    );
}

#[test]
fn a_hung_proxy_is_not_a_dead_primary() {
    let hung = Problem::ProxyFails {
        node: "db-1".parse().expect("a name"),
        listen: tenure_core::values::Note::default(),
        why: tenure_core::values::Note::default(),
    };
    let both = [hung, Problem::NoPrimary].map(|what| what.of(Subject::Cluster, Severity::Critical));
    let state = |findings| judged(RedundancyUnit::Replicas, findings, Quorum::WithSpare);
    assert_eq!(state(&both[..1]), (ServingState::Unreachable, Survival::No));
    assert_eq!(ServingState::of_instances(&both[..1]), ServingState::Ok);
    assert_eq!(state(&both).0, ServingState::Failing);
}

#[test]
fn a_quorum_has_a_spare_only_if_any_one_voter_may_go() {
    let voters = |count| Vec::from_iter((1..=count).map(ServerId));
    let down =
        [Problem::NoAnswer(String::new()).of(Subject::Server(ServerId(1)), Severity::Warning)];
    assert_eq!(stopping::quorum(&[], &voters(1)), Quorum::Bare);
    assert_eq!(stopping::quorum(&[], &voters(3)), Quorum::WithSpare);
    assert_eq!(stopping::quorum(&down, &voters(3)), Quorum::Bare);
    assert_eq!(stopping::quorum(&down, &voters(5)), Quorum::WithSpare);
}
