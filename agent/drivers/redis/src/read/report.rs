//! Says what the core must know of an instance.

use std::collections::BTreeMap;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::net::{ConnectionError, Denial};
use tenure_client::store::warn;
use tenure_core::store::Observation;
use tenure_core::{
    AckControl, Attributes, Epoch, Health, InstanceFacts, MemoryLimit, Millis, Note, OptOut,
    Presence, Unfit, Unmanaged,
};

use crate::Redis;
use crate::connection::answer::{AnswerError, Refusal};
use crate::facts::{Facts, Found};

const SCRIPT_RUNS: &str = "Redis replies BUSY, because a script is running. If the script has written, only killing Redis stops it (see \
     kill_when_stuck)";
pub(crate) const COMPARING: &str = "the agent is comparing this instance's keys with the primary's";
pub(crate) const MEMORY_FULL: &str = "Redis has reached maxmemory, so as a primary it refuses writes (OOM) or evicts keys. Raise maxmemory";

impl Redis {
    pub(crate) fn report_of(&mut self, found: Found) -> Observation {
        let seen = match found {
            Found::Running(facts) => return self.observation(&facts),
            Found::Stopped(_) => self.supervisor.exited(),
            Found::Unanswered(seen) => *seen,
        };
        self.supervisor.saw(&seen, None);
        seen
    }

    /// What is known of the instance after a failed observation.
    pub(super) async fn unseen(&mut self, error: ConnectionError) -> Found {
        let error = self.connections.connector.explained(error).await;
        if error == ConnectionError::Refused
            && let Some(start) = self.supervisor.note_refusal().await
        {
            return Found::Stopped(start);
        }
        if matches!(error, ConnectionError::Denied(_)) {
            self.needs_test_write = None;
        }
        Found::Unanswered(Box::new(self.supervisor.unseen(self.latest_run(), &error)))
    }

    /// The same after an answer that lacks something, for example because the agent has no right
    /// to it.
    pub(super) async fn unread(&mut self, error: &AnswerError) -> Found {
        let said = error.to_string();
        let refusal = error.refusal();
        let denial = if refusal.is_some_and(Refusal::is_too_many_clients) {
            Denial::Full(said)
        } else if error.has_code(&["NOAUTH", "WRONGPASS"]) {
            Denial::Login(said)
        } else if error.has_code(&["NOPERM"]) || refusal.is_some_and(Refusal::is_unknown_command) {
            Denial::Rights(said)
        } else if error.has_code(&["BUSY"]) {
            // A script gets the timeout of any long command. Redis only answers during it.
            let silence = ConnectionError::Timeout(self.connections.within);
            let mut seen = self.supervisor.unseen(self.latest_run(), &silence);
            warn(&mut seen, Some(SCRIPT_RUNS.to_owned()));
            return Found::Unanswered(Box::new(seen));
        } else {
            let seen = self
                .supervisor
                .unanswered(self.latest_run(), Presence::Running, &said);
            return Found::Unanswered(Box::new(seen));
        };
        self.connections.log_out();
        self.unseen(ConnectionError::Denied(denial)).await
    }

    fn observation(&mut self, facts: &Facts) -> Observation {
        let epoch = facts
            .notes
            .as_primary()
            .map_or(Epoch(0), |(epoch, _)| epoch);
        self.supervisor
            .keep_probing(facts.takes_writes().then_some(epoch));
        self.supervisor.position = facts.position();
        let mut reported = instance_facts(facts);
        let mut attributes = BTreeMap::new();
        let mut remarks = Vec::new();
        if facts.takes_writes() && facts.is_managed {
            remarks.extend(self.checks.bypass.warning());
        }
        if facts.is_managed {
            let restart = &facts.chores.file.restart;
            attributes.insert("restart".to_owned(), restart.name().to_owned());
            remarks.extend(self.stream.warning(&facts.own));
            remarks.extend(super::config_file::warning(restart));
            reported.warning = (!remarks.is_empty()).then(|| Note::truncated(&remarks.join("; ")));
        }
        add_bars(facts, &mut reported, &mut remarks);
        let mut seen = self.health(facts, remarks);
        let run = self.latest_run();
        self.journal.note(|notes| notes.reported_run = run);
        seen.facts = reported;
        seen.attributes = Attributes::new(attributes).unwrap_or_default();
        if let Some(busy) = self.supervisor.saw(&seen, self.checks.process.flatten()) {
            // The probe's write has waited for the same command.
            self.supervisor.probe().reset();
            seen.stalled = Millis(0);
            self.checks.was_busy = Some(busy);
        }
        self.checks.report(&mut seen);
        self.supervisor.readiness.report(&mut seen);
        seen
    }

    /// The observation without its facts and attributes. `remarks` do not make the instance
    /// degraded.
    fn health(&mut self, facts: &Facts, remarks: Vec<String>) -> Observation {
        let own = &facts.own;
        let probe_status = self.supervisor.probe().status();
        let upstream = own.replication.upstream.as_ref();
        let is_syncing = upstream.is_some_and(|upstream| upstream.syncing);
        let is_waiting = upstream.is_some_and(|upstream| self.resync.waits_for(upstream));
        let is_comparing = matches!(facts.comparing, LongStepState::Running { .. });
        let errors = [
            probe_status.why,
            own.persistence
                .failing
                .then(|| "the latest save to disk failed".to_owned()),
            own.memory.is_full().then(|| MEMORY_FULL.to_owned()),
            self.resync.see(is_syncing || is_waiting),
            is_syncing.then(|| "a full resynchronization is running".to_owned()),
            is_comparing.then(|| COMPARING.to_owned()),
            is_waiting.then(|| {
                "this replica is waiting for its primary to begin a full resynchronization"
                    .to_owned()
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
            run: self.latest_run(),
            continues: self.continued,
            health,
            role: facts.role(),
            position: facts.position(),
            stalled: probe_status.stalled,
            writes: probe_status.writes,
            note: Note::truncated(&[errors, remarks].concat().join("; ")),
            ..Observation::nothing()
        }
    }
}

/// Says that the replica lacks writes which it has acknowledged, or may lack them.
fn rejections(facts: &Facts) -> Option<String> {
    if facts.notes.rejected > 0 {
        return Some(format!(
            "this replica has rejected {} from its primary, so it lacks writes and is never promoted. Fix the cause \
             that the Redis log names, then rebuild the replica with `tenure service reseed --only`",
            tenure_core::wording::counted(facts.notes.rejected, "command")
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
    let would_refuse_writes = own.persistence.failing || own.memory.is_full();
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
