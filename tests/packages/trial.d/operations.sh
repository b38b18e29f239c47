# The jobs of the part `operations`. Each needs `adopt` before it, and `move_server` needs `add_machine`.

# Ends the writer once the health is OK. Its figures must match $2.
report_writer() {
    on 1 'tenure status --wait'
    stop_writer
    report "$1" "$counts" "$2"
}
report_unnoticed() { report_writer "$1" ' 0 refused, 0 lost'; }
# A change of primary ends the writer's connection.
report_moves() { report_writer "$1" ' 0 lost'; }
make_primary() { [ "$(primary)" = "$1" ] || on 1 "tenure switchover --to db-$1" && await is_settled; }
# Runs the lines $2 in the home of a user of machine $1.
as_ann() { on "$1" "su - ann -c 'bash -e'" <<< "${2//TOKEN/$(latest_token)}"; }

let_in() {
    local lines
    on_each 'useradd -m ann'
    type_block 1 operations/access 'Let a person in'
    as_ann 2 "$(block operations/access 'Let a person in' 2)"
    # A second address of this machine stands for the tunnel.
    type_block 1 operations/access 'Let a person in'
    on 3 'systemd-run --unit tunnel systemd-socket-activate -l 127.0.0.1:7400 /lib/systemd/systemd-socket-proxyd 10.0.0.2:7400'
    as_ann 3 "$(block guides/servers 'Work from far away' | grep -v ^ssh)"
    on 3 'systemctl stop tunnel'
    type_block 1 operations/access 'Take access away'
    report 'a revoked user' "$(attempt 3 "su - ann -c 'tenure status'")" '^exit [1-9].*revoked'

    on 1 'cd && rm -f ./*.pem'
    fill='s/^/cd; /' type_block 1 operations/access 'Let a program in'
    on 1 "cd && $(quoted operations/access 'tenure access renew')"
    on 1 'cd && rm ./*.pem && tenure invite user shop --role operator'
    run_block 1 guides/security Programs
    lines=$(fill='/^go /d; s|python3 |timeout 5 &/usr/share/doc/tenure/examples/|' block guides/programs 'From Python or Go')
    report 'the client in Python' "$(attempt 1 "cd && $lines")" '^exit 124.* serves in epoch'
    fill='s/^/cd; /' type_block 1 guides/envoy 'In a secure cluster'
    fill='s/^openssl.*/& -passout pass:change-me/; s/^/cd; /' type_block 1 guides/web-ui 'Use a browser certificate'
    report 'the web UI with that certificate' \
        "$(attempt 1 'cd && curl -sL -o /dev/null -w %{http_code} --cacert ca.pem --cert-type P12 --cert browser.p12:change-me https://10.0.0.1:7400')" '200$'
    report 'tenure ui' "$(attempt 1 "timeout 3 $(block guides/web-ui 'Open the web UI')")" '^exit 124.*http://'
}

servers_up() { on 3 'promtool query instant http://127.0.0.1:9090 "up{job=\"tenure\"}"' | grep -c '=> 1 '; }
all_are_scraped() { [ "$(servers_up)" = 3 ]; }

set_up_alerts() {
    type_block 1 operations/alerts 'Set up alerts'
    run_block 3 operations/alerts 'Set up alerts' 2
    language=yaml block operations/alerts 'Set up alerts' | on 3 'cat > /etc/prometheus/prometheus.yml'
    type_lines 3 "$(quoted operations/alerts systemctl)"
    await all_are_scraped
    # What cron will run. Prometheus must still be able to read the file.
    on 3 'cut -d " " -f 3- /etc/cron.d/tenure-prometheus | sh && systemctl restart prometheus'
    await all_are_scraped
    report 'alerts, after a renewal' "$(servers_up) servers up, $(on 3 'stat -c %U /etc/prometheus/tenure.pem') owns the key" '^3 .* prometheus owns'
    on 3 'systemctl stop prometheus'
}

