//! Pledges between agents. A primary that hears no leader asks the other agents to refuse promotion
//! for a while. The same port takes the calls of servers that have no session with the agent,
//! and the questions of proxies.

mod gate;
mod pool;
mod vouch;

pub use gate::{GateOrder, GateReport};
pub use vouch::{
    BarrierOffer, HELD_FOR, LentLogin, VouchAnswer, VouchRequest, Voucher, VoucherSlot,
};

use crate::Client;
#[cfg(feature = "tls")]
use crate::Credentials;
use crate::servers::connection;
use parking_lot::Mutex;
use pool::{Connection, Pool};
use std::{io, net::SocketAddr, sync::Arc, time::Duration};
#[cfg(feature = "tls")]
use tenure_core::access::Principal;
use tenure_core::failover::{PledgeAnswer, PledgeRequest};
use tenure_core::values::{Endpoint, NodeId};
#[cfg(feature = "tls")]
use tenure_identity::Presented;
#[cfg(feature = "tls")]
use tenure_proto::net::{Acceptor, Admission, Connections, HttpVersion, Remote};
use tenure_proto::net::{Incoming, Listener, Security};
use tenure_proto::v1::{
    self,
    pledge_client::PledgeClient,
    pledge_server::{Pledge, PledgeServer},
};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::Instant,
};
use tonic::{Request, Response, Status, transport::Server};

/// Maximum number of waiting questions. More are refused.
const QUESTIONS_MAX: usize = 64;

/// Timeout of an answer. The asking agent waits for a shorter time.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Interval and timeout of keepalive pings.
const KEEPALIVE: Duration = Duration::from_millis(500);
const KEEPALIVE_ANSWER: Duration = Duration::from_secs(1);

/// Maximum number of connections of all anonymous clients together. `PER_AGENT_MAX` limits those of
/// each agent.
#[cfg(feature = "tls")]
const ANONYMOUS_CLIENTS_MAX: usize = 128;
#[cfg(feature = "tls")]
const PER_AGENT_MAX: usize = 64;

/// The questions of other agents to this one. Dropping it closes their connections.
#[derive(Debug)]
pub struct PledgeListener {
    address: SocketAddr,
    questions: mpsc::Receiver<IncomingPledge>,
    voucher: VoucherSlot,
    _task: JoinSet<()>,
}

/// One question. If you drop it, the answer is no.
#[derive(Debug)]
pub struct IncomingPledge {
    /// The requested pledge.
    pub request: PledgeRequest,
    answer: oneshot::Sender<PledgeAnswer>,
}

impl IncomingPledge {
    /// Answers the question. The other agent may have stopped waiting.
    pub fn answer(self, answer: PledgeAnswer) {
        let _gone = self.answer.send(answer);
    }
}

/// Listens for questions of other agents at an address. Port 0 takes a free port. Call it within a
/// runtime.
///
/// # Errors
/// The error of the system when it cannot listen at the address. If another process uses the
/// address, a retry can succeed after that process ends.
pub async fn serve(listen: SocketAddr) -> io::Result<PledgeListener> {
    serve_through(listen, None, |incoming| incoming).await
}

/// Like [`serve`], for the node that sends its heartbeats with `client`, and with that client's
/// credentials. It also answers the calls of the servers of `cluster`, or of any cluster if that is
/// empty.
///
/// # Errors
/// As for [`serve`].
pub async fn serve_for(
    listen: SocketAddr,
    client: &Client,
    cluster: &str,
) -> io::Result<PledgeListener> {
    let callee = Callee {
        client: client.clone(),
        cluster: cluster.to_owned(),
    };
    #[cfg(feature = "tls")]
    let admit = |incoming: Incoming| incoming.through(client.credentials().map(acceptor));
    #[cfg(not(feature = "tls"))]
    let admit = |incoming| incoming;
    serve_through(listen, Some(callee), admit).await
}

/// Like [`serve`]. With a credentials file, only other nodes of the cluster may ask, and each only
/// for itself. The listener checks only the CA's signature, because pledges must work while no
/// server answers.
///
/// # Errors
/// As for [`serve`].
#[cfg(feature = "tls")]
pub async fn serve_as(
    listen: SocketAddr,
    credentials: Option<&Credentials>,
) -> io::Result<PledgeListener> {
    serve_through(listen, None, |incoming| {
        incoming.through(credentials.map(acceptor))
    })
    .await
}

#[cfg(feature = "tls")]
fn acceptor(credentials: &Credentials) -> Acceptor {
    let is_known =
        |other: &Presented| node_of(other).is_some() || is_server(other) || is_proxy(other);
    Acceptor {
        tls_identity: credentials.tls_identity().clone(),
        preferred: HttpVersion::Two,
        connections: Connections::new(ANONYMOUS_CLIENTS_MAX, PER_AGENT_MAX),
        admit: Box::new(
            move |remote| match remote.presented().is_some_and(is_known) {
                true => Admission::Known,
                false => Admission::Refused,
            },
        ),
    }
}

