//! `cluster may-stop`: tells a script whether it may reboot a machine.

use super::Context;
use crate::{
    exit::{CommandError, Exit},
    home::Home,
    output::{escape, lines},
};
use clap::Args;
use tenure_core::records::NodeRef;
use tenure_core::values::ServerId;

/// What is to stop.
#[derive(Debug, Args)]
#[command(after_help = "\
Without --node and --id, this command asks about the server and the agent of this machine. By
default, a primary on the node is moved when its agent stops. The answer reserves nothing.
To let machines take turns, use `tenure node patch`.

The exit code is 0 if the servers would keep their quorum and every service would keep working. It
is 1 if they would not or if that is uncertain, and 3 if no server answers.

Example:
  tenure cluster may-stop --wait
  tenure cluster may-stop --node db-1 --id 2")]
pub struct MayStopArgs {
    /// Name of a node
    #[arg(long)]
    node: Option<NodeRef>,
    /// Id of a server
    #[arg(long)]
    id: Option<u64>,
    /// Wait until it is safe to stop, for at most --deadline
    #[arg(long)]
    wait: bool,
}

pub(super) async fn run(args: MayStopArgs, context: &Context) -> Result<Exit, CommandError> {
    let (server, node) = match (args.id, args.node) {
        (None, None) => of_this_machine()?,
        (id, node) => (id.map(ServerId), node),
    };
    let ops = context.ops().await?;
    let mut view = ops.may_stop(server, node.as_ref()).await?;
    while args.wait && !view.may_stop && context.looks_again().await {
        view = ops.may_stop(server, node.as_ref()).await?;
    }
    context.out.show(&view, || match view.may_stop {
        true => "yes".to_owned(),
        false => lines(
            view.obstacles
                .iter()
                .map(|obstacle| escape(&format!("no: {obstacle}"))),
        ),
    })?;
    Ok(Exit::ok_if(view.may_stop))
}

pub(super) fn of_this_machine() -> Result<(Option<ServerId>, Option<NodeRef>), CommandError> {
    let home = Home::find();
    let there = |file: std::path::PathBuf| file.exists().then_some(file);
    let server = there(home.server()).map(|file| tenure_server::ServerConfig::load(&file));
    let agent = there(home.agent()).map(|file| tenure_agent::AgentConfig::load(&file));
    match (
        server.transpose().map_err(CommandError::invalid)?,
        agent.transpose().map_err(CommandError::invalid)?,
    ) {
        (None, None) => Err(CommandError::invalid(format!(
            "{} has neither server.toml nor agent.toml. Say what is to be stopped with --node or --id",
            home.config.display()
        ))),
        (server, agent) => Ok((
            server.map(|config| config.server()),
            agent.map(|config| config.node().into()),
        )),
    }
}
