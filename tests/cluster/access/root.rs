//! Root runs commands on a machine where the user 7400 controls the agent's files or a database.

use tenure_client::Credentials;
use testkit::failover::network::Host;

use super::identities::client;
use super::pages::{Deployment, own_loopback};

/// A server and a node. `redis FILE` starts a Redis of the user 7400.
const MACHINE: &str = r#"
umask 022 && chmod 755 ~ && export TENURE_DIR=~/tenure && mkdir ~/tenure ~/roots
install -d -o 7400 -g 7400 ~/theirs && echo secret > ~/password
exits() { local wanted=$1 code=0; shift; "$@" > ~/said 2>&1 || code=$?; cat ~/said; [ $code = $wanted ]; }
as_user() { setpriv --reuid=7400 --regid=7400 --clear-groups "$@"; }
redis() {
  as_user tee -a "$1" <<< "bind 10.0.0.1"$'\n'"dir $HOME/theirs"$'\n'"save ''"
  as_user redis-server "$1" > ~/redis.log 2>&1 &
  until grep -q Ready ~/redis.log; do sleep 0.05; done
}
tenure init prod-1 --address 10.0.0.1
tenure server > ~/server.log 2>&1 & SERVER=$!
tenure access who
tenure init prod-1 --address 10.0.0.1 --node --name db-1
"#;

/// That Redis is adopted, and the state directory belongs to its user.
const ADOPTED: &str = "
redis ~/theirs/redis.conf
tenure adopt --port 6379 --user 7400 --no-proxy
chown -R 7400 ~/tenure/agent
";

/// Each line must succeed. The line `ORDER` has the cluster of `TENURE_DIR` order a release.
async fn run(parts: &[&str]) {
    let mut deployment = Deployment::on(&[Host::LOOPBACK], &own_loopback());
    for part in [&[MACHINE], parts].concat() {
        for (number, commands) in part.split("\nORDER\n").enumerate() {
            if number > 0 {
                order_release(&mut deployment).await;
            }
            deployment.paste([1], commands).await;
        }
    }
}

/// `tenure service leave` would go on to remove the service, because no agent is running.
async fn order_release(deployment: &mut Deployment) {
    let find =
        "tenure access who; find $TENURE_DIR -name credentials.pem -not -path '*/agent/*' > ~/path";
    deployment.paste([1], find).await;
    let credentials = Credentials::load(deployment.read(1, "path").trim());
    let ops = client(&credentials.expect("the server's credentials")).ops();
    ops.order_to_leave("redis-server").await.expect("an order");
}

#[tokio::test]
#[ignore = "needs redis-server, root for mounts"]
async fn the_process_of_an_unknown_user_gets_no_connection() {
    let script = r#"
redis ~/theirs/redis.conf
for how in '' '--port 6379' '--port 6379 --driver redis' '--port 6379 --driver mysql'; do
  exits 1 tenure adopt $how --password-file ~/password; grep -e '--user 7400' ~/said
done
exits 1 tenure init prod-1 --address 10.0.0.1 --adopt --password-file ~/password
printf '[[services]]\nname="a"\ndriver="redis"\nendpoint="10.0.0.1:6379"\nsettings.password="secret"\n' >> ~/tenure/agent.toml
exits 2 tenure check; grep -e '--user 7400' ~/said
redis-cli -h 10.0.0.1 INFO stats | grep -x 'total_connections_received:1.'
exits 1 tenure adopt --port 6381 --driver mysql --password-file ~/password; grep 'nothing listens' ~/said
# The user of Redis is trusted, but not with the password of another database.
echo redis:x:7400:7400::/: > ~/passwd
unshare -m sh -c 'mount --bind ~/passwd /etc/passwd; tenure check > ~/all; tenure adopt --port 6379 --driver mysql' > ~/said || true
grep -e '--user redis' ~/said; exits 1 grep -e --user ~/all
"#;
    run(&[script]).await;
}

#[tokio::test]
#[ignore = "needs redis-server, root for mounts"]
async fn a_redis_gets_no_file_of_another_user_changed() {
    let script = r#"
install -o 7400 /dev/null ~/roots/haproxy.cfg; redis ~/roots/haproxy.cfg; chown 0 ~/roots/haproxy.cfg
printf '[[services]]\nname="redis-server"\ndriver="redis"\nendpoint="10.0.0.1:6379"\n' >> ~/tenure/agent.toml
exits 1 tenure adopt --port 6379 --user 7400 --no-proxy
[ "$(ls ~/roots)" = haproxy.cfg ]; grep 'does not own that file' ~/said
exits 1 grep include ~/roots/haproxy.cfg
"#;
    run(&[script]).await;
}

