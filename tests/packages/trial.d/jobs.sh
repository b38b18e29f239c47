# The jobs of the parts `redis-jobs`, `mariadb-jobs`, `redis-tls` and `mariadb-tls`. Each of the first two parts needs
# `from_one` before its other jobs.

has_started() { on 1 'tenure primary' > /dev/null 2>&1; }

# Restarts the database on db-1, and that on machine $1. A writer runs during each command, and another during each restart.
restart_after_step() {
    stop_writer
    echo "$counts" >> "$top/during-steps"
    if has_started; then
        await is_settled
        start_writer 1
    else
        on 1 'tenure status 2>&1 || true' >> "$top/statuses"
        start_writer only-1 "$own_port"
    fi
    for machine in $(printf '%s\n' 1 "$1" | sort -u); do
        on "$machine" "systemctl restart $unit"
        ! has_started || await is_settled
    done
    stop_writer
    echo "$counts" >> "$top/during-restarts"
    if has_started; then
        await is_settled
        on 1 'tenure service review'
        start_writer 1
    else
        start_writer only-1 "$own_port"
    fi
}

# Sums the writers' counts in a file.
total() { awk '{ a += $1; r += $4; l += $6 } END { print NR " writers, " a " writes answered, " r " refused, " l " lost" }' "$1"; }

from_one() {
    rm -f "$top"/during-* "$top/statuses"
    start_writer only-1 "$own_port"
    after_step=restart_after_step set_up
    stop_writer
    await is_replicated "$(primary)"
    report 'from one database to three, during the commands' "$(total "$top/during-steps")" ' 0 refused, 0 lost'
    report 'a restart after each command' "$(total "$top/during-restarts")" ' 0 lost'
    report 'the status before the start' "$(grep -c CRITICAL "$top/statuses" || true) CRITICAL, $(grep -oE '[0-9] of 3 adopted' "$top/statuses" | paste -sd /)" \
        '^0 CRITICAL, 1 of 3 adopted/2 of 3 adopted$'
    [ "$store" != mariadb ] || report 'armed after the start' "$(on_each 'cat /etc/mysql/mariadb.conf.d/zz-tenure.cnf' | grep -c read-only) machines" '^3'
    report_check 'after the installation'
}

failovers() { on 1 'tenure receipts --limit 32 --json' | grep '"cause"' | grep -cvE 'first|drain|switchover' || true; }

