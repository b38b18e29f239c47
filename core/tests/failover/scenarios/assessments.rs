//! The assessment says only what the leader hears now, and nothing is destroyed on a guess
//! (promises 10 and 11). The prober checks the severity in every world. These tests check what the
//! findings say.

use super::{begun, done, world};
use crate::failover::world::{Place, Setup, World, policy, service};
use tenure_core::failover::agent::AgentInput;
use tenure_core::failover::decision::Blocker;
use tenure_core::records::{
    Completeness, ControlLoss, Health, Lifecycle, Mode, NodeRef, Policy, PrimaryPolicy,
    ServiceKind, Unfit, Unmanaged,
};
use tenure_core::state::{Command, Outcome, RejectCode};
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId, Note};

#[track_caller]
fn comes_to_say(world: &mut World, line: &str) {
    let says = world.comes(Millis(5_000), |world| {
        world.health().iter().any(|said| said == line)
    });
    assert!(says, "{line}: {:?}", world.health());
}

#[test]
fn a_restart_of_all_stores_is_critical_until_the_last_machine_is_back() {
    let mut world = world(300);
    world.power_off(3);
    world.restart_store(2);
    world.restart_store(1);
    comes_to_say(&mut world, "CRITICAL writes_fail");
    world.run(Millis(4_000));
    let advice = world.blocked().expect("blocked").to_string();
    for way in ["mode=asynchronous", "--accept-loss"] {
        assert!(!advice.contains(way), "{advice}");
    }
    world.power_on(3);
    world.run_until(Millis(3_000), |world| world.moved_to(2));
}

#[test]
fn a_primary_whose_replicas_are_cut_off_is_critical() {
    let mut world = world(301);
    (2..=3).for_each(|node| world.net.cut_both(Place::Node(1), Place::Node(node)));
    comes_to_say(&mut world, "CRITICAL writes_fail");
    assert!(matches!(world.blocked(), Some(Blocker::WritesFail { .. })));
}

#[test]
fn a_primary_that_no_agent_can_see_is_unknown() {
    for hide in [World::bar_agent, World::kill_agent] {
        let mut world = world(302);
        hide(&mut world, 1);
        comes_to_say(&mut world, "UNKNOWN writes_unknown");
    }
}

#[test]
fn a_replica_that_no_grant_reaches_guards_nothing() {
    let mut world = world(313);
    for server in 1..=3 {
        world
            .net
            .cuts
            .insert((Place::Server(server), Place::Node(2)));
    }
    comes_to_say(&mut world, "WARNING unguarded");
}

#[test]
fn the_last_replica_is_no_spare() {
    let mut world = world(303);
    assert_eq!(world.what_if_lost(2), []);
    world.power_off(3);
    world.run(Millis(12_000));
    comes_to_say(&mut world, "WARNING unguarded");
    for node in [1, 2] {
        let decision = world.what_if_lost(node).remove(0).decision;
        assert!(
            matches!(
                decision,
                Err(Blocker::TooFewLeft {
                    left: 0,
                    need: 1,
                    ..
                })
            ),
            "{decision:?}"
        );
    }
}

#[test]
fn peers_count_only_while_they_report_and_take_load() {
    let mut setup = Setup::of(304, 2, policy(Mode::STRICT));
    setup.services.clear();
    let mut world =
        World::new(&setup.with("web", Policy::default_for(ServiceKind::Peers), &[1, 2]));
    world.run(Millis(3_000));
    assert_eq!(world.health(), [""; 0]);
    world.store_mut(1).health = Health::Failing;
    comes_to_say(&mut world, "WARNING instance_unhealthy");
    world.kill_agent(2);
    comes_to_say(&mut world, "UNKNOWN too_few_report");
    world.start_agent(2);
    world.must(Command::SetLifecycle {
        node: NodeRef::Id(NodeId(2)),
        expected: world.revision_of(2),
        to: Lifecycle::Draining,
        reason: Note::default(),
        accept_loss: false,
    });
    comes_to_say(&mut world, "CRITICAL too_few_peers");
    let hears = |world: &World| {
        world
            .node(2)
            .agent
            .as_ref()
            .and_then(|agent| agent.lifecycle())
    };
    world.run_until(Millis(2_000), |world| {
        hears(world) == Some(Lifecycle::Draining)
    });
    world.kill_agent(2);
    world.start_agent(2);
    assert_eq!(
        hears(&world),
        Some(Lifecycle::Draining),
        "a restart forgets no drain"
    );
}

