//! `service`: the services that the nodes run.

use super::{Context, cluster::keys, instance, manual, reseed, restart, status, verify};
use crate::{
    args::{Expected, OfService, Values},
    exit::{CommandError, Exit},
    output::{Out, dash, escape, lines, remark},
};
use clap::Subcommand;
use tenure_client::ops::DataLoss;
use tenure_client::ops::{ListedService, ServiceDetail, find_service, values};
use tenure_core::failover::decision::Fact;
use tenure_core::records::{CopiesPolicy, NodeRef, PeersPolicy, Policy, PrimaryPolicy};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, ServiceName};

/// The commands of `service`.
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// List the services and their primaries
    #[command(after_help = "Example:\n  tenure service list")]
    List,
    /// Show one service, its policy and its instances
    #[command(after_help = "Example:\n  tenure service show redis-server")]
    Show {
        #[command(flatten)]
        service: OfService,
    },
    /// Give the databases back with plain replication, so that you can remove Tenure
    Leave(super::leave::LeaveArgs),
    /// Mark a failover as reviewed, which clears its warning
    #[command(after_help = "\
After a failover, `tenure status` warns until an operator has reviewed it. Read the receipt first
with `tenure receipts SERVICE`.

To keep the primary from bouncing between machines, Tenure also pauses between automatic failovers.
The pause begins at 1 s, and doubles with each failover up to `anti_flap`. This command ends the
pause, and the next one is 1 s again.

Example:
  tenure service review redis-server")]
    Review {
        #[command(flatten)]
        service: OfService,
        /// Review failovers up to this epoch [default: all]
        #[arg(long, value_parser = crate::args::epoch)]
        epoch: Option<Epoch>,
    },
    /// Add a service; the key `kind` is required, and cannot be changed later
    #[command(after_help = help("add redis-server kind=primary replicas=2"))]
    Add {
        /// Name of the service, made of a-z, 0-9 and -
        service: ServiceName,
        #[command(flatten)]
        policy: Values,
    },
    /// Choose the first primary of a service, and wait until the service can fail over
    #[command(after_help = "\
`tenure adopt` starts a service by itself if it is clear which instance has your data. The
other instances become its replicas. One that is not its replica yet loses its own data.

The command waits for the agents and replicas, for at most --deadline. If the service still has a
problem then, the exit code is 1. It is safe to run the command again.

Example:
  tenure service start redis-server --on db-1")]
    Start {
        #[command(flatten)]
        service: OfService,
        /// The node that has your data, by its name or its id in the form id:7
        #[arg(long, value_name = "NODE")]
        on: NodeRef,
        /// Start on this node even if other instances have data that it lacks; they lose that data
        #[arg(long)]
        accept_loss: bool,
    },
    /// Keep the data of one instance, and give up those of the others
    Reseed(reseed::ReseedArgs),
    /// Restart every instance of a database in turn, so that new settings take effect
    Restart(restart::RestartArgs),
    /// Compare the definitions and rows of every replica with the primary's now
    Verify(verify::VerifyArgs),
    /// Change the policy of a service
    #[command(after_help = help("set redis-server mode=synchronous lease=500ms"))]
    Set {
        /// Name of the service
        service: ServiceName,
        #[command(flatten)]
        policy: Values,
        #[command(flatten)]
        expected: Expected,
    },
    /// Remove a service; remove all its instances except the primary first
    #[command(after_help = "Example:\n  tenure service remove redis-server")]
    Remove {
        /// Name of the service
        service: ServiceName,
        #[command(flatten)]
        expected: Expected,
    },
    /// Add, change or remove an instance by hand; an agent adds its own automatically
    #[command(subcommand)]
    Instance(instance::InstanceCommand),
    /// Publish the primary of a service that has no agents, such as a hosted database
    #[command(subcommand)]
    Manual(manual::ManualCommand),
}

