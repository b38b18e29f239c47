//! `adopt`: finds the stores that run on this node, prepares the machine for them, and hands them
//! to the agent.
//!
//! No store changes its role or its settings before the service has its first primary
//! (`adopt/service.rs`).

mod find;
mod machine;
mod options;
mod service;

pub(super) use find::process_at;
pub(super) use options::AdoptionOptions;

use super::Context;
use super::check::Checked;
use super::setup::Setup;
use crate::{
    adoption::{AdoptedDatabase, AdoptionRecord},
    agent,
    agent_file::AgentFile,
    drivers::{self, Database},
    exit::{CommandError, Exit},
    listener,
};
use clap::{Args, builder::PossibleValuesParser};
use std::{net::SocketAddr, path::PathBuf};
use tenure_agent::{
    AgentConfig, Launch,
    driver::{
        self, Inspection, InspectionFinding, InstanceAt, OperatorTools, StoreFile,
        machine::AgentAccount,
    },
};
use tenure_client::Credentials;
use tenure_core::health::Severity;
use tenure_core::values::{Endpoint, ServiceName};

/// What to adopt.
#[derive(Debug, Default, Args)]
#[command(after_help = "\
Run this command as root on each database node. It finds the running Redis, Valkey, MariaDB, MySQL or
PostgreSQL, and checks that Tenure can manage it. It then adds the database to agent.toml, with a proxy
that leads to the primary. With the package, it also gives the agent the rights that it needs, and
starts it.

On a server's machine, the command adds the service too. Once all instances are adopted, it starts the
service on the one that the others replicate from, or that alone has data. Until then nothing changes
in how the databases run or restart.

The password of Redis is read from its configuration in /etc. For the other databases, choose a
password for the agent's account, the same on each node, and pass it with --password-file.

A process gets no password unless it belongs to root, to you, or to the database's usual user, such
as redis, mysql or postgres. If your database runs as another user, name that user with --user.

The exit code is 1 if something must be fixed first. It is always safe to run the command again.

Example:
  tenure adopt
  tenure adopt --password-file /root/tenure.password
  tenure adopt --proxy 0.0.0.0:6380 --tls-ca /etc/redis/ca.pem
  tenure adopt --port 6381 --service sessions")]
pub struct AdoptArgs {
    /// Adopt only the database on this port
    #[arg(long)]
    port: Option<u16>,
    /// Kind of database on that port, if its process is not visible, such as in a container
    #[arg(long, requires = "port", value_parser = driver_names())]
    driver: Option<String>,
    /// Trust the process on that port if it runs as this user, given by name or id
    #[arg(long, requires = "port", value_parser = listener::parse_user)]
    user: Option<u32>,
    /// Name of the service that the database belongs to [default: redis-server, mysql-server or
    /// postgres-server]
    #[arg(long, value_name = "NAME", requires = "port")]
    service: Option<ServiceName>,
    #[command(flatten)]
    options: AdoptionOptions,
}

fn driver_names() -> PossibleValuesParser {
    PossibleValuesParser::new(drivers::databases().map(|database| database.driver))
}

impl AdoptArgs {
    pub(super) fn with(options: AdoptionOptions) -> Self {
        Self {
            options,
            ..Self::default()
        }
    }
}

/// A listener that may get passwords.
struct Candidate {
    database: Database,
    address: SocketAddr,
    user: Option<u32>,
}

/// A store of this machine.
struct Store {
    service: ServiceName,
    database: Database,
    address: SocketAddr,
    /// The user who listens at that address.
    user: Option<u32>,
    /// The password that works, or else the first that was tried.
    password: Option<String>,
    /// Whether that password is another than the agent's settings lead to.
    is_password_new: bool,
    tools: Box<dyn OperatorTools>,
    found: Inspection,
}

pub(super) async fn run(args: AdoptArgs, context: &Context) -> Result<Exit, CommandError> {
    let mut setup = Setup::new(context);
    setup.home.require_rights()?;
    let result = async {
        if !setup.home.agent().exists() {
            setup
                .become_node(None, None, super::setup::Predecessor::None)
                .await?;
        }
        all(&args, &mut setup).await
    };
    let result = result.await;
    setup.report.finish(result, context)
}

