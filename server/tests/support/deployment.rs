//! Sets up a service with copies on joined nodes, and builds requests for the leader's API.
#![allow(dead_code, missing_docs)]

use super::member::Member;
use super::{Cluster, eventually, payload};
use tenure_core::records::{CopiesPolicy, NodeRef, Policy};
use tenure_core::state::{Command, Outcome, RejectCode};
use tenure_core::values::{Endpoint, Millis, NodeId, ServiceName};
use tenure_proto::net::Channel;
use tenure_proto::v1::{self, copies_client::CopiesClient};

pub const SERVICE: &str = "git-server";

/// Commits a command. An earlier attempt may have committed it already.
pub async fn commit(cluster: &Cluster, command: Command) {
    eventually("a command is committed", || async {
        let leader = cluster.consensus(cluster.leader().await);
        match leader.propose(payload(command.clone())).await {
            Ok(Outcome::Done(_) | Outcome::Answered { .. }) => Some(()),
            Ok(Outcome::Rejected(reject)) => {
                assert_eq!(reject.code, RejectCode::AlreadyExists, "{reject}");
                Some(())
            }
            Err(_) => None,
        }
    })
    .await;
}

pub fn service() -> ServiceName {
    ServiceName::new(SERVICE).expect("a name")
}

pub fn policy(copies: u32, grace: u64) -> Policy {
    Policy::Copies(CopiesPolicy {
        copies,
        write_min: 2.min(copies),
        repair_grace_ms: Millis(grace),
        ..CopiesPolicy::default()
    })
}

/// Creates members whose nodes each have an instance of the service. Each member has a session with
/// every server.
pub async fn deployment(cluster: &Cluster, nodes: u64, policy: Policy) -> Vec<Member> {
    let name = service();
    commit(cluster, Command::AddService { name, policy }).await;
    let servers: Vec<u64> = cluster.running.keys().copied().collect();
    let mut members = Vec::new();
    for node in 1..=nodes {
        let member = Member::join(cluster, &format!("git-{node}"), &servers).await;
        let endpoint = Endpoint::new(&format!("127.0.0.1:{}", 1_000 + node)).expect("one");
        let add = Command::AddInstance {
            service: service(),
            node: NodeRef::Id(NodeId(member.node)),
            endpoint,
            preference: 100,
        };
        commit(cluster, add).await;
        members.push(member);
    }
    members
}

pub async fn copies_at(cluster: &Cluster, server: u64) -> CopiesClient<Channel> {
    let api = cluster.running[&server].api_addr();
    CopiesClient::new(super::channel(api).await)
}

pub async fn copies(cluster: &Cluster) -> CopiesClient<Channel> {
    copies_at(cluster, cluster.leader().await).await
}

pub fn place(names: &[&str]) -> v1::PlaceItemsRequest {
    let item = |name: &&str| v1::place_items_request::Item {
        name: (*name).to_owned(),
        copies: 0,
    };
    v1::PlaceItemsRequest {
        service: SERVICE.into(),
        items: names.iter().map(item).collect(),
        actor: "test".into(),
    }
}

pub fn wrote(name: &str, replaces: u64, storage_nodes: &[u64]) -> v1::ReportedItem {
    v1::ReportedItem {
        name: name.into(),
        replaces,
        version: replaces + 1,
        checksum: sum(name, replaces + 1).into(),
        size: 10,
        storage_nodes: storage_nodes.to_vec(),
        directories: Vec::new(),
    }
}

/// The checksum of an item's version in these tests.
pub fn sum(name: &str, version: u64) -> Vec<u8> {
    let mut digest = tenure_core::values::Digest::new();
    digest.update(name.as_bytes());
    digest.update(&version.to_be_bytes());
    digest.value().to_be_bytes().to_vec()
}

pub fn reports(items: Vec<v1::ReportedItem>) -> v1::ReportCopiesRequest {
    v1::ReportCopiesRequest {
        service: SERVICE.into(),
        items,
        actor: "test".into(),
    }
}

pub fn locate(names: &[&str]) -> v1::LocateRequest {
    v1::LocateRequest {
        service: SERVICE.into(),
        items: names.iter().map(|name| (*name).to_owned()).collect(),
        zone: String::new(),
        consistency: None,
    }
}
