# The jobs of the parts `redis`, `mariadb` and `postgres`. Each needs `adopt` before it.

start_writer() { start_application writer tests/packages/trial-writer "$store" "$1" "${2:-$port}"; }
stop_writer() { stop_application writer; }

processes() { on "$1" "systemctl show --value -p MainPID ${2:-tenure-server tenure-agent}" | grep .; }
primary() { on "${1:-1}" "tenure primary $service" | grep -oP '10\.0\.0\.\K\d'; }
is_replaced() { primary $(($1 % 3 + 1)) | grep -vx "$1"; }
# The primary takes writes, and both replicas are in sync. There may be warnings.
is_settled() { grep -E "^$service +ok .* 2 of [0-9]+ replicas" <<< "$(on 1 'tenure status')"; }
# After a failover, Tenure limits further ones for a minute.
may_fail_over() { ! grep -q recent-failover <<< "$(on 1 'tenure status')"; }

# These ask the store on machine $1 itself.
redis_follows() { on "$1" 'redis-cli ROLE' | xargs | grep "^slave 10.0.0.$2 6379 connected"; }
redis_rows() { on "$1" 'redis-cli SCARD numbers'; }
redis_accounts() { on "$1" 'redis-cli ACL USERS'; }
redis_waits_for() { on "$1" 'redis-cli CONFIG GET min-replicas-to-write' | tail -n 1; }
sql() { on "$1" 'mariadb -N' <<< "$2"; }
mariadb_follows() { [ "$(on "$1" 'mariadb -Ee "SHOW SLAVE STATUS"' | grep -cE "Running: Yes|Host: 10.0.0.$2")" = 3 ]; }
mariadb_rows() { sql "$1" 'SELECT COUNT(*), SUM(number) FROM app.numbers'; }
mariadb_accounts() { sql "$1" 'SELECT user FROM mysql.user'; }
mariadb_waits_for() { sql "$1" 'SELECT @@rpl_semi_sync_master_enabled'; }

# Both other stores replicate from that of machine $1, and have its rows.
is_replicated() {
    local n
    for n in $(others "$1"); do
        "${store}_follows" "$n" "$1" && [ "$("${store}_rows" "$n")" = "$("${store}_rows" "$1")" ] || return
    done
}

warns_of_writer() { grep '10.0.0.100 write directly' <<< "$(on 1 'tenure status')"; }
move_writer() {
    [ "$store" != redis ] || await warns_of_writer
    stop_writer
    report 'adoption, until the applications move' "$counts" ' 0 refused, 0 lost'
    start_writer 1
}

adopt() {
    local commands
    start_writer 1 "$own_port"
    set_up move_writer
    stop_writer
    commands=$(for n in 1 2 3; do grep -c "^db-$n# " "$top/session"; done | paste -sd +)
    report adoption "$commands commands, $counts" '^3\+2\+2 .* 0 refused, 0 lost'
    report_check 'after the adoption'
}

# The guide's next step. A busy host makes disks and round trips slow, which is a warning.
report_check() {
    local findings
    findings=$(for n in 1 2 3; do on $n 'tenure check' 2>&1 || true; done |
        grep -vE '^OK|^WARNING .*(an fsync|a round trip) takes' | paste -sd ' ' || true)
    report "tenure check $1" "${findings:-no findings}" '^no findings$'
}

configuration() {
    on_each "find /etc/{tenure,redis,mysql,postgresql,systemd/system} /var/lib/tenure/agent/credentials.pem -type f \
        -printf '%u:%g %m %T@ ' -exec md5sum {} \;
        systemctl show -p Id,MainPID tenure-server tenure-agent tenure-proxy $unit"
}

repeat() {
    local changes
    # An agent adds a new server to its credentials within seconds, which would look like the work of the second run.
    await on_each "grep -c '^# server ' /var/lib/tenure/agent/credentials.pem | grep -qx 3"
    configuration > "$top/before"
    set_up
    configuration | diff "$top/before" - | tee "$top/changes" || true
    changes=$(grep -c '^[<>]' "$top/changes" || true)
    report 'second run' "$changes differences in files and PIDs, $(grep -c '^Nothing changed' "$top/session") machines say so" \
        '^0 .* 3 machines'
}

