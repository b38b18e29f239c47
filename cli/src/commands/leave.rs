//! `service leave`: gives databases back to their operator.
//!
//! The command orders that through the cluster. The agent of each node then has
//! `tenure service leave --ordered` run on its machine, which does the work there
//! (`leave/node.rs`).

mod node;

use super::{Context, cluster::agreed};
use crate::{
    agent_file::AgentFile,
    exit::{CommandError, Exit},
    home::Home,
    output::{lines, remark},
    units::Units,
};
use clap::Args;
use node::{Authority, Node};
use std::path::{Path, PathBuf};
use tenure_agent::{AgentConfig, ProxyRequest};
use tenure_client::ops::OpsErrorKind;
use tenure_core::state::State;
use tenure_core::values::{ServiceName, grammar};

/// What to give back.
#[derive(Debug, Args)]
#[command(after_help = "\
Run this once, as root on a server or as an operator. Every database keeps its role and takes writes
throughout. It gets plain replication and its former settings. Tenure's accounts are removed, except in
PostgreSQL, whose standbys go on replicating with that account. From then on nothing fails over.

The proxies keep leading to the last primary, so that you can move your applications afterwards.
The Sentinel port and DNS stop naming the service.

Example:
  tenure service leave
  tenure service leave redis-server --yes")]
pub struct LeaveArgs {
    /// Services that leave [default: all databases]
    services: Vec<ServiceName>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Give back only this machine's databases, because the servers are gone; begin on the
    /// primary's machine
    #[arg(long, group = "mode")]
    local: bool,
    /// Only stop managing this machine's databases, which stay as they are, even fenced
    #[arg(long, group = "mode")]
    abandon: bool,
    /// Change nothing, and exit with 1 if a database or an application still needs Tenure on this
    /// machine
    #[arg(long, group = "mode")]
    check: bool,
    /// Carry out the cluster's order on this machine
    #[arg(long, group = "mode", hide = true)]
    ordered: bool,
    /// This machine's agent.toml [default: the one that `tenure join` wrote]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub(super) async fn run(args: LeaveArgs, context: &Context) -> Result<Exit, CommandError> {
    let home = Home::find();
    let is_local = args.local || args.abandon || args.check || args.ordered;
    if is_local && args.config.is_none() {
        home.require_rights()?;
    }
    let node = Node::new(
        args.config.clone().unwrap_or_else(|| home.agent()),
        args.services.clone(),
    );
    if args.check {
        return check(&node.file, context).await;
    }
    if (args.local || args.abandon)
        && !args.yes
        && !agreed("the end of automatic failover for this machine's databases")?
    {
        return context
            .unchanged("Nothing was changed.")
            .map(|_| Exit::Warning);
    }
    let said = match is_local {
        true if args.abandon => node.abandon().await?,
        true if args.ordered => node.release(Authority::Cluster).await?,
        true => node.release(Authority::Operator).await?,
        false => everywhere(&args, &node, context).await?,
    };
    let shape = serde_json::json!({ "changed": !said.is_empty(), "what": said });
    context.out.show(&shape, || match said.is_empty() {
        true => "Tenure manages no such database, so nothing changed.".to_owned(),
        false => lines(&said),
    })?;
    Ok(Exit::Ok)
}

async fn everywhere(
    args: &LeaveArgs,
    node: &Node,
    context: &Context,
) -> Result<Vec<String>, CommandError> {
    let without_servers = |why: CommandError| {
        why.and(
            "If the servers are gone for good, run `tenure service leave --local` on each node.",
        )
    };
    let ops = context.ops().await.map_err(without_servers)?;
    let state = ops
        .leaving_state()
        .await
        .map_err(|why| without_servers(why.into()))?;
    let own = node.databases()?;
    let is_database = |name: &&ServiceName| {
        state.is_leaving(name)
            || own.contains(name)
            || state
                .instances(name)
                .any(|instance| instance.report.facts.is_database)
    };
    let is_meant = |name: &&ServiceName| args.services.is_empty() || args.services.contains(name);
    let services = Vec::from_iter(state.services().keys().filter(is_database).filter(is_meant));
    let what = format!(
        "the end of automatic failover for {}",
        grammar::join(&services, ", ")
    );
    if !services.is_empty() && !args.yes && !agreed(&what)? {
        return Err(CommandError::new(
            OpsErrorKind::Rejected,
            "nothing was changed",
        ));
    }
    let mut said = Vec::new();
    for service in services {
        ops.order_to_leave(service).await?;
        if !context.out.json {
            remark(&format!("Waiting for the nodes to give {service} back."));
        }
        while let left @ [_, ..] = ops.finish_leaving(service).await?.as_slice() {
            if !context.looks_again().await {
                let why = format!(
                    "{service} has not left {} yet. `tenure service leave --local` there says why. Then run this command again",
                    grammar::join(left, ", ")
                );
                return Err(CommandError::new(OpsErrorKind::Blocked, why));
            }
        }
        said.extend(farewell(&state, service));
    }
    if !said.is_empty() && Units::find(&Home::find()).is_some() {
        let hint = "Read `journalctl -u tenure-leave` on the primary's machine, which says whether anything is left for you to do.";
        said.push(hint.to_owned());
    }
    // The cluster knows nothing of a database whose agent has never run.
    said.extend(node.release(Authority::Operator).await?);
    Ok(said)
}

fn farewell(state: &State, service: &ServiceName) -> Vec<String> {
    let primary = state
        .assignment(service)
        .and_then(|assignment| state.instance(service, assignment.primary?.node));
    let Some(primary) = primary else {
        return vec![format!(
            "{service} has left Tenure, which had not changed its replication."
        )];
    };
    let (node, endpoint) = (state.named(primary.node), &primary.endpoint);
    vec![
        format!("{service} has left Tenure. {node} stays its primary, and the others replicate from it."),
        format!("Connect your applications to {endpoint}. Any proxies lead there until you remove Tenure."),
        "If the primary has moved since the adoption, make your own templates and option files agree with these roles.".to_owned(),
    ]
}

async fn check(file: &Path, context: &Context) -> Result<Exit, CommandError> {
    let blocked = |why| Err(CommandError::new(OpsErrorKind::Blocked, why));
    let databases = if file.exists() {
        AgentFile::read(file)?.databases()
    } else {
        Vec::new()
    };
    if !databases.is_empty() {
        return blocked(format!(
            "Tenure still manages {} on this machine, which would refuse writes without it. Run `tenure service leave` to \
             release it on all machines. To retire only this machine, run `tenure service leave --abandon`",
            grammar::join(&databases, ", ")
        ));
    }
    let reports = match AgentConfig::load(file) {
        Ok(config) => ProxyRequest::Report.send(config.proxy_dir()).await,
        Err(_) => Ok(Vec::new()),
    };
    if let Err(why) = &reports
        && !tenure_agent::control::is_absent(why)
    {
        return blocked(format!(
            "the proxy process does not say whether applications use it ({why}). Try again, or stop tenure-proxy"
        ));
    }
    if let Some(used) = reports
        .iter()
        .flatten()
        .find(|report| report.connections() > 0)
    {
        return blocked(format!(
            "applications are still connected to the proxy at {}. Connect them to {} itself, or stop tenure-proxy",
            used.listen, used.service
        ));
    }
    context.unchanged("No database or application needs Tenure on this machine.")
}
