//! Brings the service back after a restart of all its instances.
//!
//! After such a restart, the cluster cannot prove that any instance still has every acknowledged write. With
//! `loss = "never"`, it therefore promotes none. Here `dev` has stopped all instances cleanly and knows that
//! no write is lost. So it briefly allows loss, as an operator would.

use super::{kind::Kind, setup};
use crate::{cluster::Cluster, exit::Failure};
use tenure_core::{Command, LossPolicy, Policy, PrimaryPolicy, RecordKind, Revision};

/// Allows any loss until the service has a working primary. Returns false after a timeout.
///
/// # Errors
/// The error of the cluster.
pub async fn revive(cluster: &Cluster, kind: Kind) -> Result<bool, Failure> {
    let Some((policy, expected)) = policy(cluster, kind).await? else {
        // A person has removed the service.
        return Ok(true);
    };
    if policy.loss == LossPolicy::Available {
        return setup::served(cluster, kind).await;
    }
    set(
        cluster,
        kind,
        expected,
        with_loss(policy, LossPolicy::Available),
    )
    .await?;
    let served = setup::served(cluster, kind).await?;
    if let Some((now, expected)) = self::policy(cluster, kind).await? {
        set(cluster, kind, expected, with_loss(now, policy.loss)).await?;
    }
    Ok(served)
}

fn with_loss(policy: PrimaryPolicy, loss: LossPolicy) -> PrimaryPolicy {
    PrimaryPolicy { loss, ..policy }
}

async fn policy(
    cluster: &Cluster,
    kind: Kind,
) -> Result<Option<(PrimaryPolicy, Revision)>, Failure> {
    let state = cluster
        .state(&[RecordKind::Service], &[kind.service()])
        .await?;
    let found = state.services().get(&kind.service());
    Ok(found.and_then(|found| match found.policy {
        Policy::Primary(policy) => Some((policy, found.modified)),
        Policy::Peers(_) | Policy::Copies(_) => None,
    }))
}

async fn set(
    cluster: &Cluster,
    kind: Kind,
    expected: Revision,
    policy: PrimaryPolicy,
) -> Result<(), Failure> {
    let command = Command::UpdateService {
        name: kind.service(),
        expected,
        policy: Policy::Primary(policy),
    };
    cluster.execute(command).await.map(drop)
}
