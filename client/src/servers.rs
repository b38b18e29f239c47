//! The servers that a client knows, with a channel to each. Also notes the leader, and the servers
//! that recently did not answer.

use crate::Options;
use parking_lot::{Mutex, RwLock};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};
use tenure_core::values::{Endpoint, ServerId};
use tenure_proto::calls::CallStream;
use tenure_proto::net::Channel;
use tenure_proto::net::Security;
use tenure_proto::v1::{
    access_client::AccessClient, admin_client::AdminClient, copies_client::CopiesClient,
    discovery_client::DiscoveryClient,
};
use tokio::sync::watch;
use tonic::transport;

pub(crate) use tenure_proto::calls::ANSWER_BYTES_MAX;

/// Interval of keepalive pings on a watch's connection. It is long, because the watch detects
/// silence itself.
const KEEPALIVE_WATCH: Duration = Duration::from_secs(60);
/// Timeout of keepalive pings. It is longer than an attempt, so that a busy server keeps its
/// connections.
const KEEPALIVE_ANSWER: Duration = Duration::from_secs(2);

/// How long the client avoids a server after a failed connection, and after a timeout.
const AVOID_REFUSING: Duration = Duration::from_millis(100);
const AVOID_SILENT: Duration = Duration::from_secs(1);

/// Open connections, by the address of their server.
pub(crate) type Connections = Arc<Mutex<BTreeMap<Endpoint, Channel>>>;

/// One way to a server.
struct Way {
    channel: Channel,
    calls: CallStream,
    target: transport::Endpoint,
}

impl Way {
    fn new(channel: Channel, target: transport::Endpoint) -> Self {
        let calls = CallStream::new(channel.clone());
        Self {
            channel,
            calls,
            target,
        }
    }
}

/// One server as the client sees it.
pub(crate) struct Server {
    api: Endpoint,
    /// 0 while the id is unknown.
    id: AtomicU64,
    /// Whether the caller named this server. Such a server is never forgotten.
    given: bool,
    direct: Way,
    /// The way through the only address that the caller has named, with [`Options::relay`].
    relayed: Option<Way>,
    /// Whether `direct` has its turn, although there is a relayed way. Each failure changes this.
    has_left_relay: AtomicBool,
    pub(crate) security: Security,
    origin: Instant,
    /// The end of the time in which the client avoids the server, in milliseconds after `origin`.
    avoided_until: AtomicU64,
}

impl Server {
    pub(crate) fn api(&self) -> &str {
        self.api.as_str()
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.api
    }

    /// The settings of a connection to this server.
    pub(crate) fn target(&self) -> &transport::Endpoint {
        &self.way().target
    }

    pub(crate) fn calls(&self) -> &CallStream {
        &self.way().calls
    }

    fn way(&self) -> &Way {
        let relayed = self.relayed.as_ref();
        relayed
            .filter(|_| !self.has_left_relay.load(Ordering::Relaxed))
            .unwrap_or(&self.direct)
    }

    pub(crate) fn id(&self) -> Option<ServerId> {
        match self.id.load(Ordering::Relaxed) {
            0 => None,
            id => Some(ServerId(id)),
        }
    }

