# The machines of tests/packages/trial.

# Becomes process 1 of machine $1. The machine can set neither the clock nor a sysctl.
guest() {
    set -eu
    cd "$top/$1"
    mount -t overlay overlay -o "lowerdir=$debian,upperdir=upper,workdir=work,redirect_dir=on" root
    cd root
    mount -t proc proc proc
    mount --bind -o ro proc/sys proc/sys
    # An agent recognises a reboot by this id.
    cat /proc/sys/kernel/random/uuid > ../boot_id
    mount --bind ../boot_id proc/sys/kernel/random/boot_id
    # systemd gives the agent a /proc of its own, in which the id would be that of the host again.
    printf '[Service]\nBindReadOnlyPaths=/proc/sys/kernel/random/boot_id\n' |
        install -D -m 644 /dev/stdin usr/local/lib/systemd/system/tenure-agent.service.d/boot-id.conf
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t tmpfs -o mode=755 tmpfs dev
    cp -a /dev/{null,zero,full,random,urandom,tty} dev
    mkdir dev/pts dev/shm
    mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    mount --bind -o ro "$top/packages" mnt
    # All machines share this, as they would a repository of backups.
    mkdir -p "$top/shared" srv/shared
    mount --bind "$top/shared" srv/shared
    # Each part enables the databases that it needs.
    [ -e ../booted ] || find etc/systemd/system/*.wants -regextype egrep \
        -regex '.*/(redis|mariadb|postgresql|keepalived|etcd|patroni|prometheus)[^/]*' -delete
    touch ../booted
    echo "db-$1" > etc/hostname
    printf '10.0.0.%s db-%s\n' 1 1 2 2 3 3 | sed "s/10.0.0.$1/127.0.1.1/; 1i 127.0.0.1 localhost" > etc/hosts
    pivot_root . media
    umount -l /media
    mount --make-rshared /
    exec setpriv --bounding-set -sys_time,-sys_module,-sys_rawio,-syslog env -i container=trial /lib/systemd/systemd
}
export -f guest
export top debian

# Runs a line as root on machine $1, in the directory with the packages.
on() { nsenter -at "$(< "$top/$1/pid")" env -i PATH=/usr/sbin:/usr/bin HOME=/root PG="$PG" REDISCLI_AUTH=change-me bash -c "cd /mnt; $2"; }

on_each() {
    local n
    for n in 1 2 3; do on $n "$1" || return; done
}
others() { seq 3 | grep -vx "$1"; }

# Repeats a command until it succeeds, for two minutes at most.
await() {
    local until=$((SECONDS + 120))
    until "$@"; do
        [ $SECONDS -lt $until ] || return 1
        sleep 0.3
    done
}

is_up() {
    pgrep -P "$2" -x systemd > "$top/$1/pid" && on "$1" 'systemctl is-system-running' | grep -E 'running|degraded'
}
is_off() { grep -q 'populated 0' "$group/$1/cgroup.events"; }

# $host is the last part of the address, if that is not the number of the machine.
boot() {
    mkdir -p "$top/$1"/{upper,work,root} "$group/$1"
    ip netns add "db-$1"
    ip link add "db-$1" master deployment up type veth peer eth0 address "02:00:00:00:00:0$1" netns "db-$1"
    ip -n "db-$1" address add "10.0.0.${host:-$1}/24" dev eth0
    ip -n "db-$1" link set eth0 up
    (
        echo 0 > "$group/$1/cgroup.procs"
        exec nsenter "--net=/run/netns/db-$1" \
            unshare --fork --kill-child --pid --mount --uts --ipc --cgroup bash -c "guest $1"
    ) < /dev/null 3>&- &
    disown
    await is_up "$1" $!
}

power_off() {
    echo 1 > "$group/$1/cgroup.kill"
    await is_off "$1"
    find "$group/$1" -depth -type d -delete
    ip link delete "db-$1"
    ip netns delete "db-$1"
}

discard_machines() {
    for n in 1 2 3 4 5; do
        [ -d "$group/$n" ] || continue
        on $n 'journalctl --no-pager -o short-precise -u "tenure-*"' || true
        power_off $n
        rm -rf --one-file-system "${top:?}/$n"
    done
}

# Drops the packets between machine $1 and the other two, or only those that match $2. Applications still reach all three.
cut_off() {
    local peers
    peers=$(others "$1" | sed 's/^/10.0.0./' | paste -sd ,)
    on "$1" 'nft -f -' << EOF
table ip trial {
    chain input { type filter hook input priority 0; ip saddr { $peers } ${2:-} drop; }
    chain output { type filter hook output priority 0; ip daddr { $peers } ${2:-} drop; }
}
EOF
}
reconnect() { on "$1" 'nft delete table ip trial'; }

## The deployment before Tenure: db-1 is the primary. The others replicate from it, or are empty if $shape is `single`

is_replica() { [ "$1" != 1 ] && [ "$shape" = replicated ]; }

redis_deployment() {
    on "$1" 'systemctl enable redis-server'
    on "$1" 'cat >> /etc/redis/redis.conf && systemctl restart redis-server' << EOF
bind 10.0.0.${host:-$1} 127.0.0.1
requirepass change-me
masterauth change-me
$(! is_replica "$1" || echo replicaof 10.0.0.1 6379)
EOF
    ! is_replica "$1" || await on "$1" 'redis-cli ROLE | grep -x connected'
}

mariadb_deployment() {
    on "$1" 'systemctl enable mariadb mariadb.socket'
    on "$1" 'cat > /etc/mysql/mariadb.conf.d/60-deployment.cnf && systemctl restart mariadb' << EOF
[mariadbd]
bind-address = 10.0.0.${host:-$1}
skip-name-resolve
server-id = ${2:-$1}
log-bin = binlog
log-slave-updates
EOF
    if [ "$1" = 1 ]; then
        on 1 mariadb <<< "CREATE DATABASE app; CREATE TABLE app.numbers (number BIGINT PRIMARY KEY);
            GRANT ALL ON app.* TO app IDENTIFIED BY 'change-me';
            GRANT REPLICATION SLAVE ON *.* TO replica IDENTIFIED BY 'change-me'"
    elif is_replica "$1"; then
        on "$1" mariadb <<< "SET GLOBAL read_only = 1; CHANGE MASTER TO MASTER_HOST = '10.0.0.1', MASTER_USER = 'replica',
            MASTER_PASSWORD = 'change-me', MASTER_USE_GTID = slave_pos; START SLAVE"
        await on "$1" 'mariadb app -e "SELECT * FROM numbers"'
    fi
}

new_machines() {
    discard_machines
    for n in 1 2 3; do
        boot $n
        [ "$shape" = patroni ] || "${store}_deployment" $n
    done
    [ "$shape" != patroni ] || patroni_deployment
}
