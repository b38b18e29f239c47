//! What stolen keys can do, and how revocation and renewal stop them.

use prost::Message;
use tenure_client::access::TokenOptions;
use tenure_client::pledge::{self, PledgeSender};
use tenure_client::{Consistency, Credentials, FailoverOptions};
use tenure_core::access::AccessRole;
use tenure_core::failover::PledgeAnswer;
use tenure_core::records::ServiceKind;
use tenure_core::state::{Command, Filter, Record};
use tenure_core::values::{Incarnation, NodeId};
use tenure_proto::raft;
use testkit::cluster::{Cluster, Options, admin::server_credentials};

use super::identities::{
    Identities, WAIT, client, endpoint, findings, node_of, other_ca, refused, says, service, start,
};
use super::raw;
use super::table::pledge_request;
use crate::simulated::simulate;

fn add_instance(name: &str, node: NodeId) -> Command {
    Command::AddInstance {
        service: service(name),
        node: node.into(),
        endpoint: endpoint("thief:1"),
        preference: 100,
    }
}

#[test]
fn the_key_of_a_node_speaks_for_that_node_until_it_is_revoked() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        cluster.add_service("web", ServiceKind::Peers).await;
        cluster.add_service("sql", ServiceKind::Primary).await;
        let stolen = cluster.enrol(AccessRole::Node, "web-1", &["web"]).await;
        let (own, other) = (
            node_of(&stolen),
            node_of(&cluster.enrol(AccessRole::Node, "db-1", &["sql"]).await),
        );
        let (thief, admin) = (client(&stolen), client(&stolen).admin());

        let mut watch = thief.watch(&Filter::default());
        watch.next().await.expect("it sees the topology");
        admin
            .execute(add_instance("web", own))
            .await
            .expect("it runs its own service");

        // The node must not become a replica of `sql`: a replica receives the whole database.
        refused(
            admin.execute(add_instance("sql", own)).await,
            "sql is not one of its services",
        );
        let hidden = Command::Batch(vec![add_instance("sql", own)]);
        refused(
            admin.execute(hidden).await,
            "sql is not one of its services",
        );
        let join = Command::JoinNode {
            node: other.into(),
            last: Incarnation(0),
        };
        refused(admin.execute(join).await, "act only for itself");
        refused(
            admin
                .failover(&service("sql"), FailoverOptions::default())
                .await,
            "needs the role operator",
        );
        refused(
            thief
                .access()
                .invite(&TokenOptions::new(AccessRole::Node, "db-9"))
                .await,
            "needs the role admin",
        );
        for _ in 0..20 {
            refused(thief.access().who().await, "needs the role operator");
        }
        says(
            findings(cluster.client()).await.expect("a status"),
            "most of them from node web-1 at 127.0.0.1",
        );
        let log = cluster.servers()[0].log();
        says(&log, "audit: node web-1 is refused: sql is not");
        assert!(log.matches("WARN audit:").count() < 5, "{log}");

        cluster
            .client()
            .access()
            .revoke("node/web-1", false)
            .await
            .expect("revoked");
        says(
            WAIT.eventually("the end of the watch", async || watch.next().await.err())
                .await,
            "an admin has revoked it",
        );
        the_history_names_each_author(&cluster).await;
    });
}

async fn the_history_names_each_author(cluster: &Cluster) {
    let history = cluster
        .client()
        .admin()
        .history(9, Consistency::Linearizable)
        .await
        .expect("history");
    let history: String = history
        .iter()
        .map(|entry| format!("{}: {entry}\n", entry.actor))
        .collect();
    says(
        &history,
        "node web-1 from 127.0.0.1: web was added on web-1",
    );
    says(
        &history,
        "user admin from 127.0.0.1: node web-1 was revoked",
    );
    says(
        &history,
        "of user admin, from 127.0.0.1: node web-1 joined with its own key",
    );
}