#[cfg(feature = "tls")]
fn is_server(other: &Presented) -> bool {
    other.vouched && matches!(other.principal, Principal::Server(_))
}

#[cfg(feature = "tls")]
fn is_proxy(other: &Presented) -> bool {
    let name = other.principal.to_string();
    let node = name.rsplit('-').next().and_then(|id| id.parse().ok());
    other.vouched && node.is_some_and(|id| other.principal == Principal::proxy_of(NodeId(id)))
}

async fn serve_through(
    listen: SocketAddr,
    callee: Option<Callee>,
    admit: impl FnOnce(Incoming) -> Incoming,
) -> io::Result<PledgeListener> {
    let listener = Listener::bind(listen).await?;
    let address = listener.local_addr()?;
    let (ask, questions) = mpsc::channel(QUESTIONS_MAX);
    let (mut tasks, incoming) = (JoinSet::new(), admit(listener.incoming()));
    let voucher = VoucherSlot::default();
    let handler = PledgeHandler {
        ask,
        callee,
        voucher: voucher.clone(),
    };
    tasks.spawn(async move {
        let served = Server::builder()
            .http2_keepalive_interval(Some(KEEPALIVE))
            .http2_keepalive_timeout(Some(KEEPALIVE_ANSWER))
            .max_concurrent_streams(16)
            .serve_with_incoming(
                PledgeServer::new(handler).max_decoding_message_size(4 << 10), incoming)
            .await;
        if let Err(error) = served {
            tracing::error!(
                %error,
                "stopped listening for pledge requests, so a primary cannot rely on this node to keep its lease while \
                 the servers are down. Restart this process"
            );
        }
    });
    Ok(PledgeListener {
        address,
        questions,
        voucher,
        _task: tasks,
    })
}

/// The node that the cluster's CA vouches for.
#[cfg(feature = "tls")]
fn node_of(other: &Presented) -> Option<NodeId> {
    match other.principal {
        Principal::Node(id) => other.vouched.then_some(id),
        Principal::Server(_) | Principal::User(_) => None,
    }
}

impl PledgeListener {
    /// The address at which this agent listens for questions.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The place of the function that answers the proxies.
    #[must_use]
    pub fn voucher(&self) -> VoucherSlot {
        self.voucher.clone()
    }

    /// Waits for the next question. None when the runtime is shutting down. You may drop the future
    /// and call again; no question is lost.
    pub async fn next(&mut self) -> Option<IncomingPledge> {
        self.questions.recv().await
    }
}

struct PledgeHandler {
    ask: mpsc::Sender<IncomingPledge>,
    callee: Option<Callee>,
    voucher: VoucherSlot,
}

impl PledgeHandler {
    fn callee_in(&self, cluster: &str) -> Result<&Callee, Status> {
        let is_meant = |callee: &&Callee| callee.cluster.is_empty() || callee.cluster == cluster;
        let callee = self.callee.as_ref().filter(is_meant);
        callee.ok_or_else(|| Status::not_found("this agent belongs to another cluster"))
    }
}

/// The node that answers the calls of servers.
struct Callee {
    client: Client,
    cluster: String,
}

#[tonic::async_trait]
impl Pledge for PledgeHandler {
    async fn call(
        &self,
        request: Request<v1::CallRequest>,
    ) -> Result<Response<v1::CallResponse>, Status> {
        #[cfg(feature = "tls")]
        if let Some(Some(remote)) = request.extensions().get::<Option<Arc<Remote>>>()
            && !remote.presented().is_some_and(is_server)
        {
            return Err(Status::permission_denied("only a server may call an agent"));
        }
        let request = request.into_inner();
        let shared = self.callee_in(&request.cluster)?.client.shared();
        let (node, allegiance) = *shared.heartbeat.lock();
        if let Ok(api) = Endpoint::new(&request.api)
            && allegiance.heeds_call(tenure_core::values::Era(request.era))
        {
            shared.introduce(&api);
        }
        Ok(Response::new((node, allegiance).into()))
    }

    async fn vouch(
        &self,
        request: Request<v1::VouchRequest>,
    ) -> Result<Response<v1::VouchResponse>, Status> {
        let request = request.into_inner();
        self.callee_in(&request.cluster)?;
        Ok(Response::new(self.voucher.answer(request).await?.into()))
    }

    async fn ask(
        &self,
        request: Request<v1::PledgeRequest>,
    ) -> Result<Response<v1::PledgeResponse>, Status> {
        #[cfg(feature = "tls")]
        let remote: Option<Arc<Remote>> = request.extensions().get().cloned().flatten();
        let request = PledgeRequest::try_from(request.into_inner());
        let request = request.map_err(|why| Status::invalid_argument(why.to_string()))?;
        #[cfg(feature = "tls")]
        if remote.is_some_and(|remote| {
            remote.presented().and_then(node_of) != Some(request.leaseholder.node)
        }) {
            return Err(Status::permission_denied(
                "a node may request a pledge only for itself",
            ));
        }
        let (answer, answered) = oneshot::channel();
        let asked = self.ask.try_send(IncomingPledge { request, answer });
        asked.map_err(|_| Status::resource_exhausted("too many pledge requests are waiting"))?;
        match tokio::time::timeout(ANSWER_WITHIN, answered).await {
            Ok(answer) => Ok(Response::new(
                answer.unwrap_or(PledgeAnswer::Refused).into(),
            )),
            Err(_) => Err(Status::deadline_exceeded("the agent does not answer")),
        }
    }
}

