//! Hooks and traces.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::{Value, json};
use tenure_core::records::Phase;
use tenure_core::values::Epoch;
use testkit::cluster::Options;
use testkit::deployment::operator;
use testkit::store::Store as _;
use testkit::tools;

use super::receiver::{Receiver, SILENT, certified};
use super::scrape::{Monitored as _, WAIT, append, deployment, piped, servers, shows, tenure};
use crate::simulated::simulate;

#[test]
fn events_arrive_in_order_after_the_death_of_the_leader_and_of_all_servers() {
    simulate(async || {
        let chat = Receiver::start(None).await;
        let mut cluster = servers(Options::servers(3), &chat.hook("chat", "added")).await;
        tenure(&cluster, "node add first").await;
        tenure(&cluster, "pause --cluster --reason unwanted").await;
        chat.got("node first", 200).await;

        chat.answer(SILENT);
        tenure(&cluster, "node add second").await;
        let unanswered = chat.got("node second", SILENT).await;
        let before = chat.all().len();
        let leader = cluster.wait_for_leader().await.expect("a leader");
        cluster.kill(leader).expect("killed");
        chat.answer(200);
        assert_eq!(chat.got("node second", 200).await.body, unanswered.body);

        cluster.launch(leader).expect("started");
        chat.answer(503);
        tenure(&cluster, "node add third").await;
        chat.got("node third", 503).await;
        for id in 1..=3 {
            tenure(&cluster, &format!("raft checkpoint {id}")).await;
        }
        tenure(&cluster, "node add fourth").await;
        (0..3).for_each(|at| cluster.kill(at).expect("killed"));
        chat.answer(200);
        (0..3).for_each(|at| cluster.launch(at).expect("started"));
        chat.got("node fourth", 200).await;

        let delivered = chat
            .all()
            .into_iter()
            .skip(before)
            .filter(|request| request.status == 200);
        let mut texts: Vec<Value> = delivered
            .map(|request| request.body["text"].clone())
            .collect();
        texts.dedup();
        let expected =
            ["second", "third", "fourth"].map(|name| format!("test: node {name} was added"));
        assert_eq!(texts, expected);
        assert!(
            chat.all()
                .iter()
                .all(|request| request.body["kind"] == "added")
        );
        cluster.stop().await.expect("clean logs");
    });
}

#[tokio::test]
#[ignore = "needs redis-server, python3"]
async fn a_failover_reaches_a_program_and_is_one_trace() {
    let (collector, directory) = (
        Receiver::start(None).await,
        tempfile::tempdir().expect("a directory"),
    );
    // The first run hangs in a child process, the second one fails.
    let script = "cd $0; mkdir 1 && { sleep 600 & echo $! >child; wait; }; mkdir 2 && exit 1; \
                  cat >new; echo $TENURE_SERVICE $TENURE_PRIMARY >route; mv -n new event";
    let more = format!(
        "[traces]\nurl = 'http://127.0.0.1:{}/v1/traces'\n[[hooks]]\nname = 'proxy'\nevents = ['failover']\n\
         services = ['redis-server']\nprogram = ['sh', '-c', {script:?}, {:?}]\ntimeout = '2s'\n",
        collector.port,
        directory.path(),
    );
    let mut deployment = deployment(Options::servers(1), &more).await;
    let [old, ..] = deployment.whole().await;
    deployment.store(old).kill().expect("killed");
    let read = |name: &str| fs::read_to_string(directory.path().join(name)).ok();
    let event = WAIT.eventually("the event", async || read("event")).await;
    let event: Value = serde_json::from_str(&event).expect("JSON");
    let (change, service) = (&event["change"], deployment.service());
    let message = json!([change["from"], change["cause"], change["lossless"]]);
    assert_eq!(message, json!([format!("db-{}", old + 1), "exited", true]));
    let now = operator::resolve(&deployment.client, &service)
        .await
        .expect("an answer");
    let endpoint = &now.primary().expect("a primary").endpoint;
    assert_eq!(read("route"), Some(format!("{service} {endpoint}\n")));
    let child = format!("/proc/{}/cwd", read("child").expect("a pid").trim());
    WAIT.eventually("the end of the child", async || fs::read_link(&child).err())
        .await;

    let trace = collector
        .got(change["trace_id"].as_str().expect("an id"), 200)
        .await;
    assert!(trace.head.starts_with("POST /v1/traces "), "{trace:?}");
    let epoch = Epoch(change["epoch"].as_u64().expect("an epoch"));
    let receipt = operator::receipt(&deployment.client, &service, epoch, WAIT).await;
    let timeline = receipt.expect("a receipt").account.timeline;
    let steps = Phase::ALL.map(|phase| format!("{} {}\n", phase.step(), timeline[&phase].0));
    let mut official = tools::command("python3");
    official.args(["-c", include_str!("otlp.py")]);
    assert_eq!(
        piped(&mut official, &trace.body.to_string()),
        steps.concat()
    );
    deployment.stop_with_clean_logs().await;
}

