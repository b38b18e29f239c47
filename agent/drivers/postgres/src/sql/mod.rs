//! Every statement that the agent sends to PostgreSQL.
//!
//! A [`Query`] changes nothing, and returns one value. A [`Statement`] changes the server, and
//! needs a `WriteAccess`. Some statements run a fixed shell command as the database's user, in its
//! data directory: a failover must not wait for the helper to start, and another machine has none.

pub(crate) mod files;
pub(crate) mod protection;

use std::net::IpAddr;

use tenure_core::values::Epoch;

use crate::facts::Layout;
use crate::facts::history::comment;
use crate::facts::snapshot::Setting;
use crate::facts::wal::{Lsn, history_file};

/// The `application_name` of the connection for readings and steps.
pub(crate) const STEPS: &str = "tenure-agent";
/// That of the test writes.
pub(crate) const PROBE: &str = "tenure-probe";
/// That of all others.
pub(crate) const OTHER: &str = "tenure";

/// The settings of each session. The operator's defaults for the database must not end the agent's
/// statements, fill the log with them, or put other functions in the place of PostgreSQL's.
pub(crate) const SESSION: &str = "-c search_path=pg_catalog -c statement_timeout=0 -c lock_timeout=0 \
    -c idle_session_timeout=0 -c default_transaction_read_only=off -c client_min_messages=warning \
    -c default_transaction_isolation=read\\ committed -c jit=off";
/// More settings for a session whose commits must wait for the standbys.
pub(crate) const WAITING_SESSION: &str = "-c synchronous_commit=on";
/// More settings that only a superuser may choose.
pub(crate) const QUIET_SESSION: &str = "-c log_statement=none -c log_min_duration_statement=-1";

/// The settings that must be at least as high on a standby as on its primary.
const LIMITS: &str = "ARRAY['max_connections', 'max_worker_processes', 'max_wal_senders', \
    'max_prepared_transactions', 'max_locks_per_transaction']";

/// How the value of a limit begins that the agent holds up. `ALTER SYSTEM` drops comments, but
/// keeps the spelling of a number, and no operator writes one in hexadecimal digits.
pub(crate) const HELD: &str = "0x";

/// A statement that changes nothing, and returns one value as text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Query(String);

/// A statement that changes the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Statement(String);

impl Query {
    pub(crate) fn text(&self) -> &str {
        &self.0
    }
}

impl Statement {
    pub(crate) fn text(&self) -> &str {
        &self.0
    }
}

/// A string constant that means the same with any `standard_conforming_strings`.
pub(crate) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// The sessions of applications that run a statement, or are in a transaction.
pub(crate) fn open_sessions() -> Query {
    Query(format!(
        "SELECT coalesce(json_agg(json_build_object(
            'id', pid, 'began', coalesce(xact_start::text, ''), 'port', nullif(client_port, -1),
            'client', concat(usename, '@', coalesce(host(client_addr), 'localhost')),
            'statement', CASE WHEN state = 'active' AND wait_event IS DISTINCT FROM 'ClientRead' THEN left(query, 500) END
        ) ORDER BY xact_start), '[]') FROM pg_stat_activity
        WHERE backend_type = 'client backend' AND (state = 'active' OR state LIKE 'idle in transaction%')
        AND application_name NOT IN ('{STEPS}', '{PROBE}', '{OTHER}') AND usename <> '{}'",
        protection::BARRIER_USER
    ))
}

pub(crate) fn server() -> Query {
    let text = format!("SELECT json_build_object(
        'version', split_part(current_setting('server_version'), ' ', 1),
        'major', current_setting('server_version_num')::int / 10000,
        'system', (SELECT system_identifier::text FROM pg_control_system()),
        'datadir', current_setting('data_directory'),
        'bindir', (SELECT setting FROM pg_config() WHERE name = 'BINDIR'),
        'pid_file', pg_read_file('postmaster.pid'),
        'segment_size', pg_size_bytes(current_setting('wal_segment_size')),
        'limits', (SELECT json_object_agg(name, current_setting(name)::int)
            FROM unnest({LIMITS}) name),
        'wal_level', current_setting('wal_level'),
        'hot_standby', current_setting('hot_standby')::bool,
        'follows_latest_timeline', current_setting('recovery_target_timeline') = 'latest',
        'has_recovery_target', concat(current_setting('recovery_target'), current_setting('recovery_target_lsn'),
            current_setting('recovery_target_name'), current_setting('recovery_target_time'),
            current_setting('recovery_target_xid')) <> '',
        'archives', current_setting('archive_mode') <> 'off',
        'logs_hints', current_setting('wal_log_hints')::bool OR current_setting('data_checksums')::bool,
        'max_slots', current_setting('max_replication_slots')::int)::text");
    Query(text)
}

