//! Several clients race to change the primary.

use std::sync::Arc;
use std::time::Duration;

use tenure_client::{Client, Consistency};
use tenure_core::records::{Mode, NodeRef, Policy, PrimaryPolicy};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, ServiceName};

use super::Shared;
use crate::cluster::calls::note;
use crate::cluster::{Cluster, ClusterError};
use tenure_dice::Dice;

const INSTANCES: usize = 3;

/// An epoch that was given to a client.
#[derive(Clone, Copy, Debug)]
pub struct Given {
    /// When the change was asked for.
    pub invoked: Duration,
    /// When it was acknowledged.
    pub returned: Duration,
    /// The new epoch that the answer named.
    pub epoch: Epoch,
}

/// The answers that one client got.
#[derive(Debug, Default)]
pub struct Account {
    /// The epochs that this client's changes began.
    pub given: Vec<Given>,
    /// The number of changes with an unknown outcome.
    pub unknown: u64,
}

/// The service whose primary changes.
///
/// # Panics
/// Never: the name is valid.
#[must_use]
pub fn service() -> ServiceName {
    ServiceName::new("redis-server").expect("a name")
}

pub(super) async fn prepare(cluster: &mut Cluster) -> Result<ServiceName, ClusterError> {
    let policy = Policy::Primary(PrimaryPolicy {
        mode: Mode::ASYNCHRONOUS,
        replicas: 2,
        ..PrimaryPolicy::default()
    });
    cluster
        .execute(&Command::AddService {
            name: service(),
            policy,
        })
        .await?;
    for at in 0..INSTANCES {
        let node = cluster.make_node(&format!("redis-{at}")).await?;
        cluster.make_instance(&service(), node).await?;
    }
    Ok(service())
}

pub(super) async fn run(
    shared: Arc<Shared>,
    client: Client,
    service: ServiceName,
    mut dice: Dice,
) -> Account {
    let mut account = Account::default();
    while shared.goes_on() {
        change(&shared, &client, &service, &mut dice, &mut account).await;
        shared.pause().await;
    }
    account
}

async fn change(
    shared: &Shared,
    client: &Client,
    service: &ServiceName,
    dice: &mut Dice,
    account: &mut Account,
) {
    let Ok(now) = client
        .discovery()
        .resolve(service, Consistency::Linearizable)
        .await
    else {
        return;
    };
    let Some(assignment) = now.assignment else {
        shared.violated(format!("service {service} has no assignment"));
        return;
    };
    let primary = assignment.primary.map(|member| member.node);
    let others: Vec<_> = now
        .instances
        .iter()
        .filter(|i| Some(i.node) != primary)
        .collect();
    let to = NodeRef::Id(others[dice.up_to(others.len() - 1)].node);
    let invoked = shared.origin.elapsed();
    let ended = client
        .admin()
        .set_primary(service, to, assignment.epoch, true, note("chaos"))
        .await;
    let returned = shared.origin.elapsed();
    if shared.count(&ended) {
        account.unknown += 1;
    }
    if let Ok(epoch) = ended {
        if epoch != assignment.epoch.next() {
            shared.violated(format!(
                "epoch {epoch} was given as the successor of epoch {}",
                assignment.epoch
            ));
        }
        account.given.push(Given {
            invoked,
            returned,
            epoch,
        });
    }
}
