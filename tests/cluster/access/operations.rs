//! An operator adopts running stores and looks after them, in three shells.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use testkit::failover::network::Host;

use super::identities::says;
use super::pages::{Deployment, own_loopback};

/// Two Redis on each machine, replicating by hand from machine 1. Then three servers, and nodes
/// without an agent.
const BEFORE: &str = r#"
# On each machine
umask 077 && export TENURE_DIR=~/tenure && mkdir ~/tenure && cd ~/tenure
export REDISCLI_AUTH=planted-store-password
echo $REDISCLI_AUTH > ~/given
exits() { local wanted=$1 code=0; shift; "$@" > ~/said 2>&1 || code=$?; cat ~/said; [ $code = $wanted ]; }
until_said() { local words=$1; shift; until "$@" 2>&1 | grep -q -- "$words"; do sleep 0.05; done; }
for port in 6379 6381; do
  printf "bind 10.0.0.$N\nport $port\nrequirepass $REDISCLI_AUTH\nmasterauth $REDISCLI_AUTH\ndbfilename $port.rdb\nrepl-diskless-sync-delay 0\n" > $port.conf
  [ $N = 1 ] || echo "replicaof 10.0.0.1 $port" >> $port.conf
  redis-server "$PWD/$port.conf" > $port.log 2>&1 &
  [ $N = 1 ] && until_said PONG redis-cli -h 10.0.0.1 -p $port PING || until_said link_status:up redis-cli -h 10.0.0.$N -p $port INFO
done
# On machine 1
tenure init prod-1 --address 10.0.0.1
tenure server > server.log 2>&1 & SERVER=$!
tenure invite server --uses 2
# On machines 2 and 3
tenure join TOKEN --address 10.0.0.$N
tenure server > server.log 2>&1 & SERVER=$!
# On machine 1
tenure service add cache kind=primary replicas=2
tenure service add sessions kind=primary replicas=2
tenure invite node --uses 3 --services cache,sessions
# On each machine
tenure join TOKEN --name db-$N --address 10.0.0.$N
"#;

const ADOPT: &str = r#"
# On each machine
tenure adopt --port 6379 --service cache --password-file ~/given
tenure agent > agent.log 2>&1 & AGENT=$!
# On machine 1
tenure service start cache --on db-1
tenure service remove sessions
tenure status --wait
"#;

async fn deployment(parts: &[&str]) -> Deployment {
    let mut deployment = Deployment::on(&[Host::LOOPBACK; 3], &own_loopback());
    for part in parts {
        deployment.follow(part).await;
    }
    deployment
}

/// Runs a command that must end with this exit code, and returns what it has printed.
async fn exits(deployment: &mut Deployment, machine: usize, code: u8, command: &str) -> String {
    deployment
        .paste([machine], &format!("exits {code} {command}"))
        .await;
    deployment.read(machine, "said")
}

