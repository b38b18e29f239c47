//! Converts grants and their directives.
//! Also converts a primary's requests for pledges.

use super::{
    assignment::{nodes, nodes_to_wire},
    automation::control_loss,
    cluster::server_id,
    field,
    node::{lifecycle, node_id},
    orders::orders,
};
use crate::{ParseError, v1, v1::directive::primary};
use std::collections::BTreeMap;
use tenure_core::failover::store::{Acks, ReplicaKind};
use tenure_core::failover::{
    DesiredRole, Directive, Grant, OperatorOrder, PledgeAnswer, PledgeRequest, Pledger,
};
use tenure_core::records::Lineage;
use tenure_core::recovery::HighWaterMark;
use tenure_core::values::limits::{IN_SYNC_MAX, SERVICES_MAX};
use tenure_core::values::{Epoch, Incarnation, Member, Millis, NodeId, Revision};

impl TryFrom<v1::Grant> for Grant {
    type Error = ParseError;

    fn try_from(wire: v1::Grant) -> Result<Self, ParseError> {
        let directives: Vec<Directive> =
            field::messages("directives", wire.directives, SERVICES_MAX)?;
        field::distinct("directives", directives.iter().map(|one| &one.service))?;
        Ok(Self {
            server: server_id("server", wire.server)?,
            high_water_mark: HighWaterMark {
                lineage: Lineage(wire.lineage),
                grant: wire.number,
                signature: field::signature(&wire.signature),
                term: wire.term,
                revision: Revision(wire.revision),
            },
            number: wire.number,
            member: field::message("member", wire.member)?,
            session: wire.session,
            answers: wire.answers,
            lease: Millis(wire.lease_ms),
            heartbeat: Millis(wire.heartbeat_ms),
            drift_permille: wire.drift_permille,
            control_loss: control_loss("control_loss", wire.control_loss)?,
            pledge_max: Millis(wire.pledge_max_ms),
            lifecycle: lifecycle("lifecycle", wire.lifecycle)?,
            directives,
        })
    }
}

