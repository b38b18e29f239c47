//! Converts operators' requests and the leader's answers: holds, explanations, forecasts.

use super::{field, node::node_id, service::discard};
use crate::{ParseError, v1};
use tenure_core::failover::controller::{Hearing, OperatorRequest};
use tenure_core::failover::decision::{Blocker, BlockerKind, Fact};
use tenure_core::health::{Explanation, Forecast};
use tenure_core::values::{Millis, NodeId};

/// Most facts in one answer.
const FACTS_MAX: usize = 10_000;

impl TryFrom<v1::SwitchoverRequest> for OperatorRequest {
    type Error = ParseError;

    fn try_from(wire: v1::SwitchoverRequest) -> Result<Self, ParseError> {
        Ok(Self::Switchover {
            service: field::service_name("service", &wire.service)?,
            to: field::optional("to", wire.to)?,
            discard: discard(&wire.discard)?,
            reason: field::note("reason", &wire.reason)?,
        })
    }
}

impl TryFrom<v1::RestartRequest> for OperatorRequest {
    type Error = ParseError;

    fn try_from(wire: v1::RestartRequest) -> Result<Self, ParseError> {
        Ok(Self::Restart {
            service: field::service_name("service", &wire.service)?,
            node: field::message("node", wire.node)?,
            discard: discard(&wire.discard)?,
        })
    }
}

impl TryFrom<v1::VerifyDataRequest> for OperatorRequest {
    type Error = ParseError;

    fn try_from(wire: v1::VerifyDataRequest) -> Result<Self, ParseError> {
        Ok(Self::Verify {
            service: field::service_name("service", &wire.service)?,
            node: field::message("node", wire.node)?,
        })
    }
}

impl TryFrom<v1::FailoverRequest> for OperatorRequest {
    type Error = ParseError;

    fn try_from(wire: v1::FailoverRequest) -> Result<Self, ParseError> {
        if wire.reseed || wire.only.is_some() {
            return reseed(wire);
        }
        Ok(Self::Failover {
            service: field::service_name("service", &wire.service)?,
            to: field::optional("to", wire.to)?,
            accept_loss: wire.accept_loss,
            fenced: wire.fenced,
            reason: field::note("reason", &wire.reason)?,
        })
    }
}

fn reseed(wire: v1::FailoverRequest) -> Result<OperatorRequest, ParseError> {
    if !wire.reseed {
        return Err(ParseError::new("only", "is set, but reseed is not"));
    }
    if !wire.accept_loss {
        return Err(ParseError::new(
            "accept_loss",
            "must be set, because a reseed gives up data",
        ));
    }
    let service = field::service_name("service", &wire.service)?;
    let from = field::message("to", wire.to)?;
    Ok(match field::optional("only", wire.only)? {
        Some(replica) => OperatorRequest::Rebuild {
            service,
            from,
            replica,
        },
        None => OperatorRequest::Reseed {
            service,
            from,
            fenced: wire.fenced,
            reason: field::note("reason", &wire.reason)?,
        },
    })
}

impl TryFrom<v1::Blocker> for Blocker {
    type Error = ParseError;

    /// Refuses a code that only a newer server knows: show the blocker's sentence instead.
    fn try_from(wire: v1::Blocker) -> Result<Self, ParseError> {
        let mut codes = BlockerKind::ALL.iter();
        let code = codes.find(|code| code.number() == wire.code);
        let code = code.ok_or_else(|| {
            let why = format!("is {}, which this build does not know", wire.code);
            ParseError::new("code", why)
        })?;
        let why = wire.why.unwrap_or_default();
        Ok(why.known().unwrap_or_else(|| Self::Unknown {
            kind: *code,
            reason: why.unknown(),
        }))
    }
}

impl From<&Blocker> for v1::Blocker {
    fn from(blocker: &Blocker) -> Self {
        Self {
            code: blocker.kind().number(),
            why: Some(v1::Reason {
                sentence: blocker.to_string(),
                ..v1::Reason::of(blocker)
            }),
        }
    }
}

fn facts(wire: Vec<v1::Reason>) -> Result<Vec<Fact>, ParseError> {
    field::bounded("facts", wire.len(), FACTS_MAX)?;
    Ok(wire.into_iter().map(v1::Reason::read).collect())
}

