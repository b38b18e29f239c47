//! Converts operators' requests and the leader's answers: holds, explanations, forecasts.

use super::{field, node::node_id};
use crate::{ParseError, v1};
use tenure_core::{
    Millis, NodeId,
    controller::{Explanation, Forecast, Hearing, Hold, HoldCode, OperatorRequest},
    decision::Fact,
};

/// Most facts in one answer.
const FACTS_MAX: usize = 10_000;

impl TryFrom<v1::SwitchoverRequest> for OperatorRequest {
    type Error = ParseError;

    fn try_from(wire: v1::SwitchoverRequest) -> Result<Self, ParseError> {
        Ok(Self::Switchover {
            service: field::service_name("service", &wire.service)?,
            to: field::optional("to", wire.to)?,
            reason: field::note("reason", &wire.reason)?,
        })
    }
}

impl TryFrom<v1::FailoverRequest> for OperatorRequest {
    type Error = ParseError;

    fn try_from(wire: v1::FailoverRequest) -> Result<Self, ParseError> {
        Ok(Self::Failover {
            service: field::service_name("service", &wire.service)?,
            to: field::optional("to", wire.to)?,
            accept_loss: wire.accept_loss,
            fenced: wire.fenced,
            reason: field::note("reason", &wire.reason)?,
        })
    }
}

impl TryFrom<v1::Hold> for Hold {
    type Error = ParseError;

    /// Refuses a code that only a newer server knows: show the hold's sentence instead.
    fn try_from(wire: v1::Hold) -> Result<Self, ParseError> {
        let mut codes = HoldCode::ALL.iter();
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

impl From<&Hold> for v1::Hold {
    fn from(hold: &Hold) -> Self {
        Self {
            code: hold.kind().number(),
            why: Some(v1::Reason {
                sentence: hold.why(),
                ..v1::Reason::of(hold)
            }),
        }
    }
}

fn facts(wire: Vec<v1::Reason>) -> Result<Vec<Fact>, ParseError> {
    field::bounded("facts", wire.len(), FACTS_MAX)?;
    Ok(wire.into_iter().map(v1::Reason::read).collect())
}

/// Parses either a decision or a hold. Refuses a message with both.
fn decision<T>(
    field: &str,
    decided: Option<T>,
    hold: Option<v1::Hold>,
) -> Result<Result<T, Hold>, ParseError> {
    match (decided, field::optional("hold", hold)?) {
        (Some(decided), None) => Ok(Ok(decided)),
        (None, Some(hold)) => Ok(Err(hold)),
        (Some(_), Some(hold)) => {
            let why = format!("is set ({hold}), and so is {field}: only one is allowed");
            Err(ParseError::new("hold", why))
        }
        (None, None) => Err(ParseError::new(
            "hold",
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
            decision: decision("decision", done, wire.hold)?,
            facts: facts(wire.facts)?,
        })
    }
}

impl From<&Explanation> for v1::ExplainResponse {
    /// Leaves the header empty. The handler adds it.
    fn from(explanation: &Explanation) -> Self {
        let (decision, hold) = match &explanation.decision {
            Ok(decision) => (Some(v1::Reason::of(decision)), None),
            Err(hold) => (None, Some(hold.into())),
        };
        Self {
            header: None,
            decision,
            hold,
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
            decision: decision("node", node, wire.hold)?,
            facts: facts(wire.facts)?,
            outage_ms: outage(wire.outage_least_ms, wire.outage_most_ms)?,
        })
    }
}

impl From<&Forecast> for v1::what_if_response::Forecast {
    fn from(forecast: &Forecast) -> Self {
        let (node, hold) = match &forecast.decision {
            Ok(node) => (node.0, None),
            Err(hold) => (0, Some(hold.into())),
        };
        Self {
            service: forecast.service.as_str().to_owned(),
            node,
            hold,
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