#[test]
fn a_new_hook_posts_new_events_only_to_a_trusted_receiver_and_logs_no_secret() {
    simulate(async || {
        let mut cluster = servers(Options::servers(1), "").await;
        tenure(&cluster, "service add wanted kind=peers").await;
        cluster.kill(0).expect("killed");
        let [right, trusted, headers, file] =
            ["right", "trusted", "headers", "server-1.toml"].map(|name| cluster.dir().join(name));
        let pager = Receiver::start(Some(certified(&right))).await;
        certified(&trusted);
        fs::write(&headers, "Authorization: Bearer s3cret\n").expect("written");
        fs::set_permissions(&headers, PermissionsExt::from_mode(0o600)).expect("a secret");
        let hook = format!(
            "[[hooks]]\nname = 'pager'\nevents = ['*']\nservices = ['wanted']\nurl = 'https://localhost:{}/s3cret?a=b'\n\
         ca_file = {trusted:?}\nheaders_file = {headers:?}\n",
            pager.port
        );
        append(&file, &hook);
        cluster.launch(0).expect("started");
        tenure(&cluster, "service add other kind=peers").await;
        tenure(&cluster, "pause wanted --reason work").await;
        let failing = [
            r#"hook_attempts_total{hook="pager",outcome="failed"} > 1"#,
            r#"hook_delay_seconds{hook="pager"} > 0"#,
        ];
        shows(&cluster.endpoints()[0], &failing).await;
        assert!(pager.all().is_empty());
        let page = shows(&cluster.endpoints()[0], &failing).await;
        assert!(page.contains(r#"code="hook-failing""#), "{page}");

        fs::rename(right, trusted).expect("replaced");
        let head = pager.got("paused", 200).await.head;
        assert!(
            head.starts_with("POST /s3cret?a=b ") && head.contains("authorization: Bearer s3cret")
        );
        shows(
            &cluster.endpoints()[0],
            &[r#"hook_queue_entries{hook="pager"} = 0"#],
        )
        .await;
        assert_eq!(pager.all().len(), 1);
        let log = cluster.servers()[0].log();
        assert!(
            log.contains("certificate") && !log.contains("s3cret"),
            "{log}"
        );
        cluster.stop().await.expect("clean logs");
    });
}

fn refusal(tables: &str) -> Option<String> {
    let server = "cluster = 'a'\nserver = 1\ndata_dir = 'a'\nraft.listen = '127.0.0.1:1'\napi.listen = '127.0.0.1:2'";
    let parsed = tenure_server::ServerConfig::parse(
        Path::new("server.toml"),
        &format!("{server}\n{tables}"),
    );
    parsed.err().map(|error| error.to_string())
}

#[test]
fn a_wrong_hook_is_refused_by_its_key() {
    let right = "[[hooks]]\nname = 'a'\nevents = ['*']\nurl = 'http://[::1]:80'\n";
    assert_eq!(refusal(right), None);
    for (wrong, key) in [
        (right.repeat(2), "hooks[1].name"),
        (right.replace("'a'", "'traces'"), "hooks[0].name"),
        (right.replace('*', "failovers"), "hooks[0].events"),
        (right.replace("http:", "ftp:"), "hooks[0].url"),
        (right.replace("80", "80000"), "hooks[0].url"),
        (right.replace("//", "//me:s3cret@"), "hooks[0].url"),
        (format!("{right}program = ['true']"), "hooks[0].program"),
        (format!("{right}timeout = '0ms'"), "hooks[0].timeout"),
        ("traces.url = 'host:4318'".to_owned(), "traces.url"),
    ] {
        let said = refusal(&wrong).expect(key);
        assert!(said.contains(key) && !said.contains("s3cret"), "{said}");
    }
}

#[test]
fn each_code_of_the_history_is_a_documented_kind_and_the_examples_are_valid() {
    let page = include_str!("../../../docs/guides/hooks.md");
    let examples = include_str!("../../../core/tests/reasons/history-event.txt").lines();
    let codes = examples.filter_map(|line| line.strip_prefix(r#"{"code":""#)?.split('"').next());
    for code in codes.filter(|code| *code != "unknown") {
        let hook = format!("[[hooks]]\nname = 'a'\nprogram = ['true']\nevents = [{code:?}]");
        assert_eq!(refusal(&hook), None);
        assert!(page.contains(&format!("`{code}`")), "{code}");
    }
    for block in page
        .split("```")
        .filter_map(|block| block.strip_prefix("toml"))
    {
        assert_eq!(refusal(block), None);
    }
}
