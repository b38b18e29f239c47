//! The routine jobs of `docs/operations`, in shells. `tests/packages/trial` does them with
//! systemd, and with real reboots.

use testkit::failover::network::Host;

use super::identities::says;
use super::pages::{Deployment, own_loopback};

const SHELL: &str = r#"
umask 077 && export TENURE_DIR=~/tenure && mkdir ~/tenure && cd ~/tenure
exits() { local wanted=$1 code=0; shift; "$@" > ~/said 2>&1 < /dev/null || code=$?; cat ~/said; [ $code = $wanted ]; }
until_said() { local words=$1; shift; until "$@" 2>&1 | grep -q -- "$words"; do sleep 0.05; done; }
printf "bind 10.0.0.$N\nrepl-diskless-sync-delay 0\n" > redis.conf
redis-server "$PWD/redis.conf" > redis.log 2>&1 & REDIS=$!
until_said PONG redis-cli -h 10.0.0.$N PING
"#;

const SERVERS: &str = r#"
# On machine 1
redis-cli -h 10.0.0.1 SET greeting hello
tenure init prod-1 --address 10.0.0.1
tenure server > server.log 2>&1 & SERVER=$!
tenure invite server --uses 2
# On machines 2 and 3
tenure join TOKEN --address 10.0.0.$N
tenure server > server.log 2>&1 & SERVER=$!
# On machines 1 to 3
tenure join TOKEN --node --name db-$N --address 10.0.0.$N
tenure agent > agent.log 2>&1 & AGENT=$!
until_said "db-$N .* active" tenure node list
"#;

/// Runs a command that must end with this exit code, and returns what it has printed.
async fn exits(deployment: &mut Deployment, machine: usize, code: u8, command: &str) -> String {
    deployment
        .paste([machine], &format!("exits {code} {command}"))
        .await;
    deployment.read(machine, "said")
}

/// Three machines with a server and an agent. Only the Redis on the first has data.
async fn machines() -> Deployment {
    let mut deployment = Deployment::on(&[Host::LOOPBACK; 4], &own_loopback());
    deployment.paste(1..=4, SHELL).await;
    deployment.follow(SERVERS).await;
    deployment
}