fn help(example: &str) -> String {
    format!(
        "Keys of kind=primary, with their defaults:\n{}\n  mode is strict, synchronous or asynchronous. strict:N and \
         synchronous:N wait for N replicas.\n  asynchronous:N lets a failover lose at most N bytes or transactions.\n\n\
         Keys of kind=peers:\n{}\n\nKeys of kind=copies:\n{}\n\n\
         Example:\n  tenure service {example}",
        keys(&PrimaryPolicy::default()),
        keys(&PeersPolicy::default()),
        keys(&CopiesPolicy::default()),
    )
}

pub(super) async fn run(command: ServiceCommand, context: &Context) -> Result<Exit, CommandError> {
    let out = context.out;
    match command {
        ServiceCommand::List => {
            let all = context.ops().await?.services().await?;
            out.show(&all, || table(out, &all)).map(|()| Exit::Ok)
        }
        ServiceCommand::Show { service } => {
            let ops = context.ops().await?;
            let shown = ops.service(&service.name(&ops).await?).await?;
            out.show(&shown, || describe(out, &shown))
                .map(|()| Exit::Ok)
        }
        ServiceCommand::Leave(args) => super::handed_over(super::leave::run(args, context).await),
        ServiceCommand::Review { service, epoch } => {
            let ops = context.ops().await?;
            let done = ops.review(&service.name(&ops).await?, epoch).await?;
            out.show(&done, || done.what.clone()).map(|()| Exit::Ok)
        }
        ServiceCommand::Add {
            service: name,
            policy,
        } => add(name, &policy.values, context).await,
        ServiceCommand::Start {
            service,
            on,
            accept_loss,
        } => {
            let service = service.name(&context.ops().await?).await?;
            start(&service, &on, accept_loss, context).await
        }
        ServiceCommand::Restart(args) => restart::run(args, context).await,
        ServiceCommand::Verify(args) => verify::run(args, context).await,
        ServiceCommand::Reseed(args) => reseed::run(args, context).await,
        ServiceCommand::Set {
            service,
            policy,
            expected,
        } => {
            let ops = context.ops().await?;
            context.done(
                &ops.set_policy(&service, &policy.values, expected.given())
                    .await?,
            )?;
            match policy.values.iter().any(|(key, _)| key == "outage") && !out.json {
                true => objective(&service, context).await,
                false => Ok(Exit::Ok),
            }
        }
        ServiceCommand::Remove {
            service: name,
            expected,
        } => {
            let state = match context.ops().await?.service_state(&name).await {
                Err(why) if expected.given().is_none() => return context.is_gone(why.into()),
                state => state?,
            };
            let expected = expected.or(find_service(&state, &name)?.modified);
            context
                .execute(
                    format!("Removed service {name}."),
                    Command::RemoveService { name, expected },
                )
                .await
        }
        ServiceCommand::Instance(command) => instance::run(command, context).await,
        ServiceCommand::Manual(command) => manual::run(command, context).await,
    }
}

async fn add(
    name: ServiceName,
    given: &[values::Pair],
    context: &Context,
) -> Result<Exit, CommandError> {
    let policy = values::new_policy(given)?;
    let state = context
        .ops()
        .await?
        .state(
            &[tenure_core::state::RecordKind::Service],
            std::slice::from_ref(&name),
        )
        .await?;
    let keys = Vec::from_iter(given.iter().filter(|(key, _)| key != "kind").cloned());
    let is_as_given =
        |now: Policy| now.kind() == policy.kind() && values::changed_policy(now, &keys) == Ok(now);
    if state
        .services()
        .get(&name)
        .is_some_and(|service| is_as_given(service.policy))
    {
        return context.unchanged(&format!(
            "Nothing changed. Service {name} exists already, with these values."
        ));
    }
    context
        .execute(added(&name, policy), Command::AddService { name, policy })
        .await
}

/// The message for a new service, with the next step.
fn added(name: &ServiceName, policy: Policy) -> String {
    let added = format!("Added service {name} (kind={}).", policy.kind());
    if matches!(policy, Policy::Primary(primary) if !primary.stateless) {
        return format!(
            "{added} Next, choose its first primary with `tenure service start {name} --on NODE`."
        );
    }
    added
}

