//! Three servers and more in one process: formation, proposals, leader changes, shutdown.
#![allow(missing_docs)]

use crate::support;

use support::{Cluster, add_node, eventually};
use tenure_core::values::ServerId;
use tenure_proto::v1::{self, discovery_client::DiscoveryClient, refusal::Reason};
use tenure_server::{MembershipError, ProposeError};

#[test]
fn three_servers_form_in_any_order_and_commit() {
    tenure_virtual_time::run(async || {
        for order in [[1, 2, 3], [3, 1, 2]] {
            let mut cluster = Cluster::new(3);
            for id in order {
                cluster.start(id).await;
            }
            cluster.write("a").await;
            for id in 1..=3 {
                cluster.sees(id, "a").await;
            }
            cluster.stop_all().await;
        }
    });
}

#[test]
fn a_follower_names_the_leader_and_reads_through_it() {
    tenure_virtual_time::run(async || {
        let cluster = Cluster::formed(3).await;
        let leader = cluster.leader().await;
        cluster.write("a").await;
        for id in (1..=3).filter(|id| *id != leader) {
            let consensus = cluster.consensus(id);
            let index = eventually("a read index", || async {
                consensus.read_index().await.ok()
            })
            .await;
            consensus.reader().wait_applied(index).await;
            let seen = consensus.reader().read(|state| state.nodes().len());
            assert_eq!(seen, 1, "server {id} read an old state");
            match consensus.propose(add_node("b")).await {
                Err(ProposeError::NotLeader { leader: Some(hint) }) => {
                    assert_eq!(hint.id, ServerId(leader));
                }
                other => panic!("server {id} answered {other:?}"),
            }
        }
        cluster.stop_all().await;
    });
}

#[test]
fn a_crashed_leader_is_replaced_and_comes_back() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        let old = cluster.leader().await;
        cluster.write("a").await;
        drop(cluster.running.remove(&old));
        cluster.write("b").await;
        eventually("the directory is unlocked", || async {
            let me = &cluster.peers[usize::try_from(old - 1).expect("small")];
            crate::support::Started::new(cluster.config(old, me))
                .await
                .ok()
        })
        .await
        .shutdown()
        .await;
        cluster.start(old).await;
        cluster.sees(old, "b").await;
        cluster.stop_all().await;
    });
}

#[test]
fn leadership_is_transferred_to_the_named_server() {
    tenure_virtual_time::run(async || {
        // Any voter may win instead, if the named one lacks entries, or is not scheduled before an
        // ordinary election.
        let cluster = Cluster::formed(3).await;
        cluster.write("known").await;
        let from = cluster.leader().await;
        let to = from % 3 + 1;
        cluster.sees(to, "known").await;
        let now = cluster
            .consensus(from)
            .transfer_leader(Some(ServerId(to)))
            .await
            .expect("handed over");
        assert_eq!(now, ServerId(to));
        assert_eq!(cluster.leader().await, to);
        cluster.write("a").await;
        let refused = cluster
            .consensus(to)
            .transfer_leader(Some(ServerId(9)))
            .await;
        assert!(
            matches!(refused, Err(MembershipError::Invalid(_))),
            "{refused:?}"
        );
        cluster.stop_all().await;
    });
}

#[test]
fn a_leader_that_is_shut_down_hands_over_first() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        let old = cluster.leader().await;
        cluster.write("a").await;
        let other = old % 3 + 1;
        let term = cluster.consensus(other).group().term;
        cluster.stop(old).await;
        let new = cluster.leader().await;
        assert_ne!(new, old);
        assert_eq!(
            cluster.consensus(new).group().term,
            term + 1,
            "an election was lost on the way"
        );
        cluster.write("b").await;
        cluster.start(old).await;
        cluster.sees(old, "b").await;
        cluster.stop_all().await;
    });
}

#[test]
fn only_a_server_that_has_been_current_denies_a_service() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        let api = cluster.peers[0].api.clone();
        let refusal = async || {
            let request = v1::ResolveRequest {
                service: "db".to_owned(),
                consistency: Some(v1::Consistency {
                    local_max_age_ms: Some(u64::MAX),
                }),
            };
            let mut discovery = DiscoveryClient::new(support::channel(&api).await);
            let status = discovery.resolve(request).await.expect_err("no service");
            let refusal = tenure_proto::refusal::refusal(&status).expect("a refusal");
            refusal.reason()
        };
        cluster.write("a").await;
        cluster.sees(1, "a").await;
        assert_eq!(refusal().await, Reason::NotFound);
        cluster.stop(2).await;
        cluster.stop(3).await;
        assert_eq!(refusal().await, Reason::NotFound);
        cluster.stop(1).await;
        cluster.start(1).await;
        let reason = refusal().await;
        assert!(
            [Reason::NoLeader, Reason::NoQuorum].contains(&reason),
            "{reason:?}"
        );
        cluster.stop_all().await;
    });
}
