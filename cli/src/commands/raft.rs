//! `raft`: the servers and their log.

mod digest;

use super::{Context, stray};
use crate::{
    args,
    cluster::{Cluster, ServerReport},
    exit::{Exit, Failure},
    output::{Out, escape},
};
use clap::{Args, Subcommand};
use serde::Serialize;
use std::collections::BTreeSet;
use tenure_client::Target;
use tenure_core::{Endpoint, RecordKind, ServerId, ServerStatus, Severity};

/// The commands of `raft`.
#[derive(Debug, Subcommand)]
pub enum RaftCommand {
    /// Show the role and the log of each server
    #[command(after_help = "Example:\n  tenure raft status")]
    Status,
    /// Add a server that runs with `join = true`: first as learner, and as voter once it has caught up
    #[command(
        after_help = "Example:\n  tenure raft add 4 --raft 10.0.0.4:7401 --api 10.0.0.4:7400"
    )]
    Add(AddArgs),
    /// Change the addresses of a server that already runs at the new ones
    #[command(
        after_help = "Stop the server, change the addresses in its file, and start it. Then run this.\n\n\
                      Example:\n  tenure raft move 2 --raft 10.0.1.2:7401 --api 10.0.1.2:7400"
    )]
    Move(MoveArgs),
    /// Remove a server for good; its id is never used again
    #[command(after_help = "Example:\n  tenure raft remove 4")]
    Remove {
        /// Id of the server
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
    },
    /// Hand leadership to another voter
    #[command(after_help = "Example:\n  tenure raft transfer --to 2")]
    Transfer {
        /// Id of the new leader; default: the voter with the most complete log
        #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
        to: Option<u64>,
    },
    /// Compare the states of the servers by digest: exit code 2 when two differ at the same log entry
    #[command(after_help = "Example:\n  tenure raft digest")]
    Digest,
    /// Write a checkpoint of a server now, so that its log can shrink
    #[command(after_help = "Example:\n  tenure raft checkpoint 2")]
    Checkpoint {
        /// Id of the server
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
    },
}

/// A server to add.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// Id of the server; it was never used before
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// Address for other servers
    #[arg(long, value_name = "HOST:PORT", value_parser = args::endpoint)]
    raft: Endpoint,
    /// Address for clients
    #[arg(long, value_name = "HOST:PORT", value_parser = args::endpoint)]
    api: Endpoint,
    /// Keep the server as learner, without a vote
    #[arg(long)]
    learner: bool,
}

/// A server with new addresses.
#[derive(Debug, Args)]
pub struct MoveArgs {
    /// Id of the server
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    /// New address for other servers
    #[arg(long, value_name = "HOST:PORT", value_parser = args::endpoint)]
    raft: Endpoint,
    /// New address for clients
    #[arg(long, value_name = "HOST:PORT", value_parser = args::endpoint)]
    api: Endpoint,
}

pub(super) async fn run(command: RaftCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        RaftCommand::Status => status(context).await,
        RaftCommand::Add(args) => add(args, context).await,
        RaftCommand::Move(args) => relocate(args, context).await,
        RaftCommand::Remove { id } => remove(ServerId(id), context).await,
        RaftCommand::Transfer { to } => transfer(to.map(ServerId), context).await,
        RaftCommand::Digest => digest::run(context).await,
        RaftCommand::Checkpoint { id } => checkpoint(ServerId(id), context).await,
    }
}

/// The addresses of all admitted servers. If the cluster does not answer: those of `--server`, and those that
/// the client has learned.
async fn servers(cluster: &Cluster, context: &Context) -> Vec<Endpoint> {
    let mut found = BTreeSet::new();
    if let Ok(state) = cluster.state(&[RecordKind::Server], &[]).await {
        let admitted = state
            .servers()
            .values()
            .filter(|one| one.status == ServerStatus::Admitted);
        found.extend(admitted.map(|server| server.api.clone()));
    }
    if found.is_empty() {
        found.extend(context.global.server.iter().cloned());
        let learned = cluster.client().servers();
        found.extend(
            learned
                .iter()
                .filter_map(|server| Endpoint::new(&server.api).ok()),
        );
    }
    found.into_iter().collect()
}

/// One server of `raft status --json`. If the server does not answer, all fields but `api` and `error` are
/// null.
#[derive(Serialize)]
struct LogShape {
    api: String,
    error: Option<String>,
    server: Option<u64>,
    role: Option<String>,
    term: Option<u64>,
    leader: Option<u64>,
    last_log: Option<u64>,
    committed: Option<u64>,
    applied: Option<u64>,
    checkpoint: Option<u64>,
    purged: Option<u64>,
    pid: Option<u32>,
    version: Option<String>,
    /// When the server wrote its checkpoint, in milliseconds since 1970.
    checkpoint_ms: Option<u64>,
    /// 99 % of the latest writes of the log were durable within this many microseconds.
    sync_p99_us: Option<u64>,
    /// The problem of its log; null when there is none.
    wrong: Option<String>,
}

