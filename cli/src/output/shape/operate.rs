//! The JSON records of the leader's answers to operators.

use super::{Receipt, node_name};
use serde::Serialize;
use tenure_client::MovedPrimary;
use tenure_core::{
    self as core, controller,
    decision::{Activity, Fact},
    wording::Worded,
};

/// The reason why the leader does nothing. `kind` and `number` name the kind of reason.
#[derive(Debug, Serialize)]
pub struct Hold {
    kind: controller::HoldCode,
    number: u32,
    #[serde(flatten)]
    reason: Worded<controller::Hold>,
}

impl From<&controller::Hold> for Hold {
    fn from(hold: &controller::Hold) -> Self {
        Self {
            kind: hold.kind(),
            number: hold.kind().number(),
            reason: Worded::new(hold.clone()),
        }
    }
}

/// What the leader does about a service (`decision`), or why it does nothing (`hold`).
#[derive(Debug, Serialize)]
pub struct Explanation {
    service: String,
    decision: Option<Worded<Activity>>,
    hold: Option<Hold>,
    facts: Vec<Worded<Fact>>,
}

impl Explanation {
    /// The explanation, with the name of its service.
    pub fn new(service: &core::ServiceName, explained: &controller::Explanation) -> Self {
        Self {
            service: service.to_string(),
            decision: explained.decision.clone().ok().map(Worded::new),
            hold: explained.decision.as_ref().err().map(Into::into),
            facts: explained.facts.iter().cloned().map(Worded::new).collect(),
        }
    }
}

/// The predicted decision for one service: the new primary, or the reason why there is none (`hold`). The
/// outage has a lower and an upper bound. Both are null when the service takes no writes until an operator
/// acts.
#[derive(Debug, Serialize)]
pub struct Forecast {
    service: String,
    takes_over: Option<String>,
    takes_over_id: Option<u64>,
    hold: Option<Hold>,
    outage_least_ms: Option<u64>,
    outage_most_ms: Option<u64>,
    facts: Vec<Worded<Fact>>,
}

impl Forecast {
    /// The forecast, with the name of the new primary's node from the state.
    pub fn new(state: &core::State, forecast: &controller::Forecast) -> Self {
        let to = forecast.decision.as_ref().ok();
        Self {
            service: forecast.service.to_string(),
            takes_over: to.map(|node| node_name(state, *node)),
            takes_over_id: to.map(|node| node.0),
            hold: forecast.decision.as_ref().err().map(Into::into),
            outage_least_ms: forecast.outage_ms.map(|(least, _)| least),
            outage_most_ms: forecast.outage_ms.map(|(_, most)| most),
            facts: forecast.facts.iter().cloned().map(Worded::new).collect(),
        }
    }
}

/// A primary that was moved.
#[derive(Debug, Serialize)]
pub struct Moved {
    service: String,
    /// The node of the new primary.
    primary: String,
    primary_id: u64,
    epoch: u64,
    /// Null when the new primary has not confirmed in time. The change is committed even then.
    receipt: Option<Receipt>,
}

impl Moved {
    /// The result of the move, with names from the state.
    pub fn new(state: &core::State, service: &core::ServiceName, moved: &MovedPrimary) -> Self {
        let receipt = moved.receipt.as_ref();
        Self {
            service: service.to_string(),
            primary: node_name(state, moved.node),
            primary_id: moved.node.0,
            epoch: moved.epoch.0,
            receipt: receipt.map(|receipt| Receipt::new(state, receipt)),
        }
    }
}

/// A pause of automation. `until_ms` is wall-clock milliseconds since 1970; null means no end.
#[derive(Debug, Serialize)]
pub struct Pause {
    /// cluster, service or node.
    scope: &'static str,
    /// The paused service; null for other scopes.
    service: Option<String>,
    /// The paused node; null for other scopes.
    node: Option<String>,
    node_id: Option<u64>,
    until_ms: Option<u64>,
    reason: String,
    modified: u64,
}

impl Pause {
    /// The pause, with the name of its node.
    pub fn new(state: &core::State, pause: &core::Pause) -> Self {
        let (scope, service, node) = match &pause.scope {
            core::Scope::Cluster => ("cluster", None, None),
            core::Scope::Service(name) => ("service", Some(name.to_string()), None),
            core::Scope::Node(id) => ("node", None, Some(*id)),
        };
        Self {
            scope,
            service,
            node: node.map(|id| node_name(state, id)),
            node_id: node.map(|id| id.0),
            until_ms: pause.until.map(|until| until.0),
            reason: pause.reason.to_string(),
            modified: pause.modified.0,
        }
    }
}
