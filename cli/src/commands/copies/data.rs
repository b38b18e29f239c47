//! The commands of `copies` that talk to the storage nodes of the drivers `files` and `git`.

use super::{Context, OfService};
use crate::{
    exit::{CommandError, Exit},
    output::{Bar, escape, lines, remark},
};
use clap::Subcommand;
use futures::StreamExt;
use serde_json::json;
use std::{
    io::Read,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tenure_client::ops::OpsErrorKind;
use tenure_copies::{Condition, Error, ErrorKind, Gateway, ItemKind, Written};
use tenure_core::{NodeName, ServiceName, copies::ItemName, wording, wording::join};

/// A transfer that ends sooner shows no bar.
const DRAW_EVERY: Duration = Duration::from_millis(200);

/// The commands that move data, or that compare the disks with the catalog.
#[derive(Debug, Subcommand)]
pub enum DataCommand {
    /// Store a file
    #[command(after_help = "\
Exit code 0 means that enough storage nodes have the file on their disks, and that the catalog has it.

Example:
  tenure copies put photos/cat.jpg cat.jpg
  tenure copies put assets.tar - --new")]
    Put {
        /// Name of the item
        item: String,
        /// File to read, or - for stdin
        file: PathBuf,
        #[command(flatten)]
        of: OfService,
        /// Refuse if the item exists
        #[arg(long)]
        new: bool,
        /// Refuse unless the item has this version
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
        of: OfService,
    },
    /// Delete a file or a repository from all its storage nodes
    #[command(after_help = "Example:\n  tenure copies remove photos/cat.jpg")]
    Remove {
        /// Name of the item
        item: ItemName,
        #[command(flatten)]
        of: OfService,
        /// Refuse unless the item has this version
        #[arg(long, value_name = "VERSION")]
        expected: Option<u64>,
    },
    /// Store all files, or all repositories, that lie below a directory
    #[command(after_help = "\
The path below the directory is the item's name. The directory stays as it is, and no item is replaced. So you can repeat
the command. Exit code 1 when something was left out; the output names it.

Example:
  tenure copies adopt /srv/old-git --service git-server")]
    Adopt {
        /// Directory on this machine
        directory: PathBuf,
        #[command(flatten)]
        of: OfService,
    },
    /// Enter what the storage nodes' disks have into the catalog, such as after a restore
    #[command(after_help = "\
Each item gets the latest version that any disk has. Nothing is set back or deleted, so you can repeat the command.
Exit code 1 when a storage node was left out, when the catalog has items that no disk has, or when a late storage node's
version conflicts with a newer write.

Example:
  tenure copies rebuild --service git-server")]
    Rebuild {
        #[command(flatten)]
        of: OfService,
        /// Go on without the storage nodes that do not answer, although they may have the latest writes
        #[arg(long)]
        accept_loss: bool,
    },
    /// Make what one storage node has of an item its next version, when no copy is fresh
    #[command(after_help = "\
The data may be old or damaged, so look at them first. Tenure then replaces the other copies with them.

Example:
  tenure copies accept photos/cat.jpg --from storage-1")]
    Accept {
        /// Name of the item
        item: ItemName,
        /// Node whose data to take
        #[arg(long, value_name = "NODE")]
        from: NodeName,
        #[command(flatten)]
        of: OfService,
        /// Also if the item has a fresh copy, which is then lost
        #[arg(long)]
        accept_loss: bool,
    },
    /// Serve git over SSH; sshd runs this as a forced command
    #[command(after_help = "\
It reads git's command from SSH_ORIGINAL_COMMAND. docs/guides/copies.md has the lines for sshd.

Example:
  tenure copies git-shell --service git-server")]
    GitShell {
        /// Name of the service
        #[arg(long)]
        service: ServiceName,
    },
}

impl From<Error> for CommandError {
    fn from(why: Error) -> Self {
        let kind = match why.cause {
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

async fn open(service: Option<ServiceName>, context: &Context) -> Result<Gateway, CommandError> {
    let ops = context.ops().await?;
    // Reads go on without a quorum, so this must need none.
    let service = ops
        .clone()
        .stale()
        .copies_of(service)
        .await?
        .service()
        .clone();
    Ok(Gateway::open(ops.client(), service).await?)
}

/// The item that an operator means. Other storage nodes than Tenure's own take any name.
fn named(gateway: &Gateway, item: ItemName) -> Result<ItemName, Error> {
    match gateway.kind() {
        Some(ItemKind::Git) => ItemKind::Git.name(item.as_str()),
        Some(ItemKind::Files) | None => Ok(item),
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
            let otherwise = if new {
                Condition::Absent
            } else {
                Condition::Any
            };
            let condition = expected.map_or(otherwise, Condition::Version);
            put(
                &open(of.service, context).await?,
                &item,
                &file,
                condition,
                context,
            )
            .await
        }
        DataCommand::Get { item, file, of } => {
            get(&open(of.service, context).await?, &item, &file, context).await
        }
        DataCommand::Remove { item, of, expected } => {
            let gateway = open(of.service, context).await?;
            let item = named(&gateway, item)?;
            gateway
                .remove(&item, expected.map_or(Condition::Any, Condition::Version))
                .await?;
            context.say(&format!("{item} is removed"))
        }
        DataCommand::Adopt { directory, of } => {
            adopt(&open(of.service, context).await?, &directory, context).await
        }
        DataCommand::Rebuild { of, accept_loss } => {
            rebuild(&open(of.service, context).await?, accept_loss, context).await
        }
        DataCommand::Accept {
            item,
            from,
            of,
            accept_loss,
        } => {
            let gateway = open(of.service, context).await?;
            stored(
                &gateway
                    .accept(&named(&gateway, item)?, from.as_str(), accept_loss)
                    .await?,
                context,
            )
        }
        DataCommand::GitShell { service } => {
            let variable = |name| std::env::var(name).unwrap_or_default();
            let v2 = variable("GIT_PROTOCOL")
                .split(':')
                .any(|it| it == "version=2");
            let gateway = open(Some(service), context).await?;
            tenure_copies::serve_ssh(&gateway, &variable("SSH_ORIGINAL_COMMAND"), v2).await?;
            Ok(Exit::Ok)
        }
    }
}

fn stored(it: &Written, context: &Context) -> Result<Exit, CommandError> {
    let size = wording::size(it.bytes);
    let text = || {
        escape(&format!(
            "{} is stored: version {}, {size}, {} copies",
            it.item, it.version, it.copies
        ))
    };
    context.out.show(it, text).map(|()| Exit::Ok)
}

async fn put(
    gateway: &Gateway,
    item: &str,
    path: &Path,
    condition: Condition,
    context: &Context,
) -> Result<Exit, CommandError> {
    let (data, size): (Box<dyn Read + Send>, u64) = if path == Path::new("-") {
        (Box::new(std::io::stdin()), 0)
    } else {
        let unreadable =
            |why| CommandError::invalid(format!("cannot read {}: {why}", path.display()));
        let file = std::fs::File::open(path).map_err(unreadable)?;
        let size = file.metadata().map_err(unreadable)?.len();
        (Box::new(file), size)
    };
    let (sent, mut bar) = (
        Arc::<AtomicU64>::default(),
        Bar::new(context.out.json || size == 0),
    );
    let mut put = std::pin::pin!(gateway.put(item, data, condition, sent.clone()));
    let written = loop {
        match tokio::time::timeout(DRAW_EVERY, &mut put).await {
            Ok(written) => break written,
            Err(_) => bar.draw(
                sent.load(Relaxed),
                size,
                &format!("of {} sent", wording::size(size)),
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
    let (is_stdout, mut drawn) = (path == Path::new("-"), std::time::Instant::now());
    let mut bar = Bar::new(context.out.json || is_stdout);
    let progress = move |done, size| {
        if drawn.elapsed() >= DRAW_EVERY {
            drawn = std::time::Instant::now();
            bar.draw(done, size, &format!("of {} fetched", wording::size(size)));
        }
    };
    let (got, is_confirmed) = match is_stdout {
        true => {
            gateway
                .get(item, &mut tokio::io::stdout(), progress)
                .await?
        }
        false => gateway.get_file(item, path, progress).await?,
    };
    if !is_confirmed {
        remark(
            "no quorum of servers answers: this is the latest version among the storage nodes that answer",
        );
    }
    let text = || {
        escape(&format!(
            "{} is fetched: version {}, {}",
            got.item,
            got.version,
            wording::size(got.bytes)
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
    let ((total, outcomes), mut bar) =
        (gateway.adopt(directory).await?, Bar::new(context.out.json));
    let (mut outcomes, mut stored, mut known, mut left) =
        (std::pin::pin!(outcomes), 0, 0, Vec::new());
    while let Some(it) = outcomes.next().await {
        match it.outcome {
            Ok(Some(_)) => stored += 1,
            Ok(None) => known += 1,
            Err(why) => left.push(format!("{}: {why}", it.path)),
        }
        bar.draw(
            stored + known + left.len() as u64,
            total as u64,
            &format!("of {total} items"),
        );
    }
    drop(bar);
    let heading = format!(
        "{stored} items stored, {known} were there already, {} left out",
        left.len()
    );
    let text = || {
        lines(
            [heading]
                .into_iter()
                .chain(left.iter().map(|it| format!("  {it}"))),
        )
    };
    context.out.show(
        &json!({ "stored": stored, "known": known, "left_out": left }),
        text,
    )?;
    Ok(Exit::ok_if(left.is_empty() && total > 0))
}

async fn rebuild(
    gateway: &Gateway,
    without_absent: bool,
    context: &Context,
) -> Result<Exit, CommandError> {
    let it = gateway.rebuild(without_absent).await?;
    let some = |items: &[ItemName], what: &str| {
        let more = if items.len() > 20 {
            ", and more (--json has all)"
        } else {
            ""
        };
        (!items.is_empty()).then(|| {
            format!(
                "{} items {what}: {}{more}",
                items.len(),
                join(&items[..items.len().min(20)], ", ")
            )
        })
    };
    let message = [
        Some(format!(
            "the catalog has {} items as they are on the disks of {}",
            it.items,
            it.storage_nodes.join(", ")
        )),
        (!it.absent.is_empty()).then(|| {
            format!(
                "left out: {}; repeat this command when they are back",
                it.absent.join(", ")
            )
        }),
        some(
            &it.outdated,
            "on the disks were removed since; `tenure copies accept` brings one back",
        ),
        some(
            &it.conflicts,
            "stay as they are, although a late storage node has a higher version; it keeps that for a week, in its place or in .tenure/trash",
        ),
        some(
            &it.missing,
            "are on no disk in the catalog's version; `tenure copies accept` takes an older one, or if they were removed after the backup, repeat `tenure copies remove`",
        ),
    ];
    context
        .out
        .show(&it, || lines(message.into_iter().flatten()))?;
    Ok(Exit::ok_if(
        it.absent.is_empty() && it.missing.is_empty() && it.conflicts.is_empty(),
    ))
}
