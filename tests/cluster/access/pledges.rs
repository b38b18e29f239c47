//! Pledges over a slow connection. No server renews a lease meanwhile, so each missed pledge can
//! stop a primary.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use tenure_client::Credentials;
use tenure_client::pledge::{self, PledgeSender};
use tenure_core::access::AccessRole;
use tenure_core::failover::PledgeAnswer;
use tenure_core::failover::PledgeRequest;
use tenure_core::values::Endpoint;
use tenure_proto::net::{Listener, Security};
use testkit::cluster::Options;
use tokio::task::JoinSet;

use super::identities::{Identities, WAIT, endpoint, node_of, start};
use super::table::pledge_request;
use crate::simulated::simulate;

/// A primary, and a replica that always pledges. A relay between them delays the first connection.
struct Pair {
    sender: PledgeSender,
    request: PledgeRequest,
    relay: Endpoint,
    connections: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
}

impl Pair {
    async fn new(primary: Credentials, replica: Credentials, first_delay: Duration) -> Self {
        let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
        let questions = pledge::serve_as(loopback, Some(&replica)).await;
        let mut questions = questions.expect("a port");
        let listener = Listener::bind(loopback).await.expect("a port");
        let relay = endpoint(listener.local_addr().expect("an address"));
        let connections = Arc::<AtomicUsize>::default();
        let (agent, count) = (questions.address(), connections.clone());
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            while let Some(question) = questions.next().await {
                question.answer(PledgeAnswer::Given(None));
            }
        });
        tasks.spawn(async move {
            let mut relayed = JoinSet::new();
            let mut incoming = listener.incoming();
            while let Some(Ok(mut client)) = incoming.next().await {
                let is_first = count.fetch_add(1, Ordering::SeqCst) == 0;
                relayed.spawn(async move {
                    if is_first {
                        tokio::time::sleep(first_delay).await;
                    }
                    let mut agent = Security::Plain.open(&agent.to_string()).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut agent).await
                });
            }
        });
        Self {
            request: pledge_request(node_of(&replica), node_of(&primary)),
            sender: PledgeSender::with_credentials(Some(primary)),
            relay,
            connections,
            _tasks: tasks,
        }
    }

    async fn ask(&self, within: Duration) -> bool {
        self.sender
            .ask(&self.relay, &self.request, within)
            .await
            .is_given()
    }

    fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }
}

#[test]
fn a_slow_handshake_still_yields_a_pledge_and_is_not_repeated() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        let primary = cluster.enrol(AccessRole::Node, "db-1", &[]).await;
        let replica = cluster.enrol(AccessRole::Node, "db-2", &[]).await;
        let within = Duration::from_secs(6);
        let pair = Pair::new(primary, replica, within / 3).await;

        assert!(pair.ask(within).await, "the answer would come in time");
        assert!(pair.ask(WAIT.bound).await);
        assert_eq!(pair.connections(), 1);
        cluster.stop().await.expect("clean logs");
    });
}
