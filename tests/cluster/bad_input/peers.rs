//! Servers whose configuration is wrong about the other servers.
//!
//! These clusters are open. With identities, TLS would turn the wrong server away before the checks
//! under test see it.

use std::fs;

use crate::simulated::simulate;
use tenure_client::Client;
use tenure_proto::net::Security;
use testkit::cluster::config::ServerConfig;
use testkit::cluster::registers::add_node;
use testkit::cluster::{Cluster, Listed, Options, SETTLE_BOUND, Timing, until};
use testkit::watches::content::{execute, list};

/// Replaces the configuration of server `at` before its start.
fn configure(cluster: &Cluster, at: usize, name: &str, own: &Listed, servers: &[Listed]) {
    let text = ServerConfig {
        cluster: name,
        own,
        data_dir: cluster.servers()[at].data(),
        servers,
        timing: Timing::Relaxed.elections(),
        keeping: None,
    }
    .text();
    let path = cluster
        .dir()
        .join(format!("server-{}.toml", cluster.servers()[at].listed.id));
    fs::write(path, text).expect("the configuration is written");
}

fn client_of_first_two(cluster: &Cluster) -> Client {
    let endpoints = cluster.endpoints().into_iter().take(2);
    Client::new(endpoints, Timing::Relaxed.client_options()).expect("a client")
}

async fn logged(cluster: &Cluster, at: usize, text: &str) {
    let look = async || {
        let log = cluster.servers()[at].log();
        if log.contains(text) { Ok(()) } else { Err(log) }
    };
    until(
        format!("{text:?} in the log of server {}", at + 1),
        SETTLE_BOUND,
        look,
    )
    .await
    .expect("a clear error");
}

#[test]
fn a_server_of_another_cluster_is_kept_out_and_both_say_why() {
    simulate(async || {
        let mut cluster = Cluster::prepare(Options::default().open()).expect("three servers");
        let own = cluster.forming()[2].clone();
        configure(&cluster, 2, "another", &own, cluster.forming());
        for at in 0..3 {
            cluster.launch(at).expect("started");
        }
        let client = client_of_first_two(&cluster);
        let written = execute(&client, add_node("a"))
            .await
            .expect("two of three go on");
        for at in 0..2 {
            logged(
                &cluster,
                at,
                "server 3 belongs to cluster \"another\", but this server belongs to \"test\"",
            )
            .await;
        }
        logged(
            &cluster,
            2,
            "belongs to cluster \"test\", but this server belongs to \"another\"",
        )
        .await;
        logged(&cluster, 2, "Correct the address or the cluster's name").await;
        let anonymous_client = cluster
            .calls(2)
            .digest()
            .await
            .expect("it answers for itself");
        assert_eq!(
            anonymous_client.applied, 0,
            "it has nothing of this cluster"
        );
        let (revision, _) = list(&client).await.expect("a list");
        assert!(revision >= written);

        // Even with a corrected configuration, the server refuses its directory, which belongs to
        // the other cluster.
        cluster.kill(2).expect("killed");
        configure(&cluster, 2, "test", &own, cluster.forming());
        cluster.launch(2).expect("started");
        let code = cluster.wait_for_end(2).await;
        assert_ne!(code.expect("it refuses the directory"), Some(0));
        logged(&cluster, 2, "belongs to cluster \"another\"").await;
        fs::remove_dir_all(cluster.servers()[2].data()).expect("the directory is removed");
        cluster.launch(2).expect("started");
        cluster
            .wait_for_equal_digests()
            .await
            .expect("now it takes part");
        cluster.stop().await.expect("a clean end");
    });
}

#[test]
fn a_list_with_swapped_addresses_is_noticed_by_both_ends() {
    simulate(async || {
        let mut cluster = Cluster::prepare(Options::default().open()).expect("three servers");
        let mut swapped = cluster.forming().to_vec();
        let own = swapped[2].clone();
        (swapped[0].id, swapped[1].id) = (swapped[1].id, swapped[0].id);
        configure(&cluster, 2, "test", &own, &swapped);
        // Server 3 has the wrong list. Server 2 starts only after servers 1 and 3 have logged the
        // mistake.
        cluster.launch(2).expect("started");
        cluster.launch(0).expect("started");
        logged(
            &cluster,
            2,
            "looked for server 2 here, but this is server 1",
        )
        .await;
        logged(&cluster, 2, "Correct the address of server 2").await;
        logged(
            &cluster,
            0,
            "server 3 looked for server 2 here, but this is server 1",
        )
        .await;
        cluster.launch(1).expect("started");
        // The leader's list is right, and so is the membership that server 3 gets from it.
        cluster
            .execute(&add_node("a"))
            .await
            .expect("the cluster works");
        cluster
            .wait_for_equal_digests()
            .await
            .expect("equal servers");
        cluster.stop().await.expect("a clean end");
    });
}

#[test]
fn a_wrong_server_at_an_address_gets_nothing_and_the_others_go_on() {
    simulate(async || {
        let mut cluster = Cluster::prepare(Options::servers(4).open()).expect("four servers");
        // Server 4 sits at the address of server 3, which is not there.
        let list = cluster.forming()[..3].to_vec();
        for at in 0..2 {
            configure(&cluster, at, "test", &list[at], &list);
        }
        let wrong = Listed {
            id: 4,
            ..list[2].clone()
        };
        configure(&cluster, 3, "test", &wrong, &[]);
        for at in [0, 1, 3] {
            cluster.launch(at).expect("started");
        }
        let client = client_of_first_two(&cluster);
        execute(&client, add_node("a"))
            .await
            .expect("two of three go on");
        for at in 0..2 {
            logged(
                &cluster,
                at,
                "looked for server 3 here, but this is server 4",
            )
            .await;
        }
        logged(
            &cluster,
            3,
            "looked for server 3 here, but this is server 4. Correct the address of server 3",
        )
        .await;
        let api = &list[2].api;
        let calls =
            testkit::cluster::Calls::new(tenure_core::values::ServerId(4), api, &Security::Plain);
        assert_eq!(
            calls.digest().await.expect("it answers for itself").applied,
            0,
            "it was given nothing"
        );

        cluster.kill(3).expect("killed");
        configure(&cluster, 2, "test", &list[2], &list);
        cluster.launch(2).expect("the right server takes its place");
        cluster
            .wait_for_equal_digests()
            .await
            .expect("equal servers");
        cluster.stop().await.expect("a clean end");
    });
}
