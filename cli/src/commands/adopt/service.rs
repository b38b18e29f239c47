//! Tells the cluster of the adopted stores, and starts a service once all its instances have an
//! agent.
//!
//! The first primary is the instance from which the others already replicate, or the only one that
//! has data. The leader checks that choice, as it checks an operator's.

use super::{AdoptArgs, Setup, Store, find};
use crate::{agent, agent_file::AgentFile, commands::check::Checked, exit::CommandError};
use std::{net::SocketAddr, time::Duration};
use tenure_agent::driver::{InspectionFinding, PowerCutLoss};
use tenure_client::ops::{DataLoss, Ops, WhichNodes, values};
use tenure_core::health::adoption::{AdoptionProgress, AdoptionStep};
use tenure_core::health::{Problem, Severity, way_in};
use tenure_core::records::{Health, Mode, Policy, PrimaryPolicy};
use tenure_core::state::{Command, RecordKind, State};
use tenure_core::values::{NodeName, ServiceName, grammar};
use tokio::time::Instant;

const REGISTERS_WITHIN: Duration = Duration::from_secs(20);
/// An agent is heard a moment before it has registered all its instances.
const SETTLES_WITHIN: Duration = Duration::from_secs(2);

pub(super) async fn hand_over(
    mut stores: Vec<Store>,
    args: &AdoptArgs,
    setup: &mut Setup<'_>,
) -> Result<(), CommandError> {
    if stores.is_empty() {
        return Ok(());
    }
    let (config, context) = (super::config(setup)?, setup.context);
    // The other machines would take a running agent for the sign that all is adopted here.
    if setup.awaited_nodes > 0 && !setup.report.is_complete() && config.joined_as().is_none() {
        return Ok(());
    }
    let may_be_admin = setup.home.server().exists() || context.global.credentials.is_some();
    let ops = if may_be_admin {
        Some(context.ops().await?)
    } else {
        None
    };
    let mut policies = Vec::new();
    for store in &mut stores {
        let policy = policy(store).await;
        if let Some(ops) = &ops {
            register(ops, &store.service, &policy, config.node(), setup).await?;
        }
        policies.push(policy);
    }
    setup.home.hand_over()?;
    let is_running = agent::Request::Reload
        .send(config.state_dir())
        .await?
        .is_some();
    if !is_running || setup.units.is_some() {
        setup.start("agent")?;
    }
    let runs = is_running || setup.units.is_some();
    for (store, policy) in stores.iter().zip(policies) {
        let (service, mut state) = (&store.service, State::default());
        let mut is_first_word = false;
        match &ops {
            Some(ops) if runs => {
                is_first_word = start(ops, store, args, config.node(), setup).await?;
                state = ops.service_state(service).await?;
            }
            Some(_) => setup.report.next.push(format!(
                "Once all agents run, run `tenure adopt` again to start {service}."
            )),
            None if runs && is_registered(service, config.node(), setup).await => {}
            None => setup
                .report
                .next
                .extend(commands_for_admin(store, &policy, config.node())),
        }
        let file = AgentFile::read(&setup.home.agent())?;
        let addresses = proxies(store, &file, &state);
        if is_first_word && setup.report.has_changed() {
            setup
                .report
                .next
                .extend(introduction(store, &state, &addresses));
        }
        if setup.report.has_changed() {
            let listen = file.proxy(service).and_then(|listen| listen.parse().ok());
            let elsewhere = listen.and_then(|listen| addresses_without_proxy(store, listen));
            setup.report.next.extend(elsewhere);
        }
        setup.report.connect_to.extend(addresses);
    }
    Ok(())
}

