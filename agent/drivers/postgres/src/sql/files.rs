//! The statements about a server's files: unlogged tables, what a copy needs, the archive, and what
//! a backup would take along.

use std::path::Path;
use std::time::Duration;

use super::protection::rewrite;
use super::{Query, Statement, literal, quoted_for_shell, shell};
use crate::facts::Layout;
use crate::facts::wal::history_file;

/// The file with the agent's empty `restore_command`, which no backup has.
const OVERRIDE: &str = "pgsql_tmp/tenure.conf";
/// PostgreSQL uses the same name, and removes the file at the end of a recovery.
const FETCHED_HISTORY: &str = "pg_wal/RECOVERYHISTORY";
/// The key of the advisory lock that a rewind holds at its source. It spells "tenuresg".
const SIGNAL_LOCK: &str = "x'74656e7572657367'::bigint";

/// Lists the databases of a primary with an unlogged table that has pages, or an unlogged sequence.
/// The `_init` file of such a table is empty, and that of a sequence ends with its mark. So this
/// needs no login at those databases.
pub(crate) fn databases_with_unlogged_pages() -> Query {
    let text = r"WITH place AS (SELECT datname, 'base/' || oid AS path FROM pg_database
            UNION ALL SELECT datname, format('pg_tblspc/%s/%s/%s', t.oid, version, d.oid)
                FROM pg_database d, pg_tablespace t, pg_ls_dir('pg_tblspc/' || t.oid, true, false) version
                WHERE starts_with(version, 'PG_' || current_setting('server_version_num')::int / 10000)),
        init AS MATERIALIZED (SELECT datname, path || '/' || name AS file FROM place, pg_ls_dir(path, true, false) name
            WHERE NOT pg_is_in_recovery() AND right(name, 5) = '_init')
        SELECT coalesce(json_agg(DISTINCT datname), '[]')::text FROM init, pg_stat_file(file, true) own
        WHERE CASE WHEN own.size = 0 THEN (pg_stat_file(left(file, -5), true)).size > 0
            ELSE pg_read_binary_file(file, own.size - 8, 8, true) IN ('\x1717000000000000', '\x0000171700000000') END";
    Query(text.to_owned())
}

/// Lists the unlogged tables with rows in the session's database.
pub(crate) fn unlogged_tables() -> Query {
    let text = "SET statement_timeout = '500ms';
        WITH unlogged AS MATERIALIZED (SELECT oid::regclass::text AS name FROM pg_class
            WHERE relpersistence = 'u' AND relkind = 'r')
        SELECT coalesce(json_agg(name ORDER BY name), '[]')::text FROM unlogged
        WHERE query_to_xml('SELECT 1 AS one FROM ONLY ' || name || ' LIMIT 1', false, true, '')::text <> ''";
    Query(text.to_owned())
}

/// Lists the unlogged sequences that have been used, apart from those of unlogged tables.
pub(crate) fn unlogged_sequences() -> Query {
    let text = "WITH unlogged AS MATERIALIZED (SELECT oid FROM pg_class s WHERE relpersistence = 'u' AND relkind = 'S'
            AND NOT EXISTS (SELECT FROM pg_depend JOIN pg_class t ON t.oid = refobjid AND t.relpersistence = 'u'
                WHERE classid = 'pg_class'::regclass AND refclassid = classid AND objid = s.oid))
        SELECT coalesce(json_agg(oid::regclass::text ORDER BY oid), '[]')::text FROM unlogged
        WHERE pg_sequence_last_value(oid) IS NOT NULL";
    Query(text.to_owned())
}

/// Returns the first error in `pg_hba.conf`, with which the server would not start. A line that
/// merely cannot match is none.
pub(crate) fn admission_error() -> Query {
    let text = "SELECT to_json(format('%s in line %s of pg_hba.conf', error, line_number))::text FROM pg_hba_file_rules
        WHERE error NOT LIKE '%cannot match because%' ORDER BY line_number LIMIT 1";
    Query(text.to_owned())
}

