//! Another machine joins in a node's place. That says nothing about the former one.

use super::{begun, done, world};
use crate::failover::world::{Setup, World, policy};
use crate::fixture::node_name;
use std::sync::Arc;
use tenure_core::failover::decision::{Blocker, ProofGap};
use tenure_core::records::{Evidence, FenceProof, Mode, NodeRecord, Replacement};
use tenure_core::state::Record;
use tenure_core::values::{Millis, NodeId};

/// An empty machine uses a join token for the node, and joins.
fn replace(world: &mut World, node: u64) {
    world.power_off(node);
    world.wipe(node);
    world.node_mut(node).before_boot = Default::default();
    world.edit_state(|state| {
        let now = NodeRecord::clone(&state.nodes()[&NodeId(node)]);
        let (at, last) = (state.revision(), now.incarnation);
        let replaced = Some(Replacement { at, last });
        state.put(Record::Node(Arc::new(NodeRecord { replaced, ..now })));
    });
    world.power_on(node).expect("a leader");
}

#[test]
fn the_successor_of_a_replaced_primary_waits_for_its_lease() {
    let mut world = world(1);
    replace(&mut world, 1);
    let took = world.run_until(Millis(3_000), |world| world.moved_to(2));
    assert!(took > Millis(800), "{took}");
    let account = world.receipt().account;
    assert!(
        matches!(account.fence, FenceProof::LeaseOver { .. }),
        "{account:?}"
    );
    let node = node_name("n1");
    assert_eq!(account.evidence[0], Evidence::Replaced { node });
    world.run_until(Millis(5_000), World::is_whole);
    done(world);
}

/// Its word that it pledges nothing would prove a fence, while the former machine still pledges.
#[test]
fn the_new_machine_of_a_replica_is_not_in_sync_until_it_has_caught_up() {
    let mut world = world(2);
    replace(&mut world, 3);
    assert!(world.assignment().syncing.contains(&NodeId(3)));
    assert!(world.assignment().bounds.0[&NodeId(3)].is_on_former_machine);
    world.run_until(Millis(5_000), World::is_whole);
    assert!(world.assignment().bounds.0.is_empty());
    done(world);
}

#[test]
fn the_answer_of_a_new_machine_does_not_stand_for_the_data_of_the_former_one() {
    let mut world = begun(&Setup::of(3, 2, policy(Mode::STRICT)));
    world.kill_store(1);
    replace(&mut world, 2);
    world.store_mut(1).restart(20);
    world.run(Millis(60_000));
    let (nodes, best) = (vec![node_name("n2")], node_name("n1"));
    assert_eq!(world.gap(), Some(ProofGap::CopyAway { nodes, best }));
}

#[test]
fn a_replaced_primary_that_was_the_only_member_needs_the_word_of_an_operator() {
    let mut world = begun(&Setup::of(4, 2, policy(Mode::SYNCHRONOUS)));
    world.power_off(2);
    world.run_until(Millis(8_000), |world| world.assignment().in_sync.len() == 1);
    world.set_mode(Mode::ASYNCHRONOUS);
    replace(&mut world, 1);
    world.power_on(2).expect("a leader");
    world.run(Millis(30_000));
    let blocked = world.blocked();
    assert!(
        matches!(blocked, Some(Blocker::FormerMachine { .. })),
        "{blocked:?}"
    );
    world.failover(Some(2), true, true);
    world.run_until(Millis(2_000), |world| world.moved_to(2));
    assert_eq!(world.receipt().account.fence, FenceProof::Operator);
}