forbid_restarts() {
    local old units='tenure-server tenure-agent tenure-proxy'
    old=$(processes 2 "$units")
    printf '#!/bin/sh\nexit 101\n' | on 2 'install /dev/stdin /usr/sbin/policy-rc.d'
    on 2 'dpkg -i tenure_*.deb && rm /usr/sbin/policy-rc.d'
    report 'policy-rc.d forbids restarts' "$(processes 2 "$units" | grep -cxF "$old") of 3 processes kept" '^3'
}

# Installs release $1 of the package on one machine after the other.
install_release() {
    local n old
    for n in 1 2 3; do
        old=$(processes $n)
        on $n "tenure cluster may-stop --wait && dpkg -i $1/tenure_*.deb"
        # Both processes are new, and both run.
        [ "$(processes $n | grep -cvxF -e "$old" -e 0)" = 2 ]
    done
}

upgrade() {
    local before release moved=no
    before=$(primary)
    start_writer "$before"
    for release in 2 1 2; do install_release $release; done
    on 1 'tenure cluster finalize && tenure status --wait'
    stop_writer
    [ "$(primary)" = "$before" ] || moved=a
    report 'upgrade, back, upgrade, finalize' "$moved primary moved, $counts" '^no.* 0 refused, 0 lost'
}

# On a busy disk, a process is seconds older than the uptime that Redis reports. The agent must recognise it all the same,
# or it would not repair the file with the fence.
slow_start() {
    local n fence=/etc/redis/redis.conf.tenure
    n=$(others "$(primary)" | tail -n 1)
    on "$n" "install -D -m 644 /dev/stdin /run/systemd/system/$unit.service.d/slow.conf" << 'END'
[Service]
ExecPaths=/usr/bin
ExecStart=
ExecStart=/bin/sh -c 'sleep 5; exec redis-server /etc/redis/redis.conf --supervised systemd --daemonize no'
END
    on "$n" "systemctl daemon-reload && systemctl restart $unit"
    await redis_follows "$n" "$(primary)"
    on "$n" "truncate --size 0 $fence"
    await on "$n" "test -s $fence"
    report 'slow start of a replica' "$(on 1 'tenure status --wait' | sed -n 1p)" '^OK'
}

restart_service() {
    local old
    old=$(for n in 1 2 3; do processes $n "$unit"; done)
    start_writer "$(primary)"
    on 1 "tenure service restart $service"
    stop_writer
    report 'restart of all instances' \
        "$(for n in 1 2 3; do processes $n "$unit"; done | paste - <(echo "$old") | awk '$1 != $2' | wc -l) new processes, $counts" '^3 .* 0 lost'
}

reboot_each() {
    start_writer "$(primary)"
    for n in 1 2 3; do
        on $n 'tenure cluster may-stop --wait'
        on $n 'systemctl reboot' || true
        await is_off $n
        power_off $n
        boot $n
        # An agent that has not noticed the reboot resumes its membership, and the job would test only a restart.
        await on $n 'journalctl --boot --unit tenure-agent --grep "joined the cluster"'
    done
    # The health would warn of anything that waits for an operator.
    on 1 'tenure status --wait'
    stop_writer
    report 'reboot of each machine' "$counts" ' 0 lost'
}

lose_two_servers() {
    start_writer "$(primary)"
    for n in 2 3; do on $n 'systemctl stop tenure-server'; done
    # The outage lasts for several leases.
    sleep 5
    on 1 'tenure recover --yes' | tee "$top/recovery"
    for n in 2 3; do on $n "$(grep 'tenure join' "$top/recovery" | sed -n "$((n - 1))p")"; done
    on 1 'tenure status --wait'
    stop_writer
    report 'two servers lost, restored' "$counts" ' 0 refused, 0 lost'
    report_check 'after the restore'
}

