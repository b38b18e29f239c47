//! `watch`: prints every change as it happens, one line each.

mod wording;

use super::Context;
use crate::{
    exit::{CommandError, Exit},
    output::{self, Out, escape},
};
use clap::Args;
use std::collections::BTreeSet;
use tenure_client::{
    WatchEvent,
    ops::{ChangeKind, WatchLine, Watched},
};
use tenure_core::state::{Event, Filter, Key, Record, RecordKind};
use tenure_core::values::{Revision, ServiceName};

/// The services to watch.
#[derive(Debug, Args)]
#[command(after_help = "\
The command runs until you press Ctrl-C, and misses no change when a server or the leader fails.

With --json, each line is one object. The existing records come first (`present`), followed by those
that are `changed` or `removed`.

Example:
  tenure cluster watch redis-server mysql-server")]
pub struct WatchArgs {
    /// Services to watch [default: everything]
    services: Vec<ServiceName>,
}

/// The state as the watch has reported it so far.
struct WatchedState {
    records: Watched,
    is_first: bool,
    services: Vec<ServiceName>,
    out: Out,
}

pub(super) async fn run(args: WatchArgs, context: &Context) -> Result<Exit, CommandError> {
    let mut watch = context.ops().await?.client().watch(&filter(&args.services));
    let mut picture = WatchedState {
        records: Watched::default(),
        is_first: true,
        services: args.services,
        out: context.out,
    };
    loop {
        match watch.next().await? {
            WatchEvent::Snapshot { revision, records } => picture.replace(revision, records)?,
            WatchEvent::Changes { revision, events } => {
                picture.change(revision, ChangeKind::Changed, events)?;
            }
            WatchEvent::Progress { .. } => {}
            WatchEvent::Compacted { oldest } => {
                output::remark(&format!(
                    "The watch fell behind, and missed the changes up to revision {oldest:#}. It continues from \
                     the current state."
                ));
            }
            WatchEvent::Interrupted { why } => {
                output::remark(&format!(
                    "The watch was interrupted ({why}), and continues on another server."
                ));
            }
        }
    }
}

/// Always includes all nodes and pins, because the lines depend on them.
fn filter(services: &[ServiceName]) -> Filter {
    let kinds = [
        RecordKind::Node,
        RecordKind::Service,
        RecordKind::Assignment,
        RecordKind::Instance,
        RecordKind::Pin,
        RecordKind::Pause,
    ];
    Filter {
        kinds: if services.is_empty() {
            Default::default()
        } else {
            kinds.into()
        },
        services: services.iter().cloned().collect(),
    }
}

impl WatchedState {
    /// Prints the differences between the old state and a new snapshot.
    fn replace(&mut self, revision: Revision, records: Vec<Record>) -> Result<(), CommandError> {
        let what = match std::mem::take(&mut self.is_first) {
            true => ChangeKind::Present,
            false => ChangeKind::Changed,
        };
        let present: BTreeSet<Key> = records.iter().map(Record::key).collect();
        let gone = self.records.state().records().map(|record| record.key());
        let gone: Vec<Key> = gone.filter(|key| !present.contains(key)).collect();
        let changes = records
            .into_iter()
            .map(|record| (record.key(), Some(record)));
        let changes = changes
            .chain(gone.into_iter().map(|key| (key, None)))
            .map(|(key, after)| Event { key, after })
            .collect();
        self.change(revision, what, changes)
    }

    /// A line may name a record that a later change of the same batch brings. So all changes are
    /// stored before the first line is printed.
    fn change(
        &mut self,
        revision: Revision,
        what: ChangeKind,
        mut changes: Vec<Event>,
    ) -> Result<(), CommandError> {
        changes.retain(|change| self.records.state().get(&change.key) != change.after);
        // The name must be read before the record is removed.
        let earlier = |key: &Key| {
            let name = self.records.named(key).map(|record| record.key);
            (key.clone(), name, self.records.state().get(key))
        };
        let mut message = Vec::from_iter(changes.iter().map(|change| earlier(&change.key)));
        let mut rerouted = self.records.apply(changes).rerouted;
        for (key, ..) in &message {
            rerouted.remove(key);
        }
        message.extend(rerouted.into_iter().map(|key| (key, None, None)));
        for (key, name, before) in message {
            let named = self
                .records
                .named(&key)
                .filter(|_| self.is_reported(what, &key));
            let Some(mut named) = named else {
                continue;
            };
            let what = if named.record.is_some() {
                what
            } else {
                named.key = name.unwrap_or(named.key);
                ChangeKind::Removed
            };
            let text = escape(&wording::sentence(
                self.records.state(),
                &named,
                before.as_ref(),
            ));
            let line = WatchLine {
                revision,
                what,
                named,
            };
            self.out.line(&line, || format!("{revision:>8}  {text}"))?;
        }
        Ok(())
    }

    /// Whether a change is printed. With named services, changes of nodes are left out, but every
    /// pause is printed because it may concern them. The first snapshot is long, so people see only
    /// its primaries and pauses.
    fn is_reported(&self, what: ChangeKind, key: &Key) -> bool {
        let is_pause = matches!(key, Key::Pause(_));
        let is_asked = self.services.is_empty() || key.service().is_some() || is_pause;
        let is_beginning = what == ChangeKind::Present && !self.out.json;
        is_asked && (!is_beginning || is_pause || matches!(key, Key::Assignment(_)))
    }
}
