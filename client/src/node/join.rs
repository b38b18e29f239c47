//! The life of a node's thread: it checks the program's config, joins, serves, and leaves.

use super::bounded::{Standing, Unstarted};
use super::run::{Contact, Joined, Tasks};
use super::{NodeError, program::RoleSlot};
use crate::member::{self, InstanceSpec, NodeSpec, Registrar, RegistrationProblem};
use crate::pledge::{self, PledgeListener, PledgeSender};
use crate::store::{Maintenance, Reconciler};
use crate::{Client, Consistency, Error, Sessions, clock};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::{collections::BTreeMap, ops::ControlFlow, time::Duration};
use tenure_core::failover::agent::{PersistentState, Start};
use tenure_core::failover::lease;
use tenure_core::health::summary::NO_PORT;
use tenure_core::records::{Automation, Policy, PrimaryPolicy};
use tenure_core::state::{Filter, Record, RecordKind};
use tenure_core::values::{Endpoint, Incarnation, ServiceName};
use tokio::sync::{oneshot, watch};

/// The pause before the node asks again whether a leader answers.
const AGAIN_AFTER: Duration = Duration::from_millis(200);

/// How long a node that leaves waits for the present policies of its services.
const POLICIES_WITHIN: Duration = Duration::from_millis(500);

/// How long a node that has stopped waits for the leader to hear that.
const HEARD_WITHIN: Duration = Duration::from_millis(300);
/// The same for a program that was primary. Without its last word, a successor that joins later
/// could not take over.
const PRIMARY_HEARD_WITHIN: Duration = Duration::from_secs(10);

/// What happens to the leases of a node that leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Departure {
    /// They are renewed while the program winds down.
    Patient,
    /// They are renewed no more, because the process may be about to exit.
    Immediate,
}

/// An instance that the program wants to run.
pub(super) struct Wanted {
    pub endpoint: Option<Endpoint>,
    pub store: Unstarted,
    /// None if the instance has data.
    pub slot: Option<watch::Sender<RoleSlot>>,
}

impl Wanted {
    fn spec(
        &self,
        service: &ServiceName,
        ip: IpAddr,
        preference: Option<u32>,
    ) -> Result<InstanceSpec, NodeError> {
        let endpoint = match &self.endpoint {
            Some(endpoint) => endpoint.clone(),
            None => endpoint((ip, NO_PORT).into())?,
        };
        Ok(InstanceSpec {
            service: service.clone(),
            endpoint,
            preference,
        })
    }

    /// Promise 2: the leader takes a node's first heartbeat as proof that its earlier process has
    /// stopped. A store in another process would outlive that one, so it is fenced first.
    async fn start(
        self,
        service: &ServiceName,
        standing: Standing,
    ) -> Result<Reconciler, NodeError> {
        if let (Standing::Peer, Some(slot)) = (standing, &self.slot) {
            slot.send_modify(RoleSlot::make_peer);
        }
        let mut reconciler = (self.store)(standing);
        reconciler.set_maintenance(Maintenance::Unknown);
        match reconciler.make_idle().await {
            Ok(()) => Ok(reconciler),
            Err(why) => Err(NodeError::Stopped(format!(
                "its store of {service} could not be made idle ({why})"
            ))),
        }
    }
}

pub(super) struct NodeConfig {
    pub spec: NodeSpec,
    pub preference: Option<u32>,
    pub pledges: Option<SocketAddr>,
    pub instances: BTreeMap<ServiceName, Wanted>,
    pub contact: Contact,
}

/// Runs the node until `left` resolves, or until it has sent an error to `end`.
///
/// The node has a runtime and connections of its own. On the program's runtime, a busy task would
/// cost the lease.
pub(super) fn live(
    client: &Client,
    config: NodeConfig,
    joined: oneshot::Sender<()>,
    left: oneshot::Receiver<Departure>,
    end: &watch::Sender<Option<NodeError>>,
) {
    let fail = |why| drop(end.send_replace(Some(why)));
    match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => {
            runtime.block_on(serve(client, config, joined, left, fail));
            // A lookup of a name may still run. The node ends without it.
            runtime.shutdown_background();
        }
        Err(why) => fail(NodeError::Stopped(format!(
            "its Tokio runtime could not be started ({why})"
        ))),
    }
}

