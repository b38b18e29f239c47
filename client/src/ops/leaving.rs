//! Takes a service out of Tenure. An operator gives the order, each node gives its instance back
//! and says so, and then the service is removed.

use super::{Ops, find_service};
use crate::Error;
use crate::names;
use tenure_core::records::{Instance, InstanceRole, NodeRef, PauseKind, Scope};
use tenure_core::state::{Command, RecordKind, State};

const KINDS: [RecordKind; 5] = [
    RecordKind::Node,
    RecordKind::Service,
    RecordKind::Assignment,
    RecordKind::Instance,
    RecordKind::Pause,
];

impl Ops {
    /// The records that say which services can leave, and how far they are.
    pub async fn leaving_state(&self) -> Result<State, Error> {
        self.state(&KINDS, &[]).await
    }

    /// Orders a service to leave. [`Error::Invalid`] if an instance lacks its role, because that
    /// one would stay fenced. Repeating the call is safe.
    pub async fn order_to_leave(&self, service: &str) -> Result<(), Error> {
        let service = &names::service(service)?;
        let state = self.leaving_state().await?;
        find_service(&state, service)?;
        if state.is_leaving(service) {
            return Ok(());
        }
        let epoch = state
            .assignment(service)
            .filter(|assignment| assignment.primary.is_some())
            .map(|assignment| assignment.epoch);
        for instance in state.instances(service) {
            let role = if is_primary(&state, instance) {
                InstanceRole::Primary
            } else {
                InstanceRole::Replica
            };
            if !instance.report.health.serves()
                || epoch.is_some_and(|epoch| instance.report.role != Some((role, epoch)))
            {
                let node = state.named(instance.node);
                return Err(Error::Invalid(format!(
                    "{service} on {node} is not serving in its role, so it would stay fenced. Repair it first (see \
                     `tenure status`). If it is gone for good, run `tenure service instance remove {service} {node}`"
                )));
            }
        }
        let service = service.clone();
        let command = Command::OrderToLeave { service };
        self.client.admin().execute(command).await.map(drop)
    }

    /// Records that a node has given its instance back. Repeating the call is safe.
    pub async fn note_released(&self, service: &str, node: &str) -> Result<(), Error> {
        let service = &names::service(service)?;
        let node = &names::node(node)?;
        let state = self.leaving_state().await?;
        let Some(instance) = state
            .find_node(&node.into())
            .and_then(|record| state.instance(service, record.id))
        else {
            return Ok(());
        };
        let command = Command::ReleaseInstance {
            service: service.clone(),
            node: instance.node.into(),
        };
        self.client.admin().execute(command).await.map(drop)
    }

    /// Removes a leaving service once all nodes have given their instances back. Returns the nodes
    /// that have not. Repeating the call is safe.
    pub async fn finish_leaving(&self, service: &str) -> Result<Vec<NodeRef>, Error> {
        let service = &names::service(service)?;
        let state = self.leaving_state().await?;
        let order = state.pauses().get(&Scope::Service(service.clone()));
        let is_released = order.is_some_and(|order| order.kind == PauseKind::PrimaryReleased);
        let left = state
            .instances(service)
            .filter(|instance| !(is_released && is_primary(&state, instance)));
        let left = Vec::from_iter(left.map(|instance| state.named(instance.node)));
        if let Some(found) = state
            .services()
            .get(service)
            .filter(|_| left.is_empty() && state.is_leaving(service))
        {
            let command = Command::RemoveService {
                name: service.clone(),
                expected: found.modified,
            };
            match self.client.admin().execute(command).await {
                Err(Error::Rejected(rejection))
                    if rejection.code == tenure_core::state::RejectCode::NotFound => {}
                removed => drop(removed?),
            }
        }
        Ok(left)
    }
}

fn is_primary(state: &State, instance: &Instance) -> bool {
    let primary = state
        .assignment(&instance.service)
        .and_then(|assignment| assignment.primary);
    primary.is_some_and(|primary| primary.node == instance.node)
}
