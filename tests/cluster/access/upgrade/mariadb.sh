# shellcheck shell=bash disable=SC2034  # machine.sh reads the variables.

DRIVER=mysql PORT=3306 SETTINGS="password_file = '$PWD/password'"
READ='SELECT n FROM app.counter;'
INCREMENT="UPDATE app.counter SET n = n + 1; $READ"

client() {
    mariadb --no-defaults --host "$HOST" --port "$1" --user app --password=change-me --skip-column-names --unbuffered \
        --skip-reconnect
}
create_store() {
    sed "s|@ADDRESS@|$HOST|; s|@N@|$N|; s|@DIRECTORY@|$PWD|" "$EXAMPLES/my.cnf" > my.cnf
    mariadb-install-db --defaults-file=my.cnf --user="$(id -un)" --skip-test-db > store.log
    start_store
    await mariadb-admin --no-defaults --socket=mysql.sock ping
    mariadb --no-defaults --socket=mysql.sock < "$EXAMPLES/accounts.sql"
}
start_store() { mariadbd --defaults-file=my.cnf --user="$(id -un)" >> store.log 2>&1 & store=$!; }
crash_store() { kill -KILL $store; wait $store || true; }
create_counter() {
    client "$PROXY_PORT" <<< 'CREATE DATABASE app; CREATE TABLE app.counter (n INT PRIMARY KEY) SELECT 0 AS n'
}
