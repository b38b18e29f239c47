//! Runs one agent: opens its addresses, joins the cluster, and serves until the agent is asked to
//! stop.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use tenure_client::pledge::{self, PledgeListener, PledgeSender};
use tenure_client::runner::{Control, Runner, RunnerParts};
use tenure_client::{Client, Credentials, OrderBook, Sessions};
use tenure_core::failover::agent::{PersistentState, Start};
use tenure_core::records::Automation;
use tenure_core::values::{Endpoint, Incarnation, Member, Millis, ServiceName};
use tenure_host::disk_probe::DiskProbe;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::audit::Audit;
use crate::checks::{self, CheckContext, Joined, Protocol};
use crate::config::{AgentConfig, client};
use crate::copies::CopyWorker;
use crate::driver::{CopyDriver, Driver, OperatorTools, health::ProbeTimes};
use crate::error::Error;
use crate::join::{self, Membership};
use crate::link::{Errors, Servers};
use crate::proxy::{self, ProxyReport};
use crate::vouch::{self, Comparer};
use tenure_client::clock;
use tenure_client::store::Reconciler;

use crate::state::{Directory, StateFile, StateWriter, boot_id};

/// The longest lease that the settings allow. The agent assumes it if an earlier lease is unknown.
const LEASE_LONGEST: Millis = Millis(60_000);

/// The addresses at which a running agent answers.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Addresses {
    pub(crate) checks: Option<SocketAddr>,
    pub(crate) pledges: Option<SocketAddr>,
}

/// What outlives a reload.
#[derive(Default)]
pub(crate) struct KeptAcrossReloads {
    /// Promise 7: a reload must not fail because the credentials file has become unreadable.
    credentials: OnceLock<Option<Credentials>>,
}

/// The configuration, drivers and channels that an agent needs to start.
pub(crate) struct Startup {
    pub(crate) config: AgentConfig,
    pub(crate) directory: Directory,
    pub(crate) lasting: Arc<KeptAcrossReloads>,
    pub(crate) drivers: BTreeMap<ServiceName, Driver>,
    pub(crate) tools: BTreeMap<ServiceName, Box<dyn OperatorTools>>,
    /// Why configured services were left out.
    pub(crate) left_out: Vec<String>,
    pub(crate) controls: mpsc::Receiver<Control>,
    pub(crate) left: watch::Sender<bool>,
    pub(crate) member: watch::Sender<Option<Member>>,
    /// The services that an operator has ordered to leave.
    pub(crate) leaving: watch::Sender<BTreeSet<ServiceName>>,
    pub(crate) ready: oneshot::Sender<Addresses>,
}

/// Runs an agent on this thread until it ends.
///
/// All tasks share this thread, so that no step has to wake another thread.
pub(crate) fn live(startup: Startup) -> Result<(), Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Error::system)?;
    let end = runtime.block_on(startup.live());
    // A driver may still wait for a disk that hangs. The agent ends without it.
    runtime.shutdown_background();
    end
}

/// Runs an agent on the present runtime, for simulations. `ended` receives the result.
///
/// Keep this out of the `async fn` that starts agents. Otherwise each program that awaits that
/// function would compile the whole agent again.
pub(crate) fn live_here(startup: Startup, ended: watch::Sender<Option<Result<(), Error>>>) {
    tokio::spawn(async move { ended.send_replace(Some(startup.live().await)) });
}

impl Startup {
    async fn live(mut self) -> Result<(), Error> {
        let mut tasks = JoinSet::new();
        let (publish, proxies) =
            watch::channel(self.config.proxies.iter().map(ProxyReport::new).collect());
        let context = Arc::new(CheckContext {
            cluster: self.config.cluster.clone(),
            node: self.config.node.as_str().to_owned(),
            labels: self.config.labels.clone().unwrap_or_default(),
            anonymous_may_see: self.config.anonymous_may_see.clone(),
            default_service: self.config.default_for_checks().cloned(),
            proxies,
            joined: OnceLock::new(),
        });
        let mut addresses = Addresses::default();
        if let Some(address) = self.config.listen {
            let (listener, bound) = listen("listen", address).await?;
            addresses.checks = Some(bound);
            tasks.spawn(checks::serve(listener, Protocol::Http, context.clone()));
        }
        if let Some(address) = self.config.agent_check {
            let (listener, _) = listen("agent_check.listen", address).await?;
            tasks.spawn(checks::serve(listener, Protocol::Line, context.clone()));
        }
        let client = self.client()?;
        if !tenure_proto::net::is_simulated() {
            let (directory, configured) =
                (self.config.proxy_dir.clone(), self.config.proxies.clone());
            tasks.spawn(proxy::follow_reports(
                directory,
                client.clone(),
                configured,
                publish,
            ));
        }
        for copies in self
            .drivers
            .values()
            .filter_map(|driver| driver.copies.as_ref())
        {
            copies.attach(&client, &self.config.node);
        }
        tasks.spawn(client.access().keep_credentials());
        let questions = questions(&self.config, &client).await?;
        addresses.pledges = questions.as_ref().map(PledgeListener::address);

        let (ready, _) = oneshot::channel();
        let ready = std::mem::replace(&mut self.ready, ready);
        // The caller may have dropped the handle already. Then the closed control channel stops the
        // agent.
        let _gone = ready.send(addresses);
        match self.join(&client).await? {
            Some(joined) => self.run(joined, client, questions, &context, tasks).await,
            None => Ok(()),
        }
    }