impl From<&Grant> for v1::Grant {
    fn from(grant: &Grant) -> Self {
        Self {
            server: grant.server.0,
            lineage: grant.high_water_mark.lineage.0,
            signature: field::signature_to_wire(grant.high_water_mark.signature),
            term: grant.high_water_mark.term,
            revision: grant.high_water_mark.revision.0,
            number: grant.number,
            member: Some(grant.member.into()),
            session: grant.session,
            answers: grant.answers,
            lease_ms: grant.lease.0,
            heartbeat_ms: grant.heartbeat.0,
            drift_permille: grant.drift_permille,
            control_loss: v1::ControlLoss::from(grant.control_loss).into(),
            pledge_max_ms: grant.pledge_max.0,
            lifecycle: v1::Lifecycle::from(grant.lifecycle).into(),
            directives: grant.directives.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<v1::Directive> for Directive {
    type Error = ParseError;

    fn try_from(wire: v1::Directive) -> Result<Self, ParseError> {
        Ok(Self {
            service: field::service_name("service", &wire.service)?,
            epoch: Epoch(wire.epoch),
            leaseholder: leaseholder(wire.leaseholder)?,
            membership_record: field::optional("membership_record", wire.membership_record)?,
            wanted: wanted(wire.wanted)?,
            lease: wire.lease_ms.map(Millis),
            quiesce: wire.quiesce_ms.map(Millis),
            survey: wire.survey,
            probe: wire.probe,
            lags: wire.lags,
            successor: field::optional_endpoint("successor", &wire.successor)?,
            operator_order: (wire.rebuild.map(OperatorOrder::Rebuild))
                .or(wire.restart.map(OperatorOrder::Restart))
                .or(wire.verify.map(OperatorOrder::Verify)),
            orders: orders(wire.orders)?,
        })
    }
}

impl From<&Directive> for v1::Directive {
    fn from(directive: &Directive) -> Self {
        Self {
            service: directive.service.as_str().to_owned(),
            epoch: directive.epoch.0,
            leaseholder: directive.leaseholder.map(Into::into),
            membership_record: directive.membership_record.as_ref().map(Into::into),
            wanted: Some(wanted_to_wire(&directive.wanted)),
            lease_ms: directive.lease.map(|lease| lease.0),
            quiesce_ms: directive.quiesce.map(|quiesce| quiesce.0),
            survey: directive.survey,
            probe: directive.probe,
            lags: directive.lags,
            successor: field::optional_endpoint_to_wire(directive.successor.as_ref()),
            rebuild: match directive.operator_order {
                Some(OperatorOrder::Rebuild(number)) => Some(number),
                Some(OperatorOrder::Restart(_) | OperatorOrder::Verify(_)) | None => None,
            },
            restart: match directive.operator_order {
                Some(OperatorOrder::Restart(number)) => Some(number),
                Some(OperatorOrder::Rebuild(_) | OperatorOrder::Verify(_)) | None => None,
            },
            verify: match directive.operator_order {
                Some(OperatorOrder::Verify(number)) => Some(number),
                Some(OperatorOrder::Rebuild(_) | OperatorOrder::Restart(_)) | None => None,
            },
            orders: directive.orders.iter().map(Into::into).collect(),
        }
    }
}

fn leaseholder(wire: Option<v1::Member>) -> Result<Option<Member>, ParseError> {
    let parsed = wire.map(Member::try_from).transpose();
    parsed.map_err(|error| error.within("leaseholder"))
}

fn wanted(wire: Option<v1::directive::Wanted>) -> Result<DesiredRole, ParseError> {
    use v1::directive::{Peer, Standby, Wanted as Kind};
    match wire.ok_or_else(|| field::no_choice("wanted"))? {
        Kind::Primary(wire) => primary(wire).map_err(|error| error.within("primary")),
        Kind::Replica(wire) => replica(&wire).map_err(|error| error.within("replica")),
        Kind::Standby(Standby {}) => Ok(DesiredRole::Standby),
        Kind::Peer(Peer {}) => Ok(DesiredRole::Peer),
    }
}

fn primary(wire: v1::directive::Primary) -> Result<DesiredRole, ParseError> {
    let members = members(wire.members)?;
    let detached = nodes("detached", wire.detached)?;
    if let Some(non_member) = detached.iter().find(|node| !members.contains_key(node)) {
        let why = format!("names node {non_member}, which is not a member");
        return Err(ParseError::new("detached", why));
    }
    Ok(DesiredRole::Primary {
        acks: match wire.acks.ok_or_else(|| field::no_choice("acks"))? {
            primary::Acks::WaitFor(replicas) => Acks::WaitFor(replicas),
            primary::Acks::RefuseWrites(_) => Acks::RefuseWrites,
        },
        members,
        detached,
    })
}

/// Refuses a duplicate node.
fn members(wire: Vec<v1::directive::Pledger>) -> Result<BTreeMap<NodeId, Pledger>, ParseError> {
    let parsed = field::list("members", wire, IN_SYNC_MAX, |place, wire| {
        pledger(&wire).map_err(|error| error.within(place))
    })?;
    field::distinct("members", parsed.iter().map(|(node, _)| node))?;
    Ok(parsed.into_iter().collect())
}

fn pledger(wire: &v1::directive::Pledger) -> Result<(NodeId, Pledger), ParseError> {
    let pledger = Pledger {
        incarnation: Incarnation(wire.incarnation),
        instance: field::endpoint("instance", &wire.instance)?,
        agent: field::optional_endpoint("agent", &wire.agent)?,
    };
    Ok((node_id("node", wire.node)?, pledger))
}

fn replica(wire: &v1::directive::Replica) -> Result<DesiredRole, ParseError> {
    Ok(DesiredRole::Replica {
        primary: node_id("primary", wire.primary)?,
        endpoint: field::endpoint("endpoint", &wire.endpoint)?,
        kind: match wire.is_reader {
            true => ReplicaKind::Reader,
            false => ReplicaKind::Member,
        },
    })
}

fn wanted_to_wire(wanted: &DesiredRole) -> v1::directive::Wanted {
    use v1::directive::{Peer, Primary, Replica, Standby, Wanted as Kind};
    match wanted {
        DesiredRole::Primary {
            acks,
            members,
            detached,
        } => Kind::Primary(Primary {
            acks: Some(match *acks {
                Acks::WaitFor(replicas) => primary::Acks::WaitFor(replicas),
                Acks::RefuseWrites => primary::Acks::RefuseWrites(true),
            }),
            members: members.iter().map(pledger_to_wire).collect(),
            detached: nodes_to_wire(detached),
        }),
        DesiredRole::Replica {
            primary,
            endpoint,
            kind,
        } => Kind::Replica(Replica {
            is_reader: *kind == ReplicaKind::Reader,
            primary: primary.0,
            endpoint: endpoint.as_str().to_owned(),
        }),
        DesiredRole::Standby => Kind::Standby(Standby {}),
        DesiredRole::Peer => Kind::Peer(Peer {}),
    }
}

fn pledger_to_wire((node, pledger): (&NodeId, &Pledger)) -> v1::directive::Pledger {
    v1::directive::Pledger {
        node: node.0,
        incarnation: pledger.incarnation.0,
        instance: pledger.instance.as_str().to_owned(),
        agent: field::optional_endpoint_to_wire(pledger.agent.as_ref()),
    }
}

impl TryFrom<v1::PledgeRequest> for PledgeRequest {
    type Error = ParseError;

    fn try_from(wire: v1::PledgeRequest) -> Result<Self, ParseError> {
        Ok(Self {
            service: field::service_name("service", &wire.service)?,
            of: NodeId(wire.of),
            leaseholder: field::message("leaseholder", wire.leaseholder)?,
            epoch: Epoch(wire.epoch),
            lasting: Millis(wire.lasting_ms),
        })
    }
}

impl From<&PledgeRequest> for v1::PledgeRequest {
    fn from(request: &PledgeRequest) -> Self {
        Self {
            service: request.service.as_str().to_owned(),
            of: request.of.0,
            leaseholder: Some(request.leaseholder.into()),
            epoch: request.epoch.0,
            lasting_ms: request.lasting.0,
        }
    }
}

impl From<v1::PledgeResponse> for PledgeAnswer {
    fn from(wire: v1::PledgeResponse) -> Self {
        match (wire.pledged, wire.incarnation) {
            (false, _) => Self::Refused,
            (true, 0) => Self::Given(None),
            (true, number) => Self::Given(Some(Incarnation(number))),
        }
    }
}

impl From<PledgeAnswer> for v1::PledgeResponse {
    fn from(answer: PledgeAnswer) -> Self {
        let incarnation = match answer {
            PledgeAnswer::Given(Some(incarnation)) => incarnation.0,
            PledgeAnswer::Given(None) | PledgeAnswer::Refused | PledgeAnswer::Unknown => 0,
        };
        Self {
            pledged: answer.is_given(),
            incarnation,
        }
    }
}
