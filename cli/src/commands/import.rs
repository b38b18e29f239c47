//! `import`: translates the configuration of another system.

mod files;
mod live;
mod sentinel;
#[cfg(test)]
mod tests;

use crate::{
    context::Context,
    exit::{CommandError, Exit},
};
use clap::Subcommand;
use std::path::PathBuf;
use tenure_core::values::NodeName;

/// The systems whose configuration Tenure reads.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  tenure cluster import sentinel /etc/redis/sentinel.conf")]
pub enum ImportCommand {
    /// Print the topology, server and agent files that replace a Redis Sentinel setup
    #[command(after_help = "\
Use the sentinel.conf of a running Sentinel, because that file lists the current primary, the
replicas and the other Sentinels. This command asks those Sentinels which instances are up. It
changes nothing, and prints no passwords.

Example:
  tenure cluster import sentinel /etc/redis/sentinel.conf --host 10.0.0.1")]
    Sentinel {
        /// The configuration of one Sentinel
        file: PathBuf,
        /// The address of that Sentinel's machine [default: from the file]
        #[arg(long)]
        host: Option<String>,
        /// The name of the cluster
        #[arg(long, value_name = "NAME", default_value = "prod-1", value_parser = NodeName::new)]
        cluster: NodeName,
    },
}

pub(super) async fn run(command: &ImportCommand, context: &Context) -> Result<Exit, CommandError> {
    let ImportCommand::Sentinel {
        file,
        host,
        cluster,
    } = command;
    // Comments may be in any encoding.
    let name = file.display();
    let bytes = std::fs::read(file)
        .map_err(|why| CommandError::invalid(format!("cannot read {name}: {why}")))?;
    let mut setup = sentinel::parse(&String::from_utf8_lossy(&bytes), host.as_deref())
        .map_err(|why| CommandError::invalid(format!("cannot import {name}. {why}")))?;
    let notes = live::correct(&mut setup)
        .await
        .map_err(CommandError::fatal)?;
    let mut imported = files::of(&setup, cluster.as_str());
    imported.notes.splice(..0, notes);
    context.out.show(&imported, || {
        let notes = imported
            .notes
            .iter()
            .map(|note| format!("# Note: {note}\n"));
        let files = imported
            .files
            .iter()
            .map(|file| format!("\n# ==== {} ====\n{}", file.name, file.text));
        let connecting = imported
            .connecting
            .iter()
            .map(|line| format!("\n# {line}\n"));
        notes.chain(files).chain(connecting).collect()
    })?;
    Ok(Exit::Ok)
}