/// Parses either a decision or a blocker. Refuses a message with both.
fn decision<T>(
    field: &str,
    decided: Option<T>,
    blocker: Option<v1::Blocker>,
) -> Result<Result<T, Blocker>, ParseError> {
    match (decided, field::optional("blocker", blocker)?) {
        (Some(decided), None) => Ok(Ok(decided)),
        (None, Some(blocker)) => Ok(Err(blocker)),
        (Some(_), Some(blocker)) => {
            let why = format!("is set ({blocker}), and so is {field}: only one is allowed");
            Err(ParseError::new("blocker", why))
        }
        (None, None) => Err(ParseError::new(
            "blocker",
            "is missing, and so is the decision",
        )),
    }
}

impl TryFrom<v1::ExplainResponse> for Explanation {
    type Error = ParseError;

    /// Ignores the header.
    fn try_from(wire: v1::ExplainResponse) -> Result<Self, ParseError> {
        let done = wire.decision.map(v1::Reason::read);
        Ok(Self {
            decision: decision("decision", done, wire.blocker)?,
            facts: facts(wire.facts)?,
        })
    }
}

impl From<&Explanation> for v1::ExplainResponse {
    /// Leaves the header empty. The handler adds it.
    fn from(explanation: &Explanation) -> Self {
        let (decision, blocker) = match &explanation.decision {
            Ok(decision) => (Some(v1::Reason::of(decision)), None),
            Err(blocker) => (None, Some(blocker.into())),
        };
        Self {
            header: None,
            decision,
            blocker,
            facts: explanation.facts.iter().map(v1::Reason::of).collect(),
        }
    }
}

/// How long an outage would last at best and at worst.
fn outage(least: Option<u64>, most: Option<u64>) -> Result<Option<(u64, u64)>, ParseError> {
    match (least, most) {
        (None, None) => Ok(None),
        (Some(least), Some(most)) if least <= most => Ok(Some((least, most))),
        (Some(least), Some(most)) => {
            let why = format!("is {most}, which is below outage_least_ms ({least})");
            Err(ParseError::new("outage_most_ms", why))
        }
        (Some(_), None) => Err(ParseError::new("outage_most_ms", "is missing")),
        (None, Some(_)) => Err(ParseError::new("outage_least_ms", "is missing")),
    }
}

impl TryFrom<v1::what_if_response::Forecast> for Forecast {
    type Error = ParseError;

    fn try_from(wire: v1::what_if_response::Forecast) -> Result<Self, ParseError> {
        let node = (wire.node != 0).then_some(NodeId(wire.node));
        Ok(Self {
            service: field::service_name("service", &wire.service)?,
            decision: decision("node", node, wire.blocker)?,
            facts: facts(wire.facts)?,
            outage_ms: outage(wire.outage_least_ms, wire.outage_most_ms)?,
        })
    }
}

impl From<&Forecast> for v1::what_if_response::Forecast {
    fn from(forecast: &Forecast) -> Self {
        let (node, blocker) = match &forecast.decision {
            Ok(node) => (node.0, None),
            Err(blocker) => (0, Some(blocker.into())),
        };
        Self {
            service: forecast.service.as_str().to_owned(),
            node,
            blocker,
            facts: forecast.facts.iter().map(v1::Reason::of).collect(),
            outage_least_ms: forecast.outage_ms.map(|(least, _)| least),
            outage_most_ms: forecast.outage_ms.map(|(_, most)| most),
        }
    }
}

impl TryFrom<v1::hearing_response::Node> for Hearing {
    type Error = ParseError;

    fn try_from(wire: v1::hearing_response::Node) -> Result<Self, ParseError> {
        Ok(Self {
            node: node_id("node", wire.node)?,
            silent: Millis(wire.silent_ms),
            known: wire.known,
            lost: wire.lost,
            doubled: wire.doubled_ms.map(Millis),
            has_lost_service: false,
        })
    }
}

impl From<&Hearing> for v1::hearing_response::Node {
    fn from(hearing: &Hearing) -> Self {
        Self {
            node: hearing.node.0,
            silent_ms: hearing.silent.0,
            known: hearing.known,
            lost: hearing.lost,
            doubled_ms: hearing.doubled.map(|ago| ago.0),
        }
    }
}
