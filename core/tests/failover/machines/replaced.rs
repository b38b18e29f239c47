//! An agent that learns that its machine was replaced.

use super::member::Bench;
use tenure_core::failover::agent::AgentInput;

/// A primary without members needs no pledges, and so would go on without a leader for ever.
fn alone_for(span: u64) -> Bench {
    let mut bench = Bench::new();
    bench.pass(1_200);
    bench.promoted(1);
    bench.pass(span);
    assert_eq!(bench.believes(), Some(1));
    bench
}

#[test]
fn a_primary_stops_for_good_on_the_word_that_its_machine_was_replaced() {
    let mut bench = alone_for(700);
    bench.tell(AgentInput::Replaced);
    assert_eq!(bench.believes(), None);
    bench.pass(5_000);
    assert_eq!(bench.believes(), None);
}

/// R2: that word can only come from a restored copy of the log.
#[test]
fn an_agent_that_hears_its_leader_takes_no_such_word() {
    let mut bench = alone_for(0);
    bench.tell(AgentInput::Replaced);
    assert_eq!(bench.believes(), Some(1));
}