#[test]
fn a_copied_key_is_invalid_after_the_next_renewal_and_its_use_is_critical() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        let credentials = cluster.enrol(AccessRole::Operator, "ann", &[]).await;
        let thief = client(&cluster.copy(&credentials, "copy"));
        let mut watch = thief.watch(&Filter::default());
        watch.next().await.expect("the copy works");
        let second_process =
            client(&Credentials::load(credentials.path()).expect("a credentials file"));
        findings(&second_process).await.expect("a status");

        assert_eq!(client(&credentials).access().renew(false).await, Ok(false));
        assert_eq!(client(&credentials).access().renew(true).await, Ok(true));
        // The copy might be a running program. It keeps working, but cannot take the identity over.
        findings(&thief).await.expect("the old key counts");
        assert_eq!(thief.access().renew(false).await, Ok(false));
        refused(
            thief.access().renew(true).await,
            "this file has the old one",
        );
        assert_eq!(client(&credentials).access().renew(false).await, Ok(false));
        findings(&thief).await.expect("the old key counts");
        assert_eq!(
            client(&credentials).access().finish_renewal().await,
            Ok(true)
        );
        says(
            WAIT.eventually("the end of the watch", async || watch.next().await.err())
                .await,
            "its key was replaced",
        );
        let found = findings(&second_process)
            .await
            .expect("it has read the new key");
        let is_it = |line: &str| {
            line.starts_with("CRITICAL [credentials-copied]")
                && line.contains("used an old key of user ann")
        };
        assert!(found.lines().any(is_it), "{found}");
    });
}

#[test]
fn both_ends_of_a_pledge_are_the_nodes_that_they_claim_to_be() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        let primary = cluster.enrol(AccessRole::Node, "db-1", &[]).await;
        let replica = cluster.enrol(AccessRole::Node, "db-2", &[]).await;
        let third = cluster.enrol(AccessRole::Node, "db-3", &[]).await;
        let false_replica = cluster.forge(&other_ca(), "node/2");
        let request = pledge_request(node_of(&replica), node_of(&primary));
        let pledged = async |asker: Option<&Credentials>, asked: Option<&Credentials>| {
            let mut questions = pledge::serve_as(([127, 0, 0, 1], 0).into(), asked)
                .await
                .expect("a port");
            let at = endpoint(questions.address());
            tokio::spawn(async move {
                if let Some(question) = questions.next().await {
                    question.answer(PledgeAnswer::Given(None));
                }
                questions.next().await
            });
            PledgeSender::with_credentials(asker.cloned())
                .ask(&at, &request, WAIT.bound)
                .await
                .is_given()
        };
        assert!(pledged(Some(&primary), Some(&replica)).await);
        for asker in [None, Some(&third)] {
            assert!(!pledged(asker, Some(&replica)).await, "{asker:?} asks");
        }
        for asked in [None, Some(&third), Some(&false_replica)] {
            assert!(!pledged(Some(&primary), asked).await, "{asked:?} answers");
        }

        // In the middle of a rotation, only the primary has renewed its key under the new CA.
        cluster
            .client()
            .access()
            .rotate_ca()
            .await
            .expect("rotated");
        assert_eq!(client(&primary).access().renew(false).await, Ok(true));
        assert!(pledged(Some(&primary), Some(&replica)).await);
        assert_eq!(client(&replica).access().renew(false).await, Ok(true));
        let forged = cluster.forge(&cluster.ca(), "node/2");
        assert!(
            pledged(Some(&primary), Some(&forged)).await,
            "the old CA still counts"
        );
        cluster
            .client()
            .access()
            .finish_rotation(true)
            .await
            .expect("finished");
        assert_eq!(client(&primary).access().renew(false).await, Ok(false));
        assert!(!pledged(Some(&primary), Some(&forged)).await);
        assert!(pledged(Some(&primary), Some(&replica)).await);
    });
}

#[test]
fn nobody_can_pose_as_a_server_or_read_its_secrets() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        let listed = cluster
            .client()
            .discovery()
            .list(&Filter::default(), Consistency::Linearizable)
            .await;
        for record in listed.expect("records").records {
            assert!(
                !matches!(record, Record::Server(server) if server.directory_id > Some(0)),
                "clients see the id of a data directory"
            );
        }

        let raft = cluster
            .ports()
            .expect("ports")
            .into_iter()
            .find(|port| *port != cluster.apis()[0])
            .expect("a port");
        let made_up = raw::security(&cluster.forge(&cluster.ca(), "server/9"));
        let identity = Some(raft::Identity {
            feature_level: tenure_core::records::Settings::FEATURE_LEVEL_SUPPORTED,
            cluster: "test".to_owned(),
            from: 9,
            to: 1,
            reached: Some(raft::Reached::default()),
            directory_id: vec![9; 16].into(),
            ..Default::default()
        });
        let link = raft::LinkRequest {
            identity,
            ..Default::default()
        }
        .encode_to_vec();
        let call = async || {
            raw::call(
                raw::channel(raft, &made_up),
                "tenure.raft.v1.Raft/Link",
                vec![link.clone()],
            )
            .await
            .err()
        };
        says(
            WAIT.eventually("a refusal by a server that knows that it is current", call)
                .await,
            "is not accepted as server 9",
        );

        cluster
            .client()
            .admin()
            .checkpoint(tenure_client::Target::At(endpoint(cluster.apis()[0])))
            .await
            .expect("a checkpoint");
        only_one_file_has_the_ca(&cluster);
    });
}