fn table(out: Out, all: &[ListedService]) -> String {
    let header = [
        "service",
        "kind",
        "primary",
        "epoch",
        "replicas in sync",
        "syncing",
        "instances",
        "healthy",
    ];
    out.table(
        header,
        all,
        |ListedService {
             service, healthy, ..
         }| {
            let now = service.assignment.as_ref();
            [
                service.name.to_string(),
                dash(service.policy["kind"].as_str()),
                dash(
                    now.and_then(|now| now.primary.as_ref())
                        .map(|primary| &primary.node),
                ),
                dash(now.map(|now| format!("{:#}", now.epoch))),
                // The record lists the primary too.
                dash(now.map(|now| now.in_sync.len().saturating_sub(1))),
                dash(now.map(|now| now.syncing.len())),
                service.instances.to_string(),
                healthy.to_string(),
            ]
        },
    )
}

fn describe(out: Out, shown: &ServiceDetail) -> String {
    let service = &shown.service.service;
    let policy = values::pairs(&service.policy)
        .into_iter()
        .filter(|(_, value)| !value.is_empty());
    let policy: Vec<String> = policy
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let mut facts = vec![format!("policy: {}", policy.join(" "))];
    if let Some(now) = &service.assignment {
        facts.push(match now.reason.as_str() {
            "" => format!("reason: see `tenure receipts {}`", service.name),
            reason => format!("reason: {reason}"),
        });
        facts.push(format!("acknowledgements in force: {}", now.acks));
        facts.push(format!("losses: {}", now.loss));
    }
    let (head, instances) = (std::slice::from_ref(&shown.service), &shown.instances);
    format!(
        "{}\n{}\n\n{}",
        table(out, head),
        lines(facts),
        instance::table(out, instances)
    )
}

async fn start(
    service: &ServiceName,
    on: &NodeRef,
    accept_loss: bool,
    context: &Context,
) -> Result<Exit, CommandError> {
    let mut printed = String::new();
    let waiting = |why: String| {
        if why != printed && !context.out.json {
            remark(&format!("Waiting for {why}."));
        }
        printed = why;
    };
    let loss = if accept_loss {
        DataLoss::Accept
    } else {
        DataLoss::Refuse
    };
    let started = context
        .ops()
        .await?
        .start(service, on, loss, waiting)
        .await?;
    let (primary, epoch) = (&started.primary, started.epoch);
    let heading = escape(&match started.changed {
        true => format!("{primary} is now the primary of {service} (epoch {epoch:#})."),
        false => format!(
            "Nothing changed. {primary} is already the primary of {service} (epoch {epoch:#}). To move the primary, run \
             `tenure switchover`."
        ),
    });
    let pending = status::findings(context.out, &started.pending);
    context
        .out
        .show(&started, || format!("{heading}\n\n{pending}"))?;
    Ok(Exit::ok_if(started.pending.is_empty()))
}

/// Says whether a new outage objective is met.
async fn objective(service: &ServiceName, context: &Context) -> Result<Exit, CommandError> {
    let admin = context.ops().await?.client().admin();
    if let Ok((_, explained)) = admin.explain(service).await {
        let mut facts = explained.facts;
        facts.retain(|fact| matches!(fact, Fact::Objective { .. } | Fact::Lease { .. }));
        context.out.show(&facts, || lines(&facts))?;
        let is_missed = |fact: &Fact| matches!(fact, Fact::Objective { met: false, .. });
        let is_met = !facts.iter().any(is_missed);
        if !is_met {
            remark(
                "An objective changes no lease. Run `tenure status` to see which lease would meet it.",
            );
        }
        return Ok(Exit::ok_if(is_met));
    }
    // The change is committed, so a leader that cannot answer must not make it look failed.
    remark(&format!(
        "The policy is changed, but it is not known yet whether the outage objective is met. Run `tenure \
         explain {service}` to find out."
    ));
    Ok(Exit::Ok)
}
