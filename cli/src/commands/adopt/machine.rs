//! Prepares this machine for a store: the proxy, the store's files, and the least rights with which
//! the agent works.

use super::{Setup, Store};
use crate::{
    agent_file::AgentFile,
    exit::CommandError,
    units::{Units, own_file},
};
use std::net::{SocketAddr, TcpListener};
use tenure_agent::driver::{
    InspectionFinding,
    helper::HelperConfig,
    machine::{AdoptedServer, AgentAccount, HelperPart, NewAccount},
};
use tenure_client::store::WriteAccess;
use toml_edit::InlineTable;

pub(super) fn add_proxy(
    store: &Store,
    port: Option<u16>,
    file: &mut AgentFile,
) -> Result<(), CommandError> {
    if file.published(&store.service).is_some() {
        return Ok(());
    }
    let usual = [1, 10_000]
        .into_iter()
        .filter_map(|distance| store.address.port().checked_add(distance));
    let ports = port.map_or_else(|| usual.collect(), |port| vec![port]);
    let mut addresses = ports
        .iter()
        .map(|port| SocketAddr::new(store.address.ip(), *port).to_string());
    let is_usable = |address: &String| {
        file.is_durable_proxy(address, &store.service)
            .unwrap_or_else(|| TcpListener::bind(address).is_ok())
    };
    let Some(listen) = addresses.find(is_usable) else {
        return Err(CommandError::invalid(format!(
            "the proxy of {} needs a free port. Give one with `tenure adopt --proxy-port`",
            store.service
        )));
    };
    file.publish(&store.service, &listen);
    Ok(())
}

/// Creates the agent's account, if the driver can. Otherwise the findings keep their statements for
/// the operator.
pub(super) async fn create_account(store: &mut Store, setup: &mut Setup<'_>) {
    let AgentAccount::Created { create, .. } = store.database.machine.account else {
        return;
    };
    let Some(password) = store.password.as_deref().filter(|_| setup.units.is_some()) else {
        return;
    };
    // Only an account that exists can see for what it needs more rights.
    for _ in 0..2 {
        let account = NewAccount {
            address: store.address,
            found: &store.found,
            password,
        };
        if !create(account).await {
            return;
        }
        setup.report.changed(format!(
            "Gave the agent its account and privileges in {}.",
            store.service
        ));
        store.found = store.tools.inspect(None).await;
    }
}

/// What cannot be prepared becomes a warning among the store's findings.
pub(super) async fn prepare(
    store: &mut Store,
    file: &mut AgentFile,
    setup: &mut Setup<'_>,
) -> Result<(), CommandError> {
    let prepared = match store.tools.prepare(&WriteAccess::for_operator()).await {
        Ok(prepared) => prepared,
        Err(why) => {
            let what = format!(
                "after a restart without its agent, this instance may take writes, because {why}"
            );
            store.found.lacks.push(InspectionFinding::warning(what));
            return super::record(store, None, setup);
        }
    };
    super::record(store, prepared.reads.clone(), setup)?;
    prepared
        .change
        .iter()
        .for_each(|change| setup.report.changed(change));
    let Some(units) = setup.units else {
        return Ok(());
    };
    if let Some((reads, owns)) = prepared.reads.map(|file| file.path).zip(prepared.owns)
        && units.grant_files(&store.service, &reads, &owns)?
    {
        setup.report.changed(format!(
            "Allowed the agent to read {} and to write {}.",
            reads.display(),
            owns.display()
        ));
        setup.home.hand_over()?;
        units.systemctl(&["try-restart", "tenure-agent"])?;
    }
    match (store.database.machine.helper, prepared.helper) {
        (Some(part), Some(config)) => add_helper(store, part, &config, units, file, setup).await?,
        (Some(part), None) => store.found.lacks.push(InspectionFinding::warning(format!(
            "this server does not run in a systemd unit named after it, so the agent gets no helper, and cannot rebuild it \
             after a crash. See {}",
            part.guide
        ))),
        (None, _) => {}
    }
    Ok(())
}

async fn add_helper(
    store: &mut Store,
    part: HelperPart,
    config: &HelperConfig,
    units: Units,
    file: &mut AgentFile,
    setup: &mut Setup<'_>,
) -> Result<(), CommandError> {
    let server = AdoptedServer {
        version: store.found.version.as_deref().unwrap_or_default(),
        address: store.address,
        password: store.password.as_deref(),
        login_file: &own_file(&store.service, part.login_file),
    };
    let unit = (part.set_up)(&server).map_err(CommandError::invalid)?;
    let credentials = super::config(setup)?.credentials_file();
    let mut helper = InlineTable::from_iter([
        ("socket", Units::helper_socket(&store.service)),
        ("credentials", credentials.display().to_string()),
    ]);
    if let Some(port) = unit.copy_port {
        helper.insert("copy_port", i64::from(port).into());
    }
    file.add_setting(&store.service, "helper", helper.into());
    if units.prepare_server(&store.service, part, config, &unit)? {
        setup.report.changed(format!(
            "Prepared {} for a crash: it starts read-only, and can be rebuilt through tenure-helper. {}",
            store.service, unit.remark
        ));
        store.found = store.tools.inspect(None).await;
    }
    Ok(())
}