#[test]
fn the_health_is_not_ok_while_a_peer_is_not_ready() {
    let mut setup = Setup::of(305, 2, policy(Mode::STRICT));
    setup.services.clear();
    let mut world =
        World::new(&setup.with("web", Policy::default_for(ServiceKind::Peers), &[1, 2]));
    world.run(Millis(3_000));
    for health in [Health::Starting, Health::Unknown] {
        world.store_mut(1).health = health;
        comes_to_say(&mut world, "WARNING instance_unhealthy");
        world.store_mut(1).health = Health::Healthy;
        world.run_until(Millis(5_000), |world| world.health().is_empty());
    }
}

#[test]
fn one_witness_does_not_prove_that_a_primary_fails() {
    let mut world = world(320);
    world.kill_agent(1);
    world.cut_from_servers(2);
    world.net.cut_both(Place::Node(1), Place::Node(3));
    world.run(Millis(10_000));
    assert_eq!(world.works(0), Some(true));
    comes_to_say(&mut world, "UNKNOWN writes_unknown");
}

#[test]
fn a_replica_that_hears_only_a_deposed_leader_is_no_successor() {
    let mut world = world(321);
    let deposed = world.leader().expect("a leader");
    for other in (1..=3).filter(|server| *server != deposed) {
        world
            .net
            .cut_both(Place::Server(deposed), Place::Server(other));
        world.net.cut(Place::Server(other), Place::Node(2));
    }
    world.run(Millis(10_000));
    assert_ne!(world.leader(), Some(deposed));
    comes_to_say(&mut world, "WARNING unguarded");
}

#[test]
fn grants_take_another_way_to_a_node_that_does_not_hear_the_leader() {
    let mut world = world(323);
    let leader = Place::Server(world.leader().expect("a leader"));
    (1..=3).for_each(|node| world.net.cut(leader, Place::Node(node)));
    world.run(Millis(25_000));
    assert_eq!((world.epoch(), world.health()), (1, Vec::new()));
    world.power_off(1);
    world.run_until(Millis(2_000), |world| world.works(0) == Some(true));
}

#[test]
fn no_replica_may_stop_while_the_primary_lives_on_its_pledge() {
    let mut world = world(323);
    assert_eq!(world.may_stop(2), Some(true));
    (1..=3).for_each(|server| world.net.cut(Place::Server(server), Place::Node(1)));
    world.run(Millis(700));
    assert_eq!(
        world.may_stop(2),
        Some(false),
        "it asks before its lease ends"
    );
    world.run(Millis(3_000));
    world.kill_server(world.leader().expect("a leader"));
    let allows = world.comes(Millis(3_000), |world| world.may_stop(2) == Some(true));
    assert!(
        !allows,
        "a new leader must not assume that its grants arrive"
    );
    assert_eq!((world.epoch(), world.works(0)), (1, Some(true)));
    assert_eq!(world.may_stop(2), Some(false));
    world.heal();
    world.run_until(Millis(1_000), |world| world.may_stop(2) == Some(true));
}

#[test]
fn a_replica_that_its_agent_does_not_see_may_be_the_one_that_confirms_the_writes() {
    for hide in [World::kill_agent, World::bar_agent] {
        let mut world = world(325);
        world.net.cut_both(Place::Node(1), Place::Node(2));
        hide(&mut world, 3);
        world.run(Millis(3_000));
        assert_eq!(world.works(0), Some(true));
        assert_eq!(world.may_stop(3), Some(false));
        let decision = world
            .what_if_lost(3)
            .pop()
            .map(|forecast| forecast.decision);
        assert!(
            matches!(decision, Some(Err(Blocker::TooFewLeft { left: 0, .. }))),
            "{decision:?}"
        );

        // Once the writes fail, the loss of that replica changes nothing.
        world.power_off(3);
        comes_to_say(&mut world, "CRITICAL writes_fail");
        assert_eq!(world.what_if_lost(3), []);
    }
}

