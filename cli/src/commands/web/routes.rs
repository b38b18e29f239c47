//! The routes of `/v1`, and the command that each one runs.

use super::super::Command;
use crate::exit::Failure;
use axum::{extract::Query, http::Uri};
use clap::{FromArgMatches, Subcommand};
use serde_json::{Map, Value};

/// The names and values of a request's parameters. A name may repeat.
pub(super) type Parameters = Vec<(String, String)>;

pub(super) struct Route {
    pub(super) method: &'static str,
    /// The path after `/v1/`. `{name}` stands for a parameter.
    pub(super) path: &'static str,
    /// The words after `tenure`.
    command: &'static str,
    /// The other arguments of the command that a request may give. Never list one that names a file, or that
    /// makes a GET change something.
    others: &'static str,
    /// The type that the command prints. `xtask/src/schemas.rs` reads this last column.
    pub(super) answer: &'static str,
}

const fn route(method: &'static str, [path, command, others, answer]: [&'static str; 4]) -> Route {
    Route {
        method,
        path,
        command,
        others,
        answer,
    }
}

#[rustfmt::skip]
pub(super) const ROUTES: &[Route] = &[
    route("GET", ["status", "status", "", "StatusShape"]),
    route("GET", ["primary/{service}", "primary", "", "Assignment"]),
    route("GET", ["explain/{service}", "explain", "", "Explanation"]),
    route("GET", ["what-if/node/lost/{node}", "what-if node lost", "", "Vec<Forecast>"]),
    route("GET", ["receipts", "receipts", "service limit", "Vec<Receipt>"]),
    route("GET", ["history", "history", "limit", "Vec<HistoryEntry>"]),
    route("GET", ["services", "service list", "", "Vec<Service>"]),
    route("GET", ["services/{service}", "service show", "", "ServiceShape"]),
    route("GET", ["nodes", "node list", "removed", "Vec<ListedShape>"]),
    route("GET", ["nodes/{node}", "node show", "", "NodeShape"]),
    route("GET", ["instances", "instance list", "service", "Vec<Instance>"]),
    route("GET", ["instances/{service}/{node}", "instance show", "", "Instance"]),
    route("GET", ["pins", "pin list", "", "Vec<Pin>"]),
    route("GET", ["automation", "automation show", "", "AutomationShape"]),
    route("GET", ["settings", "settings show", "", "Settings"]),
    route("GET", ["access/who", "access who", "", "Vec<Entry>"]),
    route("GET", ["raft/status", "raft status", "", "Vec<LogShape>"]),
    route("GET", ["raft/digest", "raft digest", "", "Vec<DigestShape>"]),
    route("GET", ["copies/status", "copies status", "service", "Vec<CopiesOf>"]),
    route("GET", ["copies/list", "copies list", "service after limit", "Vec<Item>"]),
    route("GET", ["copies/where", "copies where", "items service", "Vec<Item>"]),
    route("GET", ["copies/locate", "copies locate", "item service zone", "LocatedShape"]),
    route("GET", ["copies/under-replicated", "copies under-replicated", "service limit", "Vec<Item>"]),
    route("GET", ["copies/obstacles/{node}", "copies obstacles", "limit", "Vec<Obstacles>"]),
    route("GET", ["copies/rebalance", "copies rebalance --dry-run", "service", "DryRun"]),
    route("POST", ["plan", "plan", "topology remove", "PlanShape"]),
    route("POST", ["switchover/{service}", "switchover", "to reason", "Moved"]),
    route("POST", ["ack/{service}", "ack", "epoch", "AckShape"]),
    route("POST", ["pause", "pause", "service node cluster for until reason expected", "DoneShape"]),
    route("POST", ["resume", "resume", "service node cluster expected", "DoneShape"]),
];

/// The parser of all commands, without the options that choose a cluster or a login.
pub(super) fn parser() -> clap::Command {
    let mut parser = Command::augment_subcommands(clap::Command::new("tenure"));
    parser.build();
    parser
}

/// The route of a path, with the parameters in the path.
pub(super) fn find(path: &str) -> Option<(&'static Route, Parameters)> {
    let path = path.strip_prefix("/v1/")?;
    ROUTES.iter().find_map(|route| {
        let (mut given, mut found) = (path.split('/'), Vec::new());
        for part in route.path.split('/') {
            let value = given.next()?;
            match placeholder(part) {
                Some(name) => {
                    let value = percent_encoding::percent_decode_str(value).decode_utf8_lossy();
                    found.push((name.to_owned(), value.into_owned()));
                }
                None if part == value => {}
                None => return None,
            }
        }
        given.next().is_none().then_some((route, found))
    })
}

fn placeholder(part: &str) -> Option<&str> {
    part.strip_prefix('{')?.strip_suffix('}')
}

