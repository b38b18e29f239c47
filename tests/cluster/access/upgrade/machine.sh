# shellcheck shell=bash
# What tests/cluster/access/upgrade.rs does on machine $N, whose address is $HOST. The shell ends at the first failed command.
#
# The script of a database adds create_store, start_store, crash_store, create_counter and `client PORT`, and sets DRIVER,
# PORT, SETTINGS, and the statements INCREMENT and READ.

umask 077
export TENURE_DIR=~/tenure PATH=~/bin:$PATH:/usr/sbin
mkdir ~/tenure ~/bin
cd ~/tenure || exit
echo change-me > password
PROXY_PORT=7000 preference=$((400 - 100 * N))

# The test has the timeout.
await() { until "$@"; do sleep 0.3; done; }

# `refused TEXT COMMAND...` checks that the command fails, and says why.
refused() {
    if "${@:2}" > ~/refusal 2>&1; then return 1; fi
    cat ~/refusal
    grep -q "$1" ~/refusal
}

## Tenure's processes

use() { ln -sf ~/"$1"/tenure ~/bin/tenure; }
use old

start_server() { "${1:-tenure}" server >> server.log 2>&1 & server=$!; }
start_agent() { "${1:-tenure}" agent >> agent.log 2>&1 & agent=$!; }
stop_server() { kill $server; wait $server; }
kill_server() { kill -KILL $server; wait $server || true; }
stop_agent() { kill -USR2 $agent; wait $agent; }
lose_server() { kill_server; rm -r server server.toml; }

# On a busy machine, a restart can outlast the default lease, and a stall the default election. `tests/packages/trial` uses the
# defaults.
set_timing() { echo "timing = { heartbeat = '500ms', election_min = '2s', election_max = '2500ms' }" >> server.toml; }
has_three_voters() { [ "$(tenure status --json | grep -c '"voter": true')" = 3 ]; }
add_services() {
    await has_three_voters
    tenure cluster set fast_heartbeat=500ms fast_lease=10s agent_grace=60s replica_grace=60s stuck_after=60s switchover=20s
    tenure service add db kind=primary replicas=2 mode=strict
    tenure service add files kind=copies copies=3 write_min=2
}

configure_agent() {
    cat >> agent.toml << END
[[services]]
name = "db"
driver = "$DRIVER"
endpoint = "$HOST:$PORT"
preference = $preference
settings = { connect_within = '5s', answer_within = '5s', probe_every = '1s'${SETTINGS:+, $SETTINGS} }

[[services]]
name = "files"
driver = "files"
endpoint = "$HOST:7440"
settings.directory = "$PWD/files"

[[proxies]]
service = "db"
listen = "$HOST:$PROXY_PORT"
END
}
agent_is_heard() { tenure cluster export | grep "db-$N .*preference = $preference"; }

# What a package does, in the order of docs/operations/upgrade.md. The new preference proves that the leader has heard the
# new agent.
replace_with() {
    tenure cluster may-stop --wait
    use "$1"
    stop_server
    start_server
    sed -i "s/preference = $preference/preference = $((preference + 1))/" agent.toml
    preference=$((preference + 1))
    stop_agent
    start_agent
    await agent_is_heard
    test "/proc/$server/exe" -ef ~/"$1"/tenure -a "/proc/$agent/exe" -ef ~/"$1"/tenure
}

proxy_process() { pgrep -f "tenure proxy .*$TENURE_DIR/"; }
proxy_is_current() { [ "/proc/$(proxy_process)/exe" -ef ~/bin/tenure ]; }
proxy_serves() { client $PROXY_PORT <<< "$READ" | grep -x '[0-9]*'; }
# The agent starts a proxy of its own version.
restart_proxy() {
    local old
    old=$(proxy_process)
    kill "$old"
    await test ! -e "/proc/$old/exe"
    await proxy_is_current
    await proxy_serves
}

# An agent goes on without a file that it cannot read, and only its log says so.
has_read_every_file() { if grep -iE 'cannot read|damaged|format version' agent.log; then return 1; fi; }

## The cluster

epoch() { tenure primary db | grep -oP 'epoch \K\d+'; }
# It ends before the test's timeout, so that it can say what is wrong.
await_ok() { tenure status --wait --deadline 50s; }
has_left_epoch() { [ "$(epoch)" -gt "$1" ]; }
is_primary() { tenure primary db | grep "node $1"; }
has_level() { tenure cluster versions --json | grep "^  \"feature_level\": $1,"; }
# While the versions differ, the health may rightly be a warning.
is_settled() { tenure status | grep -E '^db +ok .* 2 of 2 replicas.* yes'; }
lead() { tenure cluster may-stop --wait; tenure raft transfer --to "$1"; await is_settled; }
# The command also exits with 1 if the receipt is late.
switch_to() { tenure switchover db --to "$1" || is_primary "$1"; await is_settled; }
reminds_to_finalize() { tenure status | grep upgrade-not-finalized; }
finalize() { await reminds_to_finalize; tenure cluster finalize | grep 'is finalized'; }

put_file() { echo "$1" | tenure copies put "$1" - --service files; }
has_file() { tenure copies get "$1" - --service files | grep -x "$1"; }
back_up() { tenure backup "$1.backup" --passphrase-file password; }
drill() { tenure recover "$1.backup" --passphrase-file password --drill; }

## The load: one connection through this machine's proxy, which counts. All its replies and errors go to ~/answers.

write_once() { await proxy_serves; client $PROXY_PORT <<< "$INCREMENT" >> ~/answers 2>&1; }
start_load() {
    write_once
    touch ~/writing
    while [ -e ~/writing ]; do echo "$INCREMENT" && sleep 0.05; done | client $PROXY_PORT >> ~/answers 2>&1 &
    load=$!
}
await_writes() {
    local wanted=$(($(wc -l < ~/answers) + 5))
    until [ "$(wc -l < ~/answers)" -ge $wanted ]; do
        kill -0 $load || { tail ~/answers && return 1; }
        sleep 0.1
    done
}
stop_load() { rm ~/writing; wait $load; }
has_counted() { [ "$(client "$PORT" <<< "$READ")" = "$1" ]; }

## The release in a cluster that is finalized

# After a kill, only the log has the new level. The old server stops at that entry, or the others refuse it first.
old_server_is_refused_after_a_kill() {
    tenure cluster may-stop --wait
    kill_server
    : > server.log
    start_server ~/old/tenure
    await grep 'feature level' server.log
    kill $server || true
    wait $server || true
    start_server
    tenure cluster may-stop --wait
}

old_server_is_refused_after_a_stop() {
    stop_server
    refused 'newer version' timeout 30 ~/old/tenure server
    start_server
}

names_an_old_agent() { tenure status | grep agent-too-old; }
old_agent_is_refused() {
    stop_agent
    start_agent ~/old/tenure
    await grep 'this agent is too old' agent.log
    await names_an_old_agent
    stop_agent
    start_agent
    restart_proxy
    tenure cluster may-stop --wait
}
