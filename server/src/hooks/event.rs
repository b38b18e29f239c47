//! An entry of the history, as a hook sends it. Fields of the message may be added, but none is
//! renamed.

use serde_json::{Value, json};
use tenure_core::records::{Cause, HistoryEntry, HistoryEvent, Phase, Receipt, Subject};
use tenure_core::state::State;
use tenure_core::values::{HookName, Member, ServiceName};

use super::trace;
use crate::config::hooks::Hook;

pub(super) struct Event<'a> {
    pub(super) cluster: &'a str,
    pub(super) entry: &'a HistoryEntry,
    /// The code of the entry in the history.
    code: String,
}

impl<'a> Event<'a> {
    pub(super) fn new(cluster: &'a str, entry: &'a HistoryEntry) -> Self {
        let what = json!(entry.what);
        let code = what["code"].as_str().unwrap_or_default().to_owned();
        Event {
            cluster,
            entry,
            code,
        }
    }

    pub(super) fn is_wanted_by(&self, hook: &Hook) -> bool {
        let kinds = ["*", self.kind(), &self.code];
        let is_listed = self
            .service()
            .is_some_and(|service| hook.services.contains(service));
        hook.events
            .iter()
            .any(|event| kinds.contains(&event.as_str()))
            && (hook.services.is_empty() || is_listed)
    }

    /// The narrowest kind of the event.
    fn kind(&self) -> &str {
        let HistoryEvent::Promoted { cause, .. } = self.entry.what else {
            return &self.code;
        };
        match cause {
            None | Some(Cause::First) => &self.code,
            Some(cause) if cause.is_failover() || cause == Cause::Operator => "failover",
            Some(_) => "switchover",
        }
    }

    fn service(&self) -> Option<&ServiceName> {
        use HistoryEvent::{
            Accepted, Added, Changed, Destroyed, Emptied, Paused, Promoted, Removed, Resumed,
            Reviewed,
        };
        let what = &self.entry.what;
        if let Added(of)
        | Changed(of)
        | Removed(of)
        | Paused(of)
        | Resumed(of)
        | Destroyed { instance: of, .. }
        | Emptied {
            storage_node: of, ..
        } = what
            && let Subject::Service(service)
            | Subject::Policy(service)
            | Subject::Instance { service, .. } = of
        {
            return Some(service);
        }
        let (Promoted { service, .. } | Reviewed { service, .. } | Accepted { service, .. }) = what
        else {
            return None;
        };
        Some(service)
    }

    /// The receipt of a change of primary, while the state keeps it.
    pub(super) fn receipt<'s>(&self, state: &'s State) -> Option<&'s Receipt> {
        let HistoryEvent::Promoted {
            service, succeeds, ..
        } = &self.entry.what
        else {
            return None;
        };
        state.receipt(service, succeeds.next()).map(AsRef::as_ref)
    }

    /// False while the new primary may still confirm its role.
    /// An event sent before that would make a proxy send writes to a replica.
    pub(super) fn is_settled(&self, state: &State) -> bool {
        self.receipt(state).is_none_or(|receipt| {
            let epoch = state
                .assignment(&receipt.service)
                .map(|assignment| assignment.epoch);
            epoch != Some(receipt.epoch) || receipt.account.timeline.contains_key(&Phase::Confirmed)
        })
    }

    pub(super) fn message(&self, state: &State, hook: &HookName) -> Value {
        let (cluster, entry, receipt) = (self.cluster, self.entry, self.receipt(state));
        let loss = match receipt.filter(|receipt| receipt.from.is_some()) {
            Some(receipt) if receipt.account.completeness.is_lossless() => {
                "; no acknowledged write was lost"
            }
            Some(_) => "; acknowledged writes may be lost",
            None => "",
        };
        json!({
            "id": format!("{cluster}-{}", entry.revision),
            "cluster": cluster,
            "kind": self.kind(),
            "text": format!("{cluster}: {entry}{loss}"),
            "service": self.service(),
            "entry": entry,
            "change": receipt.map(|receipt| change(state, cluster, receipt)),
            "primary": self.service().and_then(|service| primary(state, service)),
            "dropped": state.delivery(hook).map_or(0, |delivery| delivery.dropped),
        })
    }
}

fn change(state: &State, cluster: &str, receipt: &Receipt) -> Value {
    let name = |member: Member| state.nodes().get(&member.node).map(|node| &node.name);
    json!({
        "epoch": receipt.epoch,
        "from": receipt.from.and_then(name),
        "to": name(receipt.to),
        "cause": receipt.account.cause.code(),
        "lossless": receipt.account.completeness.is_lossless(),
        "ground": receipt.account.completeness.ground(),
        "outage_ms": receipt.account.timeline.get(&Phase::Confirmed),
        "trace_id": trace::id(cluster, receipt),
    })
}

/// The current primary. A receiver that routes by this field stays correct after a late or repeated
/// event.
fn primary(state: &State, service: &ServiceName) -> Option<Value> {
    let assignment = state.assignment(service)?;
    let node = state.nodes().get(&assignment.primary?.node)?;
    let endpoint = &state.instance(service, node.id)?.endpoint;
    Some(json!({ "node": node.name, "endpoint": endpoint, "epoch": assignment.epoch }))
}
