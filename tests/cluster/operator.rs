//! The commands of an operator, on the eleven nodes of the example.

use crate::simulated::simulate;
use serde_json::Value;
use std::process::Output;
use testkit::cluster::Options;
use testkit::deployment::example::{Example, Stores};

async fn example() -> Example {
    let started = Example::start(Options::default(), Stores::Records);
    started.await.expect("the example starts")
}

/// The exit code, and stdout as JSON.
fn json(output: &Output) -> (Option<i32>, Value) {
    let value = serde_json::from_slice(&output.stdout);
    let value = value.unwrap_or_else(|why| panic!("{why}: {output:?}"));
    (output.status.code(), value)
}

/// Runs a command, checks its exit code, and returns its stdout.
async fn text(dev: &Example, code: i32, args: &[&str]) -> String {
    let output = dev.ask(args).await;
    let (out, err) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    assert_eq!(output.status.code(), Some(code), "{args:?}: {out}{err}");
    format!("{out}{err}")
}

/// Runs each command line, and checks its exit code.
async fn day(dev: &Example, lines: &[(&str, i32)]) {
    for (line, code) in lines {
        let args: Vec<&str> = line.split_whitespace().collect();
        text(dev, *code, &args).await;
    }
}

#[test]
fn everyday_operator_commands_work() {
    simulate(async || {
        let dev = example().await;
        let primary = text(&dev, 3, &["primary", "mysql-server"]).await;
        assert!(primary.starts_with("10.0.2.1:3306 epoch 1 node db-1\nUNKNOWN"));
        let moved = [
            "service",
            "manual",
            "primary",
            "mysql-server",
            "--to",
            "db-2",
            "--expected-epoch",
            "1",
        ];
        let done = text(&dev, 0, &moved).await;
        assert!(
            done.starts_with("db-2 is now the primary of mysql-server (epoch 2)."),
            "{done}"
        );
        let rejected = text(&dev, 1, &moved).await;
        let why = "error: service mysql-server has changed its primary since it was read (expected 1, found 2): check `tenure status`, and try again\n";
        assert_eq!(rejected, why);

        day(
            &dev,
            &[
                ("primary web-server", 1),
                ("primary nothing", 1),
                ("node pin db-3 down --for 2h --reason disk", 0),
                (
                    "service manual primary mysql-server --to db-3 --expected-epoch 2",
                    1,
                ),
                ("node unpin db-3", 0),
                ("node unpin db-3", 0),
                ("service manual in-sync mysql-server db-1 db-2", 0),
                ("service manual in-sync mysql-server db-1", 1),
                ("node drain search-3 --reason disks", 0),
                ("status", 3),
                ("node activate search-3", 0),
                ("node activate search-3 --expected 1", 1),
                ("node set search-3 weight=50 labels.disk=nvme", 0),
                ("node set search-3 wieght=50", 3),
                ("node list", 0),
                ("cluster set history_max=500 survey=300ms", 0),
                ("cluster set history_max=600 fast_lease=1ms", 3),
                ("cluster show", 0),
                ("raft status", 0),
                ("raft checkpoint 1", 0),
                ("raft digest", 0),
                ("raft transfer", 0),
            ],
        )
        .await;
        let (_, shown) = json(&dev.ask(&["cluster", "show", "--json"]).await);
        assert_eq!(
            (
                &shown["settings"]["history_max"],
                &shown["automation"]["survey_ms"]
            ),
            (&500.into(), &300.into())
        );
        assert_eq!(
            text(&dev, 0, &["history", "--limit", "5"])
                .await
                .lines()
                .count(),
            6
        );
    });
}

#[test]
fn a_service_is_added_changed_and_removed() {
    simulate(async || {
        let dev = example().await;
        day(
            &dev,
            &[
                ("service add queue kind=primary replicas=0", 0),
                ("primary queue", 2),
                ("failover queue --to db-1", 3),
                // A service that has not started is no outage.
                ("status", 3),
                ("service instance add queue db-1 10.0.2.1:5672", 0),
                ("service instance set queue db-1 preference=7", 0),
                ("service manual report queue db-1 healthy --position a:7", 0),
                (
                    "service manual primary queue --to db-1 --expected-epoch 0",
                    0,
                ),
                ("primary queue", 3),
                ("service start queue --on db-1", 0),
                // A playbook repeats its command after the primary has moved.
                ("service start queue --on db-2", 0),
                ("status", 3),
                (
                    "service manual report queue db-1 degraded --position a:7",
                    0,
                ),
                ("status", 3),
                ("service instance remove queue db-1", 1),
                ("service instance add queue db-2 10.0.2.2:5672", 0),
                ("service remove queue", 1),
                ("service instance remove queue db-2", 0),
                ("service set queue mode=asynchronous", 0),
                ("service list", 0),
            ],
        )
        .await;
        let (code, shown) = json(&dev.ask(&["service", "show", "queue", "--json"]).await);
        let shown = &shown["instances"][0];
        assert_eq!(
            (code, &shown["position"]["offset"]),
            (Some(0), &7.into()),
            "{shown:#}"
        );
        assert_eq!(shown["health"], "degraded");
        // The last instance is the primary, which goes with its service.
        day(&dev, &[("service remove queue", 0), ("primary queue", 1)]).await;
    });
}

