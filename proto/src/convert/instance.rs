//! Converts instances and their reports.

use super::position::{position, position_to_wire};
use super::{field, node::node_id};
use crate::{ParseError, v1};
use tenure_core::records::{Health, Instance, InstanceRole, Report};
use tenure_core::values::{Epoch, Incarnation, Revision};

fn health(field: &str, number: i32) -> Result<Health, ParseError> {
    Ok(match field::known(field, number)? {
        v1::Health::Unknown => Health::Unknown,
        v1::Health::Starting => Health::Starting,
        v1::Health::Healthy => Health::Healthy,
        v1::Health::Degraded => Health::Degraded,
        v1::Health::Failing => Health::Failing,
    })
}

impl From<Health> for v1::Health {
    fn from(health: Health) -> Self {
        match health {
            Health::Unknown => Self::Unknown,
            Health::Starting => Self::Starting,
            Health::Healthy => Self::Healthy,
            Health::Degraded => Self::Degraded,
            Health::Failing => Self::Failing,
        }
    }
}

fn role(number: i32, epoch: u64) -> Result<Option<(InstanceRole, Epoch)>, ParseError> {
    let role = match field::known("role", number)? {
        v1::Role::Unspecified if epoch == 0 => return Ok(None),
        v1::Role::Unspecified => {
            let why = format!("is {epoch}, but the report has no role");
            return Err(ParseError::new("epoch", why));
        }
        v1::Role::Primary => InstanceRole::Primary,
        v1::Role::Replica => InstanceRole::Replica,
        v1::Role::Peer => InstanceRole::Peer,
    };
    Ok(Some((role, Epoch(epoch))))
}

impl From<InstanceRole> for v1::Role {
    fn from(role: InstanceRole) -> Self {
        match role {
            InstanceRole::Primary => Self::Primary,
            InstanceRole::Replica => Self::Replica,
            InstanceRole::Peer => Self::Peer,
        }
    }
}

impl TryFrom<v1::Report> for Report {
    type Error = ParseError;

    fn try_from(wire: v1::Report) -> Result<Self, ParseError> {
        Ok(Self {
            health: health("health", wire.health)?,
            role: role(wire.role, wire.epoch)?,
            position: position("position", wire.position)?,
            note: field::note("note", &wire.note)?,
            attributes: field::attributes("attributes", wire.attributes)?,
            facts: field::optional("facts", wire.facts)?.unwrap_or_default(),
        })
    }
}

impl From<&Report> for v1::Report {
    fn from(report: &Report) -> Self {
        let (role, epoch) = match report.role {
            Some((role, epoch)) => (role.into(), epoch.0),
            None => (v1::Role::Unspecified, 0),
        };
        Self {
            health: v1::Health::from(report.health).into(),
            role: role.into(),
            epoch,
            position: position_to_wire(&report.position),
            note: report.note.as_str().to_owned(),
            attributes: field::attributes_to_wire(&report.attributes),
            facts: Some((&report.facts).into()),
        }
    }
}

impl TryFrom<v1::Instance> for Instance {
    type Error = ParseError;

    fn try_from(wire: v1::Instance) -> Result<Self, ParseError> {
        Ok(Self {
            service: field::service_name("service", &wire.service)?,
            node: node_id("node", wire.node)?,
            endpoint: field::endpoint("endpoint", &wire.endpoint)?,
            preference: wire.preference,
            report: field::message("report", wire.report)?,
            reported_in: Incarnation(wire.reported_in),
            created: Revision(wire.created),
            modified: Revision(wire.modified),
        })
    }
}

impl From<&Instance> for v1::Instance {
    fn from(instance: &Instance) -> Self {
        Self {
            service: instance.service.as_str().to_owned(),
            node: instance.node.0,
            endpoint: instance.endpoint.as_str().to_owned(),
            preference: instance.preference,
            report: Some((&instance.report).into()),
            reported_in: instance.reported_in.0,
            created: instance.created.0,
            modified: instance.modified.0,
        }
    }
}
