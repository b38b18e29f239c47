//! The statements with which no commit succeeds before a standby has it.

use tenure_agent::driver::ShownPorts;

use super::{OTHER, Query, Statement, TEST_WRITE, literal, quoted_for_shell, shell};

/// The name of the guard's library, and of the file that loads it, without their endings.
const GUARD: &str = "tenure_guard";
/// The library that the workers of subscriptions load in place of the server's own.
const FOR_WORKERS: &str = "libpqwalreceiver";
/// The account that the agent lends to the proxies.
pub(crate) const BARRIER_USER: &str = "tenure_barrier";
/// A setting of the agent's role, followed by a subscription's id, has the operator's own value.
/// There it reaches every instance, and any of them may be primary when the service leaves.
const FORMER: &str = "tenure.subscription_";

/// Reads a [`Safeguards`](crate::facts::safeguards::Safeguards).
pub(crate) fn safeguards(guard_dir: Option<&str>) -> Query {
    let file = guard_dir.map_or("NULL".to_owned(), |dir| {
        literal(&format!("{dir}/{GUARD}.conf"))
    });
    Query(format!(
        "WITH preload AS (SELECT *, sourcefile LIKE '%/{GUARD}.conf' AS is_ours FROM pg_file_settings
                WHERE lower(name) = 'session_preload_libraries'),
            former AS (SELECT split_part(pair, '=', 1) AS name, split_part(pair, '=', 2) AS value
                FROM pg_db_role_setting, unnest(setconfig) pair
                WHERE setrole = quote_ident(current_user)::regrole AND pair LIKE '{FORMER}%')
        SELECT json_build_object(
        'is_primary', NOT pg_is_in_recovery(),
        'commits_wait', current_setting('synchronous_standby_names') <> '',
        'config_file', current_setting('config_file'),
        'loads_guard', current_setting('session_preload_libraries') LIKE '%{GUARD}%',
        'has_guard_files', (pg_stat_file({file}, true)).size IS NOT NULL,
        'has_guard_line', encode(pg_read_binary_file(current_setting('config_file')), 'escape')
            ~ '(?n)^include_if_exists.*/{GUARD}[.]conf',
        'other_preload', coalesce(
            (SELECT 'line ' || sourceline || ' of ' || sourcefile FROM preload WHERE NOT is_ours ORDER BY seqno DESC LIMIT 1),
            (SELECT 'the ' || source FROM pg_settings
                WHERE name = 'session_preload_libraries' AND source NOT IN ('default', 'configuration file'))),
        'exempted', (SELECT CASE WHEN setrole <> 0 THEN 'the role ' || setrole::regrole
                ELSE coalesce('the database ' || (SELECT datname FROM pg_database WHERE oid = setdatabase), 'every role') END
            FROM pg_db_role_setting, unnest(setconfig) pair
            WHERE pair LIKE 'session_preload_libraries=%' AND pair NOT LIKE '%{GUARD}%' ORDER BY 1 LIMIT 1),
        'has_durable_proxy', EXISTS (SELECT FROM pg_stat_activity WHERE application_name = '{OTHER}' AND usename <> current_user),
        'has_barrier_account', EXISTS (SELECT FROM pg_roles WHERE rolname = '{BARRIER_USER}' AND rolcanlogin),
        'subscriptions', (SELECT coalesce(json_agg(json_build_object(
                'id', oid::bigint, 'name', subname, 'commit', lower(subsynccommit),
                'former', (SELECT value FROM former WHERE name = '{FORMER}' || oid))), '[]')
            FROM pg_subscription))::text"
    ))
}

/// A proxy's barrier. The server shows the latest statement of each session, and so the ports.
pub(crate) fn barrier(ports: ShownPorts) -> String {
    format!("{TEST_WRITE} -- {ports}")
}

/// The sessions of applications that are past their login.
const CLIENTS: &str =
    "FROM pg_stat_activity a WHERE backend_type = 'client backend' AND state IS NOT NULL
    AND usename <> current_user AND backend_start < now() - interval '1 second'";

/// The main workers of the subscriptions that wait for standbys, once they have their connection.
const WORKERS: &str = "FROM pg_stat_subscription JOIN pg_subscription ON oid = subid JOIN pg_stat_activity USING (pid)
    WHERE relid IS NULL AND received_lsn IS NOT NULL AND lower(subsynccommit) IN ('on', 'true', 'yes', '1', 'remote_apply')";

/// Only a process's own map of its memory shows whether it has the guard.
fn lacks_guard() -> String {
    format!(
        "(SELECT length(map) > 0 AND position('{GUARD}' IN map) = 0
        FROM pg_read_binary_file('/proc/' || pid || '/maps', 0, 1048576, true) map)"
    )
}

