//! Tells the cluster of the adopted stores, and starts a service once all its instances have an
//! agent.
//!
//! The first primary is the instance from which the others already replicate, or the only one that
//! has data. The leader checks that choice, as it checks an operator's.

use super::{AdoptArgs, Setup, Store, find};
use crate::{agent, agent_file::AgentFile, commands::check::Checked, exit::CommandError};
use std::net::SocketAddr;
use tenure_agent::driver::{InspectionFinding, PowerCutLoss};
use tenure_client::ops::{DataLoss, Ops, values};
use tenure_core::health::adoption::{AdoptionProgress, AdoptionStep};
use tenure_core::health::{Problem, Severity};
use tenure_core::records::{Mode, Policy, PrimaryPolicy};
use tenure_core::state::{Command, RecordKind, State};
use tenure_core::values::{NodeName, ServiceName, grammar};

pub(super) async fn hand_over(
    mut stores: Vec<Store>,
    args: &AdoptArgs,
    setup: &mut Setup<'_>,
) -> Result<(), CommandError> {
    if stores.is_empty() {
        return Ok(());
    }
    let (config, context) = (super::config(setup)?, setup.context);
    let may_be_admin = setup.home.server().exists() || context.global.credentials.is_some();
    let ops = if may_be_admin {
        Some(context.ops().await?)
    } else {
        None
    };
    for store in &mut stores {
        let policy = policy(store).await;
        match &ops {
            Some(ops) => register(ops, &store.service, &policy, config.node(), setup).await?,
            None => setup
                .report
                .next
                .extend(commands_for_admin(store, &policy, config.node())),
        }
    }
    setup.home.hand_over()?;
    let is_running = agent::Request::Reload
        .send(config.state_dir())
        .await?
        .is_some();
    if !is_running || setup.units.is_some() {
        setup.start("agent")?;
    }
    for store in &stores {
        let mut state = State::default();
        if let Some(ops) = &ops {
            if is_running || setup.units.is_some() {
                start(ops, store, args, config.node(), setup).await?;
            } else {
                setup.report.next.push(format!(
                    "Once all agents run, run `tenure adopt` again to start {}.",
                    store.service
                ));
            }
            state = ops.service_state(&store.service).await?;
        }
        tell_applications(store, &state, setup)?;
    }
    Ok(())
}

/// The policy that fits the replication as it is, as the arguments of `tenure service add`.
async fn policy(store: &mut Store) -> String {
    let primary = match store.found.follows.clone() {
        Some(primary) => store.tools.inspect(Some(&primary)).await,
        None => store.found.clone(),
    };
    // A store without replicas is taken for the first of three.
    let replicas = match primary.replicas.len() {
        0 => 2,
        attached => u32::try_from(attached).unwrap_or(u32::MAX),
    };
    let mode = mode_for(replicas, primary.mode);
    let usual = format!("kind=primary replicas={replicas} mode={mode}");
    let own = store.database.machine.policy.iter();
    own.fold(usual, |policy, setting| format!("{policy} {setting}"))
}

/// The mode of a new service, which is never weaker than the one that its store has already.
fn mode_for(replicas: u32, present: Option<Mode>) -> Mode {
    // To demand more replicas than there are is a fence, and no wish.
    let present = present.filter(|mode| mode.acks() <= replicas);
    let acks = present.map_or(1, Mode::acks).max(1);
    match present {
        Some(mode @ (Mode::Strict { .. } | Mode::Asynchronous { .. })) => mode,
        // In the strict mode, the loss of any one machine would stop the writes.
        Some(Mode::Synchronous { .. }) | None if acks == replicas => Mode::Synchronous { acks },
        Some(Mode::Synchronous { .. }) | None => Mode::Strict { acks },
    }
}

/// What a mode means for the operator of a service.
fn meaning(service: &ServiceName, policy: &PrimaryPolicy) -> String {
    let mode = policy.mode;
    match mode {
        Mode::Asynchronous { .. } => format!(
            "{service} has mode={mode}, as suits a cache, so a failover can lose writes. To prevent that, run \
             `tenure service set {service} mode=synchronous`."
        ),
        Mode::Synchronous { .. } => format!(
            "{service} has mode={mode}, so its primary goes on without a replica that is away. That and each failover \
             need a majority of Tenure's servers, so spread those over at least three machines."
        ),
        Mode::Strict { acks } if acks >= policy.replicas => format!(
            "{service} has mode={mode}, so its writes stop while any replica is away. To go on without it, run \
             `tenure service set {service} mode={}`.",
            Mode::Synchronous { acks }
        ),
        Mode::Strict { acks } => format!(
            "{service} has mode={mode}. Once the replicas have caught up, each write waits for {}, so the loss of one \
             machine loses no acknowledged write.",
            grammar::counted(acks, "replica")
        ),
    }
}

