//! Starts an agent, and controls a running one.

use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use tenure_core::{Endpoint, Member, ServiceName};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::agent::{self, Startup};
use crate::config::{Config, EMBEDDED, OnStop, instance_at};
use crate::driver::{self, Driver};
use crate::error::Error;
use crate::runner::Control;
use crate::state::Folder;

/// How long [`run`] waits for other nodes to take over the roles before the agent ends.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(10);

/// Starts an agent.
pub struct Launch {
    config: Config,
    drivers: BTreeMap<ServiceName, Box<dyn Driver>>,
}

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
    pub fn new(config: Config) -> Self {
        Self {
            config,
            drivers: BTreeMap::new(),
        }
    }

    /// Adds the driver of a service whose `driver` is [`EMBEDDED`] in the configuration. This is for programs
    /// that embed the agent and serve requests themselves.
    #[must_use]
    pub fn with_driver(mut self, service: ServiceName, driver: Box<dyn Driver>) -> Self {
        self.drivers.insert(service, driver);
        self
    }

    /// Starts the agent on its own thread, so that the rest of the program cannot delay it. The agent joins
    /// the cluster in the background, and retries until it succeeds. It ends when the handle is dropped.
    ///
    /// # Errors
    /// [`Error`] if the folder or an address cannot be used, or if a driver is missing. A retry is safe, and
    /// helps once the cause is gone.
    pub async fn start(mut self) -> Result<Handle, Error> {
        self.check_endpoints()?;
        let drivers = self.drivers()?;
        let folder = Folder::open(self.config.state_dir())?;
        let (control, controls) = mpsc::channel(4);
        let (tell_left, left) = watch::channel(false);
        let (tell_member, member) = watch::channel(None);
        let (tell_end, ended) = watch::channel(None);
        let (tell_ready, ready) = oneshot::channel();
        let hand_over = self.config.services().any(|(_, it)| it == OnStop::HandOver);
        let startup = Startup {
            config: self.config,
            folder,
            drivers,
            controls,
            left: tell_left,
            member: tell_member,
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
            ended,
            checks: None,
            pledges: None,
            hand_over,
        };
        match ready.await {
            Ok(addresses) => {
                handle.checks = addresses.checks;
                handle.pledges = addresses.pledges;
                Ok(handle)
            }
            Err(_) => Err(match handle.ended().await {
                Err(error) => error,
                Ok(()) => Error::System("the agent ended during its start".to_owned()),
            }),
        }
    }

    /// Gives this node's instance of a service back to the operator, as [`Driver::release`] says. Starts no agent.
    ///
    /// # Errors
    /// [`Error`] if an agent runs in this folder, the service is not configured, or the store refuses. A retry is safe.
    pub async fn release(mut self, service: &ServiceName) -> Result<Vec<String>, Error> {
        let failed = |why: String| Error::Driver {
            service: service.clone(),
            why,
        };
        let driver = self.drivers()?.remove(service);
        let mut driver =
            driver.ok_or_else(|| failed("the agent's file does not name it".to_owned()))?;
        let _locked = Folder::open(self.config.state_dir())?;
        driver
            .release()
            .await
            .map_err(|why| failed(why.to_string()))
    }

    /// Refuses a loopback endpoint in a cluster of several machines. Every other agent would take its own store for this
    /// one, and make that store follow itself.
    fn check_endpoints(&self) -> Result<(), Error> {
        let ip = |it: &Endpoint| it.as_str().parse::<SocketAddr>().ok().map(|it| it.ip());
        let is_elsewhere =
            |it: &&Endpoint| ip(it).is_some_and(|ip| UdpSocket::bind((ip, 0)).is_err());
        let is_loopback = |it: &Endpoint| {
            it.as_str().starts_with("localhost:")
                || ip(it).is_some_and(|it| it.is_loopback() || it.is_unspecified())
        };
        let Some(service) = self
            .config
            .services
            .iter()
            .find(|it| is_loopback(&it.endpoint))
        else {
            return Ok(());
        };
        match self.config.servers.iter().find(is_elsewhere) {
            None => Ok(()),
            Some(server) => Err(Error::Driver {
                service: service.name.clone(),
                why: format!(
                    "other machines cannot reach its endpoint {}, and the server at {server} is on another machine: \
                     give this machine's own address",
                    service.endpoint
                ),
            }),
        }
    }

    /// The driver of every service.
    fn drivers(&mut self) -> Result<BTreeMap<ServiceName, Box<dyn Driver>>, Error> {
        let mut drivers = BTreeMap::new();
        for service in &self.config.services {
            let name = &service.name;
            let brought = self.drivers.remove(name);
            let driver = match (service.driver.as_str(), brought) {
                (EMBEDDED, Some(driver)) => driver,
                (EMBEDDED, None) => {
                    let why =
                        format!("its driver is {EMBEDDED:?}, and the program provides none for it");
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
                why: "the program provides a driver, and the configuration has no such service"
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
            "the program provides a driver, and the configuration has driver = {kind:?}: make it \
             {EMBEDDED:?}"
        ),
    }
}

/// Controls a running agent. Dropping this stops the agent, which leaves every instance as it is.
#[derive(Debug)]
pub struct Handle {
    control: mpsc::Sender<Control>,
    left: watch::Receiver<bool>,
    member: watch::Receiver<Option<Member>>,
    ended: watch::Receiver<Option<Result<(), Error>>>,
    checks: Option<SocketAddr>,
    pledges: Option<SocketAddr>,
    hand_over: bool,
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

    /// Hands over all primary roles of the node, and waits at most `within` until other nodes have them.
    /// Returns whether the node holds none any more. The agent keeps running and gets no new role, so stop it
    /// afterwards.
    pub async fn leave(&mut self, within: Duration) -> bool {
        if self.control.send(Control::Leave).await.is_err() {
            return *self.left.borrow();
        }
        let left = timeout(within, self.left.wait_for(|left| *left)).await;
        matches!(left, Ok(Ok(_)))
    }

    /// Stops the agent, and leaves every instance as it is. An agent that is started soon afterwards continues
    /// as the same member.
    ///
    /// # Errors
    /// [`Error`] if the agent had ended by itself before.
    pub async fn stop(mut self) -> Result<(), Error> {
        // An error means that the agent has ended already.
        let _ended = self.control.send(Control::Stop).await;
        self.ended().await
    }

    /// Stops the agent as the configuration says. If any service has `on_stop = "hand-over"`, the agent first
    /// hands over all roles. It waits at most `within` for that.
    ///
    /// # Errors
    /// As for [`Handle::stop`].
    pub async fn shut_down(mut self, within: Duration) -> Result<(), Error> {
        if self.hand_over && !self.leave(within).await {
            tracing::warn!("the agent stops before other nodes have taken over all of its roles");
        }
        self.stop().await
    }

    /// Waits until the agent has ended. May be cancelled and called again.
    ///
    /// # Errors
    /// [`Error`] if the agent ended by itself.
    pub async fn ended(&mut self) -> Result<(), Error> {
        let ended = self.ended.wait_for(Option::is_some).await;
        let ended = ended.ok().and_then(|ended| ended.clone());
        ended.unwrap_or_else(|| Err(Error::System("the agent's thread died".to_owned())))
    }
}

/// Runs an agent until `shutdown` resolves, and then stops it as the configuration says.
///
/// # Errors
/// [`Error`] if the agent cannot start, or ends by itself.
pub async fn run(config: Config, shutdown: impl Future<Output = ()>) -> Result<(), Error> {
    let mut handle = Launch::new(config).start().await?;
    tokio::select! {
        ended = handle.ended() => return ended,
        () = shutdown => {}
    }
    handle.shut_down(HAND_OVER_WITHIN).await
}
