//! `cluster up`: the one command that brings any machine into its cluster.

mod founding;
mod machines;
mod moving;
mod returning;

use super::Context;
use super::join::{API_PORT, FurtherArgs, JoinArgs, MachineArgs};
use super::setup::Setup;
use crate::exit::{CommandError, Exit};
use clap::Args;
use machines::Machines;
use returning::Standing;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tenure_client::{access::Invitation, ops::OpsErrorKind};
use tenure_core::access::AccessRole;
use tenure_core::values::NodeName;

/// A cluster and its machines.
#[derive(Debug, Args)]
#[command(after_help = "\
Run this command with the same arguments on every machine, as often as you like. The first machines of
the list become servers, and all become nodes.

The machines found the cluster once each of them answers that it has none. The secret serves only
that. A machine that comes later, or was rebuilt, needs a join token from `tenure invite machine`, and
the command says so. On a machine that has joined, it starts what is not running, and follows a new
address.

The exit code is 0 if the machine is in the cluster. With --json, `changed` says whether the command
has changed anything, and the field `error` is `denied` if the machine needs a join token.

Example:
  tenure cluster up prod-1 --machines 10.0.0.1,10.0.0.2,10.0.0.3 --secret-file secret --adopt")]
pub struct UpArgs {
    /// Name of the cluster
    cluster: NodeName,
    /// IP addresses or host names of all machines, in the same order everywhere
    #[arg(long, value_name = "HOST,..", value_delimiter = ',', required = true)]
    machines: Vec<String>,
    /// File with a secret of at least 16 characters, the same on all machines; needed only to found
    /// the cluster
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// File with a join token from `tenure invite machine`; may be /dev/stdin
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// How many of the first machines become servers
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    servers: u8,
    /// IP address or host name of this machine [default: the one in the list that is its own]
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// Port for clients and agents; Raft uses the next port
    #[arg(long, default_value_t = API_PORT, value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: u16,
    /// How long to wait for the other machines of a new cluster
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = crate::args::duration)]
    wait: Duration,
    #[command(flatten)]
    machine: MachineArgs,
}

/// One run of the command.
struct Up<'a> {
    args: &'a UpArgs,
    machines: Machines,
    setup: Setup<'a>,
}

pub(super) async fn run(args: &UpArgs, context: &Context) -> Result<Exit, CommandError> {
    args.machine.check()?;
    let mut up = Up {
        args,
        machines: Machines::find(args)?,
        setup: Setup::new(context),
    };
    up.setup.home.require_rights()?;
    up.setup.awaited_nodes = args.machines.len();
    let result = up.bring_in().await;
    up.setup.report.finish(result, context)
}

impl Up<'_> {
    async fn bring_in(&mut self) -> Result<(), CommandError> {
        let token = self.args.token_file.as_deref().map(token_in).transpose()?;
        if self.has_joined()? {
            match (self.resume().await?, token) {
                (Standing::In, _) => {}
                (Standing::LacksServer(_), Some(token)) => self.join(token, false).await?,
                (Standing::LockedOut(_), Some(token)) => self.join(token, true).await?,
                (Standing::LacksServer(why) | Standing::LockedOut(why), None) => return Err(why),
            }
        } else if let Some(token) = token {
            self.join(token, false).await?;
        } else {
            self.found().await?;
        }
        self.link_server().await?;
        let own = self.machines.address.ip;
        self.setup.state_address_unless_upgrading(own).await
    }

    /// With `again`, the token replaces an identity that the cluster no longer accepts.
    async fn join(&mut self, token: String, again: bool) -> Result<(), CommandError> {
        let (invitation, mut further) = (Invitation::parse(&token)?, self.further());
        let name = further.machine.name.insert(self.name()?);
        let is_for_server = invitation.role() == AccessRole::Server;
        let fits = match invitation.successor_of() {
            Some(predecessor) => predecessor == name,
            None => !is_for_server || self.machines.is_server(self.machines.own),
        };
        if !fits {
            return Err(CommandError::invalid(format!(
                "this join token is for another machine than {name}. Get one with `{}`",
                self.invite_command()
            )));
        }
        let args = JoinArgs {
            token,
            address: Some(self.machines.own_host.clone()),
            port: is_for_server.then_some(self.args.port),
            out: None,
            again,
            spares_living: true,
            further,
        };
        self.setup.join(&args).await?;
        // A token does not name its cluster, so a mistake shows only now.
        self.has_joined().map(drop)
    }

    fn further(&self) -> FurtherArgs {
        FurtherArgs {
            node: true,
            machine: self.args.machine.clone(),
        }
    }

    fn name(&self) -> Result<NodeName, CommandError> {
        let configured = self.setup.node_files()?.1;
        let configured = configured.map(|config| config.node().clone());
        let given = configured.or_else(|| self.args.machine.name.clone());
        given.map_or_else(crate::home::host_name, Ok)
    }

    fn invite_command(&self) -> String {
        let name = self.name().map_or("NAME".to_owned(), String::from);
        match self.machines.is_server(self.machines.own) {
            true => format!("tenure invite machine {name} --as-server"),
            false => format!("tenure invite machine {name}"),
        }
    }

    /// A playbook answers this error with an invitation, without asking anybody.
    fn needs_token(&self, because: &str) -> CommandError {
        let what = format!(
            "this machine needs a join token, because {because}. Get one with `{}` on a server that works, and give it \
             with --token-file. If most servers are lost, run `tenure recover` first",
            self.invite_command()
        );
        let mut error = CommandError::new(OpsErrorKind::Denied, what);
        error.shown.advice = "Get a join token with `tenure invite machine`.";
        error
    }
}

fn token_in(file: &Path) -> Result<String, CommandError> {
    let text = std::fs::read_to_string(file).map_err(|why| {
        CommandError::invalid(format!(
            "cannot read --token-file {}: {why}",
            file.display()
        ))
    })?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}
