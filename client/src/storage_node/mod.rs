//! A process that stores copies of items. It joins the cluster as a node, reports its state, and
//! gets orders to fetch, drop and verify copies.

mod book;
mod order;
mod run;

pub use book::OrderBook;
pub use order::Order;

use crate::member::{self, InstanceSpec, JoinError, NodeSpec, Registrar, RegistrationProblem};
use crate::{Client, Error, SessionStates, Sessions};
use run::Heartbeats;
use std::{
    ops::ControlFlow,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};
use tenure_core::records::Health;
use tenure_core::values::{Endpoint, Member, NodeName, Note, ServiceName, Zone};
use tokio::{sync::watch, task::JoinSet};

/// The identity and the settings of a storage node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StorageNodeOptions {
    /// The name of the cluster. The storage node refuses to join another cluster. Empty accepts any
    /// cluster.
    pub cluster: String,
    /// The name of the node. It must be unique. If the cluster has no such node, the storage node
    /// adds it.
    pub node: NodeName,
    /// The failure domain of the node. None keeps the current one.
    pub zone: Option<Zone>,
    /// The node's relative share of the copies. None keeps the current one; a new node gets 100.
    pub weight: Option<u32>,
    /// The service, of the kind `copies`. An operator adds it. Until then the storage node gets no
    /// orders.
    pub service: ServiceName,
    /// The address of this process for readers, writers and other storage nodes.
    pub endpoint: Endpoint,
    /// Identifies the data of the process. Choose a number once for each data directory, and store
    /// it there. If the number changes, the cluster treats all copies on the node as lost. 0 means
    /// unknown: the cluster then assumes that the copies are still there.
    pub directory: u64,
}

impl StorageNodeOptions {
    /// The options of a storage node in any cluster, whose data directory has no number.
    #[must_use]
    pub fn new(node: NodeName, service: ServiceName, endpoint: Endpoint) -> Self {
        Self {
            cluster: String::new(),
            node,
            zone: None,
            weight: None,
            service,
            endpoint,
            directory: 0,
        }
    }
}

setters!(StorageNodeOptions {
    with_cluster => cluster: String,
    with_zone => zone: Option<Zone>,
    with_weight => weight: Option<u32>,
    with_directory => directory: u64,
});

/// Why a storage node cannot continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StorageNodeError {
    /// The servers belong to another cluster: name the right ones.
    #[error(
        "the servers belong to cluster {found:?}, but this storage node is configured for cluster {expected:?}. Check the addresses of the servers and the name of the cluster"
    )]
    OtherCluster {
        /// The cluster of the servers.
        found: String,
        /// The cluster in the options.
        expected: String,
    },
    /// The node was removed from the cluster. To join again, start the process with an empty
    /// directory.
    #[error(
        "node {node} was removed from the cluster ({reason}). To join again, start the storage node with an empty \
         data directory. Keep the old directory, because it may hold the only copy of an item"
    )]
    Removed {
        /// The name of the removed node.
        node: NodeName,
        /// The operator's reason.
        reason: Note,
    },
    /// Another process has joined with the same node name: give each process its own name.
    #[error(
        "another process has joined the cluster as node {node}. Give each storage node its own name"
    )]
    Displaced {
        /// The node name that both processes use.
        node: NodeName,
    },
    /// The cluster refuses the options; a retry cannot help.
    #[error("the cluster refused to let this storage node join; {0}")]
    Refused(Error),
    /// The runtime is shutting down.
    #[error(
        "the storage node's sessions with the servers ended, because its process's runtime is shutting down. This is normal when the process is stopped"
    )]
    Ended,
}

/// A process that stores copies, as a member of the cluster. Dropping it ends its sessions. The
/// cluster then treats the node as silent, and waits for its return.
///
/// The process may carry out several orders at the same time. An order stays open until the process
/// reports its outcome, or until the cluster withdraws it ([`Order::given_up`]).
#[derive(Debug)]
pub struct StorageNode {
    member: Member,
    book: Arc<OrderBook>,
    session_states: SessionStates,
    ended: watch::Receiver<Option<StorageNodeError>>,
    _tasks: JoinSet<()>,
}

