//! The findings that `status` reports for a state.

use crate::fixture::*;
use tenure_core::{
    Attributes, Command, Finding, Health, Kind, Lifecycle, Policy, PrimaryPolicy, Problem, Report,
    Severity::{self, Critical, Warning},
    State, Subject,
};

fn shown(state: &State) -> Vec<(Severity, Problem)> {
    let of_it = |finding: Finding| {
        assert_eq!(finding.subject, Subject::Service(service("it")));
        (finding.severity, finding.what)
    };
    state.findings().into_iter().map(of_it).collect()
}

fn primary_is(health: Health) -> (Severity, Problem) {
    let node = tenure_core::NodeId(1);
    (Critical, Problem::PrimaryUnhealthy { node, health })
}

fn says(world: &mut World, name: &str, node: u64, health: Health) {
    let incarnation = world.state.nodes()[&tenure_core::NodeId(node)]
        .incarnation
        .0;
    let said = Report {
        health,
        ..Report::default()
    };
    world.must(report(name, member(node, incarnation), None, said));
}

/// Three nodes and one service with an instance on each.
fn one(policy: Policy) -> World {
    let mut world = World::empty();
    world.must(add_service("it", policy));
    for node in 1..=3 {
        world.must(add_node(&format!("n{node}")));
        world.must(add_instance("it", node, 100));
    }
    world
}

fn primary() -> World {
    one(Policy::Primary(PrimaryPolicy {
        replicas: 2,
        ..PrimaryPolicy::default()
    }))
}

#[test]
fn a_log_that_differs_or_lags_is_named() {
    use tenure_core::{LogIndex, LogState, ServerId};
    let log = |server, term, last, applied| LogState {
        server: ServerId(server),
        term,
        last: LogIndex(last),
        applied: LogIndex(applied),
    };
    let found = |other: LogState| {
        let finding = other.finding(LogIndex(21), &log(1, 4, 23, 23));
        finding
            .map(|it| format!("{} {}: {}", it.severity, it.subject, it.what))
            .unwrap_or_default()
    };
    assert_eq!(found(log(2, 4, 23, 21)), "");
    assert!(found(log(2, 4, 526, 526)).starts_with("CRITICAL server 2: its log differs"));
    assert!(found(log(2, 4, 23, 9)).starts_with("WARNING server 2: has not caught up"));
    assert!(found(log(2, 7, 23, 23)).ends_with("it is in term 7, the leader in 4"));
}

#[test]
fn an_empty_cluster_has_nothing_wrong() {
    assert_eq!(shown(&World::empty().state), []);
}

#[test]
fn a_service_with_a_primary() {
    let mut world = primary();
    assert_eq!(shown(&world.state), [(Critical, Problem::NoPrimary)]);
    world.must(set_primary("it", 1, 0));
    let lone = (Warning, Problem::TooFewReplicas { have: 0, need: 2 });
    let unknown = primary_is(Health::Unknown);
    assert_eq!(shown(&world.state), [unknown, lone.clone()]);
    says(&mut world, "it", 1, Health::Degraded);
    assert!(matches!(
        shown(&world.state)[0],
        (Warning, Problem::PrimaryDegraded { .. })
    ));
    says(&mut world, "it", 1, Health::Healthy);
    assert_eq!(shown(&world.state), [lone]);
    world.must(set_in_sync("it", 1, world.at_assignment("it"), &[1, 2, 3]));
    assert_eq!(shown(&world.state), []);
    says(&mut world, "it", 2, Health::Failing);
    assert_eq!(
        shown(&world.state),
        [(Warning, Problem::InstancesFailing(1))]
    );
    says(&mut world, "it", 1, Health::Failing);
    let failing = primary_is(Health::Failing);
    assert_eq!(
        shown(&world.state),
        [failing, (Warning, Problem::InstancesFailing(2))]
    );
}

