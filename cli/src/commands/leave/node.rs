//! Gives this machine's databases back.

use crate::{
    adoption::{AdoptedDatabase, AdoptionRecord},
    agent,
    agent_file::AgentFile,
    drivers,
    exit::CommandError,
    home::Home,
    listener,
    units::Units,
};
use std::{fs, path::PathBuf, time::Duration};
use tenure_agent::{
    AgentConfig, Launch, ProxyRequest,
    driver::{Inspection, OperatorTools, helper::HelperConfig, machine::ReleasedServer},
};
use tenure_client::{ops::OpsErrorKind, store::WriteAccess};
use tenure_core::state::State;
use tenure_core::values::ServiceName;
use tenure_host::{
    file_lock::FileLock,
    pinned::{Pinned, is_roots_alone},
};
use tokio::time::{Instant, sleep};

/// How long a replica waits for its primary to leave, and one run of this command for another.
const WAIT_FOR: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// On whose word a database is released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Authority {
    /// The agent has asked for the release, so it counts only if the servers confirm it.
    Cluster,
    /// It counts unless the servers say that they still manage the service.
    Operator,
}

pub(super) struct Node {
    pub(super) file: PathBuf,
    /// Empty for all.
    only: Vec<ServiceName>,
}

fn blocked(service: &ServiceName, why: impl std::fmt::Display) -> CommandError {
    CommandError::new(
        OpsErrorKind::Blocked,
        format!("{service} cannot leave this machine: {why}"),
    )
}

fn unconfirmed(why: impl std::fmt::Display) -> CommandError {
    CommandError::new(
        OpsErrorKind::Blocked,
        format!(
            "root releases no database at the agent's request, because {why}. If you have ordered the release, \
             run `tenure service leave --local` as root on this machine"
        ),
    )
}

impl Node {
    pub(super) fn new(file: PathBuf, only: Vec<ServiceName>) -> Self {
        Self { file, only }
    }

    fn is_meant(&self, service: &ServiceName) -> bool {
        self.only.is_empty() || self.only.contains(service)
    }

    pub(super) fn databases(&self) -> Result<Vec<ServiceName>, CommandError> {
        let mut all = if self.file.exists() {
            AgentFile::read(&self.file)?.databases()
        } else {
            Vec::new()
        };
        all.retain(|service| self.is_meant(service));
        Ok(all)
    }

    /// Returns sentences on what was done.
    pub(super) async fn release(&self, authority: Authority) -> Result<Vec<String>, CommandError> {
        if !self.file.exists() {
            return Ok(Vec::new());
        }
        let _locked = self.lock().await?;
        let config = agent::load(&self.file).map_err(CommandError::invalid)?;
        let (state, mut waiting) = match authority {
            Authority::Cluster => self.ordered(&config).await?,
            Authority::Operator => self.permitted(&config).await?,
        };
        let (until, mut said) = (Instant::now() + WAIT_FOR, Vec::new());
        let mut tools = Launch::new(config.clone())
            .tools()
            .map_err(CommandError::invalid)?;
        // The services take turns, because another node may be waiting for a primary here.
        while let Some((service, mut own)) = waiting
            .pop()
            .and_then(|service| tools.remove_entry(&service))
        {
            match self.check_release(&service, own.as_mut()).await {
                Ok(()) => {
                    let _without_agent = let_go(&config, &service).await?;
                    let found = own.inspect(None).await;
                    let done = own
                        .release(&WriteAccess::for_operator())
                        .await
                        .map_err(|why| blocked(&service, why))?;
                    let released = ProxyRequest::Released(service.clone());
                    let _has_no_proxy = released.send(config.proxy_dir()).await;
                    said.push(format!("{service} has left Tenure on this machine."));
                    said.extend(done.iter().map(|line| format!("  {line}")));
                    let record = AdoptionRecord::read(&self.file).unwrap_or_default();
                    if let Some(helper) = self.forget(&config, &service)? {
                        said.extend(release_files(
                            &helper,
                            record.databases.get(&service),
                            &found,
                        )?);
                    }
                }
                Err(why) if Instant::now() >= until => {
                    self.tell_cluster(&config).await?;
                    return Err(
                        why.and("To go on without that, run `tenure service leave --abandon`.")
                    );
                }
                Err(_) => {
                    waiting.insert(0, service.clone());
                    tools.insert(service, own);
                    sleep(LOOK_EVERY).await;
                }
            }
        }
        if state.is_some() {
            self.tell_cluster(&config).await?;
        }
        Ok(said)
    }

