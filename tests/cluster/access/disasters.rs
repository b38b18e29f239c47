//! Runs the commands of `docs/guides/disaster-recovery.md` on the first deployment, each after its
//! disaster. A client writes all the time.

use std::time::Instant;

use testkit::failover::network::Host;

use super::identities::says;
use super::pages::{Deployment, own_loopback};

const FIRST_CLUSTER: &str = include_str!("../../../docs/tutorial/first-cluster.md");
const KILL_SERVER: &str = "kill -9 %'tenure server'; wait %'tenure server' || true";
const START_SERVER: &str = "tenure server >> server.log 2>&1 &";

fn section(heading: &str) -> &'static str {
    let page = include_str!("../../../docs/guides/disaster-recovery.md");
    let mut all = page.split("\n## ").flat_map(|part| part.split("\n### "));
    all.find(|section| section.starts_with(heading))
        .expect("the heading")
}

/// The first deployment with its backup. Afterwards the primary has moved, so the backup names the
/// wrong one.
async fn deployment() -> Deployment {
    let mut deployment = Deployment::on(&[Host::LOOPBACK; 3], &own_loopback());
    deployment
        .follow(
            FIRST_CLUSTER
                .split("\n# On machine 1\nkill -9")
                .next()
                .expect("a part"),
        )
        .await;
    deployment.paste([1], "tenure status --wait").await;
    deployment.follow(section("Before anything happens")).await;
    deployment
        .paste([1], "tenure cluster may-stop --wait")
        .await;
    deployment
        .paste([1], "tenure cluster apply --dry-run topology.toml")
        .await;
    deployment
}

/// Moves the primary to db-2, and starts a client that ends at its first error.
async fn move_and_write(deployment: &mut Deployment) {
    deployment
        .paste(
            [1],
            "tenure switchover redis-server --to db-2; tenure status --wait",
        )
        .await;
    deployment
        .paste(
            [3],
            "redis-cli -e -h 10.0.0.3 -p 6380 -r -1 -i 0.01 INCR writes > written 2>&1 &",
        )
        .await;
    deployment
        .paste([3], "until [ -s written ]; do sleep 0.1; done")
        .await;
}

/// Checks that db-2 has kept its role, and that its client has noticed nothing.
async fn is_undisturbed(deployment: &mut Deployment) {
    deployment
        .paste(
            [1],
            "until tenure primary redis-server | grep 'epoch 2 node db-2'; do sleep 0.1; done",
        )
        .await;
    deployment.paste([3], "n=$(wc -l < written); until [ $(wc -l < written) -gt $((n + 20)) ]; do kill -0 %?INCR; sleep 0.1; done").await;
    deployment
        .paste([3], "kill %?INCR; wait %?INCR || true")
        .await;
    let written = deployment.read(3, "tenure/written");
    assert!(
        written
            .lines()
            .zip(1..)
            .all(|(line, number)| line == number.to_string()),
        "{written}"
    );
}

