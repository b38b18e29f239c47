//! The current program in one cluster with the latest release, which founds the cluster.
//!
//! The commands are functions of the scripts in `tests/cluster/access/upgrade`.

use testkit::failover::network::Host;
use testkit::tools::in_repository;

use super::identities::tenure;
use super::pages::{Deployment, own_loopback};

/// Names the program of the latest release.
const RELEASED: &str = "TENURE_RELEASED";

const ALL: [usize; 3] = [1, 2, 3];

/// Three machines, each with a server, an agent, a proxy, a database and a storage node.
const FOUND: &str = "
# On each machine
create_store
# On machine 1
tenure init prod-1 --address $HOST; set_timing; start_server
tenure invite server --uses 2
# On machines 2 and 3
tenure join TOKEN --address $HOST; set_timing; start_server
# On machine 1
add_services
tenure invite node --uses 3 --services db,files
# On each machine
tenure join TOKEN --name db-$N --address $HOST; configure_agent; start_agent; await agent_is_heard
# On machine 1
tenure service start db --on db-1
# On machine 1
await_ok; create_counter; put_file first
";

/// Starts a cluster of the release, with the database of the script `STORE.sh`.
async fn released_cluster(store: &str) -> Deployment {
    let released = std::env::var(RELEASED).unwrap_or_else(|_| {
        panic!("{RELEASED} is not set: run this test with `cargo xtask verify upgrade`")
    });
    let mut cluster = Deployment::on(&[Host::LOOPBACK; 3], &own_loopback());
    let prepare = format!(
        "export HOST=10.0.0.$N; source '{}' {store} '{released}' '{}'",
        in_repository("tests/cluster/access/upgrade/prepare.sh").display(),
        tenure().display()
    );
    cluster.paste(ALL, &prepare).await;
    let functions = format!("source ~/machine.sh; source ~/{store}.sh");
    cluster.paste(ALL, &functions).await;
    cluster.follow(FOUND).await;
    cluster
}

/// Runs each command as a paste of its own, so that each has the whole timeout.
async fn on(cluster: &mut Deployment, machine: usize, commands: &[&str]) {
    for command in commands {
        cluster.paste([machine], command).await;
    }
}

/// Installs the version `old` or `new` on one machine after the other, and then runs `finally`.
/// Meanwhile no write may fail, no client may lose its connection, and no primary may move.
async fn roll(cluster: &mut Deployment, version: &str, finally: &str) {
    on(cluster, 1, &["before=$(epoch)", "start_load"]).await;
    for machine in ALL {
        let replace = format!("replace_with {version}");
        on(cluster, machine, &[&replace]).await;
        on(cluster, 1, &["await_writes"]).await;
    }
    let after = [
        finally,
        "await_writes; stop_load",
        "test $(epoch) = $before",
    ];
    on(cluster, 1, &after).await;
}

/// Moves the primary to db-2 by a switchover, and back to db-1 by a crash.
async fn move_and_crash(cluster: &mut Deployment) {
    on(cluster, 1, &["switch_to db-2", "write_once"]).await;
    let recover = [
        "before=$(epoch); crash_store; await has_left_epoch $before",
        "start_store; await is_settled; tenure service review db",
        // A PostgreSQL that its agent restarts in time keeps the role.
        "is_primary db-1 || switch_to db-1",
    ];
    on(cluster, 2, &recover).await;
    on(cluster, 1, &["write_once"]).await;
}

