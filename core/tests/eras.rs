//! What a restore does to the state.

use crate::fixture::*;
use tenure_core::copies::CopiesCommand;
use tenure_core::failover::Heartbeat;
use tenure_core::records::{
    Lineage, Policy, PrimariesKnownTo, RecoveryStage, Scope, ServiceKind, Signature,
};
use tenure_core::recovery::{AgentCounts, Census, LeaderContact, Supersession};
use tenure_core::state::{Command, Created, Key, RejectCode, Restore};
use tenure_core::values::{Era, Moment, Note, ServerId, Timestamp};

fn restore(world: &mut World) {
    let restore = Restore {
        actor: Note::default(),
        stamp: Timestamp(1_000),
        lineage: Lineage(7),
        identities: tenure_core::state::RestoredIdentities::Keep,
        above: Era(0),
        gone: Default::default(),
    };
    let restored = restore.apply(&mut world.state, ServerId(7), endpoint(71), endpoint(72));
    restored.expect("restored");
}

#[test]
fn a_restored_catalog_takes_no_change_until_an_operator_accepts_it() {
    let mut world = World::small();
    world.must(add_service(
        "files",
        Policy::default_for(ServiceKind::Copies),
    ));
    restore(&mut world);
    let (files, scope) = (|| service("files"), || Scope::Service(service("files")));
    let remove = Command::Copies {
        service: files(),
        what: CopiesCommand::Drop(Vec::new()),
    };
    let expected = world.at(&Key::Pause(scope()));
    let extend = Command::SetPause {
        scope: scope(),
        expected: Some(expected),
        until: None,
        reason: note("later"),
    };
    for command in [remove, extend] {
        assert_eq!(world.must_reject(command).code, RejectCode::Recovering);
    }
    world.must(Command::RemovePause {
        scope: scope(),
        expected,
    });
    assert!(!world.state.is_catalog_suspect(&files()));
}

#[test]
fn a_node_of_the_lost_log_returns_under_its_id_and_no_new_node_gets_that_id() {
    let mut world = World::small();
    let back = |name| Command::ReturnNode {
        member: member(40, 3),
        name: node_name(name),
    };
    assert_eq!(world.must_reject(back("late")).code, RejectCode::NotFound);
    restore(&mut world);
    let added = world.must(add_node("new"));
    assert!(
        matches!(added, Some(Created::Node(id)) if id > Era(1).node_floor()),
        "{added:?}"
    );
    world.must(back("late"));
    assert_eq!(
        world
            .state
            .find_node(&named("late"))
            .map(|node| node.member()),
        Some(member(40, 3))
    );
    assert_eq!(world.must_reject(back("other")).code, RejectCode::NotFound);
}

#[test]
fn a_node_that_joined_a_later_restore_returns_once_an_admin_has_chosen_this_log() {
    let mut world = World::small();
    restore(&mut world);
    let member = member(2, Era(2).floor());
    let back = || Command::ReturnNode {
        member,
        name: node_name("b"),
    };
    assert_eq!(world.must_reject(back()).code, RejectCode::NotFound);
    world.must(Command::BeginEra {
        succeeds: Era(1),
        above: member.incarnation.era(),
        primaries: PrimariesKnownTo::Log,
    });
    world.must(back());
    let known = world.state.find_node(&named("b"));
    assert_eq!(known.map(|node| node.member()), Some(member));
}

/// Promise 1: the next restore continues at the ceiling of this era. A counter that had passed it
/// would then fall.
#[test]
fn no_counter_reaches_the_numbers_of_the_next_era() {
    let mut world = World::small();
    restore(&mut world);
    let last = Era(1).ceiling() - 1;
    // A thief of the node's key must not be able to claim the last number.
    let claim = Command::ReturnNode {
        member: member(2, last),
        name: node_name("b"),
    };
    assert_eq!(world.must_reject(claim).code, RejectCode::NotFound);
    let mut node = (**world.state.find_node(&named("b")).expect("a node")).clone();
    node.incarnation = member(2, last).incarnation;
    world
        .state
        .put(tenure_core::state::Record::Node(node.into()));
    assert_eq!(
        world.must_reject(join(2, last)).code,
        RejectCode::LimitReached
    );
}

#[test]
fn one_false_claim_cannot_use_up_the_eras() {
    let mut world = World::small();
    let begin = |above| Command::BeginEra {
        succeeds: Era(0),
        above: Era(above),
        primaries: PrimariesKnownTo::Agents,
    };
    assert_eq!(world.must_reject(begin(500)).code, RejectCode::LimitReached);
    world.must(begin(499));
    restore(&mut world);
    assert_eq!(world.state.era(), Era(501));
}

#[test]
fn people_read_a_small_number_beside_its_era() {
    for (integer, read, argument) in [(3, "3", "3"), (2_000_000_000_003, "3 of era 2", "2:3")] {
        let epoch = tenure_core::values::Epoch(integer);
        assert_eq!(format!("{epoch:#}"), read);
        assert_eq!(epoch.to_string(), integer.to_string());
        assert_eq!(epoch.as_argument(), argument);
        for text in [argument, &epoch.to_string()] {
            assert_eq!(tenure_core::values::Epoch::of_argument(text), Some(epoch));
        }
    }
    for wrong in ["", "1:", "1:2:3", "4001:1", "1:1000000000000"] {
        assert_eq!(tenure_core::values::Epoch::of_argument(wrong), None);
    }
}

