//! The commands of `copies` that talk to the storage nodes of the drivers `files` and `git`.

use super::gateway::{named, open, open_for_reading, stored};
use super::{Context, OfCopies};
use crate::{
    exit::{CommandError, Exit},
    output::{Bar, escape, lines, remark},
};
use clap::Subcommand;
use futures::StreamExt;
use serde_json::json;
use std::{
    fs::File,
    os::fd::AsFd,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tenure_client::ops::OpsErrorKind;
use tenure_copies::{Condition, Error, ErrorKind, Fetched, Gateway, LossConsent, ProtocolVersion};
use tenure_core::copies::ItemName;
use tenure_core::values::grammar::{self, agreeing, counted, join, listed};
use tenure_core::values::{NodeName, ServiceName};

/// A transfer that ends sooner shows no bar.
const DRAW_EVERY: Duration = Duration::from_millis(200);

/// The commands that move data, or that compare the disks with the catalog.
#[derive(Debug, Subcommand)]
pub enum DataCommand {
    /// Store a file
    #[command(after_help = "\
Exit code 0 means that enough storage nodes have written the file to disk, and that the catalog records it.

Example:
  tenure copies put photos/cat.jpg cat.jpg
  tenure copies put assets.tar - --new")]
    Put {
        /// Name of the item
        item: String,
        /// File to read, or - for stdin
        file: PathBuf,
        #[command(flatten)]
        of: OfCopies,
        /// Fail if the item already exists
        #[arg(long)]
        new: bool,
        /// Fail unless the item has this version
        #[arg(long, value_name = "VERSION", conflicts_with = "new")]
        expected: Option<u64>,
    },
    /// Fetch a file, and check it against its checksum
    #[command(after_help = "Example:\n  tenure copies get photos/cat.jpg cat.jpg")]
    Get {
        /// Name of the item
        item: String,
        /// File to write, or - for stdout
        file: PathBuf,
        #[command(flatten)]
        of: OfCopies,
    },
    /// Move a file or a repository to the trash
    #[command(after_help = "Example:\n  tenure copies remove photos/cat.jpg")]
    Remove {
        /// Name of the item
        item: ItemName,
        #[command(flatten)]
        of: OfCopies,
        /// Fail unless the item has this version
        #[arg(long, value_name = "VERSION")]
        expected: Option<u64>,
    },
    /// Import all files, or all Git repositories, from a directory tree
    #[command(after_help = "\
Each item is named after its path within the directory. The command changes nothing in the directory and replaces no
item, so it is safe to repeat. Exit code 1 when the directory has nothing to import, or when something was left out;
the output says what.

Example:
  tenure copies adopt /srv/old-git --service git-server")]
    Adopt {
        /// Directory on this machine
        directory: PathBuf,
        #[command(flatten)]
        of: OfCopies,
    },
    /// Rebuild the catalog of items from the storage nodes' disks, such as after a restore
    #[command(after_help = "\
Each item gets the latest version that any disk has. Nothing is rolled back or deleted, so it is safe to repeat.
Exit code 1 when a storage node was left out, when the catalog has items that no disk has, or when the version on a
storage node that returned late conflicts with a newer write.

Example:
  tenure copies rebuild --service git-server")]
    Rebuild {
        #[command(flatten)]
        of: OfCopies,
        /// Rebuild without the storage nodes that do not answer; writes that only they have can be
        /// lost
        #[arg(long)]
        accept_loss: bool,
    },
    /// Make one storage node's copy of an item the current version, when no copy is up to date
    #[command(after_help = "\
That copy may be old or damaged, so inspect it first. Tenure then overwrites all other copies with it. In a
damaged repository, each ref that leads to the damage is set back to an earlier push, or deleted.

Example:
  tenure copies accept photos/cat.jpg --from storage-1")]
    Accept {
        /// Name of the item
        item: ItemName,
        /// Storage node whose copy to use
        #[arg(long, value_name = "NODE")]
        from: NodeName,
        #[command(flatten)]
        of: OfCopies,
        /// Overwrite even an up-to-date copy, or a copy on a silent node that may have what this
        /// one lacks
        #[arg(long)]
        accept_loss: bool,
    },
    /// Serve git over SSH; sshd runs this as a forced command
    #[command(after_help = "\
The command reads git's request from SSH_ORIGINAL_COMMAND. docs/guides/copies.md shows how to configure sshd.

Example:
  tenure copies git-shell --service git-server")]
    GitShell {
        /// Name of the service
        #[arg(long)]
        service: ServiceName,
        /// Who pushes, for `tenure copies log` and the hooks [default: the client's address]
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
    },
}

impl From<Error> for CommandError {
    fn from(why: Error) -> Self {
        let kind = match why.kind {
            ErrorKind::Invalid => OpsErrorKind::Invalid,
            ErrorKind::Denied => OpsErrorKind::Denied,
            ErrorKind::Absent => OpsErrorKind::NotFound,
            ErrorKind::Raced | ErrorKind::Unexpected | ErrorKind::Full => OpsErrorKind::Refused,
            ErrorKind::Unavailable => OpsErrorKind::OutcomeUnknown,
            ErrorKind::Damaged => OpsErrorKind::Local,
        };
        Self::new(kind, why)
    }
}

pub(super) async fn run(command: DataCommand, context: &Context) -> Result<Exit, CommandError> {
    match command {
        DataCommand::Put {
            item,
            file,
            of,
            new,
            expected,
        } => {
            let condition = match expected {
                Some(version) => Condition::Version(version),
                None if new => Condition::Absent,
                None => Condition::Any,
            };
            let gateway = open(of.service, context).await?;
            put(&gateway, &item, &file, condition, context).await
        }
        DataCommand::Get { item, file, of } => {
            let gateway = open_for_reading(of.service, context).await?;
            get(&gateway, &item, &file, context).await
        }
        DataCommand::Remove { item, of, expected } => {
            let gateway = open(of.service, context).await?;
            let condition = expected.map_or(Condition::Any, Condition::Version);
            remove(&gateway, &named(&gateway, item)?, condition, context).await
        }
        DataCommand::Adopt { directory, of } => {
            adopt(&open(of.service, context).await?, &directory, context).await
        }
        DataCommand::Rebuild { of, accept_loss } => {
            let gateway = open(of.service, context).await?;
            rebuild(&gateway, loss_consent(accept_loss), context).await
        }
        DataCommand::Accept {
            item,
            from,
            of,
            accept_loss,
        } => {
            let gateway = open(of.service, context).await?;
            let item = named(&gateway, item)?;
            let written = gateway
                .accept(&item, from.as_str(), loss_consent(accept_loss))
                .await?;
            super::undo::report_retreat(&gateway, &written).await?;
            stored(&written, context)
        }
        DataCommand::GitShell { service, user } => {
            let variable = |name| std::env::var(name).unwrap_or_default();
            let protocol = ProtocolVersion::requested_by(&variable("GIT_PROTOCOL"));
            let gateway = open_for_reading(Some(service), context).await?;
            let user = user.or_else(|| variable("SSH_CLIENT").split(' ').next().map(str::to_owned));
            gateway
                .serve_ssh(
                    &variable("SSH_ORIGINAL_COMMAND"),
                    protocol,
                    &user.unwrap_or_default(),
                )
                .await?;
            Ok(Exit::Ok)
        }
    }
}

async fn remove(
    gateway: &Gateway,
    item: &ItemName,
    condition: Condition,
    context: &Context,
) -> Result<Exit, CommandError> {
    gateway.remove(item, condition).await?;
    let way_back = gateway
        .kind()
        .map(|_| "; `tenure copies restore` brings it back from the trash");
    context.changed(&format!(
        "{item} was removed{}",
        way_back.unwrap_or_default()
    ))
}

/// The meaning of the flag `--accept-loss`.
fn loss_consent(accept_loss: bool) -> LossConsent {
    if accept_loss {
        LossConsent::Given
    } else {
        LossConsent::Withheld
    }
}

async fn put(
    gateway: &Gateway,
    item: &str,
    path: &Path,
    condition: Condition,
    context: &Context,
) -> Result<Exit, CommandError> {
    let unreadable = |why| CommandError::invalid(format!("cannot read {}: {why}", path.display()));
    let opened = if path == Path::new("-") {
        std::io::stdin()
            .as_fd()
            .try_clone_to_owned()
            .map(File::from)
    } else {
        File::open(path)
    };
    let data = opened.map_err(unreadable)?;
    let size = data.metadata().map_err(unreadable)?.len();
    let sent = Arc::<AtomicU64>::default();
    let mut bar = Bar::new(context.out.json || size == 0);
    let mut put = std::pin::pin!(gateway.put(item, data, condition, sent.clone()));
    let written = loop {
        match tokio::time::timeout(DRAW_EVERY, &mut put).await {
            Ok(written) => break written,
            Err(_) => bar.draw(
                sent.load(Relaxed),
                size,
                &format!("of {} sent", grammar::size(size)),
            ),
        }
    };
    drop(bar);
    stored(&written?, context)
}

async fn get(
    gateway: &Gateway,
    item: &str,
    path: &Path,
    context: &Context,
) -> Result<Exit, CommandError> {
    let is_stdout = path == Path::new("-");
    let mut drawn = std::time::Instant::now();
    let mut bar = Bar::new(context.out.json || is_stdout);
    let progress = move |done, size| {
        if drawn.elapsed() >= DRAW_EVERY {
            drawn = std::time::Instant::now();
            bar.draw(done, size, &format!("of {} fetched", grammar::size(size)));
        }
    };
    let Fetched {
        written: got,
        is_confirmed,
    } = if is_stdout {
        gateway
            .get(item, &mut tokio::io::stdout(), progress)
            .await?
    } else {
        gateway.get_file(item, path, progress).await?
    };
    if !is_confirmed {
        remark(
            "this version may be out of date, because no quorum of Tenure's servers is reachable. It is the latest \
             one on the storage nodes that answered. To be sure, repeat the command when the servers are back",
        );
    }
    let text = || {
        escape(&format!(
            "{} was fetched: version {}, {}",
            got.item,
            got.version,
            grammar::size(got.bytes)
        ))
    };
    if !is_stdout {
        context.out.show(&got, text)?;
    }
    Ok(Exit::Ok)
}

async fn adopt(
    gateway: &Gateway,
    directory: &Path,
    context: &Context,
) -> Result<Exit, CommandError> {
    let adoption = gateway.adopt(directory).await?;
    let total = adoption.total;
    let mut outcomes = std::pin::pin!(adoption.outcomes);
    let mut bar = Bar::new(context.out.json);
    let mut stored = 0;
    let mut known = 0;
    let mut left_out = Vec::new();
    while let Some(adopted) = outcomes.next().await {
        match adopted.outcome {
            Ok(Some(_)) => stored += 1,
            Ok(None) => known += 1,
            Err(why) => left_out.push(format!("{}: {why}", adopted.path)),
        }
        let done = stored + known + left_out.len() as u64;
        bar.draw(
            done,
            total as u64,
            &format!("of {}", counted(total, "item")),
        );
    }
    drop(bar);
    let mut text = vec![format!(
        "{} stored, {known} {} there already, {} left out",
        counted(stored, "item"),
        agreeing(known, "was", "were"),
        left_out.len()
    )];
    text.extend(left_out.iter().map(|line| format!("  {line}")));
    let summary = json!({ "stored": stored, "known": known, "left_out": left_out });
    context.out.show(&summary, || lines(text))?;
    Ok(Exit::ok_if(left_out.is_empty() && total > 0))
}

async fn rebuild(
    gateway: &Gateway,
    loss: LossConsent,
    context: &Context,
) -> Result<Exit, CommandError> {
    let rebuilt = gateway.rebuild(loss).await?;
    let mut text = vec![format!(
        "The catalog now has {} from the disks of {}.",
        counted(rebuilt.items, "item"),
        listed(&rebuilt.storage_nodes)
    )];
    if !rebuilt.absent.is_empty() {
        text.push(format!("The rebuild left out {}, so the latest writes may be missing. Run this command again when {} back.", listed(&rebuilt.absent), agreeing(rebuilt.absent.len(), "that storage node is", "those storage nodes are")));
    }
    text.extend(describe_items(&rebuilt.outdated, "found on a disk, but left out as already removed. To bring an item back, run `tenure copies accept ITEM --from NODE`. Affected"));
    text.extend(describe_items(&rebuilt.conflicts, "left unchanged, although a storage node that returned late has a higher version from another catalog. That node keeps its version for a week, in place or in .tenure/trash"));
    text.extend(describe_items(&rebuilt.missing, "not found on any disk in the version that the catalog expects. If an item was removed after the backup, run `tenure copies remove ITEM` again. Otherwise `tenure copies accept ITEM --from NODE` continues with an older version, and gives up the later writes. Affected"));
    context.out.show(&rebuilt, || lines(text))?;
    Ok(Exit::ok_if(
        rebuilt.absent.is_empty() && rebuilt.missing.is_empty() && rebuilt.conflicts.is_empty(),
    ))
}

/// A line that counts the items, says `what` about them, and names the first. None if there are no
/// items.
fn describe_items(items: &[ItemName], what: &str) -> Option<String> {
    const NAMED_MAX: usize = 20;
    if items.is_empty() {
        return None;
    }
    let named = join(&items[..items.len().min(NAMED_MAX)], ", ");
    let more = if items.len() > NAMED_MAX {
        ", and more (--json lists them all)"
    } else {
        ""
    };
    Some(format!(
        "{} {} {what}: {named}{more}",
        counted(items.len(), "item"),
        agreeing(items.len(), "was", "were")
    ))
}
