//! `copies locate`: where a client reads an item, and where it writes it.

use super::{Context, OfService, item};
use crate::exit::{Exit, Failure};
use clap::Args;
use serde::Serialize;
use tenure_client::Consistency;
use tenure_core::{Endpoint, NodeId, Zone, copies::ItemName, wording::join};

/// The item to locate.
#[derive(Debug, Args)]
pub struct LocateArgs {
    /// Name of the item
    #[arg(value_parser = item)]
    item: ItemName,
    #[command(flatten)]
    of: OfService,
    /// Zone of the reader; its copies come first
    #[arg(long)]
    zone: Option<Zone>,
}

/// What `copies locate --json` prints.
#[derive(Serialize)]
struct LocatedShape {
    version: u64,
    /// The holders of a fresh copy, the best first.
    read: Vec<Endpoint>,
    /// The holders that the next write should reach.
    write: Vec<Endpoint>,
}

pub(super) async fn run(args: LocateArgs, context: &Context) -> Result<Exit, Failure> {
    let copies = args.of.find(&context.cluster().await?).await?;
    let (items, zone) = (std::slice::from_ref(&args.item), args.zone.as_ref());
    let found = copies
        .locate(items, zone, Consistency::Linearizable)
        .await?;
    let Some(Ok(located)) = found.items.first() else {
        return Err(Failure::not_found(format!(
            "there is no item {}",
            args.item
        )));
    };
    let endpoints = |nodes: &[NodeId]| -> Vec<Endpoint> {
        nodes
            .iter()
            .filter_map(|node| found.endpoint(*node).cloned())
            .collect()
    };
    let shape = LocatedShape {
        version: located.version,
        read: endpoints(&located.fresh),
        write: endpoints(&located.writable),
    };
    context.out.show(&shape, || {
        let (read, write) = (join(&shape.read, " "), join(&shape.write, " "));
        format!("version {}\nread {read}\nwrite {write}", shape.version)
    })?;
    Ok(Exit::Ok)
}