    pub(crate) fn access(&self) -> AccessClient<Channel> {
        AccessClient::new(self.way().channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.way().channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn discovery(&self) -> DiscoveryClient<Channel> {
        DiscoveryClient::new(self.way().channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) fn copies(&self) -> CopiesClient<Channel> {
        CopiesClient::new(self.way().channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Opens a separate connection. On the shared one, a slow reader would fill the flow-control
    /// window and block all other calls.
    pub(crate) fn own_discovery(&self) -> DiscoveryClient<Channel> {
        let target = self
            .target()
            .clone()
            .http2_keep_alive_interval(KEEPALIVE_WATCH);
        DiscoveryClient::new(self.security.connect_lazy(&target))
            .max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Avoids the server for a while. `silent` means that the server accepted a request and did not
    /// answer.
    pub(crate) fn avoid(&self, silent: bool) {
        let pause = if silent { AVOID_SILENT } else { AVOID_REFUSING };
        let until = self.now() + u64::try_from(pause.as_millis()).unwrap_or(0);
        self.avoided_until.store(until, Ordering::Relaxed);
        self.has_left_relay.fetch_not(Ordering::Relaxed);
    }

    pub(crate) fn trust(&self) {
        if self.avoided_until.load(Ordering::Relaxed) != 0 {
            self.avoided_until.store(0, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_avoided(&self) -> bool {
        match self.avoided_until.load(Ordering::Relaxed) {
            0 => false,
            until => self.now() < until,
        }
    }
}

/// The settings of a connection to an endpoint. `within` is the connect timeout.
pub(crate) fn connection(endpoint: &Endpoint, within: Duration) -> transport::Endpoint {
    transport::Endpoint::from_shared(format!("http://{endpoint}"))
        .expect("HOST:PORT makes a URI")
        .connect_timeout(within)
        .tcp_nodelay(true)
}

/// All known servers.
pub(crate) struct Servers {
    known: RwLock<Arc<[Arc<Server>]>>,
    leader: watch::Sender<Option<Arc<Server>>>,
    next: AtomicUsize,
    /// The server at the only address that the caller has named, with [`Options::relay`].
    relay: Option<Arc<Server>>,
    connect: Duration,
    keepalive: Duration,
    user_agent: Option<String>,
    security: Security,
    origin: Instant,
}

impl Servers {
    /// Starts with the servers at these endpoints. Call it within a runtime, because the channels
    /// need one.
    pub(crate) fn new(
        given: &[Endpoint],
        options: &Options,
        security: Security,
        start: usize,
    ) -> Self {
        let mut servers = Self {
            known: RwLock::new(Arc::new([])),
            leader: watch::Sender::new(None),
            next: AtomicUsize::new(start),
            relay: None,
            connect: options.connect,
            keepalive: options.keepalive,
            user_agent: options.user_agent.clone(),
            security,
            origin: Instant::now(),
        };
        let mut first: Vec<Arc<Server>> = Vec::new();
        for api in given {
            if !first.iter().any(|server| server.api == *api) {
                first.push(servers.open(api, 0, true));
            }
        }
        if let [only] = first.as_slice() {
            servers.relay = options.relay.then(|| only.clone());
        }
        servers.set_all(first);
        servers
    }

    fn open(&self, api: &Endpoint, id: u64, given: bool) -> Arc<Server> {
        let mut target = connection(api, self.connect)
            .http2_keep_alive_interval(self.keepalive)
            .keep_alive_timeout(KEEPALIVE_ANSWER)
            .keep_alive_while_idle(true);
        if let Some(agent) = &self.user_agent {
            target = target
                .user_agent(agent.as_str())
                .expect("the options are checked");
        }
        // Only a server that the cluster has named can be the end of a relay.
        let relayed = self.relay.as_ref().filter(|_| id != 0).map(|relay| {
            Way::new(
                relay.direct.channel.relayed_to(api),
                relay.direct.target.clone(),
            )
        });
        Arc::new(Server {
            api: api.clone(),
            id: AtomicU64::new(id),
            given,
            direct: Way::new(self.security.connect_lazy(&target), target),
            relayed,
            has_left_relay: AtomicBool::new(false),
            security: self.security.clone(),
            origin: self.origin,
            avoided_until: AtomicU64::new(0),
        })
    }

    pub(crate) fn all(&self) -> Arc<[Arc<Server>]> {
        self.known.read().clone()
    }

    fn set_all(&self, servers: Vec<Arc<Server>>) {
        *self.known.write() = servers.into();
    }

    /// The known server with this id.
    pub(crate) fn by_id(&self, id: ServerId) -> Option<Arc<Server>> {
        let is_it = |server: &&Arc<Server>| server.id() == Some(id);
        self.all().iter().find(is_it).cloned()
    }

    /// The server at this endpoint. A new server is added to the list.
    pub(crate) fn learn(&self, api: &Endpoint, id: ServerId) -> Arc<Server> {
        let all = self.all();
        let server = match all.iter().find(|server| server.api == *api) {
            Some(server) => server.clone(),
            None => {
                let server = self.open(api, id.0, false);
                let more = all.iter().cloned().chain([server.clone()]);
                self.set_all(more.collect());
                server
            }
        };
        server.id.store(id.0, Ordering::Relaxed);
        server
    }

    /// The server at this endpoint. A new server is not added to the list, so other calls do not
    /// use it.
    pub(crate) fn visit(&self, api: &Endpoint) -> Arc<Server> {
        let all = self.all();
        let known = all.iter().find(|server| server.api == *api);
        known.cloned().unwrap_or_else(|| self.open(api, 0, false))
    }

    /// Replaces the list by the servers that the cluster named. Keeps the servers that the caller
    /// named.
    pub(crate) fn replace(&self, named: &[(ServerId, Endpoint)]) {
        let all = self.all();
        let mut kept: Vec<Arc<Server>> = Vec::new();
        for (id, api) in named {
            let server = all.iter().find(|server| server.api == *api);
            let server = server
                .cloned()
                .unwrap_or_else(|| self.open(api, id.0, false));
            server.id.store(id.0, Ordering::Relaxed);
            kept.push(server);
        }
        let is_named = |server: &Arc<Server>| named.iter().any(|(_, api)| server.api == *api);
        let given = all
            .iter()
            .filter(|server| server.given && !is_named(server));
        kept.extend(given.cloned());
        self.set_all(kept);
    }

    /// The last known leader.
    pub(crate) fn leader(&self) -> Option<Arc<Server>> {
        self.leader.borrow().clone()
    }

    /// Reports every change of the leader.
    pub(crate) fn leader_changes(&self) -> watch::Receiver<Option<Arc<Server>>> {
        self.leader.subscribe()
    }

    /// Sets the leader. Returns whether it has changed.
    pub(crate) fn set_leader(&self, server: &Arc<Server>) -> bool {
        if is_same(self.leader.borrow().as_ref(), server) {
            return false;
        }
        self.leader.send_if_modified(|leader| {
            let news = !is_same(leader.as_ref(), server);
            *leader = Some(server.clone());
            news
        })
    }

    /// Notes that this server is not the leader, or does not answer.
    pub(crate) fn not_leader(&self, server: &Arc<Server>) {
        if is_same(self.leader.borrow().as_ref(), server) {
            self.leader.send_if_modified(|leader| {
                let was = is_same(leader.as_ref(), server);
                if was {
                    *leader = None;
                }
                was
            });
        }
    }

    /// The known leader, unless the client avoids it.
    pub(crate) fn usable_leader(&self) -> Option<Arc<Server>> {
        self.leader
            .borrow()
            .as_ref()
            .filter(|server| !server.is_avoided())
            .cloned()
    }

    /// A place in the list at which to begin a search. Each caller gets the next one, which spreads
    /// the load.
    pub(crate) fn take_turn(&self) -> usize {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// The next server in turn. Skips avoided servers and the last asked one, if another one is
    /// left.
    pub(crate) fn next(&self, last: Option<&Arc<Server>>) -> Arc<Server> {
        self.next_from(self.take_turn(), last)
    }

    /// Like [`Servers::next`], for a caller that counts its own turns. `start` may exceed the
    /// number of servers.
    pub(crate) fn next_from(&self, start: usize, last: Option<&Arc<Server>>) -> Arc<Server> {
        let all = self.all();
        let turn = |step: usize| &all[start.wrapping_add(step) % all.len()];
        let fresh = |server: &&Arc<Server>| !is_same(last, server);
        let mut order = (0..all.len()).map(turn);
        let good = order.find(|server| fresh(server) && !server.is_avoided());
        let other = || (0..all.len()).map(turn).find(fresh);
        good.or_else(other).unwrap_or_else(|| turn(0)).clone()
    }

    /// Like [`Servers::next_from`], but also skips the server `beside` if possible.
    pub(crate) fn next_beside(
        &self,
        start: usize,
        last: Option<&Arc<Server>>,
        beside: Option<&Arc<Server>>,
    ) -> Arc<Server> {
        let all = self.all();
        let order = (0..all.len()).map(|step| &all[start.wrapping_add(step) % all.len()]);
        let good = |server: &&Arc<Server>| !is_same(beside, server) && !server.is_avoided();
        let fresh = |server: &&Arc<Server>| !is_same(last, server);
        let other = order.clone().filter(good).find(fresh);
        let found = other.or_else(|| order.clone().find(good)).cloned();
        found.unwrap_or_else(|| self.next_from(start, last))
    }

    /// Whether the list contains another server that is not avoided.
    pub(crate) fn has_another(&self, than: Option<&Arc<Server>>) -> bool {
        let all = self.all();
        let other = |server: &Arc<Server>| !is_same(than, server) && !server.is_avoided();
        all.iter().any(other)
    }

    pub(crate) fn count(&self) -> usize {
        self.all().len()
    }
}

pub(crate) fn is_same(one: Option<&Arc<Server>>, other: &Arc<Server>) -> bool {
    one.is_some_and(|one| Arc::ptr_eq(one, other))
}
