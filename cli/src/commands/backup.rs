//! `backup` and `restore`.

use super::{Context, cluster::agreed, join};
use crate::{
    exit::{CommandError, Exit},
    home::Home,
    output::{self, lines},
};
use clap::Args;
use serde::Serialize;
use std::path::{Path, PathBuf};
use tenure_client::ops::topology;
use tenure_core::{
    Era, NodeName, Note, State, Timestamp,
    access::Principal,
    wording::{counted, listed},
};
use tenure_server::{Authenticity, Backup, KeySource, NewBackup, RestorePlan, ServerConfig};

/// A backup to write, or to check.
#[derive(Debug, Args)]
#[command(after_help = "\
A backup contains Tenure's own state, which is the services, policies, nodes, permissions and the
catalog of stored items. It contains none of the data in your databases or on your storage nodes.

The backup is verified before it is saved under the given name. This command works even if the
servers have no quorum, or their disks are full or gone.

Example:
  tenure backup tenure.backup --passphrase-file passphrase
  tenure backup --check tenure.backup --passphrase-file passphrase")]
pub struct BackupArgs {
    /// The backup file to write, or to verify
    file: PathBuf,
    /// Authenticate the backup with the passphrase in this file, and include the CA's key,
    /// encrypted
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Verify an existing backup, which needs no cluster; only the passphrase shows a deliberate
    /// change
    #[arg(long)]
    check: bool,
}

/// A cluster to restore.
#[derive(Debug, Args)]
#[command(after_help = "\
Use this command when a majority of Tenure's servers is lost for good. Stop the server on this
machine first. It becomes the cluster's only server, and asks the agents which nodes are primary
now. The command shows its plan and asks before it changes anything.

Agents know only the addresses of the old servers, so restore at one of those addresses.
docs/guides/disaster-recovery.md walks through each case.

Example:
  tenure restore
  tenure restore tenure.backup --passphrase-file passphrase --drill
  tenure restore tenure.backup --passphrase-file passphrase --address 10.0.0.1
  tenure restore topology.toml --cluster prod-1 --address 10.0.0.1")]
pub struct RestoreArgs {
    /// A backup, or a topology file that ends in .toml [default: this server's data directory]
    source: Option<PathBuf>,
    /// Accept another data directory as the source, although nothing can prove that it is genuine
    #[arg(long, requires = "source")]
    directory: bool,
    /// The server's configuration file; it is written if it is missing [default: that of
    /// `tenure init`]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// IP address or host name at which other machines reach this one; needed if there is no
    /// server.toml
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// Port for clients and agents, if there is no server.toml; Raft uses the next port
    #[arg(long, default_value_t = join::API_PORT, value_parser = clap::value_parser!(u16).range(1..65_535))]
    port: u16,
    /// Name of the cluster; needed to restore from a topology file if there is no server.toml
    #[arg(long, value_name = "NAME")]
    cluster: Option<NodeName>,
    /// File with the passphrase of the backup
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Create a new CA because the old one's key is lost; every node and user must join again
    #[arg(long)]
    new_ca: bool,
    /// Only test the backup on a temporary server that talks to nobody; this is safe beside a
    /// running cluster
    #[arg(long, requires = "source", conflicts_with_all = ["address", "port"])]
    pub(super) drill: bool,
    /// Restore without asking
    #[arg(short, long)]
    yes: bool,
}

/// What a backup holds.
#[derive(Serialize)]
struct Contents {
    cluster: String,
    current_at_ms: Option<Timestamp>,
    revision: u64,
    nodes: usize,
    services: usize,
    has_ca_key: bool,
}

impl Contents {
    fn of(Backup { label, state, .. }: &Backup) -> Self {
        Self {
            cluster: label.cluster.clone(),
            current_at_ms: label.current_at,
            revision: state.revision().0,
            nodes: state
                .nodes()
                .values()
                .filter(|node| node.is_present())
                .count(),
            services: state.services().len(),
            has_ca_key: !label.keys.is_empty() && !state.access().cas.is_empty(),
        }
    }