#[test]
fn a_node_that_never_had_an_agent_becomes_primary_by_hand() {
    simulate(async || {
        let dev = example().await;
        day(
            &dev,
            &[
                ("node add hosted-1", 0),
                ("service add hosted kind=primary replicas=0", 0),
                (
                    "service instance add hosted hosted-1 db.example.com:5432",
                    0,
                ),
                ("service manual report hosted hosted-1 healthy", 0),
                (
                    "service manual primary hosted --to hosted-1 --expected-epoch 0",
                    0,
                ),
                ("service start hosted --on hosted-1", 0),
                ("pause --cluster --reason racks", 0),
                ("service start hosted --on hosted-1", 1),
            ],
        )
        .await;
    });
}

/// A joining node cannot drain, so a removal that drained it first would always fail.
#[test]
fn a_joining_node_is_removed_with_its_instance_of_copies() {
    simulate(async || {
        let dev = example().await;
        day(
            &dev,
            &[
                ("node add storage-4 zone=b", 0),
                ("service instance add git-server storage-4 10.0.3.4:9418", 0),
                ("node remove storage-4", 0),
                ("service instance set git-server storage-4 preference=1", 1),
                ("node show storage-4", 1),
            ],
        )
        .await;
    });
}

#[test]
fn a_topology_file_is_compared_and_applied() {
    simulate(async || {
        let dev = example().await;
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("topology.toml");
        let example =
            std::fs::read_to_string(dev.deployment.cluster.dir().join("topology.toml")).unwrap();
        std::fs::write(&file, &example).unwrap();
        let path = file.to_str().unwrap();
        assert!(
            text(&dev, 0, &["cluster", "apply", "--dry-run", path])
                .await
                .starts_with("The cluster matches the file")
        );

        std::fs::write(&file, format!("{example}\n[nodes.db-4]\nzone = \"a\"\n")).unwrap();
        assert_eq!(
            text(&dev, 1, &["cluster", "apply", "--dry-run", path]).await,
            "   1. add node db-4\n"
        );
        assert!(
            text(&dev, 3, &["cluster", "apply", path])
                .await
                .contains("repeat the command with --yes")
        );
        assert!(
            text(&dev, 0, &["cluster", "apply", path, "--yes"])
                .await
                .contains("Applied 1 step.")
        );
        text(&dev, 0, &["cluster", "apply", "--dry-run", path]).await;

        std::fs::write(&file, &example).unwrap();
        let blocked = text(&dev, 1, &["cluster", "apply", "--dry-run", path]).await;
        assert!(
            blocked.starts_with(
                "blocked: node db-4 is left out of the plan, because it is not in the file"
            ),
            "{blocked}"
        );
        let (code, plan) = json(
            &dev.ask(&["cluster", "apply", path, "--remove", "--yes", "--json"])
                .await,
        );
        assert_eq!(
            (code, &plan["applied"]),
            (Some(0), &true.into()),
            "{plan:#}"
        );
        let step = serde_json::json!({"code": "remove_node", "values": {"node": "db-4"}, "sentence": "remove node db-4"});
        assert_eq!(plan["steps"], serde_json::json!([step]));
    });
}

#[test]
fn the_secure_cluster_serves_only_logins() {
    simulate(async || {
        let mut dev = example().await;
        text(&dev, 3, &["primary", "redis-server"]).await;
        dev.credentials = None;
        assert!(
            text(&dev, 3, &["status"])
                .await
                .contains("has no client certificate")
        );
    });
}

#[test]
fn a_pause_does_not_shorten_that_of_a_colleague() {
    simulate(async || {
        let dev = example().await;
        let pause = async |time: &str, reason: &str| {
            text(
                &dev,
                0,
                &["pause", "--cluster", "--for", time, "--reason", reason],
            )
            .await
        };
        pause("24h", "ann").await;
        let before = json(&dev.ask(&["cluster", "show", "--json"]).await).1;
        assert!(
            pause("15m", "bob")
                .await
                .contains("(\"ann\"). That pause lasts longer")
        );
        assert_eq!(
            json(&dev.ask(&["cluster", "show", "--json"]).await).1,
            before
        );
        assert!(!pause("1h", "ann").await.contains("already"));
        assert!(pause("2h", "bob").await.contains("This replaces the pause"));
    });
}