async fn rolls_forward_and_back_and_is_finalized(store: &str) {
    let mut cluster = released_cluster(store).await;
    // Each version leads once, while the primary moves from the old one to the new one and back.
    on(&mut cluster, 2, &["replace_with new", "lead 2"]).await;
    move_and_crash(&mut cluster).await;
    on(
        &mut cluster,
        1,
        &["lead 1", "switch_to db-2", "switch_to db-1"],
    )
    .await;
    roll(&mut cluster, "new", "await reminds_to_finalize").await;

    // The new version writes its receipts, journals, routes, copies and a backup.
    for machine in [2, 3] {
        on(&mut cluster, machine, &["restart_proxy"]).await;
    }
    move_and_crash(&mut cluster).await;
    on(&mut cluster, 1, &["put_file second", "back_up new"]).await;

    // The release must read all of that. The proxy of db-2 stays new.
    roll(&mut cluster, "old", "await_ok").await;
    on(&mut cluster, 3, &["restart_proxy"]).await;
    let read_back = [
        "has_level 1; tenure receipts db; tenure history; tenure raft digest",
        "has_file second; drill new",
        "switch_to db-3",
    ];
    on(&mut cluster, 1, &read_back).await;
    cluster.paste(ALL, "proxy_serves").await;

    roll(&mut cluster, "new", "finalize").await;
    for machine in ALL {
        on(&mut cluster, machine, &["restart_proxy"]).await;
    }
    move_and_crash(&mut cluster).await;
    on(
        &mut cluster,
        1,
        &["await_ok; has_file first; tenure raft digest"],
    )
    .await;

    // A write that was lost would make the counter repeat a number.
    let answers = cluster.read(1, "answers");
    for (answer, number) in answers.lines().zip(1..) {
        assert_eq!(answer, number.to_string());
    }
    let written = answers.lines().count();
    let has_all = format!("await has_counted {written}; has_read_every_file");
    cluster.paste(ALL, &has_all).await;
    println!("{written} writes, none refused or lost");
}

#[tokio::test]
#[ignore = "needs redis-server, and the release that `cargo xtask verify upgrade` builds"]
async fn redis_rolls_forward_and_back_and_is_finalized() {
    rolls_forward_and_back_and_is_finalized("redis").await;
}

#[tokio::test]
#[ignore = "needs mariadbd, and the release that `cargo xtask verify upgrade` builds"]
async fn mariadb_rolls_forward_and_back_and_is_finalized() {
    rolls_forward_and_back_and_is_finalized("mariadb").await;
}

#[tokio::test]
#[ignore = "needs postgres, and the release that `cargo xtask verify upgrade` builds"]
async fn postgres_rolls_forward_and_back_and_is_finalized() {
    rolls_forward_and_back_and_is_finalized("postgres").await;
}

#[tokio::test]
#[ignore = "needs redis-server, and the release that `cargo xtask verify upgrade` builds"]
async fn the_finalize_waits_for_every_machine_and_then_locks_the_release_out() {
    let mut cluster = released_cluster("redis").await;
    let mixed = [
        "replace_with new",
        "lead 1; refused 'Upgrade server 2' tenure cluster finalize; has_level 1",
    ];
    on(&mut cluster, 1, &mixed).await;
    for machine in [2, 3] {
        on(&mut cluster, machine, &["replace_with new"]).await;
    }
    let backup = "back_up final; refused 'feature level' ~/old/tenure backup --check final.backup";
    on(&mut cluster, 1, &["finalize", backup]).await;
    let old_processes = [
        "old_server_is_refused_after_a_kill",
        "old_server_is_refused_after_a_stop",
        "old_agent_is_refused",
        "tenure raft digest",
    ];
    on(&mut cluster, 3, &old_processes).await;
}

/// The restore must not raise the feature level, or the release could not join.
#[tokio::test]
#[ignore = "needs redis-server, and the release that `cargo xtask verify upgrade` builds"]
async fn the_new_version_restores_a_backup_of_the_release_and_can_still_go_back() {
    let mut cluster = released_cluster("redis").await;
    on(&mut cluster, 1, &["write_once; back_up old"]).await;
    let restore = "
# On each machine
lose_server
# On machine 1
use new
tenure recover old.backup --passphrase-file password --address $HOST --yes; set_timing; start_server
await tenure cluster export; tenure recover --yes
# On machine 1
has_level 1
tenure invite server --uses 2
# On machines 2 and 3
tenure join TOKEN --again --address $HOST; set_timing; start_server
# On machine 1
tenure copies rebuild --service files; await_ok
# On machine 1
replace_with old
# On machine 1
await_ok; tenure raft digest; has_file first; write_once; has_counted 2
";
    cluster.follow(restore).await;
}
