//! Converts heartbeats, with the status of each instance.

use super::position::{position, position_to_wire};
use super::{field, node::node_id};
use crate::{ParseError, v1};
use tenure_core::failover::{
    Heartbeat, InstanceStatus, OrderAnswer, Presence, PrimaryState, SelfTests, Surveyed, Writes,
};
use tenure_core::records::{Lineage, Rejoin, Returned};
use tenure_core::recovery::{Allegiance, HighWaterMark, LeaderContact};
use tenure_core::values::limits::{IN_SYNC_MAX, SERVICES_MAX};
use tenure_core::values::{DataId, Epoch, Millis, Revision};

impl TryFrom<v1::Heartbeat> for Heartbeat {
    type Error = ParseError;

    fn try_from(wire: v1::Heartbeat) -> Result<Self, ParseError> {
        let statuses: Vec<InstanceStatus> =
            field::messages("statuses", wire.statuses, SERVICES_MAX)?;
        field::distinct("statuses", statuses.iter().map(|status| &status.service))?;
        Ok(Self {
            session: wire.session,
            sequence: wire.sequence,
            heard: (wire.heard_term, wire.heard_number),
            high_water_mark: HighWaterMark {
                lineage: Lineage(wire.furthest_lineage),
                term: wire.furthest_term,
                revision: Revision(wire.furthest_revision),
                grant: wire.furthest_number,
                signature: field::signature(&wire.furthest_signature),
            },
            contact: contact(wire.has_leader),
            agent: field::optional_endpoint("agent", &wire.agent)?,
            leaving: wire.leaving,
            statuses,
            self_tests: SelfTests {
                faults: field::messages("faults", wire.faults, SelfTests::LISTED_MAX)?,
                proxies: field::messages("proxies", wire.proxies, SelfTests::LISTED_MAX)?,
            },
        })
    }
}

fn contact(has_leader: Option<bool>) -> LeaderContact {
    match has_leader {
        None => LeaderContact::Unknown,
        Some(true) => LeaderContact::Present,
        Some(false) => LeaderContact::Lost,
    }
}

fn has_leader(contact: LeaderContact) -> Option<bool> {
    match contact {
        LeaderContact::Unknown => None,
        LeaderContact::Present => Some(true),
        LeaderContact::Lost => Some(false),
    }
}

impl From<v1::CallResponse> for Allegiance {
    fn from(wire: v1::CallResponse) -> Self {
        Self {
            mark: HighWaterMark {
                lineage: Lineage(wire.furthest_lineage),
                term: wire.furthest_term,
                revision: Revision(wire.furthest_revision),
                grant: wire.furthest_number,
                signature: field::signature(&wire.furthest_signature),
            },
            contact: contact(wire.has_leader),
        }
    }
}

impl From<(tenure_core::values::NodeId, Allegiance)> for v1::CallResponse {
    fn from(
        (node, Allegiance { mark, contact }): (tenure_core::values::NodeId, Allegiance),
    ) -> Self {
        Self {
            node: node.0,
            has_leader: has_leader(contact),
            furthest_lineage: mark.lineage.0,
            furthest_term: mark.term,
            furthest_revision: mark.revision.0,
            furthest_number: mark.grant,
            furthest_signature: field::signature_to_wire(mark.signature),
        }
    }
}

