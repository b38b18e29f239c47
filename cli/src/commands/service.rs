//! `service`: the services that the nodes run.

use super::{
    Context, find_service,
    policy::{KindArg, PolicyArgs},
};
use crate::{
    cluster::Cluster,
    exit::{Exit, Failure},
    fields,
    output::{Out, escape, shape},
};
use clap::{Args, Subcommand};
use serde::Serialize;
use std::time::Duration;
use tenure_core::decision::Fact;
use tenure_core::{Command, Policy, RecordKind, Revision, Service, ServiceName, State};
use tokio::time::{sleep, timeout};

/// The commands of `service`.
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// List the services and their primaries
    #[command(after_help = "Example:\n  tenure service list")]
    List,
    /// Show one service and its instances
    #[command(after_help = "Example:\n  tenure service show redis-server")]
    Show {
        /// Name of the service
        service: ServiceName,
    },
    /// Add a service
    #[command(
        after_help = "Example:\n  tenure service add redis-server --kind primary --replicas 2"
    )]
    Add(AddArgs),
    /// Change the policy of a service; its kind is fixed
    #[command(after_help = "Example:\n  tenure service update redis-server --loss available")]
    Update(UpdateArgs),
    /// Remove a service that has no instances but its primary
    #[command(after_help = "Example:\n  tenure service remove redis-server")]
    Remove {
        /// Name of the service
        service: ServiceName,
        /// Change only if the service is still at this revision (its `modified`); default: the current one
        #[arg(long, value_name = "REVISION")]
        expected: Option<u64>,
    },
}

/// A service to add.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// Name of the service: a-z, 0-9 and -
    service: ServiceName,
    /// Kind of the service; it can never change
    #[arg(long, value_enum)]
    kind: KindArg,
    #[command(flatten)]
    policy: PolicyArgs,
}

/// The changes of a service.
#[derive(Debug, Args)]
pub struct UpdateArgs {
    /// Name of the service
    service: ServiceName,
    #[command(flatten)]
    policy: PolicyArgs,
    /// Change only if the service is still at this revision (its `modified`); default: the current one
    #[arg(long, value_name = "REVISION")]
    expected: Option<u64>,
}

/// The kinds of record that a view of a service needs.
const KINDS: &[RecordKind] = &[
    RecordKind::Node,
    RecordKind::Service,
    RecordKind::Assignment,
    RecordKind::Instance,
];

pub(super) async fn run(command: ServiceCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        ServiceCommand::List => list(context).await,
        ServiceCommand::Show { service } => show(&service, context).await,
        ServiceCommand::Add(args) => add(args, context).await,
        ServiceCommand::Update(args) => update(args, context).await,
        ServiceCommand::Remove { service, expected } => remove(&service, expected, context).await,
    }
}

async fn list(context: &Context) -> Result<Exit, Failure> {
    let state = context.cluster().await?.state(KINDS, &[]).await?;
    let services = state.services().values();
    let shapes: Vec<_> = services
        .clone()
        .map(|service| shape::Service::new(&state, service))
        .collect();
    context.out.show(&shapes, || {
        table(context.out, &state, services.map(AsRef::as_ref))
    })?;
    Ok(Exit::Ok)
}

fn table<'a>(out: Out, state: &State, services: impl Iterator<Item = &'a Service>) -> String {
    let mut grid = out.grid(&[
        "service",
        "kind",
        "primary",
        "epoch",
        "in sync",
        "syncing",
        "instances",
        "healthy",
    ]);
    for service in services {
        let now = state.assignment(&service.name);
        let primary = now.and_then(|now| now.primary);
        let none = || "-".to_owned();
        let instances: Vec<_> = state.instances(&service.name).collect();
        let serving = instances
            .iter()
            .filter(|one| state.health(one).serves())
            .count();
        grid.row([
            service.name.to_string(),
            service.kind().to_string(),
            primary.map_or_else(none, |member| shape::node_name(state, member.node)),
            now.map_or_else(none, |now| now.epoch.to_string()),
            now.map_or_else(none, |now| now.in_sync.len().to_string()),
            now.map_or_else(none, |now| now.syncing.len().to_string()),
            instances.len().to_string(),
            serving.to_string(),
        ]);
    }
    grid.to_string()
}

/// What `service show --json` prints.
#[derive(Serialize)]
struct ServiceShape {
    service: shape::Service,
    instances: Vec<shape::Instance>,
}

