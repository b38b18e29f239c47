//! The HTTP API, and the web UI in a real browser. The checks are scripts for Node, in
//! `tests/cluster/web`.

use serde_json::json;
use std::path::Path;
use testkit::cluster::{Options, binary};
use testkit::deployment::example::{Example, Stores};
use testkit::{process::Process, tools, wait::Wait};

/// Runs a script against the example. `kit.js` reads `deployment.json`. A server or store that the
/// script kills starts again.
async fn passes(script: &str, options: Options) {
    let example = Example::start(options, Stores::Redis).await;
    let Example {
        mut deployment,
        credentials,
    } = example.expect("the example starts");
    let (dir, apis) = (
        &deployment.cluster.dir().to_owned(),
        deployment.cluster.apis(),
    );
    let credentials = credentials.as_ref().map(tenure_client::Credentials::path);
    let mut keep_running = || {
        let pid = |process: &mut Process| {
            if process.check().is_err() {
                process.start().expect("it starts again");
            }
            process.pid()
        };
        let servers: Vec<_> = deployment.cluster.processes().map(pid).collect();
        let stores = deployment
            .nodes
            .iter_mut()
            .map(|node| &mut node.stores[0].process);
        let pids = json!({"server": servers, "store": stores.map(pid).collect::<Vec<_>>()});
        let now = json!({"servers": apis, "credentials": credentials, "pids": pids});
        std::fs::write(dir.join("deployment.new"), now.to_string()).expect("a file");
        std::fs::rename(dir.join("deployment.new"), dir.join("deployment.json")).expect("a file");
    };
    keep_running();
    run_script(script, dir, keep_running).await;
}

/// Fails with the output of a script unless that passes. `meanwhile` is called until it ends.
async fn run_script(script: &str, dir: &Path, mut meanwhile: impl FnMut()) {
    let log = std::fs::File::create(dir.join("node.log")).expect("a file");
    let mut node = tokio::process::Command::from(tools::command("node"));
    node.arg(tools::in_repository("tests/cluster/web").join(script))
        .env(binary::PROGRAM, binary::tenure().expect("it is built"))
        .env("TENURE_EXAMPLE", dir)
        .stdout(log.try_clone().expect("a file"))
        .stderr(log)
        .kill_on_drop(true);
    let mut node = node.spawn().expect("node starts");
    let ended = Wait::seconds(500).find(async || {
        meanwhile();
        node.try_wait().expect("a child can be waited for")
    });
    let passed = ended.await.is_some_and(|status| status.success());
    let said = std::fs::read_to_string(dir.join("node.log")).expect("a text");
    assert!(passed, "{said}");
}

#[tokio::test]
#[ignore = "needs node, redis-server"]
async fn the_api_answers_as_the_command_line_and_keeps_other_deployments_out() {
    // The cluster is open, because the script calls the API over plain HTTP.
    passes("api.test.js", Options::default().open().production_timing()).await;
}

#[tokio::test]
#[ignore = "needs node, redis-server, chromium"]
async fn the_page_answers_an_operators_questions() {
    // The cluster is open, because the browser has no certificate.
    passes("page.test.js", Options::servers(1).open()).await;
}

#[tokio::test]
#[ignore = "needs node, chromium, redis-server, mariadbd, postgres, git"]
async fn the_pages_show_what_fails_in_the_demo_and_fit_every_width() {
    // The script starts `tenure dev` itself, so the directory is only for its output.
    let dir = tempfile::tempdir().expect("a directory");
    run_script("demo.test.js", dir.path(), || {}).await;
}

#[tokio::test]
#[ignore = "needs node, redis-server"]
async fn in_a_secure_cluster_each_caller_of_http_has_its_own_rights() {
    passes("secure.test.js", Options::default()).await;
}
