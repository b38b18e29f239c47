//! Crowds of connections: they keep neither agents nor other servers out.
#![allow(missing_docs)]

mod support;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use support::member::{Member, Session, beat, hello};
use support::{BOUND, Cluster};
use tenure_proto::raft::{self as pb, link_request, link_response, raft_client::RaftClient};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;

/// With so few files, the API has 128 places and 32 temporary slots, and the port for servers has
/// 16 of each.
const FILES: u64 = 256;

/// The limit of files belongs to the process. So only one test at a time may change it.
static LIMIT: Mutex<()> = Mutex::const_new(());

fn limit_files(current: Option<u64>) {
    // The first reservation of a port raises the limit, so it must come before.
    let _first = tenure_free_ports::free_port();
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let limit = Rlimit { current, maximum };
    setrlimit(Resource::Nofile, limit).expect("another limit");
}

/// Opens connections that each send the first byte of HTTP/2, and nothing more.
async fn anonymous_clients(address: &str, count: usize) -> Vec<TcpStream> {
    let mut anonymous_clients = Vec::new();
    for _ in 0..count {
        let mut anonymous_client = TcpStream::connect(address).await.expect("connected");
        anonymous_client.write_all(b"P").await.expect("written");
        anonymous_clients.push(anonymous_client);
    }
    anonymous_clients
}

/// Waits until the server has closed a connection.
async fn closed(anonymous_client: &mut TcpStream) {
    let mut greeting = Vec::new();
    let end = timeout(BOUND, anonymous_client.read_to_end(&mut greeting)).await;
    // A reset counts as closed.
    let _reset = end.expect("closed in time");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_gets_in_and_stays_although_the_port_is_full() {
    let _alone = LIMIT.lock().await;
    let usual = getrlimit(Resource::Nofile).current;
    limit_files(Some(FILES));
    let cluster = Cluster::formed(1).await;
    let mut member = Member::join(&cluster, "a", &[1]).await;
    // The API has answered, so it has read the limit. The crowd's client sockets need files too.
    limit_files(usual);
    member.cut(1);
    let api = cluster.running[&1].api_addr().to_string();
    let _crowd = anonymous_clients(&api, 160).await;
    let (mut session, _) = Session::welcomed(&api, hello(member.node, member.session)).await;
    let mut newer = anonymous_clients(&api, 64).await;
    // This client connected after the agent. Newer clients have evicted it, but the agent stays.
    closed(&mut newer[0]).await;
    assert!(session.beat(beat(member.session + 1, 1)).await);
    let refused = session.refusal().await;
    assert!(refused.message().contains("the hello says"), "{refused}");
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_raft_port_drops_anonymous_clients_and_keeps_servers() {
    let _alone = LIMIT.lock().await;
    let usual = getrlimit(Resource::Nofile).current;
    limit_files(Some(FILES));
    let cluster = Cluster::formed(1).await;
    let address = cluster.running[&1].raft_addr().to_string();
    let identity = pb::Identity {
        feature_level: tenure_core::records::Settings::FEATURE_LEVEL_SUPPORTED,
        cluster: "test".into(),
        from: 2,
        to: 1,
        directory_id: vec![2; 16].into(),
        reached: Some(pb::Reached::default()),
        ..pb::Identity::default()
    };
    let (requests, queued) = mpsc::channel(8);
    let first = pb::LinkRequest {
        identity: Some(identity),
        ..pb::LinkRequest::default()
    };
    requests.send(first).await.expect("room");
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address");
    let channel = endpoint.connect().await.expect("connected");
    let mut client = RaftClient::new(channel);
    let opened = timeout(BOUND, client.link(ReceiverStream::new(queued))).await;
    let opened = opened.expect("an answer in time");
    let mut answers = opened.expect("accepted").into_inner();
    limit_files(usual);

    let mut anonymous_clients = anonymous_clients(&address, 64).await;
    closed(&mut anonymous_clients[0]).await;
    let ask = pb::LinkRequest {
        call: 7,
        body: Some(link_request::Body::Reached(true)),
        ..pb::LinkRequest::default()
    };
    requests.send(ask).await.expect("the stream is open");
    let answer = timeout(BOUND, answers.message()).await.expect("in time");
    let answer = answer.expect("the connection stays").expect("an answer");
    assert_eq!(answer.call, 7);
    assert!(matches!(answer.body, Some(link_response::Body::Reached(_))));
    cluster.stop_all().await;
}