/// One connection that writes until `stop_writer`.
const WRITER: &str =
    "redis-cli -h 10.0.0.1 -p $PORT -r -1 -i 0.002 INCR n > ~/answers 2>&1 & WRITER=$!
    until [ \"$(redis-cli -h 10.0.0.1 GET n)\" ]; do sleep 0.05; done";

/// Every answer must be the next number.
async fn stop_writer(deployment: &mut Deployment) {
    let more = "seen=$(wc -l < ~/answers); until [ $(wc -l < ~/answers) -gt $((seen + 20)) ]; do kill -0 $WRITER; sleep 0.05; done";
    deployment
        .paste([1], &format!("{more}; kill $WRITER; wait $WRITER || true"))
        .await;
    let answers = deployment.read(1, "answers");
    for (answer, number) in answers.lines().zip(1..) {
        assert_eq!(answer, number.to_string());
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_running_redis_is_checked_and_adopted_and_its_writer_notices_nothing() {
    let mut deployment = deployment(&[BEFORE]).await;
    deployment.paste([1], &format!("PORT=6379; {WRITER}")).await;
    says(
        exits(&mut deployment, 1, 1, "tenure adopt --port 6379").await,
        "password",
    );
    says(
        exits(&mut deployment, 1, 3, "tenure adopt --port 6390").await,
        "MySQL or PostgreSQL that listens at",
    );
    says(
        exits(&mut deployment, 2, 0, "tenure check").await,
        ":7421: the port is free",
    );

    another_password_is_refused(&mut deployment).await;

    // Nobody may name the first primary before its replicas have their agents, nor name a replica.
    let (agents, start) = ADOPT.split_once("# On machine 1").expect("two parts");
    let agents = agents.replace("# On each machine", "");
    deployment.paste(1..=2, &agents).await;
    deployment
        .paste(
            [1],
            "until_said 'healthy agent for only 1,' tenure service start cache --on db-1 --deadline 1s",
        )
        .await;
    deployment.paste([3], &agents).await;
    says(
        exits(
            &mut deployment,
            1,
            1,
            "tenure service start cache --on db-2",
        )
        .await,
        "is still a replica",
    );
    let warned = "until_said 'write directly to Redis without WAIT' tenure status";
    deployment
        .paste([1], &start.replace("tenure status --wait", warned))
        .await;
    says(
        deployment.read(1, "screen"),
        "connect your applications to the durable proxy",
    );
    says(deployment.read(2, "screen"), "a replica of 127.");
    stop_writer(&mut deployment).await;
    deployment
        .paste(
            [1],
            "redis-cli -h 10.0.0.1 INFO stats | grep -x 'sync_full:2.'",
        )
        .await;
    deployment
        .paste(
            [2],
            "tenure adopt --port 6379; [ $(grep -c '^name' agent.toml) = 1 ]",
        )
        .await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn one_connection_outlives_a_switchover_the_agents_and_the_way_out() {
    let mut deployment = deployment(&[BEFORE, ADOPT]).await;
    deployment.paste([1], &format!("PORT=6380; {WRITER}")).await;
    let script = r#"
# On machine 1
redis-cli -h 10.0.0.1 -p 6380 --rdb ~/backup.rdb; redis-check-rdb ~/backup.rdb
tenure switchover cache --to db-2; tenure status --wait
kill -KILL $AGENT; wait $AGENT || true
sed -i "1i zone = 'east'" agent.toml
tenure agent >> agent.log 2>&1 & AGENT=$!
until_said east tenure node show db-1; tenure status --wait
sed -i 's/east/west/' agent.toml; kill -HUP $AGENT; until_said west tenure node show db-1
exits 1 tenure service leave --check
# On machines 2 and 3
exec 9< .; flock 9
# On machine 1
exits 1 tenure service leave cache --yes --deadline 2s
exits 1 tenure resume cache; grep 'leaving Tenure' ~/said
exits 1 tenure switchover cache; grep 'leaving Tenure' ~/said
# On machines 2 and 3
exec 9<&-
# On machine 1
tenure service leave cache --yes
# On each machine
exits $((N == 1)) tenure service leave --check
[ $N != 1 ] || grep "still connected" ~/said
[ "$(redis-cli -h 10.0.0.$N ACL USERS)" = default ]
exits 1 grep -i tenure 6379.conf
[ $N = 2 ] || grep -x 'replicaof 10.0.0.2 6379' 6379.conf
[ $N = 2 ] || until_said link_status:up redis-cli -h 10.0.0.$N INFO
[ $N != 2 ] || exits 1 grep replicaof 6379.conf
"#;
    deployment.follow(script).await;
    stop_writer(&mut deployment).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_check_names_a_taken_port_and_a_missing_right_with_its_statement() {
    let mut deployment = deployment(&[BEFORE, ADOPT]).await;
    deployment
        .paste([2], "redis-cli -h 10.0.0.2 ACL SETUSER default -flushall")
        .await;
    says(
        exits(&mut deployment, 2, 1, "tenure check").await,
        "the ACL user default differs",
    );
    deployment
        .paste([2], "redis-cli -h 10.0.0.2 ACL SETUSER default +@all")
        .await;
    let all = exits(&mut deployment, 2, 0, "tenure check").await;
    for part in [
        "pledge port of db-3",
        "Raft port of server 1",
        "the clocks agree",
        "cache at 127.",
        "Tenure listens there",
    ] {
        says(&all, part);
    }
    deployment.paste(
        [3],
        "kill -USR2 $AGENT; wait $AGENT; redis-cli -h 10.0.0.3 ACL SETUSER default '-client|kill'",
    )
    .await;
    deployment.paste([3], "redis-server --bind 10.0.0.3 --port 7421 > squatter.log & until_said Ready cat squatter.log").await;
    let all = exits(&mut deployment, 3, 2, "tenure check").await;
    says(&all, "the port is in use by redis-server");
    let statement = all
        .lines()
        .find(|line| line.starts_with("    ACL SETUSER default"));
    deployment
        .paste(
            [3],
            &format!("echo '{}' | redis-cli -h 10.0.0.3", statement.expect(&all)),
        )
        .await;
    assert!(
        !exits(&mut deployment, 3, 2, "tenure check")
            .await
            .contains("ACL SETUSER")
    );
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_rehearsal_measures_a_move_and_waits_while_anything_is_in_doubt() {
    let mut deployment = deployment(&[BEFORE, ADOPT]).await;
    deployment
        .paste([1], "redis-cli -h 10.0.0.1 SETRANGE big 10000000 x")
        .await;
    let shrinking = "until_said 10000001 redis-cli -h 10.0.0.2 STRLEN big
        used=$(redis-cli -h 10.0.0.2 INFO memory | sed -n 's/^used_memory:\\([0-9]*\\).*/\\1/p')
        redis-cli -h 10.0.0.2 CONFIG SET maxmemory-policy allkeys-lru maxmemory $((used * 9 / 10))";
    deployment.paste([2], shrinking).await;
    deployment
        .paste([1], "until_said 'would evict' tenure status")
        .await;
    says(
        exits(&mut deployment, 1, 1, "tenure rehearse cache").await,
        "db-2 has a lower memory limit",
    );
    deployment
        .paste(
            [2],
            "redis-cli -h 10.0.0.2 CONFIG SET maxmemory 0 maxmemory-policy noeviction; tenure status --wait",
        )
        .await;

    let said = exits(&mut deployment, 1, 0, "tenure rehearse cache").await;
    for part in [
        "switched over from db-1",
        "The longest wait between two test writes",
        "The forecast",
        "has passed",
    ] {
        says(&said, part);
    }
    says(
        exits(&mut deployment, 1, 0, "tenure rehearse cache --failover").await,
        "epoch 3",
    );
    deployment
        .paste(
            [1],
            "tenure status --wait; tenure service set cache outage=60ms || true",
        )
        .await;
    says(
        exits(&mut deployment, 1, 1, "tenure rehearse cache").await,
        "above the objective",
    );

    deployment
        .paste(
            [1],
            "tenure service set cache outage=0s; tenure status --wait",
        )
        .await;
    deployment
        .paste([1], "tenure primary cache > ~/before")
        .await;
    deployment.paste([3], "kill $SERVER; wait $SERVER").await;
    says(
        exits(&mut deployment, 1, 1, "tenure rehearse cache").await,
        "nothing has moved. It needs a healthy cluster. Tenure's server 3",
    );
    deployment
        .paste([1], "tenure primary cache | diff - ~/before")
        .await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_reload_adds_a_service_under_load_and_a_balance_spreads_the_two() {
    let mut deployment = deployment(&[BEFORE, ADOPT]).await;
    deployment
        .paste(
            [1],
            &format!("PORT=6380; {WRITER}; tenure service add sessions kind=primary replicas=2"),
        )
        .await;
    deployment
        .paste(
            [1],
            "cp agent.toml ~/good; echo 'no = [' >> agent.toml; kill -HUP $AGENT",
        )
        .await;
    deployment
        .paste(
            [1],
            "until_said 'previous configuration stays in effect' cat agent.log; cat ~/good > agent.toml",
        )
        .await;
    let adding = "tenure adopt --port 6381 --service sessions --password-file ~/given
        sed -i \"1i listen = '10.0.0.$N:7420'\" agent.toml; kill -HUP $AGENT
        until_said 'In effect now: services; proxies' cat agent.log; until_said 'Needs a restart: listen' cat agent.log";
    deployment.paste(1..=3, adding).await;
    deployment
        .paste(
            [1],
            "tenure service start sessions --on db-1; tenure status --wait",
        )
        .await;
    let storm = "for n in $(seq 101 130); do sed -i \"/^preference/d; /^name = .cache/a preference = $n\" agent.toml; kill -HUP $AGENT; sleep 0.05; done
        until_said '\"preference\": 130' tenure service show cache --json; tenure service instance set cache db-3 preference=130";
    deployment.paste([1], storm).await;
    stop_writer(&mut deployment).await;
    says(
        exits(&mut deployment, 1, 0, "tenure primary cache --json").await,
        "\"epoch\": 1",
    );

    deployment
        .paste([1], "tenure node pin db-1 up --reason test")
        .await;
    says(
        exits(&mut deployment, 1, 1, "tenure cluster balance --yes").await,
        "cache sessions",
    );
    deployment
        .paste(
            [1],
            "tenure node unpin db-1; tenure node pin db-2 down --reason test",
        )
        .await;
    says(
        exits(&mut deployment, 1, 1, "tenure cluster balance").await,
        "move cache from db-1 to db-3",
    );
    says(
        exits(&mut deployment, 1, 0, "tenure cluster balance --yes").await,
        "db-3 is now the primary of cache (epoch 2)",
    );

    a_reload_adds_a_hook_and_backups(&mut deployment).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_node_that_was_away_too_long_waits_for_an_operator() {
    let mut deployment = deployment(&[BEFORE, ADOPT]).await;
    deployment
        .paste([1], "tenure cluster set away_max=10s")
        .await;
    deployment
        .paste(
            [3],
            "kill $AGENT; wait $AGENT; redis-cli -h 10.0.0.3 SHUTDOWN",
        )
        .await;
    deployment
        .paste(
            [1],
            "until_said 'away for a long time' tenure status; until_said 'node unpin db-3' tenure status",
        )
        .await;
    deployment
        .paste(
            [3],
            "redis-server $PWD/6379.conf > 6379.log & tenure agent > agent.log 2>&1 &",
        )
        .await;
    deployment
        .paste(
            [1],
            "until_said '\"replicas_in_sync\": 2' tenure status --json",
        )
        .await;
    says(
        exits(&mut deployment, 1, 1, "tenure switchover cache --to db-3").await,
        "away_max",
    );
    deployment
        .paste(
            [1],
            "tenure node unpin db-3; tenure status --wait; tenure switchover cache --to db-3",
        )
        .await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_support_archive_has_no_secret_and_needs_no_quorum() {
    let mut deployment = deployment(&[BEFORE, ADOPT]).await;
    let planting = r#"
        printf '# planted-comment\n[[hooks]]\nname="chat"\nevents=["paused"]\nurl="http://127.0.0.1:1/planted-in-a-url"\n' >> server.toml
        printf '[[proxies]]\nservice="cache"\nlisten="10.0.0.1:6390"\nsettings.password="planted\\"quoted"\n' >> agent.toml
        tenure pause cache --reason "by $REDISCLI_AUTH, planted\"quoted and planted-in-a-url"
        tenure node pin db-2 down --reason "$(tenure invite node | cut -c1-80)""#;
    deployment.paste([1], planting).await;
    for (stopped, has) in [
        (None, "explain/cache.json"),
        (Some(2..=3), "no_quorum"),
        (Some(1..=1), "no server"),
    ] {
        deployment
            .paste(stopped.into_iter().flatten(), "kill -9 $SERVER")
            .await;
        let packing = "rm -f ~/a.tgz; tenure support ~/a.tgz --deadline 2s; (tar tzf ~/a.tgz; tar xzOf ~/a.tgz) > ~/all";
        deployment.paste([1], packing).await;
        let all = deployment.read(1, "all");
        for part in [has, "agent.toml", "(withheld)", "name = \"chat\""] {
            says(&all, part);
        }
        for secret in ["planted", "tenure1-", "PRIVATE KEY"] {
            assert_eq!(all.lines().find(|line| line.contains(secret)), None);
        }
    }
}

#[tokio::test]
async fn a_server_without_a_quorum_and_an_agent_without_a_server_are_ready_and_feed_the_watchdog() {
    let mut deployment = deployment(&[]).await;
    let files = r#"export TENURE_DIR=~ WATCHDOG_USEC=400000
        printf 'cluster="c"\nserver=1\ndata_dir="%s/s"\njoin=true\nraft.listen="127.0.0.1:0"\napi.listen="127.0.0.1:0"\n' ~ > server.toml
        printf 'cluster="c"\nservers=["127.0.0.1:1"]\nnode="n"\nstate_dir="%s/a"\n' ~ > agent.toml"#;
    deployment.paste([1], files).await;
    for process in ["server", "agent"] {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("notify");
        let systemd = UnixDatagram::bind(&path).expect("a socket");
        systemd
            .set_read_timeout(Some(Duration::from_secs(60)))
            .expect("a timeout");
        let start = format!(
            "NOTIFY_SOCKET={} sh -c 'WATCHDOG_PID=$$ exec tenure {process}' &",
            path.display()
        );
        deployment.paste([1], &start).await;
        for wanted in ["READY=1\n", "WATCHDOG=1\n", "WATCHDOG=1\n"] {
            let mut said = [0; 64];
            let length = systemd.recv(&mut said).expect("a notice");
            assert_eq!(
                String::from_utf8_lossy(&said[..length]),
                wanted,
                "{process}"
            );
        }
    }
}

async fn a_reload_adds_a_hook_and_backups(deployment: &mut Deployment) {
    let hooking = r#"printf "[[hooks]]\nname='note'\nevents=['*']\nprogram=['/bin/sh', '-c', 'cat >> $HOME/events']\n" >> server.toml
        printf "[backup]\ndir='$HOME/backups'\nevery='1s'\n[timing]\nheartbeat='20ms'\n" >> server.toml; kill -HUP $SERVER
        until_said 'In effect now: hooks or traces; backup. Needs a restart: timing' cat server.log
        until_said '.backup$' ls ~/backups"#;
    deployment.paste(1..=3, hooking).await;
    deployment.paste([1], "tenure node unpin db-2").await;
    let has_event = async || {
        (1..=3)
            .any(|machine| deployment.read(machine, "events").contains("db-2"))
            .then_some(())
    };
    super::identities::WAIT
        .eventually("the hook's event", has_event)
        .await;
}

async fn another_password_is_refused(deployment: &mut Deployment) {
    deployment
        .paste(
            [2],
            "redis-cli -h 10.0.0.2 CONFIG SET requirepass other; echo other > ~/other",
        )
        .await;
    let said = exits(
        deployment,
        2,
        1,
        "tenure adopt --port 6379 --password-file ~/other",
    )
    .await;
    says(said, "the same login on the primary");
    deployment
        .paste(
            [2],
            "redis-cli -h 10.0.0.2 -a other CONFIG SET requirepass $REDISCLI_AUTH",
        )
        .await;
}
