//! The commands. Each parses its arguments, calls `tenure_client::ops`, and prints the result.

mod access;
mod address;
mod adopt;
mod backup;
mod balance;
mod check;
mod cluster;
mod copies;
mod helper;
mod import;
mod instance;
mod join;
mod leave;
mod lifecycle;
mod local_server;
mod look;
mod manual;
mod may_stop;
mod move_primary;
mod node;
mod patch;
mod pause;
mod raft;
mod receipts;
mod recover;
mod rehearse;
mod replace;
mod reseed;
mod restart;
mod server;
mod service;
mod setup;
mod status;
mod support;
mod ui;
mod up;
mod verify;
mod watch;

use crate::{
    agent,
    args::Global,
    context::Context,
    dev,
    exit::{CommandError, Exit},
    output,
};
use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;

/// Tenure: automatic failover for PostgreSQL, MySQL and Redis, and roles for your own services
#[derive(Debug, Parser)]
#[command(
    name = "tenure",
    version,
    max_term_width = 100,
    arg_required_else_help = true
)]
#[command(after_help = "\
To try Tenure, run `tenure dev`, which starts a small cluster on this machine and kills one of its machines.
`tenure help COMMAND` shows the options of a command, and an example.

Exit codes:
  0  OK, or the command succeeded
  1  warning, or the cluster rejected the command
  2  critical
  3  no server answered, the outcome is unknown, or the arguments are invalid")]
pub struct Cli {
    /// Print a completion script for a shell
    #[arg(long, value_name = "SHELL", exclusive = true)]
    completion: Option<Shell>,
    /// The subcommand to run.
    #[command(subcommand)]
    command: Option<Command>,
    /// The options that every command shares.
    #[command(flatten)]
    pub global: Global,
}

impl Cli {
    /// How many threads the command's runtime needs. None for one on each core.
    pub fn threads(&self) -> Option<usize> {
        matches!(self.command, Some(Command::Proxy(_))).then(crate::proxy::threads)
    }
}

/// The heading of each group in the help, by the first command of the group.
const GROUPS: [(&str, &str); 4] = [
    ("status", "Inspect"),
    ("switchover", "Control failover"),
    ("node", "Manage"),
    ("dev", "Set up and run"),
];

/// The commands of `tenure`, in the order of the help.
#[derive(Debug, Subcommand)]
enum Command {
    /// Show the health of the cluster, with its primaries, servers and problems
    Status(status::StatusArgs),
    /// Print the address of a service's primary
    Primary(look::PrimaryArgs),
    /// Explain what Tenure is doing about a service, or why a failover is blocked
    Explain(look::ExplainArgs),
    /// Predict what would happen if a node or a zone failed now
    WhatIf(look::WhatIfArgs),
    /// Show the record of each failover and switchover
    Receipts(receipts::ReceiptsArgs),
    /// Show who changed what, newest first
    History(look::HistoryArgs),
    /// Short for `cluster watch`
    #[command(hide = true)]
    Watch(watch::WatchArgs),
    /// Check this machine's configuration, disk, clock, databases and network
    Check(check::CheckArgs),
    /// Collect diagnostics for a bug report, without secrets
    Support(support::SupportArgs),
    /// Serve the web UI on this machine, using your credentials
    Ui(ui::UiArgs),

    /// Move a working primary to another node, without losing a write
    Switchover(move_primary::SwitchoverArgs),
    /// Replace a failed primary
    Failover(move_primary::FailoverArgs),
    /// Test a switchover or failover on a healthy service, and measure the outage
    Rehearse(rehearse::RehearseArgs),
    /// Pause automatic failover and repair for a service, a node, or the whole cluster
    Pause(pause::PauseArgs),
    /// Resume automatic failover and repair after a pause
    Resume(pause::ResumeArgs),

    /// List, patch, drain, pin, add and remove nodes (the machines that run your services)
    #[command(subcommand, after_help = node::WHICH)]
    Node(node::NodeCommand),
    /// List, add, start and configure services, and review failovers
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Store files and Git repositories with copies on several nodes
    #[command(subcommand)]
    Copies(copies::CopiesSubcommand),
    /// Bring machines up, and manage cluster settings, topology files and upgrades
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Manage Tenure's own servers and their Raft log
    #[command(subcommand)]
    Raft(raft::RaftCommand),
    /// Manage users, permissions and the certificate authority (CA)
    #[command(subcommand)]
    Access(access::AccessSubcommand),