async fn serve(
    client: &Client,
    config: NodeConfig,
    joined: oneshot::Sender<()>,
    mut left: oneshot::Receiver<Departure>,
    fail: impl Fn(NodeError),
) {
    let stores = config
        .instances
        .iter()
        .filter(|(_, instance)| instance.slot.is_none());
    let stores: Vec<ServiceName> = stores.map(|(name, _)| name.clone()).collect();
    let slots = config
        .instances
        .iter()
        .filter_map(|(name, instance)| Some((name.clone(), instance.slot.clone()?)));
    let slots = BTreeMap::from_iter(slots);
    let (mut tasks, registrar) = tokio::select! {
        begun = begin(client, config) => match begun {
            Ok(parts) => parts,
            Err(why) => return fail(why),
        },
        _ = &mut left => return,
    };
    let (name, mut joined) = (registrar.name.clone(), Some(joined));
    let own_client = registrar.client.clone();
    let leaving = async {
        if left.await == Ok(Departure::Patient) {
            wind_down(&own_client, &slots).await;
        }
    };
    let registering = registrar.run(|problems: &[RegistrationProblem]| {
        let _gone = joined
            .take_if(|_| problems.is_empty())
            .map(|joined| joined.send(()));
        let mut ends = problems
            .iter()
            .filter_map(|problem| NodeError::of_problem(problem, &name, joined.is_none()));
        ends.next()
            .map_or(ControlFlow::Continue(()), ControlFlow::Break)
    });
    let why = tokio::select! {
        why = registering => Some(why),
        why = tasks.serve() => Some(why),
        () = leaving => None,
    };
    let is_awaited = why.is_none() && slots.values().any(|slot| slot.borrow().is_latest_primary);
    match why {
        Some(why) => fail(why),
        None => tasks.hand_over(&stores).await,
    }
    tasks
        .end(if is_awaited {
            PRIMARY_HEARD_WITHIN
        } else {
            HEARD_WITHIN
        })
        .await;
}

/// Asks the program to give up its leases, and waits until it has, or until they have run out.
async fn wind_down(client: &Client, slots: &BTreeMap<ServiceName, watch::Sender<RoleSlot>>) {
    let working = Vec::from_iter(slots.iter().filter(|(_, slot)| slot.borrow().is_working()));
    if working.is_empty() {
        return;
    }
    let records = tokio::time::timeout(POLICIES_WITHIN, read(client)).await;
    let records = records.ok().and_then(Result::ok).unwrap_or_default();
    for (service, slot) in &working {
        let policy = match policy_of(service, &records) {
            Some(Policy::Primary(policy)) => policy,
            Some(_) | None => PrimaryPolicy::stateless(),
        };
        slot.send_modify(|slot| slot.wind_down(policy.stop_timeout()));
    }
    for (_, slot) in working {
        drop(slot.subscribe().wait_for(|slot| !slot.is_working()).await);
    }
}

#[cfg(feature = "tls")]
fn has_shared_credentials(client: &Client) -> bool {
    client.credentials().is_some_and(|credentials| {
        matches!(
            credentials.principal(),
            tenure_core::access::Principal::User(_)
        )
    })
}

#[cfg(not(feature = "tls"))]
fn has_shared_credentials(_: &Client) -> bool {
    false
}

/// A client that acts as the node, and the cluster's records. With the shared credentials of a
/// user, the node first gets a key of its own.
async fn connect(client: &Client, config: &NodeConfig) -> Result<(Client, Vec<Record>), NodeError> {
    let (name, services) = (
        &config.spec.name,
        Vec::from_iter(config.instances.keys().cloned()),
    );
    let denied = |why| NodeError::needs_credentials(why, name, &services);
    let client = client.with_own_connections().map_err(NodeError::Refused)?;
    let records = read(&client).await.map_err(denied)?;
    #[cfg(feature = "tls")]
    if client.credentials().is_some()
        && !has_shared_credentials(&client)
        && config.spec.labels.is_some()
    {
        return Err(NodeError::Invalid(format!(
            "node {name} cannot be ephemeral, because its credentials file would end with it. Use shared credentials from \
             `tenure invite user NAME --role service`"
        )));
    }
    #[cfg(feature = "tls")]
    if has_shared_credentials(&client) {
        for (service, wanted) in &config.instances {
            is_peer(service, wanted, &records)?;
        }
        let client = client
            .access()
            .sponsor(name, &services)
            .await
            .map_err(denied)?;
        let records = read(&client).await.map_err(denied)?;
        return Ok((client, records));
    }
    Ok((client, records))
}

