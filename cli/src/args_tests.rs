//! Tests of whole command lines.

use super::*;
use crate::commands::Cli;
use clap::{Command as Clap, CommandFactory, Parser, error::ErrorKind};

/// Every command without subcommands, with its full path.
fn leaves(command: &Clap, path: &str, found: &mut Vec<(String, Clap)>) {
    let visible: Vec<&Clap> = command
        .get_subcommands()
        .filter(|one| !one.is_hide_set() && one.get_name() != "help")
        .collect();
    if visible.is_empty() {
        found.push((path.to_owned(), command.clone()));
    }
    for below in visible {
        leaves(below, &format!("{path} {}", below.get_name()), found);
    }
}

/// Splits a line into words as a shell does: quotes group words, and a redirection is no argument.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let line = line.split(" > ").next().unwrap_or_default();
    for (at, part) in line.split('\'').enumerate() {
        if at % 2 == 1 {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    words
}

#[test]
fn the_arguments_are_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn every_command_has_an_example_that_works() {
    let mut found = Vec::new();
    leaves(&Cli::command(), "tenure", &mut found);
    assert!(found.len() > 40, "only {} commands", found.len());
    for (path, command) in found {
        let help = command
            .get_after_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        let (_, examples) = help
            .split_once("Example:\n")
            .unwrap_or_else(|| panic!("{path} has no example"));
        for example in examples.lines() {
            assert!(example.trim().starts_with(&path), "{path}: {example}");
            if let Err(why) = Cli::try_parse_from(words(example)) {
                panic!("{example}: {why}");
            }
        }
    }
}

#[test]
fn every_command_says_what_it_is_for() {
    let mut found = Vec::new();
    leaves(&Cli::command(), "tenure", &mut found);
    for (path, command) in found {
        assert!(
            command.get_about().is_some(),
            "{path} does not say what it does"
        );
        for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
            assert!(
                arg.get_help().is_some(),
                "{path}: {} does not say what it is",
                arg.get_id()
            );
        }
    }
}

#[test]
fn the_help_lists_every_command_in_a_group() {
    let mut cli = crate::commands::parser();
    let help = cli.render_help().to_string();
    let shown = cli
        .get_subcommands()
        .filter(|command| !command.is_hide_set() && command.get_name() != "help");
    let names: Vec<&str> = shown.map(Clap::get_name).collect();
    assert!(
        names.len() <= 30,
        "put a new command under a noun: {names:?}"
    );
    assert!(
        names
            .iter()
            .all(|name| help.contains(&format!("\n  {name} "))),
        "{help}"
    );
    assert!(
        help.contains("\nInspect:\n  status ") && help.contains("\nSet up and run:\n"),
        "{help}"
    );
}

#[test]
fn what_operators_mistype_is_refused() {
    use ErrorKind::*;
    let table = [
        ("", DisplayHelpOnMissingArgumentOrSubcommand),
        ("stauts", InvalidSubcommand),
        ("status --server nowhere", ValueValidation),
        ("status --deadline 5", ValueValidation),
        ("status --deadline 0s", ValueValidation),
        ("primary Redis", ValueValidation),
        (
            "service manual primary s --to db-2",
            MissingRequiredArgument,
        ),
        (
            "service manual report s db-4 healthy --position 7",
            ValueValidation,
        ),
        ("service instance add s db-4 10.0.0.1", ValueValidation),
        ("service start s", MissingRequiredArgument),
        ("node add db-4 zone", ValueValidation),
        ("node show id:x", ValueValidation),
        ("node pin db-2 down", MissingRequiredArgument),
        (
            "node pin db-2 down --reason x --until tomorrow",
            ValueValidation,
        ),
        (
            "pause s --reason x --for 1h --until 2030-01-01T00:00:00Z",
            ArgumentConflict,
        ),
        ("pause --reason x", MissingRequiredArgument),
        ("pause s --cluster --reason x", ArgumentConflict),
        ("resume", MissingRequiredArgument),
        ("switchover s --accept-loss", UnknownArgument),
        ("cluster set", MissingRequiredArgument),
        ("copies rebalance --pause --cancel", ArgumentConflict),
        ("receipts --epoch 2", MissingRequiredArgument),
        ("history --limit 0", ValueValidation),
        ("raft remove 0", ValueValidation),
    ];
    for (line, kind) in table {
        let refused = Cli::try_parse_from(words(&format!("tenure {line}"))).unwrap_err();
        assert_eq!(refused.kind(), kind, "{line}: {refused}");
    }
}

#[test]
fn global_arguments_work_in_any_position() {
    for line in [
        "tenure --json --server h:1,h:2 status",
        "tenure status --server h:1 --server h:2 --json",
    ] {
        let cli = Cli::try_parse_from(words(line)).unwrap();
        let servers: Vec<&str> = cli.global.server.iter().map(Endpoint::as_str).collect();
        assert_eq!(
            (servers.as_slice(), cli.global.json),
            (["h:1", "h:2"].as_slice(), true),
            "{line}"
        );
    }
}