fn config(setup: &Setup<'_>) -> Result<AgentConfig, CommandError> {
    agent::load(&setup.home.agent()).map_err(CommandError::invalid)
}

fn usual_service(driver: &str) -> Result<ServiceName, CommandError> {
    ServiceName::new(&format!("{driver}-server")).map_err(CommandError::invalid)
}

/// The services that the stores at this address will get. Fails if there is none.
pub(super) fn usual_services(ip: std::net::IpAddr) -> Result<Vec<ServiceName>, CommandError> {
    let mut stores = find::stores(ip, None)?;
    stores.dedup_by_key(|(database, _)| database.driver);
    let drivers = stores.iter().map(|(database, _)| database.driver);
    drivers.map(usual_service).collect()
}

/// Adopts all stores that the arguments name.
pub(super) async fn all(args: &AdoptArgs, setup: &mut Setup<'_>) -> Result<(), CommandError> {
    let given = args
        .options
        .password_file
        .as_deref()
        .map(find::password_in)
        .transpose()?;
    let ip = config(setup)?
        .pledge_address()
        .map(|address| address.ip())
        .filter(|ip| !ip.is_unspecified());
    let ip = ip.ok_or_else(|| {
        CommandError::invalid(
            "this machine's IP address is unknown, because agent.toml has none in pledge.listen. Set that \
             key, such as to \"10.0.0.1:7421\"",
        )
    })?;
    let stores = match args
        .driver
        .as_deref()
        .and_then(drivers::database)
        .zip(args.port)
    {
        Some((database, port)) => vec![(database, SocketAddr::new(ip, port))],
        None => find::stores(ip, args.port)?,
    };
    let mut adopted = Vec::new();
    let candidates = trusted(stores, args, setup).await?;
    for candidate in unambiguous(candidates, args, setup)? {
        let (driver, address) = (candidate.database.driver, candidate.address);
        let usual = || usual_service(driver);
        let at = InstanceAt {
            service: args.service.clone().map_or_else(usual, Ok)?,
            endpoint: Endpoint::new(&address.to_string()).map_err(CommandError::invalid)?,
            // A driver notes there who owns its port, and two stores have different owners.
            directory: config(setup)?
                .state_dir()
                .join(format!("adopt-{}", address.port())),
        };
        match log_in(&candidate, &at, given.clone(), &args.options, setup).await? {
            Ok(store) => adopted.extend(one(store, args, setup).await?),
            Err(what) => setup.report.checks.push(Checked::new(
                Severity::Critical,
                format!("{} at {address}", at.service),
                what,
            )),
        }
    }
    if !setup.report.is_complete() {
        let next =
            "This node is not ready yet. Fix what is marked CRITICAL, and run the command again.";
        setup.report.next.insert(0, next.to_owned());
    }
    service::hand_over(adopted, args, setup).await
}

/// The stores whose owner can be trusted. Each other one is reported, but it fails the command only
/// if none is left, because any user can start one.
async fn trusted(
    stores: Vec<(Database, SocketAddr)>,
    args: &AdoptArgs,
    setup: &mut Setup<'_>,
) -> Result<Vec<Candidate>, CommandError> {
    let (config, file) = (config(setup)?, AgentFile::read(&setup.home.agent())?);
    let record = AdoptionRecord::read(&setup.home.agent()).unwrap_or_default();
    let (mut candidates, mut refused) = (Vec::new(), Vec::new());
    for (database, address) in stores {
        let endpoint = Endpoint::new(&address.to_string()).map_err(CommandError::invalid)?;
        let listed = config.service_at(&endpoint);
        let accepted = args.user.or_else(|| record.user_of(listed?));
        let trust = listener::TrustedUsers { database, accepted };
        let checking = async {
            if let Some(login) = listed.and_then(|service| file.login(service)) {
                listener::check(login.endpoint, trust).await?;
            }
            listener::trusted_user(address, trust).await
        };
        match checking.await {
            Ok(user) => candidates.push(Candidate {
                database,
                address,
                user,
            }),
            Err(why) => refused.push((address, why)),
        }
    }
    let severity = if candidates.is_empty() {
        Severity::Critical
    } else {
        Severity::Warning
    };
    let finding = |(address, why): (SocketAddr, _)| {
        Checked::new(severity, format!("port {}", address.port()), why)
    };
    setup.report.checks.extend(refused.into_iter().map(finding));
    Ok(candidates)
}