    /// The databases that the servers have ordered to leave, and the state that says so.
    async fn ordered(
        &self,
        config: &AgentConfig,
    ) -> Result<(Option<State>, Vec<ServiceName>), CommandError> {
        let record = self.record_for_order(config)?;
        let client = match &record {
            Some(record) => config.client_trusting(record.cas.as_deref()),
            None => config.client(),
        };
        let state = client.map_err(unconfirmed)?.ops().leaving_state().await;
        let state = state
            .map_err(|why| unconfirmed(format!("the servers do not confirm the order ({why})")))?;
        let mut services = self.databases()?;
        services.retain(|service| state.is_leaving(service));
        let is_unknown = |service: &&ServiceName| {
            record
                .as_ref()
                .is_some_and(|record| !record.databases.contains_key(*service))
        };
        match services.iter().find(is_unknown) {
            Some(service) => Err(unconfirmed(format!(
                "`tenure adopt` has not recorded {service}"
            ))),
            None => Ok((Some(state), services)),
        }
    }

    /// What root has recorded. None if the agent has no fewer rights than this process, so that it
    /// has nothing to gain by a lie.
    fn record_for_order(
        &self,
        config: &AgentConfig,
    ) -> Result<Option<AdoptionRecord>, CommandError> {
        if !rustix::process::geteuid().is_root() {
            return Ok(None);
        }
        if !is_roots_alone(&self.file) {
            let file = self.file.display();
            return Err(unconfirmed(format!(
                "users other than root can change {file}"
            )));
        }
        let credentials = config.credentials_file();
        if is_roots_alone(config.state_dir())
            && (is_roots_alone(&credentials) || credentials.starts_with(config.state_dir()))
        {
            return Ok(None);
        }
        AdoptionRecord::read(&self.file)
            .map(Some)
            .map_err(unconfirmed)
    }

    /// All databases, unless the servers still manage one. The state is None if they do not answer.
    async fn permitted(
        &self,
        config: &AgentConfig,
    ) -> Result<(Option<State>, Vec<ServiceName>), CommandError> {
        let (state, services) = (cluster_state(config).await, self.databases()?);
        let is_managed = |service: &&ServiceName| {
            state.as_ref().is_some_and(|state| {
                let primary = state
                    .assignment(service)
                    .and_then(|assignment| assignment.primary);
                primary.is_some() && !state.is_leaving(service)
            })
        };
        match services.iter().find(is_managed) {
            Some(service) => Err(blocked(
                service,
                "the servers still manage it, and would fail over. Run `tenure service leave` without --local",
            )),
            None => Ok((state, services)),
        }
    }

    /// Holds the tools to what the adoption has recorded, and checks that the release could begin.
    async fn check_release(
        &self,
        service: &ServiceName,
        tools: &mut dyn OperatorTools,
    ) -> Result<(), CommandError> {
        let record = AdoptionRecord::read(&self.file).unwrap_or_default();
        if let Some(adopted) = record.databases.get(service) {
            tools.confine_to(adopted.configuration.clone());
        }
        let file = AgentFile::read(&self.file)?;
        listener::check_service(&file, &record, service)
            .await
            .map_err(|why| blocked(service, why))?;
        tools
            .check_release()
            .await
            .map_err(|why| blocked(service, why))
    }

    pub(super) async fn abandon(&self) -> Result<Vec<String>, CommandError> {
        let (services, mut said) = (self.databases()?, Vec::new());
        if services.is_empty() {
            return Ok(said);
        }
        let _locked = self.lock().await?;
        let config = AgentConfig::load(&self.file).map_err(CommandError::invalid)?;
        let state = cluster_state(&config).await;
        for service in &services {
            let is_primary = |state: &State| {
                let primary = state.assignment(service)?.primary?;
                Some(
                    !state.is_leaving(service)
                        && primary.node == state.find_node(&config.node().into())?.id,
                )
            };
            if state.as_ref().and_then(is_primary) == Some(true) {
                return Err(blocked(
                    service,
                    format!("it is the primary. Run `tenure switchover {service}` first"),
                ));
            }
            let _without_agent = let_go(&config, service).await?;
            self.forget(&config, service)?;
            said.push(format!(
                "Tenure no longer manages {service} on this machine. Its database keeps Tenure's settings, and takes no \
                 writes after a start; docs/operations/leave.md says how to undo that by hand. If the service stays in \
                 Tenure, run `tenure service instance remove {service} {}`.",
                config.node()
            ));
        }
        if state.is_some() {
            self.tell_cluster(&config).await?;
        }
        Ok(said)
    }

