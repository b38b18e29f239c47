//! `SENTINEL FAILOVER`: a switchover. The protocol has no redirect, so this server asks the leader
//! itself.

use std::net::IpAddr;
use std::time::Duration;

use tenure_core::failover::decision::BlockerKind;
use tenure_core::values::ServiceName;
use tenure_proto::refusal;
use tenure_proto::v1::{SwitchoverRequest, admin_client::AdminClient};
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Endpoint;

use super::Port;

const CONNECT_WITHIN: Duration = Duration::from_secs(1);
const MOVE_WITHIN: Duration = Duration::from_secs(30);

/// Returns once the primary has moved. The error is the reply. A retry may move the primary again.
pub(super) async fn switch_over(
    port: &Port,
    service: &ServiceName,
    from: IpAddr,
) -> Result<(), String> {
    if !port.config.allow_failover {
        return Err(
            "NOPERM SENTINEL FAILOVER is disabled; use `tenure switchover`, or set sentinel.allow_failover on \
             the servers".into(),
        );
    }
    let leader = port.listings.consensus.leader();
    let leader = leader.ok_or("NOQUORUM Tenure's servers have no leader; try again shortly")?;
    let unreachable = |why| format!("ERR cannot reach {leader}: {why}");
    let endpoint = Endpoint::from_shared(format!("http://{}", leader.api)).map_err(unreachable)?;
    let access = port.listings.consensus.access();
    let security = access
        .map(|access| access.to_server(leader.id))
        .unwrap_or_default();
    let endpoint = endpoint.connect_timeout(CONNECT_WITHIN);
    // A lazy channel puts the handshakes under the time limit of the call.
    let channel = security.connect_lazy(&endpoint);
    let mut admin = AdminClient::new(channel);
    let request = SwitchoverRequest {
        service: service.to_string(),
        reason: format!("a client at {from} sent SENTINEL FAILOVER"),
        ..SwitchoverRequest::default()
    };
    let moved = timeout(MOVE_WITHIN, admin.switchover(request)).await;
    let moved = moved.map_err(
        |_| "ERR the switchover timed out and its outcome is unknown; see `tenure receipts`",
    )?;
    moved
        .map(drop)
        .map_err(|status| format!("{} {}", code(&status), status.message()))
}

fn code(status: &Status) -> &'static str {
    match refusal::refusal(status).and_then(|refusal| refusal.blocker) {
        Some(blocker) if blocker.code == BlockerKind::Busy as u32 => "INPROG",
        Some(blocker) if blocker.code == BlockerKind::NoCandidate as u32 => "NOGOODSLAVE",
        Some(_) | None => "ERR",
    }
}