# Boots each machine that has shut down, until all three have. Prints how many were down at once, at most.
boot_in_turn() {
    local n left=(1 2 3) down most=0 until=$((SECONDS + 600))
    while [ ${#left[@]} -gt 0 ] && [ $SECONDS -lt $until ]; do
        down=()
        for n in "${left[@]}"; do ! is_off "$n" || down+=("$n"); done
        for n in "${down[@]}"; do
            # A real machine takes longer to boot than another needs to go down.
            sleep 8
            most=$(for m in 1 2 3; do ! is_off "$m" || echo; done | wc -l | awk -v most="$most" '{ print ($1 > most ? $1 : most) }')
            power_off "$n" >&2
            boot "$n" >&2
            mapfile -t left < <(printf '%s\n' "${left[@]}" | grep -vx "$n")
        done
        sleep 0.3
    done
    echo "$((3 - ${#left[@]})) rebooted, at most $most at once" > "$top/reboots"
}

patch_night() {
    local n before runs=()
    before=$(failovers)
    start_writer "$(primary)"
    for n in 1 2 3; do on $n "systemd-run $(block operations/patch 'Patch all machines' | grep ^tenure)"; done
    boot_in_turn
    on 1 'tenure status --wait'
    stop_writer
    report 'patch night with reboots' "$(< "$top/reboots"), $(($(failovers) - before)) failovers, $counts" \
        '^3 rebooted, at most 1 at once, 0 failovers.* 0 lost'
    start_writer "$(primary)"
    for n in 1 2 3; do
        on $n "tenure node patch -- systemctl restart $unit" &
        runs+=($!)
    done
    for n in "${runs[@]}"; do wait "$n"; done
    on 1 'tenure status --wait'
    stop_writer
    report 'patch night with restarts' "$(($(failovers) - before)) failovers, $counts" '^0 failovers.* 0 lost'
}

failed_patch() {
    report 'a patch fails' "$(attempt 2 'tenure node patch -- false')" '^exit 1.*keeps the lock'
    report 'the next machine' "$(attempt 3 'tenure node patch --deadline 3s -- touch /patched')" '^exit 1.*db-2 is being patched.*was not run'
    report 'a patch fails while a reboot is scheduled' \
        "$(attempt 2 'shutdown -r +600 && tenure node patch -- false')" '^exit 1.*has failed'
    on 2 'shutdown -c'
    report 'a patch breaks the proxy' \
        "$(attempt 2 'tenure node patch --deadline 12s -- systemctl stop tenure-proxy')" '^exit 1.*keeps the lock'
    on 2 'tenure node patch -- systemctl start tenure-proxy'
    on 3 '! test -e /patched && tenure status --wait'
}

replace_machine() {
    local commands
    [ "$(primary)" = 2 ] || on 1 'tenure switchover --to db-2'
    await is_settled
    report 'a living machine is not replaced' "$(attempt 1 'tenure invite server --replace db-3')" '^exit 1.*not dead'
    start_writer 1
    power_off 2
    rm -rf --one-file-system "${top:?}/2"
    await on 1 'tenure primary'
    boot 2
    "${store}_deployment" 2 12
    on 2 'hostname new-machine && echo change-me > /root/password && apt install -y ./tenure_*.deb'
    options=$([ "$store" = redis ] || echo --password-file /root/password) follow operations/replace-machine 'Replace a dead machine'
    commands=$(grep -c '^db-.# ' "$top/session")
    on 1 'tenure service review && tenure status --wait'
    stop_writer
    await is_replicated "$(primary)"
    report 'the machine of the primary dies, and is replaced' "$commands commands, $counts" '^2 commands.* 0 lost'
    report_check 'after the replacement'
}

holder() {
    local n
    for n in 1 2 3; do
        [ -d "$group/$n" ] && on $n 'ip address' | grep 10.0.0.50/ > /dev/null && echo $n && return
    done
    return 1
}

one_address() {
    local old
    on_each "$(block guides/keepalived 'Set it up' | grep -v '^#' | sed "s/:6380/:$port/" | paste -sd ';')"
    old=$(await holder)
    start_writer only-50
    power_off "$old"
    await holder
    boot "$old"
    await is_settled
    on "$(holder)" 'systemctl stop tenure-proxy'
    stop_writer
    on_each 'systemctl start tenure-proxy'
    report 'one address, through a dead machine and a dead proxy' "$counts" ' 0 lost'
    on 1 'tenure service review && tenure status --wait'
    report_check 'with keepalived'
}

# Gives machine $1 a certificate whose key only the database's group can read, and makes the database require TLS.
require_tls() {
    local owner=mysql directory=/etc/mysql/tls
    [ "$store" != redis ] || owner=redis directory=/etc/redis/tls
    openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj "/CN=db-$1" -addext "subjectAltName=IP:10.0.0.$1" \
        -addext basicConstraints=CA:FALSE -CA "$top/packages/ca.pem" -CAkey "$top/ca.key" \
        -keyout "$top/packages/key.pem" -out "$top/packages/cert.pem"
    on "$1" "install -D -g $owner -m 640 -t $directory key.pem cert.pem ca.pem"
    options="--tls-ca $directory/ca.pem --tls-cert $directory/cert.pem --tls-key $directory/key.pem"
    if [ "$store" = redis ]; then
        printf '%s\n' 'port 0' 'tls-port 6379' 'tls-replication yes' "tls-ca-cert-file $directory/ca.pem" \
            "tls-cert-file $directory/cert.pem" "tls-key-file $directory/key.pem" | on "$1" 'cat >> /etc/redis/redis.conf'
    else
        printf '%s\n' 'require-secure-transport = ON' "ssl-ca = $directory/ca.pem" "ssl-cert = $directory/cert.pem" \
            "ssl-key = $directory/key.pem" | on "$1" 'cat >> /etc/mysql/mariadb.conf.d/60-deployment.cnf'
    fi
    on "$1" "systemctl restart $unit"
}

adopt_with_tls() {
    local n options
    [ "$store" != redis ] || on 1 'redis-cli SADD numbers 1'
    openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=ca -keyout "$top/ca.key" -out "$top/packages/ca.pem"
    for n in 1 2 3; do require_tls $n; done
    set_up
    on 1 'tenure switchover'
    report 'adoption with TLS, and a switchover' "$(on 1 'tenure status --wait' | sed -n 1p)" '^OK'
    report_check 'with TLS'
}

# Two machines burn, one of them with the primary. Their successors have other addresses.
burn_two_machines() {
    local n tokens line
    [ "$(primary)" = 2 ] || on 1 'tenure switchover --to db-2'
    await is_settled
    start_writer 1
    # One after the other, a busy host would leave time for an ordinary failover in between.
    for n in 2 3; do echo 1 > "$group/$n/cgroup.kill"; done
    for n in 2 3; do power_off $n && rm -rf --one-file-system "${top:?}/$n"; done
    for n in 2 3; do
        host=2$n boot $n
        host=2$n "${store}_deployment" $n 2$n
        on $n "hostname new-$n && echo change-me > /root/password && apt install -y ./tenure_*.deb"
    done
    mapfile -t line < <(block guides/disaster-recovery 'Most servers are lost' | grep ^tenure)
    tokens=$(on 1 "${line[0]}" | tee -a /dev/stderr | grep -o 'tenure1-[^ ]*')
    for n in 2 3; do
        on $n "${line[1]/TOKEN/$(sed -n "$((n - 1))p" <<< "$tokens")} $([ "$store" = redis ] || echo --password-file /root/password)"
    done
    on 1 "${line[2]}"
    stop_writer
    report 'two machines burn, and are replaced at new addresses' "$counts" ' 0 lost'
    report_check 'after the recovery'
}

# What each of the three users can open outside its sandbox, and how systemd rates the sandboxes.
separate_users() {
    local user token files='/var/lib/tenure/server/access/ca.pem /var/lib/tenure/{agent,proxy}/credentials.pem /etc/tenure/*.{toml,password}'
    local password=' redis-server.password' helper=''
    [ "$store" = redis ] || password='' helper=' helper'
    opened() {
        on 1 "for file in $files; do runuser -u $1 -- test -r \$file -o -w \$file && echo \${file#/*/tenure/}; done
            runuser -u $1 -- test -w /run/tenure-helper/$service && echo helper; true" | grep -v adopted.toml | xargs
    }
    report 'tenure-proxy can open' "$(opened tenure-proxy)" "^proxy/credentials.pem agent.toml$password\$"
    report 'tenure-agent can open' "$(opened tenure-agent)" "^agent/credentials.pem agent.toml $service.password$helper\$"
    report 'tenure-server can open' "$(opened tenure-server)" '^server/access/ca.pem server.toml$'
    for user in server agent proxy; do
        report "exposure of tenure-$user" "$(on 1 "systemd-analyze security tenure-$user" | tail -n 1 | grep -oP '[0-9.]+ [A-Z]+')"
    done
    report 'a scheduled rehearsal' "$(attempt 1 "systemctl start tenure-rehearse@$service")" '^exit 0'
    token=$(on 1 'tenure invite server' | grep -o 'tenure1-[^ ]*')
    report 'replacing a server that has a quorum' "$(attempt 3 "tenure join $token --again")" 'part of a cluster that has a leader'
    # The server's user makes up an interrupted restore, whose end would move its files into a directory of root.
    on 3 "systemctl stop tenure-server; cp -a /var/lib/tenure/server /root/old; mkdir -m 700 /root/bait; cd /var/lib/tenure/server
        runuser -u tenure-server -- sh -c 'mkdir restored; ln -s /root/bait restored/earlier'"
    attempt 3 'tenure recover /root/old --directory' > /dev/null
    report 'files that tenure-server gets root to move' "$(on 3 'ls /root/bait | wc -l')" '^0$'
    on 3 'rm -r /var/lib/tenure/server/restored; systemctl start tenure-server'
    await is_settled
}