fn cost_of_power_cut(store: &Store) -> Option<String> {
    const START: &str = "If all machines lose power at once, this database";
    let loss = match store.found.power_cut? {
        PowerCutLoss::Nothing => return Some(format!("{START} loses no acknowledged write.")),
        PowerCutLoss::LastSeconds => "the writes of the last seconds",
        PowerCutLoss::SinceSnapshot => "all writes since its last snapshot",
        PowerCutLoss::Everything => "all its data",
    };
    let settings = store.database.machine.durable_settings;
    Some(format!(
        "{START} loses {loss}. To prevent that, set {settings}."
    ))
}

fn commands_for_admin(store: &Store, policy: &str, node: &NodeName) -> Vec<String> {
    let service = &store.service;
    let mut commands = vec![
        "This machine has no server. Unless that is done already, run this on one:".to_owned(),
        format!("  tenure service add {service} {policy}"),
        format!("  tenure access set node {node} allow={service}"),
    ];
    if store.found.follows.is_none() && !store.found.replicas.is_empty() {
        commands.push(format!("  tenure service start {service} --on {node}"));
    }
    commands
}

/// Refuses a database whose data have nothing in common with the primary of its service. Its agent
/// would keep them, but would stop the writes of the application to which they belong.
pub(super) async fn refuse_foreign_data(
    store: &mut Store,
    setup: &Setup<'_>,
) -> Result<(), CommandError> {
    if store.found.data.history().is_none() {
        return Ok(());
    }
    let (ops, service) = (setup.context.ops().await?, &store.service);
    let kinds = [
        RecordKind::Node,
        RecordKind::Instance,
        RecordKind::Assignment,
    ];
    let state = ops.state(&kinds, std::slice::from_ref(service)).await?;
    let primary = state.assignment(service).and_then(|now| now.primary);
    let primary = primary.and_then(|primary| state.instance(service, primary.node));
    if let Some(primary) =
        primary.filter(|primary| store.found.data.is_unrelated_to(&primary.report.position))
    {
        store.found.lacks.push(InspectionFinding::critical(format!(
            "it has data that did not come from {}, the primary of {service}, and would lose them as a replica. \
             If it belongs to another application, run `tenure adopt --port {} --service NAME`. Otherwise save what \
             you need, and empty it",
            primary.endpoint,
            store.address.port()
        )));
    }
    Ok(())
}

/// Adds the service, and lets this node run it.
async fn register(
    ops: &Ops,
    service: &ServiceName,
    policy: &str,
    node: &NodeName,
    setup: &mut Setup<'_>,
) -> Result<(), CommandError> {
    if ops.service_state(service).await.is_err() {
        let pairs = Vec::from_iter(
            policy
                .split(' ')
                .filter_map(|setting| crate::args::pair(setting).ok()),
        );
        let command = Command::AddService {
            name: service.clone(),
            policy: values::new_policy(&pairs)?,
        };
        match ops.client().admin().execute(command).await {
            Ok(_) => setup
                .report
                .changed(format!("Added service {service} ({policy}).")),
            // Another machine was faster.
            Err(why) => drop(ops.service_state(service).await.map_err(|_| why)?),
        }
    }
    // An open cluster has no rights.
    if ops.client().credentials().is_some() {
        ops.client()
            .access()
            .set_rights(
                &format!("node/{node}"),
                None,
                std::slice::from_ref(service),
                &[],
            )
            .await?;
    }
    Ok(())
}

async fn start(
    ops: &Ops,
    store: &Store,
    args: &AdoptArgs,
    node: &NodeName,
    setup: &mut Setup<'_>,
) -> Result<(), CommandError> {
    let service = &store.service;
    loop {
        let state = ops.service_state(service).await?;
        if state
            .assignment(service)
            .is_some_and(|assignment| assignment.primary.is_some())
        {
            return Ok(());
        }
        let own = state
            .find_node(&node.into())
            .and_then(|node| state.instance(service, node.id));
        if own.is_some_and(|instance| instance.report.facts.version.is_some()) {
            break;
        }
        if !setup.context.looks_again().await {
            return Err(CommandError::local(format!(
                "the agent has not reported {service} yet. `tenure status` says why"
            )));
        }
    }
    let Some(AdoptionProgress {
        adopted,
        wanted,
        next,
    }) = adoption(ops, service).await?
    else {
        return Ok(());
    };
    let primary = match next {
        _ if store.found.rival.is_some() => Err(store.found.rival.unwrap_or_default().to_owned()),
        AdoptionStep::StartOn(primary) if args.options.no_start => Err(format!(
            "of --no-start. Run `tenure service start {service} --on {primary}`"
        )),
        AdoptionStep::StartOn(primary) => Ok(primary),
        AdoptionStep::AdoptMore => Err(format!(
            "it has only {adopted} of its {wanted} instances. It starts the service when the last one is adopted, or when \
             you run `tenure service start {service} --on NODE`"
        )),
        AdoptionStep::Await(node) => Err(format!(
            "the agent on {node} does not report. Start it, and run `tenure adopt` again"
        )),
        AdoptionStep::NamePrimary => Err(format!(
            "its instances do not replicate from one primary. Name the one that has your data with `tenure service \
             start {service} --on NODE`"
        )),
    };
    match primary {
        Ok(primary) => {
            let started = ops.start(service, &primary, DataLoss::Refuse, drop).await?;
            setup.report.changed(format!(
                "Started {service}, whose primary is {}.",
                started.primary
            ));
            let pending = started
                .pending
                .iter()
                .map(|pending| Checked::new(Severity::Warning, service, &pending.what));
            setup.report.checks.extend(pending);
        }
        Err(why) => setup.report.next.push(format!(
            "Tenure does not manage {service} yet, because {why}."
        )),
    }
    Ok(())
}

