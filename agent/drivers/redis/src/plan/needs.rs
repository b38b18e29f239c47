//! What the two expensive steps need: saving a tail, and a full resync.
//!
//! A precondition that is wrongly unmet keeps a replica out for good. So a step gets one only where
//! it is certain to fail without it.

use std::time::Duration;

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::settings::OnDiverged;
use tenure_core::failover::store::{Precondition, StoreVersion};
use tenure_core::values::Endpoint;

use crate::facts::notes::Fork;
use crate::facts::tail::SaveOutcome;
use crate::facts::{Facts, Primary};

/// Redis shows a failed save until the next one works, and without save points it never tries by
/// itself. So the agent risks one attempt after this time. Otherwise a repaired disk would go
/// unnoticed, while writes may be waiting for this replica. With save points, Redis itself tries
/// again at the same interval.
const SAVE_AVOIDED_FOR: Duration = Duration::from_secs(5);

/// The releases of Redis that have changed the format of the RDB file, the latest last. No earlier
/// release loads it.
const RDB_FORMATS: [StoreVersion; 3] = [
    StoreVersion { major: 7, minor: 0 },
    StoreVersion { major: 7, minor: 2 },
    StoreVersion { major: 7, minor: 4 },
];

/// What saving the writes after this fork needs.
pub(super) fn of_save(facts: &Facts, fork: &Fork) -> Vec<Precondition> {
    if facts.settings.on_diverged == OnDiverged::Block {
        return Vec::new();
    }
    // The file that is being written has taken some of the room already.
    if matches!(&facts.saving, LongStepState::Running { key, .. } if key == fork) {
        return Vec::new();
    }
    let room = |needed| Precondition::FreeSpace {
        directory: facts.settings.save_dir.clone(),
        needed,
        free: facts.free_space,
    };
    let own = &facts.own.replication;
    if let Some(offset) = fork.offset.filter(|offset| own.has_backlog_after(*offset)) {
        return vec![room(own.track.offset.saturating_sub(offset))];
    }
    if facts.own.is_empty() {
        return Vec::new();
    }
    // Redis has to send all its data. They may compress to a small part of their size in memory, so
    // only Redis's first offer shows their size. Before that, a byte for each key is all that is
    // certain.
    let needed = match &facts.saving {
        LongStepState::Done {
            key,
            output: SaveOutcome::NoRoom { bytes },
        } if key == fork => *bytes,
        LongStepState::Idle
        | LongStepState::Running { .. }
        | LongStepState::Done { .. }
        | LongStepState::Failed { .. } => facts.own.keys,
    };
    let mut needs = vec![room(needed)];
    // Redis saves them to its own disk first, also with `repl-diskless-sync`.
    if facts.own.persistence.has_save_failed {
        needs.extend(failed_save(facts, &facts.settings.endpoint));
    }
    needs
}

/// What attaching to this primary needs. A partial resync needs nothing.
pub(super) fn of_attach(facts: &Facts, primary: &Endpoint, theirs: &Primary) -> Vec<Precondition> {
    if !facts.needs_full_resync(theirs) {
        return Vec::new();
    }
    let mut needs = Vec::new();
    // A replica discards its data before it finds out that it cannot load the primary's. Valkey's
    // version says nothing about the files that it loads.
    let version = StoreVersion::parse(&theirs.version);
    let format = RDB_FORMATS
        .into_iter()
        .rfind(|since| Some(*since) <= version);
    if let Some(at_least) = format.filter(|_| !facts.own.process.is_valkey) {
        needs.push(Precondition::Version {
            instance: facts.settings.endpoint.clone(),
            at_least,
            found: StoreVersion::parse(&facts.own.process.version),
        });
    }
    if theirs.lacks_working_save {
        needs.extend(failed_save(facts, primary));
    }
    needs
}

fn failed_save(facts: &Facts, instance: &Endpoint) -> Option<Precondition> {
    (facts.save_avoided_for < SAVE_AVOIDED_FOR).then(|| Precondition::WorkingSave {
        instance: instance.clone(),
        works: Some(false),
    })
}
