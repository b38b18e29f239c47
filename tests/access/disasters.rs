//! Runs the commands of `docs/guides/disaster-recovery.md` on the first deployment, each after its
//! disaster. A client writes all the time.

use std::time::Instant;

use testkit::failover::network::Host;

use super::identities::says;
use super::pages::{Deployment, own_loopback};

const FIRST_CLUSTER: &str = include_str!("../../docs/tutorial/first-cluster.md");
const KILL_SERVER: &str = "kill -9 %'tenure server'; wait %'tenure server' || true";
const START_SERVER: &str = "tenure server >> server.log 2>&1 &";

fn section(heading: &str) -> &'static str {
    let mut all = include_str!("../../docs/guides/disaster-recovery.md").split("\n## ");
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
            "until tenure primary redis-server | grep -E 'epoch [0-9]+000000 '; do sleep 0.1; done",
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
            "tenure cluster may-stop --id 1 && exit; tenure restore tenure.backup --yes && exit",
        )
        .await;
    deployment.paste([2], KILL_SERVER).await;
    let began = Instant::now();
    deployment.follow(section("Most servers are lost")).await;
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
        deployment.paste([1], &format!("tenure restore {source} --address 10.0.0.1 --yes && exit; test ! -e server -a ! -e server.toml")).await;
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
async fn an_operator_ends_a_roll_call_whose_primary_is_gone() {
    let mut deployment = deployment().await;
    deployment.paste([1], "redis-cli -h 10.0.0.1 -p 6380 SET last word; tenure switchover redis-server --to db-2; tenure status --wait").await;
    deployment.paste(1..=3, KILL_SERVER).await;
    deployment
        .paste([2], "kill -9 %'tenure agent' $(cat redis.pid)")
        .await;
    deployment.follow(section("All servers are lost")).await;
    deployment
        .paste(
            [1],
            "until tenure explain redis-server | grep 'primary, and db-2 has not answered'; do sleep 0.1; done",
        )
        .await;
    deployment
        .paste(
            [1],
            "{ tenure failover redis-server --fenced 2>&1 || true; } | grep no-write-acks
        tenure service reseed redis-server --from db-1 --accept-loss --fenced
        redis-cli -h 10.0.0.1 -p 6380 GET last | grep word",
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
    deployment.follow(section("Add two servers")).await;
    fails_over(&mut deployment).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn servers_that_all_went_back_recover_by_themselves() {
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
    is_undisturbed(&mut deployment).await;
    deployment
        .paste([1], "tenure status | grep -F '[recovery-unconfirmed]'; tenure history | grep 'era 1'; tenure cluster confirm-recovery; tenure status --wait")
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
            &format!("old=$(ls backups/*.backup); tenure restore --yes; {START_SERVER}"),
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
