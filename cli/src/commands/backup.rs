//! `backup`: writes a backup, or checks one.

use super::Context;
use crate::{
    exit::{CommandError, Exit},
    output,
};
use clap::Args;
use serde::Serialize;
use std::path::{Path, PathBuf};
use tenure_core::values::Timestamp;
use tenure_core::values::grammar::counted;
use tenure_server::{Backup, NewBackup};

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

/// What a backup holds.
#[derive(Serialize)]
pub(super) struct Contents {
    cluster: String,
    current_at_ms: Option<Timestamp>,
    revision: u64,
    nodes: usize,
    services: usize,
    has_ca_key: bool,
}

impl Contents {
    pub(super) fn of(Backup { label, state, .. }: &Backup) -> Self {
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

    pub(super) fn text(&self) -> String {
        let Self {
            cluster,
            revision,
            nodes,
            services,
            ..
        } = self;
        let revision = tenure_core::values::Revision(*revision);
        let time = self
            .current_at_ms
            .map(|time| format!(" as of {time}"))
            .unwrap_or_default();
        output::escape(&format!(
            "cluster {cluster}{time} (revision {revision:#}), with {} and {}",
            counted(nodes, "node"),
            counted(services, "service")
        ))
    }
}

pub(super) fn passphrase(file: Option<&PathBuf>) -> Result<Option<String>, CommandError> {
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
    let mut shape = serde_json::json!(contents);
    shape["changed"] = (!args.check).into();
    context.out.show(&shape, || {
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