    async fn lock(&self) -> Result<FileLock, CommandError> {
        let until = Instant::now() + WAIT_FOR * 3;
        let file = std::path::absolute(&self.file).map_err(CommandError::local)?;
        loop {
            // The file itself is replaced.
            let directory =
                fs::File::open(file.parent().unwrap_or(&file)).map_err(CommandError::local)?;
            match FileLock::acquire(directory) {
                Ok(lock) => return Ok(lock),
                Err(_) if Instant::now() < until => sleep(LOOK_EVERY).await,
                Err(why) => {
                    return Err(CommandError::local(format!(
                        "another `tenure service leave` is still running ({why})"
                    )));
                }
            }
        }
    }

    /// Removes a service from this machine's files, but keeps any saved writes. Returns as
    /// [`Units::revoke`] does.
    fn forget(
        &self,
        config: &AgentConfig,
        service: &ServiceName,
    ) -> Result<Option<HelperConfig>, CommandError> {
        let mut file = AgentFile::read(&self.file)?;
        file.remove_service(service);
        file.save()?;
        if AdoptionRecord::read(&self.file).is_ok() {
            AdoptionRecord::change(&self.file, |record| drop(record.databases.remove(service)))?;
        }
        // With its journal, a later agent would take the instance for one that it manages.
        if let Some(Ok(inside)) = config
            .directory_of(service)
            .map(|directory| Pinned::entry(&directory.join("any")))
        {
            for entry in fs::read_dir(inside.directory())
                .into_iter()
                .flatten()
                .flatten()
            {
                let _a_directory_stays = fs::remove_file(entry.path());
            }
        }
        Units::find(&Home::find()).map_or(Ok(None), |units| units.revoke(service))
    }

    /// Reports each leaving service that this machine no longer has, also one whose report an
    /// earlier run could not send.
    async fn tell_cluster(&self, config: &AgentConfig) -> Result<(), CommandError> {
        let Some(state) = cluster_state(config).await else {
            return Ok(());
        };
        let (ops, present) = (
            config.client().map_err(CommandError::local)?.ops(),
            self.databases()?,
        );
        let is_released = |service: &&ServiceName| {
            state.is_leaving(service) && self.is_meant(service) && !present.contains(service)
        };
        for service in state.services().keys().filter(is_released) {
            ops.note_released(service, config.node()).await?;
        }
        Ok(())
    }
}

/// Undoes what the adoption has done to the files of a server with a helper. Returns sentences on
/// that.
fn release_files(
    helper: &HelperConfig,
    adopted: Option<&AdoptedDatabase>,
    found: &Inspection,
) -> Result<Vec<String>, CommandError> {
    let Some(part) = drivers::database(&helper.driver).and_then(|database| database.machine.helper)
    else {
        return Ok(Vec::new());
    };
    let server = ReleasedServer {
        helper,
        configuration: adopted.and_then(|adopted| adopted.configuration.as_ref()),
        may_follow: found.version.is_none() || found.follows.is_some(),
    };
    let done = (part.release_files)(&server, &WriteAccess::for_operator());
    let done = done.map_err(CommandError::local)?;
    Ok(Vec::from_iter(done.iter().map(|line| format!("  {line}"))))
}

/// None if the servers do not answer this node.
async fn cluster_state(config: &AgentConfig) -> Option<State> {
    config.client().ok()?.ops().leaving_state().await.ok()
}

/// No agent manages the service until the returned value is dropped.
async fn let_go(
    config: &AgentConfig,
    service: &ServiceName,
) -> Result<Box<dyn Send>, CommandError> {
    match agent::Request::LetGo(service.clone())
        .send(config.state_dir())
        .await?
    {
        Some(agent) => Ok(Box::new(agent)),
        None => Ok(Box::new(
            Launch::new(config.clone())
                .lock_out()
                .map_err(CommandError::local)?,
        )),
    }
}
