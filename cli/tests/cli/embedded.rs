//! Errors of commands that find no cluster. These run within the test, in virtual time.

/// The exit code of a command, and what it has printed.
struct Ended {
    code: u8,
    stdout: String,
    stderr: String,
}

fn run(arguments: &[&str]) -> Ended {
    let arguments = arguments.iter().map(ToString::to_string).collect();
    let command = async || tenure::run_embedded(arguments, "/nonexistent".into()).await;
    let (code, printed) = tenure_virtual_time::run(command);
    let text = |bytes| String::from_utf8(bytes).expect("text");
    Ended {
        code,
        stdout: text(printed.stdout),
        stderr: text(printed.stderr),
    }
}

#[test]
fn an_unreachable_cluster_gives_exit_code_3() {
    let ended = run(&["--server", "127.0.0.1:1", "--deadline", "1s", "status"]);
    assert_eq!(ended.code, 3, "{}", ended.stderr);
    let sentence = "error: no server could be reached at 127.0.0.1:1";
    assert!(ended.stderr.starts_with(sentence), "{}", ended.stderr);
    assert!(ended.stdout.is_empty());
}

#[test]
fn errors_are_json_for_programs() {
    let ended = run(&[
        "--server",
        "127.0.0.1:1",
        "--json",
        "primary",
        "redis-server",
    ]);
    let error: serde_json::Value = serde_json::from_str(&ended.stderr).unwrap();
    assert_eq!(ended.code, 3);
    assert_eq!(error["error"], "unreachable", "{error}");
}

#[test]
fn every_shell_gets_its_completion() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let ended = run(&["--completion", shell]);
        assert_eq!(ended.code, 0, "{shell}");
        assert!(ended.stdout.contains("switchover"), "{shell}");
    }
}

#[test]
fn an_invalid_topology_file_is_reported_before_any_request() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("t.toml");
    std::fs::write(&file, "[services.s]\nkind = \"primry\"\n").unwrap();
    let path = file.to_str().unwrap();
    let ended = run(&[
        "--server",
        "127.0.0.1:1",
        "cluster",
        "apply",
        "--dry-run",
        path,
    ]);
    assert_eq!(ended.code, 3);
    let sentence = format!(
        "error: {path}: in [services.s], kind=primry is invalid. A service needs the kind primary, peers or copies\n"
    );
    assert_eq!(ended.stderr, sentence);
}

#[test]
fn an_end_time_in_the_past_is_reported_before_any_request() {
    let line = "--server 127.0.0.1:1 pause --cluster --until 2000-02-29T00:00:00Z --reason x";
    let ended = run(&Vec::from_iter(line.split(' ')));
    assert_eq!(ended.code, 3);
    let sentence = "error: the end time 2000-02-29T00:00:00Z is in the past. It is now ";
    assert!(ended.stderr.starts_with(sentence), "{}", ended.stderr);
}
