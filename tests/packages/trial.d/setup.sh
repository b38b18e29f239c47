# The jobs of the part `setup`.

# Prints the exit code and the output of a command on machine $1, on one line.
attempt() {
    local output code=0
    output=$(on "$1" "$2" 2>&1) || code=$?
    echo "exit $code, ${output//$'\n'/ }"
}

# What machine 1 has, except for the logs and caches of other packages.
inventory() {
    on 1 'find / -xdev \( -path /var/log -o -path /var/cache -o -path /var/lib/apt -o -path "*/tmp" \) -prune -o -print
        cat /etc/passwd /etc/group; systemctl list-units --all --plain --no-legend "tenure*"; pgrep -a tenure || true' | sort
}

# Somebody gives up after the first machine.
purge_unused() {
    local left
    inventory > "$top/before"
    on 1 'apt install -y ./tenure_*.deb && tenure init prod-1 --address 10.0.0.1 --adopt'
    on 1 'systemctl enable --now tenure-rehearse@redis-server.timer && tenure service leave --yes && apt purge -y tenure'
    left=$(inventory | comm -13 "$top/before" - | grep -v '^/var/lib/tenure/' | xargs)
    # A template of redis.conf may still include Tenure's file, and Redis would not start without it.
    report 'one machine installed, left, purged' "left: $left" '^left: /etc/redis/redis.conf.tenure /var/lib/tenure$'
    on 1 'rm -r /var/lib/tenure'
}

# Debian's rpm runs the package's scripts as any other does, but it cannot resolve the dependencies.
rpm_on_debian() {
    local old
    on 1 'rpm --install --nodeps 1/tenure-*.rpm && tenure init prod-1 --address 10.0.0.1 --adopt'
    old=$(processes 1)
    on 1 'rpm --upgrade --nodeps 2/tenure-*.rpm && rpm --verify --nodeps tenure'
    report 'RPM installed and upgraded' "$(processes 1 | grep -cvxF -e "$old" -e 0) processes restarted" '^2 '
    on 1 'tenure service leave --yes && rpm --erase tenure'
    report 'RPM removed' "$(attempt 1 'pgrep -a tenure || command -v tenure')" '^exit 1, $'
}

mistakes() {
    local command
    on 1 'apt install -y ./tenure_*.deb && useradd -m alice'
    report 'address 0.0.0.0' "$(attempt 1 'tenure init prod-1 --address 0.0.0.0')" '^exit [1-9].*no machine can connect'
    report 'init without root' "$(attempt 1 'su - alice -c "tenure init prod-1 --address db-1"')" '^exit [1-9].*sudo'
    on 1 'tenure init prod-1 --address db-1 --adopt'
    for command in status adopt 'service leave --yes'; do
        report "$command without root" "$(attempt 1 "su - alice -c 'tenure $command'")" '^exit [1-9].*sudo'
    done
}

# systemd names a task after the caller and its socket's count of connections. So one agent's first call to a second
# database gets the name of its first call to the first one, which is still running here.
two_helpers() {
    local call='IO::Socket::UNIX->new("/run/tenure-helper/$_") or die $!'
    on 1 'apt install -y ./tenure_*.deb && systemctl start tenure-helper@{one,two}.socket'
    on 1 "perl -MIO::Socket::UNIX -e '@calls = map { $call } qw(one two); sysread \$calls[1], \$_, 1'"
    await on 1 'systemctl is-active tenure-helper@two.socket'
    report 'two tasks of the helper with one name' "$(attempt 1 "perl -MIO::Socket::UNIX -e '$call for two'")" '^exit 0'
    on 1 'systemctl stop tenure-helper@{one,two}.socket'
}

# Machine 2 has the host name of machine 1. All addresses are host names.
same_host_name() {
    local invite token
    on_each 'apt install -y ./tenure_*.deb'
    on 1 'tenure init prod-1 --address db-1 --adopt'
    on 2 'hostname db-1.rack2'
    for invite in 'tenure invite node' 'tenure invite node db-1' 'cat /etc/tenure/join-token'; do
        token=$(attempt 1 "$invite" | tee "$top/refusal" | grep -o 'tenure1-[^ ]*' | tail -n 1) &&
            attempt 2 "tenure join $token --address db-2 --adopt" > "$top/refusal"
        report "same host name, $invite" "$(< "$top/refusal")" '^exit [1-9].*--replace'
    done
    on 2 "tenure join $token --address db-2 --adopt --name db-2"
    on 3 "tenure join $token --address db-3 --adopt"
    await is_settled
    report_check 'with host names'
    report 'with --name, the first db-1 asks for the primary' \
        "$(attempt 1 "tenure --credentials /var/lib/tenure/agent/credentials.pem primary $service")" '^exit 0.*10\.0\.0\.1'
}
