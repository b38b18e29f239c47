//! The command line knows the drivers from one list, so that a new database needs one line there.

use proc_macro2::{Delimiter, TokenTree};
use xtask::stage::root;

use crate::product::{self, is};

const LIST: &str = "cli/src/drivers.rs";

/// What the names of stores begin with. A driver's directory adds the name of its crate.
const STORES: &[&str] = &["maria", "mysql", "postgres", "redis", "valkey"];

/// The beginnings of paths, each with the names that its files may have, and the reason.
const EXCEPTIONS: &[(&str, &[&str], &str)] = &[
    (
        "cli/src/commands/import",
        &["redis", "tenure_redis"],
        "`import sentinel` reads the files of Redis Sentinel",
    ),
    (
        "cli/src/commands/copies",
        &["tenure_copies"],
        "`tenure copies` is the client of the drivers `files` and `git`",
    ),
];

fn names() -> Vec<String> {
    let drivers = root()
        .join("agent/drivers")
        .read_dir()
        .expect("the drivers");
    let crates =
        drivers.map(|entry| format!("tenure_{}", entry.expect("an entry").file_name().display()));
    let stores = STORES.iter().map(|store| (*store).to_owned());
    crates.chain(stores).collect()
}

/// The identifiers and literals that contain one of the names, each with that name. Comments and
/// the help in `#[command(..)]` do not count, because they explain by examples.
fn mentions<'a>(tokens: &[TokenTree], names: &'a [String]) -> Vec<(&'a str, String)> {
    let mut found = Vec::new();
    for tree in tokens {
        if let TokenTree::Group(group) = tree {
            let inside = product::within(tree);
            let is_help = group.delimiter() == Delimiter::Bracket
                && inside.first().is_some_and(|first| is(first, "command"));
            if !is_help {
                found.extend(mentions(&inside, names));
            }
        } else {
            let text = tree.to_string().to_lowercase();
            let named = names.iter().filter(|name| text.contains(*name));
            found.extend(named.map(|name| (name.as_str(), tree.to_string())));
        }
    }
    found
}

#[test]
fn only_one_file_of_the_command_line_names_a_driver() {
    let (names, mut complaints) = (names(), Vec::new());
    let mut unused = EXCEPTIONS.to_vec();
    for file in product::files() {
        if file.package != "cli" || file.path == LIST {
            continue;
        }
        for (name, token) in mentions(&file.tokens, &names) {
            let allows = |(path, allowed, _): &(&str, &[&str], &str)| {
                file.path.starts_with(path) && allowed.contains(&name)
            };
            unused.retain(|exception| !allows(exception));
            if !EXCEPTIONS.iter().any(allows) {
                complaints.push(format!("{}: {token}", file.path));
            }
        }
    }
    assert!(
        complaints.is_empty(),
        "put these into the driver's `MachinePart`:\n  {}",
        complaints.join("\n  ")
    );
    assert!(unused.is_empty(), "remove the exceptions {unused:?}");
}

#[test]
fn a_name_counts_in_code_and_in_messages_but_not_in_the_help() {
    for (source, count) in [
        (r#"fn f() -> bool { driver == "redis" }"#, 1),
        ("enum Server { MariaDb }", 1),
        ("use tenure_copies::FILES;", 1),
        (r#"#[arg(value_parser = ["mysql"])] struct A;"#, 1),
        (r#"#[command(after_help = "Redis")] struct A;"#, 0),
        ("/// As in Redis.\nstruct A;", 0),
    ] {
        let names = names();
        let found = mentions(&product::tokens(source), &names);
        assert_eq!(found.len(), count, "{source}");
    }
}
