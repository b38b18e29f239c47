//! Requests about primaries that a server refuses.

use crate::support::{Cluster, eventually};
use tenure_proto::net::Channel;
use tenure_proto::refusal::refusal;
use tenure_proto::v1::{self, admin_client::AdminClient, refusal::Reason};
use tonic::{Code, Response, Status};

const SERVICE: &str = "redis-server";

async fn admin(cluster: &Cluster, server: u64) -> AdminClient<Channel> {
    let api = cluster.running[&server].api_addr();
    AdminClient::new(crate::support::channel(api).await)
}

/// Retries a call until it gets an answer or a permanent refusal. On a busy machine, leaders change
/// and a quorum may be late. Without `server`, asks the leader.
async fn asked<T, F: Future<Output = Result<Response<T>, Status>>>(
    cluster: &Cluster,
    server: Option<u64>,
    ask: impl Fn(AdminClient<Channel>) -> F,
) -> Result<T, Status> {
    eventually("an answer", || async {
        let to = match server {
            Some(server) => server,
            None => cluster.leader().await,
        };
        let answer = ask(admin(cluster, to).await).await;
        match answer.map(Response::into_inner) {
            Err(status) if status.code() == Code::Unavailable => None,
            Err(status) if server.is_none() && reason(&status) == Reason::NotLeader => None,
            other => Some(other),
        }
    })
    .await
}

fn reason(status: &Status) -> Reason {
    refusal(status).expect("a typed refusal").reason()
}

fn failover_to(node: u64) -> v1::FailoverRequest {
    v1::FailoverRequest {
        service: SERVICE.into(),
        to: Some(v1::NodeRef {
            id: node,
            name: String::new(),
        }),
        reason: "the first".into(),
        actor: "ada".into(),
        ..v1::FailoverRequest::default()
    }
}

fn explain() -> v1::ExplainRequest {
    v1::ExplainRequest {
        service: SERVICE.into(),
    }
}

fn lost(node: u64) -> v1::WhatIfRequest {
    v1::WhatIfRequest {
        zone: String::new(),
        lost: failover_to(node).to,
    }
}

async fn receipts(cluster: &Cluster, server: u64) -> Vec<v1::Receipt> {
    let receipts = |mut admin: AdminClient<Channel>| async move {
        let service = SERVICE.to_owned();
        admin
            .receipts(v1::ReceiptsRequest { service, limit: 0 })
            .await
    };
    let answer = asked(cluster, Some(server), receipts).await;
    answer.expect("receipts").receipts
}

#[test]
fn a_follower_names_the_leader_instead_of_moving_primaries() {
    tenure_virtual_time::run(async || {
        let cluster = Cluster::formed(3).await;
        // Retry, because the leadership may move meanwhile.
        eventually("a follower names the leader", || async {
            let leader = cluster.leader().await;
            let mut other = admin(&cluster, leader % 3 + 1).await;
            let answers = [
                other.failover(failover_to(1)).await.map(drop),
                other.explain(explain()).await.map(drop),
                other.what_if(lost(1)).await.map(drop),
            ];
            let named = |answer: &Result<(), Status>| {
                let message = answer.as_ref().err().and_then(refusal)?;
                let leader = message.leader.as_ref().map(|leader| leader.id)?;
                (message.reason() == Reason::NotLeader).then_some(leader)
            };
            let named: Vec<Option<u64>> = answers.iter().map(named).collect();
            (named == [Some(leader); 3]).then_some(())
        })
        .await;
        cluster.stop_all().await;
    });
}

#[test]
fn unknown_names_and_invalid_requests_are_refused() {
    tenure_virtual_time::run(async || {
        let cluster = Cluster::formed(1).await;
        let ask = |mut admin: AdminClient<Channel>| async move { admin.explain(explain()).await };
        let refused = asked(&cluster, None, ask).await;
        let refused = refused.expect_err("no such service");
        assert_eq!(reason(&refused), Reason::NotFound, "{refused}");
        let ask = |mut admin: AdminClient<Channel>| async move { admin.what_if(lost(99)).await };
        let refused = asked(&cluster, None, ask).await.expect_err("no such node");
        assert_eq!(reason(&refused), Reason::NotFound, "{refused}");
        let ask = |mut admin: AdminClient<Channel>| async move {
            let long = v1::FailoverRequest {
                reason: "x".repeat(600),
                ..failover_to(1)
            };
            admin.failover(long).await
        };
        let refused = asked(&cluster, None, ask).await.expect_err("too long");
        assert_eq!(reason(&refused), Reason::Invalid, "{refused}");
        assert_eq!(receipts(&cluster, 1).await, []);
        cluster.stop_all().await;
    });
}