/// The `synchronous_commit` of clients in general. It comes from the files if the agent's role or
/// database has its own value, or had one when this session began.
const SYNCHRONOUS_COMMIT: &str = "CASE
    WHEN EXISTS (SELECT FROM pg_db_role_setting WHERE setconfig::text LIKE '%synchronous_commit=%'
            AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
            AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = session_user)))
        OR (current_setting('synchronous_commit') <> 'on' AND (SELECT source FROM pg_settings
            WHERE name = 'synchronous_commit') IN ('global', 'database', 'user', 'database user'))
    THEN coalesce((SELECT CASE WHEN setting ~* '^(false|no|0)$' THEN 'off' ELSE lower(setting) END
        FROM pg_file_settings WHERE lower(name) = 'synchronous_commit' ORDER BY seqno DESC LIMIT 1), 'on')
    ELSE current_setting('synchronous_commit') END";

/// The values of the agent's settings as one JSON object.
fn values() -> String {
    let pair = |setting: Setting| match (setting, setting.name()) {
        (Setting::SynchronousCommit, name) => format!("'{name}', {SYNCHRONOUS_COMMIT}"),
        (_, name) => format!("'{name}', current_setting('{name}', true)"),
    };
    let pairs = Setting::ALL.map(pair).join(", ");
    format!("json_strip_nulls(json_build_object({pairs}))")
}

pub(crate) fn settings() -> Query {
    Query(format!("SELECT {}::text", values()))
}

/// What the agent's settings would be after a reload.
pub(crate) fn settings_in_files() -> Query {
    Query(format!(
        "SELECT json_object_agg(name, coalesce(
            (SELECT f.setting FROM pg_file_settings f WHERE f.name = s.name ORDER BY seqno DESC LIMIT 1),
            boot_val || coalesce(unit, '')))::text
         FROM pg_settings s WHERE name IN ({})",
        names()
    ))
}

fn names() -> String {
    Setting::ALL
        .map(|setting| format!("'{}'", setting.name()))
        .join(", ")
}

