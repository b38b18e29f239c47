# shellcheck shell=bash disable=SC2034  # machine.sh reads the variables.

PATH=/usr/lib/postgresql/15/bin:$PATH
DRIVER=postgres PORT=5432
SETTINGS="password_file = '$PWD/password', start = ['sh', '-c', 'echo > $PWD/starts']"
INCREMENT='UPDATE counter SET n = n + 1 RETURNING n;' READ='SELECT n FROM counter;'

client() { PGPASSWORD=change-me psql -XAtq -v ON_ERROR_STOP=1 --host "$HOST" --port "$1" --username tenure postgres; }
create_store() {
    initdb data --username tenure --pwfile password --auth scram-sha-256 --no-sync > store.log
    printf '%s\n' "listen_addresses = '$HOST'" "unix_socket_directories = ''" 'max_slot_wal_keep_size = 1GB' \
        'wal_log_hints = on' 'shared_buffers = 16MB' >> data/postgresql.conf
    printf 'host %s tenure 127.0.0.0/8 scram-sha-256\n' postgres replication >> data/pg_hba.conf
    # pg_ctl would take the server out of the process group, with which the test ends everything.
    mkfifo starts
    while read -r; do postgres -D "$PWD/data" < /dev/null & done <> starts >> store.log 2>&1 &
    echo > starts
    await pg_isready --host "$HOST"
}
# The agent starts a server that has crashed.
start_store() { await pg_isready --host "$HOST"; }
crash_store() { kill -KILL "$(head -n 1 data/postmaster.pid)"; }
create_counter() { client "$PROXY_PORT" <<< 'CREATE TABLE counter AS SELECT 0 AS n'; }