/// Reads a [`Sessions`](crate::facts::safeguards::Sessions). `since` leaves out those that an
/// earlier answer has covered.
pub(crate) fn unprotected_sessions(loads_guard: bool, since: Option<&str>) -> Query {
    let (since, lacks_guard) = (
        since.map_or("'-infinity'".to_owned(), literal),
        lacks_guard(),
    );
    let is_bare = match loads_guard {
        true => format!("CASE WHEN backend_start < {since} THEN false ELSE {lacks_guard} END"),
        false => "true".to_owned(),
    };
    Query(format!(
        "WITH client AS MATERIALIZED (SELECT * {CLIENTS})
        SELECT json_build_object(
        'covered_until', now() - interval '1 minute',
        'unguarded', (SELECT coalesce(json_agg(json_build_object(
                'pid', pid, 'user', usename, 'address', host(client_addr), 'port', nullif(client_port, -1),
                'is_new', backend_start > now() - interval '3 seconds')), '[]')
            FROM client WHERE application_name <> '{OTHER}' AND {is_bare}),
        'barriers', (SELECT coalesce(json_agg(json_build_object(
                'address', host(client_addr), 'port', client_port, 'ports', split_part(query, ' -- ', 2))), '[]')
            FROM pg_stat_activity
            WHERE application_name = '{OTHER}' AND usename <> current_user AND client_addr IS NOT NULL))::text"
    ))
}

/// Lists the subscriptions whose workers lack the guard.
pub(crate) fn unguarded_subscriptions() -> Query {
    Query(format!(
        "WITH worker AS MATERIALIZED (SELECT pid, pg_subscription.subname {WORKERS})
        SELECT coalesce(json_agg(subname), '[]')::text FROM worker WHERE {}",
        lacks_guard()
    ))
}

/// Ends the workers that have started before the server was given the guard. Their successors get
/// it, and first wait for the standbys.
pub(crate) fn renew_workers(guard_dir: &str) -> Statement {
    Statement(format!(
        "WITH worker AS MATERIALIZED (SELECT pid {WORKERS} AND backend_start < pg_conf_load_time()
            AND starts_with(current_setting('dynamic_library_path'), {}))
        SELECT pg_terminate_backend(pid) FROM worker WHERE {}",
        literal(&format!("{guard_dir}:")),
        lacks_guard()
    ))
}

/// Loads the libraries into this session alone. One that fails here would refuse every login, or
/// stop the replication.
pub(crate) fn try_guard(guard_dir: &str) -> Statement {
    let [guard, for_workers] =
        [GUARD, FOR_WORKERS].map(|name| literal(&format!("{guard_dir}/{name}.so")));
    Statement(format!("LOAD {guard}; LOAD {for_workers}"))
}

/// Replaces the configuration file with what `print` makes of `"$f"`, in one step and with its
/// owner and mode.
pub(super) fn rewrite(config_file: &str, print: &str) -> Statement {
    Statement(shell(&format!(
        r#"f=$(readlink -f {}) && [ -O "$f" ] && cp -p "$f" "$f.tenure" && {{ {print}; }} > "$f.tenure" && sync "$f.tenure" && mv "$f.tenure" "$f""#,
        quoted_for_shell(config_file)
    )))
}

/// The line that loads the guard where its files exist, and does nothing elsewhere.
pub(crate) fn guard_line(guard_dir: &str) -> String {
    format!("include_if_exists = '{guard_dir}/{GUARD}.conf'")
}

/// The line comes first, so that it never overrides a value of the operator's.
pub(crate) fn add_guard_line(config_file: &str, guard_dir: &str) -> Statement {
    let line = quoted_for_shell(&guard_line(guard_dir));
    rewrite(config_file, &format!(r#"echo {line} && cat "$f""#))
}

pub(crate) fn remove_guard_line(config_file: &str) -> Statement {
    let print = format!(r#"LC_ALL=C sed '/^include_if_exists.*\/{GUARD}[.]conf/d' "$f""#);
    rewrite(config_file, &print)
}

/// One transaction, which must not hang while no standby acknowledges.
fn without_waiting(statements: &str) -> Statement {
    Statement(format!(
        "SET LOCAL synchronous_commit = local; {statements}"
    ))
}

/// `ALTER SUBSCRIPTION` does the same, but only in the subscription's database, to which
/// `pg_hba.conf` need not admit the agent. Its worker sees the change with its next transaction.
fn set_commit(id: u32, value: &str) -> String {
    let value = literal(value);
    format!("UPDATE pg_subscription SET subsynccommit = {value} WHERE oid = {id}")
}

pub(crate) fn make_subscription_wait(id: u32, former: &str) -> Statement {
    without_waiting(&format!(
        "{}; ALTER ROLE CURRENT_USER SET {FORMER}{id} = {}",
        set_commit(id, "on"),
        literal(former)
    ))
}

/// A value that the operator has set since then stays.
pub(crate) fn restore_subscription(id: u32, former: &str) -> Statement {
    without_waiting(&format!(
        "{} AND subsynccommit = 'on'; ALTER ROLE CURRENT_USER RESET {FORMER}{id}",
        set_commit(id, former)
    ))
}

/// `verifier` stands for the password.
pub(crate) fn create_barrier_account(verifier: &str) -> Statement {
    without_waiting(&format!(
        "SET LOCAL pg_stat_statements.track_utility = off;
        DO $$BEGIN CREATE ROLE {BARRIER_USER}; EXCEPTION WHEN duplicate_object THEN NULL; END$$;
        ALTER ROLE {BARRIER_USER} LOGIN PASSWORD {}",
        literal(verifier)
    ))
}

pub(crate) fn drop_barrier_account() -> Statement {
    without_waiting(&format!("DROP ROLE IF EXISTS {BARRIER_USER}"))
}
