//! Converts the facts of an instance's report.

use super::field;
use crate::{
    ParseError,
    v1::{self, instance_facts as wire},
};
use tenure_core::records::{
    AckControl, AgentFacts, BarrierKind, CopyNeed, InstanceFacts, MemoryLimit, OptOut,
    ProgramLease, TestWrite, Unfit, Unmanaged,
};
use tenure_core::values::{Epoch, Millis, Note};

fn note(name: &str, text: Option<String>) -> Result<Option<Note>, ParseError> {
    text.map(|text| field::note(name, &text)).transpose()
}

impl TryFrom<v1::InstanceFacts> for InstanceFacts {
    type Error = ParseError;

    fn try_from(facts: v1::InstanceFacts) -> Result<Self, ParseError> {
        Ok(Self {
            version: note("version", facts.version)?,
            load: facts.load,
            apply_lag: facts.apply_lag_ms.map(Millis),
            never_primary: facts.never_primary,
            unfit: match field::known("unfit", facts.unfit)? {
                wire::Unfit::Unspecified => None,
                wire::Unfit::Rights => Some(Unfit::Rights),
                wire::Unfit::Writes => Some(Unfit::Writes),
            },
            memory: facts.memory.map(|memory| MemoryLimit {
                bytes: memory.bytes,
                is_reached: memory.is_reached,
            }),
            logins: note("logins", facts.logins)?,
            test_write: facts.test_write.map(|write| TestWrite {
                epoch: Epoch(write.epoch),
                number: write.number,
            }),
            unmanaged: facts.unmanaged.map(|unmanaged| Unmanaged {
                has_data: unmanaged.has_data,
                attached: unmanaged.attached,
                follows: unmanaged.follows,
                recorded_epoch: unmanaged.recorded_epoch.map(Epoch),
                waits_for: unmanaged.waits_for,
            }),
            warning: note("warning", facts.warning)?,
            destroyed: note("destroyed", facts.destroyed)?,
            published: field::optional_endpoint("published", &facts.published)?,
            barrier: match note("barrier", facts.barrier)? {
                None => BarrierKind::Unknown,
                Some(driver) if driver.as_str().is_empty() => BarrierKind::None,
                Some(driver) => BarrierKind::Driver(driver),
            },
            needs_agent: facts.needs_agent,
            ended: facts.ended,
            resigned: facts.resigned,
            from_agent: facts.from_agent,
            is_volatile: facts.is_volatile,
            is_cut_short: facts.is_cut_short,
            acks_max: facts.acks_max,
            is_database: facts.is_database,
            opt_out: facts.opt_out.map(|opt_out| match opt_out {
                wire::OptOut::PriorityZero(_) => OptOut::PriorityZero,
                wire::OptOut::DelayMs(delay) => OptOut::Delayed(Millis(delay)),
            }),
            ack_control: match field::known("ack_control", facts.ack_control)? {
                wire::AckControl::Unspecified => None,
                wire::AckControl::PerReplica => Some(AckControl::PerReplica),
                wire::AckControl::RefusesWrites => Some(AckControl::RefusesWrites),
            },
            lags: facts.lags,
            program: facts.keeps_lease.map(|keeps| match keeps {
                true => ProgramLease::Kept,
                false => ProgramLease::Released,
            }),
            is_gateway: facts.is_gateway,
            wrote_alone: facts.wrote_alone,
            needs_copy: match field::known("needs_copy", facts.needs_copy)? {
                wire::CopyNeed::Unspecified => None,
                wire::CopyNeed::Soon => Some(CopyNeed::Soon),
                wire::CopyNeed::ToFollow => Some(CopyNeed::ToFollow),
            },
            agent: field::optional("agent", facts.agent)?,
        })
    }
}

impl TryFrom<wire::Agent> for AgentFacts {
    type Error = ParseError;

    fn try_from(agent: wire::Agent) -> Result<Self, ParseError> {
        Ok(Self {
            version: field::note("version", &agent.version)?,
            feature_level: agent.feature_level,
            pledges: field::optional_endpoint("pledges", &agent.pledges)?,
        })
    }
}

impl From<&InstanceFacts> for v1::InstanceFacts {
    fn from(facts: &InstanceFacts) -> Self {
        let text = |note: &Option<Note>| note.clone().map(String::from);
        let unfit = match facts.unfit {
            None => wire::Unfit::Unspecified,
            Some(Unfit::Rights) => wire::Unfit::Rights,
            Some(Unfit::Writes) => wire::Unfit::Writes,
        };
        Self {
            version: text(&facts.version),
            load: facts.load,
            apply_lag_ms: facts.apply_lag.map(|lag| lag.0),
            never_primary: facts.never_primary,
            unfit: unfit.into(),
            memory: facts.memory.map(|memory| wire::MemoryLimit {
                bytes: memory.bytes,
                is_reached: memory.is_reached,
            }),
            logins: text(&facts.logins),
            test_write: facts.test_write.map(|write| wire::TestWrite {
                epoch: write.epoch.0,
                number: write.number,
            }),
            unmanaged: facts.unmanaged.map(|unmanaged| wire::Unmanaged {
                has_data: unmanaged.has_data,
                attached: unmanaged.attached,
                follows: unmanaged.follows,
                recorded_epoch: unmanaged.recorded_epoch.map(|epoch| epoch.0),
                waits_for: unmanaged.waits_for,
            }),
            warning: text(&facts.warning),
            destroyed: text(&facts.destroyed),
            published: field::optional_endpoint_to_wire(facts.published.as_ref()),
            barrier: match &facts.barrier {
                BarrierKind::Unknown => None,
                BarrierKind::None => Some(String::new()),
                BarrierKind::Driver(driver) => Some(driver.to_string()),
            },
            needs_agent: facts.needs_agent,
            ended: facts.ended,
            resigned: facts.resigned,
            from_agent: facts.from_agent,
            is_volatile: facts.is_volatile,
            is_cut_short: facts.is_cut_short,
            acks_max: facts.acks_max,
            is_database: facts.is_database,
            opt_out: facts.opt_out.map(|opt_out| match opt_out {
                OptOut::PriorityZero => wire::OptOut::PriorityZero(true),
                OptOut::Delayed(delay) => wire::OptOut::DelayMs(delay.0),
            }),
            ack_control: i32::from(match facts.ack_control {
                None => wire::AckControl::Unspecified,
                Some(AckControl::PerReplica) => wire::AckControl::PerReplica,
                Some(AckControl::RefusesWrites) => wire::AckControl::RefusesWrites,
            }),
            lags: facts.lags,
            keeps_lease: facts.program.map(|lease| lease == ProgramLease::Kept),
            is_gateway: facts.is_gateway,
            wrote_alone: facts.wrote_alone,
            needs_copy: i32::from(match facts.needs_copy {
                None => wire::CopyNeed::Unspecified,
                Some(CopyNeed::Soon) => wire::CopyNeed::Soon,
                Some(CopyNeed::ToFollow) => wire::CopyNeed::ToFollow,
            }),
            agent: facts.agent.as_ref().map(|agent| wire::Agent {
                version: agent.version.to_string(),
                feature_level: agent.feature_level,
                pledges: field::optional_endpoint_to_wire(agent.pledges.as_ref()),
            }),
        }
    }
}
