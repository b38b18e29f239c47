//! Nodes that join with the shared credentials of a user.

use super::{
    Access, AccessRole, Command, Denied, Done, Reject, RejectCode, Secure, code, denied, invite,
    key, revoke, who,
};
use crate::fixture::{add_instance, add_service, member, node_name, service};
use tenure_core::records::{HistoryEvent, Policy, PrimaryPolicy, Subject};

fn with_pods() -> Secure {
    let mut world = Secure::new();
    world.0.must(add_service(
        "cron",
        Policy::Primary(PrimaryPolicy::stateless()),
    ));
    world.0.must(add_service(
        "data",
        Policy::Primary(PrimaryPolicy::default()),
    ));
    world.enrol(invite(1, AccessRole::Service, "pods", &["cron", "data"]));
    world.enrol(invite(2, AccessRole::Service, "rival", &["cron"]));
    world
}

fn sponsor(world: &mut Secure, user: &str, node: &str, runs: &str) -> Result<Done, Reject> {
    let what = Access::Sponsor {
        by: who(user),
        name: node_name(node),
        services: [service(runs)].into(),
        key: key(9),
    };
    world.send(Some(user), None, Command::Access(Box::new(what)))
}

fn latest_node(world: &Secure) -> u64 {
    world.0.state.nodes().keys().last().expect("a node").0
}

#[test]
fn a_shared_login_gets_no_data_and_no_other_node_and_its_nodes_end_with_it() {
    let mut world = with_pods();
    assert_eq!(
        denied(sponsor(&mut world, "user/pods", "pod", "data")),
        Denied::NotForEphemeralNodes(service("data"))
    );
    assert_eq!(
        code(sponsor(&mut world, "user/pods", "a", "cron")),
        RejectCode::AlreadyExists
    );
    sponsor(&mut world, "user/pods", "pod", "cron").expect("a node");
    assert_eq!(
        code(sponsor(&mut world, "user/rival", "pod", "cron")),
        RejectCode::AlreadyExists
    );
    let pod = format!("node/{}", latest_node(&world));
    assert_eq!(
        code(sponsor(&mut world, &pod, "child", "cron")),
        RejectCode::NotAllowed
    );
    assert!(world.counts(&pod, 9));
    let mut revoked = world.clone();
    revoked.lead(revoke("user/pods")).expect("revoked");
    assert!(!revoked.counts(&pod, 9));
    world.enrol(invite(3, AccessRole::Service, "pods", &["cron"]));
    assert!(
        !world.counts(&pod, 9),
        "a thief may have added it with the replaced key"
    );
}

#[test]
fn a_name_comes_back_with_its_user_unless_the_node_itself_was_revoked() {
    let mut world = with_pods();
    sponsor(&mut world, "user/pods", "pod", "cron").expect("a node");
    let pod = format!("node/{}", latest_node(&world));
    world.0.must(add_instance("cron", latest_node(&world), 100));
    world.lead(revoke("user/pods")).expect("revoked");
    world.0.must(add_service(
        "mail",
        Policy::Primary(PrimaryPolicy::stateless()),
    ));
    world.enrol(invite(3, AccessRole::Service, "pods", &["cron", "mail"]));
    let again = Access::Sponsor {
        by: who("user/pods"),
        name: node_name("pod"),
        services: [service("mail")].into(),
        key: key(10),
    };
    world
        .send(Some("user/pods"), None, Command::Access(Box::new(again)))
        .expect("the same name");
    assert!(world.counts(&pod, 10) && !world.counts(&pod, 9));
    let rights = &world.0.state.access().identities[&who(&pod)].rights;
    assert!(
        rights.services.contains(&service("cron")),
        "its instance must stay revocable"
    );

    world.lead(revoke(&pod)).expect("revoked");
    world.enrol(invite(4, AccessRole::Service, "pods", &["cron"]));
    assert_eq!(
        denied(sponsor(&mut world, "user/pods", "pod", "cron")),
        Denied::Revoked
    );
}

#[test]
fn ever_new_names_fill_neither_the_state_nor_the_history() {
    let mut world = with_pods();
    let settings = world.0.state.settings().clone();
    world.0.must(Command::SetSettings {
        expected: settings.modified,
        history_max: 100,
        clients_max: settings.clients_max,
    });
    let (nodes, first) = (world.0.state.nodes().len(), latest_node(&world) + 1);
    for id in first..first + 100 {
        sponsor(&mut world, "user/pods", &format!("pod-{id}"), "cron").expect("a node");
        assert_eq!(latest_node(&world), id);
        world.0.must(add_instance("cron", id, 100));
        world
            .send(
                None,
                None,
                Command::DismissNode {
                    member: member(id, 0),
                },
            )
            .expect("removed");
    }
    assert_eq!(world.0.state.nodes().len(), nodes + 1);
    let added = HistoryEvent::Added(Subject::Service(service("data")));
    assert!(
        world
            .0
            .state
            .history()
            .values()
            .any(|entry| entry.what == added)
    );
}
