//! The commands, files and keys in the documentation are those that the program takes.

use crate::commands::Cli;
use clap::CommandFactory;
use std::{collections::BTreeMap, fs, path::Path};
use tenure_client::ops::values::pairs;
use tenure_core::records::{Automation, CopiesPolicy, PeersPolicy, PrimaryPolicy, Settings};

const REFERENCE: &str = include_str!("../../docs/reference/configuration.md");

fn pages() -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut pages = Vec::new();
    let mut paths = Vec::from(
        ["docs", "README.md", "ARCHITECTURE.md", "client/README.md"].map(|path| root.join(path)),
    );
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(
                fs::read_dir(path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(fs::read_to_string(path).unwrap());
        }
    }
    pages
}

/// The first subcommand or long option in `arguments` that does not exist. Values may be
/// placeholders.
fn unknown_word<'a>(mut command: &clap::Command, arguments: &'a str) -> Option<&'a str> {
    let arguments = arguments.split(['#', '|', ';', '>', '&']).next()?;
    let mut words = arguments
        .split_whitespace()
        .take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        let word = word.trim_matches(['[', ']']);
        if let Some(long) = word.strip_prefix("--") {
            let mut options = command.get_arguments();
            let Some(option) = options.find(|option| option.get_long() == Some(long)) else {
                return Some(word);
            };
            if option.get_action().takes_values() {
                words.next();
            }
        } else if command.has_subcommands() && word != "COMMAND" {
            let Some(below) = command.find_subcommand(word) else {
                return Some(word);
            };
            command = below;
        }
    }
    None
}

#[test]
fn every_command_and_option_on_the_pages_exists() {
    let mut cli = Cli::command();
    cli.build();
    assert_eq!(unknown_word(&cli, "raft shuffle"), Some("shuffle"));
    assert_eq!(unknown_word(&cli, "node drain NODE [--now]"), Some("--now"));
    let pages = pages().concat().replace("target/release/", "");
    let pieces = pages.split(['`', '\n']);
    let lines: Vec<&str> = pieces
        .map(|piece| piece.trim_start().trim_start_matches("$ "))
        .filter_map(|piece| piece.strip_prefix("tenure "))
        .collect();
    assert!(lines.len() > 50, "only {} commands", lines.len());
    for line in lines {
        assert_eq!(unknown_word(&cli, line), None, "tenure {line}");
    }
}

fn server_error(text: &str) -> Option<String> {
    let parsed = tenure_server::ServerConfig::parse(Path::new("server.toml"), text);
    parsed.err().map(|error| error.to_string())
}

fn agent_error(text: &str) -> Option<String> {
    let parsed = tenure_agent::AgentConfig::parse(Path::new("agent.toml"), text)
        .and_then(|config| config.with_stores(crate::drivers::STORES));
    parsed.err().map(|error| error.to_string())
}

#[test]
fn the_example_file_of_a_server_is_valid() {
    let page = include_str!("../../docs/guides/servers.md");
    let (_, block) = page.split_once("```toml\n").unwrap();
    assert_eq!(server_error(block.split_once("```").unwrap().0), None);
}

/// The keys in one section of the reference, with their defaults.
fn documented(heading: &str) -> BTreeMap<String, String> {
    let mut sections = REFERENCE.split("\n## ");
    let section = sections
        .find(|section| section.starts_with(heading))
        .unwrap();
    let row = |line: &str| {
        let cells = line.strip_prefix("| `")?.split(" | ");
        let mut cells = cells.map(|cell| cell.replace(['`', ','], ""));
        Some((cells.next()?, cells.next()?))
    };
    section.lines().filter_map(row).collect()
}

/// The keys that a parser takes at the top and in `tables`. Its error for an unknown key lists
/// them.
fn accepted(error: fn(&str) -> Option<String>, tables: &[&str]) -> Vec<String> {
    let keys_of = |table: &str| -> Vec<String> {
        let error = error(&format!("{table}\nno_such_key = 1")).unwrap();
        let (_, expected) = error.split_once("expected").expect(&error);
        let keys = expected.split('`').skip(1).step_by(2);
        keys.map(str::to_owned).collect()
    };
    let mut keys = keys_of("");
    for table in tables {
        let name = table.trim_matches(['[', ']']);
        keys.retain(|key| key != name);
        keys.extend(keys_of(table).iter().map(|key| format!("{name}.{key}")));
    }
    keys.sort();
    keys
}

#[test]
fn the_reference_has_every_key_of_servers_and_agents() {
    let server = accepted(
        server_error,
        &[
            "[access]",
            "[backup]",
            "[raft]",
            "[api]",
            "[[hooks]]",
            "[traces]",
            "[timing]",
            "[storage]",
            "[sentinel]",
            "[dns]",
            "[consul]",
        ],
    );
    assert_eq!(Vec::from_iter(documented("Server").into_keys()), server);
    let agent = accepted(
        agent_error,
        &["[pledge]", "[[services]]", "[agent_check]", "[[proxies]]"],
    );
    assert_eq!(Vec::from_iter(documented("Agent").into_keys()), agent);
}

#[test]
fn the_reference_has_every_replicated_setting_with_its_default() {
    let policies = [
        pairs(&PrimaryPolicy::default()),
        pairs(&PeersPolicy::default()),
        pairs(&CopiesPolicy::default()),
    ];
    assert_eq!(documented("Policy"), BTreeMap::from_iter(policies.concat()));
    let cluster = [pairs(&Automation::default()), pairs(&Settings::default())];
    assert_eq!(documented("Cluster"), BTreeMap::from_iter(cluster.concat()));
}

/// Adds the help of each command without subcommands.
fn describe(command: &clap::Command, path: &str, page: &mut String) {
    let below = Vec::from_iter(
        command
            .get_subcommands()
            .filter(|subcommand| !subcommand.is_hide_set()),
    );
    if below.is_empty() {
        let help = command
            .clone()
            .bin_name(path)
            .disable_help_flag(true)
            .render_help()
            .to_string();
        let help = Vec::from_iter(help.lines().map(str::trim_end)).join("\n");
        *page += &format!("\n## {path}\n\n```text\n{help}\n```\n");
    }
    for one in below {
        describe(one, &format!("{path} {}", one.get_name()), page);
    }
}

#[test]
fn the_reference_of_commands_is_the_help() {
    let overview = crate::commands::parser().render_help().to_string();
    let overview = Vec::from_iter(overview.lines().map(str::trim_end)).join("\n");
    let mut page = format!(
        "# Commands\n\nA test writes this page from the program's help. The packages have the same as man pages.\n\n\
         ```text\n{overview}\n```\n"
    );
    describe(&Cli::command(), "tenure", &mut page);
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/commands.md");
    expect_test::expect_file![file].assert_eq(&page);
}
