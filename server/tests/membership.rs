//! Adding and removing servers, and servers with a wrong identity.
#![allow(missing_docs)]

use crate::support;

use std::time::Duration;

use support::{Cluster, add_node, eventually, peer};
use tenure_core::state::{Reject, RejectCode};
use tenure_core::values::ServerId;
use tenure_server::{MembershipError, Peer, ProposeError};

/// Adds a server through the current leader.
async fn add(cluster: &Cluster, peer: &Peer, learner: bool) -> Result<bool, MembershipError> {
    eventually("a server is added", || async {
        let leader = cluster.leader().await;
        match cluster
            .consensus(leader)
            .add_server(peer.clone(), learner)
            .await
        {
            Err(
                MembershipError::Busy
                | MembershipError::Propose(ProposeError::NotLeader { .. } | ProposeError::NoLeader),
            ) => None,
            other => Some(other),
        }
    })
    .await
}

/// Removes a server through the current leader, which may be that server itself.
async fn remove(cluster: &Cluster, id: u64) {
    eventually("a server is removed", || async {
        let leader = cluster.leader().await;
        match cluster.consensus(leader).remove_server(ServerId(id)).await {
            Ok(()) => Some(()),
            Err(
                MembershipError::Busy
                | MembershipError::Propose(ProposeError::NotLeader { .. } | ProposeError::NoLeader),
            ) => None,
            Err(other) => panic!("{other}"),
        }
    })
    .await;
}

fn voters(cluster: &Cluster, at: u64) -> Vec<u64> {
    let servers = cluster.consensus(at).group().servers;
    servers
        .iter()
        .filter(|s| s.voter)
        .map(|s| s.peer.id.0)
        .collect()
}

#[test]
fn a_fourth_and_a_fifth_server_join() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        cluster.write("a").await;
        for id in [4, 5] {
            let new = cluster.start_joining(id).await;
            assert_eq!(add(&cluster, &new, false).await, Ok(true));
            assert_eq!(
                add(&cluster, &new, false).await,
                Ok(true),
                "a repeated call changes nothing"
            );
            cluster.sees(id, "a").await;
        }
        let leader = cluster.leader().await;
        assert_eq!(voters(&cluster, leader), [1, 2, 3, 4, 5]);
        cluster.write("b").await;
        cluster.sees(5, "b").await;
        cluster.stop_all().await;
    });
}

#[test]
fn a_learner_follows_without_a_vote() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        let new = cluster.start_joining(4).await;
        assert_eq!(add(&cluster, &new, true).await, Ok(false));
        cluster.write("a").await;
        cluster.sees(4, "a").await;
        let leader = cluster.leader().await;
        assert_eq!(voters(&cluster, leader), [1, 2, 3]);
        cluster.stop_all().await;
    });
}

#[test]
fn a_removed_id_is_never_used_again() {
    tenure_virtual_time::run(async || {
        let cluster = Cluster::formed(3).await;
        let leader = cluster.leader().await;
        let gone = leader % 3 + 1;
        remove(&cluster, gone).await;
        let left = cluster.leader().await;
        assert!(!voters(&cluster, left).contains(&gone));
        cluster.write("a").await;
        let address = cluster.peers[usize::try_from(gone - 1).expect("small")].clone();
        match add(&cluster, &address, false).await {
            Err(MembershipError::Rejected(Reject { code, .. })) => {
                assert_eq!(code, RejectCode::ServerIdUsed);
            }
            other => panic!("{other:?}"),
        }
        cluster.stop_all().await;
    });
}

#[test]
fn a_removed_leader_hands_over_and_leaves() {
    tenure_virtual_time::run(async || {
        let cluster = Cluster::formed(3).await;
        let gone = cluster.leader().await;
        remove(&cluster, gone).await;
        let left = cluster.leader().await;
        assert_ne!(left, gone);
        assert!(!voters(&cluster, left).contains(&gone));
        cluster.write("a").await;
        cluster.stop_all().await;
    });
}

#[test]
fn addresses_of_others_are_refused() {
    tenure_virtual_time::run(async || {
        let cluster = Cluster::formed(3).await;
        let mut twice = peer(4);
        twice.raft.clone_from(&cluster.peers[0].raft);
        let refused = add(&cluster, &twice, false).await;
        assert!(
            matches!(refused, Err(MembershipError::Invalid(_))),
            "{refused:?}"
        );
        let mut moved = peer(1);
        moved.raft.clone_from(&cluster.peers[0].raft);
        let refused = add(&cluster, &moved, false).await;
        assert!(
            matches!(refused, Err(MembershipError::Invalid(_))),
            "{refused:?}"
        );
        cluster.stop_all().await;
    });
}

