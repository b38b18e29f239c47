//! Exit codes and errors of the binary, without a cluster.

use crate::launch::{run, tenure};
use std::{path::Path, process::Output};

fn message(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn a_usage_error_gives_exit_code_3() {
    assert_eq!(run(&["stauts"]).status.code(), Some(3));
    let error = serde_json::from_str::<serde_json::Value>(&message(&run(&["stauts", "--json"])));
    assert_eq!(error.unwrap()["error"], "invalid");
    assert_eq!(run(&["--help"]).status.code(), Some(0));
    assert_eq!(run(&["--version"]).status.code(), Some(0));
}

fn server(config: &Path) -> Output {
    let mut command = tenure();
    command
        .args(["server", "--log", "off", "--config"])
        .arg(config);
    command
        .output()
        .expect("the binary that was built can be started")
}

#[test]
fn a_server_that_cannot_start_says_why() {
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("server.toml");
    let missing = server(&config);
    assert_eq!(missing.status.code(), Some(3));
    assert!(
        message(&missing).contains("server.toml"),
        "{}",
        message(&missing)
    );

    std::fs::write(&config, "cluster = 7\n").unwrap();
    let wrong = server(&config);
    assert_eq!(wrong.status.code(), Some(3), "{}", message(&wrong));

    let foreign = directory.path().join("data");
    std::fs::create_dir(&foreign).unwrap();
    std::fs::write(foreign.join("letter.txt"), "dear").unwrap();
    let text = format!(
        "cluster = \"x\"\nserver = 1\ndata_dir = {:?}\n[raft]\nlisten = \"127.0.0.1:0\"\n[api]\nlisten = \"127.0.0.1:0\"\n",
        foreign.to_str().unwrap()
    );
    std::fs::write(&config, text).unwrap();
    let refused = server(&config);
    assert_eq!(refused.status.code(), Some(2), "{}", message(&refused));
    assert!(message(&refused).contains("data"), "{}", message(&refused));
}

fn agent(config: &Path) -> Output {
    let mut command = tenure();
    command
        .args(["agent", "--log", "off", "--config"])
        .arg(config);
    command
        .output()
        .expect("the binary that was built can be started")
}

#[test]
fn an_agent_that_cannot_start_says_why() {
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("agent.toml");
    let missing = agent(&config);
    assert_eq!(missing.status.code(), Some(3));
    assert!(
        message(&missing).contains("agent.toml"),
        "{}",
        message(&missing)
    );

    let letter = directory.path().join("letter.txt");
    std::fs::write(&letter, "dear").unwrap();
    let text = |node: &str| {
        format!(
            "cluster = \"x\"\nservers = [\"127.0.0.1:1\"]\nnode = {node:?}\nstate_dir = {:?}\n",
            letter.to_str().unwrap()
        )
    };
    std::fs::write(&config, text("Db 1")).unwrap();
    let wrong = agent(&config);
    assert_eq!(wrong.status.code(), Some(3), "{}", message(&wrong));
    assert!(message(&wrong).contains("node"), "{}", message(&wrong));

    std::fs::write(&config, text("db-1")).unwrap();
    let refused = agent(&config);
    assert_eq!(refused.status.code(), Some(2), "{}", message(&refused));
    assert!(
        message(&refused).contains("letter.txt"),
        "{}",
        message(&refused)
    );
}
