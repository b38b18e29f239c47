//! Topology: planned, applied, and then nothing is left to plan.

use crate::fixture::*;
use tenure_core::records::{Lifecycle, PinKind, Policy, ServiceKind};
use tenure_core::state::topology::{
    self, Topology, TopologyInstance, TopologyNode, TopologyPlan, TopologyService,
};
use tenure_core::state::{Command, Outcome};
use tenure_core::values::{Attributes, NodeId};

fn blockers(plan: &TopologyPlan) -> Vec<String> {
    plan.blockers.iter().map(ToString::to_string).collect()
}

fn node() -> TopologyNode {
    TopologyNode {
        zone: zone("rack-1"),
        labels: Attributes::default(),
        weight: 100,
    }
}

fn instance(service: &str, node: &str, preference: u32) -> TopologyInstance {
    TopologyInstance {
        endpoint: endpoint_of(service, node),
        preference,
    }
}

fn wanted_service(
    of: &str,
    kind: ServiceKind,
    on: &[&str],
    first: Option<&str>,
) -> TopologyService {
    TopologyService {
        policy: Policy::default_for(kind),
        instances: on
            .iter()
            .map(|name| (node_name(name), instance(of, name, 100)))
            .collect(),
        first_primary: first.map(node_name),
    }
}

/// Three nodes; a database with a primary on a, a web server and a store.
fn wanted() -> Topology {
    Topology {
        nodes: ["a", "b", "c"].map(|name| (node_name(name), node())).into(),
        services: [
            (
                service("sql"),
                wanted_service("sql", ServiceKind::Primary, &["a", "b"], Some("a")),
            ),
            (
                service("web"),
                wanted_service("web", ServiceKind::Peers, &["a", "b", "c"], None),
            ),
            (
                service("git"),
                wanted_service("git", ServiceKind::Copies, &["c"], None),
            ),
        ]
        .into(),
    }
}

fn carry_out(world: &mut World, plan: &TopologyPlan) {
    for step in &plan.steps {
        if let Outcome::Rejected(reject) = world.apply(step.command.clone()).outcome {
            panic!("{}: {reject}", step.what);
        }
    }
}

fn plan(world: &World, wanted: &Topology, remove: bool) -> TopologyPlan {
    topology::plan(&world.state, wanted, remove)
}

/// Plans, applies the steps singly and as one batch, and plans again. Only the holds may remain.
fn converge(world: &mut World, wanted: &Topology, remove: bool) -> TopologyPlan {
    let first = plan(world, wanted, remove);
    let mut batched = world.clone();
    let all = first.steps.iter().map(|step| step.command.clone());
    batched.must(Command::Batch(all.collect()));
    carry_out(world, &first);
    for after in [&*world, &batched] {
        let second = plan(after, wanted, remove);
        assert_eq!(second.steps, [], "the second plan");
        assert_eq!(second.blockers, first.blockers, "the second plan");
    }
    first
}

fn steps(plan: &TopologyPlan) -> Vec<String> {
    plan.steps
        .iter()
        .map(|step| step.what.to_string())
        .collect()
}

fn set_up() -> World {
    let mut world = World::empty();
    let plan = converge(&mut world, &wanted(), false);
    assert_eq!(blockers(&plan), [] as [String; 0]);
    world
}

#[test]
fn from_nothing_to_the_topology() {
    let mut world = World::empty();
    let plan = converge(&mut world, &wanted(), false);
    assert_eq!(
        steps(&plan),
        [
            "add node a",
            "add node b",
            "add node c",
            "add service git (copies)",
            "add git on c",
            "add service sql (primary)",
            "add sql on a",
            "add sql on b",
            "make a the first primary of sql",
            "add service web (peers)",
            "add web on a",
            "add web on b",
            "add web on c",
        ]
    );
    assert_eq!(blockers(&plan), [] as [String; 0]);
    let sql = world.state.assignment(&service("sql")).unwrap();
    assert_eq!(sql.primary, Some(member(1, 0)));
}