async fn begin(client: &Client, config: NodeConfig) -> Result<(Tasks, Registrar), NodeError> {
    let is_ephemeral = config.spec.labels.is_some() || has_shared_credentials(client);
    let (client, records) = connect(client, &config).await?;
    let name = config.spec.name.clone();
    let services = Vec::from_iter(config.instances.keys().cloned());
    check_name(&client, &config, &records)?;
    let wanted = config.instances.iter();
    let are_peers = wanted.map(|(service, instance)| is_peer(service, instance, &records));
    let are_peers = are_peers.collect::<Result<Vec<bool>, NodeError>>()?;
    let ip = own_address(&client).await?;
    let questions = match are_peers.contains(&false) {
        true => Some(listen(&client, config.pledges.unwrap_or((ip, 0).into())).await?),
        false => None,
    };
    let joined = member::join_alone(&client, &config.spec).await;
    let joined = joined.map_err(|why| NodeError::of_join(why, &name, &services))?;
    tracing::info!(node = %name, incarnation = %joined.member.incarnation, "joined");
    // Before the join, this could replace the key of another process that still runs under this
    // name.
    #[cfg(feature = "tls")]
    tokio::spawn(client.access().keep_credentials());

    // Only a node that never ran before is known to have no open pledge.
    let is_new = joined.member.incarnation == Incarnation(1);
    let mut ready_at = clock::now();
    if !is_new {
        ready_at = ready_at.after(lease::cautious(joined.longest_lease, 100));
    }
    let mut reconcilers = BTreeMap::new();
    let mut specs = Vec::new();
    for ((service, wanted), is_peer) in config.instances.into_iter().zip(are_peers) {
        specs.push(wanted.spec(&service, ip, config.preference)?);
        let standing = if is_peer {
            Standing::Peer
        } else {
            Standing::Candidate { ready_at }
        };
        reconcilers.insert(service.clone(), wanted.start(&service, standing).await?);
    }
    let start = Start {
        member: joined.member,
        session: clock::now().0,
        agent: questions
            .as_ref()
            .map(|questions| reachable(questions.address(), ip))
            .transpose()?,
        services,
        kept: is_new.then(PersistentState::default),
        before_boot: PersistentState::default(),
        heartbeat: Automation::default().fast_heartbeat,
        lease: joined.longest_lease,
    };
    let tasks = Tasks::start(Joined {
        sessions: Sessions::start(&client, start.member, start.session, ""),
        start,
        reconcilers,
        questions,
        asker: PledgeSender::of(&client),
        contact: config.contact,
    })?;
    let registrar = Registrar {
        client,
        member: joined.member,
        name,
        instances: specs,
        session_states: None,
        waits_for_placement: true,
        is_ephemeral,
    };
    Ok((tasks, registrar))
}

/// Waits for a leader. Fails only if the cluster does not know the caller.
async fn read(client: &Client) -> Result<Vec<Record>, Error> {
    let kinds = [RecordKind::Node, RecordKind::Service, RecordKind::Instance].into();
    let filter = Filter {
        kinds,
        ..Filter::default()
    };
    loop {
        match client
            .discovery()
            .list(&filter, Consistency::Linearizable)
            .await
        {
            Ok(listed) => return Ok(listed.records),
            Err(error) if member::is_denied(&error) => return Err(error),
            Err(why) => tracing::warn!(%why, "cannot join the cluster yet; retrying"),
        }
        tokio::time::sleep(AGAIN_AFTER).await;
    }
}