/// Returns the first file that `pg_basebackup` could not read. A standby has no table to take a
/// program's output, so that goes through a directory for temporary files.
pub(crate) fn unreadable_file() -> Query {
    let (found, skipped) = ("pg_stat_tmp/tenure_unreadable", Layout::NOT_BACKED_UP);
    let search = shell(&format!(
        r#"f=$(find . pg_tblspc/*/PG_* \( -name '{skipped}*' -o -path ./pg_wal \) -prune -o \( -type f -o -type d \) ! -readable -print -quit 2> /dev/null); if [ -e "$f" ]; then printf %s "${{f#./}}" > {found}; else rm -f {found}; fi"#
    ));
    Query(format!(
        "{search}; SELECT to_json(nullif(encode(pg_read_binary_file('{found}', 0, 4096, true), 'escape'), ''))::text"
    ))
}

/// Reads a list of [`Tablespace`](crate::host::Tablespace)s.
pub(crate) fn tablespaces() -> Query {
    let text =
        "SELECT json_agg(json_build_object('id', oid::bigint, 'bytes', pg_tablespace_size(oid),
        'location', nullif(pg_tablespace_location(oid), '')))::text FROM pg_tablespace";
    Query(text.to_owned())
}

/// The operator's `restore_command` for one file, as one word for the shell.
fn restoring(command: &str, name: &str, path: &str) -> String {
    let filled = |part: &str| {
        part.replace("%f", name)
            .replace("%r", name)
            .replace("%p", path)
    };
    quoted_for_shell(&Vec::from_iter(command.split("%%").map(filled)).join("%"))
}

/// Runs a command that may have a password, which neither the statistics nor the log must show.
fn shell_in_secret(command: &str) -> Statement {
    Statement(format!(
        "SET LOCAL pg_stat_statements.track_utility = off; SET LOCAL log_min_messages = panic; {}",
        shell(command)
    ))
}

/// Puts a segment from the archive into `pg_wal`, with the operator's `restore_command`.
pub(crate) fn restore(command: &str, segment: &str) -> Statement {
    const ARRIVING: &str = "pg_wal/RECOVERYXLOG";
    shell_in_secret(&format!(
        "rm -f {ARRIVING} && sh -c {} && sync {ARRIVING} && : > pg_wal/archive_status/{segment}.done && mv {ARRIVING} pg_wal/{segment}",
        restoring(command, segment, ARRIVING)
    ))
}

/// Fetches a timeline's history file, if the archive has it. The command is killed after `within`.
pub(crate) fn fetch_history(command: &str, timeline: u32, within: Duration) -> Statement {
    let command = restoring(command, &history_file(timeline), FETCHED_HISTORY);
    shell_in_secret(&format!(
        "rm -f {FETCHED_HISTORY}; timeout -s KILL {} sh -c {command} || rm -f {FETCHED_HISTORY}",
        within.as_secs()
    ))
}

/// The commands that leave an empty history file for each of these timelines that has none.
pub(super) fn reserving(timelines: &[u32]) -> impl Iterator<Item = String> {
    let reserve = |timeline: &u32| format!(": >> pg_wal/{}", history_file(*timeline));
    timelines.iter().map(reserve)
}

/// Keeps a standby from fetching the history files of timelines that its primary has skipped. The
/// primary may lack one, and with `archive_mode = always` the standby would archive an empty one.
pub(crate) fn reserve(timelines: &[u32]) -> Statement {
    Statement(shell(&Vec::from_iter(reserving(timelines)).join(" && ")))
}

pub(crate) fn has_fetched_history() -> Query {
    Query(format!(
        "SELECT ((pg_stat_file('{FETCHED_HISTORY}', true)).size IS NOT NULL)::text"
    ))
}

/// Returns null once the server is no standby any more.
pub(crate) fn replayed() -> Query {
    Query(
        "SELECT to_json(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() END)::text"
            .to_owned(),
    )
}