#[test]
fn only_what_differs_is_changed() {
    let mut world = set_up();
    let mut other = wanted();
    other.nodes.get_mut(&node_name("b")).unwrap().weight = 7;
    let sql = other.services.get_mut(&service("sql")).unwrap();
    sql.policy = bounded();
    sql.instances
        .insert(node_name("b"), instance("sql", "b", 50));
    sql.first_primary = Some(node_name("b"));
    let plan = converge(&mut world, &other, false);
    assert_eq!(
        steps(&plan),
        ["change node b", "change policy of sql", "change sql on b"]
    );
    let sql = world.state.assignment(&service("sql")).unwrap();
    assert_eq!(sql.primary, Some(member(1, 0)), "there was a first one");
}

#[test]
fn a_step_planned_on_an_older_state_is_rejected() {
    let mut world = set_up();
    let mut other = wanted();
    other.nodes.get_mut(&node_name("b")).unwrap().weight = 7;
    let plan = plan(&world, &other, false);
    world.must(join(2, 0));
    let reject = world.must_reject(plan.steps[0].command.clone());
    assert_eq!(reject.code, tenure_core::state::RejectCode::Changed);
}

/// The topology without node c, the store and the second web server.
fn smaller() -> Topology {
    let mut smaller = wanted();
    smaller.nodes.remove(&node_name("c"));
    smaller.services.remove(&service("git"));
    let web = smaller
        .services
        .get_mut(&service("web"))
        .expect("the topology has the service");
    web.instances.remove(&node_name("b"));
    web.instances.remove(&node_name("c"));
    smaller
}

#[test]
fn nothing_is_removed_unless_asked() {
    let mut world = set_up();
    let plan = converge(&mut world, &smaller(), false);
    assert_eq!(steps(&plan), [] as [&str; 0]);
    let kept = "is left out of the plan, because it is not in the file, and --remove was not given";
    assert_eq!(
        blockers(&plan),
        [
            format!("git on c {kept}"),
            format!("service git {kept}"),
            format!("web on b {kept}"),
            format!("web on c {kept}"),
            format!("node c {kept}"),
        ]
    );
    let plan = converge(&mut world, &smaller(), true);
    assert_eq!(blockers(&plan), [] as [String; 0]);
    assert_eq!(
        steps(&plan),
        [
            "remove git from c",
            "remove service git",
            "remove web from b",
            "remove web from c",
            "remove node c",
        ]
    );
}

#[test]
fn all_can_be_removed_with_the_primaries() {
    let mut world = set_up();
    let plan = converge(&mut world, &Topology::default(), true);
    assert_eq!(blockers(&plan), [] as [String; 0]);
    assert_eq!(world.state.instance_count(), 0);
    assert!(world.state.services().is_empty());
    assert!(world.state.nodes().values().all(|node| !node.is_present()));
    let again = converge(&mut world, &wanted(), true);
    assert_eq!(again.steps.len(), 12);
    assert!(matches!(&blockers(&again)[..], [one] if one.contains("had a primary before")));
    let names: Vec<NodeId> = world
        .state
        .instances(&service("web"))
        .map(|i| i.node)
        .collect();
    assert_eq!(
        names,
        [NodeId(4), NodeId(5), NodeId(6)],
        "ids are never used again"
    );
}

#[test]
fn a_service_whose_agents_run_its_primary_is_not_removed() {
    let mut world = set_up();
    let primary = world.state.assignment(&service("sql")).unwrap().primary;
    let serving = tenure_core::records::Report {
        role: Some((
            tenure_core::records::InstanceRole::Primary,
            tenure_core::values::Epoch(1),
        )),
        ..Default::default()
    };
    world.must(report("sql", primary.unwrap(), None, serving));
    let plan = converge(&mut world, &Topology::default(), true);
    assert!(
        blockers(&plan)
            .iter()
            .any(|blocker| blocker.contains("an agent runs it"))
    );
    assert!(world.state.has_confirmed_primary(&service("sql")));
}

#[test]
fn an_active_node_must_be_drained_before_its_removal() {
    let mut world = set_up();
    world.must(join(3, 0));
    let plan = converge(&mut world, &smaller(), true);
    assert_eq!(
        blockers(&plan),
        ["node c is left out of the plan, because it is active. Drain it first"]
    );
    world.must(set_lifecycle(3, world.at_node(3), Lifecycle::Draining));
    let plan = converge(&mut world, &smaller(), true);
    assert_eq!(steps(&plan), ["remove node c"]);
}

