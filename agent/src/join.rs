//! Joins the cluster. An agent that was only restarted continues as the same member. After a reboot
//! of the machine, the node joins with a new incarnation.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tenure_client::member::{
    self, InstanceSpec, JoinError, NodeSpec, Registrar, RegistrationProblem,
};
use tenure_client::{Client, SessionStates};
use tenure_core::values::{Member, Millis};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::AgentConfig;
use crate::driver::net::prefetch_addresses;
use crate::error::Error;
use crate::state::{Directory, Identity};

/// The agent's place in the cluster.
pub(crate) struct Membership {
    pub(crate) identity: Identity,
    /// Whether the node has joined just now, and not before an agent restart.
    pub(crate) joined_now: bool,
}

fn node_spec(config: &AgentConfig, former: Option<Member>) -> NodeSpec {
    NodeSpec {
        cluster: config.cluster.clone(),
        name: config.node.clone(),
        former,
        zone: config.zone.clone(),
        labels: config.labels.clone(),
        weight: config.weight,
    }
}

/// Gives the node the zone, labels and weight of the file. A join does that too, but only a reboot
/// brings one.
pub(crate) fn update_node(
    config: &AgentConfig,
    client: Client,
    member: Member,
) -> impl Future<Output = ()> + use<> {
    let spec = node_spec(config, Some(member));
    async move {
        let _the_registrar_reports_it = member::update_node(&client, &spec).await;
    }
}

/// Returns the agent's identity.
///
/// If an earlier agent process has joined in this boot of the machine, the identity is on disk.
/// Then no server is needed. Otherwise the node joins now, and retries until it succeeds.
///
/// # Errors
/// [`Error`] if the directory or the servers belong to another node or another cluster.
pub(crate) async fn identity(
    directory: &Directory,
    config: &AgentConfig,
    client: &Client,
    boot: String,
) -> Result<Membership, Error> {
    let known = Identity::read(directory, &config.cluster, config.node.as_str())?;
    if let Some(known) = known.as_ref().filter(|known| known.boot == boot) {
        tracing::info!(node = %config.node, incarnation = %known.member().incarnation, "resuming this node's membership, because the machine has not rebooted since it joined");
        return Ok(Membership {
            identity: known.clone(),
            joined_now: false,
        });
    }
    let spec = node_spec(config, known.as_ref().map(Identity::member));
    let joined = member::join(client, &spec).await;
    let joined = joined.map_err(|error| explain(config, error))?;
    let earlier = known.map_or(Millis(0), |known| known.lease);
    let identity = Identity {
        cluster: spec.cluster,
        node: config.node.as_str().to_owned(),
        id: joined.member.node,
        incarnation: joined.member.incarnation,
        boot,
        lease: joined.longest_lease.max(earlier),
    };
    identity.write(directory)?;
    tracing::info!(node = %config.node, incarnation = %joined.member.incarnation, "joined the cluster");
    Ok(Membership {
        identity,
        joined_now: true,
    })
}

/// Adds what the operator of an agent can do about a failed join.
fn explain(config: &AgentConfig, error: JoinError) -> Error {
    match error {
        JoinError::OtherCluster(found) => Error::OtherCluster {
            found,
            expected: config.cluster.clone(),
        },
        JoinError::Refused(error) => Error::Refused(error),
        JoinError::NotThisNode { id, found } => {
            let what = match found {
                Some(node) if !node.is_present() => {
                    format!("that node was removed ({})", node.reason)
                }
                Some(node) => format!("that id now belongs to node {}", node.name),
                None => {
                    "the cluster does not know that node (was the cluster recreated?)".to_owned()
                }
            };
            Error::NotThisNode(format!(
                "this agent last ran as node {} (id {id}) of cluster {}, but {what}. To join as a new node of that \
                 name, remove {} and the file `kept` beside it",
                config.node,
                config.cluster,
                config.state_dir.join("identity").display()
            ))
        }
    }
}

/// Starts the task that caches the addresses of the other instances of each store.
pub(crate) fn watch_stores(config: &AgentConfig, client: &Client, tasks: &mut JoinSet<()>) {
    let services = config.services.iter();
    let connecting = config.kinds.iter().filter(|kind| kind.connects_to_others);
    let stores =
        services.filter(|service| connecting.clone().any(|kind| kind.name == service.driver));
    let names: BTreeSet<_> = stores.map(|service| service.name.clone()).collect();
    if !names.is_empty() {
        tasks.spawn(prefetch_addresses(client.clone(), names));
    }
}

/// Starts the task that registers the configured instances. Returns its problems, for the status
/// page.
pub(crate) fn register(
    config: &AgentConfig,
    client: Client,
    member: Member,
    session_states: SessionStates,
    tasks: &mut JoinSet<()>,
) -> watch::Receiver<Vec<RegistrationProblem>> {
    let instances = config.services.iter().map(|service| InstanceSpec {
        service: service.name.clone(),
        endpoint: service.endpoint.clone(),
        preference: service.preference,
    });
    let registrar = Registrar {
        client,
        member,
        name: config.node.clone(),
        instances: instances.collect(),
        session_states: Some(session_states),
        waits_for_placement: false,
        is_ephemeral: false,
    };
    let (publish, problems) = watch::channel(Vec::new());
    tasks.spawn(registrar.run(move |problems| {
        publish.send_replace(problems.to_vec());
        ControlFlow::Continue(())
    }));
    problems
}
