//! The Tenure side: three `tenure server` processes with default settings, and calls to the wire
//! API.
//!
//! A key is a service with one instance; a write replaces that instance's report, which holds the
//! value as an attribute. Like etcd's put it is unconditional and carries no request id.

use std::path::Path;
use std::time::{Duration, Instant};

use tenure_benches::run::version_of;
use tenure_proto::calls::CallStream;
use tenure_proto::v1::{
    self, admin_client::AdminClient, discovery_client::DiscoveryClient, watch_response::Kind,
};
use testkit::cluster::Access;
use testkit::launcher::Launcher;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::error::{BenchError, CallError};
use crate::options::Options;
use crate::tls::Tls;
use crate::wire::{VALUE_BYTES, WATCHED_KEY, connect_lazily, key_of, number_of};

const MEMBERS: usize = 3;
const SETTLE_BOUND: Duration = Duration::from_secs(60);
const STATUS_BOUND: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(10);
const NODE: u64 = 1;
const ATTRIBUTE: &str = "value";

/// Version and settings of the servers, in one line.
pub fn describe(options: &Options) -> Result<String, BenchError> {
    Ok(format!(
        "{}; 3 servers, default settings and log level warn",
        version_of(&options.tenure)?
    ))
}

#[derive(Debug)]
struct Member {
    address: String,
    admin: AdminClient<Channel>,
}

/// Three servers of Tenure.
#[derive(Debug)]
pub struct Cluster {
    pub tls: Option<Tls>,
    members: Vec<Member>,
    servers: Box<testkit::cluster::Cluster>,
    /// Whether new connections send their calls on a stream.
    pub streams: bool,
}

impl Cluster {
    pub async fn start(options: &Options, dir: &Path, secure: bool) -> Result<Self, BenchError> {
        let mut cluster = Self::spawn(options, dir, secure).await?;
        let leader = cluster.settled().await?;
        cluster.prepare(leader, options).await?;
        cluster.settled().await?;
        Ok(cluster)
    }

    async fn spawn(options: &Options, dir: &Path, secure: bool) -> Result<Self, BenchError> {
        let parent = Launcher::new(dir, None);
        let servers = testkit::cluster::Options {
            access: if secure { Access::Secure } else { Access::Open },
            ..testkit::cluster::Options::servers(MEMBERS).measuring(&options.tenure, &parent)
        };
        let servers = testkit::cluster::Cluster::start(servers).await?;
        let tls = servers
            .admin()
            .credentials()
            .map(|credentials| Tls::of(credentials.path()))
            .transpose();
        let tls = tls.map_err(testkit::Error::file(
            "read the credentials file in",
            servers.dir(),
        ))?;
        let mut members = Vec::new();
        for api in servers.apis() {
            let address = format!("http://{api}");
            members.push(Member {
                admin: AdminClient::new(connect_lazily(&address, tls.clone())?),
                address,
            });
        }
        Ok(Self {
            tls,
            members,
            servers: Box::new(servers),
            streams: false,
        })
    }

    /// Makes the node, and a service with an instance for every key.
    async fn prepare(&mut self, leader: usize, options: &Options) -> Result<(), BenchError> {
        let most = options.clients.iter().max().copied().unwrap_or(0);
        let keys = (0..most.max(MEMBERS)).map(key_of);
        let mut commands = vec![add_node()];
        for key in keys.chain([WATCHED_KEY.to_owned()]) {
            commands.extend(add_key(key));
        }
        let batch = v1::command::Kind::Batch(v1::Batch { commands });
        let prepared = self.members[leader].admin.execute(request(batch)).await;
        prepared.map(drop).map_err(|status| BenchError::Call {
            what: "preparing the keys",
            source: status.into(),
        })
    }