#[test]
fn a_primary_is_not_removed_while_its_service_stays() {
    let mut world = set_up();
    let mut without = wanted();
    without.nodes.remove(&node_name("a"));
    for service in without.services.values_mut() {
        service.instances.remove(&node_name("a"));
        service.first_primary = None;
    }
    let plan = converge(&mut world, &without, true);
    assert_eq!(steps(&plan), ["remove web from a"]);
    assert_eq!(
        blockers(&plan),
        [
            "sql on a is left out of the plan, because it is the primary. Run `tenure switchover` first",
            "node a is left out of the plan, because it is the primary of sql",
        ]
    );
}

#[test]
fn a_node_that_only_a_service_names_stays() {
    let mut world = set_up();
    let mut odd = wanted();
    odd.nodes.remove(&node_name("c"));
    let plan = converge(&mut world, &odd, true);
    assert_eq!(steps(&plan), [] as [&str; 0]);
    assert_eq!(
        blockers(&plan),
        ["node c is left out of the plan, because a service in the file names it"]
    );
}

#[test]
fn a_service_does_not_change_its_kind() {
    let mut world = set_up();
    let mut odd = wanted();
    let other = wanted_service("other", ServiceKind::Primary, &["a", "b", "c"], Some("a"));
    odd.services.insert(service("web"), other);
    let plan = converge(&mut world, &odd, true);
    assert_eq!(
        blockers(&plan),
        [
            "service web is left out of the plan, because it is of kind peers and the kind cannot be changed. Remove it first to make it primary",
            "a cannot be the first primary of web, because a service of kind peers has no primary",
        ]
    );
}

#[test]
fn instances_that_cannot_be_placed_are_blocked() {
    let mut world = set_up();
    world.must(set_lifecycle(2, world.at_node(2), Lifecycle::Maintenance));
    let mut more = wanted();
    let new = wanted_service("new", ServiceKind::Peers, &["a", "b", "x"], None);
    more.services.insert(service("new"), new);
    let plan = converge(&mut world, &more, false);
    assert_eq!(steps(&plan), ["add service new (peers)", "add new on a"]);
    assert_eq!(
        blockers(&plan),
        [
            "new on b is left out of the plan, because the node is in maintenance",
            "new on x is left out of the plan, because there is no such node",
        ]
    );
}

/// One row per reason for which `apply` would reject the first primary: the plan has a blocker
/// instead.
#[test]
fn an_invalid_first_primary_is_blocked() {
    let only = |first: &str, preference: u32, kind: ServiceKind| {
        let mut topology = wanted();
        let mut db = wanted_service("db", kind, &["a", "b"], Some(first));
        let others = db.instances.values_mut();
        others.for_each(|instance| instance.preference = preference);
        topology.services.insert(service("db"), db);
        topology
    };
    let mut draining = set_up();
    draining.must(join(1, 0));
    let placed = wanted_service("db", ServiceKind::Primary, &["a", "b"], None);
    let before = Topology {
        services: [(service("db"), placed)].into(),
        ..wanted()
    };
    carry_out_plan(&mut draining, &before);
    let mut pinned = draining.clone();
    draining.must(set_lifecycle(1, draining.at_node(1), Lifecycle::Draining));
    pinned.must(Command::SetPin {
        node: id(1),
        expected: None,
        kind: PinKind::Down,
        until: None,
        reason: note("bad disk"),
    });
    let table = [
        (
            set_up(),
            only("c", 100, ServiceKind::Primary),
            "c",
            "it has no instance of that service",
        ),
        (
            set_up(),
            only("a", 0, ServiceKind::Primary),
            "a",
            "its preference there is 0, which means never",
        ),
        (
            set_up(),
            only("a", 100, ServiceKind::Copies),
            "a",
            "a service of kind copies has no primary",
        ),
        (
            draining,
            only("a", 100, ServiceKind::Primary),
            "a",
            "the node is draining",
        ),
        (
            pinned,
            only("a", 100, ServiceKind::Primary),
            "a",
            "the node is pinned down (bad disk)",
        ),
    ];
    for (mut world, topology, first, why) in table {
        let plan = converge(&mut world, &topology, false);
        let sentence = format!("{first} cannot be the first primary of db, because {why}");
        assert!(blockers(&plan).contains(&sentence), "{:?}", plan.blockers);
    }
}

fn carry_out_plan(world: &mut World, topology: &Topology) {
    let plan = plan(world, topology, false);
    carry_out(world, &plan);
}