/// The parts are read in this order. So the LSN covers all that a sender or a receiver which is
/// missing from the answer has ever acknowledged.
pub(crate) fn status() -> Query {
    Query(format!(
        "SELECT json_build_object(
        'in_recovery', pg_is_in_recovery(),
        'starts_fenced', (pg_stat_file('standby.signal', true)).size IS NOT NULL,
        'is_finalized', (pg_stat_file('{socket}', true)).size IS NOT NULL,
        'has_data', EXISTS (SELECT FROM pg_database WHERE oid >= 16384 AND datname <> 'postgres')
            OR (SELECT max(oid) FROM pg_class) >= 16384,
        'passfile', encode(sha256(pg_read_binary_file(
            current_setting('data_directory') || '.{passfile}', 0, 4096, true)), 'hex'),
        'settings', {values},
        'fsync', current_setting('fsync')::bool,
        'allows_alter_system', coalesce(current_setting('allow_alter_system', true), 'on')::bool,
        'limits_slot_wal', current_setting('max_slot_wal_keep_size') <> '-1',
        'slot_wal_bytes', greatest(0, pg_size_bytes(current_setting('max_slot_wal_keep_size'))),
        'skips_full_pages', NOT current_setting('full_page_writes')::bool,
        'apply_delay_ms', (1000 * extract(epoch FROM current_setting('recovery_min_apply_delay')::interval))::bigint,
        'senders', (SELECT coalesce(json_agg(json_build_object(
                'pid', r.pid, 'name', r.application_name, 'address', host(r.client_addr),
                'is_sending', r.state IN ('catchup', 'streaming', 'stopping'), 'counts', r.sync_priority > 0,
                'is_standby', r.replay_lsn IS NOT NULL AND s.slot_type IS DISTINCT FROM 'logical',
                'slot', s.slot_name)), '[]')
            FROM pg_stat_replication r LEFT JOIN pg_get_replication_slots() s ON s.active_pid = r.pid),
        'slots', (SELECT coalesce(json_agg(json_build_object(
                'name', slot_name, 'is_logical', slot_type = 'logical', 'is_active', active,
                'keeps_from', CASE WHEN wal_status <> 'lost' THEN restart_lsn END,
                'keeps_rows', xmin IS NOT NULL OR catalog_xmin IS NOT NULL,
                'fails_over', coalesce((to_json(slot) ->> 'failover')::bool, false),
                'is_synced', coalesce((to_json(slot) ->> 'synced')::bool, false),
                'is_temporary', temporary)), '[]')
            FROM pg_get_replication_slots() slot),
        'waiting_probes', (SELECT coalesce(json_agg(pid), '[]') FROM pg_stat_get_activity(NULL)
            WHERE application_name = '{PROBE}' AND wait_event = 'SyncRep'),
        'replay_wait', (SELECT wait_event FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup'),
        'is_replay_paused', CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END,
        'receiver', (SELECT json_build_object(
                'pid', pid, 'is_streaming', status = 'streaming', 'timeline', received_tli, 'flushed', flushed_lsn,
                'primary_end', latest_end_lsn, 'host', sender_host, 'port', sender_port)
            FROM pg_stat_wal_receiver),
        'lsn', CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END,
        'timeline', CASE WHEN NOT pg_is_in_recovery()
            THEN ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint END)::text",
        passfile = Layout::PASSFILE,
        socket = Layout::SIGNAL,
        values = values(),
    ))
}

/// The end of a standby's WAL while it does not stream. No function names the timeline of that
/// WAL, and a standby also fetches the history files of timelines that it cannot follow. So this
/// takes the latest timeline of which it has a segment, before and after the LSNs are read. An
/// empty history file only reserves a number.
pub(crate) fn wal_end() -> Query {
    let timeline = "(SELECT greatest(('x' || max(left(name, 8) COLLATE \"C\"))::bit(32)::bigint,
            (SELECT timeline_id FROM pg_control_checkpoint()))
        FROM pg_ls_dir('pg_wal') name WHERE length(name) = 24 AND name ~ '^[0-9A-F]+$'
            AND left(name, 8) || '.history' IN (SELECT pg_ls_dir('pg_wal')))";
    Query(format!(
        "SELECT json_build_object(
        'timeline', {timeline},
        'received', pg_last_wal_receive_lsn(),
        'replayed', pg_last_wal_replay_lsn(),
        'timeline_after', {timeline},
        'newest_history', (SELECT ('x' || max(left(name, 8) COLLATE \"C\"))::bit(32)::bigint
            FROM pg_ls_dir('pg_wal') name WHERE CASE WHEN name ~ '^[0-9A-F]{{8}}[.]history$'
                THEN (pg_stat_file('pg_wal/' || name, true)).size > 0 END))::text"
    ))
}

pub(crate) fn history(timeline: u32) -> Query {
    let file = history_file(timeline);
    Query(format!(
        "SELECT to_json(coalesce(pg_read_file('pg_wal/{file}', 0, 4194304, true), ''))::text"
    ))
}

