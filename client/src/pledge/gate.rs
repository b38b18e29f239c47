//! What an agent and the proxies tell each other to bring the connections to a primary to rest.

use std::collections::BTreeSet;

use tenure_proto::v1;

/// How far a proxy has brought its connections to rest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "only for the agent")]
pub struct GateReport {
    /// A random number that tells the proxies apart.
    pub proxy: u64,
    /// The round of the latest order that it has obeyed; 0 without one.
    pub round: u64,
    /// Whether each of its connections is between two transactions, and stays there.
    pub is_quiet: bool,
}

/// Tells a proxy to hold back new connections and new requests, except those that an open
/// transaction needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "only for the agent")]
pub struct GateOrder {
    /// It differs from that of the order before, and is never 0.
    pub round: u64,
    /// Whether the sessions were listed after the proxy's latest report.
    pub is_current: bool,
    /// The clients' ports of the sessions that run a statement.
    pub running: BTreeSet<u16>,
    /// Those of the sessions whose transaction waits for its client.
    pub waiting: BTreeSet<u16>,
    /// The time is over, so no further request may pass.
    pub is_last: bool,
}

impl From<GateReport> for v1::GateReport {
    fn from(report: GateReport) -> Self {
        Self {
            proxy: report.proxy,
            round: report.round,
            is_quiet: report.is_quiet,
        }
    }
}

impl From<v1::GateReport> for GateReport {
    fn from(wire: v1::GateReport) -> Self {
        Self {
            proxy: wire.proxy,
            round: wire.round,
            is_quiet: wire.is_quiet,
        }
    }
}

impl From<GateOrder> for v1::GateOrder {
    fn from(order: GateOrder) -> Self {
        Self {
            round: order.round,
            is_current: order.is_current,
            running: order.running.into_iter().map(u32::from).collect(),
            waiting: order.waiting.into_iter().map(u32::from).collect(),
            is_last: order.is_last,
        }
    }
}

impl From<v1::GateOrder> for GateOrder {
    fn from(wire: v1::GateOrder) -> Self {
        let ports = |all: Vec<u32>| all.into_iter().flat_map(u16::try_from).collect();
        Self {
            round: wire.round,
            is_current: wire.is_current,
            running: ports(wire.running),
            waiting: ports(wire.waiting),
            is_last: wire.is_last,
        }
    }
}
