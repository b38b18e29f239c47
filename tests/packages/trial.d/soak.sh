# The job of the part `soak`. This file builds the cluster, and soak/run.py runs the load, the faults and the oracles.

add_mariadb() {
    local n
    for n in 1 2 3; do mariadb_deployment $n; done
    on_each 'echo change-me | tenure adopt --port 3306 --password-file /dev/stdin'
}

add_postgres() {
    local n
    for n in 1 2 3; do postgres_deployment $n; done
    on_each 'echo change-me | tenure adopt --port 5432 --password-file /dev/stdin'
}

# Adds the service $1, which has the driver of the same name, at the port $2.
add_copies() {
    local n
    on 1 "tenure service add $1 kind=copies"
    for n in 1 2 3; do
        on 1 "tenure access set node db-$n allow=$1"
        on $n 'cat >> /etc/tenure/agent.toml && systemctl restart tenure-agent' << END

[[services]]
name = "$1"
driver = "$1"
endpoint = "10.0.0.$n:$2"
settings.directory = "/var/lib/tenure/agent/$1"
END
    done
}

# Each peer answers a connection with the name of its machine. The proxies at port 8081 lead to them.
add_peers() {
    local n
    on 1 'tenure service add web kind=peers'
    for n in 1 2 3; do
        on 1 "tenure access set node db-$n allow=web"
        on $n 'install /dev/stdin /usr/local/bin/web' << END
#!/usr/bin/perl
use IO::Socket::INET;
\$SIG{PIPE} = "IGNORE";
my \$port = IO::Socket::INET->new(LocalAddr => "10.0.0.$n:8080", Listen => 64, ReuseAddr => 1) or die \$!;
while (my \$client = \$port->accept) { print \$client "db-$n" }
END
        on $n 'cat > /etc/systemd/system/web.service && systemctl enable --now web' << 'END'
[Service]
ExecStart=/usr/local/bin/web
[Install]
WantedBy=multi-user.target
END
        on $n 'cat >> /etc/tenure/agent.toml && systemctl restart tenure-agent' << END

[[services]]
name = "web"
driver = "peer"
endpoint = "10.0.0.$n:8080"
settings.check = "tcp"

[[proxies]]
service = "web"
role = "peer"
listen = "10.0.0.$n:8081"
END
    done
}

# The program sends its epoch and the time to the oracle, ten times a second.
add_program() {
    local n token
    on 1 'tenure service add cron kind=primary stateless=true'
    for n in 1 2 3; do
        token=$(on 1 "tenure invite node cron-$n --services cron")
        on $n "tenure join $token --out /etc/tenure/cron.pem"
        on $n 'install /dev/stdin /usr/local/bin/scheduler' << 'END'
#!/bin/bash
while sleep 0.1; do echo "$TENURE_EPOCH $EPOCHREALTIME" > /dev/udp/10.0.0.100/9000; done
END
        on $n 'cat > /etc/systemd/system/tenure-run.service && systemctl enable --now tenure-run' << 'END'
[Unit]
StartLimitIntervalSec=0
[Service]
ExecStart=/usr/bin/tenure run cron --credentials /etc/tenure/cron.pem --check 'pgrep -x scheduler' -- /usr/local/bin/scheduler
Restart=always
KillMode=mixed
[Install]
WantedBy=multi-user.target
END
    done
}

# With the default limits, the log and the events would need several hours to fill up, and a leak could hide behind them.
lower_limits() {
    local n
    for n in 1 2 3; do
        on $n 'cat >> /etc/tenure/server.toml && systemctl restart tenure-server && tenure status --wait' << 'END'
storage = { checkpoint_entries = 1000, log_keep_entries = 400, events_max = 2000 }
END
    done
}

soak() {
    local database line
    set_up
    lower_limits
    add_mariadb
    add_copies git 7441
    add_copies files 7440
    add_peers
    # An agent that restarts too slowly would cost PostgreSQL its lease, so this comes after all restarts.
    add_postgres
    add_program
    # This setting blocks failovers when faults follow each other closely, as they do here on purpose.
    for database in redis mysql postgres; do on 1 "tenure service set $database-server anti_flap=0s"; done
    "$program" join "$(on 1 'tenure invite user soak --role admin')" --out "$top/soak.pem"
    on 1 'tenure status --wait'

    export group program
    (echo 0 > "$group/applications/cgroup.procs" && exec "$python" -B tests/packages/trial.d/soak/run.py) 3>&- |
        while read -r line; do report "${line%%: *}" "${line#*: }" '^ok'; done
}
