//! The commands of `copies` for the refs of a repository, and for the trash.

use super::gateway::{named, open, open_for_reading, stored};
use super::{Context, OfCopies};
use crate::{
    exit::{CommandError, Exit},
    output::{escape, lines, remark},
};
use clap::Subcommand;
use tenure_copies::{Gateway, ItemKind, LeftRef, LoggedPush, RefChange, Undone, Written};
use tenure_core::copies::ItemName;
use tenure_core::values::grammar;

/// The commands that show and undo changes.
#[derive(Debug, Subcommand)]
pub enum UndoCommand {
    /// Show who has changed the refs of a repository, and when
    #[command(after_help = "Example:\n  tenure copies log team/app")]
    Log {
        /// Name of the repository
        repository: String,
        #[command(flatten)]
        of: OfCopies,
        /// Show the latest N pushes
        #[arg(long, value_name = "N", default_value_t = 20)]
        limit: usize,
    },
    /// Set the refs that a push has changed back to what they were
    #[command(after_help = "\
A ref that has changed again since is left as it is, so no later work is dropped. Its value from before the push is
saved under a new name, such as the branch before-7/main. Exit code 1 when no ref could be set back.

Example:
  tenure copies undo team/app 7")]
    Undo {
        /// Name of the repository
        repository: String,
        /// Version that the push has made, from `tenure copies log`
        #[arg(value_name = "VERSION")]
        push: u64,
        #[command(flatten)]
        of: OfCopies,
    },
    /// Show or set the default branch of a repository
    #[command(after_help = "\
A clone checks out the default branch, and no push can delete it.

Example:
  tenure copies default-branch team/app develop")]
    DefaultBranch {
        /// Name of the repository
        repository: String,
        /// New default branch
        branch: Option<String>,
        #[command(flatten)]
        of: OfCopies,
    },
    /// Clear the log of a repository, and delete the objects that no ref leads to
    #[command(after_help = "\
Use this after a secret was forced out of the history. No earlier push can be undone afterwards. The repository is
neither read nor written while its copies are repacked.

Example:
  tenure copies prune team/app")]
    Prune {
        /// Name of the repository
        repository: String,
        #[command(flatten)]
        of: OfCopies,
    },
    /// List the removed items that can be restored, or delete them for good
    #[command(after_help = "\
Exit code 1 when a storage node was left out.

Example:
  tenure copies trash
  tenure copies trash photos/cat.jpg --empty")]
    Trash {
        /// Name of the item [default: all]
        item: Option<ItemName>,
        #[command(flatten)]
        of: OfCopies,
        /// Delete from the trash, which cannot be undone
        #[arg(long)]
        empty: bool,
    },
    /// Bring a removed item back from the trash
    #[command(after_help = "Example:\n  tenure copies restore photos/cat.jpg")]
    Restore {
        /// Name of the item
        item: ItemName,
        #[command(flatten)]
        of: OfCopies,
        /// Version from `tenure copies trash` [default: the latest]
        #[arg(long = "version", value_name = "VERSION")]
        wanted: Option<u64>,
    },
}

pub(super) async fn run(command: UndoCommand, context: &Context) -> Result<Exit, CommandError> {
    match command {
        UndoCommand::Log {
            repository,
            of,
            limit,
        } => {
            let gateway = open_for_reading(of.service, context).await?;
            let all = gateway.log(&repository).await?;
            show_log(&Vec::from_iter(all.into_iter().rev().take(limit)), context)
        }
        UndoCommand::Undo {
            repository,
            push,
            of,
        } => {
            let gateway = open(of.service, context).await?;
            let undone = gateway.undo(&repository, push).await?;
            context.out.show(&undone, || describe_undo(push, &undone))?;
            Ok(Exit::ok_if(undone.restored > 0 || undone.left.is_empty()))
        }
        UndoCommand::DefaultBranch {
            repository,
            branch,
            of,
        } => {
            let gateway = open(of.service, context).await?;
            if let Some(branch) = branch {
                gateway.set_default_branch(&repository, &branch).await?;
            }
            let branch = gateway.default_branch(&repository).await?;
            context
                .out
                .show(&serde_json::json!({ "default_branch": branch }), || {
                    escape(&branch)
                })?;
            Ok(Exit::Ok)
        }
        UndoCommand::Prune { repository, of } => {
            let name = open(of.service, context)
                .await?
                .prune(&repository)
                .await?
                .item;
            context.changed(&format!("{name} was pruned. To delete its replaced copies too, run `tenure copies trash {name} --empty`"))
        }
        UndoCommand::Trash { item, of, empty } => {
            let gateway = open(of.service, context).await?;
            let item = item.map(|item| named(&gateway, item)).transpose()?;
            if !empty {
                return show_trash(&gateway, item, context).await;
            }
            empty_trash(&gateway, item, context).await
        }
        UndoCommand::Restore { item, of, wanted } => {
            let gateway = open(of.service, context).await?;
            stored(
                &gateway.restore(&named(&gateway, item)?, wanted).await?,
                context,
            )
        }
    }
}

