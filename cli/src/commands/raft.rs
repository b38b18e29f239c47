//! `raft`: the servers and their log.

use super::{Context, status::stories};
use crate::{
    exit::{CommandError, Exit},
    output::{Out, dash},
};
use clap::{Args, Subcommand};
use tenure_client::{
    Target,
    access::Entry,
    ops::{DigestComparison, DigestView, Ops, ServerView, StatusView},
};
use tenure_core::health::Severity;
use tenure_core::values::{Endpoint, ServerId};

/// The commands of `raft`.
#[derive(Debug, Subcommand)]
pub enum RaftCommand {
    /// Show the Raft role and log position of each server
    #[command(after_help = "Example:\n  tenure raft status")]
    Status,
    /// Add a server that was started with `join = true`; it becomes a voter once it has caught up
    #[command(
        after_help = "Example:\n  tenure raft add 4 --raft 10.0.0.4:7401 --api 10.0.0.4:7400"
    )]
    Add {
        #[command(flatten)]
        server: Addresses,
        /// Keep the server as a learner, which has no vote
        #[arg(long)]
        learner: bool,
    },
    /// Tell the cluster that a server has new addresses
    #[command(
        after_help = "First stop the server, change the addresses in its server.toml, and start it again.\n\n\
                      Example:\n  tenure raft move 2 --raft 10.0.1.2:7401 --api 10.0.1.2:7400"
    )]
    Move(Addresses),
    /// Remove a server permanently; its id cannot be used again
    #[command(after_help = "Example:\n  tenure raft remove 4")]
    Remove {
        /// Id of the server
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
    },
    /// Transfer leadership to another voting server
    #[command(after_help = "Example:\n  tenure raft transfer --to 2")]
    Transfer {
        /// Id of the new leader [default: the voter with the most complete log]
        #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
        to: Option<u64>,
    },
    /// Verify that all servers have the same state, by comparing digests
    #[command(
        after_help = "The exit code is 2 if two servers differ at the same log entry.\n\nExample:\n  tenure raft digest"
    )]
    Digest,
    /// Make a server write a checkpoint now, so that it can truncate its log
    #[command(after_help = "Example:\n  tenure raft checkpoint 2")]
    Checkpoint {
        /// Id of the server
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
    },
}

/// A server and its addresses.
#[derive(Debug, Args)]
pub struct Addresses {
    /// Id of the server; a new server needs one that was never used
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// Address at which the other servers reach it
    #[arg(long, value_name = "HOST:PORT", value_parser = Endpoint::new)]
    raft: Endpoint,
    /// Address at which clients and agents reach it
    #[arg(long, value_name = "HOST:PORT", value_parser = Endpoint::new)]
    api: Endpoint,
}

pub(super) async fn run(command: RaftCommand, context: &Context) -> Result<Exit, CommandError> {
    let (ops, out) = (context.ops().await?, context.out);
    let admin = ops.client().admin();
    if let Some((server, what)) = holds_already(&command, &ops).await {
        let what = format!("Nothing changed. {what}");
        let shape = serde_json::json!({ "what": what, "server": server, "changed": false });
        return out.show(&shape, || what).map(|()| Exit::Ok);
    }
    let (server, what) = match command {
        RaftCommand::Status => {
            let status = ops.status().await?.of_servers();
            out.show(&status, || logs(out, &status))?;
            return Ok(status.status.into());
        }
        RaftCommand::Digest => {
            let all = ops.digests().await?;
            let (severity, result) = worded(DigestView::compare(&all));
            out.show(&all, || format!("{}\n\n{result}", digests(out, &all)))?;
            return Ok(severity.into());
        }
        RaftCommand::Add {
            server: Addresses { id, raft, api },
            learner,
        } => {
            let votes = admin.add_server(ServerId(id), raft, api, learner).await?;
            (
                id,
                format!(
                    "Server {id} is now a {}.",
                    if votes { "voter" } else { "learner" }
                ),
            )
        }
        RaftCommand::Move(Addresses { id, raft, api }) => {
            admin.move_server(ServerId(id), raft, api.clone()).await?;
            (id, format!("Server {id} now has the address {api}."))
        }
        RaftCommand::Remove { id } => {
            admin.remove_server(ServerId(id)).await?;
            (
                id,
                format!("Removed server {id} from the cluster. You can stop its process now."),
            )
        }
        RaftCommand::Transfer { to } => {
            let leader = admin.transfer_leader(to.map(ServerId)).await?;
            (leader.0, format!("Server {leader} is now the leader."))
        }
        RaftCommand::Checkpoint { id } => {
            let applied = admin.checkpoint(Target::Id(ServerId(id))).await?;
            (
                id,
                format!("The checkpoint of server {id} now covers the log up to entry {applied}."),
            )
        }
    };
    let shape = serde_json::json!({ "what": what, "server": server, "changed": true });
    out.show(&shape, || what).map(|()| Exit::Ok)
}

