# shellcheck shell=bash disable=SC2154,SC2034  # tests/packages/trial sets and reads the variables.
# The jobs of the part `playbook`: packaging/ansible on five machines, each with Redis and PostgreSQL.

# Ansible takes this for ssh. It ignores the options, and fails as ssh does while a machine is off.
fake_ssh() {
    local pid
    pid=$(< "$top/${*: -2:1}/pid") && [ -e "/proc/$pid" ] || return 255
    nsenter -at "$pid" env -i PATH=/usr/sbin:/usr/bin HOME=/root sh -c "${*: -1}"
}

# The last part of the address of machine $1.
host_of() { cat "$top/$1/host" 2> /dev/null || echo "$1"; }

# Runs the playbook $1, and keeps the recap.
play() {
    local n
    export -f fake_ssh
    printf '#!/bin/bash\nfake_ssh "$@"\n' | install /dev/stdin "$top/ssh"
    {
        echo '[tenure]'
        for n in 1 2 3 4 5; do echo "db-$n ansible_host=$n tenure_address=10.0.0.$(host_of $n)"; done
        cat << EOF
[tenure_monitors]
db-5
[all:vars]
ansible_ssh_executable=$top/ssh
ansible_ssh_args=
ansible_ssh_transfer_method=piped
ansible_pipelining=true
ansible_user=root
ansible_python_interpreter=/usr/bin/python3
tenure_cluster=prod-1
tenure_package=$(echo "$top"/packages/tenure_*.deb)
tenure_secret=a secret that was made in advance
tenure_backup_passphrase=six words that nobody would guess
tenure_database_password=a-password-for-the-agent
tenure_prometheus_user=root
tenure_patch_command=touch /root/patched
EOF
    } > "$top/inventory.ini"
    ansible-playbook -v -i "$top/inventory.ini" "packaging/ansible/$1" < /dev/null 2>&1 | tee "$top/played"
}
changed_machines() { sed -n '/^PLAY RECAP/,$p' "$top/played" | grep -P 'changed=[1-9]' | cut -d ' ' -f 1 | paste -sd ' '; }

# What the operator's own roles do. The databases listen at any address, so that they can follow a new one.
databases() {
    [ "${2:-}" = has-redis ] || redis_deployment "$1"
    postgres_deployment "$1"
    on "$1" 'sed -i "s/^bind 10.*/bind 0.0.0.0/" /etc/redis/redis.conf &&
        sed -i "s/10.0.0.[0-9]*/*/" /etc/postgresql/$PG/main/conf.d/deployment.conf &&
        systemctl restart redis-server postgresql@$PG-main && mkdir -p /etc/prometheus /etc/cron.d'
}

start_writers() {
    start_application redis tests/packages/trial-writer redis 1 6380
    start_application postgres tests/packages/trial-writer postgres 1 5433
}
all_in_sync() { [ "$(on 2 'tenure status' | grep -cE '^(redis|postgres)-server +ok .* 4 of [0-9]+ replicas')" = 2 ]; }
report_writers() {
    local of_redis
    await all_in_sync
    stop_application redis
    of_redis=$counts
    stop_application postgres
    on 2 'tenure status' || true
    report "$1" "$2; Redis: $of_redis; PostgreSQL: $counts" "$3.* 0 lost.* 0 lost"
}

first_run() {
    local n began
    for n in 1 2 3; do databases $n has-redis; done
    for n in 4 5; do boot $n && databases $n; done
    on 1 'redis-cli SET before Tenure'
    query 1 'INSERT INTO numbers VALUES (1)'
    began=$SECONDS
    play site.yml
    start_writers
    report_writers 'first run' "$((SECONDS - began)) s, primaries $(primaries)" 'primaries 1 1'
    await on 3 'ls /var/lib/tenure/backups/*.backup'
    on 5 'cd /etc/prometheus && cat tenure-scrape.yml && test -s tenure-alerts.yml'
    report_check 'after the first run'
    on 4 'systemctl disable redis-server'
    report 'a database that does not start at boot' "$(on 4 'tenure check' | grep -c 'does not start at boot' || true) finding" '^1 '
    on 4 'systemctl enable redis-server'
}

primaries() { for service in redis-server postgres-server; do primary 2; done | paste -sd ' '; }

second_run() {
    start_writers
    play site.yml
    report_writers 'second run' "changed: [$(changed_machines)]" '^changed: \[\].* 0 refused'
}

# Terraform makes machine $1 anew, with empty databases.
rebuild() {
    power_off "$1"
    rm -rf --one-file-system "${top:?}/$1"
    # The deployment of machine 1 would create the application's data.
    host=$1 && boot "$1" && is_rebuilt=1 databases "$1"
    play site.yml
}

rebuild_first() {
    on 2 'tenure switchover redis-server --to db-2 && tenure switchover postgres-server --to db-2'
    start_writers
    rebuild 1
    report_writers 'a rebuilt first machine' "changed: [$(changed_machines)]" '^changed: \[db-1\]'
    report_check 'after the rebuild'
}

rebuild_primary() {
    start_writers
    rebuild 2
    report_writers 'a rebuilt primary' "changed: [$(changed_machines)]" '^changed: \[db-2\]'
    on 2 'tenure receipts && tenure service review redis-server && tenure service review postgres-server'
}

change_address() {
    start_writers
    on 3 'tenure node patch --reboots -- true'
    power_off 3
    echo 33 > "$top/3/host"
    host=33 boot 3
    play site.yml
    report_writers 'a new address' "$(on 2 'tenure raft status' | grep -c 10.0.0.33:7400) server at the new address" '^1 '
    report_check 'after the new address'
}

# A machine's reboot ends its namespaces, so the trial must switch it on again.
switch_on_again() {
    local n
    while [ ! -e "$top/patched" ]; do
        for n in 1 2 3 4 5; do
            if is_off $n; then power_off $n && host=$(host_of $n) boot $n; fi
        done
        sleep 0.5
    done
}

patch_all() {
    local began=$SECONDS n code=0 switching
    start_writers
    switch_on_again &
    switching=$!
    play patch.yml || code=$?
    touch "$top/patched"
    wait $switching
    report_writers 'a patch night' "exit $code, $(for n in 1 2 3 4 5; do on $n 'ls /root/patched'; done | wc -l) machines in $((SECONDS - began)) s" \
        '^exit 0, 5 '
    on 2 'tenure history --limit 80'
}
