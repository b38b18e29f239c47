//! Prepares this machine for a store: the proxy, the store's files, and the least rights with which
//! the agent works.

use super::options::{AdoptionOptions, ProxyAddress};
use super::{Setup, Store, find};
use crate::{
    accounts::Daemon,
    agent_file::AgentFile,
    exit::CommandError,
    units::{Units, own_file},
};
use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use tenure_agent::Launch;
use tenure_agent::driver::{
    FenceStage, InspectionFinding,
    helper::HelperConfig,
    machine::{AdoptedServer, AgentAccount, HelperPart, NewAccount},
};
use tenure_client::store::{StoreError, WriteAccess};
use toml_edit::InlineTable;

impl Store {
    /// Whether a failover can lose the writes of clients that go past the proxy.
    pub(super) fn needs_durable_proxy(&self) -> bool {
        self.database.has_durable_proxy || self.found.needs_durable_proxy
    }
}

/// Adds the proxy, or moves it to the address that the operator has given. Only a durable proxy is
/// published, because clients of any other database lose nothing by connecting directly.
pub(super) fn add_proxy(
    store: &Store,
    wanted: Option<ProxyAddress>,
    file: &mut AgentFile,
) -> Result<(), CommandError> {
    let (service, own_ip) = (&store.service, store.address.ip());
    let old = file.proxy(service).map(str::to_owned);
    let must_publish = store.needs_durable_proxy();
    if wanted.is_none() && old.is_some() && (!must_publish || file.published(service).is_some()) {
        return Ok(());
    }
    let usual = [1, 10_000]
        .into_iter()
        .filter_map(|distance| store.address.port().checked_add(distance));
    let addresses = match wanted {
        Some(ProxyAddress { ip, port }) => vec![SocketAddr::new(ip.unwrap_or(own_ip), port)],
        None => usual.map(|port| SocketAddr::new(own_ip, port)).collect(),
    };
    let old_port = old
        .as_deref()
        .and_then(|old| Some(old.parse::<SocketAddr>().ok()?.port()));
    let is_usable = |address: &SocketAddr| {
        // The proxy that is to move may hold the port at another address.
        let port = if old_port == Some(address.port()) {
            0
        } else {
            address.port()
        };
        file.is_durable_proxy(&address.to_string(), service)
            .unwrap_or_else(|| TcpListener::bind((address.ip(), port)).is_ok())
    };
    let Some(listen) = addresses.into_iter().find(is_usable) else {
        return Err(CommandError::invalid(format!(
            "the proxy of {service} needs an address of this machine with a free port. Give one with --proxy"
        )));
    };
    if own_ip.is_loopback() && !listen.ip().is_loopback() && store.password.is_none() {
        return Err(CommandError::invalid(format!(
            "{service} admits only its own machine, and needs no password, so a proxy at {listen} would open it to \
             the network. Give it a password, or give --proxy an address on loopback"
        )));
    }
    // Other machines cannot reach a proxy on loopback.
    let publish =
        (must_publish && (!listen.ip().is_loopback() || own_ip.is_loopback())).then(|| {
            let ip = Some(listen.ip()).filter(|ip| !ip.is_unspecified());
            SocketAddr::new(ip.unwrap_or(own_ip), listen.port()).to_string()
        });
    file.set_proxy(
        service,
        old.as_deref().filter(|_| wanted.is_some()),
        &listen.to_string(),
        publish.as_deref(),
    );
    Ok(())
}