#[cfg_attr(not(feature = "tls"), expect(unused_variables))]
fn check_name(client: &Client, config: &NodeConfig, records: &[Record]) -> Result<(), NodeError> {
    let name = &config.spec.name;
    let mut nodes = records.iter().filter_map(|record| {
        if let Record::Node(node) = record {
            Some(node)
        } else {
            None
        }
    });
    let own = nodes
        .find(|node| node.is_present() && node.name == *name)
        .map(|node| node.id);
    #[cfg(feature = "tls")]
    if let Some(credentials) = client.credentials().filter(|credentials| {
        Some(credentials.principal()) != own.map(tenure_core::access::Principal::Node)
    }) {
        let why = format!(
            "{} is not the credentials file of node {name}",
            credentials.path().display()
        );
        return Err(NodeError::needs_credentials(
            why,
            name,
            &Vec::from_iter(config.instances.keys().cloned()),
        ));
    }
    // The join would tell the leader that every earlier process of the node has stopped, such as an
    // agent's Redis.
    for record in records {
        if let Record::Instance(instance) = record
            && Some(instance.node) == own
            && !config.instances.contains_key(&instance.service)
        {
            let service = &instance.service;
            return Err(NodeError::Invalid(format!(
                "node {name} also runs {service}, which this process does not. If another process, such as an agent, \
                 runs {service} there, give this process a node name of its own. If {service} is gone from that node \
                 for good, run `tenure service instance remove {service} {name}`"
            )));
        }
    }
    Ok(())
}

fn policy_of(service: &ServiceName, records: &[Record]) -> Option<Policy> {
    records.iter().find_map(|record| {
        let Record::Service(found) = record else {
            return None;
        };
        (found.name == *service).then_some(found.policy)
    })
}

/// Whether the service is of the kind `peers`. Fails if the instance does not fit its service.
fn is_peer(service: &ServiceName, wanted: &Wanted, records: &[Record]) -> Result<bool, NodeError> {
    let policy = policy_of(service, records);
    let has_store = wanted.slot.is_none();
    let why = match policy.ok_or_else(|| NodeError::NoService(service.clone()))? {
        Policy::Primary(primary) if primary.stateless != has_store => return Ok(false),
        Policy::Peers(_) if !has_store && wanted.endpoint.is_some() => return Ok(true),
        Policy::Primary(_) if has_store => {
            "is stateless, so Tenure would not protect its data. Add the service without stateless=true"
        }
        Policy::Primary(_) => {
            "has data, and this instance has no store. Add the service with stateless=true, or join with a `Store`"
        }
        Policy::Peers(_) => {
            "is of kind peers. Join it with `instance_at`, or add it with kind=primary"
        }
        Policy::Copies(_) => "is of kind copies. Join it as a `StorageNode`",
    };
    Err(NodeError::Invalid(format!("service {service} {why}")))
}

/// The address from which this machine reaches the servers. Connecting a UDP socket sends nothing.
async fn own_address(client: &Client) -> Result<IpAddr, NodeError> {
    for server in client.shared().servers.all().iter() {
        for to in tokio::net::lookup_host(server.api())
            .await
            .into_iter()
            .flatten()
        {
            let any = if to.is_ipv4() {
                IpAddr::from(Ipv4Addr::UNSPECIFIED)
            } else {
                Ipv6Addr::UNSPECIFIED.into()
            };
            if let Ok(own) = UdpSocket::bind((any, 0))
                .and_then(|socket| socket.connect(to).and_then(|()| socket.local_addr()))
            {
                return Ok(own.ip());
            }
        }
    }
    Err(NodeError::Stopped(
        "this machine has no route to any server. Check the network and the addresses of Tenure's servers".to_owned(),
    ))
}

async fn listen(client: &Client, address: SocketAddr) -> Result<PledgeListener, NodeError> {
    let listener = pledge::serve_for(address, client, "").await;
    listener.map_err(|why| {
        NodeError::Invalid(format!(
            "cannot listen at {address} for pledge requests from other nodes: {why}. Choose a free port on one of this \
             machine's own addresses"
        ))
    })
}

/// The endpoint of a listener for other machines. They cannot connect to an address such as
/// `0.0.0.0`.
fn reachable(mut address: SocketAddr, own: IpAddr) -> Result<Endpoint, NodeError> {
    if address.ip().is_unspecified() {
        address.set_ip(own);
    }
    endpoint(address)
}

fn endpoint(address: SocketAddr) -> Result<Endpoint, NodeError> {
    Endpoint::new(&address.to_string())
        .map_err(|why| NodeError::Invalid(format!("{address} is not a valid endpoint: {why}")))
}