    fn client(&self) -> Result<Client, Error> {
        let credentials = match self.lasting.credentials.get() {
            Some(credentials) => credentials.clone(),
            None => client::credentials(&self.config)?,
        };
        self.lasting.credentials.get_or_init(|| credentials.clone());
        client::client(&self.config, credentials)
    }

    /// Joins the cluster. None if the agent is asked to stop first.
    async fn join(&mut self, client: &Client) -> Result<Option<Membership>, Error> {
        let boot = boot_id()?;
        let joining = join::identity(&self.directory, &self.config, client, boot);
        tokio::pin!(joining);
        loop {
            tokio::select! {
                joined = &mut joining => return joined.map(Some),
                control = self.controls.recv() => match control {
                    Some(Control::Leave) => drop(self.left.send_replace(true)),
                    Some(Control::Ping(answer)) => answer.send(()).unwrap_or_default(),
                    Some(Control::Stop | Control::StopInstances) | None => return Ok(None),
                },
            }
        }
    }

    /// Starts the tasks whose errors the heartbeats carry. The audits also make the comparisons for
    /// the proxies.
    fn watch_errors(
        &mut self,
        member: Member,
        client: &Client,
        sessions: &Sessions,
        tasks: &mut JoinSet<()>,
    ) -> (Errors, BTreeMap<ServiceName, Comparer>) {
        let (mut audits, mut comparers) = (Vec::new(), BTreeMap::new());
        for (service, tools) in std::mem::take(&mut self.tools) {
            let (faults, found) = watch::channel(Vec::new());
            let barrier = watch::Sender::default();
            let ties = self
                .drivers
                .get(&service)
                .map_or_default(|driver| driver.ties.clone());
            let (comparer, comparisons) = vouch::comparisons(barrier.subscribe(), ties.gatekeeper);
            comparers.insert(service.clone(), comparer);
            let audit = Audit {
                service,
                node: member.node,
                name: self.config.node.clone(),
                tools,
                faults,
                barrier,
                fellows: ties.fellows,
                leaving: self.leaving.clone(),
            };
            tasks.spawn(audit.run(client.clone(), comparisons));
            audits.push(found);
        }
        let is_real = !tenure_proto::net::is_simulated();
        let errors = Errors {
            left_out: std::mem::take(&mut self.left_out),
            registration: join::register(
                &self.config,
                client.clone(),
                member,
                sessions.session_states(),
                tasks,
            ),
            disk: is_real.then(|| DiskProbe::start(self.config.state_dir.clone())),
            audits,
        };
        (errors, comparers)
    }