    fn text(&self) -> String {
        let Self {
            cluster,
            revision,
            nodes,
            services,
            ..
        } = self;
        let time = self
            .current_at_ms
            .map(|time| format!(" as of {time}"))
            .unwrap_or_default();
        output::escape(&format!(
            "cluster {cluster}{time} (revision {revision}), with {} and {}",
            counted(nodes, "node"),
            counted(services, "service")
        ))
    }
}

fn passphrase(file: Option<&PathBuf>) -> Result<Option<String>, CommandError> {
    file.map(|file| tenure_server::passphrase(file))
        .transpose()
        .map_err(CommandError::invalid)
}

pub(super) async fn backup(args: BackupArgs, context: &Context) -> Result<Exit, CommandError> {
    let passphrase = passphrase(args.passphrase_file.as_ref())?;
    if !args.check {
        if args.file == Path::new("-") {
            return Err(CommandError::invalid(
                "a backup cannot go to standard output, because it is read back and verified. Give a file name",
            ));
        }
        let mut new = NewBackup::create(&args.file).map_err(CommandError::local)?;
        let admin = context.ops().await?.client().admin();
        admin
            .backup(passphrase.as_deref(), |bytes| {
                new.write(bytes).map_err(CommandError::local)
            })
            .await?;
        let label = new.finish(drop).map_err(CommandError::local)?;
        if let Some(current_at) = label.current_at.filter(|_| !label.may_be_stale)
            && let Err(why) = admin.confirm_backup(current_at).await
        {
            output::remark(&format!(
                "The backup is saved, but `tenure status` may go on asking for one, because no server has learned of it: {why}"
            ));
        }
    }
    let backup = Backup::read(&args.file).map_err(CommandError::fatal)?;
    if let Some(passphrase) = &passphrase {
        tenure_server::authenticate_backup(&backup, passphrase).map_err(CommandError::fatal)?;
    }
    let contents = Contents::of(&backup);
    context.out.show(&contents, || {
        let file = args.file.display();
        let contents = contents.text();
        if args.check && passphrase.is_none() {
            format!(
                "{file} has the right checksums, but without a passphrase this check cannot tell whether somebody has \
                 changed it. It claims to be a backup of {contents}."
            )
        } else if args.check {
            format!("{file} is intact. It is a backup of {contents}.")
        } else {
            format!("Wrote {file}, and verified that it is intact. It is a backup of {contents}.")
        }
    })?;
    if backup.label.may_be_stale {
        output::remark(
            "The server had no quorum, so this backup may lack the latest changes. Keep your earlier backups.",
        );
    }
    if !contents.has_ca_key && !backup.state.access().cas.is_empty() {
        output::remark(
            "This backup does not include the CA's key, without which every node and user must join again \
             after a restore. Back up with --passphrase-file, or keep a copy of access/ca.pem from a \
             server's data directory.",
        );
    }
    Ok(Exit::Ok)
}

pub(super) async fn restore(args: RestoreArgs, context: &Context) -> Result<Exit, CommandError> {
    let home = Home::find();
    let file = args.config.clone().unwrap_or_else(|| home.server());
    let config = file
        .exists()
        .then(|| ServerConfig::load(&file))
        .transpose()
        .map_err(CommandError::invalid)?;
    let (backup, keys) = open_source(&args, config.as_ref(), &file).await?;
    if args.drill {
        return drill(backup, &keys, context).await;
    }
    let mut plan = vec![format!(
        "This will restore {}.",
        Contents::of(&backup).text()
    )];
    let (config, text) = match config {
        Some(config) => (config, None),
        None => {
            let text = new_config(&args, &home, &backup)?;
            (
                ServerConfig::parse(&file, &text).map_err(CommandError::invalid)?,
                Some(text),
            )
        }
    };
    let actor = actor(context);
    let (server, is_secure) = (config.server(), config.is_secure() || keys.is_new);
    let data_dir = config.data_dir().to_owned();
    // Only root may be able to read the keys in another directory.
    let as_owner = home.act_as_owner(keys.file.as_deref().unwrap_or(&data_dir))?;
    let recovery = RestorePlan::plan(config, backup, &keys, actor)
        .await
        .map_err(CommandError::fatal)?;
    drop(as_owner);
    plan.push(format!(
        "Server {server} at {} becomes the only server. Whatever is in its data directory now is kept in {}.",
        recovery.api(),
        recovery.aside.display()
    ));
    plan.extend(consequences(&recovery, is_secure));
    plan.iter().for_each(|line| output::remark(line));
    if !args.yes && !agreed("this restore")? {
        output::remark("Nothing was changed.");
        return Ok(Exit::Warning);
    }
    let as_owner = home.act_as_owner(&data_dir)?;
    recovery.carry_out().await.map_err(CommandError::fatal)?;
    drop(as_owner);
    // Half a file would make the next attempt fail, so it is replaced in one step.
    let written = text.map(|text| tenure_host::secret::write(&file, text.as_bytes()));
    written.transpose().map_err(CommandError::local)?;
    let shape = serde_json::json!({ "server": server, "revision": recovery.state.revision(), "plan": plan });
    context.out.show(&shape, || next_steps(&home))?;
    Ok(Exit::Ok)
}

