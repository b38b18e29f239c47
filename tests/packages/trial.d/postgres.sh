# The jobs of the part `postgres`, beside those of stores.sh. Each but `lack_setting` needs `adopt` before it.

query() { on "$1" 'cd / && runuser -u postgres -- psql -XAtq -v ON_ERROR_STOP=1' <<< "$2"; }
postgres_follows() { query "$1" 'SELECT status, sender_host FROM pg_stat_wal_receiver' | grep -x "streaming|10.0.0.$2"; }
postgres_rows() { query "$1" 'SELECT count(*), sum(number) FROM numbers'; }
# The standbys go on replicating with the agent's account, so only a superuser counts.
postgres_accounts() { query "$1" 'SELECT rolname FROM pg_roles WHERE rolsuper'; }
postgres_waits_for() { query "$1" "SELECT count(*) FROM pg_stat_replication WHERE sync_state <> 'async'"; }

postgres_deployment() {
    local data=/var/lib/postgresql/$PG/main
    # The cluster in the Debian root would give all machines the same system identifier.
    [ "$1${is_rebuilt:-}" = 1 ] || is_replica "$1" || on "$1" 'pg_dropcluster $PG main && pg_createcluster $PG main'
    on "$1" 'cat > /etc/postgresql/$PG/main/conf.d/deployment.conf' << EOF
listen_addresses = '10.0.0.${host:-$1}'
wal_log_hints = on
EOF
    on "$1" 'echo "max_slot_wal_keep_size = 1GB" > /etc/postgresql/$PG/main/conf.d/slots.conf'
    on "$1" 'cat >> /etc/postgresql/$PG/main/pg_hba.conf' << EOF
host postgres app,tenure 10.0.0.0/24 scram-sha-256
host replication replica,tenure 10.0.0.0/24 scram-sha-256
EOF
    ! is_replica "$1" || on "$1" "cd / && rm -r $data && PGPASSWORD=change-me runuser -u postgres -- \
        pg_basebackup --host 10.0.0.1 --username replica --pgdata $data --write-recovery-conf --checkpoint fast"
    on "$1" 'systemctl daemon-reload && systemctl enable --now postgresql'
    await query "$1" 'SELECT 1'
    [ "$1${is_rebuilt:-}" != 1 ] || query 1 "CREATE USER app PASSWORD 'change-me'; CREATE USER replica REPLICATION PASSWORD 'change-me';
        CREATE TABLE numbers (number bigint PRIMARY KEY); GRANT ALL ON numbers TO app"
    ! is_replica "$1" || await postgres_follows "$1" 1
}

lack_setting() {
    local file=/etc/postgresql/$PG/main/conf.d/slots.conf init code=0
    init=$(block "$guide" 'Set it up' | grep 'tenure init')
    on 1 "apt install -y ./tenure_*.deb && mv $file /root && systemctl reload $unit"
    on 1 "$init" | tee "$top/refusal" || code=$?
    report 'adoption without max_slot_wal_keep_size' "exit $code, $(grep -c '^CRITICAL.*max_slot_wal_keep_size' "$top/refusal") finding names it" \
        '^exit 1, 1 '
    on 1 "mv /root/slots.conf $file && systemctl reload $unit"
}

loads_guard() { query "$1" 'SHOW session_preload_libraries' | grep tenure_guard; }

# The older package is this one without the guard's files. Only a missing library could refuse a login.
guard_comes_and_goes() {
    local n=3 without
    await loads_guard 1
    await loads_guard $n
    on $n 'dpkg-deb -R tenure_*.deb /root/older && cd /root && rm -r older/usr/lib/tenure &&
        sed -i "s/^Version:.*/Version: 0.3.0-1/" older/DEBIAN/control && dpkg-deb -Znone -b older older.deb && dpkg -i older.deb'
    without=$(query $n "SELECT 'a login with [' || current_setting('session_preload_libraries') || ']'")
    on $n 'dpkg -i tenure_*.deb && rm -r /root/older /root/older.deb'
    await loads_guard $n
    await is_settled
    report 'the commit guard' "$without after a downgrade, and the guard after the upgrade" '^a login with \[\] '
}

switch_over() {
    local old
    old=$(primary)
    start_writer "$old"
    on 1 "tenure switchover $service"
    await is_settled
    stop_writer
    await is_replicated "$(primary)"
    report switchover "from db-$old to db-$(primary), $counts" "to db-[^$old].* 0 lost"
}

# Prints the status codes of a health path on the primary, and then on the other two machines.
codes() {
    local n first
    first=$(primary)
    for n in $first $(others "$first"); do
        on "$n" "exec 5<> /dev/tcp/127.0.0.1/7420 && printf 'OPTIONS $1 HTTP/1.0\r\n\r\n' >&5 && head -n 1 <&5" | cut -d ' ' -f 2
    done | paste -sd /
}
has_codes() { [ "$(codes "$1")" = "$2" ]; }