impl StorageNode {
    /// Joins the cluster and opens a session with every server. If no server answers, the call
    /// retries without a limit.
    ///
    /// # Errors
    /// [`StorageNodeError`]; a retry cannot help.
    pub async fn join(
        client: &Client,
        options: StorageNodeOptions,
    ) -> Result<Self, StorageNodeError> {
        let member = join(client, &options).await?;
        let book = Arc::new(OrderBook::new(options.directory));
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        let session = since.map_or(1, |since| {
            u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
        });
        let sessions = Sessions::start(client, member, session, &options.cluster);
        let session_states = sessions.session_states();
        let (end, ended) = watch::channel(None);
        let end = Arc::new(end);
        let mut tasks = JoinSet::new();
        let run = Heartbeats::new(
            sessions,
            member,
            session,
            options.service.clone(),
            book.clone(),
        );
        let over = end.clone();
        tasks.spawn(async move {
            run.run().await;
            over.send_replace(Some(StorageNodeError::Ended));
        });
        let registrar = Registrar {
            client: client.clone(),
            member,
            name: options.node,
            instances: vec![InstanceSpec {
                service: options.service,
                endpoint: options.endpoint,
                preference: None,
            }],
            // Each process joins with its own incarnation, so two processes never act as the same
            // member.
            session_states: None,
            waits_for_placement: true,
            is_ephemeral: false,
        };
        tasks.spawn(async move {
            let why = registrar.run(end_of_membership).await;
            end.send_replace(Some(why));
        });
        Ok(Self {
            member,
            book,
            session_states,
            ended,
            _tasks: tasks,
        })
    }

    /// The node and its incarnation.
    #[must_use]
    pub fn member(&self) -> Member {
        self.member
    }

    /// The state of its sessions with the servers.
    #[must_use]
    #[doc(hidden)]
    pub fn session_states(&self) -> SessionStates {
        self.session_states.clone()
    }

    /// Waits for the next order. You may drop the future and call again; no order is lost.
    ///
    /// # Errors
    /// [`StorageNodeError`] when the process is no longer a storage node of the cluster.
    pub async fn next(&mut self) -> Result<Order, StorageNodeError> {
        let ended = self.ended.wait_for(Option::is_some);
        tokio::select! {
            biased;
            why = ended => Err(why.map_or(StorageNodeError::Ended, |why| {
                why.clone().unwrap_or(StorageNodeError::Ended)
            })),
            order = OrderBook::next(&self.book) => Ok(order),
        }
    }

    /// Reports that this node's copy of an item seems bad, such as after a failed read. The cluster
    /// orders the node to verify it, and replaces it if it differs.
    pub fn suspect(&self, item: &crate::copies::ItemName) {
        self.book.suspect(item);
    }

    /// Reports the free and the total space for copies, in bytes.
    pub fn set_space(&self, free: u64, total: u64) {
        self.book.set_space(free, total);
    }

    /// Reports the load of the process, in thousandths of its capacity.
    pub fn set_load(&self, permille: u32) {
        self.book.set_load(permille);
    }

    /// Reports the health of the process, with a note such as the error that it has. Until the
    /// first call, the process counts as healthy.
    pub fn set_health(&self, health: Health, note: Note) {
        self.book.set_health(health, note);
    }
}

async fn join(client: &Client, options: &StorageNodeOptions) -> Result<Member, StorageNodeError> {
    let spec = NodeSpec {
        cluster: options.cluster.clone(),
        name: options.node.clone(),
        former: None,
        zone: options.zone.clone(),
        labels: None,
        weight: options.weight,
    };
    let joined = member::join_alone(client, &spec).await;
    let joined = joined.map_err(|error| match error {
        JoinError::OtherCluster(found) => StorageNodeError::OtherCluster {
            found,
            expected: spec.cluster,
        },
        JoinError::NotThisNode { .. } => StorageNodeError::Displaced { node: spec.name },
        JoinError::Refused(Error::Rejected(_)) => StorageNodeError::Displaced { node: spec.name },
        JoinError::Refused(error) => StorageNodeError::Refused(error),
    })?;
    tracing::info!(node = %options.node, incarnation = %joined.member.incarnation, "joined the cluster as a storage node");
    Ok(joined.member)
}

/// Returns `Break` when the process is no longer a member.
fn end_of_membership(problems: &[RegistrationProblem]) -> ControlFlow<StorageNodeError> {
    match problems {
        [RegistrationProblem::Removed(node)] => ControlFlow::Break(StorageNodeError::Removed {
            node: node.name.clone(),
            reason: node.reason.clone(),
        }),
        [RegistrationProblem::Displaced { node, .. }] => {
            ControlFlow::Break(StorageNodeError::Displaced {
                node: node.name.clone(),
            })
        }
        _ => ControlFlow::Continue(()),
    }
}
