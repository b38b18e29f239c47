//! A join token that gives a node to another machine.

use super::{Secure, invite, key, redeem, who};
use crate::fixture::join;
use tenure_core::access::{AccessCommand as Access, AccessRole, JoinTokenRecord};
use tenure_core::state::{Command, RejectCode};
use tenure_core::values::{Incarnation, NodeId};

/// The node `a` has key 1, and is a primary. The join token 2 lets a machine take it over.
fn invited(level: u32) -> Secure {
    let mut world = Secure::new();
    if level > 1 {
        world
            .0
            .must(Command::RaiseFeatureLevel { from: 1, to: level });
    }
    let token = |number| JoinTokenRecord {
        replaces: true,
        ..invite(number, AccessRole::Node, "a", &[])
    };
    world.enrol(token(1));
    world.lead(Access::Invite(token(2))).expect("invited");
    world
}

/// The machine that has joined as `a` uses the token, without a reboot.
fn redeem_on_same_machine() -> Access {
    Access::Redeem {
        was: Some(NodeId(1)),
        running: Some(Incarnation(1)),
        invite: key(2).key,
        key: key(2),
        name: None,
        addresses: None,
    }
}

#[test]
fn only_another_machine_makes_the_former_key_that_of_a_replaced_one() {
    for (command, is_replaced) in [
        (redeem(2, 2, None), true),
        (redeem_on_same_machine(), false),
    ] {
        let mut world = invited(2);
        let issued = world.0.state.revision();
        world.lead(command).expect("joined");
        let is_former = |issued| {
            world
                .0
                .state
                .is_key_of_former_machine(&who("node/1"), issued)
        };
        assert_eq!(is_former(issued), is_replaced);
        assert!(!is_former(world.0.state.revision()));
        world.0.must(join(1, 1));
        let node = &world.0.state.nodes()[&NodeId(1)];
        assert_eq!(node.has_other_machine_than(Incarnation(1)), is_replaced);
    }
}

#[test]
fn level_1_lets_no_other_machine_take_over_a_primary() {
    let state = invited(1).0.state;
    let refusal = state.fit_to_level(&mut redeem(2, 2, None));
    assert_eq!(
        refusal.expect_err("refused").code,
        RejectCode::NodeHoldsPrimary
    );
    let mut same = redeem_on_same_machine();
    state.fit_to_level(&mut same).expect("the same machine");
    assert_eq!(Command::Access(Box::new(same)).feature_level(), 1);
}