/// Whether the agent has registered its instance, which shows that the service exists and that the
/// node may run it.
async fn is_registered(service: &ServiceName, node: &NodeName, setup: &Setup<'_>) -> bool {
    let look = async || {
        let ops = setup.context.ops().await.ok()?;
        let state = ops.service_state(service).await.ok()?;
        let own = state.find_node(&node.into())?;
        state.instance(service, own.id).map(drop)
    };
    let waiting = async {
        while look().await.is_none() {
            tokio::time::sleep(REGISTERS_WITHIN / 50).await;
        }
    };
    // In a new cluster, a server may be adding the service just now.
    let within = match setup.awaited_nodes {
        0 => REGISTERS_WITHIN / 10,
        _ => REGISTERS_WITHIN,
    };
    tokio::time::timeout(within, waiting).await.is_ok()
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

/// Starts the service if that is due. Returns whether this run has completed the adoption.
async fn start(
    ops: &Ops,
    store: &Store,
    args: &AdoptArgs,
    node: &NodeName,
    setup: &mut Setup<'_>,
) -> Result<bool, CommandError> {
    let service = &store.service;
    if !await_own_report(ops, service, node, setup).await? {
        return Ok(false);
    }
    if !await_nodes(ops, service, setup).await? {
        return Ok(false);
    }
    let Some(AdoptionProgress {
        adopted,
        wanted,
        next,
    }) = adoption(ops, service).await?
    else {
        return Ok(false);
    };
    let mut is_complete = !matches!(next, AdoptionStep::AdoptMore | AdoptionStep::Await(_));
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
            is_complete = started.changed;
            if started.changed {
                let what = format!("Started {service}, whose primary is {}.", started.primary);
                setup.report.changed(what);
            }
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
    Ok(is_complete)
}

/// Waits until this node's agent reports its instance. Returns false if the service has a primary.
async fn await_own_report(
    ops: &Ops,
    service: &ServiceName,
    node: &NodeName,
    setup: &Setup<'_>,
) -> Result<bool, CommandError> {
    loop {
        let state = ops.service_state(service).await?;
        if state
            .assignment(service)
            .is_some_and(|assignment| assignment.primary.is_some())
        {
            return Ok(false);
        }
        let own = state
            .find_node(&node.into())
            .and_then(|node| state.instance(service, node.id));
        if own.is_some_and(|instance| instance.report.facts.version.is_some()) {
            return Ok(true);
        }
        if !setup.context.looks_again().await {
            return Err(CommandError::local(format!(
                "the agent has not reported {service} yet. `tenure status` says why"
            )));
        }
    }
}

/// Waits for the agents of all listed machines. Returns false, and reports it, if some are missing.
async fn await_nodes(
    ops: &Ops,
    service: &ServiceName,
    setup: &mut Setup<'_>,
) -> Result<bool, CommandError> {
    let awaited = setup.awaited_nodes;
    if awaited == 0 || !setup.are_all_invited {
        return Ok(awaited == 0);
    }
    let mut complete_since = None;
    loop {
        let nodes = ops.nodes(WhichNodes::Present).await?;
        let heard = nodes.iter().filter(|node| node.silent_ms.is_some()).count();
        let state = ops.service_state(service).await?;
        let unread = state.instances(service).filter(|instance| {
            instance.report.facts.version.is_none() || instance.report.health == Health::Unknown
        });
        let heard = heard.saturating_sub(unread.count());
        if heard < awaited {
            complete_since = None;
        } else if complete_since.get_or_insert_with(Instant::now).elapsed() >= SETTLES_WITHIN {
            return Ok(true);
        }
        if !setup.context.looks_again().await {
            let what = format!(
                "it was not started, because only {heard} of the {awaited} machines have an agent that reports. See what \
                 `tenure cluster up` says on the others, and run it here again"
            );
            let check = Checked::new(Severity::Critical, service, what);
            setup.report.checks.push(check);
            return Ok(false);
        }
    }
}

/// The addresses of this machine's proxy, and of those on the other machines that are heard.
fn proxies(store: &Store, file: &AgentFile, state: &State) -> Vec<String> {
    let service = &store.service;
    let Some(listen) = file.proxy(service) else {
        return Vec::new();
    };
    let at_all = listen
        .parse()
        .ok()
        .filter(|at: &SocketAddr| at.ip().is_unspecified());
    let at_node = at_all.map(|at| SocketAddr::new(store.address.ip(), at.port()).to_string());
    let own = file
        .published(service)
        .or(at_node.as_deref())
        .unwrap_or(listen);
    let is_heard = |node| {
        let instance = state.instance(service, node);
        instance.is_none_or(|instance| instance.report.health != Health::Unknown)
    };
    let others = way_in::recorded(state, service);
    let others = others.filter(|way| !way.is_local() && is_heard(way.node));
    let all = others.map(|way| way.address).chain([own.to_owned()]);
    Vec::from_iter(std::collections::BTreeSet::from_iter(all))
}

/// What the operator of a new service must know. One machine says it, once.
fn introduction(store: &Store, state: &State, proxies: &[String]) -> Vec<String> {
    let (service, mut said) = (&store.service, Vec::new());
    let policy = state.services().get(service).map(|service| service.policy);
    if let Some(Policy::Primary(policy)) = policy {
        said.push(meaning(service, &policy));
    }
    said.extend(cost_of_power_cut(store));
    if proxies.is_empty() {
        let duty = store.database.machine.without_proxy;
        let wait = duty.map_or_else(String::new, |duty| format!(", and {duty}"));
        said.push(format!(
            "Applications must follow the primary of {service}{wait}. See docs/guides/clients.md."
        ));
        return said;
    }
    let is_started = state
        .assignment(service)
        .is_some_and(|assignment| assignment.primary.is_some());
    let connect = if is_started {
        "Connect"
    } else {
        "Once the service has started, connect"
    };
    said.push(if store.database.has_durable_proxy {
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
    said.push(format!("  {}", proxies.join("  ")));
    if store.needs_durable_proxy() && !store.database.has_durable_proxy {
        said.push(format!(
            "A failover can lose a commit that goes straight to port {}, if any client cancels a statement just then.",
            store.address.port()
        ));
    }
    said
}

/// An application that changed only its port would not find the proxy there. The proxy does not
/// take these addresses by itself, because a firewall may close only the database's port.
fn addresses_without_proxy(store: &Store, proxy: SocketAddr) -> Option<String> {
    let mut others = find::addresses_of(store.address);
    others.remove(&proxy.ip());
    (!proxy.ip().is_unspecified() && !others.is_empty()).then(|| {
        format!(
            "{} also answers at {}, and its proxy does not. If applications connect there, run `tenure adopt \
             --port {} --proxy 0.0.0.0:{}`.",
            store.service,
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
