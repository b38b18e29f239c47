//! The operator's steps that every deployment needs. Each step retries, because a busy machine may
//! have no leader for a while.

use tenure_client::{Client, Consistency, FailoverOptions, Resolved};
use tenure_core::records::{Mode, NodeRef, Policy, PrimaryPolicy, Receipt};
use tenure_core::values::{Epoch, Millis, ServiceName};

use super::config::node_name;
use crate::Error;
use crate::wait::Wait;

/// Two replicas and no loss. There is no anti-flap window, so one failover may follow another at
/// once.
#[must_use]
pub fn lossless_policy() -> Policy {
    Policy::Primary(PrimaryPolicy {
        mode: Mode::STRICT,
        replicas: 2,
        anti_flap_ms: Millis(0),
        outage_ms: Millis(0),
        ..PrimaryPolicy::default()
    })
}

/// Reads a service from the leader, once.
pub async fn resolve(client: &Client, service: &ServiceName) -> Result<Resolved, String> {
    let discovery = client.discovery();
    let resolved = discovery.resolve(service, Consistency::Linearizable).await;
    resolved.map_err(|error| error.to_string())
}

/// Adds a service.
pub async fn add_service(
    client: &Client,
    service: &ServiceName,
    policy: Policy,
    wait: Wait,
) -> Result<(), Error> {
    let add = async || match client.admin().add_service(service, policy).await {
        // An attempt with an unknown outcome may have added the service.
        Err(error) if resolve(client, service).await.is_err() => Err(error.to_string()),
        Ok(_) | Err(_) => Ok(()),
    };
    wait.until(format!("service {service}"), add).await
}

/// Makes the first node primary as soon as its instance is ready. Tenure never chooses a first
/// primary itself.
pub async fn choose_first_primary(
    client: &Client,
    service: &ServiceName,
    wait: Wait,
) -> Result<(), Error> {
    let choose = async || {
        let options = FailoverOptions::default().with_to(Some(NodeRef::Name(node_name(1))));
        let Err(error) = client.admin().failover(service, options).await else {
            return Ok(());
        };
        // An earlier attempt with an unknown outcome may have chosen it.
        let resolved = resolve(client, service).await.ok();
        let primary = resolved.and_then(|resolved| resolved.assignment?.primary);
        primary.map(drop).ok_or_else(|| error.to_string())
    };
    wait.until("the first primary", choose).await
}

/// Waits for the receipt of the change that began `epoch`.
pub async fn receipt(
    client: &Client,
    service: &ServiceName,
    epoch: Epoch,
    wait: Wait,
) -> Result<Receipt, Error> {
    let find = async || {
        let receipts = client.admin().receipts(Some(service), 32).await;
        let (_, receipts) = receipts.map_err(|error| error.to_string())?;
        let found = receipts.into_iter().find(|receipt| receipt.epoch == epoch);
        found.ok_or_else(|| format!("none for epoch {epoch}"))
    };
    wait.until("a receipt", find).await
}

/// The leader's explanation of a service, for the message of a failed test.
pub async fn diagnosis(client: &Client, service: &ServiceName) -> String {
    let findings = client.admin().findings(service).await.unwrap_or_default();
    let findings = Vec::from_iter(findings.iter().map(ToString::to_string));
    match client.admin().explain(service).await {
        Ok((_, explanation)) => format!("{findings:?}; {explanation:?}"),
        Err(error) => format!("no explanation: {error}"),
    }
}
