//! Calls on a stream mean the same as plain calls.

use crate::simulated::simulate;
use futures::future::join_all;
use futures::stream::{self, BoxStream, StreamExt};
use tenure_core::records::{PeersPolicy, Policy};
use tenure_core::state::Command;
use tenure_core::values::ServiceName;
use tenure_proto::calls::{CALL_BYTES_MAX, CALLS_MAX, CallStream};
use tenure_proto::net::Channel;
use tenure_proto::net::Security;
use tenure_proto::refusal::{because, refusal, status};
use tenure_proto::v1::calls_server::{Calls, CallsServer};
use tenure_proto::v1::{self, calls_client::CallsClient, refusal::Reason};
use testkit::cluster::{Options, in_process::Servers};
use testkit::wait::eventually;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};
use tonic::{Code, Request, Response, Status, Streaming};

fn channel(address: std::net::SocketAddr, security: &Security) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    security.connect_lazy(&endpoint.expect("an address"))
}

pub fn resolve(service: &str) -> v1::ResolveRequest {
    v1::ResolveRequest {
        service: service.to_owned(),
        consistency: None,
    }
}

pub fn add(service: &str) -> v1::ExecuteRequest {
    let command = Command::AddService {
        name: ServiceName::new(service).expect("a name"),
        policy: Policy::Peers(PeersPolicy::default()),
    };
    v1::ExecuteRequest {
        command: v1::Command::try_from(&command).ok(),
        ..Default::default()
    }
}

pub async fn opened(channel: Channel) -> CallStream {
    let calls = CallStream::new(channel);
    eventually("an open stream", async || {
        if !calls.is_open() {
            calls
                .resolve(resolve("none"))
                .await
                .expect_err("no such service");
        }
        calls.is_open().then_some(())
    })
    .await;
    calls
}

fn reason(status: &Status) -> Option<Reason> {
    refusal(status).map(|refusal| refusal.reason())
}

#[test]
fn each_call_gets_its_own_answer_also_beyond_the_limits_of_the_stream() {
    simulate(async || {
        let place = tempfile::tempdir().expect("a directory");
        let mut servers = Servers::new(Options::servers(1), place.path()).await;

        let calls = opened(channel(servers.apis[0], &servers.admin.security())).await;
        let names: Vec<_> = (0..CALLS_MAX + 20).map(|at| format!("s{at}")).collect();
        for added in join_all(names.iter().map(|name| calls.execute(add(name)))).await {
            added.expect("added once");
        }
        let found = join_all(names.iter().map(|name| calls.resolve(resolve(name)))).await;
        for (name, found) in names.iter().zip(found) {
            assert_eq!(
                &found.expect("found").service.expect("a service").name,
                name
            );
        }
        let again = calls.execute(add("s0")).await.expect_err("it exists");
        assert_eq!(reason(&again), Some(Reason::Rejected));
        let large = calls.resolve(resolve(&"x ".repeat(CALL_BYTES_MAX))).await;
        assert_eq!(reason(&large.expect_err("no name")), Some(Reason::Invalid));
        assert!(calls.is_open());
        servers.stop_all().await;
        eventually("the end of the stream", async || {
            (!calls.is_open()).then_some(())
        })
        .await;
    });
}

#[test]
fn a_bad_call_fails_alone_and_a_large_one_ends_the_stream() {
    simulate(async || {
        let place = tempfile::tempdir().expect("a directory");
        let mut servers = Servers::new(Options::servers(1), place.path()).await;
        let call = |(method, bytes): (&str, usize)| v1::Call {
            id: 1,
            method: format!("/tenure.v1.{method}"),
            request: vec![0xff; bytes].into(),
        };
        let calls = [
            ("Discovery/Watch", 0),
            ("Calls/Exchange", 0),
            ("Admin/Execute", 9),
            ("Admin/Execute", CALL_BYTES_MAX),
        ];
        let mut client = CallsClient::new(channel(servers.apis[0], &servers.admin.security()));
        let answers = client.exchange(stream::iter(calls.map(call))).await;
        let mut answers = answers.expect("a stream").into_inner();
        for _ in 0..3 {
            let answer = answers.message().await.expect("open").expect("an answer");
            assert_ne!(answer.code, 0);
        }
        assert_eq!(
            answers.message().await.expect_err("too large").code(),
            Code::OutOfRange
        );
        servers.stop_all().await;
    });
}

/// A fake server that ends its stream after the first call. The field is its last message, if any.
struct Ends(Option<Result<v1::CallAnswer, Status>>);

#[tonic::async_trait]
impl Calls for Ends {
    type ExchangeStream = BoxStream<'static, Result<v1::CallAnswer, Status>>;

    async fn exchange(
        &self,
        request: Request<Streaming<v1::Call>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let (first, end) = (request.into_inner().take(1), self.0.clone());
        Ok(Response::new(
            first.flat_map(move |_| stream::iter(end.clone())).boxed(),
        ))
    }
}

#[tokio::test]
async fn an_unanswered_call_is_unknown_unless_the_server_says_that_it_never_began() {
    let last = v1::CallAnswer {
        last: true,
        ..Default::default()
    };
    let refused = status(Code::PermissionDenied, because(Reason::Invalid, "go away"));
    for (end, expected) in [
        (None, None),
        (Some(Err(refused)), None),
        (Some(Ok(last)), Some(Reason::ShuttingDown)),
    ] {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let address = incoming.local_addr().expect("an address");
        let routes = Server::builder().add_service(CallsServer::new(Ends(end)));
        let server = tokio::spawn(routes.serve_with_incoming(incoming));
        let calls = opened(channel(address, &Security::Plain)).await;
        let failed = calls.execute(add("s")).await.expect_err("no answer");
        assert_eq!(
            (failed.code(), reason(&failed)),
            (Code::Unavailable, expected)
        );
        assert!(!calls.is_open());
        server.abort();
    }
}
