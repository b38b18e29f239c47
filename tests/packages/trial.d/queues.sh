# The jobs of the part `queues`. Both systems get the same applications, from queues/, and the same events.

tenure_primary() { primary; }
tenure_is_settled() { is_settled; }
tenure_switch() { on 1 "tenure switchover $service"; }
tenure_upgrade() { install_release $(($1 % 2 + 1)); }

sentinel() { on "$1" "env -u REDISCLI_AUTH redis-cli -p 26379 SENTINEL $2"; }
sentinel_primary() { sentinel "${1:-1}" 'GET-MASTER-ADDR-BY-NAME mymaster' | grep -oP '10\.0\.0\.\K\d'; }
sentinel_is_settled() {
    local n first
    first=$(sentinel_primary) || return
    for n in $(others "$first"); do redis_follows "$n" "$first" || return; done
    for n in 1 2 3; do
        [ "$(sentinel_primary $n)" = "$first" ] && sentinel $n 'CKQUORUM mymaster' | grep '^OK 3' || return
    done
}
sentinel_begins() { sentinel 1 'FAILOVER mymaster' | grep -x OK; }
sentinel_has_replaced() { sentinel_primary | grep -vx "$1"; }
sentinel_switch() {
    local old
    old=$(sentinel_primary)
    await sentinel_begins
    await sentinel_has_replaced "$old"
}
# Without the reset, systemd refuses the sixth start within 10 s, which a fast machine reaches.
sentinel_upgrade() { on_each 'systemctl reset-failed redis-sentinel && systemctl restart redis-sentinel'; }

stall_replicas() {
    local n replicas
    replicas=$(others "$("${system}_primary")")
    for n in $replicas; do on "$n" 'systemctl kill --signal=SIGSTOP redis-server'; done
    sleep 7
    for n in $replicas; do on "$n" 'systemctl kill --signal=SIGCONT redis-server'; done
}

jobs_done() { cat "$top/$system"/*.done | wc -l; }
has_done() { [ "$(jobs_done)" -ge "$1" ]; }

# Repeats the event $3, which is called $2, $1 times. In between, the system recovers and the workers do some jobs.
events() {
    local round
    echo "$2" > "$top/$system/phase.new"
    mv "$top/$system"/phase{.new,}
    for round in $(seq "$1"); do
        echo "--- $(date +%T) $2 $round"
        "$3" "$round"
        await "${system}_is_settled"
        await has_done $(($(jobs_done) + 10))
    done
}

# $1 is the system, and $2 the aim, if it has one.
run_queues() {
    local system=$1 began=$SECONDS name figures
    await "${system}_is_settled"
    start_application queues tests/packages/trial.d/queues/run.py "$system" "$top/$system"
    events 20 switchovers "${system}_switch"
    events 10 upgrades "${system}_upgrade"
    events 10 stalls stall_replicas
    stop_application queues
    report "under $system" "20 switchovers, 10 upgrades and 10 stalls in $((SECONDS - began)) s"
    while read -r name figures; do report "$name under $system" "$figures" "${@:2}"; done <<< "$counts"
}

under_tenure() {
    set_up
    run_queues tenure ' 0 lost.* 0 workers ended'
}

# Two settings shorten the run. By default, the old primary waits 5 s for its full copy, and Sentinel waits 3 minutes before
# it corrects a replica that follows the wrong instance.
start_sentinels() {
    on_each 'redis-cli CONFIG SET repl-diskless-sync-delay 0'
    for n in 1 2 3; do
        on $n 'cat > /etc/redis/sentinel.conf && systemctl restart redis-sentinel' << EOF
dir /var/lib/redis
sentinel monitor mymaster 10.0.0.1 6379 2
sentinel auth-pass mymaster change-me
sentinel failover-timeout mymaster 10000
EOF
    done
}

under_sentinel() {
    start_sentinels
    run_queues sentinel
}