/// Some collations do not sort hexadecimal digits by their value. An archiver that hangs counts no
/// failure, so the age of its oldest file counts too.
pub(crate) fn retention() -> Query {
    let text = r#"WITH segment AS MATERIALIZED (SELECT name COLLATE "C" FROM pg_ls_dir('pg_wal') name
            WHERE name ~ '^[0-9A-F]{24}$'),
        ready AS MATERIALIZED (SELECT name FROM pg_ls_dir('pg_wal/archive_status') name
            WHERE name ~ '^[0-9A-F]{24}[.]ready$' ORDER BY substr(name, 9) COLLATE "C" LIMIT 1)
        SELECT json_build_object(
        'oldest', (SELECT min(substr(name, 9)) FROM segment),
        'timelines', (SELECT json_agg(DISTINCT ('x' || left(name, 8))::bit(32)::bigint) FROM segment),
        'unarchived', (SELECT substr(name, 9, 16) FROM ready),
        'archiver_fails_at', coalesce(
            (SELECT last_failed_wal FROM pg_stat_archiver
                WHERE last_failed_time > coalesce(last_archived_time, '-infinity')
                    AND (pg_stat_file('pg_wal/archive_status/' || last_failed_wal || '.ready', true)).size IS NOT NULL),
            (SELECT left(name, 24) FROM ready WHERE current_setting('archive_mode') <> 'off'
                AND (pg_stat_file('pg_wal/archive_status/' || name, true)).change < now() - interval '1 minute')),
        'checkpoint', redo_lsn,
        'checkpoint_timeline', timeline_id)::text FROM pg_control_checkpoint()"#;
    Query(text.to_owned())
}

/// A valid value that needs a restart counts as an error in `pg_file_settings` too. Reading that
/// view marks such a setting in `pg_settings`, which must therefore be read afterwards.
pub(crate) fn config_files() -> Query {
    Query(format!(
        "WITH line AS MATERIALIZED (SELECT *, CASE WHEN error IS NOT NULL THEN coalesce(
                (SELECT pending_restart FROM pg_settings s WHERE s.name = lower(f.name)), error LIKE '%restart%') END AS needs_restart,
            coalesce(name = ANY ({LIMITS}) AND setting LIKE '{HELD}%', false) AS is_held
            FROM pg_file_settings f)
        SELECT json_build_object(
        'error', (SELECT concat_ws(' ', error, 'for ' || name, 'in line ' || sourceline, 'of ' || sourcefile)
            FROM line WHERE NOT needs_restart ORDER BY seqno LIMIT 1),
        'are_ignored', (SELECT coalesce(bool_or(NOT needs_restart) AND NOT bool_or(applied), false) FROM line),
        'restore_command', (SELECT setting FROM line WHERE lower(name) = 'restore_command' AND setting <> ''
            ORDER BY seqno DESC LIMIT 1),
        'pending', coalesce(CASE WHEN EXISTS (SELECT FROM line WHERE needs_restart OR is_held) THEN (
            SELECT json_object_agg(name, coalesce(
                (SELECT setting FROM line WHERE lower(line.name) = s.name AND NOT is_held ORDER BY seqno DESC LIMIT 1),
                boot_val, ''))
            FROM pg_settings s WHERE pending_restart OR name IN (SELECT name FROM line WHERE is_held)) END, '{{}}'))::text"
    ))
}

/// The first line of `pg_hba.conf` that lets a node in without a password, but not everybody. A
/// proxy on that node would let everybody in.
fn trusting_line(node: Option<IpAddr>) -> String {
    let node = node.map_or("NULL".to_owned(), |ip| format!("'{ip}'"));
    format!(
        "SELECT min(line_number) FROM pg_hba_file_rules,
            (SELECT {node}::inet UNION SELECT inet_server_addr() UNION SELECT client_addr FROM pg_stat_replication) node (ip)
        WHERE type LIKE 'host%' AND auth_method IN ('trust', 'ident') AND NOT (ip <<= '127.0.0.0/8' OR ip = '::1')
            AND CASE WHEN netmask IS NULL THEN address IN ('samehost', 'samenet')
                WHEN netmask IN ('0.0.0.0', '::') OR family(ip) <> family(netmask::inet) THEN false
                ELSE ip & netmask::inet = address::inet & netmask::inet END"
    )
}