# The writer stays in touch with the old primary. A second one shows what happens without the proxy.
partition() {
    local old
    await may_fail_over
    old=$(primary)
    start_writer "$old"
    [ "$port" = "$own_port" ] || start_application direct tests/packages/trial-writer "$store" "$old" "$own_port"
    cut_off "$old"
    await is_replaced "$old"
    reconnect "$old"
    await is_settled
    stop_writer
    report partition "db-$old cut off, db-$(primary) serves, $counts" "db-[^$old] serves.* 0 lost"
    if [ "$port" != "$own_port" ]; then
        stop_application direct
        report 'the same partition, past the proxy' "$counts"
    fi
}

kill_primary() {
    local old
    old=$(primary)
    start_writer "$old"
    on "$old" "systemctl kill --signal=SIGKILL $unit"
    await is_replaced "$old"
    await is_settled
    stop_writer
    report 'automatic failover' "db-$old killed, db-$(primary) serves, $counts" "db-[^$old] serves.* 0 lost"
}

# Prints how many transactions only the MariaDB of machine $1 has, and fails if there is none.
unreplicated() {
    local n best
    best=$(for n in $(others "$1"); do
        on "$n" 'mariadb -Ee "SHOW SLAVE STATUS"' | grep -oP 'Gtid_IO_Pos: .*-\K\d+'
    done | sort -n | tail -n 1)
    echo $(($(sql "$1" 'SELECT @@gtid_binlog_pos' | grep -oP '\d+$') - best)) | grep '^[1-9]'
}

crash_ahead() {
    local old ahead began took
    old=$(primary)
    start_writer "$old"
    cut_off "$old" 'tcp sport 3306'
    ahead=$(await unreplicated "$old")
    on "$old" "systemctl kill --signal=SIGKILL $unit"
    began=$SECONDS
    await is_replaced "$old"
    reconnect "$old"
    await mariadb_follows "$old" "$(primary)"
    await is_settled
    took=$((SECONDS - began))
    stop_writer
    await is_replicated "$(primary)"
    report crash "db-$old had $ahead unreplicated, is a replica with equal rows after $took s, $counts" ' 0 lost'
}

purge_managed() {
    local refusals
    start_writer "$(primary)"
    refusals=$(for n in 1 2 3; do attempt $n 'apt purge -y tenure'; done | grep -c '^exit [1-9].*tenure service leave')
    await is_settled
    stop_writer
    report 'purge while managed' "$refusals machines refuse, $counts" '^3 .* 0 refused, 0 lost'
}

# Reports whether the stores replicate from machine $1 as they would without Tenure.
report_plain() {
    local accounts
    await is_replicated "$1"
    accounts=$(for n in 1 2 3; do "${store}_accounts" $n; done | grep -ci tenure || true)
    report "$2" "2 replicas follow db-$1, which waits for $("${store}_waits_for" "$1"), $accounts accounts of Tenure, $counts" \
        'waits for 0, 0 accounts.* 0 refused, 0 lost'
}

leave() {
    local last
    # The configuration from before Tenure would fit db-1 anyway.
    [ "$(primary)" != 1 ] || on 1 "tenure switchover $service"
    await is_settled
    last=$(primary)
    start_writer "$last"
    follow operations/leave Uninstall
    stop_writer
    report leave "$counts" ' 0 refused, 0 lost'
    # The guide leaves this to the operator.
    [ "$store" != postgres ] || query "$last" 'ALTER ROLE tenure NOSUPERUSER'
    start_writer "$last" "$own_port"
    follow operations/leave 'Remove the package'
    stop_writer
    report_plain "$last" 'then purge'
    for n in $last $(others "$last"); do on "$n" "systemctl restart $unit"; done
    start_writer "$last" "$own_port"
    stop_writer
    report_plain "$last" 'then a restart of each store'
}