    /// Back up Tenure's own state to a file, or verify a backup
    Backup(backup::BackupArgs),
    /// Recover the cluster after most or all of Tenure's servers are lost
    Recover(recover::RecoverArgs),
    /// Run a small cluster on this machine, and watch a failover
    Dev(dev::DevArgs),
    /// Run one process of the `dev` cluster; `dev` starts this
    #[command(subcommand, hide = true)]
    DevPart(dev::DevPart),
    /// Make this machine the first server of a new, secure cluster
    Init(join::InitArgs),
    /// Create a join token for a server, node or user
    Invite(access::InviteArgs),
    /// Join a cluster with a token from `tenure invite`
    Join(join::JoinArgs),
    /// Find the database on this node, and configure the agent to manage it
    Adopt(adopt::AdoptArgs),
    /// Run a Tenure server; the servers elect a leader, which decides on failovers
    Server(server::ServerArgs),
    /// Run the agent, which monitors, promotes and fences the databases on this node
    Agent(agent::AgentArgs),
    /// Run this node's proxies; the package or the agent starts this
    #[command(hide = true)]
    Proxy(crate::proxy::ProxyArgs),
    /// Do one task on the files of a database for the agent; systemd starts this
    #[command(hide = true)]
    Helper,
    /// Run a program on one machine at a time, with the others as standbys
    Run(crate::run::RunArgs),
    /// Write the man pages into a directory; the packages have them
    #[command(hide = true)]
    Manual {
        /// An existing directory
        directory: std::path::PathBuf,
    },
    /// Check that the state image in a data directory is readable; the server starts this
    #[command(hide = true)]
    ProbeImage(server::ProbeImageArgs),
}

/// The parser of the command line. clap knows no groups of commands, so this writes their list.
pub fn parser() -> clap::Command {
    let cli = Cli::command();
    let mut list = String::new();
    for command in cli
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
    {
        let (name, about) = (
            command.get_name(),
            command.get_about().cloned().unwrap_or_default(),
        );
        if let Some((_, heading)) = GROUPS.iter().find(|(first, _)| *first == name) {
            list += &format!("\n{heading}:\n");
        }
        list += &format!("  {name:<12}{about}\n");
    }
    cli.help_template(format!(
        "{{about}}\n\nUsage: tenure COMMAND [OPTIONS]\n{list}\nOptions:\n{{options}}{{after-help}}"
    ))
}

/// Runs a command and returns its exit code.
///
/// # Errors
/// [`CommandError`] carries the reason and the exit code.
pub async fn run(cli: Cli, context: &Context) -> Result<Exit, CommandError> {
    let Some(command) = cli.command else {
        let shell = cli.completion.ok_or_else(|| {
            CommandError::invalid("no command was given. `tenure --help` lists the commands")
        })?;
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut parser(), "tenure", &mut script);
        return output::raw(&String::from_utf8_lossy(&script)).map(|()| Exit::Ok);
    };
    match command {
        Command::Status(args) => status::run(args, context).await,
        Command::Primary(args) => look::primary(args, context).await,
        Command::Explain(args) => look::explain(args, context).await,
        Command::WhatIf(args) => look::what_if(args, context).await,
        Command::Receipts(args) => receipts::run(args, context).await,
        Command::History(args) => look::history(args, context).await,
        Command::Watch(args) => watch::run(args, context).await,
        Command::Check(args) => check::run(args, context).await,
        Command::Support(args) => support::run(args, context).await,
        Command::Rehearse(args) => rehearse::run(args, context).await,
        Command::Adopt(args) => handed_over(adopt::run(args, context).await),
        Command::Manual { directory } => clap_mangen::generate_to(Cli::command(), &directory)
            .map(|()| Exit::Ok)
            .map_err(|why| {
                CommandError::local(format!("cannot write to {}: {why}", directory.display()))
            }),
        Command::Ui(args) => ui::run(args, context).await,
        Command::Switchover(args) => move_primary::switchover(args, context).await,
        Command::Failover(args) => move_primary::failover(args, context).await,
        Command::Pause(args) => pause::pause(args, context).await,
        Command::Resume(args) => pause::resume(args, context).await,
        Command::Node(command) => node::run(command, context).await,
        Command::Service(command) => service::run(command, context).await,
        Command::Copies(command) => copies::run(command, context).await,
        Command::Cluster(command) => cluster::run(command, context).await,
        Command::Raft(command) => raft::run(command, context).await,
        Command::Access(command) => access::access(command, context).await,
        Command::Backup(args) => backup::backup(args, context).await,
        Command::Recover(args) if args.drill => recover::run(args, context).await,
        Command::Recover(args) => handed_over(recover::run(args, context).await),
        Command::Dev(args) => dev::run(args, context).await,
        Command::DevPart(part) => dev::part(part).await,
        Command::Init(args) => handed_over(join::init(&args, context).await),
        Command::Invite(args) => access::invite(args, context).await,
        Command::Join(args) => handed_over(join::join(args, context).await),
        Command::Server(args) => server::run(args, context.out.json).await,
        Command::Agent(args) => agent::run(args, context.out.json).await,
        Command::Proxy(args) => crate::proxy::run(args, context.out.json).await,
        Command::Helper => helper::run().await,
        Command::Run(args) => crate::run::run(args, context).await,
        Command::ProbeImage(args) => server::probe_image(&args),
    }
}

/// Ends a command that writes this machine's files. One that failed may have written some of them.
fn handed_over(ended: Result<Exit, CommandError>) -> Result<Exit, CommandError> {
    let handed = crate::home::Home::find().hand_over();
    ended.and_then(|exit| handed.map(|()| exit))
}