    async fn run(
        mut self,
        membership: Membership,
        client: Client,
        questions: Option<PledgeListener>,
        context: &CheckContext,
        mut tasks: JoinSet<()>,
    ) -> Result<(), Error> {
        let (identity, member) = (&membership.identity, membership.identity.member());
        let services: Vec<ServiceName> = self.drivers.keys().cloned().collect();
        let opened = StateFile::open(&self.directory, &identity.boot, member.node, &services)?;
        let (mut file, kept) = opened;
        let advertised = advertised(&self.config, questions.as_ref());
        let session = session()?;
        let pledges = advertised.clone();
        let mut start = start(&membership, session, advertised, services, kept);
        start.before_boot.clone_from(&file.synced);
        let sessions = Sessions::start(&client, member, session, &self.config.cluster);
        let session_states = sessions.session_states();
        let (errors, comparers) = self.watch_errors(member, &client, &sessions, &mut tasks);
        let slot = questions.as_ref().map_or_default(PledgeListener::voucher);
        let problems = errors.registration.clone();
        let drivers = SplitDrivers::from(self.drivers);
        let books = drivers.copies.iter();
        let parts = RunnerParts {
            start,
            link: Servers {
                sessions,
                configured: self.config.configured_facts(),
                proxies: context.proxies.clone(),
                pledges,
                errors,
            },
            saver: StateWriter::start(move |kept: &PersistentState| file.write(kept))
                .map_err(Error::system)?,
            reconcilers: drivers.reconcilers,
            books: books
                .map(|(name, (_, book))| (name.clone(), book.clone()))
                .collect(),
            questions,
            asker: PledgeSender::with_credentials(client.credentials().cloned()),
            controls: self.controls,
            left: self.left,
        };
        let runner = Runner::new(parts, &mut tasks).map_err(Error::system)?;
        slot.fill(vouch::voucher(runner.shared(), comparers));
        for (service, (copy_driver, book)) in drivers.copies {
            let worker = CopyWorker {
                service,
                copy_driver,
                book,
                tell: runner.inputs(),
            };
            tasks.spawn(worker.run());
        }
        if !membership.joined_now {
            tasks.spawn(join::update_node(&self.config, client.clone(), member));
        }
        join::watch_stores(&self.config, &client, &mut tasks);
        let joined = Joined {
            member,
            shared: runner.shared(),
            probes: drivers.probe_times,
            problems,
            session_states,
            pace: runner.pace(),
        };
        let twice = |_| Error::System("the agent joined twice".to_owned());
        context.joined.set(joined).map_err(twice)?;
        self.member.send_replace(Some(member));
        let ended = runner.run().await;
        tasks.shutdown().await;
        ended.map_err(Error::system)
    }
}

/// Servers ignore heartbeats of an older session. So the number grows with time, and random bits
/// make it unique.
fn session() -> Result<u64, Error> {
    let mut unique = [0; 2];
    getrandom::fill(&mut unique).map_err(Error::system)?;
    Ok((clock::now().0 << 16) | u64::from(u16::from_le_bytes(unique)))
}

async fn questions(config: &AgentConfig, client: &Client) -> Result<Option<PledgeListener>, Error> {
    let Some(pledge) = &config.pledge else {
        return Ok(None);
    };
    let address = pledge.listen;
    let serving = pledge::serve_for(address, client, &config.cluster).await;
    let questions = serving.map_err(|why| Error::Listen {
        key: "pledge.listen",
        address,
        why: why.to_string(),
    })?;
    Ok(Some(questions))
}

async fn listen(
    key: &'static str,
    address: SocketAddr,
) -> Result<(TcpListener, SocketAddr), Error> {
    checks::listen(address).await.map_err(|why| Error::Listen {
        key,
        address,
        why: why.to_string(),
    })
}

/// The parts of all drivers, by service.
#[derive(Default)]
struct SplitDrivers {
    reconcilers: BTreeMap<ServiceName, Reconciler>,
    copies: BTreeMap<ServiceName, (Arc<dyn CopyDriver>, Arc<OrderBook>)>,
    probe_times: BTreeMap<ServiceName, ProbeTimes>,
}

impl From<BTreeMap<ServiceName, Driver>> for SplitDrivers {
    fn from(drivers: BTreeMap<ServiceName, Driver>) -> Self {
        let mut split = Self::default();
        for (name, driver) in drivers {
            if let Some(copies) = driver.copies {
                let book = Arc::new(OrderBook::new(0));
                split.copies.insert(name.clone(), (copies, book));
            }
            if let Some(times) = driver.probe_times {
                split.probe_times.insert(name.clone(), times);
            }
            split.reconcilers.insert(name, driver.reconciler);
        }
        split
    }
}

/// The address at which other agents reach this agent.
fn advertised(config: &AgentConfig, questions: Option<&PledgeListener>) -> Option<Endpoint> {
    let given = config.pledge.as_ref()?.advertise.clone();
    let bound = || Endpoint::new(&questions?.address().to_string()).ok();
    given.or_else(bound)
}

fn start(
    membership: &Membership,
    session: u64,
    agent: Option<Endpoint>,
    services: Vec<ServiceName>,
    kept: Option<PersistentState>,
) -> Start {
    let identity = &membership.identity;
    // A node that has joined for the first time cannot have promised anything yet.
    let is_new = membership.joined_now && identity.incarnation == Incarnation(1);
    // If the node did not join just now, an earlier agent process ran in this boot. That process
    // may have held a lease of any length, and its state may be lost.
    let lease = if membership.joined_now {
        identity.lease
    } else {
        LEASE_LONGEST
    };
    Start {
        member: identity.member(),
        session,
        agent,
        services,
        kept: kept.or_else(|| is_new.then(PersistentState::default)),
        before_boot: PersistentState::default(),
        heartbeat: Automation::default().fast_heartbeat,
        lease,
    }
}