#[test]
fn no_replica_may_stop_while_a_successor_approaches() {
    let mut world = world(326);
    world.store_mut(3).lag = Millis(400);
    world.run(Millis(1_000));
    assert_eq!(world.may_stop(3), Some(true));
    world.switchover(Some(3));
    world.run(Millis(1));
    assert_eq!((world.epoch(), world.works(0)), (1, Some(true)));
    assert_eq!([2, 3].map(|node| world.may_stop(node)), [Some(false); 2]);
}

#[test]
fn no_replica_may_stop_once_a_failover_is_ordered() {
    let mut world = world(328);
    world.failover(None, false, false);
    assert_eq!([2, 3].map(|node| world.may_stop(node)), [Some(false); 2]);
}

#[test]
fn no_replica_may_stop_while_the_agent_of_the_primary_waits_to_hand_over() {
    let mut world = begun(&Setup::of(327, 3, policy(Mode::ASYNCHRONOUS)));
    (2..=3).for_each(|node| world.net.cut_both(Place::Node(1), Place::Node(node)));
    world.run(Millis(600));
    world.tell_agent(1, AgentInput::Leave);
    world.run_until(Millis(500), |world| {
        matches!(world.blocked(), Some(Blocker::NoCandidate { .. }))
    });
    assert_eq!([2, 3].map(|node| world.may_stop(node)), [Some(false); 2]);
    // The hand-over has found no successor, and the leader pauses before it tries again.
    world.heal();
    let is_linked = |world: &World| world.store(2).linked && world.store(3).linked;
    world.run_until(Millis(300), is_linked);
    world.run(Millis(20));
    assert_eq!((world.epoch(), world.works(0)), (1, Some(true)));
    assert_eq!([2, 3].map(|node| world.may_stop(node)), [Some(false); 2]);
}

#[test]
fn a_primary_that_no_server_hears_is_said_to_need_its_pledges() {
    let mut world = world(324);
    world.cut_from_servers(1);
    world.run(Millis(3_000));
    assert_eq!((world.epoch(), world.works(0)), (1, Some(true)));
    let forecast = world.what_if_lost(2).remove(0).decision;
    assert!(
        matches!(forecast, Err(Blocker::PledgeNeeded { .. })),
        "{forecast:?}"
    );
}

#[test]
fn a_primary_that_may_not_ask_for_pledges_is_not_said_to_need_them() {
    for (control_loss, needs_them) in [(ControlLoss::Pledge, true), (ControlLoss::Fence, false)] {
        let mut setup = Setup::new(323, Mode::STRICT);
        setup.automation.control_loss = control_loss;
        let mut world = begun(&setup);
        (1..=3).for_each(|server| world.net.cut(Place::Server(server), Place::Node(1)));
        world.run(Millis(700));
        let forecasts = world.what_if_lost(2);
        let mut decisions = forecasts.iter().map(|forecast| &forecast.decision);
        let says_so =
            decisions.any(|decision| matches!(decision, Err(Blocker::PledgeNeeded { .. })));
        assert_eq!(says_so, needs_them, "{forecasts:?}");
    }
}

#[test]
fn each_destructive_act_stands_in_the_history_once() {
    let mut world = world(322);
    // A restarted agent first reports no act, and then the same act again.
    for act in [Some("one"), None, Some("one"), Some("two")] {
        world.store_mut(3).facts.destroyed = act.map(super::note);
        world.run(Millis(6_000));
    }
    let said = world
        .state
        .history()
        .values()
        .map(|entry| entry.what.to_string());
    let acts = Vec::from_iter(said.filter(|line| line.starts_with("redis-server on n3: ")));
    let began = |act| format!("redis-server on n3: {act}");
    assert_eq!(acts, ["one", "two"].map(began));
}

#[test]
fn a_successor_that_lags_or_lacks_a_right_is_named() {
    let table = [
        (Some(Millis(3_600_000)), None, "WARNING successor_lags"),
        (None, Some(Unfit::Rights), "WARNING unguarded"),
        (None, Some(Unfit::Writes), "WARNING unguarded"),
    ];
    for (apply_lag, unfit, finding) in table {
        let mut world = world(305);
        for node in 2..=3 {
            let facts = &mut world.store_mut(node).facts;
            (facts.apply_lag, facts.unfit) = (apply_lag, unfit);
        }
        comes_to_say(&mut world, finding);
        let outage = world.what_if_lost(1).remove(0).outage_ms;
        assert!(
            outage.is_none_or(|(_, most)| most > 3_600_000),
            "{outage:?}"
        );
    }
}

