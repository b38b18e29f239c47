//! Operators' commands on nodes with copies: drain, remove, rebalance and verify.

use std::process::Output;

use serde_json::Value;
use tenure_core::copies::ItemName;

use super::{MORE, judge, set_up};
use testkit::deployment::storage_nodes::{Deployment, FILES, Wanted};

fn message(output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    format!("{}{}", text(&output.stdout), text(&output.stderr))
}

fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|why| panic!("{why}: {}", message(output)))
}

/// Runs a command, and checks its exit code.
async fn tenure(deployment: &Deployment, args: &[&str], code: i32) -> Output {
    let output = deployment.begin(args).await.expect("nothing panics");
    let ended = output.status.code();
    assert_eq!(
        ended,
        Some(code),
        "{args:?}: {}\n{}",
        message(&output),
        deployment.story()
    );
    output
}

/// How many items each node has copies of, by name.
async fn held(deployment: &Deployment) -> Vec<(String, u64)> {
    let status = deployment.whole(FILES).await;
    let held = status
        .storage_nodes
        .into_iter()
        .map(|node| (node.name, node.items));
    held.collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_drained_node_holds_nothing_and_a_removed_one_is_gone() {
    let (mut deployment, traffic) = set_up(Wanted::FIVE).await;
    let drain = deployment.begin(&["node", "drain", "store-1", "--json"]);
    deployment.lose_leader().await;
    let drain = drain.await.expect("nothing panics");
    assert_eq!(drain.status.code(), Some(0), "{}", message(&drain));
    assert_eq!(json(&drain)["copies"], serde_json::json!({}));
    let empty = held(&deployment).await;
    assert!(empty.contains(&("store-1".to_owned(), 0)), "{empty:?}");
    traffic.goes_on(MORE).await;
    tenure(&deployment, &["node", "activate", "store-1"], 0).await;
    // The removal revokes the node's identity, so it can serve nobody from then on.
    let mut others = deployment.ports(FILES);
    others.retain(|port| *port != deployment.stores[1].port(FILES));
    traffic.speak_with(others);
    let remove = deployment.begin(&["node", "remove", "store-2", "--reason", "sold"]);
    deployment.lose_leader().await;
    let remove = remove.await.expect("nothing panics");
    assert_eq!(remove.status.code(), Some(0), "{}", message(&remove));
    let left = held(&deployment).await;
    assert_eq!(left.len(), 4, "{left:?}");
    assert!(left.iter().all(|(name, _)| name != "store-2"), "{left:?}");
    deployment.stores[1].process.kill().expect("it ran");
    traffic.speak_with(deployment.ports(FILES));
    traffic.goes_on(MORE).await;
    judge(deployment, traffic).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_drain_that_leaves_too_few_nodes_is_refused_with_the_items() {
    let (deployment, traffic) = set_up(Wanted::THREE).await;
    let refused = tenure(&deployment, &["node", "drain", "store-3"], 1).await;
    let sentence = message(&refused);
    assert!(sentence.contains("box-0/item"), "{sentence}");
    assert!(sentence.contains("--accept-loss"), "{sentence}");
    let refused = tenure(&deployment, &["node", "remove", "store-3"], 1).await;
    assert!(
        message(&refused).contains("box-0/item"),
        "{}",
        message(&refused)
    );
    let obstacles = tenure(
        &deployment,
        &["copies", "obstacles", "store-3", "--json"],
        1,
    )
    .await;
    let of = &json(&obstacles)[0];
    assert_eq!(of["drain"], of["items"], "{of}");
    traffic.goes_on(MORE).await;
    judge(deployment, traffic).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_joins_is_given_its_share() {
    let (mut deployment, traffic) = set_up(Wanted::FIVE).await;
    deployment.add_store("c").await;
    deployment.joined(6).await;
    traffic.speak_with(deployment.ports(FILES));
    let dry = tenure(
        &deployment,
        &["copies", "rebalance", "--dry-run", "--json"],
        0,
    )
    .await;
    let moves = json(&dry)["moves"].as_u64().expect("a number");
    assert!(moves > 0, "{}", message(&dry));
    let untouched = held(&deployment).await;
    assert!(
        untouched.contains(&("store-6".to_owned(), 0)),
        "{untouched:?}"
    );
    begin_wait_and_end(&deployment).await;
    tenure(&deployment, &["copies", "rebalance", "--no-wait"], 0).await;
    deployment.lose_leader().await;
    tenure(&deployment, &["copies", "rebalance"], 0).await;
    let shared = held(&deployment).await;
    let of_new = shared.iter().find(|(name, _)| name == "store-6");
    let of_new = of_new.expect("it is there").1;
    let all: u64 = shared.iter().map(|(_, items)| items).sum();
    assert!(of_new * 12 > all, "{of_new} of {all} copies: {shared:?}");
    traffic.goes_on(MORE).await;
    judge(deployment, traffic).await;
}

/// Starts, suspends, resumes and ends a rebalance, while a pause prevents all moves.
async fn begin_wait_and_end(deployment: &Deployment) {
    tenure(deployment, &["pause", FILES, "--reason", "a look at it"], 0).await;
    let step = async |flag: &[&str]| {
        let args = [&["copies", "rebalance", "--no-wait", "--json"], flag].concat();
        json(&tenure(deployment, &args, 0).await)["rebalance"].clone()
    };
    assert_eq!(step(&[]).await["paused"], false);
    assert_eq!(step(&["--pause"]).await["paused"], true);
    assert_eq!(step(&["--resume"]).await["paused"], false);
    assert_eq!(step(&["--cancel"]).await, Value::Null);
    tenure(deployment, &["resume", FILES], 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_corrupt_copy_is_found_and_replaced() {
    let (deployment, traffic) = set_up(Wanted::THREE).await;
    let acknowledged = traffic.stop().await;
    deployment.whole(FILES).await;
    tenure(&deployment, &["copies", "verify"], 0).await;
    let item = ItemName::new("box-1/item").expect("a name");
    assert_eq!(deployment.stores[0].rot(FILES, item.as_str()), 1);
    let found = tenure(&deployment, &["copies", "verify", "--json"], 1).await;
    assert_eq!(json(&found)["differ"], 1, "{}", message(&found));
    deployment.whole(FILES).await;
    tenure(&deployment, &["copies", "verify"], 0).await;
    let shown = tenure(&deployment, &["copies", "list", item.as_str(), "--json"], 0).await;
    assert_eq!(
        json(&shown)["items"][0]["counted"],
        3,
        "{}",
        message(&shown)
    );
    super::oracle::all_is_there(&deployment, &acknowledged).await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "starts processes"]
async fn may_stop_and_the_status_count_the_copies_of_each_item() {
    let deployment = super::start(Wanted::FIVE).await;
    let store = "tenure service set files copies=2; echo data > data; tenure copies put item data";
    deployment.succeeds_soon(store).await;
    let holders = Vec::from_iter(deployment.stores.iter().map(|store| {
        (
            store.name.clone(),
            store.directory_of(FILES, "item").is_some(),
        )
    }));
    assert_eq!(holders.iter().filter(|(_, has_copy)| *has_copy).count(), 2);
    for (node, has_copy) in holders {
        let args = ["cluster", "may-stop", "--node", &node];
        let said = deployment.says(&args, i32::from(has_copy)).await;
        assert_eq!(
            said.contains("1 item of files could not be written"),
            has_copy,
            "{said}"
        );
    }
    deployment
        .succeeds_soon("(tenure status || true) | grep '2 of 2 copies  *no$'")
        .await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "starts processes"]
async fn may_stop_refuses_a_second_node_as_soon_as_the_first_has_stopped() {
    let mut deployment = super::start(Wanted::FIVE).await;
    deployment
        .succeeds_soon("echo data | tenure copies put item -")
        .await;
    deployment.whole(FILES).await;
    let stores = deployment.stores.iter_mut();
    let mut holders = stores.filter(|store| store.directory_of(FILES, "item").is_some());
    let (first, second) = holders.next().zip(holders.next()).expect("two copies");
    let second = second.name.clone();
    testkit::process::stop_all([&mut first.process])
        .await
        .expect("it stops");
    deployment
        .says(&["cluster", "may-stop", "--node", &second], 1)
        .await;
}