#[tokio::test]
#[ignore = "needs redis-server, root for mounts"]
async fn root_takes_an_order_only_from_the_recorded_ca_or_its_successor() {
    let script = r#"
mv ~/tenure/agent/credentials.pem ~/real.pem
export TENURE_DIR=~/other; tenure init prod-1 --address 10.0.0.2
tenure server > ~/other.log 2>&1 &
tenure service add redis-server kind=primary
ORDER
tenure join $(tenure invite node db-1 --services redis-server) --out ~/tenure/agent/credentials.pem
export TENURE_DIR=~/tenure
# A playbook adopts again, which must not record the other CA.
tenure adopt --port 6379 --no-proxy
exits 1 tenure service leave --ordered; grep 'do not confirm' ~/said; grep include ~/theirs/redis.conf

mv ~/real.pem ~/tenure/agent/credentials.pem
tenure access ca rotate; until tenure access ca rotate --finish --force; do sleep 0.1; done
ORDER
chown 7400 ~/tenure/adopted.toml
exits 1 tenure service leave --ordered; grep 'other than root can change' ~/said
mv ~/tenure/adopted.toml ~/record
exits 1 tenure service leave --ordered; grep 'leave --local' ~/said
install -m 644 ~/record ~/tenure/adopted.toml
exits 0 tenure service leave --ordered; grep 'has left' ~/said
exits 1 grep include ~/theirs/redis.conf
"#;
    run(&[ADOPTED, script]).await;
}

#[tokio::test]
#[ignore = "needs redis-server, root for mounts"]
async fn a_release_changes_only_the_recorded_file_and_gives_no_link_to_root() {
    let script = r#"
ORDER
echo mine > ~/roots/file; cd ~/theirs
redis-cli -h 10.0.0.1 SHUTDOWN; wait $! || true; rm ~/redis.log
as_user touch other.conf.tenure; as_user tee other.conf <<< "include $PWD/other.conf.tenure"
redis $PWD/other.conf
exits 1 tenure service leave --ordered; grep 'recorded another file' ~/said
tenure adopt --port 6379 --no-proxy
as_user ln -sf ~/roots/file other.conf.tenure
exits 0 tenure service leave --ordered; grep 'has left' ~/said
[ "$(stat -c %u other.conf other.conf.tenure | xargs)" = '7400 7400' ]; [ "$(cat ~/roots/file)" = mine ]
"#;
    run(&[ADOPTED, script]).await;
}

/// A directory that only root can enter.
const PRIVATE: &str = "
install -d -m 700 ~/private; install -m 600 /dev/null ~/private/key
unchanged() { [ \"$(find ~/private -printf '%u:%g %m ')\" = 'root:root 700 root:root 600 ' ]; }
";

#[tokio::test]
#[ignore = "needs root for mounts"]
async fn a_join_and_a_renewal_write_nothing_behind_a_link() {
    let script = r#"
token=$(tenure invite node db-2); export TENURE_DIR=~/theirs
as_user ln -s ~/private ~/theirs/agent
tenure join $token --address 10.0.0.2 || true; unchanged
rm ~/theirs/agent; tenure join $token --address 10.0.0.2
as_user ln -s ~/private/key ~/theirs/agent/credentials.pem.lock
exits 3 tenure access renew
as_user ln -sf ~/private/key ~/theirs/agent.toml
tenure adopt || true; unchanged
"#;
    run(&[PRIVATE, script]).await;
}

#[tokio::test]
#[ignore = "needs root for mounts"]
async fn a_restore_writes_nothing_behind_a_link() {
    let script = r#"
chmod 600 ~/password; tenure backup ~/backup --passphrase-file ~/password; kill $SERVER; wait $SERVER
export TENURE_DIR=~/theirs; as_user ln -s ~/private ~/theirs/server
restore() { tenure recover ~/backup --passphrase-file ~/password --address 10.0.0.1 --yes; }
restore || true; unchanged
rm ~/theirs/server; restore
"#;
    run(&[PRIVATE, script]).await;
}

#[tokio::test]
#[ignore = "needs root for mounts"]
async fn a_check_gives_no_file_of_root_away() {
    let script = r#"
mkdir -p ~/etc/tenure ~/lib/tenure; chown 7400:7400 ~/lib/tenure; cp ~/tenure/agent.toml ~/etc/tenure
chgrp 7400 ~/etc/tenure/agent.toml; chmod 640 ~/etc/tenure/agent.toml
install -m 600 /dev/null ~/etc/tenure/sql.helper.toml; as_user ln -s ~/private ~/lib/tenure/link
check() { unshare -m sh -c 'mount --bind ~/etc /etc; mount --bind ~/lib /var/lib; env -u TENURE_DIR tenure check' > ~/all || true; }
check; grep 'agent.toml: valid' ~/all; exits 1 grep -e chown -e helper.toml ~/all
chown 7400 ~/etc/tenure/sql.helper.toml
check; grep '^CRITICAL.*helper.toml: users other than root' ~/all
"#;
    run(&[PRIVATE, script]).await;
}