/// The server of a command whose wanted state holds, and that state in words.
async fn holds_already(command: &RaftCommand, ops: &Ops) -> Option<(u64, String)> {
    let find = async |id: u64| {
        let servers = ops.status().await.ok()?.servers;
        // Without a leader, the list may be out of date.
        servers.iter().find(|server| server.leader)?;
        let mut servers = servers.into_iter();
        Some(servers.find(|server| server.id == id))
    };
    let find_at = async |at: &Addresses| {
        let is_there =
            |now: &ServerView| now.raft == at.raft.as_str() && now.api == at.api.as_str();
        find(at.id).await?.filter(is_there)
    };
    let (id, state) = match command {
        RaftCommand::Add { server, learner } => {
            find_at(server).await.filter(|now| now.voter || *learner)?;
            (server.id, "is part of the cluster already")
        }
        RaftCommand::Move(server) => (find_at(server).await?.id, "has these addresses already"),
        RaftCommand::Transfer { to: Some(id) } => {
            find(*id).await?.filter(|now| now.leader)?;
            (*id, "is the leader already")
        }
        RaftCommand::Remove { id } => {
            // A server that was invited, but never ran, has a key and no place in the group.
            let is_valid = |entry: &Entry| {
                entry.kind == "server" && entry.name == id.to_string() && entry.standing == "valid"
            };
            let has_key = ops.who().await.is_ok_and(|all| all.iter().any(is_valid));
            (find(*id).await?.is_none() && !has_key)
                .then_some((*id, "is not part of the cluster"))?
        }
        RaftCommand::Transfer { to: None }
        | RaftCommand::Status
        | RaftCommand::Digest
        | RaftCommand::Checkpoint { .. } => return None,
    };
    Some((id, format!("Server {id} {state}.")))
}

fn logs(out: Out, status: &StatusView) -> String {
    let header = [
        "server",
        "api",
        "role",
        "term",
        "last",
        "committed",
        "applied",
        "checkpoint",
        "purged",
        "pid",
    ];
    let table = out.table(header, &status.servers, |server| {
        [
            server.id.to_string(),
            server.api.clone(),
            server.role.as_deref().unwrap_or("no answer").to_owned(),
            dash(server.term.map(tenure_core::values::InEra::from)),
            dash(server.last_log),
            dash(server.committed),
            dash(server.applied),
            dash(server.checkpoint),
            dash(server.purged),
            dash(server.pid),
        ]
    });
    format!("{table}\n\n{}", stories(out, &status.stories))
}

fn worded(comparison: DigestComparison) -> (Severity, &'static str) {
    match comparison {
        DigestComparison::Equal => (Severity::Ok, "All servers have the same state."),
        DigestComparison::PartlyCompared => (
            Severity::Warning,
            "Some servers were not compared, because they did not answer or were at another log entry.",
        ),
        DigestComparison::NothingCompared => (
            Severity::Unknown,
            "Nothing was compared, because no two servers answered for the same log entry.",
        ),
        DigestComparison::Different => (
            Severity::Critical,
            "Two servers have different states. See docs/runbook/server-data.md.",
        ),
    }
}

fn digests(out: Out, all: &[DigestView]) -> String {
    out.table(
        ["server", "api", "applied", "revision", "digest"],
        all,
        |server| {
            let said = dash(server.digest.as_ref().or(server.error.as_ref()));
            [
                dash(server.server),
                server.api.clone(),
                dash(server.applied),
                dash(server.revision),
                said,
            ]
        },
    )
}
