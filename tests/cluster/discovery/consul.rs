//! Consul's API, request by request.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;

use futures::FutureExt as _;
use serde_json::{Value, json};
use tenure_core::records::{Health, PeersPolicy, Policy};
use testkit::cluster::Options;

use super::interfaces::ports_in;
use crate::nodes::programs::soon;
use crate::ports::rig::{Rig, SERVICE, WAIT, free};

/// The status, the index and the body.
async fn ask(port: SocketAddr, path: &str) -> (u16, u64, Value) {
    let answer = testkit::http::get(port, path).await.expect("an answer");
    let index = answer.headers().get("x-consul-index");
    let index = index.and_then(|index| index.to_str().ok()?.parse().ok());
    let body = serde_json::from_str(answer.body()).unwrap_or_else(|_| json!(answer.body()));
    (answer.status().as_u16(), index.unwrap_or(0), body)
}

/// Starts a server whose `[consul]` table has these lines.
async fn start(lines: &str) -> (Rig, SocketAddr) {
    let port = free();
    let table = format!("[consul]\nlisten = \"{port}\"\n{lines}");
    let rig = Rig::start(Options::servers(1), &table).await;
    let is_open = async || testkit::http::get(port, "/v1/status/leader").await.ok();
    WAIT.eventually("an open port", is_open).await;
    (rig, port)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts processes"]
async fn a_primary_has_patronis_tags_and_a_blocking_query_wakes_only_for_its_service() {
    let (mut rig, port) = start("public = true").await;
    rig.add_redis(&["10.0.0.1:1", "10.0.0.2:2", "[fd00::3]:3"])
        .await;
    rig.add(
        "web",
        Policy::Peers(PeersPolicy::default()),
        &["10.0.1.1:80"],
    )
    .await;
    let health = format!("/v1/health/service/{SERVICE}?passing");
    let ports = |body: &Value| Vec::from_iter(ports_in(body, "/Service/Port", |_| true));
    for (tag, wanted) in [
        ("primary", vec![1]),
        ("master", vec![1]),
        ("replica", vec![2, 3]),
        ("other", vec![]),
    ] {
        assert_eq!(
            ports(&ask(port, &format!("{health}&tag={tag}")).await.2),
            wanted
        );
    }
    for (path, pointer, wanted) in [
        (
            "catalog/services",
            "",
            json!({ SERVICE: ["primary", "master", "replica"], "web": [] }),
        ),
        (
            "catalog/service/WEB",
            "/0/ServiceAddress",
            json!("10.0.1.1"),
        ),
        ("catalog/service/nothing", "", json!([])),
        ("catalog/nodes", "/2/Address", json!("fd00::3")),
        ("catalog/node/db-4", "/Services/web~1db-4/Port", json!(80)),
        ("catalog/node/nobody", "", json!(null)),
        ("health/state/critical", "", json!([])),
        ("health/checks/web", "/0/Status", json!("passing")),
        ("agent/self", "/Config/Datacenter", json!("dc1")),
    ] {
        let (status, index, body) = ask(port, &format!("/v1/{path}")).await;
        assert_eq!(
            (status, body.pointer(pointer)),
            (200, Some(&wanted)),
            "{path}"
        );
        assert!(index > 0);
    }

    let (_, before, _) = ask(port, &health).await;
    let primary = format!("{health}&tag=primary&index={before}");
    let mut blocked = tokio::spawn(async move { ask(port, &primary).await });
    rig.report("web", 4, Health::Failing).await;
    let (_, index, _) = ask(port, &format!("{health}&index={before}&wait=300ms")).await;
    assert_eq!(index, before);
    assert!((&mut blocked).now_or_never().is_none());
    rig.promote(2).await;
    let (_, index, body) = soon("the change", blocked).await.expect("an answer");
    assert!(index > before);
    assert_eq!(ports(&body), [2]);

    // The primary counts as down a second later, without another revision.
    rig.report(SERVICE, 2, Health::Failing).await;
    let mut last = ask(port, &format!("{health}&tag=primary")).await;
    while !ports(&last.2).is_empty() {
        let path = format!("{health}&tag=primary&index={}", last.1);
        last = soon("the loss of the primary", ask(port, &path)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts processes"]
async fn only_a_token_of_the_present_file_is_admitted() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let private = std::fs::Permissions::from_mode(0o600);
    std::fs::set_permissions(&file, private).expect("a mode");
    std::fs::write(&file, "\u{feff}old \r\n\r\nnew\r\n").expect("written");
    let (_rig, port) = start(&format!("token_file = {:?}", file.path())).await;
    for (path, status) in [
        ("catalog/services", 403),
        ("catalog/services?token=", 403),
        ("catalog/services?token=wrong", 403),
        ("catalog/services?token=old", 200),
        ("catalog/services?token=new&consistent", 200),
        ("kv/config?token=new", 501),
    ] {
        assert_eq!(ask(port, &format!("/v1/{path}")).await.0, status, "{path}");
    }
    std::fs::write(&file, "new\n").expect("written");
    let is_refused = async || (ask(port, "/v1/agent/self?token=old").await.0 == 403).then_some(());
    WAIT.eventually("the end of the old token", is_refused)
        .await;
}
