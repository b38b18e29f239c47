# The part `patroni`. Its other jobs are those of postgres.sh.

patronictl() { on 1 "patronictl -c /etc/patroni/config.yml $1"; }
patroni_has() { patronictl list | grep "$1"; }
postmasters() { on_each 'head -n 1 /var/lib/postgresql/$PG/main/postmaster.pid'; }

# Debian's packages with their own configuration, in the synchronous mode. Patroni creates the clusters, and db-1 leads.
patroni_deployment() {
    local n
    printf 'ETCD_%s_CLIENT_URLS=http://10.0.0.1:2379\n' LISTEN ADVERTISE | on 1 'cat >> /etc/default/etcd && systemctl start etcd'
    for n in 1 2 3; do
        on $n 'pg_dropcluster $PG main && cd /etc/patroni && bash -e' << EOF
echo 'etcd3: { host: "10.0.0.1:2379" }' > dcs.yml
sed -i 's/loop_wait: 10/loop_wait: 2/; s/^#\(    synchronous_mode:\) false/\1 true/; s/^#\(      - host .*@NETWORK@\)/\1/' config.yml.in
pg_createconfig_patroni --hostip=10.0.0.$n --network=10.0.0.0/24 --port=5432 15 main
mv 15-main.yml config.yml
systemctl enable --now patroni
EOF
        await patroni_has 'db-1 .* Leader .* running'
    done
    for n in 2 3; do await postgres_follows $n 1; done
    await patroni_has 'Sync Standby'
    query 1 "CREATE USER app PASSWORD 'change-me'; CREATE TABLE numbers (number bigint PRIMARY KEY); GRANT ALL ON numbers TO app"
}

has_tenures_needs() {
    [ "$(query "$1" "SELECT current_setting('max_slot_wal_keep_size') <> '-1', count(*) FROM pg_hba_file_rules
        WHERE 'tenure' = ANY (user_name)")" = 't|2' ]
}

admit_tenure_through_patroni() {
    local lines
    lines=$(language=text block guides/postgres 'What each server needs')
    patronictl show-config | sed '/^  pg_hba:$/r '<(sed 's/^/  - /' <<< "$lines") | patronictl 'edit-config --force --replace -'
}

drop_patronis_slots() {
    local n statements
    for n in 1 2 3; do
        statements=$(on $n "$(quoted guides/patroni 'tenure check') 2>&1 || true" | tee -a /dev/stderr | sed -n 's/.*\(SELECT pg_drop\)/\1/p')
        query $n "$statements"
    done
}

take_over() {
    local page=(guides/patroni 'The steps') before n step
    before=$(postmasters)
    start_writer only-1 "$own_port"
    type_block 1 "${page[@]}" 1
    admit_tenure_through_patroni
    for n in 1 2 3; do await has_tenures_needs $n; done
    for step in 2 3 4; do type_block 1 "${page[@]}" $step; done
    has_no_more_blocks "${page[@]}" 4
    report 'Patroni is stopped' "$(on_each 'pgrep -cf "bin/[p]atroni " || true' | paste -sd +) Patronis, $(postmasters | grep -cxF "$before") servers kept running" \
        '^0\+0\+0 Patronis, 3 '
    set_up
    drop_patronis_slots
    stop_writer
    report 'take-over' "$(postmasters | grep -cxF "$before") servers kept running, $counts" '^3 .* 0 refused, 0 lost'
    report 'slots of Patroni' "$(for n in 1 2 3; do query $n "SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE 'db%'"; done | paste -sd +)" \
        '^0\+0\+0$'
    report_check 'after the take-over'
}