/// The parameters in a request's query and in its JSON body.
pub(super) fn parameters(uri: &Uri, body: &[u8]) -> Result<Parameters, Failure> {
    let Query(mut all) = Query::<Parameters>::try_from_uri(uri).map_err(Failure::invalid)?;
    if body.is_empty() {
        return Ok(all);
    }
    let fields: Map<String, Value> = serde_json::from_slice(body)
        .map_err(|why| Failure::invalid(format!("the body must be a JSON object: {why}")))?;
    for (name, value) in fields {
        match value {
            Value::Null => {}
            Value::String(text) => all.push((name, text)),
            Value::Bool(_) | Value::Number(_) => all.push((name, value.to_string())),
            Value::Array(_) | Value::Object(_) => {
                let why = format!("{name:?} must be a string, a number or a boolean");
                return Err(Failure::invalid(why));
            }
        }
    }
    Ok(all)
}

/// The name of an argument as a parameter.
pub(super) fn name(argument: &clap::Arg) -> &str {
    argument.get_long().unwrap_or(argument.get_id().as_str())
}

impl Route {
    /// The command line without arguments.
    pub(super) fn words(&self) -> impl Iterator<Item = &'static str> {
        ["tenure"].into_iter().chain(self.command.split(' '))
    }

    /// The definition of the command.
    pub(super) fn definition<'a>(&self, parser: &'a clap::Command) -> &'a clap::Command {
        self.words()
            .fold(parser, |at, word| at.find_subcommand(word).unwrap_or(at))
    }

    pub(super) fn in_path(&self, name: &str) -> bool {
        self.path.split('/').any(|it| placeholder(it) == Some(name))
    }

    pub(super) fn takes(&self, name: &str) -> bool {
        self.in_path(name) || self.others.split_whitespace().any(|it| it == name)
    }

    /// Parses the parameters as the command line would. No value can become an option: it follows `=` or `--`.
    pub(super) fn command(
        &self,
        parser: &mut clap::Command,
        given: &Parameters,
    ) -> Result<Command, Failure> {
        if let Some((name, _)) = given.iter().find(|(name, _)| !self.takes(name)) {
            let known = self.others.replace(' ', ", ");
            let why = format!("the parameter {name:?} is unknown; this route takes [{known}]");
            return Err(Failure::invalid(why));
        }
        let mut words: Vec<String> = self.words().map(str::to_owned).collect();
        let mut positional = vec!["--".to_owned()];
        for argument in self.definition(parser).get_arguments() {
            let is_flag = !argument.get_action().takes_values();
            for (key, value) in given.iter().filter(|(key, _)| key == name(argument)) {
                match value.as_str() {
                    _ if argument.is_positional() => positional.push(value.clone()),
                    "" | "true" if is_flag => words.push(format!("--{key}")),
                    "false" if is_flag => {}
                    _ => words.push(format!("--{key}={value}")),
                }
            }
        }
        words.extend(positional);
        let matches = parser.try_get_matches_from_mut(words);
        let parsed = matches.and_then(|mut it| Command::from_arg_matches_mut(&mut it));
        parsed.map_err(|why| {
            let text = why.to_string();
            let first = text.split("\n\n").next().unwrap_or_default();
            let words: Vec<&str> = first.split_whitespace().skip(1).collect();
            Failure::invalid(words.join(" "))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tenure_garble::{frugally, garbled_text};

    fn parsed(parser: &mut clap::Command, address: &str, body: &str) -> Option<Command> {
        let uri: Uri = address.parse().ok()?;
        let (route, mut given) = find(uri.path())?;
        given.extend(parameters(&uri, body.as_bytes()).ok()?);
        route.command(parser, &given).ok()
    }

    #[test]
    fn garbage_in_a_request_never_becomes_another_command() {
        let parser = std::cell::RefCell::new(parser());
        let (address, body) = ("/v1/switchover/a?to=id%3A7", r#"{"reason": "--to b"}"#);
        assert!(parsed(&mut parser.borrow_mut(), address, body).is_some());
        let texts = garbled_text(Just(format!("{address} {body}")).boxed());
        proptest!(|(text in texts)| {
            let (address, body) = text.split_once(' ').unwrap_or((&text, ""));
            let found = frugally(text.len(), || parsed(&mut parser.borrow_mut(), address, body));
            prop_assert!(matches!(found, None | Some(Command::Switchover(_))));
        });
    }

    #[test]
    fn every_parameter_is_an_argument_of_its_command() {
        let parser = parser();
        for route in ROUTES {
            let known: Vec<&str> = route
                .definition(&parser)
                .get_arguments()
                .map(name)
                .collect();
            let in_path = route.path.split('/').filter_map(placeholder);
            for parameter in in_path.chain(route.others.split_whitespace()) {
                assert!(known.contains(&parameter), "{}: {parameter}", route.path);
            }
        }
    }
}