impl From<&Heartbeat> for v1::Heartbeat {
    fn from(beat: &Heartbeat) -> Self {
        let (heard_term, heard_number) = beat.heard;
        let SelfTests { faults, proxies } = &beat.self_tests;
        Self {
            session: beat.session,
            sequence: beat.sequence,
            heard_term,
            heard_number,
            agent: field::optional_endpoint_to_wire(beat.agent.as_ref()),
            has_leader: has_leader(beat.contact),
            furthest_lineage: beat.high_water_mark.lineage.0,
            furthest_number: beat.high_water_mark.grant,
            furthest_signature: field::signature_to_wire(beat.high_water_mark.signature),
            furthest_term: beat.high_water_mark.term,
            furthest_revision: beat.high_water_mark.revision.0,
            leaving: beat.leaving,
            // A server refuses a heartbeat with more, and the node would lose its leases.
            faults: faults
                .iter()
                .take(SelfTests::LISTED_MAX)
                .map(Into::into)
                .collect(),
            proxies: proxies
                .iter()
                .take(SelfTests::LISTED_MAX)
                .map(Into::into)
                .collect(),
            statuses: beat.statuses.iter().map(Into::into).collect(),
        }
    }
}

fn presence(field: &str, number: i32) -> Result<Presence, ParseError> {
    match field::known(field, number)? {
        v1::Presence::Unspecified => Err(field::unspecified(field)),
        v1::Presence::Running => Ok(Presence::Running),
        v1::Presence::Exited => Ok(Presence::Exited),
        v1::Presence::Unknown => Ok(Presence::Unknown),
    }
}

impl From<Presence> for v1::Presence {
    fn from(presence: Presence) -> Self {
        match presence {
            Presence::Running => Self::Running,
            Presence::Exited => Self::Exited,
            Presence::Unknown => Self::Unknown,
        }
    }
}

impl TryFrom<v1::PrimaryState> for PrimaryState {
    type Error = ParseError;

    fn try_from(wire: v1::PrimaryState) -> Result<Self, ParseError> {
        use v1::primary_state::Kind;
        Ok(match wire.kind.ok_or_else(field::no_kind)? {
            Kind::Idle(epoch) => Self::Idle(Epoch(epoch)),
            Kind::Primary(epoch) => Self::Primary(Epoch(epoch)),
            Kind::Quiesced(epoch) => Self::Quiesced(Epoch(epoch)),
        })
    }
}

