//! The settings with which the agent cannot keep its promises.

use tenure_agent::driver::InspectionFinding;

use super::snapshot::Snapshot;

/// Two standbys, the archive, a copy of all data, and one to spare.
const SLOTS_LEAST: u64 = 5;

fn set(name: &str, value: &str) -> Vec<String> {
    vec![
        format!("ALTER SYSTEM SET {name} = '{value}';"),
        "SELECT pg_reload_conf();".to_owned(),
    ]
}

/// What an operator must change before the server may get a role.
pub(crate) fn obstacles(own: &Snapshot) -> Vec<InspectionFinding> {
    let (server, status) = (&own.server, &own.status);
    let senders = server.limits.get("max_wal_senders").copied().unwrap_or(0);
    let mut found = Vec::new();
    let mut unless = |holds: bool, what: &str, statements| {
        if !holds {
            found.push(InspectionFinding::critical(what).repaired_by(statements));
        }
    };
    unless(
        server.wal_level != "minimal",
        "wal_level is minimal, so no standby can follow. Set it to replica, and restart the server",
        Vec::new(),
    );
    unless(
        server.hot_standby,
        "hot_standby is off, so the agent could not reach this server as a standby. Turn it on, and restart the \
         server",
        Vec::new(),
    );
    unless(
        server.follows_latest_timeline,
        "recovery_target_timeline is not latest, so this server could not follow a new primary. Remove that \
         setting, and restart the server",
        Vec::new(),
    );
    unless(
        !server.has_recovery_target,
        "a recovery target is still set, so this server would stop there as a standby, or promote itself. Remove \
         the recovery_target settings, and restart the server",
        Vec::new(),
    );
    unless(
        server.max_slots.min(senders) >= SLOTS_LEAST,
        "max_replication_slots and max_wal_senders must both be at least 5. Raise them, and restart the server",
        Vec::new(),
    );
    unless(
        status.allows_alter_system,
        "allow_alter_system is off, so the agent cannot change this server's role. Turn it on",
        Vec::new(),
    );
    unless(
        status.limits_slot_wal,
        "max_slot_wal_keep_size is not set, so the slot of a standby that is away could fill the disk. Choose a \
         size that the disk of pg_wal can spare",
        set("max_slot_wal_keep_size", "10GB"),
    );
    found
}