fn only_one_file_has_the_ca(cluster: &Cluster) {
    let pem = cluster.ca().key.pem();
    let secret = pem.lines().nth(2).expect("a line of the key").as_bytes();
    let (mut left, mut files_with_key) = (vec![cluster.dir().join("server-1")], Vec::new());
    while let Some(path) = left.pop() {
        let Ok(found) = path.metadata() else { continue };
        if found.is_dir() {
            left.extend(
                path.read_dir()
                    .expect("a list")
                    .map(|entry| entry.expect("an entry").path()),
            );
        } else if found.len() < 1 << 20
            && std::fs::read(&path)
                .unwrap_or_default()
                .windows(secret.len())
                .any(|window| window == secret)
        {
            files_with_key.push(path);
        }
    }
    assert_eq!(
        files_with_key,
        [cluster.dir().join("server-1/access/ca.pem")]
    );
}

#[test]
fn an_impersonation_invents_no_method_and_sends_no_heartbeat() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        let to = tonic::transport::Endpoint::from_shared(format!("http://{}", cluster.apis()[0]));
        let to = to
            .and_then(|endpoint| endpoint.user_agent("tenure-for/anonymous"))
            .expect("an address");
        let server = server_credentials(cluster.dir()).await;
        let server = raw::security(&server.expect("a credentials file"));
        for (security, method, why) in [
            (
                &Default::default(),
                "tenure.v1.Admin/Invented",
                "no such method",
            ),
            (&server, "tenure.v1.Session/Attend", "for another caller"),
            (&server, "tenure.v1.Access/Renew", "for another caller"),
        ] {
            let channel = tenure_proto::net::Security::connect_lazy(security, &to);
            refused(raw::call(channel, method, vec![Vec::new()]).await, why);
        }
    });
}

#[test]
fn a_reader_cannot_take_the_memory_of_a_server() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        let stolen = cluster.enrol(AccessRole::Reader, "rita", &[]).await;
        let api = tenure_identity::CredentialsFile::read(stolen.path())
            .expect("a file")
            .servers
            .remove(0);
        let channel = raw::channel(&api, &raw::security(&stolen));

        // A heartbeat with a million empty statuses.
        let mut message = Vec::new();
        prost::encoding::bytes::encode(2, &[0x3a, 0].repeat(1 << 20), &mut message);
        refused(
            raw::call(channel.clone(), "tenure.v1.Session/Attend", vec![message]).await,
            "send it in parts",
        );

        // Calls that announce 4 MiB each, and never send them.
        let unfinished =
            (0..200).map(|_| Box::pin(raw::unfinished(channel.clone(), "tenure.v1.Admin/Status")));
        let (status, _, others) = futures::future::select_all(unfinished).await;
        says(status.message(), "too many open calls");
        findings(cluster.client())
            .await
            .expect("other callers are served");
        drop(others);
        WAIT.eventually("a free budget", async || {
            findings(&client(&stolen)).await.ok()
        })
        .await;
    });
}

#[test]
fn lists_that_a_reader_leaves_unread_hold_up_nobody_else() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        testkit::watches::content::add_nodes(cluster.client(), 10, 8_000)
            .await
            .expect("added");
        let stolen = cluster.enrol(AccessRole::Reader, "rita", &[]).await;
        let file = tenure_identity::CredentialsFile::read(stolen.path()).expect("a file");
        let endpoint =
            tonic::transport::Endpoint::from_shared(format!("http://{}", file.servers[0]));
        let endpoint = endpoint.expect("an address").initial_stream_window_size(0);
        let mut thief = tenure_proto::v1::discovery_client::DiscoveryClient::new(
            raw::security(&stolen).connect_lazy(&endpoint),
        );
        let mut unread = Vec::new();
        for _ in 0..65 {
            unread.push(thief.list(tenure_proto::v1::ListRequest::default()).await);
        }
        refused(
            unread.pop().expect("the last call"),
            "too many list requests",
        );
        testkit::watches::content::list(cluster.client())
            .await
            .expect("other callers are served");
    });
}