health_paths() {
    local path
    on_each "sed -i '1i listen = \"127.0.0.1:7420\"' /etc/tenure/agent.toml && systemctl restart tenure-agent"
    await has_codes /sync 503/200/200
    report "Patroni's health paths" "$(for path in / '/replica?lag=16MB' /async /read-only; do echo "$path $(codes "$path")"; done | paste -sd ' ')" \
        '^/ 200/503/503 /replica.* 503/200/200 /async 503/503/503 /read-only 200/200/200$'
}

# The primary has WAL that no standby has, so it can return only by a rewind or a copy.
power_cut() {
    local old began took
    await may_fail_over
    old=$(primary)
    start_writer "$old"
    cut_off "$old" 'tcp sport 5432'
    query "$old" 'SET synchronous_commit = local; CREATE TABLE unreplicated ()'
    power_off "$old"
    await is_replaced "$old"
    began=$SECONDS
    boot "$old"
    await postgres_follows "$old" "$(primary)"
    await is_settled
    took=$((SECONDS - began))
    stop_writer
    await is_replicated "$(primary)"
    report 'power cut' "db-$old is a standby with equal rows $took s after its boot began, $(kept_data "$old"), $counts" 'by a rewind.* 0 lost'
    on 1 'tenure status; tenure receipts && tenure service review'
}

# The old primary opens as a standby only after the helper has ended its recovery in single-user mode.
crash_in_batch() {
    local old
    await may_fail_over
    old=$(primary)
    start_writer "$old"
    query "$old" "CREATE TABLE batch (n int); BEGIN; $(printf 'SAVEPOINT one; INSERT INTO batch VALUES (1); %.0s' {1..100})
        CHECKPOINT;
        \\! kill -KILL \$(head -n 1 /var/lib/postgresql/$PG/main/postmaster.pid)" || true
    await is_replaced "$old"
    await postgres_follows "$old" "$(primary)"
    await is_settled
    stop_writer
    report 'a crash in a batch' "$(on "$old" 'journalctl -u tenure-agent | grep -c single-user') recovery ended, $counts" '^1 .* 0 lost'
    # Its unit was still starting. systemd would have asked for a smart shutdown, in which the server can hang.
    report 'the stop for that recovery' \
        "$(on "$old" 'grep -c "received smart shutdown" /var/log/postgresql/postgresql-$PG-main.log' || true) smart shutdowns" '^0 '
    on 1 'tenure receipts && tenure service review'
}

# A copy of all data leaves the former directory beside the new one.
kept_data() { on "$1" 'test -e /var/lib/postgresql/$PG/main.tenure-old' && echo 'by a copy' || echo 'by a rewind'; }

# The copy needs the helper's network, and its right to stop the unit.
rebuild_standby() {
    local n
    n=$(others "$(primary)" | tail -n 1)
    start_writer "$(primary)"
    on 1 "tenure service reseed $service --from db-$(primary) --only db-$n --accept-loss"
    await on "$n" 'test -e /var/lib/postgresql/$PG/main.tenure-old'
    await postgres_follows "$n" "$(primary)"
    await is_settled
    stop_writer
    await is_replicated "$(primary)"
    report 'a standby is rebuilt' "$counts" ' 0 refused, 0 lost'
}

# The fence of the hand-over needs the helper while systemd is shutting down.
reboot_primary() {
    local old before
    old=$(primary) before=$(failovers)
    start_writer "$old"
    on "$old" 'systemctl --no-block reboot' || true
    await is_off "$old"
    power_off "$old"
    boot "$old"
    await postgres_follows "$old" "$(primary)"
    await is_settled
    stop_writer
    report "reboot of the primary's machine" "from db-$old to db-$(primary), $(($(failovers) - before)) failovers, $counts" \
        "to db-[^$old], 0 failovers.* 0 lost"
}

# Restarts all three machines at once, after they have run the command $2, if there is one.
restart_all() {
    local n first
    start_writer "$(primary)"
    if [ $# = 2 ]; then
        for n in 1 2 3; do on $n "$2" || true; done
        for n in 1 2 3; do await is_off $n; done
    fi
    for n in 1 2 3; do power_off $n; done
    for n in 1 2 3; do boot $n; done
    await is_settled
    stop_writer
    first=$(primary)
    await is_replicated "$first"
    report "$1" "db-$first serves without an operator, $counts" ' 0 lost'
    on 1 'tenure receipts && tenure service review'
}
reboot_all() { restart_all 'reboot of all machines' 'systemctl --no-block reboot'; }
power_cut_of_all() { restart_all 'power cut of all machines'; }

# The peak counts the program's own pages too, of which a debug build has many more.
agent_memory() {
    local n
    for n in 1 2 3; do
        report "the agent on db-$n" "$(on $n "cd /proc/$(processes $n tenure-agent) && stat -c 'user %U,' . && cat status" | awk '
            /^user/ { printf "%s", $0 }
            /^(VmHWM|VmRSS|RssAnon)/ { printf " %s %d MB", $1, $2 * 1024 / 1e6 }')" '^user tenure-agent, VmHWM: [1-3]?[0-9] MB'
    done
}