back_up() {
    local n
    run_block 1 operations/backup 'Back up Tenure'
    for n in 2 3; do on 1 'cat /root/passphrase' | on $n 'cat > /root/passphrase'; done
    for n in 1 2 3; do run_block $n operations/backup 'Back up Tenure' 2; done
    await on_each 'ls /var/lib/tenure/backups/*.backup'
    run_block 2 operations/backup 'Test a backup'
    type_lines 1 "$(fill='s|FILE|/root/by-hand.backup|' quoted operations/backup 'tenure backup')"
    report 'backups and a drill' "$(on 1 'tenure status --wait' | sed -n 1p)" '^OK'
}

allow_for_slow_network() {
    local page=(operations/timing 'Allow for a slow network') n
    start_writer 1
    type_block 1 "${page[@]}"
    for n in 1 2 3; do
        language=toml block "${page[@]}" | on $n 'cat >> /etc/tenure/server.toml'
        on $n 'tenure cluster may-stop --wait && systemctl restart tenure-server'
    done
    type_lines 1 "$(quoted operations/timing 'tenure resume')"
    report_unnoticed 'longer timeouts'
}

change_settings() {
    local undo='tenure cluster apply --yes /root/before.toml && tenure status --wait'
    make_primary 1
    start_writer 1
    on 1 'tenure cluster export > /root/before.toml && tenure node set db-2 zone=b && tenure node set db-3 zone=c'
    type_block 1 operations/settings Zones
    type_block 1 operations/settings 'Change settings'
    type_block 1 operations/settings 'Limit replication lag'
    run_block 1 operations/settings 'Use a topology file'
    type_block '1 2 3' operations/settings Reload
    fill="s/mysql-server/$service/" type_block 1 operations/timing 'Lengthen the lease'
    type_block 1 operations/switchover 'Move a primary'
    await is_settled
    type_block 1 operations/switchover 'Balance the primaries'
    type_block 1 operations/timing 'Name an outage objective'
    type_block 1 operations/settings 'Change the mode'
    on 1 "$undo"
    type_block 1 operations/timing 'Shorten the lease'
    on 1 "$undo"
    report_moves 'settings and switchovers'
}

hold_back() {
    make_primary 1
    start_writer 1
    type_block 1 operations/pause 'Pause automatic failover'
    type_block 1 operations/pause 'Pin a node'
    on 1 'tenure node unpin db-1'
    type_block 1 operations/pause 'Keep a long-absent node out'
    type_block 1 operations/patch 'Restart an agent'
    report_unnoticed 'pauses, pins and a restart of the agent'
    start_writer 1
    type_block 1 operations/patch 'Take a node out of service'
    type_lines 1 "$(quoted operations/patch 'tenure node activate')"
    type_block 1 operations/patch 'Take a node out of service' 2
    type_lines 1 "$(quoted operations/patch 'tenure node activate')"
    make_primary 1
    type_block 1 operations/rebuild-replica 'Rebuild a replica'
    run_block 1 operations/status 'Report a bug'
    type_block 1 operations/rehearse 'Rehearse on a schedule'
    await is_settled
    type_block 1 guides/production 'Rehearse a failover'
    report_moves 'a drain, maintenance, a rebuilt replica and a rehearsal'
}

restore_data() {
    local page=(operations/restore-data 'Restore a backup of a database') n
    make_primary 1
    on 1 "redis-cli SET restored yes && redis-cli --rdb /root/dump.rdb && redis-cli SET restored no"
    type_block 1 "${page[@]}"
    on 1 "systemctl stop $unit && install -o redis -g redis /root/dump.rdb /var/lib/redis && systemctl start $unit"
    # The first command only shows the loss.
    fill='1s/$/ || true/' type_block 1 "${page[@]}" 2
    await is_settled
    await is_replicated 1
    report 'a backup of Redis is restored' "$(on_each 'redis-cli GET restored' | xargs)" '^yes yes yes$'
    # That ends the warnings about the saved writes.
    for n in 2 3; do on $n 'systemctl restart tenure-agent'; done
    on 1 'tenure service review && tenure status --wait'
}

new_machine() {
    [ ! -d "$group/4" ] || power_off 4
    rm -rf --one-file-system "${top:?}/4"
    boot 4
    on 4 'apt install -y ./tenure_*.deb'
}

