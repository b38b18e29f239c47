//! Starts an agent, and controls a running one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use tenure_core::values::{Endpoint, Member, ServiceName};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::agent::{self, KeptAcrossReloads, Startup};
use crate::config::{AgentConfig, EMBEDDED, OnStop, instance_at};
use crate::driver::{self, Driver, OperatorTools};
use crate::error::Error;
use crate::state::Directory;
use tenure_client::runner::Control;

/// How long [`run`] waits for other nodes to take over the roles before the agent ends.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(10);

/// Starts an agent.
pub struct Launch {
    config: AgentConfig,
    drivers: Drivers,
    /// Why configured services are left out.
    left_out: Vec<String>,
}

type Drivers = BTreeMap<ServiceName, Driver>;

impl std::fmt::Debug for Launch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Launch")
            .field("config", &self.config)
            .field("drivers", &self.drivers.keys())
            .finish()
    }
}

impl Launch {
    /// Prepares an agent with this configuration.
    #[must_use]
    pub fn new(config: AgentConfig) -> Self {
        Self {
            config,
            drivers: BTreeMap::new(),
            left_out: Vec::new(),
        }
    }

    /// Adds the driver of a service whose `driver` is [`EMBEDDED`] in the configuration. This is
    /// for programs that embed the agent and serve requests themselves.
    #[must_use]
    pub fn with_driver(mut self, service: ServiceName, driver: Driver) -> Self {
        self.drivers.insert(service, driver);
        self
    }

    /// Starts the agent on its own thread, so that the rest of the program cannot delay it. The
    /// agent joins the cluster in the background, and retries until it succeeds. It ends when the
    /// handle is dropped.
    ///
    /// # Errors
    /// [`Error`] if the directory or an address cannot be used, or if a driver is missing. A retry
    /// is safe, and helps once the cause is gone.
    pub async fn start(mut self) -> Result<Handle, Error> {
        // A node that has joined before may have the primary, which the leader replaces only if its
        // agent is silent.
        if crate::state::Identity::found_in(self.config.state_dir()).is_some() {
            self.check_endpoints()?;
        }
        // If a new agent refused to start, the cluster would not know of it, and only its log would
        // say why.
        while let Err(Error::Driver { service, why }) = self.check_endpoints() {
            let why = format!("{service} is not registered, because {why}");
            tracing::error!("{why}");
            self.left_out.push(why);
            self.config.services.retain(|config| config.name != service);
            self.drivers.remove(&service);
        }
        let drivers = self.drivers()?;
        self.start_with(drivers, Arc::default()).await
    }

    async fn start_with(
        self,
        drivers: Drivers,
        lasting: Arc<KeptAcrossReloads>,
    ) -> Result<Handle, Error> {
        let directory = Directory::open(self.config.state_dir())?;
        let (control, controls) = mpsc::channel(4);
        let (tell_left, left) = watch::channel(false);
        let (tell_member, member) = watch::channel(None);
        let (tell_leaving, leaving) = watch::channel(BTreeSet::new());
        let (tell_end, ended) = watch::channel(None);
        let (tell_ready, ready) = oneshot::channel();
        let startup = Startup {
            config: self.config.clone(),
            directory,
            lasting: lasting.clone(),
            drivers,
            tools: self.tools()?,
            left_out: self.left_out.clone(),
            controls,
            left: tell_left,
            member: tell_member,
            leaving: tell_leaving,
            ready: tell_ready,
        };
        if tenure_proto::net::is_simulated() {
            agent::live_here(startup, tell_end);
        } else {
            let thread = std::thread::Builder::new().name("tenure-agent".to_owned());
            let body = move || {
                let end = agent::live(startup);
                tell_end.send_replace(Some(end));
            };
            drop(thread.spawn(body).map_err(Error::system)?);
        }
        let mut handle = Handle {
            control,
            left,
            member,
            leaving,
            ended,
            checks: None,
            pledges: None,
            config: self.config,
            lasting,
        };
        match ready.await {
            Ok(addresses) => {
                handle.checks = addresses.checks;
                handle.pledges = addresses.pledges;
                Ok(handle)
            }
            Err(_) => Err(match handle.ended().await {
                Err(error) => error,
                Ok(()) => Error::System("the agent stopped while it was starting".to_owned()),
            }),
        }
    }

    /// Keeps any agent from starting until the returned value is dropped.
    ///
    /// # Errors
    /// [`Error`] if an agent is running. A retry is safe.
    pub fn lock_out(&self) -> Result<impl Send + use<>, Error> {
        Ok(Directory::lock_out(self.config.state_dir())?)
    }

