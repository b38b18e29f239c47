//! One wrong argument, one lost file or one stray signal on a real machine ends nothing for good
//! (promise 11).

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::identities::WAIT;
use super::machines::Machine;

#[tokio::test]
async fn the_first_server_outlives_slips_and_founds_no_second_cluster() {
    let refused = Machine::new()
        .try_run("init deployment --address 192.0.2.1")
        .await
        .expect_err("not its address");
    assert!(refused.contains("cannot listen at 192.0.2.1"), "{refused}");

    let mut first = Machine::new().found().await;
    let directory = first.dir.path().join("server");
    WAIT.eventually("the cluster", async || {
        directory.join("access/formed").exists().then_some(())
    })
    .await;
    let server = first.daemon.as_mut().expect("it runs");
    server.hang_up().expect("signalled");
    WAIT.eventually("the signal", async || {
        server
            .log()
            .contains("reloaded. In effect now: nothing")
            .then_some(())
    })
    .await;
    first.run("status").await;
    first.run("raft checkpoint 1").await;
    is_private(&directory);

    let entries = fs::read_dir(&directory).expect("a directory").flatten();
    for lost in entries
        .filter(|entry| entry.file_name() != "access")
        .map(|entry| entry.path())
    {
        fs::remove_dir_all(&lost)
            .or_else(|_| fs::remove_file(&lost))
            .expect("removed");
    }
    first.until("status", "its data directory is gone").await;
    let status = first.try_run("status").await.expect_err("not well");
    assert!(status.starts_with("CRITICAL"), "{status}");
    let ended = first.start_in_vain().await;
    assert!(ended.contains("will not create a second one"), "{ended}");
}

/// Checks that only the owner has any right to a directory and to all that is in it.
fn is_private(path: &Path) {
    // The server may have removed a temporary file meanwhile.
    let Ok(found) = path.metadata() else { return };
    assert_eq!(found.permissions().mode() & 0o077, 0, "{path:?}");
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        is_private(&entry.path());
    }
}

#[tokio::test]
#[ignore = "starts processes"]
async fn servers_with_slow_disks_elect_a_leader_and_name_the_disks() {
    let mut all = [Machine::new().found().await, Machine::new(), Machine::new()];
    let line = all[0].run("invite server --uses 2").await;
    for server in &mut all[1..] {
        server.set_up(&format!("join {line}")).await;
        server.start("server");
    }
    all[0].until("status", "OK").await;
    for server in &mut all {
        (server.daemon, server.sync_ms) = (None, 200);
    }
    all.iter_mut().for_each(|server| server.start("server"));
    all[0]
        .until("service add web kind=peers", "Added service web")
        .await;
    all[0].until("status", "[disk-slow]").await;
}

#[tokio::test]
#[ignore = "starts processes"]
async fn an_agent_leaves_out_a_service_that_other_machines_cannot_reach() {
    let mut machine = Machine::new();
    let file = machine.dir.path().join("agent.toml");
    let text = format!(
        "cluster = 'a'\nservers = ['192.0.2.1:7400']\nnode = 'db-1'\nstate_dir = {:?}\n\
         [[services]]\nname = 'r'\ndriver = 'redis'\nendpoint = '127.0.0.1:6379'\n",
        machine.dir.path().join("state")
    );
    fs::write(file, text).expect("written");
    machine.start("agent");
    let log = || machine.daemon.as_ref().expect("an agent").log();
    let is_said = async || {
        log()
            .contains("r is not registered, because other machines cannot reach")
            .then_some(())
    };
    testkit::wait::eventually("the error", is_said).await;
}
