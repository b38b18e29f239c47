//! The settings that each role needs.

use std::collections::BTreeSet;

use tenure_core::failover::store::PrimaryGoal;

use crate::facts::Link;
use crate::facts::names::{PREFIX, StandbyList, slot_of, slot_of_name};
use crate::facts::snapshot::{Setting, Snapshot, Status, Values};
use crate::settings::{LINK_TIMEOUT, Settings};

fn values<const N: usize>(pairs: [(Setting, &str); N]) -> Values {
    Values::from(pairs.map(|(setting, value)| (setting, value.to_owned())))
}

/// Those of the `wanted` settings that the server has, with other values. None if there are none.
pub(super) fn changes(status: &Status, mut wanted: Values) -> Option<Values> {
    wanted.retain(|setting, value| status.settings.get(setting).is_some_and(|own| own != value));
    (!wanted.is_empty()).then_some(wanted)
}

/// A server that gets WAL from nowhere.
///
/// `restore_command` stays empty on an attached standby too. It would move the position after the
/// survey, and a slow one delays a promotion by several times its own duration.
pub(super) fn detached() -> Values {
    values([
        (Setting::PrimaryConninfo, ""),
        (Setting::RestoreCommand, ""),
    ])
}

/// What every managed server needs. Without it the postmaster would restart all its processes after
/// a crash, and the agent would learn of that only later.
pub(super) fn always() -> Values {
    values([
        (Setting::RestartAfterCrash, "off"),
        (Setting::RestoreCommand, ""),
    ])
}

/// A primary with this list. After a fence it must come back as a standby of nobody.
pub(super) fn of_primary(status: &Status, list: &StandbyList) -> Values {
    let mut wanted = detached();
    wanted.insert(Setting::SynchronousStandbyNames, list.as_str().to_owned());
    if list.count() > 0 && status.setting(Setting::SynchronousCommit) != "remote_apply" {
        wanted.insert(Setting::SynchronousCommit, "on".to_owned());
    }
    wanted
}

/// The list for a goal. An adopted primary keeps its operator's until it has members, because
/// only their agents give the standbys their new names.
pub(super) fn list(status: &Status, goal: &PrimaryGoal) -> StandbyList {
    let present = status.list();
    let is_adopted = !status.in_recovery && !present.is_of_agent() && goal.members.is_empty();
    match is_adopted && present.count() == goal.acks.replicas() {
        true => present,
        false => StandbyList::of(goal),
    }
}

/// Keeps the consumers of failover slots from getting a commit that a successor may lack.
///
/// They wait for every slot in this setting. So it names only the standbys that are streaming, as
/// long as a commit on all of them is as safe as an acknowledged one.
pub(super) fn for_consumers(status: &Status, list: &StandbyList) -> Values {
    let setting = Setting::SynchronizedStandbySlots;
    if !status.has_failover_slots() {
        return match status.setting(setting).contains(PREFIX) {
            true => values([(setting, "")]),
            false => Values::new(),
        };
    }
    let members = list.names().map(slot_of_name);
    let members = BTreeSet::from_iter(members.filter(|slot| status.slot(slot).is_some()));
    let counted = status.senders.iter().filter(|sender| sender.counts);
    let streaming = BTreeSet::from_iter(counted.filter_map(|sender| sender.slot.as_deref()));
    let streaming = &members & &streaming;
    let named = match streaming.len() >= list.count() as usize {
        true => streaming,
        false => members,
    };
    values([(setting, &Vec::from_iter(named).join(","))])
}

/// A standby on this link.
pub(crate) fn of_link(settings: &Settings, link: &Link) -> Values {
    values([
        (Setting::PrimaryConninfo, &link.conninfo),
        (
            Setting::PrimarySlotName,
            &slot_of(&settings.instance.endpoint),
        ),
        (Setting::RestoreCommand, ""),
    ])
}

/// What a standby needs beside its link. `primary` is a new reading, if there is one.
pub(super) fn of_standby(status: &Status, primary: Option<&Snapshot>) -> Values {
    let mut wanted = values([(Setting::WalReceiverTimeout, LINK_TIMEOUT)]);
    // A list that is set only at the promotion would need a checkpoint then.
    if status.list().count() == 0 {
        let list = StandbyList::nobody().as_str().to_owned();
        wanted.insert(Setting::SynchronousStandbyNames, list);
    }
    if primary.is_some_and(|primary| primary.status.has_failover_slots()) {
        wanted.extend(values([
            (Setting::SyncReplicationSlots, "on"),
            (Setting::HotStandbyFeedback, "on"),
        ]));
    }
    wanted
}
