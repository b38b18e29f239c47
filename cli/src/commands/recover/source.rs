//! Reads the state from which a cluster is restored.

use super::RecoverArgs;
use crate::commands::{address::Address, backup::passphrase, join};
use crate::{exit::CommandError, home::Home};
use std::io::Write as _;
use std::path::Path;
use tenure_client::{Client, ops::topology};
use tenure_core::values::{Era, NodeName};
use tenure_server::{Backup, KeySource, RestorePlan, ServerConfig};

/// Reads what is to be restored. `config` is that of this machine's server, from `file`.
pub(super) async fn open(
    args: &RecoverArgs,
    config: Option<&ServerConfig>,
    file: &Path,
) -> Result<(Backup, KeySource), CommandError> {
    let source = args
        .source
        .as_deref()
        .or(config.map(ServerConfig::data_dir));
    let source = source.ok_or_else(|| {
        CommandError::invalid(format!(
            "there is nothing to restore from, because {} does not exist. Run this command on a machine \
             whose server has survived, or name a backup file",
            file.display()
        ))
    })?;
    // Whoever can replace a backup could put the directory of a cluster of their own in its place.
    let is_directory = args.directory || Some(source) == config.map(ServerConfig::data_dir);
    if source.is_dir() && !is_directory {
        return Err(CommandError::invalid(format!(
            "{} is a directory, not a backup. If you expected a backup, find out who has replaced it. To restore a \
             data directory that you trust, add --directory",
            source.display()
        )));
    }
    let cluster = config
        .map(ServerConfig::cluster)
        .or(args.cluster.as_ref().map(NodeName::as_str));
    let keys_file = if is_directory {
        Some(ServerConfig::ca_keys_file_in(source))
    } else {
        config
            .filter(|_| args.drill)
            .map(ServerConfig::ca_keys_file)
    };
    let read_keys = |file: std::path::PathBuf| {
        let _as_owner = Home::find().act_as_server(&file)?;
        KeySource::read(&file).map_err(CommandError::fatal)
    };
    let keys = KeySource {
        passphrase: passphrase(args.passphrase_file.as_ref())?,
        at_hand: keys_file.map(read_keys).transpose()?.flatten(),
        is_new: args.new_ca || (config.is_none() && is_topology(source)),
    };
    let backup = match is_directory {
        true => {
            let _as_owner = Home::find().act_as_server(source)?;
            Backup::of_directory(source)
                .await
                .map_err(CommandError::fatal)?
        }
        false => read_file(source, cluster)?,
    };
    Ok((backup, keys))
}

/// The state of a server that is running, and so has its directory locked.
pub(super) async fn of_running(server: &Client) -> Result<Backup, CommandError> {
    let mut file = tempfile::NamedTempFile::with_prefix("tenure-").map_err(CommandError::local)?;
    let write = |bytes: &[u8]| file.write_all(bytes).map_err(CommandError::local);
    server.admin().backup(None, write).await?;
    Backup::read(file.path()).map_err(CommandError::fatal)
}

fn is_topology(source: &Path) -> bool {
    source
        .extension()
        .is_some_and(|extension| extension == "toml")
}

fn read_file(source: &Path, cluster: Option<&str>) -> Result<Backup, CommandError> {
    if !is_topology(source) {
        return Backup::read(source).map_err(CommandError::fatal);
    }
    let cluster = cluster.ok_or_else(|| {
        CommandError::invalid(
            "a topology file does not contain the name of its cluster. Give it with --cluster",
        )
    })?;
    let name = source.display().to_string();
    let text = std::fs::read_to_string(source).map_err(|why| {
        CommandError::invalid(format!("cannot read the topology file {name}: {why}"))
    })?;
    RestorePlan::of_topology(cluster, &topology::parse(&name, &text)?)
        .map_err(CommandError::invalid)
}

/// The configuration of a server with an id that no earlier server had.
pub(super) fn new_config(
    args: &RecoverArgs,
    home: &Home,
    backup: &Backup,
) -> Result<String, CommandError> {
    let address = args.address.as_deref().ok_or_else(|| {
        CommandError::invalid(
            "this machine has no server.toml yet. Give its IP address with --address",
        )
    })?;
    let address = Address::find(Some(address), &[])?;
    join::check_server_ports(&address, args.port)?;
    let id = Era(backup.state.era().0 + 1).first_server();
    Ok(
        join::server_text(home, &backup.label.cluster, id.0, &address, args.port)?
            + "join = true\n",
    )
}