add_machine() {
    local page=(guides/proxy 'Run a proxy beside the application')
    start_writer 1
    new_machine
    shape=single redis_deployment 4
    type_block 1 operations/one-to-three 'Add a replica later'
    await redis_follows 4 "$(primary)"
    fill='s/--abandon/& --yes/' type_block 1 operations/one-to-three 'Remove a replica'
    report_unnoticed 'a replica is added and removed'

    new_machine
    fill='2i # On the new machine' type_block 1 "${page[@]}"
    fill=s/PASSWORD/change-me/ type_block '1 2 3' guides/proxy 'Give the proxy a Redis login'
    { language=toml block "${page[@]}" && language=toml block guides/proxy 'Give the proxy a Redis login'; } | on 4 'cat >> /etc/tenure/agent.toml'
    on 4 'echo change-me | install -g tenure-proxy -m 640 /dev/stdin /etc/tenure/proxy.password'
    type_block 4 "${page[@]}" 2
    report 'a proxy beside the application' "$(attempt 4 'redis-cli SET greeting hello')" '^exit 0, OK$'
    on 4 'systemctl stop tenure-agent tenure-proxy'
    on 1 'tenure node remove app-1'

    new_machine
    fill='s/ web-2//' type_block 1 guides/peers 'Services of equal peers'
    type_lines 4 "$(quoted guides/peers 'tenure join')"
    on 4 'touch /srv/ready && systemd-run python3 -m http.server 8080 --directory /srv'
    language=toml block guides/peers 'Services of equal peers' | on 4 'cat >> /etc/tenure/agent.toml'
    type_lines 4 "$(quoted guides/peers systemctl)"
    report 'a peer' "$(await on 1 'tenure status | grep -E "^web .*(web-1|1 of 1)"')" '^web'
    on 4 'systemctl stop tenure-agent'
    on 1 'tenure service instance remove web web-1 && tenure service remove web && tenure node remove web-1'
}

has_servers() { grep "servers: $1 of $1 up" <<< "$(on 1 'tenure status')"; }

move_server() {
    start_writer 1
    new_machine
    type_block 1 operations/servers 'Add a server'
    await has_servers 4
    on 4 'systemctl stop tenure-server && ip address add 10.0.0.44/24 dev eth0 &&
        echo 10.0.0.44 > /etc/tenure/address && systemctl start tenure-server'
    fill='s/move 2/move 4/; s/10\.0\.1\.2/10.0.0.44/g' type_block 1 operations/servers "Change a server's address"
    await has_servers 4
    on 4 'systemctl stop tenure-server && cp -a /var/lib/tenure/server /srv/tenure && rm -r /var/lib/tenure/server &&
        sed -i s,/var/lib/tenure/server,/srv/tenure, /etc/tenure/server.toml'
    printf '[Service]\nReadWritePaths=/srv/tenure\n' |
        on 4 'install -D -m 644 /dev/stdin /etc/systemd/system/tenure-server.service.d/data.conf && systemctl daemon-reload'
    type_block 4 operations/servers 'Move a data directory'
    await has_servers 4
    fill='s/remove 2/remove 4/' type_block 1 operations/servers 'Remove or replace a server'
    report_unnoticed 'a server is added, moved and removed'
    power_off 4
}

rotate_ca() {
    start_writer 1
    fill='2d' type_block 1 guides/security 'Rotate the CA'
    # It refuses until every node has renewed its certificate.
    fill='1d' await type_block 1 guides/security 'Rotate the CA'
    report_unnoticed 'the CA is rotated'
}

upgrade_by_page() {
    local n
    start_writer 1
    for n in 1 2 3; do fill='s|install \./|install -y ./2/|' type_block $n operations/upgrade 'Upgrade Tenure'; done
    for n in 1 2 3; do fill='s|\./tenure_OLD|-y ./1/tenure_*|' type_block $n operations/upgrade 'Go back'; done
    type_block 1 operations/upgrade Finalize
    report_unnoticed 'upgrade, back and finalize, as the page says'
    type_block '1 2 3' operations/upgrade 'Upgrade the proxies'
    on 1 'tenure status --wait'
}

leave_locally() {
    local first
    first=$(primary)
    start_writer "$first"
    on_each 'systemctl stop tenure-server'
    fill='s/--local/& --yes/' type_block "$first $(others "$first")" operations/leave 'If a node does not finish'
    stop_writer
    report_plain "$first" 'leave without the servers'
}
