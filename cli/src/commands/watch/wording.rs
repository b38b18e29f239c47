//! The text of a change.

use super::super::instance::position;
use tenure_client::ops::{
    AssignmentView, InstanceView, NamedRecord, RecordView, node_name, values,
};
use tenure_core::records::Automation;
use tenure_core::state::{Record, State};
use tenure_core::values::Note;
use tenure_core::values::grammar::until;

pub(super) fn sentence(state: &State, named: &NamedRecord, before: Option<&Record>) -> String {
    let what = match &named.record {
        None => "removed".to_owned(),
        Some(RecordView::Settings(now)) => listed(values::pairs(now)),
        Some(RecordView::Server(now)) => {
            format!("{}, api {}, raft {}", now.status, now.api, now.raft)
        }
        Some(RecordView::Node(now)) => {
            let zone = now
                .zone
                .as_ref()
                .map(|zone| format!(", zone {zone}"))
                .unwrap_or_default();
            let (lifecycle, incarnation, weight) = (now.lifecycle, now.incarnation, now.weight);
            format!(
                "{lifecycle}, incarnation {incarnation:#}, weight {weight}{zone}{}",
                aside(&now.reason)
            )
        }
        Some(RecordView::Service(now)) => listed(values::pairs(&now.policy)),
        Some(RecordView::Assignment(now)) => {
            return format!("{}: {}", now.service, of_assignment(state, now, before));
        }
        Some(RecordView::Instance(now)) => of_instance(now),
        Some(RecordView::Pin(now)) => format!("{} (\"{}\")", now.pin.kind, now.pin.reason),
        Some(RecordView::Automation(now)) => {
            let before = match before {
                Some(Record::Automation(before)) => values::pairs(before),
                Some(_) | None => values::pairs(&Automation::default()),
            };
            listed(
                values::pairs(now)
                    .into_iter()
                    .filter(|pair| !before.contains(pair))
                    .collect(),
            )
        }
        Some(RecordView::Pause(now)) => format!("{} (\"{}\")", until(now.until_ms), now.reason),
    };
    format!("{}: {what}", named.key)
}

fn listed(pairs: Vec<values::Pair>) -> String {
    let set = pairs.iter().filter(|(_, value)| !value.is_empty());
    Vec::from_iter(set.map(|(key, value)| format!("{key}={value}"))).join(" ")
}

fn aside(note: &Note) -> String {
    match note.as_str() {
        "" => String::new(),
        note => format!(" ({note})"),
    }
}

fn of_assignment(state: &State, now: &AssignmentView, before: Option<&Record>) -> String {
    let Some(primary) = &now.primary else {
        return format!("no primary, epoch {:#}", now.epoch);
    };
    let at = primary
        .endpoint
        .as_ref()
        .map(|endpoint| format!(" at {endpoint}"))
        .unwrap_or_default();
    let mut text = format!("primary {}{at}, epoch {:#}", primary.node, now.epoch);
    if let Some(Record::Assignment(before)) = before
        && let Some(old) = before.primary.filter(|_| before.epoch != now.epoch)
    {
        text += &format!(", was {}", node_name(state, old.node));
    }
    text += &format!(", in sync {}", now.in_sync.join(" "));
    if !now.syncing.is_empty() {
        text += &format!(", syncing {}", now.syncing.join(" "));
    }
    text + &aside(&now.reason)
}

fn of_instance(now: &InstanceView) -> String {
    let mut text = format!("{} at {}", now.health, now.endpoint);
    if !now.takes_requests {
        text += ", takes no requests";
    }
    if let Some((role, epoch)) = now.role.as_ref().zip(now.role_epoch) {
        text += &format!(", reports being {role} in epoch {epoch:#}");
    }
    if let Some(at) = position(&now.position) {
        text += &format!(", position {at}");
    }
    text + &aside(&now.note)
}