/// Asks other agents for pledges, and keeps the connections open.
#[derive(Debug, Default)]
pub struct PledgeSender {
    connections: Mutex<Pool>,
    #[cfg(feature = "tls")]
    credentials: Option<Credentials>,
}

impl PledgeSender {
    /// Creates a sender that has no connections yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a sender that presents its credentials file, and verifies that the right node
    /// answers.
    #[must_use]
    #[cfg(feature = "tls")]
    pub fn with_credentials(credentials: Option<Credentials>) -> Self {
        Self {
            credentials,
            ..Self::default()
        }
    }

    #[cfg_attr(not(feature = "tls"), expect(unused_variables))]
    pub(crate) fn of(client: &Client) -> Self {
        Self {
            connections: Mutex::default(),
            #[cfg(feature = "tls")]
            credentials: client.credentials().cloned(),
        }
    }

    /// Asks an agent for a pledge. The answer is unknown if none comes within `within`. The agent
    /// may have pledged even then, which does no harm.
    ///
    /// A broken connection would delay later questions too. So if it is silent for an eighth of the
    /// time, later questions use new connections until one answers. This call still waits for its
    /// answer. Call it within a runtime.
    pub async fn ask(
        &self,
        agent: &Endpoint,
        request: &PledgeRequest,
        within: Duration,
    ) -> PledgeAnswer {
        let began = Instant::now();
        let used = self.connection(agent, request.of, within);
        let mut client = PledgeClient::new(used.channel.clone());
        let asked = client.ask(v1::PledgeRequest::from(request));
        tokio::pin!(asked);
        // The next round of questions may begin after a quarter of the lease, and can be the last
        // one in time.
        let early = tokio::time::timeout(within / 8, &mut asked).await;
        let answered = match early {
            Ok(answered) => Ok(answered),
            Err(_) => {
                self.connections.lock().suspect(agent, &used, began);
                tokio::time::timeout_at(began + within, asked).await
            }
        };
        let now = Instant::now();
        match answered {
            Ok(Ok(answer)) => {
                self.connections.lock().answered(agent, &used, now);
                answer.into_inner().into()
            }
            Ok(Err(why)) => {
                tracing::debug!(%agent, why = why.message(), "no pledge");
                self.connections.lock().suspect(agent, &used, now);
                PledgeAnswer::Unknown
            }
            Err(_) => PledgeAnswer::Unknown,
        }
    }

    /// Sends a request on a new connection, because a firewall may let only established ones
    /// through. Returns why the agent has not agreed.
    pub(crate) async fn test(
        &self,
        agent: &Endpoint,
        request: &PledgeRequest,
    ) -> Result<(), String> {
        let channel = self
            .security(request.of)
            .connect_lazy(&connection(agent, ANSWER_WITHIN * 2));
        let mut client = PledgeClient::new(channel);
        match tokio::time::timeout(ANSWER_WITHIN, client.ask(v1::PledgeRequest::from(request)))
            .await
        {
            Ok(Ok(answer)) if answer.get_ref().pledged => Ok(()),
            Ok(Ok(_)) => Err("the agent at that address refuses".to_owned()),
            Ok(Err(status)) => {
                let causes = std::iter::successors(std::error::Error::source(&status), |error| {
                    error.source()
                });
                Err(causes
                    .last()
                    .map_or(status.message().to_owned(), ToString::to_string))
            }
            Err(_) => Err("the request has timed out".to_owned()),
        }
    }

    fn connection(&self, agent: &Endpoint, node: NodeId, within: Duration) -> Arc<Connection> {
        let now = Instant::now();
        let mut connections = self.connections.lock();
        if let Some(known) = connections.get(agent, node, now) {
            return known;
        }
        let target = connection(agent, within)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE_ANSWER);
        let channel = self.security(node).connect_lazy(&target);
        let new = Arc::new(Connection { node, channel });
        // With the default timing this is less than a heartbeat, so each round of questions tries a
        // new connection.
        connections.opened(agent, new.clone(), now + within / 16);
        new
    }

    #[cfg(not(feature = "tls"))]
    fn security(&self, _: NodeId) -> Security {
        Security::Plain
    }

    #[cfg(feature = "tls")]
    fn security(&self, node: NodeId) -> Security {
        // A false pledge would let this primary serve beside its successor.
        let expect = Arc::new(move |other: &Presented| {
            let is_it = node_of(other) == Some(node);
            is_it
                .then_some(())
                .ok_or_else(|| format!("the agent at this address is not node {node}"))
        });
        let security = self
            .credentials
            .as_ref()
            .map(|credentials| Security::Mutual(credentials.tls_identity().clone(), expect));
        security.unwrap_or_default()
    }
}