async fn show(name: &ServiceName, context: &Context) -> Result<Exit, Failure> {
    let state = context.cluster().await?.service(name).await?;
    let service = find_service(&state, name)?;
    let instances = state
        .instances(name)
        .map(|one| shape::Instance::new(&state, one))
        .collect();
    let shape = ServiceShape {
        service: shape::Service::new(&state, service),
        instances,
    };
    context
        .out
        .show(&shape, || describe(context.out, &state, service))?;
    Ok(Exit::Ok)
}

fn describe(out: Out, state: &State, service: &Service) -> String {
    let mut text = table(out, state, std::iter::once(service));
    text.push_str(&format!("\npolicy: {}", wording(&service.policy)));
    if let Some(now) = state.assignment(&service.name) {
        let in_sync = shape::node_names(state, &now.in_sync).join(", ");
        text.push_str(&format!("\nin sync: {}", escape(&in_sync)));
        if !now.syncing.is_empty() {
            let syncing = shape::node_names(state, &now.syncing).join(", ");
            text.push_str(&format!("\nsyncing: {}", escape(&syncing)));
        }
        text.push_str(&match now.reason.as_str() {
            "" => format!("\nreason: see `tenure receipts {}`", service.name),
            reason => format!("\nreason: {}", escape(reason)),
        });
        text.push_str(&format!("\nlosses: {}", now.loss));
    }
    let instances = state.instances(&service.name).map(AsRef::as_ref);
    format!(
        "{text}\n\n{}",
        super::instance::table(out, state, instances)
    )
}

fn wording(policy: &Policy) -> String {
    let set = fields::of_policy(policy)
        .into_iter()
        .filter(|(key, value)| key != "kind" && !value.is_null());
    let pairs: Vec<_> = set
        .map(|(key, value)| format!("{key} {}", value.to_string().trim_matches('"')))
        .collect();
    pairs.join(", ")
}

async fn add(args: AddArgs, context: &Context) -> Result<Exit, Failure> {
    let policy = args.policy.over(Policy::default_for(args.kind.into()))?;
    let what = format!("service {} added ({})", args.service, policy.kind());
    let command = Command::AddService {
        name: args.service,
        policy,
    };
    let done = context.cluster().await?.execute(command).await?;
    context.done(&what, done)
}

async fn update(args: UpdateArgs, context: &Context) -> Result<Exit, Failure> {
    let cluster = context.cluster().await?;
    let state = cluster
        .state(&[RecordKind::Service], std::slice::from_ref(&args.service))
        .await?;
    let now = find_service(&state, &args.service)?;
    let command = Command::UpdateService {
        name: now.name.clone(),
        expected: args.expected.map_or(now.modified, Revision),
        policy: args.policy.over(now.policy)?,
    };
    let done = cluster.execute(command).await?;
    let exit = context.done(&format!("service {} updated", args.service), done)?;
    if args.policy.outage_ms.is_none() || context.out.json {
        return Ok(exit);
    }
    // The update is committed, so a leader that cannot answer must not make it look failed.
    let lasting = lasting_facts(&cluster, &args.service);
    let Ok(Some(mut facts)) = timeout(context.global.deadline(), lasting).await else {
        crate::output::remark(&format!(
            "the leader has not said yet whether the objective is met: run `tenure explain {}`",
            args.service
        ));
        return Ok(exit);
    };
    facts.retain(|fact| matches!(fact, Fact::Objective { .. } | Fact::Lease { .. }));
    for fact in &facts {
        context.out.show(fact, || escape(&fact.to_string()))?;
    }
    let missed = |fact: &Fact| matches!(fact, Fact::Objective { met: false, .. });
    Ok(if facts.iter().any(missed) {
        Exit::Warning
    } else {
        exit
    })
}

/// Polls the leader's facts until the old, longer lease has expired. Before that, no outage objective is met.
async fn lasting_facts(cluster: &Cluster, service: &ServiceName) -> Option<Vec<Fact>> {
    loop {
        let facts = cluster.admin().explain(service).await.ok()?.1.facts;
        if !Fact::lease_is_shrinking(&facts) {
            return Some(facts);
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn remove(
    name: &ServiceName,
    expected: Option<u64>,
    context: &Context,
) -> Result<Exit, Failure> {
    let cluster = context.cluster().await?;
    let state = cluster
        .state(&[RecordKind::Service], std::slice::from_ref(name))
        .await?;
    let now = find_service(&state, name)?;
    let expected = expected.map_or(now.modified, Revision);
    let done = cluster
        .execute(Command::RemoveService {
            name: name.clone(),
            expected,
        })
        .await?;
    context.done(&format!("service {name} removed"), done)
}
