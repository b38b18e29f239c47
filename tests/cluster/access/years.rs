//! Wrong clocks, long absences and lost files, through the command line.

use super::identities::{WAIT, refused, says};
use super::machines::{Machine, YEAR};
use crate::simulated::simulate;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn machines_in_1970_and_2100_form_one_cluster() {
    const Y2100: i64 = 4_102_531_200;
    let first = Machine::at(60).found().await;
    let line = first.run("invite server --uses 2").await;
    first.until("status", "lets 2 more machines join").await;
    let mut others = [Machine::at(Y2100), Machine::new()];
    for server in &mut others {
        server.set_up(&format!("join {line}")).await;
        server.start("server");
    }
    let voters = async || {
        (first
            .try_run("status --json")
            .await
            .unwrap_or_else(|output| output)
            .matches("\"voter\": true")
            .count()
            == 3)
            .then_some(())
    };
    WAIT.eventually("three voters", voters).await;
    says(first.run("history").await, "1970-01-01");

    // A join token expires by its leader's clock. So an election between the two steps needs a new
    // join token.
    let admit = async |machine: &Machine, whom: &str| {
        let join = async || {
            machine
                .try_run(&format!(
                    "join {} --port {}",
                    first.try_run(whom).await?,
                    testkit::ports::free_ports(1).expect("a port")[0]
                ))
                .await
        };
        WAIT.until(whom, join).await.expect("it joins");
    };
    let (ann, mut node) = (Machine::at(Y2100), Machine::at(60));
    admit(&ann, "invite user ann --role admin").await;
    ann.until("raft transfer --to 2", "Server 2 is now the leader")
        .await;
    admit(&node, "invite node db-1").await;
    node.start("agent");
    ann.until("history", "node db-1 joined").await;
    ann.until("history", "2100-01-02").await;
    ann.until("status", "[clock-skew]").await;
    for machine in others.iter().chain([&first, &node]) {
        machine.until("node list", "db-1").await;
    }
    node.daemon
        .as_mut()
        .expect("an agent")
        .check()
        .expect("it runs");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_returns_after_a_year_and_three_rotations() {
    let mut server = Machine::new().found().await;
    let [mut away, revoked, ann, guest] = [(); 4].map(|()| Machine::new());
    let line = server.run("invite node --uses 2").await;
    away.set_up(&format!("join {line} --name db-1")).await;
    says(away.run(&format!("join {line}")).await, "already");
    refused(
        revoked.try_run(&format!("join {line} --name db-1")).await,
        "another machine has joined under this name",
    );
    revoked.set_up(&format!("join {line} --name db-2")).await;
    ann.run(&format!(
        "join {}",
        server.run("invite user ann --role reader").await
    ))
    .await;
    guest
        .run(&format!(
            "join {}",
            server
                .run("invite user guest --role reader --lasts 24h")
                .await
        ))
        .await;
    guest.run("status").await;
    server.run("access revoke node db-2").await;
    for _ in 0..3 {
        server.run("access ca rotate").await;
        refused(
            server.try_run("access ca rotate --finish").await,
            "only the old certificate authority (db-1",
        );
        server.run("access ca rotate --finish --force").await;
    }

    server.run("raft checkpoint 1").await;
    (server.ahead, away.ahead) = (YEAR + 60, YEAR + 60);
    server.start("server");
    server.until("status", "is 365 days old").await;
    refused(revoked.try_run("status").await, "an admin has revoked it");
    refused(guest.try_run("status").await, "it expired at");
    away.start("agent");
    ann.until("history", "node db-1 joined").await;
    ann.until("history", "node db-1 renewed its key").await;
    ann.until("history", "user ann renewed its key").await;
    server.until("status", "has never been backed up").await;
    server
        .run(&format!("backup {}/backup", server.dir.path().display()))
        .await;
    // The renewal ends the agent's connection, and the status says so until it has a new one.
    server.until("status", "OK: cluster").await;
    refused(server.try_run("raft digest").await, "Nothing was compared");
    says(
        server.daemon.as_ref().expect("a server").log(),
        "audit: server 1 calls /tenure.v1.Admin/Digest",
    );
    assert_eq!(
        away.run("access ca show").await,
        server.run("access ca show").await
    );
    assert_eq!(away.run("access ca show").await.matches("BEGIN").count(), 1);
}

#[test]
fn a_server_is_never_open_by_accident() {
    simulate(async || {
        let mut server = Machine::new().found().await;
        let dir = server.dir.path().to_owned();
        let (file, data) = (dir.join("server.toml"), dir.join("server"));
        refused(
            server.try_run("init prod-2 --address 127.0.0.1").await,
            "has a server already",
        );
        server.run("raft checkpoint 1").await;
        server.daemon = None;
        std::fs::remove_dir_all(data.join("access")).expect("removed");
        says(server.start_in_vain().await, "the cluster is secure");

        std::fs::remove_dir_all(&data).expect("removed");
        let ports = testkit::ports::free_ports(2).expect("ports");
        let (api, raft) = (
            format!("127.0.0.1:{}", ports[0]),
            format!("127.0.0.1:{}", ports[1]),
        );
        let exposed = format!(
            "cluster = 'x'\nserver = 1\ndata_dir = {data:?}\napi.listen = '{api}'\nraft.listen = '0.0.0.0:{}'\n\
         servers = [{{ id = 1, raft = '{raft}', api = '{api}' }}]\n",
            ports[1]
        );
        std::fs::write(&file, exposed).expect("written");
        says(server.start_in_vain().await, "set access.open = true");
    });
}
