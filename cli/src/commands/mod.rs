//! The commands, one file each.

mod access;
mod ack;
mod automation;
mod completion;
mod copies;
mod explain;
mod history;
mod import;
mod in_sync;
mod instance;
mod join;
mod lifecycle;
mod move_primary;
mod node;
mod node_change;
mod node_remove;
mod pause;
mod pin;
mod policy;
mod primary;
mod raft;
mod receipts;
mod server;
mod service;
mod set_primary;
mod settings;
mod status;
mod stray;
mod topology;
mod until;
mod watch;
mod web;
mod what_if;

use crate::{
    agent,
    args::Global,
    context::Context,
    dev,
    exit::{Exit, Failure},
};
use clap::{Parser, Subcommand};
use tenure_core::{Node, NodeRef, Service, ServiceName, State};

/// Tenure decides which node is primary for each service, and notifies clients when that changes.
///
/// Start with `tenure dev`: three servers on this machine, with an example to look at.
#[derive(Debug, Parser)]
#[command(
    name = "tenure",
    version,
    propagate_version = true,
    max_term_width = 100
)]
#[command(after_help = "\
Exit codes: 0 ok or done; 1 warning, or the cluster rejected the command; 2 critical; 3 unknown: no
server answered, the outcome is unknown, or the arguments are invalid.

Example:
  tenure dev
  tenure status")]
pub struct Cli {
    /// The options that every command shares.
    #[command(flatten)]
    pub global: Global,
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands of `tenure`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Make this machine the first server of a new, secure cluster
    Init(join::InitArgs),
    /// Print an invite line that lets a server, node, person or program join
    Invite(access::InviteArgs),
    /// Join a cluster with the line of an invite
    Join(join::JoinArgs),
    /// List, change, renew and revoke identities
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Make, show or replace the cluster's certificate authority
    #[command(subcommand)]
    Authority(access::AuthorityCommand),
    /// Run one server of a cluster
    Server(server::ServerArgs),
    /// Run the agent of a node, which carries out the leader's decisions there
    Agent(agent::AgentArgs),
    /// Check that the state image in a data folder is readable; the server starts this
    #[command(hide = true)]
    ProbeImage(server::ProbeImageArgs),
    /// Run a small cluster on this machine, to try things out
    Dev(dev::DevArgs),
    /// Run one process of the `dev` cluster; `dev` starts this
    #[command(subcommand, hide = true)]
    DevPart(dev::DevPart),
    /// Show the leader, the servers and every problem
    Status(status::StatusArgs),
    /// Serve the live page on this machine, with your login
    Ui(web::ui::UiArgs),
    /// Print every change as it happens
    Watch(watch::WatchArgs),
    /// Print the primary of a service: its endpoint and epoch
    Primary(primary::PrimaryArgs),
    /// Move a working primary to another node, without losing a write
    Switchover(move_primary::SwitchoverArgs),
    /// Replace a failed primary
    Failover(move_primary::FailoverArgs),
    /// Explain what the leader does about a service, or why it does nothing
    Explain(explain::ExplainArgs),
    /// Predict what the leader would decide
    #[command(subcommand)]
    WhatIf(what_if::WhatIfCommand),
    /// Show the latest changes of primary and the evidence for each, newest first
    Receipts(receipts::ReceiptsArgs),
    /// Acknowledge a failover, which allows automatic failover of the service again
    Ack(ack::AckArgs),
    /// Move a node's primaries and copies to other nodes; it keeps serving as replica and peer
    #[command(after_help = "\
Tenure moves each primary by switchover, without losing a write. --wait prints each move, and the reason
when a primary does not move. Tenure copies each item to another node before this node deletes its copy. If
too few nodes are left for that, Tenure rejects the drain and names the items.

Example:
  tenure drain db-1 --wait --deadline 2m --reason 'new disks'
  tenure drain storage-1 --wait --deadline 1h")]
    Drain(lifecycle::DrainArgs),
    /// Move a node's primaries away and put it under maintenance: it gets no roles, and raises no alarm
    #[command(after_help = "\
Tenure first moves the node's primaries away, for at most --deadline. If one is left then, the node stays
draining and the exit code is 1.

Example:
  tenure maintenance db-1 --reason 'new disks'")]
    Maintenance(lifecycle::LifecycleArgs),
    /// Let a node take roles, such as after a drain or maintenance
    #[command(after_help = "Example:\n  tenure activate db-1")]
    Activate(lifecycle::LifecycleArgs),
    /// Pause automatic failover and repair for a service, a node, or the whole cluster
    Pause(pause::PauseArgs),
    /// End a pause
    Resume(pause::ResumeArgs),
    /// Show or change the settings of automatic failover: intervals, timeouts, limits
    #[command(subcommand)]
    Automation(automation::AutomationCommand),
    /// Make another instance the primary of a service whose nodes have no agents
    SetPrimary(set_primary::SetPrimaryArgs),
    /// State which instances hold every acknowledged write
    SetInSync(in_sync::SetInSyncArgs),
    /// Manage nodes: the machines that run services
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Manage services: what the nodes run
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Manage instances: one service on one node
    #[command(subcommand)]
    Instance(instance::InstanceCommand),
    /// Show, verify and rebalance the items that a service keeps on several nodes
    #[command(subcommand)]
    Copies(copies::CopiesCommand),
    /// Pin a node: keep its primaries there, or give it no new ones
    #[command(subcommand)]
    Pin(pin::PinCommand),
    /// Show the latest changes, newest first
    History(history::HistoryArgs),
    /// Show or change the settings of the cluster
    #[command(subcommand)]
    Settings(settings::SettingsCommand),
    /// Show the steps that bring the cluster to a topology file
    Plan(topology::PlanArgs),
    /// Compare the cluster with a topology file: exit code 0 when equal, 1 when not
    Diff(topology::DiffArgs),
    /// Carry out the steps that bring the cluster to a topology file
    Apply(topology::ApplyArgs),
    /// Translate the configuration of another system into Tenure's files
    #[command(subcommand)]
    Import(import::ImportCommand),
    /// Manage the servers and their log
    #[command(subcommand)]
    Raft(raft::RaftCommand),
    /// Print a completion script for a shell
    Completion(completion::CompletionArgs),
}