#[test]
fn a_restarted_primary_goes_on_in_a_new_epoch_with_a_receipt() {
    let mut world = begun(&Setup::new(306, Mode::ASYNCHRONOUS));
    (2..=3).for_each(|node| world.power_off(node));
    world.run(Millis(2_000));
    world.store_mut(1).restart(usize::MAX);
    world.run(world.state.automation().agent_grace.plus(Millis(2_000)));
    let receipt = world.receipt();
    assert_eq!((world.epoch(), world.assignment().loss.0), (2, 1));
    assert_eq!(
        (receipt.from, receipt.account.completeness.is_lossless()),
        (Some(receipt.to), false)
    );
    comes_to_say(&mut world, "WARNING failed_over");

    world.must(super::pin(1, tenure_core::records::PinKind::Down));
    world.store_mut(1).restart(usize::MAX);
    world.run(Millis(2_000));
    assert_eq!((world.epoch(), world.assignment().loss.0), (3, 2));
}

#[test]
fn writes_that_come_back_amend_a_receipt_that_was_acknowledged() {
    let mut world = world(307);
    let acknowledge = Command::Review {
        service: service(),
        epoch: Epoch(2),
    };
    world.isolate(1);
    world.run_until(Millis(3_000), |world| world.moved_to(2));
    let others = world
        .receipt()
        .other_writes()
        .expect("they are not covered");
    assert!(
        others.contains("may be lost, but only from the last"),
        "{others}"
    );
    world.must(acknowledge.clone());
    world.heal();
    comes_to_say(&mut world, "WARNING writes_lost");
    assert!(
        world
            .receipt()
            .other_writes()
            .unwrap()
            .contains("came back")
    );
    world.must(acknowledge);
    world.run_until(Millis(3_000), |world| world.health().is_empty());
    done(world);
}

#[test]
fn a_primary_that_was_not_fenced_gets_no_bound() {
    let mut world = begun(&Setup::of(
        308,
        2,
        PrimaryPolicy {
            replicas: 1,
            ..policy(Mode::ASYNCHRONOUS)
        },
    ));
    world.kill_agent(1);
    world.run_until(Millis(15_000), |world| world.moved_to(2));
    assert_eq!(world.receipt().account.completeness, Completeness::Unknown);
    assert!(
        world
            .receipt()
            .other_writes()
            .unwrap()
            .contains("are lost. The old primary kept running")
    );
}

/// The servers are restored from before a failover, and every machine boots.
#[test]
fn servers_that_were_set_back_give_no_epoch_out_twice() {
    let mut world = begun(&Setup::new(309, Mode::ASYNCHRONOUS));
    let backup = world.assignment().clone();
    world.power_off(1);
    world.run_until(Millis(3_000), |world| world.moved_to(2));
    world.run(Millis(500));
    world.edit_state(|state| {
        state.put(tenure_core::state::Record::Assignment(backup.into()));
        state.delete(&tenure_core::state::Key::Receipt(service(), Epoch(2)));
    });
    (2..=3).for_each(|node| world.power_off(node));
    world.wipe(1);
    (1..=3)
        .rev()
        .for_each(|node| world.power_on(node).expect("it joins"));
    world.run(Millis(5_000));
    assert!(
        matches!(
            world.blocked(),
            Some(Blocker::LaterEpoch {
                heard: Epoch(2),
                ..
            })
        ),
        "{:?}",
        world.blocked()
    );
    let ask = world.failover(Some(1), true, true);
    assert!(matches!(
        world.answer(ask, Millis(100)),
        Err(Blocker::LaterEpoch { .. })
    ));
    assert_eq!(world.epoch(), 1);
    assert!(!world.store(2).log.is_empty());
}