/// What `tenure check` and the comparison of instances need beyond a reading. `node` is the
/// address of the agent's machine.
pub(crate) fn inspection(node: Option<IpAddr>) -> Query {
    Query(format!(
        "SELECT json_build_object(
        'config_file', current_setting('config_file'),
        'admits_standbys', EXISTS (SELECT FROM pg_hba_file_rules WHERE type LIKE 'host%' AND auth_method <> 'reject'
            AND 'replication' = ANY (database)
            AND EXISTS (SELECT FROM unnest(user_name) name WHERE name IN ('all', current_user) OR name ~ '^[+/]')),
        'on_command_line', (SELECT coalesce(json_agg(name), '[]') FROM pg_settings
            WHERE source = 'command line' AND name IN ({own})),
        'unwaiting', (SELECT coalesce(json_agg(coalesce('the role ' || rolname, 'the database ' || datname, 'every role')), '[]')
            FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase
            WHERE EXISTS (SELECT FROM unnest(setconfig) pair
                WHERE pair ~* '^synchronous_commit=(off|local|remote_write|false|no|0)$')),
        'trusting_line', ({trusting}),
        'has_patroni', EXISTS (SELECT FROM pg_stat_activity WHERE application_name LIKE 'Patroni%'),
        'compared', json_build_object(
            'wal_level', current_setting('wal_level'),
            'archive_mode', current_setting('archive_mode'),
            'archive_command', CASE WHEN current_setting('archive_mode') = 'off' THEN 'unused'
                WHEN concat(current_setting('archive_command'), current_setting('archive_library')) = '' THEN 'empty'
                ELSE 'set' END,
            'shared_preload_libraries', current_setting('shared_preload_libraries')))::text",
        own = names(),
        trusting = trusting_line(node),
    ))
}

pub(crate) fn is_in_recovery() -> Query {
    Query("SELECT pg_is_in_recovery()::text".to_owned())
}

pub(crate) fn backend() -> Query {
    Query("SELECT pg_backend_pid()::text".to_owned())
}

pub(crate) fn flushed() -> Query {
    Query("SELECT to_json(pg_current_wal_flush_lsn())::text".to_owned())
}

pub(crate) fn started_at() -> Query {
    Query("SELECT to_json(pg_postmaster_start_time())::text".to_owned())
}

/// Returns a part of a file as `bytea`. The parameters are its path, an offset and a length.
pub(crate) const READ_FILE: &str = "SELECT pg_read_binary_file($1, $2, $3)";

/// Ends the earlier connections for steps, and counts them. A statement that the agent has given up
/// could otherwise take effect after a later reading.
pub(crate) fn end_earlier_steps() -> Query {
    Query(format!(
        "SELECT count(pg_terminate_backend(pid))::text FROM pg_stat_activity
         WHERE application_name = '{STEPS}' AND usename = current_user AND pid <> pg_backend_pid()"
    ))
}

/// A commit that waits for the standbys. It writes WAL, without which it would not, but needs no
/// table.
pub(crate) const TEST_WRITE: &str = "SELECT pg_logical_emit_message(true, 'tenure', '')";

pub(crate) fn set(setting: Setting, value: &str) -> Statement {
    Statement(format!(
        "ALTER SYSTEM SET {} = {}",
        setting.name(),
        literal(value)
    ))
}

pub(crate) fn reset(setting: Setting) -> Statement {
    Statement(format!("ALTER SYSTEM RESET {}", setting.name()))
}

/// Also makes a standby without a receiver try again at once.
pub(crate) fn reload() -> Statement {
    Statement("SELECT pg_reload_conf()".to_owned())
}

/// Makes the standbys answer. A primary compares the waiting commits with a new list only then.
pub(crate) fn write_without_waiting() -> Statement {
    Statement(format!(
        "SET LOCAL synchronous_commit = local; {TEST_WRITE}"
    ))
}

pub(crate) fn checkpoint() -> Statement {
    Statement("CHECKPOINT".to_owned())
}

pub(crate) fn resume_replay() -> Statement {
    Statement("SELECT pg_wal_replay_resume()".to_owned())
}

/// For version 17 and later. An earlier one would refuse a login with this setting.
pub(crate) const NO_TRANSACTION_TIMEOUT: &str = "SET transaction_timeout = 0";

pub(crate) fn switch_wal() -> Statement {
    Statement("SELECT pg_switch_wal()".to_owned())
}

/// Ends senders. A client whose commit waits must never be ended: others would see its rows.
pub(crate) fn end_senders(pids: &[u32]) -> Statement {
    let pids = Vec::from_iter(pids.iter().map(u32::to_string)).join(", ");
    Statement(format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE pid = ANY (ARRAY[{pids}]::int[])"
    ))
}

