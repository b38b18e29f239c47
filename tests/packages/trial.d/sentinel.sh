# The part `sentinel`. Its other jobs are those of stores.sh, and queues.sh sets the Sentinels up.

# The text of the file $1 in the output of the import.
imported() { sed -n "/^# ==== $1 ====\$/,/^# ==== /p" "$top/imported" | grep -v '^# ==== ' | grep .; }
redis_processes() { for n in 1 2 3; do processes $n redis-server; done; }
sentinel_ports() { for n in 1 2 3; do sentinel $n 'GET-MASTER-ADDR-BY-NAME mymaster' | paste -sd :; done | sort -u | xargs; }
sentinel_ports_name() { [ "$(sentinel_ports)" = "$1" ]; }

move_from_sentinel() {
    local page=(guides/sentinel 'Move from Sentinel') fill="s/SERVICE/$service/" before n
    start_sentinels
    await sentinel_is_settled
    before=$(redis_processes)
    start_writer only-1 "$own_port"
    on_each 'apt install -y ./tenure_*.deb'

    type_block 1 "${page[@]}" 1
    cp "$top/session" "$top/imported"
    imported topology.toml > "$top/packages/topology.toml"
    fill='s/cluster apply/& --yes/' type_block 1 "${page[@]}" 2
    for n in 1 2 3; do
        fill="$fill; s/NODE/node-10-0-0-$n/; s/# On that node/# On machine $n/" type_block 1 "${page[@]}" 3
        imported "agent-node-10-0-0-$n.toml" | sed -n '/^\[\[services\]\]/,$p' | on $n 'cat >> /etc/tenure/agent.toml'
        on $n "echo change-me | install -g tenure-proxy -m 640 /dev/stdin /etc/tenure/$service-password"
    done
    type_block '1 2 3' "${page[@]}" 4
    fill="$fill; s/NODE/node-10-0-0-1/" type_block 1 "${page[@]}" 5
    for n in 1 2 3; do
        imported "server-$n.toml" | on $n 'cat >> /etc/tenure/server.toml'
        fill="s/--id ID/--id $n/" type_block $n "${page[@]}" 6
    done
    type_lines 1 "$(quoted guides/sentinel 'tenure resume')"
    await sentinel_ports_name "10.0.0.1:$port"
    stop_writer
    on 1 'tenure status --wait'
    report 'move from Sentinel' "$(redis_processes | grep -cxF "$before") Redis processes kept, $counts" '^3 .* 0 refused, 0 lost'
    report_check 'after the move'
}

# The next job demands a health without warnings.
review_failover() { on 1 'tenure receipts && tenure service review'; }

# A Sentinel that has come back at boot would hold the port, and name the port of Redis itself.
follow_sentinel_port() {
    await sentinel_ports_name "10.0.0.$(primary):$port"
    report 'after the reboots' "$(on_each 'pgrep -c redis-sentinel || true' | paste -sd +) Sentinels run, the port names $(sentinel_ports)" '^0\+0\+0 '
}