/// Reads what is to be restored. `config` is that of this machine's server, from `file`.
async fn open_source(
    args: &RestoreArgs,
    config: Option<&ServerConfig>,
    file: &Path,
) -> Result<(Backup, KeySource), CommandError> {
    let source = args
        .source
        .as_deref()
        .or(config.map(ServerConfig::data_dir));
    let source = source.ok_or_else(|| {
        CommandError::invalid(format!(
            "there is nothing to restore from, because {} does not exist. Name a backup file, or give the \
             server's configuration with --config",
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
    let keys = KeySource {
        passphrase: passphrase(args.passphrase_file.as_ref())?,
        file: keys_file,
        is_new: args.new_ca || (config.is_none() && is_topology(source)),
    };
    let backup = match is_directory {
        true => {
            let _as_owner = Home::find().act_as_owner(source)?;
            Backup::of_directory(source)
                .await
                .map_err(CommandError::fatal)?
        }
        false => read_file(source, cluster)?,
    };
    Ok((backup, keys))
}

async fn drill(backup: Backup, keys: &KeySource, context: &Context) -> Result<Exit, CommandError> {
    let contents = Contents::of(&backup);
    // The directory gets the CA's key, so it must be deleted after an interrupt too.
    let interrupt = crate::signals::interrupt()?;
    let directory = tempfile::TempDir::with_prefix("tenure-drill-").map_err(CommandError::local)?;
    let data = directory.path().join("server");
    let restored = tokio::select! {
        restored = RestorePlan::drill(backup, keys, &data) => restored.map_err(CommandError::fatal)?,
        () = interrupt => return Err(CommandError::fatal("the drill was interrupted, and has changed nothing")),
    };
    directory.close().map_err(CommandError::local)?;
    let mut report = what_comes_back(&restored, keys.is_new);
    let needs_local_key = keys.passphrase.is_none() && !restored.state.access().cas.is_empty();
    if needs_local_key {
        report.push(
            "You will need a copy of access/ca.pem, which this drill has taken from this machine. To do without it, \
             back up and drill with --passphrase-file.".to_owned(),
        );
    }
    let shape = serde_json::json!({ "backup": contents, "report": report });
    context.out.show(&shape, || {
        format!(
            "The drill has passed. A temporary server has restored {}, and was deleted again.\nIn a real restore:\n{}",
            contents.text(),
            lines(report.iter().map(|line| format!("- {}", output::escape(line))))
        )
    })?;
    Ok(Exit::ok_if(!needs_local_key))
}

/// What to do after a restore.
fn next_steps(home: &Home) -> String {
    lines([
        "The cluster's state is restored. Next, start the server:",
        &format!("  {}", home.start("server")),
        "Then create a join token for two more servers:",
        "  tenure invite server --uses 2",
    ])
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
fn new_config(args: &RestoreArgs, home: &Home, backup: &Backup) -> Result<String, CommandError> {
    let address = args.address.as_deref().ok_or_else(|| {
        CommandError::invalid(
            "this machine has no server.toml yet. Give its IP address with --address",
        )
    })?;
    let address = super::address::Address::find(Some(address), &[])?;
    join::check_server_ports(&address, args.port)?;
    let id = Era(backup.state.era().0 + 1).first_server();
    Ok(
        join::server_text(home, &backup.label.cluster, id.0, &address, args.port)?
            + "join = true\n",
    )
}

/// What the operator must know, or do afterwards.
fn consequences(recovery: &RestorePlan, is_secure: bool) -> Vec<String> {
    let old = &recovery.old_servers;
    let mut all = vec![
        "Each primary keeps its role, provided that its agent and the agents of its replicas reach the \
         restored server."
            .to_owned(),
    ];
    if !old.is_empty() && !old.contains(recovery.api()) {
        let old = Vec::from_iter(old.iter().map(String::as_str)).join(", ");
        all.push(format!(
            "Agents and clients know only the old addresses ({old}). Add a server at one of these, or change the \
             addresses in their configuration."
        ));
    }
    if recovery.reverts_ca {
        all.push(
            "This server has the key of a CA that the backup does not know. If you have rotated the CA since the backup, \
             the retired one becomes valid again, so use a newer backup or --new-ca instead.".to_owned(),
        );
    }
    all.extend(what_comes_back(recovery, is_secure));
    // An argument may be a secret, so a drill, which may run unattended, does not print these.
    let used = Vec::from_iter(
        recovery
            .used_by_hooks()
            .iter()
            .map(|name| format!("`{}`", output::escape(name))),
    );
    if !used.is_empty() {
        all.push(format!(
            "The hooks will use {} on every server.",
            listed(&used)
        ));
    }
    all
}

/// Which settings, catalogs and identities the restored cluster has.
fn what_comes_back(recovery: &RestorePlan, is_secure: bool) -> Vec<String> {
    let (state, mut all) = (&recovery.state, Vec::new());
    if recovery.authenticity == Authenticity::Unproven {
        all.push(
            "Without its passphrase or the CA's key, nothing proves that the backup is unchanged. Check its nodes, \
             services and policies afterwards.".to_owned(),
        );
    }
    all.extend(shared_settings(state));
    for service in state
        .services()
        .keys()
        .filter(|service| state.is_catalog_suspect(service))
    {
        all.push(format!(
            "{service} serves no reads or writes until you bring its catalog up to date with `tenure copies \
             rebuild --service {service}`."
        ));
    }
    if state.access().cas.is_empty() {
        all.extend(is_secure.then(|| {
            "Every node and user must join again, with `tenure invite` and `tenure join --again`."
                .to_owned()
        }));
    } else {
        let valid = valid(state);
        all.push(if valid.is_empty() {
            "No node or user has valid credentials in the restored state. Each must join again, with `tenure invite` \
             and `tenure join --again`.".to_owned()
        } else {
            format!(
                "The credentials of {} will be valid, unless you have rotated the CA since. If you have revoked any of \
                 them since, revoke them again.",
                listed(&valid)
            )
        });
    }
    all
}

fn shared_settings(state: &State) -> Vec<String> {
    let Some(tables) = &state.settings().shared else {
        let none = "The restored state has no hooks, no scheduled backups, and no Sentinel or DNS port. If you need \
                    them, write them into server.toml.";
        return vec![none.to_owned()];
    };
    let (kept, lost): (Vec<&String>, Vec<&String>) =
        tables.keys().partition(|name| tables[*name].text.is_some());
    let mut all = Vec::new();
    if !kept.is_empty() {
        all.push(format!(
            "The settings for {} come back. Programs and files that they name are not in a backup.",
            listed(&kept)
        ));
    }
    if !lost.is_empty() {
        all.push(format!(
            "The settings for {} are lost. Write them into server.toml again.",
            listed(&lost)
        ));
    }
    all
}

fn valid(state: &State) -> Vec<String> {
    let all = state.access().identities.iter();
    let valid =
        all.filter(|(who, identity)| !identity.revoked && !matches!(who, Principal::Server(_)));
    valid
        .map(|(who, identity)| match identity.rights.role {
            role if role.is_of_users() => format!("{} ({role})", state.subject(who)),
            _ => state.subject(who).to_string(),
        })
        .collect()
}

/// Who restores, for the history.
fn actor(context: &Context) -> Note {
    context
        .global
        .actor
        .clone()
        .unwrap_or_else(|| Note::truncated(&std::env::var("USER").unwrap_or_default()))
}
