//! `copies`: the items that a service keeps on several nodes, and the repair of items that lack copies.

mod items;
mod locate;
mod obstacles;
mod rebalance;
mod status;
mod verify;

use super::Context;
use crate::{
    cluster::Cluster,
    exit::{Exit, Failure},
};
use clap::{Args, Subcommand};
use tenure_client::{Copies, copies::CopiesStatus};
use tenure_core::{Kind, RecordKind, ServiceName, copies::ItemName};

pub(super) use obstacles::{Step, told};

/// The commands of `copies`.
#[derive(Debug, Subcommand)]
pub enum CopiesCommand {
    /// Show how many items lack copies, how much each node holds, and the progress of the repair
    #[command(after_help = "\
Exit code 0 when every item has its fresh copies, 1 when some lack copies or a node is lost, 2 when an item
has no readable fresh copy.

Example:
  tenure copies status
  tenure copies status git-server --watch")]
    Status(status::StatusArgs),
    /// Show where items are, and how fresh each copy is
    #[command(after_help = "Example:\n  tenure copies where pages/index.html")]
    Where(items::WhereArgs),
    /// Print the addresses to read an item from, and to write it to
    #[command(after_help = "Example:\n  tenure copies locate pages/index.html --zone a")]
    Locate(locate::LocateArgs),
    /// List the items in the order of their names
    #[command(after_help = "Example:\n  tenure copies list --after pages/index.html --limit 20")]
    List(items::ListArgs),
    /// List the items that lack copies, those with the fewest first; exit code 0 if none, else 1 or 2
    #[command(after_help = "Example:\n  tenure copies under-replicated --limit 20")]
    UnderReplicated(items::UnderReplicatedArgs),
    /// Compare the copies on the nodes with their recorded checksums
    #[command(after_help = "\
Each node reads its copies. Tenure marks a copy that differs or is missing as stale, and replaces it. The
command returns at once; `tenure copies status` shows the progress. With --wait the command waits, and exit
code 1 means that copies differ.

Example:
  tenure copies verify --wait --deadline 1h
  tenure copies verify pages/index.html --wait")]
    Verify(verify::VerifyArgs),
    /// Move copies to the nodes where they belong, such as after a node joined
    #[command(after_help = "\
Tenure first makes a fresh copy on the new node, and then deletes the old one. No item ever has fewer copies
than before.

Example:
  tenure copies rebalance --dry-run
  tenure copies rebalance --wait --deadline 1h
  tenure copies rebalance --pause")]
    Rebalance(rebalance::RebalanceArgs),
    /// Show the items that prevent the drain or the removal of a node
    #[command(after_help = "Example:\n  tenure copies obstacles storage-1")]
    Obstacles(obstacles::ObstaclesArgs),
}

/// The service of the items.
#[derive(Debug, Args)]
struct OfService {
    /// Name of the service; needed only when several services keep copies of items
    #[arg(long, value_name = "SERVICE")]
    service: Option<ServiceName>,
}

pub(super) async fn run(command: CopiesCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        CopiesCommand::Status(args) => status::run(args, context).await,
        CopiesCommand::Where(args) => items::find(args, context).await,
        CopiesCommand::UnderReplicated(args) => items::under_replicated(args, context).await,
        CopiesCommand::Locate(args) => locate::run(args, context).await,
        CopiesCommand::List(args) => items::list(args, context).await,
        CopiesCommand::Verify(args) => verify::run(args, context).await,
        CopiesCommand::Rebalance(args) => rebalance::run(args, context).await,
        CopiesCommand::Obstacles(args) => obstacles::run(args, context).await,
    }
}

/// The services that keep copies of items.
async fn services(cluster: &Cluster) -> Result<Vec<ServiceName>, Failure> {
    let state = cluster.state(&[RecordKind::Service], &[]).await?;
    let services = state.services().values();
    let of_copies = services.filter(|service| service.policy.kind() == Kind::Copies);
    Ok(of_copies.map(|service| service.name.clone()).collect())
}

impl OfService {
    /// The named service, or the only one that keeps copies.
    async fn find(self, cluster: &Cluster) -> Result<Copies, Failure> {
        let name = match self.service {
            Some(name) => name,
            None => only(&services(cluster).await?)?,
        };
        Ok(cluster.client().copies(name))
    }
}

fn only(services: &[ServiceName]) -> Result<ServiceName, Failure> {
    match services {
        [one] => Ok(one.clone()),
        [] => Err(Failure::not_found(
            "no service keeps copies of items; `tenure service add NAME --kind copies` adds one",
        )),
        several => {
            let names: Vec<String> = several.iter().map(ToString::to_string).collect();
            Err(Failure::invalid(format!(
                "several services keep copies of items; name one with --service: {}",
                names.join(", ")
            )))
        }
    }
}

/// Parses the argument `ITEM`, the name of an item.
fn item(text: &str) -> Result<ItemName, String> {
    ItemName::new(text).map_err(|why| why.to_string())
}

/// Reads the current status of a service's copies from the leader.
async fn look(copies: &Copies) -> Result<CopiesStatus, Failure> {
    let status = copies.status(tenure_client::Consistency::Linearizable);
    status.await.map_err(Failure::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_need_not_be_named_when_there_is_one() {
        let names = |all: &[&str]| -> Vec<ServiceName> {
            all.iter().map(|it| ServiceName::new(it).unwrap()).collect()
        };
        assert_eq!(only(&names(&["git"])).unwrap().as_str(), "git");
        let none = only(&[]).unwrap_err();
        assert!(none.sentence.contains("service add"), "{none}");
        let several = only(&names(&["git", "pages"])).unwrap_err();
        assert!(
            several.sentence.ends_with("--service: git, pages"),
            "{several}"
        );
        assert_eq!(several.exit, Exit::Unknown);
    }
}
