//! Says what the core must know of an instance.

use std::collections::BTreeMap;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::shell::DriverMemory as _;
use tenure_client::store::warn;
use tenure_core::failover::Presence;
use tenure_core::failover::store::Observation;
use tenure_core::records::{
    AckControl, Health, InstanceFacts, MemoryLimit, OptOut, Unfit, Unmanaged,
};
use tenure_core::values::{Attributes, Moment, Note};

use super::Memory;
use crate::facts::Facts;

pub(crate) const COMPARING: &str = "the agent is comparing this instance's keys with the primary's";
pub(crate) const MEMORY_FULL: &str = "Redis has reached maxmemory, so as a primary it refuses writes (OOM) or evicts keys. Raise maxmemory";

pub(super) fn observation(memory: &Memory, facts: &Facts, now: Moment) -> Observation {
    let warnings = &facts.chores.warnings;
    let mut reported = instance_facts(facts);
    reported.is_cut_short = memory.disk.is_cut_short;
    let mut attributes = BTreeMap::new();
    let mut remarks = Vec::new();
    if facts.is_managed {
        let restart = &facts.chores.file.restart;
        attributes.insert("restart".to_owned(), restart.name().to_owned());
        remarks.extend(warnings.bypass.clone().filter(|_| facts.takes_writes()));
        remarks.extend(memory.stream.warning(&facts.own));
        reported.warning = (!remarks.is_empty()).then(|| Note::truncated(&remarks.join("; ")));
    }
    add_bars(facts, &mut reported, &mut remarks);
    let mut seen = health(memory, facts, remarks, now);
    seen.facts = reported;
    seen.attributes = Attributes::new(attributes).unwrap_or_default();
    for warning in &warnings.general {
        warn(&mut seen, Some(warning.clone()));
    }
    if seen.health.serves() {
        warn(&mut seen, warnings.tls.clone());
    }
    seen
}

/// What the test writes show. They are about to stop unless the instance takes writes.
fn probe_status(memory: &Memory, facts: &Facts, now: Moment) -> ProbeStatus {
    let probe = &facts.chores.probe;
    if !facts.takes_writes() {
        return ProbeStatus::default();
    }
    if memory.is_quiet(now) {
        return ProbeStatus {
            writes: probe.writes,
            ..ProbeStatus::default()
        };
    }
    probe.clone()
}

/// The observation without its facts and attributes. `remarks` do not make the instance degraded.
fn health(memory: &Memory, facts: &Facts, remarks: Vec<String>, now: Moment) -> Observation {
    let own = &facts.own;
    let probe_status = probe_status(memory, facts, now);
    let upstream = own.replication.upstream.as_ref();
    let is_syncing = upstream.is_some_and(|upstream| upstream.syncing);
    let is_waiting = upstream.is_some_and(|upstream| memory.resync.waits_for(upstream, now));
    let is_comparing = matches!(facts.comparing, LongStepState::Running { .. });
    let errors = [
        probe_status.why,
        own.persistence
            .is_failing()
            .then(|| "the latest save to disk failed".to_owned()),
        own.memory.is_full().then(|| MEMORY_FULL.to_owned()),
        memory.resync.remark(now),
        is_syncing.then(|| "a full resynchronization is running".to_owned()),
        is_comparing.then(|| COMPARING.to_owned()),
        is_waiting.then(|| {
            "this replica is waiting for its primary to begin a full resynchronization".to_owned()
        }),
        upstream
            .filter(|upstream| !upstream.linked && !upstream.is_nowhere())
            .map(|upstream| {
                format!(
                    "the replication link to {}:{} is down",
                    upstream.host, upstream.port
                )
            }),
    ];
    let errors: Vec<String> = errors.into_iter().flatten().collect();
    // The leader leaves out a replica that does not link in time. A full resync takes longer,
    // and so may a comparison of all keys, so the replica reports that it is starting.
    let health = if own.persistence.loading || is_syncing || is_waiting || is_comparing {
        Health::Starting
    } else if errors.is_empty() {
        Health::Healthy
    } else {
        Health::Degraded
    };
    Observation {
        presence: Presence::Running,
        run: memory.run_number(),
        continues: memory.notes.runs.continues(),
        health,
        role: facts.role(),
        position: facts.position(),
        stalled: probe_status.stalled,
        writes: probe_status.writes,
        note: Note::truncated(&[errors, remarks].concat().join("; ")),
        ..Observation::nothing()
    }
}

/// Says that the replica lacks writes which it has acknowledged, or may lack them.
fn rejections(facts: &Facts) -> Option<String> {
    if facts.notes.rejected > 0 {
        return Some(format!(
            "this replica has rejected {} from its primary, so it lacks writes and is never promoted. Fix the cause \
             that the Redis log names, then rebuild the replica with `tenure service reseed --only`",
            tenure_core::values::grammar::counted(facts.notes.rejected, "command")
        ));
    }
    facts.notes.is_count_lost.then(|| {
        "this replica lacked databases, modules or commands of its primary, and restarted while its agent was away. It \
         may have rejected writes, so it is never promoted. Make the instances equal, then rebuild it with \
         `tenure service reseed --only`".to_owned()
    })
}

/// Adds the reasons for which the instance is never promoted.
fn add_bars(facts: &Facts, reported: &mut InstanceFacts, remarks: &mut Vec<String>) {
    let own = &facts.own;
    let rejections = rejections(facts);
    let has_rejected = rejections.is_some();
    if let Some(said) = rejections {
        reported.warning = Some(Note::truncated(&said));
        remarks.push(said);
    }
    reported.never_primary = has_rejected || own.get("replica-priority") == "0";
    if own.get("replica-priority") == "0" {
        reported.opt_out = (!has_rejected).then_some(OptOut::PriorityZero);
        remarks.push("replica-priority is 0, so this instance is never promoted".to_owned());
    }
}

fn instance_facts(facts: &Facts) -> InstanceFacts {
    let own = &facts.own;
    let is_at_limit = own.memory.is_at_limit() && own.is_linked();
    let would_refuse_writes = own.persistence.is_failing() || own.memory.is_full();
    InstanceFacts {
        version: Some(Note::truncated(&own.process.version)),
        // Among equally complete and preferred replicas, the leader chooses the lowest load.
        load: match (would_refuse_writes, is_at_limit) {
            (true, _) => Some(100),
            (false, true) => Some(50),
            (false, false) => None,
        },
        unfit: would_refuse_writes.then_some(Unfit::Writes),
        memory: (own.memory.limit > 0).then_some(MemoryLimit {
            bytes: own.memory.limit,
            is_reached: is_at_limit,
        }),
        test_write: own.test_write,
        is_volatile: own.is_volatile(),
        ack_control: Some(AckControl::RefusesWrites),
        unmanaged: (!facts.is_managed).then(|| Unmanaged {
            waits_for: own.min_replicas(),
            // A Redis that never had a replica stays at offset 0, whatever it holds.
            has_data: own.keys > 0 || own.persistence.loading,
            attached: u32::try_from(own.replication.attached.len()).unwrap_or(u32::MAX),
            follows: own.is_linked(),
            recorded_epoch: None,
        }),
        ..InstanceFacts::default()
    }
}
