//! Commands on pins.

use super::{ApplyResult, present_node, unchanged};
use crate::records::{Pin, Subject};
use crate::state::change::Change;
use crate::state::{Command, Detail, Key, Record, Reject, RejectCode};
use std::sync::Arc;

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the router in mod.rs is exhaustive"
)]
pub(super) fn run(change: &mut Change<'_>, command: &Command) -> ApplyResult {
    match command {
        Command::SetPin {
            node,
            expected,
            kind,
            until,
            reason,
        } => {
            let node = present_node(change.state, node)?;
            let subject = Subject::Pin((&node.name).into());
            match (change.state.pins.get(&node.id), expected) {
                (None, None) => {}
                (Some(now), Some(expected)) => unchanged(&subject, *expected, now.modified)?,
                (Some(now), None) => {
                    return Err(Reject::new(RejectCode::AlreadyExists, subject).detail(
                        Detail::Pinned {
                            kind: now.kind,
                            since: now.modified,
                        },
                    ));
                }
                (None, Some(_)) => return Err(Reject::new(RejectCode::NotFound, subject)),
            }
            let pin = Pin {
                node: node.id,
                kind: *kind,
                until: *until,
                reason: reason.clone(),
                modified: change.revision,
            };
            let known = change.state.pins.get(&node.id);
            let same = known.is_some_and(|now| {
                let modified = now.modified;
                **now
                    == Pin {
                        modified,
                        ..pin.clone()
                    }
            });
            if !same {
                change.put(Record::Pin(Arc::new(pin)));
            }
        }
        Command::RemovePin { node, expected } => {
            let node = present_node(change.state, node)?;
            let subject = Subject::Pin((&node.name).into());
            let Some(now) = change.state.pins.get(&node.id) else {
                return Err(Reject::new(RejectCode::NotFound, subject));
            };
            unchanged(&subject, *expected, now.modified)?;
            change.delete(&Key::Pin(node.id));
        }
        other => unreachable!("{other:?} is not a command on pins"),
    }
    Ok(None)
}