#[test]
fn a_backup_is_missed_after_a_day_whichever_way_the_clock_goes() {
    const HOUR: u64 = 3_600_000;
    let mut world = World::small();
    let start = world
        .state
        .history()
        .values()
        .next()
        .expect("an entry")
        .stamp
        .0;
    let is_missed = |world: &World, hours| {
        world
            .state
            .backup_finding(Timestamp(start + hours * HOUR))
            .is_some()
    };
    assert_eq!(
        [24, 27].map(|hours| is_missed(&world, hours)),
        [false, true]
    );
    world.must(Command::NoteBackup {
        at: Timestamp(start + 100 * HOUR),
    });
    assert_eq!(
        [27, 100, 124, 127].map(|hours| is_missed(&world, hours)),
        [true, false, false, true]
    );
}

/// What a server concludes if every agent sends the same heartbeat for two seconds.
fn counts(world: &World, says: impl Fn(&mut Heartbeat)) -> AgentCounts {
    let (mut census, key) = (Census::default(), tenure_world::key::leader_key());
    for at in [Moment(0), Moment(2_000_000)] {
        for node in world.state.nodes().keys() {
            let mut beat = Heartbeat {
                session: 1,
                sequence: 1,
                heard: (0, 0),
                high_water_mark: Default::default(),
                contact: LeaderContact::Present,
                agent: None,
                leaving: false,
                statuses: Vec::new(),
                self_tests: Default::default(),
            };
            says(&mut beat);
            let mark = &mut beat.high_water_mark;
            if mark.signature == Signature::default() {
                mark.signature = key.sign(&world.state, &mark.statement(*node));
            }
            census.hear(at, *node, beat.allegiance(), beat.membership_records());
        }
    }
    census.count(&world.state, &*key)
}

#[test]
fn only_signed_promises_put_a_server_out() {
    let world = World::small();
    for (signature, expected) in [
        ([0; 16], Some(Supersession::PromisedElsewhere)),
        ([1; 16], None),
    ] {
        let counts = counts(&world, |beat| {
            beat.high_water_mark.lineage = Lineage(7);
            beat.high_water_mark.revision = Era(1).first_revision();
            beat.high_water_mark.signature = Signature(signature);
        });
        assert_eq!(counts.supersession(RecoveryStage::Complete), expected);
    }
}

#[test]
fn a_copy_that_no_agent_follows_gives_way_to_the_living_cluster() {
    let mut world = World::small();
    restore(&mut world);
    let counts = counts(&world, |_| ());
    assert!(!counts.may_ask() && !counts.may_take_over());
    for stage in [RecoveryStage::AwaitsAgents, RecoveryStage::Complete] {
        assert_eq!(counts.supersession(stage), Some(Supersession::LedElsewhere));
    }
}

#[test]
fn a_server_without_a_quorum_names_primaries_only_while_no_leader_moves_them() {
    let world = World::small();
    assert!(!counts(&world, |_| ()).confirms_stale_state());
    assert!(counts(&world, |beat| beat.contact = LeaderContact::Lost).confirms_stale_state());
    let has_just_lost_a_later_leader = counts(&world, |beat| {
        beat.contact = LeaderContact::Lost;
        beat.high_water_mark.revision.0 = world.state.revision().0 + 1;
    });
    assert!(!has_just_lost_a_later_leader.confirms_stale_state());
}

#[test]
fn one_key_stops_no_restore_and_no_majority_stops_a_server_that_an_agent_follows() {
    let thief_alone = AgentCounts {
        all: 1,
        led_elsewhere: 1,
        ..AgentCounts::default()
    };
    assert_eq!(thief_alone.supersession(RecoveryStage::AwaitsAgents), None);
    let outvoted = AgentCounts {
        all: 3,
        following: 1,
        hearing_other_leader: 2,
        led_elsewhere: 2,
        promised_elsewhere: 2,
        ..AgentCounts::default()
    };
    assert_eq!(outvoted.supersession(RecoveryStage::Complete), None);
    assert!(!outvoted.is_disowned());
}

#[test]
fn a_restore_does_not_vouch_for_the_tables_of_a_removed_server() {
    let mut world = World::small();
    let mut tables = tenure_core::records::SharedTables::new();
    for (name, id, port) in [("dns", ServerId(11), 81), ("hooks", ServerId(12), 83)] {
        let (raft, api) = (endpoint(port), endpoint(port + 1));
        world.must(Command::AdmitServer { id, raft, api });
        tables.insert(
            name.to_owned(),
            tenure_core::records::SharedTable {
                source: id,
                text: None,
                is_restored: false,
            },
        );
    }
    let expected = world.state.settings().modified;
    world.must(Command::ShareTables { expected, tables });
    world.must(Command::RetireServer { id: ServerId(12) });
    for _ in 0..2 {
        restore(&mut world);
        let tables = world.state.settings().shared.as_ref().expect("the tables");
        assert!(tables["dns"].is_restored && !tables["hooks"].is_restored);
    }
}