impl Command {
    /// Whether the command talks to a cluster with the login of this machine.
    pub fn is_client(&self) -> bool {
        !matches!(
            self,
            Self::Init(_)
                | Self::Join(_)
                | Self::Server(_)
                | Self::Agent(_)
                | Self::ProbeImage(_)
                | Self::Dev(_)
                | Self::DevPart(_)
                | Self::Completion(_)
        )
    }
}

/// Runs a subcommand and returns its exit code.
///
/// # Errors
/// [`Failure`] carries the reason and the exit code.
pub async fn run(command: Command, context: Context) -> Result<Exit, Failure> {
    match command {
        Command::Server(args) => server::run(args, context.global).await,

        Command::Init(args) => join::init(&args, &context),
        Command::Invite(args) => access::invite(args, &context).await,
        Command::Join(args) => join::join(args, &context).await,
        Command::Access(command) => access::access(command, &context).await,
        Command::Authority(command) => access::authority(command, &context).await,
        Command::Agent(args) => agent::run(args, context.global.json).await,
        Command::ProbeImage(args) => server::probe_image(&args),
        Command::Dev(args) => dev::run(args, &context).await,
        Command::DevPart(part) => dev::part(part).await,
        Command::Status(args) => status::run(args, &context).await,
        Command::Ui(args) => web::ui::run(args, &context).await,
        Command::Watch(args) => watch::run(args, &context).await,
        Command::Primary(args) => primary::run(args, &context).await,
        Command::Switchover(args) => move_primary::switchover(args, &context).await,
        Command::Failover(args) => move_primary::failover(args, &context).await,
        Command::Explain(args) => explain::run(args, &context).await,
        Command::WhatIf(command) => what_if::run(command, &context).await,
        Command::Receipts(args) => receipts::run(args, &context).await,
        Command::Ack(args) => ack::run(args, &context).await,
        Command::Drain(args) => lifecycle::drain(args, &context).await,
        Command::Maintenance(args) => lifecycle::maintenance(args, &context).await,
        Command::Activate(args) => lifecycle::activate(args, &context).await,
        Command::Pause(args) => pause::pause(args, &context).await,
        Command::Resume(args) => pause::resume(args, &context).await,
        Command::Automation(command) => automation::run(command, &context).await,
        Command::SetPrimary(args) => set_primary::run(args, &context).await,
        Command::SetInSync(args) => in_sync::run(args, &context).await,
        Command::Node(command) => node::run(command, &context).await,
        Command::Service(command) => service::run(command, &context).await,
        Command::Instance(command) => instance::run(command, &context).await,
        Command::Copies(command) => copies::run(command, &context).await,
        Command::Pin(command) => pin::run(command, &context).await,
        Command::History(args) => history::run(args, &context).await,
        Command::Settings(command) => settings::run(command, &context).await,
        Command::Plan(args) => topology::plan(args, &context).await,
        Command::Diff(args) => topology::diff(args, &context).await,
        Command::Apply(args) => topology::apply(args, &context).await,
        Command::Import(command) => import::run(&command, &context),
        Command::Raft(command) => raft::run(command, &context).await,
        Command::Completion(args) => completion::run(args),
    }
}

/// Finds a node by name or number.
///
/// # Errors
/// When the node does not exist. The error lists the nodes that do.
pub fn find_node<'a>(state: &'a State, node: &NodeRef) -> Result<&'a Node, Failure> {
    let known = || {
        state
            .nodes()
            .values()
            .filter(|node| node.is_present())
            .map(|node| &node.name)
    };
    state.find_node(node).map(AsRef::as_ref).ok_or_else(|| {
        Failure::not_found(format!(
            "there is no node {node}; there {}",
            listed(known())
        ))
    })
}

/// Finds a service by name.
///
/// # Errors
/// When the service does not exist.
pub fn find_service<'a>(state: &'a State, name: &ServiceName) -> Result<&'a Service, Failure> {
    state
        .services()
        .get(name)
        .map(AsRef::as_ref)
        .ok_or_else(|| {
            Failure::not_found(format!(
                "there is no service {name}; `tenure service list` shows all services"
            ))
        })
}

/// The end of a sentence that lists what exists. Long lists are cut.
fn listed<'a, T: ToString + 'a>(names: impl Iterator<Item = &'a T>) -> String {
    const SHOWN_MAX: usize = 12;
    let names: Vec<String> = names.map(ToString::to_string).collect();
    match names.len() {
        0 => "are none".to_owned(),
        1 => format!("is {}", names[0]),
        n if n <= SHOWN_MAX => format!("are {}", names.join(", ")),
        n => format!(
            "are {} and {} more",
            names[..SHOWN_MAX].join(", "),
            n - SHOWN_MAX
        ),
    }
}
