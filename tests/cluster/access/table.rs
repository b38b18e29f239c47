//! Every call with every identity, against a real server. `calls.txt` has the outcomes.
//!
//! `UPDATE_EXPECT=1` writes the file again. `core/tests/access` has the same table for
//! commands.

use std::time::Duration;

use prost::Message;
use tenure_client::access::{JoinDetails, TokenOptions};
use tenure_client::{Consistency, Credentials, pledge};
use tenure_core::access::AccessRole;
use tenure_core::failover::PledgeRequest;
use tenure_core::state::{Command, Filter, Record};
use tenure_core::values::{Epoch, Incarnation, Member, Millis, NodeId, Note, ServerId};
use tenure_identity::{CredentialsFile, JoinToken, Signer};
use tenure_proto::net::{Security, TlsIdentity};
use tenure_proto::{raft, v1};
use testkit::cluster::{Cluster, Options};
use tonic::Code;

use super::identities::{Identities, other_ca, service, start};
use super::raw;
use crate::simulated::simulate;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/access/calls.txt");
const LEGEND: &str = "\
+ let through   - not allowed   ? unknown caller   x connection closed
Calls about a node or service name those of \"node\" and \"service\". Raft's calls claim to be \"server\".
";
/// The node that joins first.
const OWN: NodeId = NodeId(1);

/// Every method in the protocol's files, and the standard ones.
fn methods() -> Vec<String> {
    let mut all = vec![
        "grpc.health.v1.Health/Check".to_owned(),
        "grpc.health.v1.Health/Watch".to_owned(),
        "grpc.reflection.v1.ServerReflection/ServerReflectionInfo".to_owned(),
        "grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo".to_owned(),
    ];
    for package in ["tenure.v1", "tenure.raft.v1"] {
        let directory = format!(
            "{}/../proto/proto/{}",
            env!("CARGO_MANIFEST_DIR"),
            package.replace('.', "/")
        );
        for file in std::fs::read_dir(directory).expect("the protocol") {
            let text = std::fs::read_to_string(file.expect("a file").path()).expect("text");
            let mut service = "";
            for line in text.lines() {
                match line.trim().split([' ', '(']).collect::<Vec<_>>()[..] {
                    ["service", name, ..] => service = name,
                    ["rpc", name, ..] => all.push(format!("{package}.{service}/{name}")),
                    _ => {}
                }
            }
        }
    }
    all.sort();
    all
}

pub fn pledge_request(of: NodeId, leaseholder: NodeId) -> PledgeRequest {
    let leaseholder = Member {
        node: leaseholder,
        incarnation: Incarnation(1),
    };
    PledgeRequest {
        service: service("blobs"),
        of,
        leaseholder,
        epoch: Epoch(1),
        lasting: Millis(1_000),
    }
}