async fn installed() -> Deployment {
    let mut deployment = machines().await;
    deployment.paste(1..=3, "tenure adopt --port 6379").await;
    deployment.paste([1], "tenure status --wait").await;
    deployment
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn one_redis_and_two_empty_ones_start_with_the_last_adoption() {
    let mut deployment = machines().await;
    let said = exits(&mut deployment, 1, 0, "tenure adopt --port 6379").await;
    says(&said, "mode=strict");
    says(&said, "loses all writes since its last snapshot");
    deployment.paste([2], "tenure adopt --port 6379").await;
    says(
        exits(&mut deployment, 1, 1, "tenure status").await,
        "2 of 3 adopted",
    );
    exits(&mut deployment, 1, 2, "tenure primary").await;
    says(
        exits(&mut deployment, 3, 0, "tenure adopt --port 6379").await,
        "whose primary is db-1",
    );
    deployment
        .paste(
            [3],
            "tenure status --wait && redis-cli -h 10.0.0.3 GET greeting | grep hello",
        )
        .await;

    says(
        exits(&mut deployment, 1, 3, "tenure failover").await,
        "tenure switchover redis-server",
    );
    says(
        exits(&mut deployment, 1, 0, "tenure primary").await,
        "epoch 1 node db-1",
    );
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_instance_that_was_empty_before_its_agent_stopped_prevents_the_start() {
    let mut deployment = machines().await;
    deployment.paste(1..=2, "tenure adopt --port 6379").await;
    deployment
        .paste(
            [2],
            "kill $AGENT && wait $AGENT && redis-cli -h 10.0.0.2 SET precious 1",
        )
        .await;
    // Until then the leader goes by the agent's last heartbeat.
    let silence = "until_said 'db-2 has sent no heartbeat' tenure status";
    deployment.paste([3], silence).await;
    says(
        exits(&mut deployment, 3, 0, "tenure adopt --port 6379").await,
        "the agent on db-2 does not report",
    );
    deployment
        .paste(
            [2],
            "tenure agent > agent.log 2>&1 &\nuntil_said 'does not guess' tenure status",
        )
        .await;
    deployment
        .paste([2], "redis-cli -h 10.0.0.2 GET precious | grep 1")
        .await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn machines_that_are_patched_at_once_take_turns() {
    let mut deployment = installed().await;
    // The directory exists during a turn. The node's own credentials must be enough.
    let turn = "mkdir ../../turn-$PPID && ! tenure primary | grep db-$N && sleep 1 && echo db-$N >> ../turns && rmdir ../../turn-$PPID";
    let patch = format!(
        "tenure node patch --credentials agent/credentials.pem -- sh -c \"{turn}\" & PATCH=$!"
    );
    deployment.paste(1..=3, &patch).await;
    deployment.paste(1..=3, "wait $PATCH").await;
    deployment.paste([1], "tenure status --wait").await;
    // The machine with the primary comes last.
    deployment
        .paste([1], "tail -n 1 ../turns | grep -x db-1")
        .await;

    says(
        exits(&mut deployment, 2, 1, "tenure node patch -- false").await,
        "db-2 keeps the lock",
    );
    // A run that does nothing repairs nothing.
    exits(&mut deployment, 2, 3, "tenure node patch -- /nonexistent").await;
    let waited = exits(
        &mut deployment,
        3,
        1,
        "tenure node patch --deadline 2s -- true",
    )
    .await;
    says(&waited, "db-2 is being patched");
    deployment
        .paste([1], "tenure node activate db-2 && tenure status --wait")
        .await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_dead_machine_is_replaced_and_a_living_one_is_not() {
    let mut deployment = installed().await;
    says(
        exits(&mut deployment, 1, 1, "tenure invite server --replace db-2").await,
        "not dead",
    );
    deployment
        .paste(
            [2],
            "PROXY=$(cat /proc/$AGENT/task/*/children); kill -9 $SERVER $AGENT $PROXY $REDIS",
        )
        .await;
    let replace = "
# On machine 1
until_said 'db-2 has sent no heartbeat .* [3-9][.0-9]* s' tenure status
tenure invite server --replace db-2
# On machine 4
tenure join TOKEN --address 10.0.0.4
tenure server > server.log 2>&1 &
tenure join TOKEN --address 10.0.0.4
tenure adopt --port 6379
tenure agent > agent.log 2>&1 &
tenure status --wait
redis-cli -h 10.0.0.4 GET greeting | grep hello
";
    deployment.follow(replace).await;
    says(
        exits(&mut deployment, 1, 0, "tenure status").await,
        "3 nodes",
    );
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_successor_displaces_no_machine_that_has_returned() {
    let mut deployment = installed().await;
    let replace = "
# On machine 1
tenure pause redis-server --reason test
kill -9 $SERVER && kill -STOP $AGENT
export TENURE_SERVERS=10.0.0.2:7400 TENURE_CREDENTIALS=~/admin.pem
until_said 'db-1 has sent no heartbeat .* [3-9][.0-9]* s' tenure status
tenure invite server --replace db-1
kill -CONT $AGENT
until ! tenure status | grep -q node-silent; do sleep 0.05; done
# On machine 4
exits 1 tenure join TOKEN --address 10.0.0.4
grep 'not dead' ~/said
";
    let admin = "tenure join $(tenure invite user ann --role admin) --out ~/admin.pem";
    deployment.paste([1], admin).await;
    deployment.follow(replace).await;
}

/// A primary that is the only member needs no pledges, so nothing else would ever stop it.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replaced_machine_fences_its_primary_and_no_receipt_says_that_it_exited() {
    let mut deployment = installed().await;
    let replace = "
# On machine 1
tenure invite node db-1 --replace --services redis-server
# On machine 4
tenure join TOKEN --address 10.0.0.4
tenure agent > agent.log 2>&1 &
# On machine 1
until_said 'NOREPLICAS\\|READONLY' redis-cli -h 10.0.0.1 SET late 1
until_said 'replaced this machine' cat agent.log
until_said 'primary-not-fenced\\|epoch 2' sh -c 'tenure status; tenure primary'
tenure primary || tenure failover --fenced
tenure receipts redis-server --limit 1 > ~/said
";
    deployment.follow(replace).await;
    let receipt = deployment.read(1, "said");
    assert!(!receipt.contains("exit"), "{receipt}");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_redis_of_another_application_is_not_adopted_into_a_service() {
    let mut deployment = installed().await;
    let join = "
# On machine 1
tenure invite node db-4 --services redis-server
# On machine 4
redis-cli -h 10.0.0.4 SET precious 1
tenure join TOKEN --address 10.0.0.4
tenure agent > agent.log 2>&1 &
exits 1 tenure adopt --port 6379
grep 'did not come from' ~/said
redis-cli -h 10.0.0.4 INCR precious | grep 2
";
    deployment.follow(join).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_zone_with_two_of_three_machines_is_a_warning() {
    let mut deployment = installed().await;
    let zones =
        "tenure node set db-1 zone=a && tenure node set db-2 zone=b && tenure node set db-3 zone=c";
    deployment.paste([1], zones).await;
    says(
        exits(&mut deployment, 1, 0, "tenure what-if zone lost a").await,
        "keep its quorum",
    );
    deployment
        .paste([1], "tenure status && tenure node set db-2 zone=a")
        .await;
    says(
        exits(&mut deployment, 1, 1, "tenure what-if zone lost a").await,
        "lose its quorum",
    );
    let status = exits(&mut deployment, 1, 1, "tenure status").await;
    says(&status, "redis-server would stop if zone a were lost");
    says(&status, "would lose their quorum with zone a");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_token_of_another_cluster_is_refused() {
    let mut deployment = machines().await;
    let mistake = "
# On machine 4
tenure init prod-1 --address 10.0.0.4
tenure server > server.log 2>&1 &
tenure raft status
# On machine 1
tenure invite server
# On machine 4
exits 3 tenure join TOKEN --address 10.0.0.4
";
    deployment.follow(mistake).await;
    says(deployment.read(4, "said"), "belongs to another cluster");
}
