//! Commands on the cluster's settings.

use super::{ApplyResult, client, unchanged};
use crate::records::{Settings, Subject};
use crate::state::change::Change;
use crate::state::{Command, Detail, Record, Reject, RejectCode};
use std::sync::Arc;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the router in mod.rs is exhaustive"
)]
pub(super) fn run(change: &mut Change<'_>, command: &Command) -> ApplyResult {
    let now = change.state.settings.clone();
    let mut next = match command {
        Command::SetSettings {
            expected,
            history_max,
            clients_max,
        } => {
            unchanged(&Subject::Settings, *expected, now.modified)?;
            Settings {
                history_max: *history_max,
                clients_max: *clients_max,
                ..Settings::clone(&now)
            }
        }
        Command::RaiseFeatureLevel { from, to } => {
            if *from != now.feature_level {
                return Err(Reject::new(RejectCode::Changed, Subject::FeatureLevel)
                    .values((*from).into(), now.feature_level.into()));
            }
            if to < from {
                return Err(Reject::new(RejectCode::Invalid, Subject::FeatureLevel)
                    .values((*from).into(), (*to).into())
                    .detail(Detail::LevelLowered));
            }
            if *to > Settings::FEATURE_LEVEL_SUPPORTED {
                let most = Settings::FEATURE_LEVEL_SUPPORTED;
                return Err(Reject::new(RejectCode::Invalid, Subject::FeatureLevel)
                    .values(most.into(), (*to).into())
                    .detail(Detail::LevelUnsupported));
            }
            Settings {
                feature_level: *to,
                ..Settings::clone(&now)
            }
        }
        Command::ShareTables { expected, tables } => {
            unchanged(&Subject::Settings, *expected, now.modified)?;
            Settings {
                shared: Some(tables.clone()).filter(|tables| !tables.is_empty()),
                ..Settings::clone(&now)
            }
        }
        Command::NoteBackup { at } => Settings {
            backed_up: Some(*at),
            ..Settings::clone(&now)
        },
        other => unreachable!("{other:?} is not a command on settings"),
    };
    next.validate().map_err(|why| {
        Reject::new(RejectCode::Invalid, Subject::Settings).detail(Detail::Setting(why))
    })?;
    if next != *now {
        next.modified = change.revision;
        client::keep_at_most(change, next.clients_max);
        change.put(Record::Settings(Arc::new(next)));
    }
    Ok(None)
}