/// The senders that count, and whose standbys have not reported this place.
fn counted_before(mark: Lsn) -> String {
    format!(
        "FROM pg_stat_replication WHERE sync_priority > 0 AND coalesce(write_lsn, '0/0') < '{mark}'"
    )
}

pub(crate) fn senders_before(mark: Lsn) -> Query {
    Query(format!("SELECT count(*)::text {}", counted_before(mark)))
}

/// Ends the senders that may still go by a list with a lower number, and waits until they are gone.
pub(crate) fn end_senders_before(mark: Lsn) -> Statement {
    let senders = counted_before(mark);
    Statement(format!("SELECT pg_terminate_backend(pid, 1000) {senders}"))
}

/// Ends the logical senders, each of which would hold up a fast shutdown until its consumer has
/// confirmed everything.
pub(crate) fn end_logical_senders() -> Statement {
    let text = "SELECT pg_terminate_backend(pid) FROM pg_stat_replication
        WHERE pid IN (SELECT active_pid FROM pg_replication_slots WHERE slot_type = 'logical')";
    Statement(text.to_owned())
}

/// Ends the transactions on a standby, any of which may be the one that holds up the replay.
pub(crate) fn end_readers() -> Statement {
    let text = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE pg_is_in_recovery() AND backend_type = 'client backend' AND xact_start IS NOT NULL
            AND usename <> current_user";
    Statement(text.to_owned())
}

pub(crate) fn create_slot(name: &str) -> Statement {
    let name = literal(name);
    Statement(format!(
        "SELECT pg_create_physical_replication_slot({name}, true)
         WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = {name})"
    ))
}

pub(crate) fn advance_slot(name: &str, to: Lsn) -> Statement {
    Statement(format!(
        "SELECT pg_replication_slot_advance(slot_name, '{to}') FROM pg_replication_slots
         WHERE slot_name = {} AND NOT active AND restart_lsn < '{to}'",
        literal(name)
    ))
}

pub(crate) fn drop_slot(name: &str) -> Statement {
    Statement(format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = {} AND NOT active",
        literal(name)
    ))
}

fn quoted_for_shell(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// `command` must contain nothing but constants, numbers, quoted words, and commands from the
/// server's own configuration.
fn shell(command: &str) -> String {
    format!("COPY (SELECT WHERE false) TO PROGRAM {}", literal(command))
}

/// Names the next timeline and begins it. `parents` are the timelines from which it may branch off,
/// and it gets none of the numbers that are `taken` (`run/timelines.rs`).
pub(crate) fn promote(epoch: Epoch, parents: &[u32], taken: &[u32]) -> Statement {
    let append = |parent: &u32| {
        format!(
            "echo '{}' >> pg_wal/{}",
            comment(epoch),
            history_file(*parent)
        )
    };
    let commands = parents.iter().map(append).chain(files::reserving(taken));
    let naming = shell(&Vec::from_iter(commands).join(" && "));
    // With `true`, the function would look only every 100 ms.
    Statement(format!("{naming}; SELECT pg_promote(false)"))
}

/// A promotion removes `standby.signal`, and a running primary ignores a new one.
pub(crate) fn start_fenced() -> Statement {
    Statement(shell(&format!(
        "{{ [ -e standby.signal ] || ln {} standby.signal 2> /dev/null || : > standby.signal; }} && sync .",
        Layout::SIGNAL
    )))
}

pub(crate) fn start_as_primary() -> Statement {
    Statement(shell("rm -f standby.signal && sync ."))
}

/// `pg_terminate_backend` refuses the receiver.
pub(crate) fn end_receiver(pid: u32) -> Statement {
    Statement(shell(&format!("kill {pid} || true")))
}

/// An immediate shutdown. The statement gets no answer.
pub(crate) fn stop_at_once() -> Statement {
    Statement(shell("kill -QUIT $(head -n 1 postmaster.pid)"))
}

/// Gives the agent its account, for the server's own `psql`. `password` is a verifier, or stands
/// for one.
pub(crate) fn create_account(user: &str, password: &str) -> Vec<String> {
    let user = format!("\"{}\"", user.replace('"', "\"\""));
    vec![
        format!("CREATE ROLE {user};"),
        format!("ALTER ROLE {user} LOGIN SUPERUSER REPLICATION PASSWORD E'{password}';"),
    ]
}