/// The stores whose service is known. Of several new ones of one kind, none is taken for the one
/// with the usual name, because the other machines might choose another.
fn unambiguous(
    mut candidates: Vec<Candidate>,
    args: &AdoptArgs,
    setup: &mut Setup<'_>,
) -> Result<Vec<Candidate>, CommandError> {
    let config = config(setup)?;
    let listed = |candidate: &Candidate| {
        config.service_at(&Endpoint::new(&candidate.address.to_string()).ok()?)
    };
    for candidate in &candidates {
        if let Some((listed, wanted)) = listed(candidate).zip(args.service.as_ref())
            && listed != wanted
        {
            return Err(CommandError::invalid(format!(
                "the database on port {} belongs to the service {listed} already. To call it {wanted}, first run `tenure \
                 service leave {listed}`",
                candidate.address.port()
            )));
        }
    }
    let new = candidates
        .iter()
        .filter(|candidate| listed(candidate).is_none());
    let new = Vec::from_iter(new.map(|candidate| candidate.database.driver));
    candidates.retain(|candidate| {
        let alike = new.iter().filter(|driver| **driver == candidate.database.driver);
        let is_clear = listed(candidate).is_some() || alike.count() == 1;
        if !is_clear {
            let port = candidate.address.port();
            let what = format!(
                "this machine has several databases of this kind, and each needs a service of its own. Run `tenure adopt \
                 --port {port} --service NAME`"
            );
            setup.report.checks.push(Checked::new(Severity::Critical, format!("port {port}"), what));
        }
        is_clear
    });
    Ok(candidates)
}

/// Records what a release by root may rely on. The CAs stay those of the join, because the agent's
/// user can have replaced the credentials file since.
fn record(
    store: &Store,
    configuration: Option<StoreFile>,
    setup: &Setup<'_>,
) -> Result<(), CommandError> {
    let credentials = Credentials::load(config(setup)?.credentials_file()).ok();
    AdoptionRecord::change(&setup.home.agent(), |record| {
        if record.cas.is_none() {
            record.cas = credentials.as_ref().map(Credentials::cas_pem);
        }
        let database = AdoptedDatabase {
            user: store.user,
            configuration,
        };
        record.databases.insert(store.service.clone(), database);
    })
}

fn is_fit(store: &Store) -> bool {
    let mut lacks = store.found.lacks.iter();
    lacks.all(|lack| lack.severity < Severity::Critical)
}

/// None if the store lacks something.
async fn one(
    mut store: Store,
    args: &AdoptArgs,
    setup: &mut Setup<'_>,
) -> Result<Option<Store>, CommandError> {
    let (mut file, saved) = (
        AgentFile::read(&setup.home.agent())?,
        password_file(&store.service, setup),
    );
    let is_listed = file.databases().contains(&store.service);
    // The password of an account that is made only afterwards is kept before it works.
    let is_created = matches!(store.database.machine.account, AgentAccount::Created { .. });
    if let Some(password) = store
        .password
        .as_ref()
        .filter(|_| store.found.version.is_some() || is_created)
        && find::password_in(&saved).ok().as_ref() != Some(password)
    {
        tenure_host::secret::write(&saved, format!("{password}\n").as_bytes())
            .map_err(CommandError::local)?;
        setup
            .report
            .changed(format!("Saved the password in {}.", saved.display()));
    }
    if !is_listed {
        service::refuse_foreign_data(&mut store, setup).await?;
    }
    machine::create_account(&mut store, setup).await;
    if is_fit(&store) {
        if !is_listed {
            file.add_service(
                &store.service,
                store.database.driver,
                &store.address.to_string(),
            );
        }
        if store.password.is_some() && (!is_listed || store.is_password_new) {
            file.set_password_file(&store.service, &saved);
        }
        machine::add_tls(&store, &args.options, &mut file, setup)?;
        if !args.options.no_proxy {
            machine::add_proxy(&store, args.options.proxy, &mut file)?;
        }
        machine::prepare(&mut store, &mut file, setup).await?;
        if !is_fit(&store) && !is_listed {
            machine::withdraw(&store, setup)?;
        }
    }
    if is_fit(&store) {
        let with = match file.proxy(&store.service) {
            Some(listen) => format!(", with a proxy at {listen}"),
            None => String::new(),
        };
        if file.save()? {
            setup.report.changed(format!(
                "Added {} to {}{with}.",
                store.service,
                setup.home.agent().display()
            ));
        }
    }
    setup.report.checks.extend(checks_of(&store));
    Ok(Some(store).filter(is_fit))
}