/// Gives the driver the operator's TLS settings, and lets the units read their files.
pub(super) fn add_tls(
    store: &Store,
    options: &AdoptionOptions,
    file: &mut AgentFile,
    setup: &mut Setup<'_>,
) -> Result<(), CommandError> {
    let files = options.tls_files()?;
    if files.is_empty() {
        return Ok(());
    }
    let paths = Vec::from_iter(files.iter().map(|(_, path)| path.as_path()));
    // A proxy without barriers passes TLS through, and needs no file for it.
    let (readers, who): (&[Daemon], _) = match store.needs_durable_proxy() {
        true => (&[Daemon::Agent, Daemon::Proxy], "the agent and the proxy"),
        false => (&[Daemon::Agent], "the agent"),
    };
    if let Some(units) = setup.units
        && units.grant_reading(&store.service, &paths, readers)?
    {
        setup.report.changed(format!(
            "Allowed {who} to read the TLS files of {}.",
            store.service
        ));
        units.systemctl(&["try-restart", "tenure-agent", "tenure-proxy"])?;
    }
    file.set_setting(
        &store.service,
        "tls",
        InlineTable::from_iter(options.tls()?).into(),
    );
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

/// Prepares the machine, and tries the store's fence as the agent will. What fails becomes a
/// critical finding of the store.
pub(super) async fn prepare(
    store: &mut Store,
    file: &mut AgentFile,
    setup: &mut Setup<'_>,
) -> Result<(), CommandError> {
    let mut outcome = set_up(store, file, setup).await?;
    if outcome.is_ok() {
        let all = Launch::new(file.unsaved()?).tools();
        if let Some(tools) = all.map_err(CommandError::invalid)?.get(&store.service) {
            outcome = tools.try_fence(FenceStage::BeforeRole).await;
        }
    }
    store
        .found
        .lacks
        .extend(outcome.err().map(InspectionFinding::critical));
    Ok(())
}

/// Takes back what [`prepare`] has done to the units, for a store that is refused. Its files have
/// no effect, and stay, because the advice may be to include one.
pub(super) fn withdraw(store: &Store, setup: &Setup<'_>) -> Result<(), CommandError> {
    setup
        .units
        .map_or(Ok(()), |units| units.revoke(&store.service).map(drop))
}

/// The inner error is the reason why the store cannot be adopted.
async fn set_up(
    store: &mut Store,
    file: &mut AgentFile,
    setup: &mut Setup<'_>,
) -> Result<Result<(), StoreError>, CommandError> {
    let prepared = match store.tools.prepare(&WriteAccess::for_operator()).await {
        Ok(prepared) => prepared,
        Err(why) => {
            let what = format!(
                "after a restart without its agent, this instance may take writes, because {why}"
            );
            return Ok(Err(StoreError::Blocked(what)));
        }
    };
    super::record(store, prepared.reads.clone(), setup)?;
    prepared
        .change
        .iter()
        .for_each(|change| setup.report.changed(change));
    let Some(units) = setup.units else {
        return Ok(Ok(()));
    };
    // A server that Patroni has started moves to the helper's unit with its first restart.
    let present = find::process_at(store.address).and_then(|process| process.unit);
    let later = prepared.helper.as_ref().map(|helper| helper.unit.clone());
    let of_server = Vec::from_iter(BTreeSet::from_iter(present.into_iter().chain(later)));
    if !of_server.is_empty() && units.stop_agent_before(&store.service, &of_server)? {
        let unit = of_server.join(" and ");
        setup
            .report
            .changed(format!("Made the agent stop before {unit} at a shutdown."));
    }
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
        (Some(part), Some(config)) => return add_helper(store, part, &config, units, file, setup).await,
        (Some(part), None) => store.found.lacks.push(InspectionFinding::warning(format!(
            "this server does not run in a systemd unit named after it, so the agent gets no helper, and cannot rebuild it \
             after a crash. See {}",
            part.guide
        ))),
        (None, _) => {}
    }
    Ok(Ok(()))
}

async fn add_helper(
    store: &mut Store,
    part: HelperPart,
    config: &HelperConfig,
    units: Units,
    file: &mut AgentFile,
    setup: &mut Setup<'_>,
) -> Result<Result<(), StoreError>, CommandError> {
    let server = AdoptedServer {
        version: store.found.version.as_deref().unwrap_or_default(),
        address: store.address,
        password: store.password.as_deref(),
        helper: config,
        login_file: &own_file(&store.service, part.login_file),
    };
    let unit = (part.set_up)(&server).map_err(CommandError::invalid)?;
    let files = match (part.prepare_files)(config, &WriteAccess::for_operator()).await {
        Ok(files) => files,
        Err(why) => return Ok(Err(why)),
    };
    super::record(store, files.configuration, setup)?;
    files
        .changes
        .iter()
        .for_each(|change| setup.report.changed(change));
    let credentials = super::config(setup)?.credentials_file();
    let mut helper = InlineTable::from_iter([
        ("socket", Units::helper_socket(&store.service)),
        ("credentials", credentials.display().to_string()),
    ]);
    if let Some(port) = unit.copy_port {
        helper.insert("copy_port", i64::from(port).into());
    }
    file.add_setting(&store.service, "helper", helper.into());
    let is_new = units.prepare_server(&store.service, part, config, &unit, &files.writes_in)?;
    if units.end_socket_activation(&config.unit)? || is_new {
        setup.report.changed(format!(
            "Prepared {} for a crash: once the service has started, it restarts read-only, and can be rebuilt through tenure-helper. {}",
            store.service, unit.remark
        ));
        store.found = store.tools.inspect(None).await;
    }
    Ok(Ok(()))
}