#[test]
fn a_report_of_an_earlier_incarnation_does_not_count() {
    let mut world = primary();
    world.must(join(1, 0));
    world.must(set_primary("it", 1, 0));
    world.must(set_in_sync("it", 1, world.at_assignment("it"), &[1, 2, 3]));
    says(&mut world, "it", 1, Health::Healthy);
    assert_eq!(shown(&world.state), []);
    world.must(join(1, 1));
    let restarted = (
        Warning,
        Problem::PrimaryRestarted {
            assigned: member(1, 1),
            now: tenure_core::Incarnation(2),
        },
    );
    let unknown = primary_is(Health::Unknown);
    assert_eq!(shown(&world.state), [unknown, restarted.clone()]);
    says(&mut world, "it", 1, Health::Healthy);
    assert_eq!(shown(&world.state), [restarted]);
    world.must(set_primary("it", 1, 1));
    assert_eq!(shown(&world.state), []);
}

/// Without the warning, a store that would take writes after a restart without its agent looks healthy.
#[test]
fn the_warning_of_an_instance_is_shown() {
    let mut world = one(Policy::default_for(Kind::Peers));
    let mut warns = |warning: Option<&str>| {
        let warning = warning.map(|it| ("warning".to_owned(), it.to_owned()));
        let said = Report {
            health: Health::Healthy,
            attributes: Attributes::new(warning.into_iter().collect()).unwrap(),
            ..Report::default()
        };
        let incarnation = world.state.nodes()[&tenure_core::NodeId(2)].incarnation.0;
        world.must(report("it", member(2, incarnation), None, said));
        shown(&world.state)
    };
    let (node, warning) = (node_name("n2"), "its file cannot be written".to_owned());
    let said = (Warning, Problem::InstanceWarns { node, warning });
    assert!(warns(Some("its file cannot be written")).contains(&said));
    assert!(!warns(None).contains(&said));
}

#[test]
fn peers_and_copies() {
    let least = Policy::Peers(tenure_core::PeersPolicy { healthy_min: 2 });
    let table = [
        (
            least,
            [Health::Healthy, Health::Degraded, Health::Unknown],
            vec![],
        ),
        (
            least,
            [Health::Healthy, Health::Starting, Health::Unknown],
            vec![(Critical, Problem::TooFewPeers { have: 1, need: 2 })],
        ),
        (
            least,
            [Health::Healthy, Health::Healthy, Health::Failing],
            vec![(Warning, Problem::InstancesFailing(1))],
        ),
        (
            Policy::default_for(Kind::Copies),
            [Health::Healthy; 3],
            vec![],
        ),
        (
            Policy::default_for(Kind::Copies),
            [Health::Healthy, Health::Healthy, Health::Starting],
            vec![(Warning, Problem::TooFewHolders { have: 2, need: 3 })],
        ),
        (
            Policy::default_for(Kind::Copies),
            [Health::Healthy, Health::Starting, Health::Starting],
            vec![(Critical, Problem::TooFewHoldersToWrite { have: 1, need: 2 })],
        ),
    ];
    for (policy, healths, wanted) in table {
        let mut world = one(policy);
        for (node, health) in (1..).zip(healths) {
            says(&mut world, "it", node, health);
        }
        assert_eq!(shown(&world.state), wanted, "{policy:?} {healths:?}");
    }
}

#[test]
fn findings_on_node_lifecycles_and_their_order() {
    let mut world = one(Policy::default_for(Kind::Copies));
    world.must(set_lifecycle(1, world.at_node(1), Lifecycle::Maintenance));
    world.must(join(2, 0));
    world.must(set_lifecycle(2, world.at_node(2), Lifecycle::Draining));
    world.must(Command::AddService {
        name: service("aa"),
        policy: Policy::default_for(Kind::Peers),
    });
    let line = |it: &Finding| format!("{}: {}: {}", it.severity, it.subject, it.what);
    assert_eq!(
        world.state.findings().iter().map(line).collect::<Vec<_>>(),
        [
            "CRITICAL: service aa: 0 healthy peer(s) of 1 needed",
            "CRITICAL: service it: 0 healthy holder(s), a write needs 2",
            "WARNING: node n1: is in maintenance (as asked)",
            "WARNING: node n2: is draining (as asked)",
        ]
    );
    assert!(Severity::Ok < Severity::Warning && Severity::Warning < Severity::Critical);
}
