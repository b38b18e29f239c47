//! What the leader does on its own, apart from roles.
#![allow(missing_docs)]

use crate::support;

use support::{Cluster, eventually, payload};
use tenure_core::records::{Scope, Settings};
use tenure_core::state::{Command, Outcome};
use tenure_core::values::{Note, Timestamp};

#[test]
fn a_new_cluster_binds_its_servers_before_the_last_one_starts() {
    tenure_virtual_time::run(async || {
        let mut cluster = Cluster::new(3);
        cluster.start(1).await;
        cluster.start(2).await;
        cluster.write("a").await;
        let reader = cluster.consensus(1).reader();
        eventually("two servers are bound", || async {
            let bound = reader.read(|state| {
                let servers = state.servers().values();
                servers
                    .filter(|server| server.directory_id.is_some())
                    .count()
            });
            (bound == 2).then_some(())
        })
        .await;
        cluster.stop_all().await;
    });
}

#[test]
fn a_new_cluster_begins_at_the_level_of_its_founders() {
    tenure_virtual_time::run(async || {
        let cluster = Cluster::formed(3).await;
        let reader = cluster.consensus(1).reader();
        eventually("the level is the highest", || async {
            let level = reader.read(|state| state.settings().feature_level);
            (level == Settings::FEATURE_LEVEL_SUPPORTED).then_some(())
        })
        .await;
        cluster.stop_all().await;
    });
}

#[test]
fn only_expired_pauses_are_removed() {
    tenure_virtual_time::run(async || {
        let cluster = Cluster::formed(1).await;
        let pause = |scope, until| Command::SetPause {
            scope,
            expected: None,
            until,
            reason: Note::new("moving racks").expect("short"),
        };
        let node = Scope::Node(tenure_core::values::NodeId(1));
        cluster.write("a").await;
        let over = pause(Scope::Cluster, Some(Timestamp(1)));
        let primary_state = pause(node.clone(), Some(Timestamp(u64::MAX)));
        let reader = cluster.consensus(1).reader();
        for command in [over, primary_state] {
            let set = cluster.consensus(1).propose(payload(command)).await;
            assert!(matches!(set, Ok(Outcome::Done(_))), "{set:?}");
        }
        eventually("the pause is gone", || async {
            let scopes: Vec<Scope> = reader.read(|state| state.pauses().keys().cloned().collect());
            (scopes == [node.clone()]).then_some(())
        })
        .await;
        cluster.stop_all().await;
    });
}
