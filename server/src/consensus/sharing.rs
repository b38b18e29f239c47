//! Records in the replicated state what would otherwise be lost with a server: its shared tables of
//! `server.toml`, and when a backup was last saved. The leader asks every server, so that neither a
//! backup nor a reload has to wait for the log. The answers also tell it whose disks are full.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::health::DiskUsage;
use tenure_core::records::{ServerStatus, SharedTable, SharedTables};
use tenure_core::state::{Command, State};
use tenure_core::values::{Millis, ServerId, Timestamp};
use tenure_proto::raft as pb;
use tokio::time::sleep;

use super::{Consensus, own};
use crate::clock;
use crate::config::shared::NAMES;
use crate::own_settings::OwnSettings;

const ASK_EVERY: Duration = Duration::from_millis(500);
/// The state's time of the latest backup may be off by this much, so that frequent backups do not
/// fill the log.
const BACKUP_NOTED_WITHIN: Millis = Millis(3_600_000);

type Answers = BTreeMap<ServerId, pb::ServerSettings>;

impl Consensus {
    pub(crate) fn own_settings(&self) -> &OwnSettings {
        &self.links().peers.own_settings
    }
}

/// Runs until the server stops.
pub(crate) async fn run(consensus: Consensus) {
    while !consensus.is_shutting_down() {
        sleep(ASK_EVERY).await;
        if !consensus.leads() {
            consensus.note_disks(&BTreeMap::new());
            continue;
        }
        let ids = Vec::from_iter(
            consensus
                .group()
                .servers
                .iter()
                .map(|server| server.peer.id),
        );
        let ask = async |id: ServerId| {
            // The age counts back from the question, because a slow answer would make the backup
            // look newer than a rotation.
            let asked = clock::wall();
            let answer = consensus.links().settings(id.0).await?;
            let age = answer.backup_age_ms;
            let backed_up = age.map(|age| Timestamp(asked.0.saturating_sub(age)));
            Some(((id, answer), backed_up))
        };
        let answered = join_all(ids.into_iter().map(ask)).await;
        let (answers, backups): (Answers, Vec<_>) = answered.into_iter().flatten().unzip();
        let backed_up = backups.into_iter().flatten().max();
        consensus.note_disks(&known_disks(&answers));
        if consensus.log_shortage().is_some() {
            continue;
        }
        let due = |state: &State| share(state, &answers).or_else(|| note_backup(state, backed_up?));
        if let Some(command) = consensus.reader().read_aside(due)
            && let Err(error) = own::commit(&consensus, command).await
        {
            tracing::debug!(%error, "the servers' settings were not recorded; retrying");
        }
    }
}

fn known_disks(answers: &Answers) -> BTreeMap<ServerId, DiskUsage> {
    let disk = |settings: &pb::ServerSettings| DiskUsage {
        free: settings.free_bytes,
        total: settings.total_bytes,
        sync: Millis(0),
    };
    let known = answers
        .iter()
        .filter(|(_, settings)| settings.total_bytes > 0);
    known
        .map(|(server, settings)| (*server, disk(settings)))
        .collect()
}

fn share(state: &State, answers: &Answers) -> Option<Command> {
    let recorded = state.settings().shared.clone().unwrap_or_default();
    let table = |name: &&str| {
        Some((
            (*name).to_owned(),
            choose(state, answers, name, recorded.get(*name))?,
        ))
    };
    let tables: SharedTables = NAMES.iter().filter_map(table).collect();
    let expected = state.settings().modified;
    (tables != recorded).then_some(Command::ShareTables { expected, tables })
}

/// A table follows the file of its source for as long as that server belongs to the cluster.
/// Afterwards it stays as it was, until another server's file replaces it, or all servers do
/// without it.
fn choose(
    state: &State,
    answers: &Answers,
    name: &str,
    recorded: Option<&SharedTable>,
) -> Option<SharedTable> {
    let of = |source: &ServerId| {
        let text = answers.get(source)?.tables.get(name)?.clone();
        Some(SharedTable {
            source: *source,
            text: Some(text),
            is_restored: false,
        })
    };
    let of_any = || answers.keys().find_map(of);
    let Some(recorded) = recorded else {
        return of_any();
    };
    let source = state
        .servers()
        .get(&recorded.source)
        .filter(|_| !recorded.is_restored);
    if source.is_some_and(|server| server.status == ServerStatus::Admitted) {
        return match answers.contains_key(&recorded.source) {
            true => of(&recorded.source).or_else(of_any),
            false => Some(recorded.clone()),
        };
    }
    // The same table in a file changes nothing, and the other servers go on using it.
    if recorded.is_restored && of_any().is_some_and(|table| table.text == recorded.text) {
        return Some(recorded.clone());
    }
    let is_wanted = answers
        .values()
        .any(|settings| settings.without.iter().all(|other| other != name));
    of_any().or_else(|| (is_wanted || answers.len() < admitted(state)).then(|| recorded.clone()))
}

fn admitted(state: &State) -> usize {
    state
        .servers()
        .values()
        .filter(|server| server.status == ServerStatus::Admitted)
        .count()
}

fn note_backup(state: &State, at: Timestamp) -> Option<Command> {
    let (now, slack) = (clock::wall().0, BACKUP_NOTED_WITHIN.0);
    // The first backup after a rotation ends a warning, so it must be noted at once.
    let rotated = state.ca_rotated_at(at).map_or(0, |rotated| rotated.0);
    let plausible = at.0.saturating_sub(slack).max(rotated)..now.saturating_add(slack);
    let is_noted = state
        .settings()
        .backed_up
        .is_some_and(|backed_up| plausible.contains(&backed_up.0));
    (!is_noted).then_some(Command::NoteBackup { at })
}
