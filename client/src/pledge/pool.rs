//! Which connection the next question for a pledge uses.
//!
//! Silence can mean a broken connection or a slow agent, and a primary has no time to find out
//! which. So questions never wait behind a connection that is in doubt, and a connection that
//! answers is never given up for being slow.

use std::{collections::BTreeMap, sync::Arc};

use tenure_core::values::{Endpoint, NodeId};
use tenure_proto::net::Channel;
use tokio::time::Instant;

/// Maximum number of agents with an open connection.
const CONNECTIONS_MAX: usize = 1_024;

/// A connection on which only one node may answer.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) node: NodeId,
    pub(super) channel: Channel,
}

/// The preferred connection to each agent. Others stay open for as long as a question waits on
/// them.
#[derive(Debug, Default)]
pub(super) struct Pool(BTreeMap<Endpoint, (Arc<Connection>, State)>);

#[derive(Debug, Clone, Copy)]
enum State {
    /// Nothing has arrived yet. Later questions get a connection of their own, because TCP repeats
    /// a lost SYN only after a second.
    New { shared_until: Instant },
    /// The time of the latest answer.
    Answered(Instant),
}

impl Pool {
    /// The connection for a question that begins at `now`. None if it needs a new one.
    pub(super) fn get(
        &self,
        agent: &Endpoint,
        node: NodeId,
        now: Instant,
    ) -> Option<Arc<Connection>> {
        let (connection, state) = self.0.get(agent)?;
        let is_usable = match state {
            State::New { shared_until } => now < *shared_until,
            State::Answered(_) => true,
        };
        (is_usable && connection.node == node).then(|| connection.clone())
    }

    /// Offers a new connection to the questions that begin before `shared_until`. Without that, an
    /// agent with many primaries would make a handshake for each.
    pub(super) fn opened(&mut self, agent: &Endpoint, new: Arc<Connection>, shared_until: Instant) {
        self.insert(agent, new, State::New { shared_until });
    }

    /// Prefers a connection that has answered, unless another one has answered first.
    pub(super) fn answered(&mut self, agent: &Endpoint, used: &Arc<Connection>, now: Instant) {
        let has_rival = self.0.get(agent).is_some_and(|(other, state)| {
            matches!(state, State::Answered(_)) && !Arc::ptr_eq(other, used)
        });
        if !has_rival {
            self.insert(agent, used.clone(), State::Answered(now));
        }
    }

    /// Stops offering a connection, unless it has answered another question after `since`.
    pub(super) fn suspect(&mut self, agent: &Endpoint, used: &Arc<Connection>, since: Instant) {
        let is_silent = self.0.get(agent).is_some_and(|(known, state)| {
            let has_answered = matches!(state, State::Answered(at) if *at > since);
            Arc::ptr_eq(known, used) && !has_answered
        });
        if is_silent {
            self.0.remove(agent);
        }
    }

    fn insert(&mut self, agent: &Endpoint, connection: Arc<Connection>, state: State) {
        if self.0.len() >= CONNECTIONS_MAX && !self.0.contains_key(agent) {
            self.0.clear();
        }
        self.0.insert(agent.clone(), (connection, state));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::servers::connection;

    const NODE: NodeId = NodeId(2);

    /// A pool for one agent, with times in milliseconds. Its channels never connect.
    struct Scene {
        pool: Pool,
        agent: Endpoint,
        origin: Instant,
    }

    impl Scene {
        fn new() -> Self {
            Self {
                pool: Pool::default(),
                agent: Endpoint::new("127.0.0.1:1").unwrap(),
                origin: Instant::now(),
            }
        }

        fn at(&self, millis: u64) -> Instant {
            self.origin + Duration::from_millis(millis)
        }

        fn open(&mut self, shared_until: u64) -> Arc<Connection> {
            let target = connection(&self.agent, Duration::from_secs(1));
            let new = Arc::new(Connection {
                node: NODE,
                channel: tenure_proto::net::connect_lazy(&target),
            });
            self.pool
                .opened(&self.agent, new.clone(), self.at(shared_until));
            new
        }

        fn answered(&mut self, used: &Arc<Connection>, now: u64) {
            self.pool.answered(&self.agent, used, self.at(now));
        }

        fn suspect(&mut self, used: &Arc<Connection>, since: u64) {
            self.pool.suspect(&self.agent, used, self.at(since));
        }

        fn offers(&self, expected: &Arc<Connection>, now: u64) -> bool {
            let offered = self.pool.get(&self.agent, NODE, self.at(now));
            offered.is_some_and(|connection| Arc::ptr_eq(&connection, expected))
        }
    }

    #[tokio::test]
    async fn only_one_round_of_questions_waits_for_a_handshake() {
        let mut scene = Scene::new();
        let first = scene.open(60);
        assert!(scene.offers(&first, 1));
        assert!(!scene.offers(&first, 100));
    }

    #[tokio::test]
    async fn the_first_connection_that_answers_is_kept() {
        let mut scene = Scene::new();
        let [first, second, third] = [60, 160, 260].map(|until| scene.open(until));
        scene.answered(&second, 210);
        scene.answered(&first, 220);
        scene.answered(&third, 230);
        assert!(scene.offers(&second, 10_000));
    }

    #[tokio::test]
    async fn a_silent_connection_is_used_again_once_it_answers() {
        let mut scene = Scene::new();
        let slow = scene.open(60);
        scene.answered(&slow, 10);
        scene.suspect(&slow, 500);
        assert!(!scene.offers(&slow, 750));
        scene.answered(&slow, 820);
        // This question began at 600. It is late too, but the connection has answered since.
        scene.suspect(&slow, 600);
        assert!(scene.offers(&slow, 850));
    }

    #[tokio::test]
    async fn the_questions_on_a_broken_connection_do_not_close_its_replacement() {
        let mut scene = Scene::new();
        let broken = scene.open(60);
        let replacement = scene.open(160);
        scene.suspect(&broken, 0);
        assert!(scene.offers(&replacement, 101));
    }

    #[tokio::test]
    async fn a_connection_is_not_offered_for_another_node_at_its_address() {
        let mut scene = Scene::new();
        let known = scene.open(60);
        scene.answered(&known, 10);
        let offered = scene.pool.get(&scene.agent, NodeId(3), scene.at(20));
        assert!(offered.is_none());
    }
}
