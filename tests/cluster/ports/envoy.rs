//! Endpoint discovery, message by message. `cargo xtask verify clients` runs the real Envoy.

use std::net::SocketAddr;

use futures::{StreamExt as _, stream};
use testkit::cluster::Options;
use tokio::time::timeout;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Streaming};

use super::rig::{Raw, Rig, WAIT, shows};
use crate::simulated::in_process;

const METHOD: &str = "/envoy.service.endpoint.v3.EndpointDiscoveryService/StreamEndpoints";

/// A request or a response.
#[derive(Clone, PartialEq, prost::Message)]
struct Discovery {
    #[prost(string, tag = "1")]
    version: String,
    #[prost(bytes = "vec", repeated, tag = "2")]
    resources: Vec<Vec<u8>>,
    #[prost(string, repeated, tag = "3")]
    names: Vec<String>,
}

/// Envoy has no credentials file.
fn with_public_endpoints(servers: usize) -> Options {
    Options {
        public: &["endpoints"],
        ..Options::servers(servers)
    }
}

async fn watch(server: SocketAddr, version: &str) -> Result<Streaming<Discovery>, Code> {
    let endpoint = Endpoint::from_shared(format!("http://{server}")).expect("an address");
    let mut grpc = tonic::client::Grpc::new(endpoint.connect_lazy());
    grpc.ready().await.expect("ready");
    let request = Discovery {
        version: version.to_owned(),
        resources: Vec::new(),
        names: ["redis-server/primary", "redis-server/replicas", "unknown"]
            .map(String::from)
            .into(),
    };
    // Envoy acknowledges an answer with the same names. That must cause no second answer.
    let requests = Request::new(stream::iter([request.clone(), request]).chain(stream::pending()));
    let codec = tonic_prost::ProstCodec::<Discovery, Discovery>::default();
    grpc.streaming(requests, PathAndQuery::from_static(METHOD), codec)
        .await
        .map(tonic::Response::into_inner)
        .map_err(|status| status.code())
}

/// The last digits of the addresses in each resource of the next answer.
async fn next(answers: &mut Streaming<Discovery>) -> Result<String, Code> {
    let answer = timeout(WAIT.bound, answers.message())
        .await
        .expect("in time");
    let resources = answer
        .map_err(|status| status.code())?
        .expect("an answer")
        .resources;
    let hosts = resources.iter().map(|bytes| {
        let text = String::from_utf8_lossy(bytes);
        text.split("10.0.0.")
            .skip(1)
            .map(|rest| &rest[..1])
            .collect()
    });
    Ok(hosts.collect::<Vec<String>>().join("|"))
}

#[test]
fn each_change_is_sent_once() {
    in_process(async || {
        let mut rig = Rig::start(with_public_endpoints(1), "").await;
        rig.add_redis(&["10.0.0.1:1", "10.0.0.2:2", "10.0.0.3:3"])
            .await;
        let mut answers = watch(rig.cluster.apis()[0], "").await.expect("a stream");
        assert_eq!(next(&mut answers).await, Ok("1|23|".into()));
        rig.promote(2).await;
        assert_eq!(next(&mut answers).await, Ok("2|13|".into()));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_server_without_a_quorum_answers_but_never_with_older_endpoints() {
    let mut rig = Rig::start(with_public_endpoints(2).production_timing(), "").await;
    rig.add_redis(&["10.0.0.1:1", "10.0.0.2:2"]).await;
    let mut client = Raw::open(rig.sentinels[0]);
    shows("+OK", || client.ask("SENTINEL CKQUORUM mymaster")).await;
    rig.cluster.kill(1).expect("killed");
    let mut answers = watch(rig.cluster.apis()[0], "").await.expect("a stream");
    assert_eq!(next(&mut answers).await, Ok("1|2|".into()));
    assert_eq!(next(&mut answers).await, Err(Code::Unavailable));
    let mut ahead = watch(rig.cluster.apis()[0], "1000000")
        .await
        .expect("a stream");
    assert_eq!(next(&mut ahead).await, Err(Code::Unavailable));
}

#[test]
fn a_secure_cluster_gives_a_anonymous_client_no_endpoints() {
    in_process(async || {
        let rig = Rig::start(Options::servers(1), "").await;
        assert_eq!(
            watch(rig.cluster.apis()[0], "").await.err(),
            Some(Code::Unauthenticated)
        );
    });
}
