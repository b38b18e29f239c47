# The job of the part `soak`. This file builds the cluster, and soak/run.py runs the load, the faults and the oracles.

add_mariadb() {
    local n
    for n in 1 2 3; do mariadb_deployment $n; done
    on_each 'echo change-me | tenure adopt --port 3306 --password-file /dev/stdin'
}

add_repositories() {
    local n
    on 1 'tenure service add git kind=copies'
    for n in 1 2 3; do
        on 1 "tenure access set node db-$n allow=git"
        on $n 'cat >> /etc/tenure/agent.toml && systemctl restart tenure-agent' << END

[[services]]
name = "git"
driver = "git"
endpoint = "10.0.0.$n:7441"
settings.directory = "/var/lib/tenure/agent/git"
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
    local line
    follow Redis
    lower_limits
    add_mariadb
    add_repositories
    add_program
    # These two settings hold failovers back when faults follow each other closely, as they do here on purpose.
    on 1 'tenure service set redis-server anti_flap=0s && tenure service set mysql-server anti_flap=0s'
    "$program" join "$(on 1 'tenure invite user soak --role admin')" --out "$top/soak.pem"
    on 1 'tenure status --wait'

    export group program
    (echo 0 > "$group/applications/cgroup.procs" && exec "$python" -B packaging/trial.d/soak/run.py) 3>&- |
        while read -r line; do report "${line%%: *}" "${line#*: }" '^ok'; done
}