    pub fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|m| m.address.clone()).collect()
    }

    pub async fn settled(&mut self) -> Result<usize, BenchError> {
        let deadline = Instant::now() + SETTLE_BOUND;
        loop {
            self.servers.check()?;
            let last = match self.agreed_leader().await {
                Ok(leader) => return Ok(leader),
                Err(why) => why,
            };
            if Instant::now() >= deadline {
                return Err(BenchError::TooLate {
                    what: format!(
                        "agreement of the servers below {}",
                        self.servers.dir().display()
                    ),
                    bound: SETTLE_BOUND,
                    last,
                });
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// The leader that all servers name, once all have applied the highest known index.
    async fn agreed_leader(&mut self) -> Result<usize, String> {
        let mut seen = Vec::with_capacity(self.members.len());
        for member in &mut self.members {
            let asked = member.admin.raft_status(v1::RaftStatusRequest {});
            let answer = tokio::time::timeout(STATUS_BOUND, asked)
                .await
                .map_err(|_elapsed| format!("{} does not answer", member.address))?
                .map_err(|status| format!("{}: {}", member.address, status.message()))?;
            seen.push(answer.into_inner());
        }
        let known = seen.iter().map(|status| status.last_log).max();
        let applied = seen.iter().map(|status| status.applied).min();
        let leader = seen.first().map_or(0, |status| status.leader);
        if leader == 0 || applied < known || seen.iter().any(|status| status.leader != leader) {
            return Err(format!("{seen:?}"));
        }
        let is_leader = |status: &v1::RaftStatusResponse| status.server == leader;
        seen.iter()
            .position(is_leader)
            .ok_or_else(|| format!("the leader {leader} is none of the servers: {seen:?}"))
    }

    pub fn kill(&mut self, member: usize) -> Result<(), BenchError> {
        Ok(self.servers.kill(member)?)
    }

    pub fn restart(&mut self, member: usize) -> Result<(), BenchError> {
        Ok(self.servers.launch(member)?)
    }

    pub async fn stop(mut self) -> Result<(), BenchError> {
        testkit::process::stop_all(self.servers.processes()).await?;
        Ok(())
    }
}

fn request(kind: v1::command::Kind) -> v1::ExecuteRequest {
    v1::ExecuteRequest {
        request: None,
        actor: "versus-etcd".to_owned(),
        command: Some(v1::Command { kind: Some(kind) }),
    }
}

fn add_node() -> v1::Command {
    let node = v1::AddNode {
        name: "bench".to_owned(),
        weight: 100,
        ..v1::AddNode::default()
    };
    v1::Command {
        kind: Some(v1::command::Kind::AddNode(node)),
    }
}

fn add_key(key: String) -> [v1::Command; 2] {
    let peers = v1::policy::Kind::Peers(v1::PeersPolicy { healthy_min: 0 });
    let service = v1::AddService {
        name: key.clone(),
        policy: Some(v1::Policy { kind: Some(peers) }),
    };
    let instance = v1::AddInstance {
        service: key,
        node: Some(node()),
        endpoint: "127.0.0.1:1".to_owned(),
        preference: 100,
    };
    [
        v1::command::Kind::AddService(service),
        v1::command::Kind::AddInstance(instance),
    ]
    .map(|kind| v1::Command { kind: Some(kind) })
}

fn node() -> v1::NodeRef {
    v1::NodeRef {
        id: NODE,
        name: String::new(),
    }
}

fn value_in(instance: Option<&v1::Instance>) -> Option<&[u8]> {
    let attributes = &instance?.report.as_ref()?.attributes;
    attributes.get(ATTRIBUTE).map(String::as_bytes)
}

/// One connection to one server.
#[derive(Clone, Debug)]
pub struct Connection {
    admin: AdminClient<Channel>,
    discovery: DiscoveryClient<Channel>,
    stream: Option<CallStream>,
}

impl Connection {
    pub fn new(channel: Channel, streams: bool) -> Self {
        Self {
            stream: streams.then(|| CallStream::new(channel.clone().into())),
            admin: AdminClient::new(channel.clone()),
            discovery: DiscoveryClient::new(channel),
        }
    }

    pub async fn write(&mut self, key: &str, value: String) -> Result<(), CallError> {
        let report = v1::Report {
            health: v1::Health::Healthy.into(),
            attributes: [(ATTRIBUTE.to_owned(), value)].into(),
            ..v1::Report::default()
        };
        let report = v1::ReportInstance {
            service: key.to_owned(),
            member: Some(v1::Member {
                node: NODE,
                incarnation: 0,
            }),
            expected: None,
            report: Some(report),
        };
        let kind = v1::command::Kind::ReportInstance(report);
        match &self.stream {
            Some(stream) => stream.execute(request(kind)).await?,
            None => self.admin.execute(request(kind)).await?.into_inner(),
        };
        Ok(())
    }

    pub async fn read(&mut self, key: &str) -> Result<(), CallError> {
        let request = v1::GetInstanceRequest {
            service: key.to_owned(),
            node: Some(node()),
            consistency: None,
        };
        let answer = match &self.stream {
            Some(stream) => stream.get_instance(request).await?,
            None => self.discovery.get_instance(request).await?.into_inner(),
        };
        match value_in(answer.instance.as_ref()).map_or(0, <[u8]>::len) {
            VALUE_BYTES => Ok(()),
            got => Err(CallError::WrongValue {
                got,
                wanted: VALUE_BYTES,
            }),
        }
    }

    pub async fn watch(&mut self, key: &str) -> Result<Changes, CallError> {
        let request = v1::WatchRequest {
            services: vec![key.to_owned()],
            kinds: vec![v1::RecordKind::Instance.into()],
            ..v1::WatchRequest::default()
        };
        let mut changes = Changes {
            stream: self.discovery.watch(request).await?.into_inner(),
        };
        loop {
            if let Kind::Snapshot(part) = changes.message().await?
                && part.last
            {
                return Ok(changes);
            }
        }
    }
}

/// The changes of one key.
#[derive(Debug)]
pub struct Changes {
    stream: Streaming<v1::WatchResponse>,
}

impl Changes {
    pub async fn next(&mut self) -> Result<u64, CallError> {
        loop {
            let Kind::Changes(changes) = self.message().await? else {
                continue;
            };
            let after = changes.events.last().and_then(|event| event.after.as_ref());
            let kind = after.and_then(|record| record.kind.as_ref());
            if let Some(v1::record::Kind::Instance(instance)) = kind
                && let Some(value) = value_in(Some(instance))
            {
                return number_of(value);
            }
        }
    }

    async fn message(&mut self) -> Result<Kind, CallError> {
        match self.stream.message().await? {
            Some(v1::WatchResponse {
                kind: Some(kind), ..
            }) => Ok(kind),
            Some(_) => Err(CallError::StreamEnded("an empty message".to_owned())),
            None => Err(CallError::StreamEnded("by the server".to_owned())),
        }
    }
}
