//! A fault may be drawn in any state of the world. These guards skip what is impossible just then,
//! such as a command without a leader, or the start of an agent on a node that is off.

use crate::world::World;

pub fn has_leader(world: &World) -> bool {
    world
        .leader()
        .is_some_and(|leader| world.has_quorum(leader))
}

/// Starts the agent, unless it runs already or its node is off.
pub fn start_agent(world: &mut World, node: u64) {
    if world.node(node).kept.is_some() && world.node(node).agent.is_none() {
        world.start_agent(node);
    }
}