#[test]
#[ignore = "slow"]
fn a_wrong_server_at_an_address_is_refused() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        // Try to add server 5 at the Raft address where server 4 listens.
        let real = cluster.start_joining(4).await;
        let mut wrong = peer(5);
        wrong.raft.clone_from(&real.raft);
        let adding = add(&cluster, &wrong, false);
        let refused = tokio::time::timeout(Duration::from_secs(25), adding)
            .await
            .expect("the call fails in time");
        assert!(
            matches!(refused, Err(MembershipError::TimedOut(_))),
            "{refused:?}"
        );
        assert_eq!(
            cluster.consensus(4).group().last_log,
            0,
            "the wrong server received log entries"
        );
        let leader = cluster.leader().await;
        assert!(
            cluster
                .consensus(leader)
                .propose(add_node("a"))
                .await
                .is_ok()
        );
        cluster.stop_all().await;
    });
}

/// Tells the leader where a server is now.
async fn moved(cluster: &Cluster, peer: &Peer) -> Result<(), MembershipError> {
    eventually("a server is moved", || async {
        let leader = cluster.leader().await;
        match cluster.consensus(leader).move_server(peer.clone()).await {
            Err(
                MembershipError::Busy
                | MembershipError::Propose(ProposeError::NotLeader { .. } | ProposeError::NoLeader),
            ) => None,
            other => Some(other),
        }
    })
    .await
}

#[test]
fn a_server_that_moved_is_followed() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        cluster.stop(2).await;
        cluster.write("a").await;
        let new = peer(2);
        let refused = moved(&cluster, &new).await;
        assert!(
            matches!(&refused, Err(MembershipError::Invalid(why)) if why.contains("not found at")),
            "{refused:?}"
        );
        cluster.peers[1] = new.clone();
        cluster.start(2).await;
        assert_eq!(moved(&cluster, &new).await, Ok(()));
        assert_eq!(
            moved(&cluster, &new).await,
            Ok(()),
            "a repeated call changes nothing"
        );
        cluster.sees(2, "a").await;
        cluster.write("b").await;
        cluster.sees(2, "b").await;
        for id in 1..=3 {
            eventually("clients find the new address", || async {
                let record = |state: &tenure_core::state::State| {
                    let server = state.servers().get(&ServerId(2))?;
                    (server.api.as_str() == new.api).then_some(())
                };
                cluster.consensus(id).reader().read(record)
            })
            .await;
        }
        cluster.stop_all().await;
    });
}

#[test]
fn a_server_is_not_moved_to_an_api_address_where_it_does_not_answer() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        let right = cluster.peers[1].clone();
        let another = cluster.start_joining(4).await;
        let nowhere = peer(2).api;
        let unreachable = format!("its new API address {nowhere} (cannot reach the other server");
        for (api, says) in [
            (nowhere, unreachable.as_str()),
            (another.api, "but this is server 4"),
        ] {
            let wrong = Peer {
                api,
                ..right.clone()
            };
            let refused = moved(&cluster, &wrong).await;
            assert!(
                matches!(&refused, Err(MembershipError::Invalid(why)) if why.contains(says)),
                "{refused:?}"
            );
        }
        let leader = cluster.leader().await;
        let servers = cluster.consensus(leader).group().servers;
        assert!(servers.iter().any(|server| server.peer == right));
        cluster.stop_all().await;
    });
}

#[test]
fn a_server_votes_only_when_its_api_answers() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        let right = cluster.start_joining(4).await;
        let wrong = Peer {
            api: peer(4).api,
            ..right.clone()
        };
        let refused = add(&cluster, &wrong, false).await;
        assert!(
            matches!(&refused, Err(MembershipError::Invalid(why)) if why.contains("raft move 4")),
            "{refused:?}"
        );
        let leader = cluster.leader().await;
        assert_eq!(voters(&cluster, leader), [1, 2, 3]);
        assert_eq!(moved(&cluster, &right).await, Ok(()));
        assert_eq!(add(&cluster, &right, false).await, Ok(true));
        cluster.stop_all().await;
    });
}

#[test]
fn servers_that_all_moved_find_each_other_by_their_configuration() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        cluster.write("a").await;
        for id in 1..=3 {
            cluster.stop(id).await;
        }
        cluster.peers = (1..=3).map(peer).collect();
        for id in 1..=3 {
            cluster.start(id).await;
        }
        cluster.write("b").await;
        for new in cluster.peers.clone() {
            assert_eq!(moved(&cluster, &new).await, Ok(()));
        }
        for id in 1..=3 {
            cluster.sees(id, "b").await;
        }
        cluster.stop_all().await;
    });
}

#[test]
fn a_removal_that_would_end_the_quorum_is_refused() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::formed(3).await;
        let leader = cluster.leader().await;
        let (dead, living) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        cluster.stop(dead).await;
        for wrong in [leader, living] {
            let refused = eventually("an answer", || async {
                let removed = cluster
                    .consensus(leader)
                    .remove_server(ServerId(wrong))
                    .await;
                (removed != Err(MembershipError::Busy)).then_some(removed)
            });
            let why = refused.await.expect_err("refused").to_string();
            assert!(
                why.contains(&format!("unreachable ones (server {dead})")),
                "{why}"
            );
        }
        remove(&cluster, dead).await;
        cluster.write("still-works").await;
        cluster.stop_all().await;
    });
}