    /// The operator's tools for each service that has any. Making them connects to nothing and
    /// changes nothing.
    ///
    /// # Errors
    /// [`Error`] if the settings of a driver are wrong. A retry cannot help.
    pub fn tools(&self) -> Result<BTreeMap<ServiceName, Box<dyn OperatorTools>>, Error> {
        let mut all = BTreeMap::new();
        for service in &self.config.services {
            let at = instance_at(&self.config.state_dir, service);
            let tools = driver::tools(
                &self.config.kinds,
                &service.driver,
                at,
                service.settings.clone(),
            );
            if let Some(tools) = tools.map_err(|why| Error::settings(&service.name, &why))? {
                all.insert(service.name.clone(), tools);
            }
        }
        Ok(all)
    }

    /// Refuses a loopback endpoint in a cluster of several machines. Every other agent would take
    /// its own store for this one, and make that store follow itself.
    fn check_endpoints(&self) -> Result<(), Error> {
        let ip = |endpoint: &Endpoint| {
            endpoint
                .as_str()
                .parse::<SocketAddr>()
                .ok()
                .map(|address| address.ip())
        };
        let is_elsewhere =
            |endpoint: &&Endpoint| ip(endpoint).is_some_and(|ip| UdpSocket::bind((ip, 0)).is_err());
        let is_loopback = |endpoint: &Endpoint| {
            endpoint.as_str().starts_with("localhost:")
                || ip(endpoint)
                    .is_some_and(|address| address.is_loopback() || address.is_unspecified())
        };
        let Some(service) = self
            .config
            .services
            .iter()
            .find(|service| is_loopback(&service.endpoint))
        else {
            return Ok(());
        };
        match self.config.servers.iter().find(is_elsewhere) {
            None => Ok(()),
            Some(server) => Err(Error::Driver {
                service: service.name.clone(),
                why: format!(
                    "other machines cannot reach its endpoint {}, and the server at {server} is on another machine. \
                     Set `endpoint` to this machine's network address",
                    service.endpoint
                ),
            }),
        }
    }

    /// The driver of every service. Making one connects to nothing and changes nothing.
    ///
    /// # Errors
    /// [`Error`] if a driver is missing, or its settings are wrong. A retry cannot help.
    pub fn drivers(&mut self) -> Result<Drivers, Error> {
        let mut drivers = BTreeMap::new();
        for service in &self.config.services {
            let name = &service.name;
            let brought = self.drivers.remove(name);
            let driver = match (service.driver.as_str(), brought) {
                (EMBEDDED, Some(driver)) => driver,
                (EMBEDDED, None) => {
                    let why = format!(
                        "its driver is {EMBEDDED:?}, but the program provides no driver for it. Provide one in the \
                         program, or change `driver` in the configuration"
                    );
                    return Err(Error::Driver {
                        service: name.clone(),
                        why,
                    });
                }
                (kind, None) => {
                    let at = instance_at(&self.config.state_dir, service);
                    let driver =
                        driver::parse(&self.config.kinds, kind, at, service.settings.clone());
                    driver.map_err(|why| Error::settings(name, &why))?
                }
                (kind, Some(_)) => return Err(unwanted(name, kind)),
            };
            drivers.insert(name.clone(), driver);
        }
        match self.drivers.pop_first() {
            Some((name, _)) => Err(Error::Driver {
                service: name,
                why: "the program provides a driver, but the configuration has no such service. Add the service to \
                      the configuration, or remove the driver from the program"
                    .to_owned(),
            }),
            None => Ok(drivers),
        }
    }
}

fn unwanted(service: &ServiceName, kind: &str) -> Error {
    Error::Driver {
        service: service.clone(),
        why: format!(
            "the program provides a driver, but the configuration has driver = {kind:?}. Change it to {EMBEDDED:?}"
        ),
    }
}

/// Controls a running agent. Dropping this stops the agent, which leaves every instance as it is.
pub struct Handle {
    control: mpsc::Sender<Control>,
    left: watch::Receiver<bool>,
    member: watch::Receiver<Option<Member>>,
    leaving: watch::Receiver<BTreeSet<ServiceName>>,
    ended: watch::Receiver<Option<Result<(), Error>>>,
    checks: Option<SocketAddr>,
    pledges: Option<SocketAddr>,
    config: AgentConfig,
    lasting: Arc<KeptAcrossReloads>,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

impl Handle {
    /// The address of the HTTP checks. None if they are off.
    #[must_use]
    pub fn checks(&self) -> Option<SocketAddr> {
        self.checks
    }

    /// The address at which other agents ask for pledges. None if it is not set.
    #[must_use]
    pub fn pledges(&self) -> Option<SocketAddr> {
        self.pledges
    }

    /// Waits until the agent has joined, and returns its member. None if it ends first.
    pub async fn member(&mut self) -> Option<Member> {
        let member = self.member.wait_for(Option::is_some).await;
        member.ok().and_then(|member| *member)
    }

    /// Whether the loop that fences answers. This needs neither a server nor a store. It waits
    /// while the loop hangs.
    pub async fn is_alive(&self) -> bool {
        let (answer, answered) = oneshot::channel();
        self.control.send(Control::Ping(answer)).await.is_ok() && answered.await.is_ok()
    }