fn describe_undo(push: u64, undone: &Undone) -> String {
    let Written { item, version, .. } = &undone.written;
    let mut text = vec![match undone.restored {
        0 if !undone.left.is_empty() => format!("no ref of version {push} of {item} was set back"),
        _ => format!("version {push} of {item} was undone by version {version}"),
    }];
    for LeftRef { name, saved_as } in &undone.left {
        let mut line = format!("{name} was left as it is, because it has changed again since.");
        if let Some(saved_as) = saved_as {
            line += &format!(" Its earlier value is now {saved_as}, for you to merge.");
        }
        text.push(line);
    }
    lines(text)
}

fn show_log(pushes: &[LoggedPush], context: &Context) -> Result<Exit, CommandError> {
    let mut rows = Vec::new();
    for push in pushes {
        let changes = push.changes.iter().map(describe);
        for what in changes.chain(push.changes.is_empty().then(|| "pruned".to_owned())) {
            rows.push([
                push.version.to_string(),
                push.at.to_string(),
                push.by.clone(),
                what,
            ]);
        }
    }
    context.out.show(&pushes, || {
        context
            .out
            .table(["version", "time", "by", "change"], &rows, Clone::clone)
    })?;
    Ok(Exit::Ok)
}

fn describe(RefChange { name, old, new }: &RefChange) -> String {
    let short = |value: &str| match value {
        _ if name == "HEAD" => Some(value.to_owned()),
        _ if value.bytes().all(|byte| byte == b'0') => None,
        id => Some(id.chars().take(12).collect()),
    };
    match (short(old), short(new)) {
        (Some(old), Some(new)) => format!("{name} {old} -> {new}"),
        (None, new) => format!("{name} created at {}", new.unwrap_or_default()),
        (Some(old), None) => format!("{name} deleted at {old}"),
    }
}

/// Says which refs `accept` has set back.
pub(super) async fn report_retreat(
    gateway: &Gateway,
    accepted: &Written,
) -> Result<(), CommandError> {
    if gateway.kind() == Some(ItemKind::Git) {
        let log = gateway.log(accepted.item.as_str()).await?;
        for change in log
            .iter()
            .filter(|entry| entry.version == accepted.version)
            .flat_map(|entry| &entry.changes)
        {
            remark(&format!(
                "lost to the damage: {}. Push it again from a clone",
                describe(change)
            ));
        }
    }
    Ok(())
}

async fn show_trash(
    gateway: &Gateway,
    only: Option<ItemName>,
    context: &Context,
) -> Result<Exit, CommandError> {
    let mut trash = gateway.trash().await?;
    trash
        .items
        .retain(|trashed| only.as_ref().is_none_or(|name| trashed.item == *name));
    context.out.show(&trash.items, || {
        if trash.items.is_empty() {
            return "none".to_owned();
        }
        context.out.table(
            ["item", "version", "size", "since", "on"],
            &trash.items,
            |trashed| {
                [
                    trashed.item.to_string(),
                    trashed.version.to_string(),
                    grammar::size(trashed.bytes),
                    trashed.since.to_string(),
                    trashed.storage_nodes.join(", "),
                ]
            },
        )
    })?;
    if let Some(why) = &trash.incomplete {
        remark(&format!("the list may be incomplete; {why}"));
    }
    Ok(Exit::ok_if(trash.incomplete.is_none()))
}

async fn empty_trash(
    gateway: &Gateway,
    item: Option<ItemName>,
    context: &Context,
) -> Result<Exit, CommandError> {
    let done = item
        .as_ref()
        .map_or("the trash is empty".to_owned(), |item| {
            format!("the trash has no copy of {item}")
        });
    gateway.empty_trash(item).await?;
    context.changed(&done)
}
