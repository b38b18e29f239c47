//! Watches and reads over HTTP, with many callers and without a quorum.

use tenure_core::access::AccessRole;
use tenure_core::records::{PeersPolicy, Policy};
use testkit::cluster::{Cluster, Options, admin::security_of};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use super::interfaces::json;
use crate::nodes::programs::{Programs as _, says, soon};
use crate::ports::rig::WAIT;

async fn with_web(options: Options) -> Cluster {
    let cluster = Cluster::start(options).await.expect("a cluster");
    cluster
        .add_service("web", Policy::Peers(PeersPolicy::default()))
        .await;
    cluster
}

#[tokio::test]
#[ignore = "starts processes"]
async fn any_number_of_keys_can_watch() {
    let cluster = with_web(Options::servers(1)).await;
    let mut streams = Vec::new();
    for number in 0..80 {
        let name = format!("shop-{number}");
        let key = cluster.admin().enrol(AccessRole::Reader, &name, &[]).await;
        let security = security_of(&key.expect("a key")).expect("a file");
        let mut wire = security
            .open(&cluster.endpoints()[0])
            .await
            .expect("a server");
        let request = b"GET /v1/watch?service=web HTTP/1.0\r\nhost: 127.0.0.1\r\n\r\n";
        wire.write_all(request).await.expect("sent");
        wire.flush().await.expect("sent");
        let mut lines = BufReader::new(wire).lines();
        says(
            lines.next_line().await.expect("a line").expect("a line"),
            " 200 ",
        );
        streams.push(lines);
    }
    cluster.tenure("service set web healthy_min=7").await;
    for lines in &mut streams {
        let change = async {
            while !lines
                .next_line()
                .await
                .expect("a line")
                .expect("more")
                .contains(r#""healthy_min":7"#)
            {}
        };
        soon("the change", change).await;
    }
}

#[tokio::test]
#[ignore = "starts processes"]
async fn without_a_quorum_a_read_can_be_stale_but_a_watch_never_goes_back() {
    let mut cluster = with_web(Options::default().open()).await;
    let api = cluster.apis()[0];
    let revision = json(api, "/v1/status").await["revision"]
        .as_u64()
        .expect("a revision");
    let has_it = async || {
        (json(api, "/v1/services/web?stale").await["service"]["name"] == "web").then_some(())
    };
    WAIT.eventually("the service", has_it).await;
    for server in cluster.processes().skip(1) {
        server.kill().expect("it ends");
    }
    let watch = format!("/v1/watch?after={}", revision + 5);
    for (path, status) in [
        ("/v1/services/web?stale=true", 200),
        ("/v1/nodes?stale=true", 200),
        ("/v1/status?stale=true", 200),
        ("/v1/services/web?stale=1", 400),
        (&watch, 503),
        ("/v1/services/web?stale=false", 503),
    ] {
        let answer = soon(path, testkit::http::get(api, path))
            .await
            .expect("an answer");
        assert_eq!(answer.status(), status, "{path}: {}", answer.body());
    }
}
