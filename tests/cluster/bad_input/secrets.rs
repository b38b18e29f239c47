//! No error prints a secret from a file. A generator makes the mistakes, and the oracle looks for
//! the secret.

use std::path::Path;

const SECRET: &str = "40213377";
const AGENT: &str = "cluster = 'a'\nservers = ['10.0.0.1:7400']\nnode = 'db-1'\nstate_dir = '/tmp/a'\n[[services]]\nname = 'r'\n\
    driver = 'redis'\nendpoint = '10.0.0.1:6379'\nsettings.password = 'pw40213377'\n";
const SERVER: &str = "cluster = 'a'\nserver = 1\ndata_dir = '/tmp/a'\njoin = true\nraft.listen = '127.0.0.1:1'\n\
    api.listen = '127.0.0.1:2'\n[[hooks]]\nname = 'chat'\nevents = ['*']\nurl = 'http://chat/40213377'\n";

/// The file with one mistake in its last line, which has the secret.
fn mistakes(file: &str) -> Vec<String> {
    let (head, line) = file.trim_end().rsplit_once('\n').expect("several lines");
    let (key, value) = line.split_once(" = ").expect("a key");
    let mut lines = vec![
        format!("{line}\n{line}"),
        format!("{key} = {SECRET}"),
        format!("{key} = [{value}]"),
    ];
    lines.extend([
        line.replace('\'', ""),
        line.replace("settings.", ""),
        format!("[{key}]\n{value}"),
    ]);
    for at in 0..line.len() {
        let (before, after) = line.split_at(at);
        lines.push(format!("{before}{}", &after[1..]));
        lines.extend(
            ["'", "\"", " ", "=", "\n", "\\", "."].map(|typo| format!("{before}{typo}{after}")),
        );
    }
    let mut files: Vec<String> = lines
        .iter()
        .map(|line| format!("{head}\n{line}\n"))
        .collect();
    // The same line, pasted at each other place.
    let places = head.match_indices('\n').map(|(at, _)| head.split_at(at));
    files.extend(places.map(|(before, after)| format!("{before}\n{line}{after}\n")));
    files
}

#[test]
fn no_mistake_in_a_file_prints_its_secret() {
    let path = Path::new("file.toml");
    assert!(
        tenure_agent::AgentConfig::parse(path, AGENT).is_ok()
            && tenure_server::ServerConfig::parse(path, SERVER).is_ok()
    );
    // Each file also goes to the commands that expect another one.
    for text in [mistakes(AGENT), mistakes(SERVER)].concat() {
        let errors = [
            tenure_agent::AgentConfig::parse(path, &text)
                .and_then(|config| config.with_stores(&testkit::deployment::config::STORES))
                .err()
                .map(|error| error.to_string()),
            tenure_server::ServerConfig::parse(path, &text)
                .err()
                .map(|error| error.to_string()),
            tenure_client::ops::topology::parse("file.toml", &text)
                .err()
                .map(|error| error.to_string()),
        ];
        for said in errors.into_iter().flatten() {
            assert!(!said.contains(SECRET), "{text}\n{said}");
        }
    }
}
