# shellcheck shell=bash disable=SC2034  # machine.sh reads the variables.

DRIVER=redis PORT=6379 SETTINGS='' INCREMENT='INCR counter' READ='GET counter'

client() { redis-cli -h "$HOST" -p "$1"; }
create_store() {
    printf '%s\n' "bind $HOST" 'repl-diskless-sync-delay 0' > redis.conf
    start_store
}
start_store() { redis-server "$PWD/redis.conf" >> store.log 2>&1 & store=$!; }
crash_store() { kill -KILL $store; wait $store || true; }
create_counter() { client "$PROXY_PORT" <<< 'SET counter 0' | grep -x OK; }
