//! `switchover` and `failover`: an operator moves a primary.

use super::{Context, find_node, find_service, receipts::wording};
use crate::{
    args,
    cluster::Cluster,
    exit::{Exit, Failure, Why},
    output::{escape, shape},
};
use clap::Args;
use tenure_client::{FailoverOptions, MovedPrimary};
use tenure_core::{NodeRef, Note, RecordKind, ServiceName, State};

/// A working primary, and its new node.
#[derive(Debug, Args)]
#[command(after_help = "\
Tenure pauses writes, waits until the new primary has caught up, and only then lets it take over. No
acknowledged write is lost. If writes pause for longer than the cluster's `switchover` setting, the old
primary continues. Exit code 1 when the leader holds the switchover or rolls it back; the reason is printed.

Example:
  tenure switchover redis-server --to db-2 --reason 'new disks in db-1'")]
pub struct SwitchoverArgs {
    /// Name of the service
    service: ServiceName,
    /// New primary: name of the node, or its number as id:7; default: the leader chooses
    #[arg(long, value_name = "NODE", value_parser = args::node)]
    to: Option<NodeRef>,
    /// Reason, shown to other operators
    #[arg(long, value_parser = args::note, default_value = "")]
    reason: Note,
}

/// A failed primary, and its successor.
#[derive(Debug, Args)]
#[command(after_help = "\
Tenure fences the old primary first: its agent confirms the fence, or its lease expires. No acknowledged
write is lost unless you give --accept-loss and the service's policy allows the loss. Use --to also to choose
the first primary of a service. Exit code 1 when the leader holds the failover; the reason is printed.

Example:
  tenure failover redis-server
  tenure failover redis-server --to db-3 --accept-loss --reason 'db-1 and db-2 burnt down'")]
pub struct FailoverArgs {
    /// Name of the service
    service: ServiceName,
    /// New primary: name of the node, or its number as id:7; default: the leader chooses
    #[arg(long, value_name = "NODE", value_parser = args::node)]
    to: Option<NodeRef>,
    /// Allow the loss of acknowledged writes, as far as the service's policy allows it
    #[arg(long)]
    accept_loss: bool,
    /// Confirm that the old primary takes no more writes: it is switched off or permanently cut off
    #[arg(long)]
    fenced: bool,
    /// Reason, shown to other operators
    #[arg(long, value_parser = args::note, default_value = "")]
    reason: Note,
}

pub(super) async fn switchover(args: SwitchoverArgs, context: &Context) -> Result<Exit, Failure> {
    let cluster = context.cluster().await?;
    let state = known(&cluster, &args.service, args.to.as_ref()).await?;
    let moved = cluster
        .admin()
        .switchover(&args.service, args.to, args.reason)
        .await;
    let moved = moved.map_err(|why| unfinished(why.into(), &args.service))?;
    tell(&state, &args.service, &moved, context)
}

pub(super) async fn failover(args: FailoverArgs, context: &Context) -> Result<Exit, Failure> {
    let FailoverArgs {
        service,
        to,
        accept_loss,
        fenced,
        reason,
    } = args;
    let cluster = context.cluster().await?;
    let state = known(&cluster, &service, to.as_ref()).await?;
    let options = FailoverOptions {
        to,
        accept_loss,
        fenced,
        reason,
    };
    let moved = cluster.admin().failover(&service, options).await;
    let moved = moved.map_err(|why| unfinished(why.into(), &service))?;
    tell(&state, &service, &moved, context)
}

/// When the deadline passes first, the leader goes on. So the error also names the command that shows the result.
fn unfinished(why: Failure, service: &ServiceName) -> Failure {
    if why.why != Why::OutcomeUnknown {
        return why;
    }
    let sentence = format!(
        "{why}. The leader may still move the primary: `tenure receipts {service}` shows whether it did"
    );
    Failure { sentence, ..why }
}

/// Reads the names that the answer needs. A mistyped name fails here, before the leader is asked.
async fn known(
    cluster: &Cluster,
    service: &ServiceName,
    to: Option<&NodeRef>,
) -> Result<State, Failure> {
    let kinds = [RecordKind::Node, RecordKind::Service];
    let state = cluster.state(&kinds, std::slice::from_ref(service)).await?;
    find_service(&state, service)?;
    if let Some(node) = to {
        find_node(&state, node)?;
    }
    Ok(state)
}

fn tell(
    state: &State,
    service: &ServiceName,
    moved: &MovedPrimary,
    context: &Context,
) -> Result<Exit, Failure> {
    let shape = shape::Moved::new(state, service, moved);
    context.out.show(&shape, || text(state, service, moved))?;
    Ok(match moved.receipt {
        Some(_) => Exit::Ok,
        None => Exit::Warning,
    })
}

fn text(state: &State, service: &ServiceName, moved: &MovedPrimary) -> String {
    let name = shape::node_name(state, moved.node);
    let mut text = escape(&format!(
        "{service}: {name} is primary, epoch {}",
        moved.epoch
    ));
    match &moved.receipt {
        None => text.push_str(&format!(
            "\ncommitted, but {name} has not confirmed yet that it serves: `tenure explain {service}`"
        )),
        Some(receipt) => {
            if let Some(outage) = wording::outage(receipt) {
                text.push_str(&format!("\n{outage}"));
            }
            text.push_str(&format!("\n\n{}", wording::body(state, receipt)));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{
        super::receipts::wording::tests::{failover, nodes},
        *,
    };
    use tenure_core::{Epoch, NodeId};

    #[test]
    fn after_a_timeout_the_operator_learns_where_the_result_is() {
        let service = ServiceName::new("redis-server").unwrap();
        let told = |why| unfinished(Failure::new(why, "x"), &service).sentence;
        assert!(told(Why::OutcomeUnknown).contains("`tenure receipts redis-server`"));
        assert_eq!(told(Why::Held), "x");
    }

    #[test]
    fn the_answer_shows_the_new_primary_and_the_outage() {
        let service = ServiceName::new("redis-server").unwrap();
        let mut moved = MovedPrimary {
            node: NodeId(2),
            epoch: Epoch(5),
            receipt: Some(failover()),
        };
        let told = text(&nodes(), &service, &moved);
        let heading = "\
redis-server: db-2 is primary, epoch 5
the new primary served 1024 ms after the last sign of life of the old one

  fence         its lease ran out (1010 ms silent)
";
        assert!(told.starts_with(heading), "{told}");
        moved.receipt = None;
        let told = text(&nodes(), &service, &moved);
        assert!(told.ends_with("`tenure explain redis-server`"), "{told}");
    }
}