#[test]
fn one_wrong_value_stops_no_primary() {
    let mut world = begun(&Setup::new(310, Mode::STRICT).with(
        "other",
        Policy::default_for(ServiceKind::Primary),
        &[1, 2],
    ));
    let endpoint = Endpoint::new("n1:1").unwrap();
    let (node, other) = (NodeRef::Id(NodeId(3)), world.services[1].clone());
    let expected = world
        .state
        .instance(&service(), NodeId(3))
        .unwrap()
        .modified;
    let slips = [
        (
            Command::AddInstance {
                service: other,
                node: node.clone(),
                endpoint: endpoint.clone(),
                preference: 1,
            },
            RejectCode::EndpointInUse,
        ),
        (
            Command::UpdateInstance {
                service: service(),
                node,
                expected,
                endpoint,
                preference: 1,
            },
            RejectCode::EndpointInUse,
        ),
    ];
    for (slip, code) in slips {
        let outcome = world.commit(slip);
        assert!(
            matches!(&outcome, Outcome::Rejected(rejection) if rejection.code == code),
            "{outcome:?}"
        );
    }
    done(world);
}

#[test]
fn a_first_primary_must_be_healthy_and_not_the_empty_one() {
    let mut world = World::new(&Setup::new(311, Mode::STRICT).unassigned());
    world.store_mut(1).health = Health::Failing;
    world.store_mut(3).facts.unmanaged = Some(Unmanaged {
        has_data: true,
        attached: 0,
        follows: false,
        recorded_epoch: None,
        waits_for: 0,
    });
    world.run(Millis(500));
    let mut start = |on| {
        let ask = world.failover(Some(on), false, false);
        world.answer(ask, Millis(1_000))
    };
    assert!(matches!(start(1), Err(Blocker::FirstIsUnhealthy { .. })));
    assert!(matches!(start(2), Err(Blocker::FirstIsEmpty { .. })));
    assert!(start(3).is_ok());
}

#[test]
fn a_first_primary_waits_until_it_and_its_replicas_have_no_epochs_of_an_earlier_service() {
    let mut world = World::new(&Setup::new(312, Mode::STRICT).unassigned());
    for has_epochs in [Some(1), Some(2), None] {
        for node in [1, 2] {
            world.store_mut(node).facts.unmanaged = Some(Unmanaged {
                has_data: true,
                attached: 0,
                follows: false,
                recorded_epoch: (has_epochs == Some(node)).then_some(tenure_core::values::Epoch(1)),
                waits_for: 0,
            });
        }
        world.run(Millis(500));
        let ask = world.failover(Some(1), has_epochs == Some(1), false);
        let answer = world.answer(ask, Millis(1_000));
        match has_epochs {
            Some(_) => assert!(
                matches!(answer, Err(Blocker::FirstHasEpochs { .. })),
                "{answer:?}"
            ),
            None => assert!(answer.is_ok(), "{answer:?}"),
        }
    }
}

#[test]
fn a_replica_whose_writes_arrive_late_gets_no_reads_and_does_not_count() {
    let mut world = world(330);
    let lags = |world: &World| {
        world
            .state
            .instance(&service(), NodeId(3))
            .is_some_and(|instance| instance.report.facts.lags)
    };
    world.run(Millis(1_000));
    assert_eq!(world.may_stop(2), Some(true));
    world.store_mut(3).lag = Millis(60_000);
    world.run_until(Millis(8_000), lags);
    comes_to_say(&mut world, "WARNING replica_lags");
    assert_eq!(
        [1, 2, 3].map(|node| world.may_stop(node)),
        [false, false, true].map(Some)
    );

    let revision = world.state.revision();
    world.run(Millis(6_000));
    assert_eq!(
        world.state.revision(),
        revision,
        "a growing lag is not logged"
    );
    world.kill_server(world.leader().expect("a leader"));
    assert!(
        !world.comes(Millis(8_000), |world| !lags(world)),
        "a new leader has cleared the flag"
    );
    world.store_mut(3).lag = Millis(0);
    world.run_until(Millis(65_000), |world| !lags(world));
}

#[test]
fn a_replica_that_keeps_up_comes_before_one_that_applies_late() {
    let mut world = world(331);
    let successor = |world: &World| world.what_if_lost(1).remove(0).decision;
    assert_eq!(successor(&world), Ok(NodeId(2)));
    world.store_mut(2).facts.apply_lag = Some(Millis(3_600_000));
    world.run_until(Millis(2_000), |world| successor(world) == Ok(NodeId(3)));
}