impl From<PrimaryState> for v1::PrimaryState {
    fn from(primary_state: PrimaryState) -> Self {
        use v1::primary_state::Kind;
        let kind = match primary_state {
            PrimaryState::Idle(epoch) => Kind::Idle(epoch.0),
            PrimaryState::Primary(epoch) => Kind::Primary(epoch.0),
            PrimaryState::Quiesced(epoch) => Kind::Quiesced(epoch.0),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<v1::InstanceStatus> for InstanceStatus {
    type Error = ParseError;

    fn try_from(wire: v1::InstanceStatus) -> Result<Self, ParseError> {
        Ok(Self {
            service: field::service_name("service", &wire.service)?,
            report: field::message("report", wire.report)?,
            presence: presence("presence", wire.presence)?,
            primary_state: field::message("primary_state", wire.primary_state)?,
            permits: field::list("permits", wire.permits, IN_SYNC_MAX, node_id)?,
            has_uncovered_pledges: wire.has_uncovered_pledges,
            linked: wire.linked,
            data: wire.data.map(DataId),
            stalled: Millis(wire.stalled_ms),
            writes: match field::known("writes", wire.writes)? {
                v1::Writes::Unknown => Writes::Unknown,
                v1::Writes::Confirmed => Writes::Confirmed,
                v1::Writes::Failing => Writes::Failing,
            },
            sees_primary: wire.sees_primary,
            reaches: field::optional_endpoint("reaches", &wire.reaches)?,
            operator_order: field::optional("rebuild", wire.rebuild)?,
            surveyed: field::optional("surveyed", wire.surveyed)?,
            returned: field::optional("returned", wire.returned)?,
            storage_node: field::optional("storage_node", wire.storage_node)?,
            membership_record: field::optional("membership_record", wire.membership_record)?,
        })
    }
}

impl From<&InstanceStatus> for v1::InstanceStatus {
    fn from(status: &InstanceStatus) -> Self {
        Self {
            service: status.service.as_str().to_owned(),
            report: Some((&status.report).into()),
            presence: v1::Presence::from(status.presence).into(),
            primary_state: Some(status.primary_state.into()),
            permits: status.permits.iter().map(|node| node.0).collect(),
            has_uncovered_pledges: status.has_uncovered_pledges,
            linked: status.linked,
            data: status.data.map(|data| data.0),
            stalled_ms: status.stalled.0,
            writes: i32::from(match status.writes {
                Writes::Unknown => v1::Writes::Unknown,
                Writes::Confirmed => v1::Writes::Confirmed,
                Writes::Failing => v1::Writes::Failing,
            }),
            sees_primary: status.sees_primary,
            reaches: field::optional_endpoint_to_wire(status.reaches.as_ref()),
            rebuild: status.operator_order.as_ref().map(Into::into),
            surveyed: status.surveyed.as_ref().map(Into::into),
            returned: status.returned.as_ref().map(Into::into),
            storage_node: status.storage_node.as_ref().map(Into::into),
            membership_record: status.membership_record.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<v1::RebuildAnswer> for OrderAnswer {
    type Error = ParseError;

    fn try_from(wire: v1::RebuildAnswer) -> Result<Self, ParseError> {
        let refusal = wire.refusal.map(|refusal| field::note("refusal", &refusal));
        Ok(Self {
            order: wire.order,
            refusal: refusal.transpose()?,
        })
    }
}

impl From<&OrderAnswer> for v1::RebuildAnswer {
    fn from(answer: &OrderAnswer) -> Self {
        Self {
            order: answer.order,
            refusal: answer
                .refusal
                .as_ref()
                .map(|refusal| refusal.as_str().to_owned()),
        }
    }
}

impl TryFrom<v1::Surveyed> for Surveyed {
    type Error = ParseError;

    fn try_from(wire: v1::Surveyed) -> Result<Self, ParseError> {
        Ok(Self {
            survey_id: wire.survey_id,
            position: position("position", wire.position)?,
            pledged: Millis(wire.pledged_ms),
        })
    }
}

impl From<&Surveyed> for v1::Surveyed {
    fn from(surveyed: &Surveyed) -> Self {
        Self {
            survey_id: surveyed.survey_id,
            position: position_to_wire(&surveyed.position),
            pledged_ms: surveyed.pledged.0,
        }
    }
}

fn rejoin(field: &str, number: i32) -> Result<Rejoin, ParseError> {
    match field::known(field, number)? {
        v1::Rejoin::Unspecified => Err(field::unspecified(field)),
        v1::Rejoin::Identical => Ok(Rejoin::Identical),
        v1::Rejoin::Behind => Ok(Rejoin::Behind),
        v1::Rejoin::Ahead => Ok(Rejoin::Ahead),
        v1::Rejoin::Diverged => Ok(Rejoin::Diverged),
        v1::Rejoin::NotCompared => Ok(Rejoin::NotCompared),
    }
}

impl From<Rejoin> for v1::Rejoin {
    fn from(rejoin: Rejoin) -> Self {
        match rejoin {
            Rejoin::Identical => Self::Identical,
            Rejoin::Behind => Self::Behind,
            Rejoin::Ahead => Self::Ahead,
            Rejoin::Diverged => Self::Diverged,
            Rejoin::NotCompared => Self::NotCompared,
        }
    }
}

impl TryFrom<v1::Returned> for Returned {
    type Error = ParseError;

    fn try_from(wire: v1::Returned) -> Result<Self, ParseError> {
        Ok(Self {
            epoch: Epoch(wire.epoch),
            rejoin: rejoin("rejoin", wire.rejoin)?,
            tail: field::note("tail", &wire.tail)?,
        })
    }
}

impl From<&Returned> for v1::Returned {
    fn from(returned: &Returned) -> Self {
        Self {
            epoch: returned.epoch.0,
            rejoin: v1::Rejoin::from(returned.rejoin).into(),
            tail: returned.tail.as_str().to_owned(),
        }
    }
}