/// A harmless request that is valid enough to reach the permission check. For most methods, the
/// request is empty.
fn request(method: &str) -> Vec<u8> {
    let service = "blobs".to_owned();
    let identity = Some(raft::Identity {
        feature_level: tenure_core::records::Settings::FEATURE_LEVEL_SUPPORTED,
        cluster: "test".to_owned(),
        from: 3,
        to: 1,
        reached: Some(raft::Reached::default()),
        directory_id: vec![3; 16].into(),
        ..Default::default()
    });
    match method.rsplit('.').next().unwrap_or_default() {
        "Session/Attend" => raw::hello(OWN).encode_to_vec(),
        // Both requests begin with the service.
        "Copies/Place" | "Copies/Admit" => v1::PlaceItemsRequest {
            service,
            ..Default::default()
        }
        .encode_to_vec(),
        "Copies/Report" => v1::ReportCopiesRequest {
            service,
            ..Default::default()
        }
        .encode_to_vec(),
        "Copies/Remove" => v1::RemoveItemsRequest {
            service,
            ..Default::default()
        }
        .encode_to_vec(),
        "Access/RotateCa" => v1::RotateCaRequest {
            finish: true,
            ..Default::default()
        }
        .encode_to_vec(),
        "Pledge/Ask" => v1::PledgeRequest::from(&pledge_request(NodeId(2), OWN)).encode_to_vec(),
        "Raft/Hello" => raft::HelloRequest { identity }.encode_to_vec(),
        "Raft/Link" => raft::LinkRequest {
            identity,
            ..Default::default()
        }
        .encode_to_vec(),
        "Raft/Relay" => raft::RelayUp {
            identity,
            ..Default::default()
        }
        .encode_to_vec(),
        "Raft/InstallSnapshot" => {
            let start = raft::snapshot_chunk::Start {
                identity,
                ..Default::default()
            };
            raft::SnapshotChunk {
                body: Some(raft::snapshot_chunk::Body::Start(start)),
            }
            .encode_to_vec()
        }
        "Admin/Execute" => {
            let join = Command::JoinNode {
                node: OWN.into(),
                last: Incarnation(7),
            };
            v1::ExecuteRequest {
                command: (&join).try_into().ok(),
                ..Default::default()
            }
            .encode_to_vec()
        }
        _ => Vec::new(),
    }
}

async fn removed_node(cluster: &Cluster) -> Credentials {
    let credentials = cluster.enrol(AccessRole::Node, "gone", &["blobs"]).await;
    let listed = cluster
        .client()
        .discovery()
        .list(&Filter::default(), Consistency::Linearizable)
        .await;
    for record in listed.expect("records").records {
        if let Record::Node(node) = record
            && node.name.as_str() == "gone"
        {
            let remove = Command::RemoveNode {
                node: node.id.into(),
                expected: node.modified,
                reason: Note::default(),
            };
            cluster
                .client()
                .admin()
                .execute(remove)
                .await
                .expect("removed");
        }
    }
    credentials
}

async fn identities(cluster: &Cluster) -> Vec<(&'static str, Credentials)> {
    let retired = cluster.copy(&cluster.enrol_server().await, "retired");
    cluster
        .client()
        .admin()
        .remove_server(ServerId(2))
        .await
        .expect("removed");
    let revoked = cluster.enrol(AccessRole::Admin, "revoked", &[]).await;
    cluster
        .client()
        .access()
        .revoke("user/revoked", false)
        .await
        .expect("revoked");
    let short =
        TokenOptions::new(AccessRole::Admin, "ended").with_lasts(Some(Duration::from_millis(1)));
    let ended = cluster
        .join(&cluster.invite(short).await, JoinDetails::Invited, "ended")
        .await;
    let replaced = cluster.copy(
        &cluster.enrol(AccessRole::Admin, "admin", &[]).await,
        "replaced",
    );
    let mut all = vec![
        (
            "reader",
            cluster.enrol(AccessRole::Reader, "reader", &[]).await,
        ),
        (
            "service",
            cluster.enrol(AccessRole::Service, "shop", &["blobs"]).await,
        ),
        (
            "another service",
            cluster.enrol(AccessRole::Service, "wiki", &["pages"]).await,
        ),
        (
            "operator",
            cluster.enrol(AccessRole::Operator, "operator", &[]).await,
        ),
        (
            "admin",
            cluster.enrol(AccessRole::Admin, "admin", &[]).await,
        ),
        (
            "node",
            cluster.enrol(AccessRole::Node, "own", &["blobs"]).await,
        ),
        (
            "another node",
            cluster.enrol(AccessRole::Node, "other", &["pages"]).await,
        ),
        ("server", cluster.enrol_server().await),
        ("revoked admin", revoked),
        ("ended admin", ended.expect("it joins").credentials),
        ("replaced key of the admin", replaced),
        ("removed node", removed_node(cluster).await),
        ("removed server", retired),
    ];
    all.extend(forged_identities(cluster));
    all
}