impl From<&ServerReport> for LogShape {
    fn from(look: &ServerReport) -> Self {
        let said = look.said.as_ref();
        let error = said.err().cloned();
        let said = said.ok();
        Self {
            api: look.api.to_string(),
            error,
            server: said.map(|said| said.server.0),
            role: said.map(|said| said.role.to_string()),
            term: said.map(|said| said.term),
            leader: said.and_then(|said| said.leader).map(|id| id.0),
            last_log: said.map(|said| said.last_log.0),
            committed: said.map(|said| said.committed.0),
            applied: said.map(|said| said.applied.0),
            checkpoint: said.map(|said| said.checkpoint.0),
            purged: said.map(|said| said.purged.0),
            pid: said.map(|said| said.pid),
            version: said.map(|said| said.version.clone()),
            checkpoint_ms: said.and_then(|said| said.checkpoint_at).map(|at| at.0),
            sync_p99_us: said.and_then(|said| said.sync_p99_us),
            wrong: None,
        }
    }
}

async fn status(context: &Context) -> Result<Exit, Failure> {
    let cluster = context.cluster().await?;
    let looks = cluster.look(&servers(&cluster, context).await).await;
    let strays = stray::find(&cluster, &looks).await;
    let mut shapes: Vec<LogShape> = looks.iter().map(Into::into).collect();
    for shape in &mut shapes {
        let own = strays.iter().find(|it| Some(it.server.0) == shape.server);
        shape.wrong = own.map(|it| it.what.to_string());
    }
    context.out.show(&shapes, || table(context.out, &shapes))?;
    let answered = shapes.iter().filter(|shape| shape.error.is_none()).count();
    let leads = shapes
        .iter()
        .any(|shape| shape.role.as_deref() == Some("leader"));
    let astray = strays.iter().any(|it| it.severity == Severity::Critical);
    Ok(
        match (
            answered == shapes.len() && strays.is_empty(),
            leads && !astray,
        ) {
            (true, true) => Exit::Ok,
            (false, true) => Exit::Warning,
            (_, false) => Exit::Critical,
        },
    )
}

fn table(out: Out, shapes: &[LogShape]) -> String {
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
    let mut grid = out.grid(&header);
    for shape in shapes {
        let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |n| n.to_string());
        let said = shape.role.clone().or_else(|| shape.error.clone());
        grid.row([
            number(shape.server),
            shape.api.clone(),
            said.unwrap_or_default(),
            number(shape.term),
            number(shape.last_log),
            number(shape.committed),
            number(shape.applied),
            number(shape.checkpoint),
            number(shape.purged),
            number(shape.pid.map(u64::from)),
        ]);
    }
    let mut text = grid.to_string();
    for shape in shapes {
        if let (Some(server), Some(wrong)) = (shape.server, &shape.wrong) {
            text.push_str(&format!("\nserver {server}: {}", escape(wrong)));
        }
    }
    text
}

/// What `raft add`, `move`, `remove`, `transfer` and `checkpoint` print with `--json`.
#[derive(Serialize)]
struct ChangeShape {
    what: String,
    server: u64,
}

fn changed(what: String, server: ServerId, context: &Context) -> Result<Exit, Failure> {
    let shape = ChangeShape {
        what,
        server: server.0,
    };
    context.out.show(&shape, || shape.what.clone())?;
    Ok(Exit::Ok)
}

async fn add(args: AddArgs, context: &Context) -> Result<Exit, Failure> {
    let AddArgs {
        id,
        raft,
        api,
        learner,
    } = args;
    let id = ServerId(id);
    let votes = context
        .cluster()
        .await?
        .admin()
        .add_server(id, raft, api, learner)
        .await?;
    let part = if votes { "a voter" } else { "a learner" };
    changed(format!("server {id} is {part}"), id, context)
}

async fn relocate(
    MoveArgs { id, raft, api }: MoveArgs,
    context: &Context,
) -> Result<Exit, Failure> {
    let (id, at) = (ServerId(id), api.clone());
    let cluster = context.cluster().await?;
    cluster.admin().move_server(id, raft, api).await?;
    changed(format!("server {id} is reached at {at}"), id, context)
}

async fn remove(id: ServerId, context: &Context) -> Result<Exit, Failure> {
    context.cluster().await?.admin().remove_server(id).await?;
    changed(
        format!("server {id} is removed; its process can be stopped"),
        id,
        context,
    )
}

async fn transfer(to: Option<ServerId>, context: &Context) -> Result<Exit, Failure> {
    let leader = context.cluster().await?.admin().transfer_leader(to).await?;
    changed(format!("server {leader} leads"), leader, context)
}

async fn checkpoint(id: ServerId, context: &Context) -> Result<Exit, Failure> {
    let applied = context
        .cluster()
        .await?
        .admin()
        .checkpoint(Target::Id(id))
        .await?;
    changed(
        format!("the checkpoint of server {id} covers the log up to entry {applied}"),
        id,
        context,
    )
}