/// The findings of a store, with statements that an operator can paste.
fn checks_of(store: &Store) -> Vec<Checked> {
    let mut checks = Checked::of_instance(
        &format!("{} at {}", store.service, store.address),
        store.found.clone(),
    );
    checks
        .iter_mut()
        .flat_map(|check| &mut check.statements)
        .for_each(|statement| *statement = store.with_password(statement));
    checks
}

impl Store {
    fn with_password(&self, statement: &str) -> String {
        match (self.database.machine.account, &self.password) {
            (AgentAccount::Created { escape, .. }, Some(password)) => {
                statement.replace(InspectionFinding::PASSWORD, &escape(password))
            }
            (AgentAccount::Created { .. }, None) | (AgentAccount::Existing { .. }, _) => {
                statement.to_owned()
            }
        }
    }
}

fn password_file(service: &ServiceName, setup: &Setup<'_>) -> PathBuf {
    setup.home.config.join(format!("{service}.password"))
}

/// Inspects a store with the agent's settings for it, or else with each password that is known. The
/// inner error says why there is nothing to try.
async fn log_in(
    &Candidate {
        database,
        address,
        user,
    }: &Candidate,
    at: &InstanceAt,
    given: Option<String>,
    options: &AdoptionOptions,
    setup: &Setup<'_>,
) -> Result<Result<Store, String>, CommandError> {
    let config = config(setup)?;
    let listed = config.service_at(&at.endpoint);
    let service = listed.unwrap_or(&at.service);
    let saved = find::password_in(&password_file(service, setup)).ok();
    let mut logins = Vec::new();
    let tls = options.tls()?.into_iter();
    let tls = toml::Table::from_iter(tls.map(|(key, value)| (key.to_owned(), value.into())));
    if listed.is_some() && tls.is_empty() {
        let own = Launch::new(config.clone())
            .tools()
            .map_err(CommandError::invalid)?
            .remove(service);
        logins.extend(own.map(|tools| (tools, saved.clone(), false)));
    } else if listed.is_none() && config.services().any(|configured| configured.0 == service) {
        return Ok(Err(format!(
            "agent.toml already has another instance of {service}. Adopt this one under another name, with --port and \
             --service"
        )));
    }
    // The password may have changed since an earlier adoption, or there may have been none.
    if listed.is_none() || saved.is_some() || given.is_some() || !tls.is_empty() {
        let mut known = Vec::from_iter(given.into_iter().chain(saved).map(Some));
        if let AgentAccount::Existing { passwords } = database.machine.account {
            known.extend(
                passwords(address.port())
                    .into_iter()
                    .map(Some)
                    .chain((listed.is_none() || !tls.is_empty()).then_some(None)),
            );
        }
        for password in known {
            let settings = password
                .iter()
                .map(|password| ("password".to_owned(), password.as_str().into()))
                .chain((!tls.is_empty()).then(|| ("tls".to_owned(), tls.clone().into())))
                .collect();
            let tools = driver::tools(drivers::STORES, database.driver, at.clone(), settings);
            if let Err(why) = &tools
                && !tls.is_empty()
            {
                return Ok(Err(why.to_string()));
            }
            logins.extend(tools.ok().flatten().map(|tools| (tools, password, true)));
        }
    }
    let mut first = None;
    for (mut tools, password, is_password_new) in logins {
        let found = tools.inspect(None).await;
        let store = Store {
            service: service.clone(),
            database,
            address,
            user,
            password,
            is_password_new,
            tools,
            found,
        };
        if store.found.version.is_some() {
            return Ok(Ok(store));
        }
        first.get_or_insert(store);
    }
    let what = "the agent needs an account in this database. Choose a password for it, the same on each node, and pass \
                it with --password-file";
    Ok(first.ok_or(what.to_owned()))
}
