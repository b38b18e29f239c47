//! Three servers, set up as README does, whose surroundings fail.

use testkit::failover::network::{Host, Network, Place, enter_new};

use super::pages::{Deployment, own_loopback};

/// The log of each server passes through a reader, whose process id is in `READER`.
const SERVERS: &str = r#"
# On each machine
umask 077 && export TENURE_DIR=~/tenure && mkdir ~/tenure && cd ~/tenure && mkfifo log
cat 0<> log > server.log & READER=$!
start_server() { tenure server 2> log & SERVER=$!; }
# On machine 1
tenure init prod-1 --address 10.0.0.1; start_server
tenure invite server --uses 2
# On machines 2 and 3
tenure join TOKEN --address 10.0.0.$N; start_server
# On machine 1
until [ $(tenure status --json | grep -c '"voter": true') = 3 ]; do sleep 0.05; done
"#;

async fn servers_on(hosts: &[Host], network: &str) -> Deployment {
    let mut deployment = Deployment::on(hosts, network);
    deployment.follow(SERVERS).await;
    deployment
}

#[tokio::test]
#[ignore = "slow"]
async fn all_servers_move_at_once_even_to_each_others_addresses() {
    let mut deployment = servers_on(&[Host::LOOPBACK; 3], &own_loopback()).await;
    let steps = r#"
# On each machine
kill $SERVER; wait $SERVER
# On each machine
sed -i "s/10.0.0.$N:/10.0.0.$((N + 1)):/; /^servers/d" server.toml
for id in 1 2 3; do list+="{ id = $id, raft = '10.0.0.$((id + 1)):7401', api = '10.0.0.$((id + 1)):7400' },"; done
echo "servers = [$list]" >> server.toml; start_server
# On machine 1
export TENURE_SERVERS=10.0.0.2:7400,10.0.0.3:7400,10.0.0.4:7400
until tenure raft status | grep leader; do sleep 0.05; done
for id in 1 2 3; do tenure raft move $id --raft 10.0.0.$((id + 1)):7401 --api 10.0.0.$((id + 1)):7400; done
tenure status --wait"#;
    deployment.follow(steps).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn servers_whose_logs_are_not_read_still_replace_a_primary() {
    let mut deployment = servers_on(&[Host::LOOPBACK; 3], &own_loopback()).await;
    let steps = r"
# On machine 1
tenure service add cron kind=primary stateless=true
tenure join $(tenure invite user pods --role service --services cron) --out pods.pem
# On each machine
kill -STOP $READER; while dd if=/dev/zero of=log bs=1 oflag=nonblock status=none; do :; done
# On machine 1
for node in a b; do tenure run cron --credentials pods.pem --node $node -- true; done";
    deployment.follow(steps).await;
}

#[tokio::test]
#[ignore = "needs root for namespaces"]
async fn a_server_may_not_stop_while_the_others_cannot_reach_each_other() {
    let dir = tempfile::tempdir().expect("a directory");
    enter_new(dir.path()).expect("a namespace");
    let network = Network::namespaces(3, None, dir.path()).expect("three machines");
    let mut deployment = servers_on(&network.hosts, "10.77.0.").await;
    let followers = [Place::Host(1), Place::Host(2)];
    network.silence(&followers, &followers).expect("cut");
    let refused = "until tenure cluster may-stop 2>&1 | grep 'cannot reach the Raft port'; do
        tenure raft transfer 1 || true; sleep 0.2; done";
    deployment.paste([1], refused).await;
    network.let_hear(&followers, &followers).expect("healed");
    deployment
        .paste([1], "tenure cluster may-stop --wait")
        .await;
}
