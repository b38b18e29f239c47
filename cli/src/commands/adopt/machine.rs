//! Prepares this machine for a store: the proxy, the store's files, and the least rights with which
//! the agent works.

use super::{Setup, Store};
use crate::{
    agent_file::AgentFile,
    exit::CommandError,
    units::{SqlServer, Units},
};
use std::{
    net::{SocketAddr, TcpListener},
    process::Stdio,
    time::Duration,
};
use tenure_agent::driver::InspectionFinding;
use tenure_client::store::WriteAccess;
use toml_edit::InlineTable;

/// The usual ports of MariaDB, and of its agents' backups. Both move together, so that all nodes
/// agree.
const SQL_PORT: u16 = 3306;
const COPY_PORT: u16 = 7423;
const CLIENT_WITHIN: Duration = Duration::from_secs(30);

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

/// Creates the agent's SQL account, if root can log in without a password, as on Debian. Otherwise
/// the findings keep their statements for the operator.
pub(super) async fn create_account(store: &mut Store, setup: &mut Setup<'_>) -> Option<()> {
    setup
        .units
        .filter(|_| store.driver == "mysql" && store.password.is_some())?;
    // Only an account that exists can see the events for which it needs more rights.
    for _ in 0..2 {
        let grants = |finding: &&InspectionFinding| {
            finding
                .statements
                .iter()
                .any(|statement| statement.starts_with("GRANT "))
        };
        let statements =
            store.with_password(&store.found.lacks.iter().find(grants)?.statements.join("\n"));
        (as_root("SELECT @@port").await?.trim() == store.address.port().to_string())
            .then_some(())?;
        as_root(&statements).await?;
        setup.report.changed(format!(
            "Gave the agent its account and privileges in {}.",
            store.service
        ));
        store.found = store.tools.inspect(None).await;
    }
    Some(())
}

async fn as_root(statements: &str) -> Option<String> {
    let mut client = tokio::process::Command::new(
        ["mariadb", "mysql"]
            .into_iter()
            .find(|program| is_installed(program))?,
    );
    // The server has supplied parts of the statements. It must neither read root's files nor run
    // commands of the client.
    client.args(["--skip-column-names", "--local-infile=0", "--binary-mode"]);
    client
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let running = tenure_host::program::run(&mut client, statements.as_bytes(), 4_096);
    let ended = tokio::time::timeout(CLIENT_WITHIN, running)
        .await
        .ok()?
        .ok()?;
    String::from_utf8(ended.stdout)
        .ok()
        .filter(|_| ended.status.success())
}

fn is_installed(program: &str) -> bool {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
        .any(|directory| directory.join(program).exists())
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
    match prepared.helper {
        Some(config) => add_helper(store, &config, units, file, setup).await?,
        None if store.driver == "mysql" => store.found.lacks.push(InspectionFinding::warning(
            "this server does not run in a systemd unit named after it, so the agent gets no helper, and cannot rebuild it \
             after a crash. See docs/guides/mysql.md",
        )),
        None => {}
    }
    Ok(())
}

async fn add_helper(
    store: &mut Store,
    config: &toml::Table,
    units: Units,
    file: &mut AgentFile,
    setup: &mut Setup<'_>,
) -> Result<(), CommandError> {
    let is_mariadb = store
        .found
        .version
        .as_ref()
        .is_some_and(|version| version.contains("MariaDB"));
    let server = if is_mariadb {
        SqlServer::MariaDb
    } else {
        SqlServer::MySql
    };
    let mut helper = InlineTable::from_iter([
        ("socket", Units::helper_socket(&store.service)),
        (
            "credentials",
            super::config(setup)?
                .credentials_file()
                .display()
                .to_string(),
        ),
    ]);
    if is_mariadb {
        if !is_installed("mariadb-backup") {
            return Err(CommandError::invalid(
                "the agent needs mariadb-backup to rebuild this server after a crash. Install the package of that name",
            ));
        }
        helper.insert(
            "copy_port",
            i64::from(store.address.port().wrapping_add(COPY_PORT - SQL_PORT)).into(),
        );
    }
    file.add_setting(&store.service, "helper", helper.into());
    if units.prepare_sql(
        &store.service,
        store.address,
        server,
        config,
        store.password.as_deref(),
    )? {
        let stop = match store.password {
            Some(_) => "It stops without confirming unreplicated commits",
            None => {
                "Add the stop command of docs/guides/mysql.md to its unit yourself, because you have set its login"
            }
        };
        setup.report.changed(format!(
            "Prepared {} for a crash: it starts read-only, and can be rebuilt through tenure-helper. {stop}.",
            store.service
        ));
        store.found = store.tools.inspect(None).await;
    }
    Ok(())
}
