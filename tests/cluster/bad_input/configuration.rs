//! Invalid configurations. The error names the file, the key, the value and the remedy.

use std::fs;
use std::path::Path;

use tenure_proto::net::Listener;
use tenure_server::ServerConfig;

use super::attempt::{Alone, attempt};
use crate::simulated::simulate;

const GOOD: &str = r#"cluster = "test"
server = 1
data_dir = "DATA"
[raft]
listen = "127.0.0.1:7401"
[api]
listen = "127.0.0.1:7400"
[timing]
heartbeat = '30ms'
[[servers]]
id = 1
raft = "127.0.0.1:7401"
api = "127.0.0.1:7400"
[[servers]]
id = 2
raft = "127.0.0.1:7411"
api = "127.0.0.1:7410"
"#;

/// Each mistake: the text in the valid file, its replacement, and the expected parts of the error.
const WRONG: [(&str, &str, &[&str]); 22] = [
    ("cluster = \"test\"", "cluster = ", &["line 1"]),
    ("server = 1\n", "", &["missing field `server`"]),
    (
        "server = 1",
        "server = \"one\"",
        &["server", "line 2", "expected u64"],
    ),
    (
        "server = 1",
        "server = -1",
        &["line 2, key server", "expected u64"],
    ),
    (
        "server = 1",
        "server = 0",
        &["server = 0", "server ids start at 1"],
    ),
    (
        "server = 1",
        "server = 9",
        &["server = 9", "not in the list of [[servers]]"],
    ),
    (
        "[timing]",
        "[timming]",
        &["unknown field `timming`", "expected"],
    ),
    (
        "heartbeat = '30ms'",
        "heartbeat_ms = 30",
        &["unknown field `heartbeat_ms`", "`heartbeat`"],
    ),
    (
        "heartbeat = '30ms'",
        "heartbeat = 30",
        &["key heartbeat", "a time in quotes"],
    ),
    (
        "heartbeat = '30ms'",
        "heartbeat = '0ms'",
        &["timing.heartbeat = \"0s\"", "from 5ms to 10s"],
    ),
    (
        "heartbeat = '30ms'",
        "heartbeat = '60ms'",
        &["timing.election_min = \"100ms\"", "from 180ms"],
    ),
    (
        "heartbeat = '30ms'",
        "election_max = '95ms'",
        &["timing.election_max = \"95ms\"", "from 110ms"],
    ),
    (
        "id = 2",
        "id = 1",
        &["servers[1].id = 1", "servers[0] has the same id"],
    ),
    ("id = 2", "id = 0", &["servers[1].id = 0", "start at 1"]),
    (
        "raft = \"127.0.0.1:7411\"",
        "raft = \"127.0.0.1\"",
        &["servers[1].raft = \"127.0.0.1\"", "HOST:PORT"],
    ),
    (
        "raft = \"127.0.0.1:7411\"",
        "raft = \"127.0.0.1:7401\"",
        &["servers[1].raft", "servers[0].raft is the same"],
    ),
    (
        "listen = \"127.0.0.1:7401\"",
        "listen = \"localhost\"",
        &["raft.listen = \"localhost\"", "IP:PORT"],
    ),
    (
        "listen = \"127.0.0.1:7401\"",
        "listen = \"127.0.0.1:7400\"",
        &["api.listen", "two different ports"],
    ),
    (
        "listen = \"127.0.0.1:7401\"",
        "listen = \"127.0.0.1:7401\"\nadvertise = \"elsewhere:1\"",
        &["raft.advertise = \"elsewhere:1\"", "127.0.0.1:7401"],
    ),
    (
        "cluster = \"test\"",
        "cluster = \"Test 1\"",
        &["cluster = \"Test 1\""],
    ),
    (
        "cluster = \"test\"",
        "cluster = \"a\\u001b[2J\"",
        &["cluster = "],
    ),
    (
        "data_dir = \"DATA\"",
        "data_dir = \"\"",
        &["data_dir = \"\"", "a directory that only this server uses"],
    ),
];

/// Checks that the file is refused, and that the message names it and has all of these texts.
#[track_caller]
fn refuses(file: &Path, texts: &[&str]) {
    let said = ServerConfig::load(file).expect_err("invalid").to_string();
    for text in texts.iter().chain([&&*file.to_string_lossy()]) {
        assert!(said.contains(text), "{text:?} is not in: {said}");
    }
    assert!(!said.contains('\u{1b}'), "a control character: {said:?}");
}

#[track_caller]
fn refuses_text(dir: &Path, text: &[u8], texts: &[&str]) {
    let path = dir.join("server.toml");
    fs::write(&path, text).expect("the configuration is written");
    refuses(&path, texts);
}

#[test]
fn contradictions_are_refused_with_key_and_value() {
    let dir = tempfile::tempdir().expect("a temp directory");
    let data = dir.path().join("data");
    let good = GOOD.replace("DATA", &data.display().to_string());
    for (right, wrong, texts) in WRONG {
        let right = right.replace("DATA", &data.display().to_string());
        let text = good.replacen(&right, wrong, 1);
        assert_ne!(text, good, "{right:?} is in the good configuration");
        refuses_text(dir.path(), text.as_bytes(), texts);
    }
}

#[test]
fn an_unreadable_configuration_is_refused() {
    let dir = tempfile::tempdir().expect("a temp directory");
    let unreadable = "cannot read the configuration";
    refuses_text(dir.path(), b"\xff\xfe\x00binary", &[unreadable]);
    refuses_text(dir.path(), b"", &["missing field"]);
    refuses_text(dir.path(), &[b'['; 200_000], &[]);
    refuses(
        &dir.path().join("nowhere.toml"),
        &[unreadable, "No such file"],
    );
    let directory = dir.path().join("directory");
    fs::create_dir(&directory).expect("a directory");
    refuses(&directory, &[unreadable]);
}

#[test]
fn a_port_in_use_is_named() {
    simulate(async || {
        for what in ["raft", "api"] {
            let dir = tempfile::tempdir().expect("a temp directory");
            let alone = Alone::new(1);
            let address = if what == "raft" {
                &alone.own.raft
            } else {
                &alone.own.api
            };
            let taken = Listener::bind(address.parse().expect("an address")).await;
            let _taken = taken.expect("the port is free");
            let said = format!("cannot listen on {what}.listen = {address}");
            let config = alone.config(&dir.path().join("data"));
            attempt(&config).await.check(&[&said, "in use"]);
        }
    });
}
