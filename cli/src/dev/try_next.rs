//! Suggests commands to try next, ready to paste.

use super::{store, view::View};
use std::{ffi::OsStr, path::Path};
use tenure_core::{Assignment, NodeId, State};

/// How this program was started. The suggested commands start the same way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invocation {
    /// The program, quoted for the shell, with `--server` if needed.
    tenure: String,
    /// The topology file of the example.
    topology: String,
}

impl Invocation {
    /// The command that serves the page.
    pub fn ui(&self) -> String {
        format!("{} ui", self.tenure)
    }

    /// Adds the login of a secure cluster.
    pub fn with_login(mut self, login: Option<&Path>) -> Self {
        if let Some(login) = login {
            self.tenure += &format!(" --login {}", shell(&login.to_string_lossy()));
        }
        self
    }

    /// `program` is the name as it was typed. `servers` is None for the default servers.
    pub fn new(program: Option<&OsStr>, servers: Option<&str>, topology: &Path) -> Self {
        let program = program.map_or_else(|| "tenure".into(), |program| program.to_string_lossy());
        let mut tenure = shell(&program);
        if let Some(servers) = servers {
            tenure.push_str(&format!(" --server {servers}"));
        }
        Self {
            tenure,
            topology: shell(&topology.to_string_lossy()),
        }
    }
}

/// Quotes the text as one word of a shell.
fn shell(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=@%+".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Three suggestions, each with its commands.
pub fn suggestions(
    invocation: &Invocation,
    view: &View,
    state: &State,
) -> [(String, Vec<String>); 3] {
    let Invocation { tenure, topology } = invocation;
    let name = view.kind.name();
    let primary = store::primary(view, state);
    let fail = match primary.as_ref().and_then(|(_, pid)| *pid) {
        Some(pid) => format!("kill -9 {pid}"),
        None => format!("({name} has no primary at the moment)"),
    };
    let mut moves: Vec<String> = Vec::new();
    moves.extend(other(view, state).map(|node| format!("{tenure} switchover {name} --to {node}")));
    moves.push(format!("{tenure} explain {name}"));
    moves.extend(primary.map(|(node, _)| format!("{tenure} what-if node lost {node}")));
    let kill = match (view.leader, view.leader_pid()) {
        (Some(_), Some(pid)) => format!("kill -9 {pid}"),
        (_, None) | (None, Some(_)) => "(there is no leader at the moment)".to_owned(),
    };
    [
        (
            format!("1. In a second terminal: kill {name}'s primary, then show the receipt:"),
            vec![fail, format!("{tenure} receipts {name}")],
        ),
        (
            "2. Move the primary; explain its state; predict the loss of its node:".to_owned(),
            moves,
        ),
        (
            "3. Kill the leader of the servers; edit and apply the topology file:".to_owned(),
            vec![kill, format!("{tenure} apply -f {topology} --yes")],
        ),
    ]
}

/// The last in-sync replica, as the target of a switchover.
fn other(view: &View, state: &State) -> Option<String> {
    let now: &Assignment = state.assignment(&view.kind.service())?;
    let primary = now.primary.map(|member| member.node);
    let mut others = now.in_sync.iter().filter(|node| Some(**node) != primary);
    let other: &NodeId = others.next_back()?;
    let node = state.nodes().get(other)?;
    Some(node.name.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::kind::Kind;

    #[test]
    fn a_quoted_argument_is_one_shell_word() {
        let table = [
            ("target/release/tenure", "target/release/tenure"),
            ("/my programs/tenure", "'/my programs/tenure'"),
            ("it's", r"'it'\''s'"),
            ("", "''"),
            ("a;b", "'a;b'"),
        ];
        for (text, quoted) in table {
            assert_eq!(shell(text), quoted);
        }
    }

    #[test]
    fn the_servers_are_named_where_they_are_not_the_default() {
        let topology = Path::new("/t/topology.toml");
        let plain = Invocation::new(Some(OsStr::new("target/release/tenure")), None, topology);
        let other = Invocation::new(None, Some("127.0.0.1:5"), topology);
        let asks = |invocation| {
            suggestions(&invocation, &View::new(&[], Kind::Redis), &State::default())[0].1[1]
                .clone()
        };
        assert_eq!(asks(plain), "target/release/tenure receipts redis-server");
        let elsewhere = "tenure --server 127.0.0.1:5 receipts redis-server";
        assert_eq!(asks(other), elsewhere);
    }
}
