//! The right that each gRPC method requires. A method without a row reaches no handler.

use tenure_core::state::Ask;

use crate::config::Surface;

#[derive(Debug, Clone, Copy)]
pub(super) enum Rule {
    /// Any caller, including anonymous clients.
    Everybody,
    /// Any valid key. The handler checks the rights, which depend on the request.
    Identity,
    Needs(Ask<'static>),
    Surface(Surface),
}

pub(super) fn rule(path: &str) -> Option<Rule> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    Some(match (service, method) {
        ("grpc.health.v1.Health", "Check" | "Watch") | ("tenure.v1.Access", "Enrol") => {
            Rule::Everybody
        }
        ("tenure.v1.Admin", "Execute")
        | ("tenure.v1.Session", "Attend")
        | ("tenure.v1.Copies", "Place" | "Report" | "Remove" | "Admit")
        | ("tenure.v1.Access", "Sponsor" | "KeyProxy" | "Standing" | "Renew" | "Confirm") => {
            Rule::Identity
        }
        // The handler of `WhatIf` demands more, by the node that the request names.
        ("tenure.v1.Discovery", "Resolve" | "GetInstance" | "List" | "Watch")
        | ("tenure.v1.Calls", "Exchange")
        | ("tenure.v1.Admin", "Status" | "RaftStatus" | "WhatIf")
        | ("tenure.v1.Copies", "Locate" | "List" | "Status" | "Obstacles")
        | (
            "grpc.reflection.v1.ServerReflection" | "grpc.reflection.v1alpha.ServerReflection",
            "ServerReflectionInfo",
        ) => Rule::Needs(Ask::Read),
        ("tenure.v1.Admin", "Plan" | "History" | "Explain" | "Receipts" | "Hearing") => {
            Rule::Needs(Ask::Inspect)
        }
        (
            "tenure.v1.Admin",
            "Switchover" | "Restart" | "Verify" | "Failover" | "TransferLeader" | "Checkpoint"
            | "Digest",
        )
        | ("tenure.v1.Copies", "Verify" | "Rebalance" | "EmptyStorageNode" | "Accept")
        | ("tenure.v1.Access", "Who") => Rule::Needs(Ask::Operate),
        ("tenure.v1.Admin", "AddServer" | "RemoveServer" | "Backup" | "ConfirmBackup")
        | ("tenure.v1.Access", "Invite" | "Revoke" | "SetRights" | "RotateCa") => {
            Rule::Needs(Ask::Administer)
        }
        ("envoy.service.endpoint.v3.EndpointDiscoveryService", "StreamEndpoints") => {
            Rule::Surface(Surface::Endpoints)
        }
        (_, _) => return None,
    })
}