fn forged_identities(cluster: &Cluster) -> Vec<(&'static str, Credentials)> {
    let elsewhere = Signer {
        cluster: "other".to_owned(),
        ..cluster.ca()
    };
    vec![
        (
            "admin of another CA",
            cluster.forge(&other_ca(), "user/admin"),
        ),
        ("node of another CA", cluster.forge(&other_ca(), "node/1")),
        (
            "server of another CA",
            cluster.forge(&other_ca(), "server/3"),
        ),
        (
            "server of another cluster",
            cluster.forge(&elsewhere, "server/3"),
        ),
        (
            "admin, forged with the CA's key",
            cluster.forge(&cluster.ca(), "user/admin"),
        ),
        (
            "server, forged with the CA's key",
            cluster.forge(&cluster.ca(), "server/3"),
        ),
    ]
}

/// TLS settings that present this credentials file but do not verify the server, as an attacker
/// would.
fn unverifying(credentials: &Credentials) -> Security {
    let tls_identity = CredentialsFile::read(credentials.path()).and_then(TlsIdentity::new);
    Security::Mutual(
        tls_identity.expect("a credentials file"),
        std::sync::Arc::new(|_| Ok(())),
    )
}

async fn outcome(channel: tenure_proto::net::Channel, method: &str) -> char {
    let Err(status) = raw::call(channel, method, vec![request(method)]).await else {
        return '+';
    };
    assert_ne!(
        status.code(),
        Code::Unimplemented,
        "the authorizer has no rule for {method}"
    );
    if status.code() == Code::PermissionDenied {
        '-'
    } else if status.code() == Code::Unauthenticated {
        '?'
    } else if std::error::Error::source(&status).is_some() {
        'x'
    } else {
        assert_ne!(status.code(), Code::Unavailable, "{method}: {status}");
        '+'
    }
}

#[test]
fn every_call_with_every_identity() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        let logins = identities(&cluster).await;
        let line = JoinToken::parse(
            &cluster
                .invite(TokenOptions::new(AccessRole::Reader, "x"))
                .await,
        )
        .expect("a line");
        let mut callers = vec![
            ("anonymous_client", Security::Plain),
            ("anonymous client with TLS", Security::Pinned(line.pin)),
        ];
        callers.extend(
            logins
                .iter()
                .map(|(name, credentials)| (*name, unverifying(credentials))),
        );
        let agent = Credentials::load(cluster.file("other")).expect("a credentials file");
        let mut questions = pledge::serve_as(([127, 0, 0, 1], 0).into(), Some(&agent))
            .await
            .expect("a port");
        let (api, pledges) = (cluster.apis()[0], questions.address());
        tokio::spawn(async move { while questions.next().await.is_some() {} });
        let raft = cluster
            .ports()
            .expect("ports")
            .into_iter()
            .find(|port| *port != api)
            .expect("a port");
        let methods = methods();
        let mut rows: Vec<String> = vec![String::new(); methods.len()];
        let mut table = format!("{LEGEND}\n");
        for (column, (name, security)) in callers.iter().enumerate() {
            table += &format!("{}{name}\n", "| ".repeat(column));
            // Each handshake of an anonymous client waits for its turn, so the calls to the API
            // share a connection.
            let shared = raw::channel(api, security);
            for (row, method) in rows.iter_mut().zip(&methods) {
                let channel = match method.split_once('/').map(|(service, _)| service) {
                    Some("tenure.raft.v1.Raft") => raw::channel(raft, security),
                    Some("tenure.v1.Pledge") => raw::channel(pledges, security),
                    _ => shared.clone(),
                };
                row.extend([outcome(channel, method).await, ' ']);
            }
        }
        table.extend(
            rows.iter()
                .zip(&methods)
                .map(|(row, method)| format!("{row}{method}\n")),
        );
        expect_test::expect_file![FILE].assert_eq(&table);
    });
}
