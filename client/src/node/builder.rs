//! What a program says about itself before it joins.

use super::bounded::{Unstarted, unstarted};
use super::join::{NodeConfig, Wanted, live};
use super::program::{Condition, Program, RoleSlot};
use super::run::Contact;
use super::{Node, NodeError};
use crate::member::NodeSpec;
use crate::{Client, Store};
use std::{collections::BTreeMap, fmt::Display, net::SocketAddr};
use tenure_core::values::{Endpoint, NodeName, ServiceName, Zone};
use tokio::sync::{oneshot, watch};

/// Describes a node and its instances. [`Client::node`] returns it. [`join`](Self::join) checks all
/// values.
#[must_use = "nothing happens before `join`"]
pub struct NodeBuilder {
    client: Client,
    name: String,
    zone: Option<String>,
    preference: Option<u32>,
    pledges: Option<SocketAddr>,
    is_ephemeral: bool,
    not_ready: Option<String>,
    instances: Vec<Named>,
}

/// An instance as the program has named it: its service, its endpoint, and its store.
type Named = (String, Option<String>, Option<Unstarted>);

impl std::fmt::Debug for NodeBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeBuilder")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl NodeBuilder {
    pub(crate) fn new(client: Client, name: &str) -> Self {
        Self {
            client,
            name: name.to_owned(),
            zone: None,
            preference: None,
            pledges: None,
            is_ephemeral: false,
            not_ready: None,
            instances: Vec::new(),
        }
    }

    /// Adds an instance of a stateless service. It has no port, so the cluster shows port 9 of this
    /// machine.
    pub fn instance(mut self, service: &str) -> Self {
        self.instances.push((service.to_owned(), None, None));
        self
    }

    /// Adds an instance that clients reach at `endpoint` (`HOST:PORT`). The service is stateless,
    /// or of the kind `peers`.
    pub fn instance_at(mut self, service: &str, endpoint: &str) -> Self {
        self.instances
            .push((service.to_owned(), Some(endpoint.to_owned()), None));
        self
    }

    /// Adds an instance of a service with data. Clients and other instances reach it at `endpoint`
    /// (`HOST:PORT`).
    pub fn store(mut self, service: &str, endpoint: &str, store: impl Store) -> Self {
        self.instances.push((
            service.to_owned(),
            Some(endpoint.to_owned()),
            Some(unstarted(store)),
        ));
        self
    }

    /// Sets the failure domain. Without this, the node keeps the one that it has.
    pub fn zone(mut self, zone: &str) -> Self {
        self.zone = Some(zone.to_owned());
        self
    }

    /// Among equal candidates, the leader promotes the one with the highest preference. 0 means
    /// never. Without this, each instance keeps the one that it has, and a new one gets 100.
    pub fn preference(mut self, preference: u32) -> Self {
        self.preference = Some(preference);
        self
    }

    /// Sets the address at which other nodes ask this one for pledges. These keep a primary serving
    /// while no server answers. Without this, the node takes a free port of the address from which
    /// it reaches the servers.
    pub fn pledges_at(mut self, address: SocketAddr) -> Self {
        self.pledges = Some(address);
        self
    }

    /// Has the cluster remove the node a few seconds after it has left, or after five minutes of
    /// silence. Use this if each process has a new name. A node that joins with the shared
    /// credentials of a user is always ephemeral, and a node with a [`Store`] never is.
    ///
    /// An ephemeral primary asks for no pledges, so its lease ends while no server answers. In
    /// return, a process with a new name can take over even if all earlier ones were killed.
    pub fn ephemeral(mut self) -> Self {
        self.is_ephemeral = true;
        self
    }

    /// Has each instance without data begin as after [`Node::set_not_ready`]. Otherwise it counts
    /// as ready from its first heartbeat on.
    pub fn not_ready(mut self, why: &str) -> Self {
        self.not_ready = Some(why.to_owned());
        self
    }

    /// Joins the cluster, and registers the instances. The cluster adds a node that it does not
    /// know.
    ///
    /// The call waits without a limit while no leader answers. If an earlier process of this node
    /// has just died, it waits for the end of that lease. Dropping the future ends the attempt.
    ///
    /// # Errors
    /// [`NodeError`] says what to do. A retry is safe.
    pub async fn join(self) -> Result<Node, NodeError> {
        let name = NodeName::new(&self.name).map_err(invalid("node name", &self.name))?;
        let zone = self
            .zone
            .as_ref()
            .map(|zone| Zone::new(zone).map_err(invalid("zone", zone)))
            .transpose()?;
        let instances = checked(self.instances)?;
        let slots: BTreeMap<_, _> = instances
            .iter()
            .filter_map(|(service, instance)| Some((service.clone(), instance.slot.clone()?)))
            .collect();
        if let Some(why) = &self.not_ready {
            for slot in slots.values() {
                slot.send_modify(|slot| slot.condition = Condition::NotReady(why.clone()));
            }
        }
        let contact = Contact::default();
        let config = NodeConfig {
            spec: NodeSpec {
                cluster: String::new(),
                name,
                former: None,
                zone,
                labels: self
                    .is_ephemeral
                    .then(tenure_core::records::NodeRecord::ephemeral_labels),
                weight: None,
            },
            preference: self.preference,
            pledges: self.pledges,
            instances,
            contact: contact.clone(),
        };
        let ((leave, left), (joined, has_joined)) = (oneshot::channel(), oneshot::channel());
        let ((end, ended), (alive, gone)) =
            (watch::channel(None), std::sync::mpsc::channel::<()>());
        let client = self.client;
        let thread = std::thread::Builder::new()
            .name("tenure-node".to_owned())
            .spawn(move || {
                live(&client, config, joined, left, &end);
                drop(alive);
            });
        thread.map_err(|why| {
            NodeError::Stopped(format!("its thread could not be started ({why})"))
        })?;
        match has_joined.await {
            Ok(()) => Ok(Node {
                slots,
                contact,
                ended,
                leave: Some(leave),
                gone: gone.into(),
            }),
            Err(_) => Err(super::why_it_ended(ended).await),
        }
    }
}

fn checked(named: Vec<Named>) -> Result<BTreeMap<ServiceName, Wanted>, NodeError> {
    let mut instances = BTreeMap::new();
    for (service, endpoint, store) in named {
        let service = ServiceName::new(&service).map_err(invalid("service name", &service))?;
        if instances.contains_key(&service) {
            let why = format!(
                "{service} was added twice, but a node can run only one instance of a service"
            );
            return Err(NodeError::Invalid(why));
        }
        let endpoint = endpoint
            .map(|endpoint| Endpoint::new(&endpoint).map_err(invalid("endpoint", &endpoint)))
            .transpose()?;
        let slot = store.is_none().then(watch::Sender::<RoleSlot>::default);
        let store =
            store.unwrap_or_else(|| unstarted(Program::new(slot.clone().unwrap_or_default())));
        instances.insert(
            service,
            Wanted {
                endpoint,
                store,
                slot,
            },
        );
    }
    if instances.is_empty() {
        let why = "the node has no instance, so call `instance` or `store` before `join`";
        return Err(NodeError::Invalid(why.to_owned()));
    }
    Ok(instances)
}

fn invalid<E: Display>(what: &'static str, text: &str) -> impl FnOnce(E) -> NodeError {
    move |why| NodeError::Invalid(format!("the {what} {text:?} is invalid: {why}"))
}