/// Reads a [`BackupContents`](crate::tools::backups::BackupContents).
pub(crate) fn backup_contents() -> Query {
    Query(format!(
        "WITH line AS MATERIALIZED (SELECT seqno, setting, sourcefile LIKE '%/postgresql.auto.conf' AS is_altered
            FROM pg_file_settings WHERE lower(name) = 'restore_command')
        SELECT json_build_object(
        'config_file', current_setting('config_file'),
        'datadir', current_setting('data_directory'),
        'has_empty_command', EXISTS (SELECT FROM line WHERE is_altered AND setting = ''),
        'has_own_command', EXISTS (SELECT FROM line WHERE NOT is_altered AND setting <> ''),
        'is_exposed', coalesce((SELECT NOT is_altered AND setting <> '' FROM line ORDER BY seqno DESC LIMIT 1), false),
        'has_override_line', position('{OVERRIDE}' IN pg_read_binary_file(current_setting('config_file'))) > 0,
        'has_socket', (pg_stat_file('{signal}', true)).size IS NOT NULL,
        'has_signal', (SELECT own.size IS NOT NULL AND (own.modification <> 'epoch' OR socket.size IS NULL)
            FROM pg_stat_file('standby.signal', true) own, pg_stat_file('{signal}', true) socket))::text",
        signal = Layout::SIGNAL
    ))
}

fn without_override_line() -> String {
    format!(r#"LC_ALL=C awk '!(/^include_if_exists/ && index($0, "{OVERRIDE}"))' "$f""#)
}

/// Makes the configuration end with an empty `restore_command` that no backup has. The name is
/// relative where a backup has the configuration, so that a restore on this machine lacks it too.
pub(crate) fn override_restore_command(config_file: &Path, datadir: &Path) -> [Statement; 2] {
    let file = match config_file.parent() == Some(datadir) {
        true => OVERRIDE.into(),
        false => datadir.join(OVERRIDE),
    };
    let line = format!(
        "include_if_exists = {}",
        &literal(&file.to_string_lossy())[1..]
    );
    let print = format!(
        r"{} && printf '%s\n' {}",
        without_override_line(),
        quoted_for_shell(&line)
    );
    [
        Statement(shell(&format!(
            r#"mkdir -p "$(dirname {OVERRIDE})" && echo "restore_command = ''" > {OVERRIDE} && sync {OVERRIDE} "$(dirname {OVERRIDE})" ."#
        ))),
        rewrite(&config_file.to_string_lossy(), &print),
    ]
}

pub(crate) fn remove_override_line(config_file: &Path) -> Statement {
    rewrite(&config_file.to_string_lossy(), &without_override_line())
}

/// Replaces `standby.signal` with what `make` creates at the path that follows it. The signal
/// exists at every moment.
fn replace_signal(make: &str) -> String {
    let new = format!("{}.$$", Layout::SIGNAL);
    format!("if [ -e standby.signal ]; then {make} {new} && mv {new} standby.signal && sync .; fi")
}

/// Makes `standby.signal` the socket, unless a rewind is under way. SQL can tell the socket from a
/// file only by its date.
pub(crate) fn hide_signal() -> Statement {
    let (socket, replace) = (
        Layout::SIGNAL,
        replace_signal(&format!("ln {}", Layout::SIGNAL)),
    );
    let command = format!(
        "touch -c -d @0 {socket} && if read locked && ! [ {socket} -ef standby.signal ]; then {replace}; fi"
    );
    Statement(format!(
        "COPY (SELECT WHERE pg_try_advisory_xact_lock({SIGNAL_LOCK})) TO PROGRAM {}",
        literal(&command)
    ))
}

/// Makes `standby.signal` an ordinary file for as long as this session lasts.
pub(crate) fn show_signal() -> Statement {
    let replace = shell(&replace_signal("touch"));
    Statement(format!(
        "SELECT pg_advisory_lock_shared({SIGNAL_LOCK}); {replace}"
    ))
}

/// Removes the agent's files, and makes `standby.signal` an ordinary one if it exists.
pub(crate) fn remove_unsaved_files() -> Statement {
    let (socket, replace) = (Layout::SIGNAL, replace_signal("touch"));
    Statement(shell(&format!(
        "{replace} && rm -f {OVERRIDE} {socket} && {{ rmdir $(dirname {OVERRIDE}) 2> /dev/null; sync .; }}"
    )))
}
