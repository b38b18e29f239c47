# The jobs of the part `postgres-site`: one PostgreSQL with all that a production site has. db-4 has no Tenure. It runs the
# publisher and the slot's consumer, and restores the backup at the end. Each job needs `build_site` before it.
# shellcheck shell=bash disable=SC2154  # The trial sets those variables.

site_data=/var/lib/postgresql/$PG/main
as_postgres() { on "$1" 'cd / && runuser -u postgres -- bash -e' <<< "$2"; }

# The tablespace and the WAL lie on mount points.
site_machine() {
    on "$1" 'bash -e' << 'END'
for disk in space wal; do
    install -d -o postgres "/var/disks/$disk" "/srv/$disk"
    echo "/var/disks/$disk /srv/$disk none bind" >> /etc/fstab
    mount "/srv/$disk"
done
install -d -o postgres -m 700 /srv/space/main /srv/shared/repository
printf '%s\n' '[global]' repo1-path=/srv/shared/repository start-fast=y compress-type=lz4 \
    '[main]' pg1-path=/var/lib/postgresql/$PG/main > /etc/pgbackrest.conf
END
}

site_server() {
    local tls=/etc/postgresql/tls
    openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj "/CN=db-$1" -addext "subjectAltName=IP:10.0.0.$1" \
        -addext basicConstraints=CA:FALSE -CA "$top/packages/ca.pem" -CAkey "$top/ca.key" \
        -keyout "$top/packages/key.pem" -out "$top/packages/cert.pem"
    on "$1" "install -D -g postgres -m 640 -t $tls key.pem cert.pem ca.pem && systemctl stop $unit"
    as_postgres "$1" "mv $site_data/pg_wal /srv/wal/main && ln -s /srv/wal/main $site_data/pg_wal"
    on "$1" 'cat > /etc/postgresql/$PG/main/conf.d/site.conf' << END
ssl = on
ssl_cert_file = '$tls/cert.pem'
ssl_key_file = '$tls/key.pem'
shared_preload_libraries = pg_stat_statements
wal_level = logical
archive_mode = on
archive_command = 'pgbackrest --stanza=main archive-push %p'
restore_command = 'pgbackrest --stanza=main archive-get %f %p'
END
    on "$1" "sed -i '/10.0.0.0/s/^host /hostssl /' /etc/postgresql/$PG/main/pg_hba.conf && systemctl start $unit"
}

publish() { query 4 'INSERT INTO orders SELECT FROM generate_series(1, 100)'; }
has_all_orders() { [ "$(query "$1" 'SELECT count(*), sum(id) FROM orders')" = "$(query 4 'SELECT count(*), sum(id) FROM orders')" ]; }
has_layout() {
    on "$1" "[ \$(realpath $site_data/pg_wal) = /srv/wal/main ] && [ \$(realpath $site_data/pg_tblspc/*) = /srv/space/main ]"
}

# Reports whether every instance has all rows and its layout, after the change $1. $counts are those of the writer.
report_site() {
    local n whole=0
    await is_settled
    stop_writer
    await is_replicated "$(primary)"
    publish
    for n in 1 2 3; do
        if await has_all_orders $n && has_layout $n; then whole=$((whole + 1)); fi
    done
    report "$1" "$whole instances are whole, $counts" '^3 .* 0 lost'
}

build_site() {
    local n options='--tls-ca /etc/postgresql/tls/ca.pem'
    openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=ca -keyout "$top/ca.key" -out "$top/packages/ca.pem"
    boot 4
    postgres_deployment 4
    for n in 1 2 3 4; do site_machine $n; done
    for n in 1 2 3; do site_server $n; done
    query 4 "ALTER SYSTEM SET wal_level = logical; CREATE USER app REPLICATION PASSWORD 'change-me';
        CREATE TABLE orders (id serial PRIMARY KEY); GRANT SELECT ON orders TO app; CREATE PUBLICATION orders FOR TABLE orders"
    on 4 "systemctl restart $unit"
    as_postgres 1 'pgbackrest --stanza=main stanza-create'
    query 1 "CREATE EXTENSION pg_stat_statements; CREATE TABLESPACE space LOCATION '/srv/space/main';
        ALTER TABLE numbers SET TABLESPACE space; CREATE TABLE orders (id int PRIMARY KEY) TABLESPACE space;
        CREATE UNLOGGED TABLE cache AS SELECT 1 AS one; ALTER USER app REPLICATION;
        SELECT pg_create_logical_replication_slot('changes', 'test_decoding');
        CREATE SUBSCRIPTION orders CONNECTION 'host=10.0.0.4 user=app password=change-me dbname=postgres' PUBLICATION orders"
    on 4 "systemd-run -E PGPASSWORD=change-me pg_recvlogical -h 10.0.0.1 -U app -d postgres -S changes --start -f /root/changes"
    # The findings about the table and the slot are what this site is to hear.
    type_lines 1 "$(block "$guide" 'Set it up' | grep -v 'tenure status')"
    await is_settled
    start_writer 1
    as_postgres 1 'pgbackrest --stanza=main backup'
    report_site 'two copies with a tablespace and a WAL disk'
    report "the agent's password" "$(query 1 "SELECT count(*) FROM pg_stat_statements WHERE query LIKE '%tenure%change' || '-me%'") statements show it" '^0 '
}

move_site() {
    local code=0
    start_writer 1
    on 1 "tenure switchover $service" > "$top/refusal" 2>&1 || code=$?
    report 'a switchover that would lose something' \
        "exit $code, it names $(grep -oE 'public.cache|slot changes' "$top/refusal" | sort -u | paste -sd ,)" '^exit 1, .*cache,slot changes'
    on 1 "tenure switchover $service --discard unlogged_tables,slots"
    report_site 'a switchover that accepts it'
    await query 1 "SELECT 1 / (count(*) = 0)::int FROM pg_replication_slots WHERE slot_name = 'changes'"
}

crash_site() {
    local old
    old=$(primary)
    start_writer "$old"
    on "$old" "kill -KILL \$(head -n 1 $site_data/postmaster.pid)"
    await is_replaced "$old"
    report_site 'a crash'
    on 1 'tenure receipts && tenure service review'
}

lower_limit() {
    local n
    start_writer "$(primary)"
    on_each 'echo "max_connections = 80" >> /etc/postgresql/$PG/main/conf.d/site.conf'
    on 1 "tenure service restart $service"
    report 'max_connections' "$(for n in 1 2 3; do query $n 'SHOW max_connections'; done | paste -sd ' ')" '^80 80 80$'
    report_site 'a restart for a lower limit'
}

# The backup is from before all of the changes above.
restore_site() {
    local n orders
    n=$(primary)
    orders=$(query 4 'SELECT count(*), sum(id) FROM orders')
    as_postgres "$n" 'pgbackrest --stanza=main check'
    on 4 "systemctl stop $unit"
    as_postgres 4 "find $site_data -mindepth 1 -delete && pgbackrest --stanza=main --archive-mode=off restore"
    on 4 "systemctl start $unit"
    await query 4 'SELECT 1 / (NOT pg_is_in_recovery())::int'
    local restored=differ
    [ "$(postgres_rows 4) $(query 4 'SELECT count(*), sum(id) FROM orders')" != "$(postgres_rows "$n") $orders" ] || restored='are equal'
    report 'a restore on a machine without Tenure' "the rows $restored" 'are equal'
    report 'the site at the end' "$(on 1 'tenure service review > /dev/null; tenure status --wait' | sed -n 1p)" '^OK'
}
