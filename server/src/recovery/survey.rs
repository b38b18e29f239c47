//! Tries to tell a partition from a loss, before a restore changes anything.
//!
//! It asks each former server for its quorum, and each agent whether it still hears a leader. No
//! answer proves that a machine is off, so the operator has the last word on the silent ones.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures::{StreamExt, future::join_all, stream};
use tenure_core::access::Principal;
use tenure_core::records::ERAS_AHEAD_MAX;
use tenure_core::recovery::{Allegiance, LeaderContact};
use tenure_core::state::State;
use tenure_core::values::{Endpoint, Era, NodeId, NodeName, Revision, ServerId};
use tenure_identity::{CredentialsFile, PrivateKey, Signer};
use tenure_proto::net::{Security, TlsIdentity};
use tenure_proto::v1;
use tokio::time::{Instant, sleep, timeout};

use super::call::{self, CallError};
use super::quorum::{self, ServerAnswer};
use crate::access::ClusterSecret;

/// An agent reports its leader for a moment after that leader has died.
const LEADER_OUTLASTS: Duration = Duration::from_secs(2);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);
const CONNECT_WITHIN: Duration = Duration::from_secs(1);

/// What the machines of a cluster have answered.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// The former servers, by their API addresses.
    pub servers: BTreeMap<String, ServerAnswer>,
    /// The nodes whose agents the restored server will expect.
    pub nodes: BTreeMap<NodeName, NodeAnswer>,
    /// The latest era that an agent has proved with a leader's signature.
    pub latest_era: Era,
}

/// What is known of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeAnswer {
    /// Its agent proves that it has had a leader, and still hears one.
    Led,
    /// Its agent runs, and hears no leader.
    Leaderless,
    /// Its agent does not answer, but the port of one of its instances is open.
    OnlyInstance(Endpoint),
    /// Nothing answers.
    Silent(CallError),
    /// It cannot be asked, because its agent's address or the CA's key is unknown.
    NotAsked,
}

/// How a survey reaches the agents, and checks their signatures.
pub(super) struct Surveyor {
    cluster: String,
    /// None in an open cluster.
    identity: Option<TlsIdentity>,
    secrets: Vec<ClusterSecret>,
}

impl Surveyor {
    /// `keys` are those of the trusted CAs of `state`, the oldest first. None if it has CAs, but
    /// none of their keys is at hand.
    pub(super) fn new(
        cluster: &str,
        state: &State,
        keys: &[PrivateKey],
    ) -> io::Result<Option<Self>> {
        let cluster = cluster.to_owned();
        if state.access().cas.is_empty() {
            return Ok(Some(Self {
                secrets: vec![ClusterSecret::of_open_cluster(&cluster)],
                cluster,
                identity: None,
            }));
        }
        // During a rotation, every agent still trusts the oldest CA.
        let Some(oldest) = keys.first().cloned() else {
            return Ok(None);
        };
        let signer = Signer {
            cluster: cluster.clone(),
            key: oldest,
        };
        let (key, own) = (PrivateKey::generate()?, Principal::Server(ServerId(1)));
        let certificate = signer.issue(&own, &key.public(), Revision(0), &[])?;
        let trusted = state.access().cas.iter().filter(|ca| ca.trusted);
        let file = CredentialsFile {
            key,
            chain: vec![certificate, signer.ca(None)?.endorsement],
            cas: trusted.map(|ca| ca.certificate.clone()).collect(),
            servers: Vec::new(),
        };
        Ok(Some(Self {
            cluster,
            identity: Some(TlsIdentity::new(file)?),
            secrets: keys.iter().map(ClusterSecret::of_ca).collect(),
        }))
    }

    /// Asks one node. Also returns the era that its agent proves.
    async fn ask(&self, state: &State, node: NodeId) -> (NodeAnswer, Era) {
        let Some(address) = state.agent_address(node) else {
            return (NodeAnswer::NotAsked, Era(0));
        };
        let request = v1::CallRequest {
            cluster: self.cluster.clone(),
            ..v1::CallRequest::default()
        };
        let began = Instant::now();
        loop {
            let called = call::call(self.identity.as_ref(), node, address, request.clone()).await;
            let proven = match called {
                Ok(allegiance) => self.proven(node, allegiance),
                Err(why) => {
                    let open = open_instance(state, node).await;
                    return (
                        open.map_or(NodeAnswer::Silent(why), NodeAnswer::OnlyInstance),
                        Era(0),
                    );
                }
            };
            let era = proven.mark.revision.era();
            if proven.contact != LeaderContact::Present {
                return (NodeAnswer::Leaderless, era);
            }
            if began.elapsed() >= LEADER_OUTLASTS {
                return (NodeAnswer::Led, era);
            }
            sleep(ASK_AGAIN_AFTER).await;
        }
    }

    /// An answer without a leader's signature counts as that of a new agent.
    fn proven(&self, node: NodeId, allegiance: Allegiance) -> Allegiance {
        let (mark, mut secrets) = (allegiance.mark, self.secrets.iter());
        match secrets.any(|secret| secret.verify(&mark.statement(node), mark.signature)) {
            true => allegiance,
            false => Allegiance::default(),
        }
    }
}

/// The endpoint of an instance on `node` that accepts connections.
async fn open_instance(state: &State, node: NodeId) -> Option<Endpoint> {
    let instances = state
        .services_on(node)
        .filter_map(|service| state.instance(service, node));
    let tries = instances.take(call::AT_ONCE).map(async |instance| {
        let opened = timeout(
            CONNECT_WITHIN,
            Security::Plain.open(instance.endpoint.as_str()),
        )
        .await;
        matches!(opened, Ok(Ok(_))).then(|| instance.endpoint.clone())
    });
    join_all(tries).await.into_iter().flatten().next()
}

impl Survey {
    /// Asks the servers at `servers` in each of the ways of `securities`, and the agents of
    /// `state`.
    pub(super) async fn take(
        state: &State,
        servers: &BTreeSet<String>,
        securities: &[Security],
        surveyor: Option<&Surveyor>,
    ) -> Self {
        let servers = servers
            .iter()
            .map(async |api| (api.clone(), quorum::ask(api, securities).await));
        let expected = state.nodes().values();
        let expected = Vec::from_iter(
            expected
                .filter(|node| state.expects_agent(node.id))
                .cloned(),
        );
        let nodes = stream::iter(expected).map(|node| async move {
            let answer = match surveyor {
                Some(surveyor) => surveyor.ask(state, node.id).await,
                None => (NodeAnswer::NotAsked, Era(0)),
            };
            (node.name.clone(), answer)
        });
        let nodes = nodes.buffer_unordered(call::AT_ONCE).collect::<Vec<_>>();
        let (servers, nodes) = tokio::join!(join_all(servers), nodes);
        let limit = Era(state.era().0.saturating_add(ERAS_AHEAD_MAX));
        let eras = nodes.iter().map(|(_, (_, era))| *era);
        Self {
            servers: servers.into_iter().collect(),
            latest_era: eras.filter(|era| *era < limit).max().unwrap_or_default(),
            nodes: nodes
                .into_iter()
                .map(|(name, (answer, _))| (name, answer))
                .collect(),
        }
    }

    /// The nodes of which nothing answers.
    #[must_use]
    pub fn silent(&self) -> BTreeSet<NodeName> {
        let silent = self.nodes.iter();
        let silent = silent.filter(|(_, answer)| matches!(answer, NodeAnswer::Silent(_)));
        silent.map(|(name, _)| name.clone()).collect()
    }
}
