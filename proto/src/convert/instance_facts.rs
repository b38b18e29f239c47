//! Converts the facts of an instance's report.

use super::field;
use crate::{
    ParseError,
    v1::{self, instance_facts as wire},
};
use tenure_core::records::{
    AckControl, AgentFacts, BarrierKind, CopyNeed, InstanceFacts, LeftBehind, MemoryLimit, OptOut,
    ProgramLease, RestartNeed, RuledOut, Sameness, StopReason, TestWrite, Uncarried, Unfit,
    Unmanaged, Verification,
};
use tenure_core::values::{Epoch, Millis, Note, Timestamp};

fn note(name: &str, text: Option<String>) -> Result<Option<Note>, ParseError> {
    text.map(|text| field::note(name, &text)).transpose()
}

fn left_behind(
    wire: impl IntoIterator<Item = (String, String)>,
) -> Result<Option<LeftBehind>, ParseError> {
    let mut all = LeftBehind::new();
    for (name, what) in wire {
        if let Some(kind) = Uncarried::named(&name) {
            all.insert(kind, field::note("left_behind", &what)?);
        }
    }
    Ok((!all.is_empty()).then_some(all))
}

fn restart_need(number: i32) -> Result<Option<RestartNeed>, ParseError> {
    Ok(match field::known("restart", number)? {
        wire::RestartNeed::Unspecified => None,
        wire::RestartNeed::Pending => Some(RestartNeed::Pending),
        wire::RestartNeed::PrimaryFirst => Some(RestartNeed::PrimaryFirst),
        wire::RestartNeed::WouldFail => Some(RestartNeed::WouldFail),
    })
}

fn restart_need_to_wire(need: Option<RestartNeed>) -> i32 {
    i32::from(match need {
        None => wire::RestartNeed::Unspecified,
        Some(RestartNeed::Pending) => wire::RestartNeed::Pending,
        Some(RestartNeed::PrimaryFirst) => wire::RestartNeed::PrimaryFirst,
        Some(RestartNeed::WouldFail) => wire::RestartNeed::WouldFail,
    })
}

fn ruled_out(number: i32) -> Result<Option<RuledOut>, ParseError> {
    Ok(match field::known("ruled_out", number)? {
        wire::RuledOut::Unspecified => None,
        wire::RuledOut::NotServing => Some(RuledOut::NotServing),
        wire::RuledOut::Unlisted => Some(RuledOut::Unlisted),
    })
}

fn ruled_out_on_wire(why: Option<RuledOut>) -> wire::RuledOut {
    match why {
        None => wire::RuledOut::Unspecified,
        Some(RuledOut::NotServing) => wire::RuledOut::NotServing,
        Some(RuledOut::Unlisted) => wire::RuledOut::Unlisted,
    }
}

fn stop_reason(number: i32) -> Result<Option<StopReason>, ParseError> {
    Ok(match field::known("stopped_for", number)? {
        wire::StopReason::Unspecified => None,
        wire::StopReason::Lease => Some(StopReason::Lease),
        wire::StopReason::Restart => Some(StopReason::Restart),
    })
}

fn stop_reason_to_wire(reason: Option<StopReason>) -> i32 {
    i32::from(match reason {
        None => wire::StopReason::Unspecified,
        Some(StopReason::Lease) => wire::StopReason::Lease,
        Some(StopReason::Restart) => wire::StopReason::Restart,
    })
}

fn copy_need(number: i32) -> Result<Option<CopyNeed>, ParseError> {
    Ok(match field::known("needs_copy", number)? {
        wire::CopyNeed::Unspecified => None,
        wire::CopyNeed::Soon => Some(CopyNeed::Soon),
        wire::CopyNeed::ToFollow => Some(CopyNeed::ToFollow),
    })
}

fn copy_need_to_wire(need: Option<CopyNeed>) -> i32 {
    i32::from(match need {
        None => wire::CopyNeed::Unspecified,
        Some(CopyNeed::Soon) => wire::CopyNeed::Soon,
        Some(CopyNeed::ToFollow) => wire::CopyNeed::ToFollow,
    })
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
            needs_copy: copy_need(facts.needs_copy)?,
            left_behind: left_behind(facts.left_behind)?,
            run: facts.run,
            restart: restart_need(facts.restart)?,
            stopped_for: stop_reason(facts.stopped_for)?,
            ruled_out: ruled_out(facts.ruled_out)?,
            sameness: field::optional("sameness", facts.sameness)?.map(Box::new),
            in_the_way: note("in_the_way", facts.in_the_way)?,
            agent: field::optional("agent", facts.agent)?,
        })
    }
}

impl TryFrom<wire::Sameness> for Sameness {
    type Error = ParseError;

    fn try_from(sameness: wire::Sameness) -> Result<Self, ParseError> {
        Ok(Self {
            differs: note("differs", sameness.differs)?,
            equal_at: sameness.equal_at.map(Timestamp),
            obstacle: note("obstacle", sameness.obstacle)?,
            awaited: note("awaited", sameness.awaited)?,
            is_unknown: sameness.is_unknown,
            verification: sameness.verification.map(|ordered| Verification {
                began: Timestamp(ordered.began),
                percent: ordered.percent,
            }),
        })
    }
}

impl From<&Sameness> for wire::Sameness {
    fn from(sameness: &Sameness) -> Self {
        Self {
            differs: sameness.differs.clone().map(String::from),
            equal_at: sameness.equal_at.map(|at| at.0),
            obstacle: sameness.obstacle.clone().map(String::from),
            awaited: sameness.awaited.clone().map(String::from),
            is_unknown: sameness.is_unknown,
            verification: sameness
                .verification
                .map(|ordered| wire::sameness::Verification {
                    began: ordered.began.0,
                    percent: ordered.percent,
                }),
        }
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

impl From<&AgentFacts> for wire::Agent {
    fn from(agent: &AgentFacts) -> Self {
        Self {
            version: agent.version.to_string(),
            feature_level: agent.feature_level,
            pledges: field::optional_endpoint_to_wire(agent.pledges.as_ref()),
        }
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
            ruled_out: ruled_out_on_wire(facts.ruled_out).into(),
            keeps_lease: facts.program.map(|lease| lease == ProgramLease::Kept),
            is_gateway: facts.is_gateway,
            wrote_alone: facts.wrote_alone,
            needs_copy: copy_need_to_wire(facts.needs_copy),
            left_behind: (facts.left_behind.iter().flatten())
                .map(|(kind, what)| (kind.name().to_owned(), what.to_string()))
                .collect(),
            run: facts.run,
            restart: restart_need_to_wire(facts.restart),
            stopped_for: stop_reason_to_wire(facts.stopped_for),
            sameness: facts.sameness.as_deref().map(Into::into),
            in_the_way: text(&facts.in_the_way),
            agent: facts.agent.as_ref().map(Into::into),
        }
    }
}