/// Kills the primary, and checks that its successor has a new era's epoch and every write. Returns
/// the screen.
async fn fails_over(deployment: &mut Deployment) -> String {
    deployment.paste(
        [1],
        "until tenure what-if node lost db-2 --json | grep '\"takes_over\": \"db'; do sleep 0.1; done",
    )
    .await;
    deployment.paste([2], "kill -9 $(cat redis.pid)").await;
    deployment
        .paste(
            [1],
            "until tenure primary redis-server | grep -E 'epoch [0-9]+000001 .*epoch 1 of era'; do sleep 0.1; done",
        )
        .await;
    deployment.paste([3], "until [ \"$(redis-cli -h 10.0.0.3 -p 6380 GET writes)\" -ge $(grep -c '^[0-9]' written) ]; do sleep 0.1; done").await;
    deployment.paste(
        [1],
        "tenure cluster may-stop --node db-1 && exit; tenure cluster may-stop --node db-3 && exit",
    )
    .await;
    deployment.read(1, "screen")
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_survivor_goes_on_alone() {
    let mut deployment = deployment().await;
    move_and_write(&mut deployment).await;
    deployment.paste([3], KILL_SERVER).await;
    deployment
        .paste(
            [1],
            "tenure cluster may-stop --id 1 && exit; tenure recover tenure.backup --yes && exit
            tenure recover --gone db-2 --yes > said 2>&1; grep 'db-2 is not declared gone' said",
        )
        .await;
    deployment.paste([2], KILL_SERVER).await;
    deployment
        .paste(
            [1],
            "until tenure --stale service list 2>&1 | grep 'from server 1'; do sleep 0.1; done",
        )
        .await;
    let began = Instant::now();
    deployment.follow(section("Without the packages")).await;
    is_undisturbed(&mut deployment).await;
    println!("in control after {:.1?}", began.elapsed());
    deployment.follow(section("Add two servers")).await;
    let screen = fails_over(&mut deployment).await;
    for words in [
        "no: A quorum needs 2 servers",
        "still has a quorum",
        "from server 1, whose data is at most",
    ] {
        says(&screen, words);
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_backup_from_before_a_move_disturbs_no_client_and_old_servers_stop() {
    let mut deployment = deployment().await;
    deployment.paste([1], "tenure access renew").await;
    move_and_write(&mut deployment).await;
    deployment.paste(1..=3, KILL_SERVER).await;
    deployment
        .paste(
            [1],
            "rm -r server server.toml; head -c -1 tenure.backup > cut; echo wrong > wrong",
        )
        .await;
    for source in [
        "cut",
        "redis.conf",
        "tenure.backup",
        "tenure.backup --passphrase-file wrong",
    ] {
        deployment.paste([1], &format!("tenure recover {source} --address 10.0.0.1 --yes && exit; test ! -e server -a ! -e server.toml")).await;
    }
    let began = Instant::now();
    deployment.follow(section("All servers are lost")).await;
    deployment
        .paste(
            [1],
            "until tenure primary redis-server; do sleep 0.1; done; tenure history",
        )
        .await;
    println!("in control after {:.1?}", began.elapsed());
    deployment.paste(2..=3, START_SERVER).await;
    deployment
        .paste(
            2..=3,
            "wait $! || grep 'is no longer part of the cluster' server.log",
        )
        .await;
    is_undisturbed(&mut deployment).await;
    deployment.follow(section("Add two servers")).await;
    let screen = fails_over(&mut deployment).await;
    for words in [
        "the file is truncated",
        "not a Tenure backup",
        "Give its passphrase with --passphrase-file",
        "the passphrase is wrong",
        "user ann came with a key",
    ] {
        says(&screen, words);
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn one_survivor_of_three_becomes_the_primary_and_a_machine_that_returns_is_left_alone() {
    let mut deployment = deployment().await;
    deployment.paste([1], "redis-cli -h 10.0.0.1 -p 6380 SET last word; tenure switchover redis-server --to db-2; tenure status --wait").await;
    deployment.paste(2..=3, KILL_SERVER).await;
    deployment
        .paste(2..=3, "kill -9 %'tenure agent' $(cat redis.pid)")
        .await;
    deployment.follow(section("Without the packages")).await;
    deployment
        .paste([1], "redis-cli -h 10.0.0.1 -p 6379 GET last | grep word; tenure status --json | grep -c node-gone || true")
        .await;
    deployment
        .paste([3], "tenure agent >> agent.log 2>&1 &")
        .await;
    deployment
        .paste([1], "until tenure status | grep 'db-3 was declared gone in a recovery, but'; do sleep 0.1; done; tenure recover --yes")
        .await;
    let screen = deployment.read(1, "screen");
    for words in [
        "db-2, last known as the primary of redis-server: MISSING",
        "Promoted db-1",
        "On the machine that replaces db-3",
        "The cluster takes back db-3",
    ] {
        says(&screen, words);
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn agents_and_proxies_find_a_server_at_an_address_that_they_never_knew() {
    let mut deployment = deployment().await;
    move_and_write(&mut deployment).await;
    deployment.paste(1..=3, KILL_SERVER).await;
    deployment
        .paste([1], "rm -r server server.toml credentials.pem")
        .await;
    let elsewhere =
        section("All servers are lost").replace("10.0.0.1 --yes", "10.0.0.1 --port 7500 --yes");
    deployment.follow(&elsewhere).await;
    is_undisturbed(&mut deployment).await;
    fails_over(&mut deployment).await;
}

/// Machines that are frozen look like ones that are cut off.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_false_word_displaces_no_living_cluster_and_both_say_so() {
    let mut deployment = deployment().await;
    deployment
        .paste(
            [1],
            "tenure switchover redis-server --to db-2; tenure status --wait; rm credentials.pem",
        )
        .await;
    deployment
        .paste(2..=3, "kill -STOP %'tenure server' %'tenure agent'")
        .await;
    let falsely = section("Without the packages").replace("--yes", "--yes --gone db-2 --gone db-3");
    deployment.follow(&falsely).await;
    deployment
        .paste(2..=3, "kill -CONT %'tenure server' %'tenure agent'")
        .await;
    deployment
        .paste(1..=2, "until tenure status | grep 'CRITICAL .two-clusters'; do sleep 0.1; done; tenure recover --yes && exit")
        .await;
    deployment
        .paste(
            [3],
            "until redis-cli -e -h 10.0.0.3 -p 6380 SET living on; do sleep 0.1; done
            test \"$(redis-cli -h 10.0.0.1 -p 6379 EXISTS living)\" = 0",
        )
        .await;
    deployment.paste([1], KILL_SERVER).await;
    // The restored cluster has promoted db-1, so its epoch is the later one.
    deployment
        .paste(
            [2],
            "tenure recover --yes || true; tenure status | grep -F '[log-outdated]'
            tenure service reseed redis-server --from db-3 --accept-loss",
        )
        .await;
    deployment
        .paste(
            [1],
            "until redis-cli -h 10.0.0.1 -p 6379 GET living | grep on; do sleep 0.1; done",
        )
        .await;
    deployment
        .paste(
            [1],
            "until redis-cli -e -h 10.0.0.1 -p 6380 SET living again; do sleep 0.1; done",
        )
        .await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_key_of_the_proxies_only_reads_and_a_proxy_without_one_is_reported() {
    let mut deployment = deployment().await;
    let refused = "export TENURE_CREDENTIALS=agent/proxies/credentials.pem; tenure primary redis-server
        for words in 'switchover redis-server' history 'pause --cluster --reason x' 'node set db-3 weight=1' 'invite node'; do
            { tenure $words 2>&1 || true; } | grep 'needs the role'
        done; unset TENURE_CREDENTIALS";
    deployment.paste([3], refused).await;
    deployment
        .paste(
            [3],
            "rm agent/proxies/credentials.pem; pkill -9 -f \"^[^ ]*tenure proxy --config $PWD/\"
            until [ -e agent/proxies/credentials.pem ]; do sleep 0.1; done",
        )
        .await;
    deployment
        .paste(
            [1],
            "tenure access revoke user proxy-of-node-3
            until tenure status | grep -F '[proxy-failing]'; do sleep 0.1; done",
        )
        .await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_node_that_joined_after_the_backup_comes_back_without_an_alarm() {
    let mut deployment = deployment().await;
    let config = "export TENURE_DIR=~/late; tenure join TOKEN --address 10.0.0.2 --port 7521";
    deployment.paste([1], "tenure invite node late").await;
    deployment.paste([2], &format!("{config}; tenure agent > late.log 2>&1 &\nuntil grep joined late.log; do sleep 0.1; done")).await;
    deployment.paste([2], "export TENURE_DIR=~/tenure").await;
    deployment.paste(1..=3, KILL_SERVER).await;
    deployment.follow(section("All servers are lost")).await;
    deployment.paste([1], "tenure invite node late").await;
    deployment
        .paste([2], "TENURE_DIR=~/late tenure join TOKEN --again")
        .await;
    deployment.follow(section("Add two servers")).await;
    deployment
        .paste([1], "tenure node show id:4 | grep late")
        .await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_service_that_the_backup_lacks_serves_on_and_is_shown() {
    let mut deployment = Deployment::on(&[Host::LOOPBACK; 3], &own_loopback());
    let (before, after) = FIRST_CLUSTER
        .split_once("tenure service start")
        .expect("the step");
    let add = before
        .lines()
        .find(|line| line.starts_with("tenure service add"))
        .expect("the step");
    deployment.follow(&before.replace(add, "")).await;
    deployment
        .paste(
            [1],
            "until [ $(tenure node list | grep -c 'db-.*active') = 3 ]; do sleep 0.1; done",
        )
        .await;
    deployment
        .paste(
            [1],
            "echo secret > passphrase; tenure backup tenure.backup --passphrase-file passphrase",
        )
        .await;
    deployment
        .paste(
            [1],
            &format!(
                "{add}; tenure service start{}",
                after.lines().next().expect("a line")
            ),
        )
        .await;
    move_and_write(&mut deployment).await;
    deployment.paste(1..=3, KILL_SERVER).await;
    deployment.follow(section("All servers are lost")).await;
    deployment
        .paste(
            [1],
            "until tenure status | grep -F 'UNKNOWN [unknown-service] db-2 '; do sleep 0.1; done",
        )
        .await;
    deployment.paste([3], "n=$(wc -l < written); until [ $(wc -l < written) -gt $((n + 300)) ]; do kill -0 %?INCR; sleep 0.1; done").await;
    deployment.paste([1], add).await;
    is_undisturbed(&mut deployment).await;
    fails_over(&mut deployment).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_topology_file_is_enough() {
    let mut deployment = deployment().await;
    move_and_write(&mut deployment).await;
    deployment
        .paste(1..=3, &format!("{KILL_SERVER}; rm -r server server.toml"))
        .await;
    let began = Instant::now();
    // The operator takes longer than a lease between the first node and the others.
    let slowly = "# On machine 1\ntenure join TOKEN --again; sleep 3\n# On machines 2 and 3";
    deployment
        .follow(&section("There is no backup").replace("# On each machine", slowly))
        .await;
    deployment
        .paste([1], "until tenure primary redis-server; do sleep 0.1; done")
        .await;
    println!("in control after {:.1?}", began.elapsed());
    is_undisturbed(&mut deployment).await;
    let finalize = "until tenure status | grep upgrade-not-finalized; do sleep 0.1; done; tenure cluster finalize";
    deployment.paste([1], finalize).await;
    deployment.follow(section("Add two servers")).await;
    fails_over(&mut deployment).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn servers_that_all_went_back_wait_for_an_operator() {
    let mut deployment = deployment().await;
    deployment
        .paste(1..=3, &format!("{KILL_SERVER}; cp -a server snapshot"))
        .await;
    deployment.paste(1..=3, START_SERVER).await;
    deployment.paste([1], "tenure status --wait").await;
    move_and_write(&mut deployment).await;
    deployment.paste(
        1..=3,
        &format!(
            "{KILL_SERVER}; rm -r server; mv snapshot server; tenure server --accept-directory moved"
        ),
    )
    .await;
    deployment.paste(1..=3, START_SERVER).await;
    deployment
        .paste([1], "until tenure status | grep -F '[log-outdated]'; do sleep 0.1; done; tenure recover --yes")
        .await;
    is_undisturbed(&mut deployment).await;
    deployment
        .paste([1], "tenure history | grep 'era 1'; tenure status --wait")
        .await;
    fails_over(&mut deployment).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn scheduled_backups_are_kept_and_a_missing_one_is_a_warning() {
    let mut deployment = deployment().await;
    let schedule =
        "printf 'backup = { dir = \"backups\", every = \"1s\", keep = 2 }\\n' >> server.toml";
    deployment
        .paste([1], &format!("{KILL_SERVER}; {schedule}; {START_SERVER}"))
        .await;
    deployment.paste([1], "until first=$(ls backups/*.backup); do sleep 0.1; done; first=${first%%[[:space:]]*}; while [ -e $first ]; do sleep 0.1; done").await;
    deployment
        .paste(
            [1],
            "tenure backup --check $(ls backups/*.backup | tail -1); tenure status --wait",
        )
        .await;
    // A server with another data directory leaves these backups alone.
    deployment.paste(1..=3, KILL_SERVER).await;
    deployment
        .paste(
            [1],
            &format!("old=$(ls backups/*.backup); tenure recover --yes; {START_SERVER}"),
        )
        .await;
    deployment.paste([1], "until new=$(ls backups/*.backup | grep -vF \"$old\" | head -1); [ -n \"$new\" ]; do sleep 0.1; done").await;
    deployment
        .paste([1], "while [ -e $new ]; do sleep 0.1; done; ls $old")
        .await;
    deployment
        .paste(
            [1],
            "until mv -T backups kept$RANDOM && touch backups && [ -f backups ]; do :; done",
        )
        .await;
    deployment
        .paste(
            [1],
            "until tenure status | grep -F '[backup-overdue]'; do sleep 0.1; done",
        )
        .await;
}