fn tell_applications(
    store: &Store,
    state: &State,
    setup: &mut Setup<'_>,
) -> Result<(), CommandError> {
    let (service, file) = (&store.service, AgentFile::read(&setup.home.agent())?);
    let next = &mut setup.report.next;
    let policy = state.services().get(service).map(|service| service.policy);
    if let Some(Policy::Primary(policy)) = policy {
        next.push(meaning(service, &policy));
    }
    next.extend(cost_of_power_cut(store));
    let Some(listen) = file.proxy(service) else {
        let duty = store.database.machine.without_proxy;
        let wait = duty.map_or_else(String::new, |duty| format!(", and {duty}"));
        next.push(format!(
            "Applications must follow the primary of {service}{wait}. See docs/guides/clients.md."
        ));
        return Ok(());
    };
    let listen_at = listen.parse::<SocketAddr>().ok();
    let at_node = listen_at.filter(|at| at.ip().is_unspecified());
    let at_node = at_node.map(|at| SocketAddr::new(store.address.ip(), at.port()).to_string());
    let own = file
        .published(service)
        .or(at_node.as_deref())
        .unwrap_or(listen);
    let published = state
        .instances(service)
        .filter_map(|instance| Some(instance.report.facts.published.as_ref()?.as_str()));
    let all = Vec::from_iter(std::collections::BTreeSet::from_iter(
        published.chain([own]),
    ));
    let is_started = state
        .assignment(service)
        .is_some_and(|assignment| assignment.primary.is_some());
    let connect = if is_started {
        "Connect"
    } else {
        "Once the service has started, connect"
    };
    next.push(if store.database.has_durable_proxy {
        format!(
            "A failover can lose writes that go straight to port {}. {connect} your applications to the durable proxy on any node{}:",
            store.address.port(),
            if store.password.is_some() { ", with the same password" } else { ", and close its port to everybody else" },
        )
    } else {
        format!(
            "{connect} your applications to the proxy on any node, which leads to the primary. Their accounts must allow \
             logins from the nodes, because the database sees the proxy's address:"
        )
    });
    next.push(format!("  {}", all.join("  ")));
    if store.needs_durable_proxy() && !store.database.has_durable_proxy {
        next.push(format!(
            "A failover can lose a commit that goes straight to port {}, if any client cancels a statement just then.",
            store.address.port()
        ));
    }
    next.extend(listen_at.and_then(|listen| addresses_without_proxy(store, listen)));
    setup
        .report
        .connect_to
        .extend(all.into_iter().map(str::to_owned));
    Ok(())
}

/// An application that changed only its port would not find the proxy there. The proxy does not
/// take these addresses by itself, because a firewall may close only the database's port.
fn addresses_without_proxy(store: &Store, proxy: SocketAddr) -> Option<String> {
    let mut others = find::addresses_of(store.address);
    others.remove(&proxy.ip());
    (!proxy.ip().is_unspecified() && !others.is_empty()).then(|| {
        format!(
            "The database also answers at {}, and the proxy does not. If applications connect there, run `tenure adopt \
             --port {} --proxy 0.0.0.0:{}`.",
            grammar::listed(&Vec::from_iter(others)),
            store.address.port(),
            proxy.port()
        )
    })
}

/// How far the adoption has come. Only the leader knows what the agents report now.
async fn adoption(
    ops: &Ops,
    service: &ServiceName,
) -> Result<Option<AdoptionProgress>, CommandError> {
    for finding in ops.explain(service).await?.findings {
        if let Problem::NotStarted(adoption) = finding.what.reason {
            return Ok(Some(adoption));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mode_fits_the_number_of_replicas_and_never_waits_for_fewer_than_the_store() {
        for (replicas, present, chosen) in [
            (2, None, "strict"),
            (1, None, "synchronous"),
            (2, Some("asynchronous"), "asynchronous"),
            (1, Some("strict"), "strict"),
            (2, Some("strict:2"), "strict:2"),
            (2, Some("strict:1000"), "strict"),
            (2, Some("synchronous"), "strict"),
            (2, Some("synchronous:2"), "synchronous:2"),
            (3, Some("synchronous:2"), "strict:2"),
        ] {
            let mode = mode_for(replicas, present.map(|mode| mode.parse().unwrap()));
            assert_eq!(mode.to_string(), chosen, "{replicas} {present:?}");
        }
    }
}