    /// Takes the new services and the drivers' settings of another configuration. Returns each key
    /// that differs, with whether it is in effect now. The others need a restart.
    ///
    /// For that the agent starts anew within this process, as the same member. No role moves.
    ///
    /// # Errors
    /// [`Error`] if a driver cannot be made. The agent goes on as it was, and a retry is safe. It
    /// has ended only if even its old configuration no longer starts; [`Handle::ended`] tells.
    pub async fn reload(&mut self, new: AgentConfig) -> Result<Vec<(&'static str, bool)>, Error> {
        let (merged, changes) = self.config.reloaded(new);
        self.restart_with(merged).await.map(|()| changes)
    }

    /// Stops managing a service, and leaves its instance as it is. Nobody fences that instance any
    /// more.
    ///
    /// # Errors
    /// As for [`Handle::reload`].
    pub async fn let_go(&mut self, service: &ServiceName) -> Result<(), Error> {
        self.restart_with(self.config.clone().without(service))
            .await
    }

    /// The services of this node that an operator has ordered to leave Tenure.
    #[must_use]
    pub fn leaving(&self) -> BTreeSet<ServiceName> {
        self.leaving.borrow().clone()
    }

    /// The configuration that is in effect.
    #[must_use]
    pub fn config(&self) -> &AgentConfig {
        &self.config
    }

    async fn restart_with(&mut self, merged: AgentConfig) -> Result<(), Error> {
        if merged == self.config {
            return Ok(());
        }
        let (mut next, mut before) = (Launch::new(merged), Launch::new(self.config.clone()));
        next.check_endpoints()?;
        // The old drivers write their journals until they end. So these only show that the new ones
        // can be made.
        next.drivers()?;
        let _ended = self.control.send(Control::Stop).await;
        self.ended().await?;
        // Without this, an agent that cannot start again would seem to have stopped on request.
        let failed =
            Error::System("the agent has stopped for a reload, and cannot start again. Fix the error in its log, then \
                start it".to_owned());
        self.ended = watch::channel(Some(Err(failed))).1;
        let lasting = self.lasting.clone();
        match async {
            let drivers = next.drivers()?;
            next.start_with(drivers, lasting.clone()).await
        }
        .await
        {
            Ok(handle) => *self = handle,
            Err(why) => {
                let drivers = before.drivers()?;
                *self = before.start_with(drivers, lasting).await?;
                return Err(why);
            }
        }
        Ok(())
    }

    /// Hands over all primary roles of the node, and waits at most `within` until other nodes have
    /// them. Returns whether the node holds none any more. The agent keeps running and gets no new
    /// role, so stop it afterwards.
    pub async fn leave(&mut self, within: Duration) -> bool {
        if self.control.send(Control::Leave).await.is_err() {
            return *self.left.borrow();
        }
        let left = timeout(within, self.left.wait_for(|left| *left)).await;
        matches!(left, Ok(Ok(_)))
    }

    /// Stops the agent, and leaves every instance as it is. An agent that is started soon
    /// afterwards continues as the same member.
    ///
    /// # Errors
    /// [`Error`] if the agent had ended by itself before.
    pub async fn stop(self) -> Result<(), Error> {
        // An error means that the agent has ended already.
        let _ended = self.control.send(Control::Stop).await;
        self.ended().await
    }

    /// Stops the agent as the configuration says. If any service has `on_stop = "hand-over"`, the
    /// agent first hands over all roles. It waits at most `within` for that.
    ///
    /// # Errors
    /// As for [`Handle::stop`].
    pub async fn shut_down(mut self, within: Duration) -> Result<(), Error> {
        let hands_over = self
            .config
            .services()
            .any(|(_, on_stop)| on_stop == OnStop::HandOver);
        if hands_over && !self.leave(within).await {
            tracing::warn!(
                "the agent is stopping although other nodes have not yet taken over all of its roles. Run `tenure \
                 status` to check that each service has a primary"
            );
        }
        self.stop().await
    }

    /// Waits until the agent has ended. May be cancelled and called again.
    ///
    /// # Errors
    /// [`Error`] if the agent ended by itself.
    pub async fn ended(&self) -> Result<(), Error> {
        let mut ended = self.ended.clone();
        let ended = ended.wait_for(Option::is_some).await;
        let ended = ended.ok().and_then(|ended| ended.clone());
        ended.unwrap_or_else(|| Err(Error::System("the agent's thread died".to_owned())))
    }
}

/// Runs an agent until `shutdown` resolves, and then stops it as the configuration says.
///
/// # Errors
/// [`Error`] if the agent cannot start, or ends by itself.
pub async fn run(config: AgentConfig, shutdown: impl Future<Output = ()>) -> Result<(), Error> {
    let handle = Launch::new(config).start().await?;
    tokio::select! {
        ended = handle.ended() => return ended,
        () = shutdown => {}
    }
    handle.shut_down(HAND_OVER_WITHIN).await
}
