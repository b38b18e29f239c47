//! Files, as a person stores them with `tenure` and `curl`.

use tenure_core::access::AccessRole;
use tenure_proto::net::Wire;
use testkit::deployment::storage_nodes::{Deployment, FILES, Wanted};
use testkit::small_disk::SmallDisk;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{oracle, start, start_with_production_timing};

async fn bad_requests_change_nothing(deployment: &Deployment, big: &[u8]) {
    let at = deployment.stores[0].port(FILES);
    let before = deployment.says(&["copies", "list"], 0).await;
    for name in [
        "../../etc",
        "-rf",
        "/etc/passwd",
        "a//b",
        "a/",
        &"x/".repeat(100),
    ] {
        let said = deployment
            .says(&["copies", "put", "--", name, "big"], 3)
            .await;
        assert!(
            said.contains(&format!("{name:?} is not a valid item name")),
            "{said}"
        );
        assert_eq!(
            deployment
                .application
                .http(at, "PUT", name, b"x")
                .await
                .expect("an answer")
                .0,
            400,
            "{name}"
        );
    }
    assert!(
        deployment
            .says(&["copies", "put", "a/big", "big", "--new"], 1)
            .await
            .contains("exists, at version 1")
    );
    deployment
        .says(&["copies", "remove", "a/big", "--expected", "7"], 1)
        .await;
    deployment.says(&["copies", "get", "none", "back"], 1).await;
    cut_uploads_leave_nothing(deployment, big, &before).await;
}

/// `before` is the list of items, which must stay the same.
async fn cut_uploads_leave_nothing(deployment: &Deployment, big: &[u8], before: &str) {
    let at = deployment.stores[0].port(FILES);
    for item in ["a/big", "new"] {
        let mut wire = deployment
            .application
            .connect(at)
            .await
            .expect("it listens");
        let head = format!("PUT /{item} HTTP/1.1\r\nhost: x\r\ncontent-length: 9000000\r\n\r\n");
        wire.write_all(&[head.as_bytes(), big].concat())
            .await
            .expect("it reads");
        wire.flush().await.expect("it reads");
        let is_under_way = || {
            deployment.stores.iter().any(|store| {
                store
                    .disk
                    .join("files/.tenure/work")
                    .read_dir()
                    .is_ok_and(|mut entries| entries.next().is_some())
            })
        };
        deployment
            .wait("the upload begins", async || {
                is_under_way().then_some(()).ok_or_else(String::new)
            })
            .await;
        drop(wire);
        deployment
            .wait("the cut upload is gone", async || {
                let now = deployment.says(&["copies", "list"], 0).await;
                (now == before && !is_under_way()).then_some(()).ok_or(now)
            })
            .await;
    }
}

#[tokio::test]
async fn a_file_is_stored_three_times_and_bad_requests_change_nothing() {
    let deployment = start(Wanted::THREE).await;
    let (at, other) = (
        deployment.stores[0].port(FILES),
        deployment.stores[1].port(FILES),
    );
    let said = deployment.shell("head -c 3000000 /dev/urandom > big; tenure copies put a/big big; tenure copies get a/big back; cmp big back", 0).await;
    assert!(said.contains("a/big is stored: version 1"), "{said}");
    deployment.whole(FILES).await;
    let big = std::fs::read(deployment.dir().join("big")).expect("it was made");
    assert!(
        oracle::contents(&deployment, "a/big")
            .await
            .iter()
            .all(|copy| copy.1.as_ref() == Some(&big))
    );
    let stored = deployment.application.http(at, "PUT", "empty", b"").await;
    assert_eq!(stored.expect("an answer").0, 200);
    assert_eq!(
        deployment
            .application
            .http(other, "GET", "empty", b"")
            .await,
        Ok((200, Vec::new()))
    );

    bad_requests_change_nothing(&deployment, &big).await;
    deployment
        .shell(
            "cmp big back; tenure copies get a/big - | cmp big; tenure copies remove a/big",
            0,
        )
        .await;
    assert_eq!(
        deployment
            .application
            .http(other, "GET", "a/big", b"")
            .await
            .expect("an answer")
            .0,
        404
    );
    let is_gone = async || {
        deployment
            .stores
            .iter()
            .all(|store| store.directory_of(FILES, "a/big").is_none())
            .then_some(())
            .ok_or_else(String::new)
    };
    deployment.wait("the copies are deleted", is_gone).await;

    let said = deployment
        .says(&["what-if", "node", "lost", "store-1"], 0)
        .await;
    assert!(
        said.contains("2 storage nodes are available (store-2, store-3)")
            && said.contains("1 has too few copies, 0 cannot be read"),
        "{said}"
    );
    assert!(
        deployment
            .says(&["explain", FILES], 0)
            .await
            .contains("has 1 item, and no copy is missing")
    );
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_directory_is_adopted_and_nothing_is_replaced() {
    let deployment = start(Wanted::THREE).await;
    let said = deployment
        .shell(
            "mkdir -p old/a; echo 1 > old/a/one; echo 2 > 'old/.t wo%2F'; tenure copies adopt old",
            0,
        )
        .await;
    assert!(said.contains("2 items stored"), "{said}");
    let said = deployment
        .shell(
            "echo 3 > old/a/one; echo 4 > old/four; ln -s four old/link; tenure copies adopt old",
            1,
        )
        .await;
    assert!(
        said.contains("1 item stored, 1 was there already, 2 left out"),
        "{said}"
    );
    assert_eq!(
        deployment
            .shell(
                "tenure copies get a/one -; tenure copies get '.t wo%2F' -",
                0
            )
            .await,
        "1\n2\n"
    );
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn no_reader_gets_a_rotten_copy_and_an_operator_can_take_the_last_one() {
    let deployment = start(Wanted::THREE).await;
    deployment.shell("head -c 3000000 /dev/urandom > big; echo small > small; tenure copies put big big; tenure copies put small small", 0).await;
    deployment.whole(FILES).await;
    for (store, item) in deployment.stores[..2]
        .iter()
        .flat_map(|store| [(store, "big"), (store, "small")])
    {
        assert_eq!(store.rot(FILES, item), 1);
    }
    assert_eq!(
        deployment
            .application
            .http(deployment.stores[0].port(FILES), "GET", "small", b"")
            .await,
        Ok((200, b"small\n".to_vec()))
    );
    assert!(
        deployment
            .application
            .http(deployment.stores[0].port(FILES), "GET", "big", b"")
            .await
            .is_err()
    );
    deployment
        .shell("tenure copies get big back; cmp big back", 0)
        .await;
    // Nobody orders a verification.
    deployment
        .wait("the rotten copies are replaced", async || {
            let all = oracle::contents(&deployment, "small").await;
            (all.len() == 3 && all.iter().all(|copy| copy.1.as_deref() == Some(b"small\n")))
                .then_some(())
                .ok_or(format!("{all:?}"))
        })
        .await;

    deployment
        .says(&["copies", "accept", "small", "--from", "store-2"], 1)
        .await;
    deployment
        .stores
        .iter()
        .for_each(|store| assert_eq!(store.rot(FILES, "small"), 1));
    deployment.says(&["copies", "verify", "small"], 1).await;
    deployment.says(&["copies", "list", "small"], 2).await;
    deployment.says(&["copies", "verify", "small"], 2).await;
    deployment.says(&["copies", "verify", "none"], 1).await;
    deployment
        .says(&["copies", "accept", "small", "--from", "store-2"], 0)
        .await;
    deployment.whole(FILES).await;
    assert_eq!(
        deployment.says(&["copies", "get", "small", "-"], 0).await,
        "smaml\n"
    );
    assert!(
        deployment
            .says(&["history"], 0)
            .await
            .contains("from the disks, beginning with")
    );
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn after_a_restore_one_command_brings_back_every_later_write() {
    let mut deployment = start_with_production_timing(Wanted::FIVE).await;
    let put = |item: &str, text: &str| format!("echo {text} | tenure copies put {item} -\n");
    deployment
        .shell(
            &(put("same", "1") + &put("changed", "1") + &put("removed", "1") + "tenure backup old"),
            0,
        )
        .await;
    deployment
        .shell(
            &(put("changed", "2") + &put("new", "3") + "tenure copies remove removed"),
            0,
        )
        .await;
    let is_gone = async || {
        deployment
            .stores
            .iter()
            .all(|store| store.directory_of(FILES, "removed").is_none())
            .then_some(())
            .ok_or_else(String::new)
    };
    deployment.wait("the copies are deleted", is_gone).await;
    deployment.stores[4].process.kill().expect("it ran");
    deployment.restore("old").await;

    // An operator who takes the old catalog as it is must not make the storage nodes lose anything.
    deployment.says(&["resume", FILES], 0).await;
    four_storage_nodes_refuse_the_catalog(&deployment).await;
    assert!(
        deployment
            .says(&["copies", "rebuild"], 3)
            .await
            .contains("store-5")
    );
    let said = deployment
        .says(&["copies", "rebuild", "--accept-loss"], 1)
        .await;
    assert!(
        said.contains("has 3 items") && said.contains("Affected: removed"),
        "{said}"
    );
    deployment.joined(4).await;
    deployment
        .shell(&(put("changed", "4") + "tenure copies remove removed"), 0)
        .await;
    deployment.stores[4].process.start().expect("it starts");
    deployment
        .wait("the last storage node is entered", async || {
            let output = deployment
                .begin(&["copies", "rebuild"])
                .await
                .expect("it ends");
            output
                .status
                .success()
                .then_some(())
                .ok_or(format!("{output:?}"))
        })
        .await;
    deployment.whole(FILES).await;
    assert_eq!(
        deployment
            .shell(
                "for it in same changed new; do tenure copies get $it -; done",
                0
            )
            .await,
        "1\n4\n3\n"
    );
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn another_cluster_touches_no_directory_until_its_catalog_is_rebuilt() {
    let (old, mut new) = (start(Wanted::THREE).await, start(Wanted::THREE).await);
    old.shell("echo 1 | tenure copies put one -", 0).await;
    for (from, to) in old.stores.iter().zip(&mut new.stores) {
        to.process.kill().expect("it ran");
        old.shell(
            &format!("rm -r {1:?}; cp -a {0:?} {1:?}", from.disk, to.disk),
            0,
        )
        .await;
        to.process.start().expect("it starts");
    }
    new.wait("the storage nodes refuse the catalog", async || {
        let said = String::from_utf8_lossy(
            &new.begin(&["copies", "status"])
                .await
                .expect("it ends")
                .stdout,
        )
        .into_owned();
        (said.matches("tenure copies rebuild").count() == 3)
            .then_some(())
            .ok_or(said)
    })
    .await;
    new.shell("echo 2 | tenure copies put one -", 3).await;
    new.says(&["copies", "rebuild"], 0).await;
    new.whole(FILES).await;
    assert_eq!(new.says(&["copies", "get", "one", "-"], 0).await, "1\n");
}

#[tokio::test]
#[ignore = "slow"]
async fn reads_go_on_without_servers_and_writes_do_not() {
    let mut deployment = start_with_production_timing(Wanted::FIVE).await;
    deployment
        .shell(
            "echo 1 | tenure copies put one -; echo 2 | tenure copies put one -",
            0,
        )
        .await;
    for left in [1, 0] {
        for server in deployment.cluster.processes().skip(left) {
            server.kill().expect("it ran");
        }
        for at in deployment.ports(FILES) {
            assert_eq!(
                deployment.application.http(at, "GET", "one", b"").await,
                Ok((200, b"2\n".to_vec()))
            );
        }
        let said = deployment.says(&["copies", "get", "one", "-"], 0).await;
        assert!(said.contains("no quorum"), "{said}");
    }
    assert_eq!(
        deployment
            .application
            .http(deployment.stores[0].port(FILES), "GET", "other", b"")
            .await
            .expect("an answer")
            .0,
        503
    );
    assert_eq!(
        deployment
            .application
            .http(deployment.stores[0].port(FILES), "PUT", "one", b"3")
            .await
            .expect("an answer")
            .0,
        503
    );
}

/// Sends the body of a request only after its refusal, and then a second request. Returns all that
/// the storage node answered.
async fn refused_before_its_body(mut wire: Box<dyn Wire>, item: &str) -> String {
    let head = format!("PUT /{item} HTTP/1.1\r\nhost: x\r\ncontent-length: 1\r\n\r\n");
    wire.write_all(head.as_bytes()).await.expect("it reads");
    wire.flush().await.expect("it reads");
    let mut answers = vec![wire.read_u8().await.expect("a refusal")];
    let rest = b"xGET /none HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    wire.write_all(rest).await.expect("it still reads");
    wire.flush().await.expect("it still reads");
    wire.read_to_end(&mut answers).await.expect("no reset");
    String::from_utf8_lossy(&answers).into_owned()
}

/// A storage node that stops reading at its refusal resets a caller that is still sending, and
/// `curl` then loses the refusal.
#[tokio::test]
#[ignore = "starts processes"]
async fn a_storage_node_reads_the_rest_of_a_request_that_it_has_refused() {
    let deployment = start(Wanted::THREE).await;
    let at = deployment.stores[0].port(FILES);
    let without_credentials = tokio::net::TcpStream::connect(at)
        .await
        .expect("it listens");
    let said = refused_before_its_body(Box::new(without_credentials), "a").await;
    assert_eq!(said.matches("HTTP/1.1 403").count(), 2, "{said}");

    let with_credentials = deployment
        .application
        .connect(at)
        .await
        .expect("it listens");
    let said = refused_before_its_body(with_credentials, "a//b").await;
    assert!(
        said.starts_with("HTTP/1.1 400") && said.contains("HTTP/1.1 404"),
        "{said}"
    );
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs curl"]
async fn a_storage_node_serves_only_logins_with_the_right_to_its_items() {
    let deployment = start(Wanted::THREE).await;
    for (role, name, services) in [
        (AccessRole::Service, "shop", &[FILES][..]),
        (AccessRole::Service, "other", &[]),
        (AccessRole::Reader, "reader", &[]),
    ] {
        let credentials = deployment.cluster.admin().enrol(role, name, services).await;
        credentials.expect("a credentials file");
    }
    let at = deployment.stores[0].port(FILES);
    let curl = async |words: &str| {
        deployment
            .shell(
                &format!("curl -sk -o answer -w '%{{http_code}}' {words}"),
                0,
            )
            .await
    };
    deployment
        .shell(
            "head -c 3000000 /dev/urandom > big; tenure --credentials shop.pem copies put first big",
            0,
        )
        .await;
    assert_eq!(
        curl(&format!("--cert shop.pem -T big https://{at}/photos/")).await,
        "200"
    );
    assert_eq!(
        curl(&format!(
            "--cert shop.pem -T big -H 'If-None-Match: *' https://{at}/photos/"
        ))
        .await,
        "412"
    );
    assert_eq!(
        curl(&format!(
            "--cert shop.pem https://{at}/photos/big; cmp big answer"
        ))
        .await,
        "200"
    );
    for caller in [
        "http",
        "https",
        "--cert other.pem https",
        "--cert reader.pem https",
    ] {
        for words in [
            "",
            "-X DELETE",
            "-X PUT -d x",
            "-X POST -H 'tenure-ask: \"Inventory\"'",
        ] {
            assert_eq!(
                curl(&format!("{words} {caller}://{at}/first")).await,
                "403",
                "{caller} {words}"
            );
        }
    }
    deployment
        .says(&["access", "revoke", "user", "shop"], 0)
        .await;
    let is_refused = async || {
        Some(curl(&format!("--cert shop.pem https://{at}/first")).await)
            .filter(|status| status == "403")
    };
    testkit::wait::eventually("the revoked key is refused", is_refused).await;
    deployment.stop().await;
}

/// The refusal comes while curl is still sending, and over HTTP/2 curl loses one in some hundred of
/// them.
#[tokio::test]
#[ignore = "needs curl"]
async fn curl_gets_the_whole_refusal_of_an_upload_that_it_has_not_finished() {
    let deployment = start(Wanted::THREE).await;
    let shop = deployment
        .cluster
        .admin()
        .enrol(AccessRole::Service, "shop", &[FILES])
        .await;
    shop.expect("a credentials file");
    let at = deployment.stores[0].port(FILES);
    let script = format!(
        "echo 1 | tenure copies put taken - > written; truncate -s 1G big
         for round in $(seq 50); do for expect in '' 100-continue; do
             rm -f answer
             curl -skS -o answer -w '%{{http_version}} %{{http_code}} ' --cert shop.pem -T big -H 'If-None-Match: *' \\
                 -H \"Expect: $expect\" https://{at}/taken
             grep -q taken answer
         done; done"
    );
    assert_eq!(
        deployment
            .shell(&script, 0)
            .await
            .matches("1.1 412")
            .count(),
        100
    );
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs root for namespaces"]
async fn full_disks_refuse_a_write_and_go_on_serving() {
    let mut deployment = start(Wanted::THREE).await;
    let mut disks = Vec::new();
    for store in &mut deployment.stores[..2] {
        store.process.kill().expect("it ran");
        disks.push(SmallDisk::mount(&store.disk, 2));
        store.make_directories();
        store.process.start().expect("it starts");
    }
    deployment
        .wait("a write reaches the new disks", async || {
            let answer = deployment
                .application
                .http(deployment.stores[2].port(FILES), "PUT", "one", b"1")
                .await?;
            String::from_utf8_lossy(&answer.1)
                .contains("\"copies\":3")
                .then_some(())
                .ok_or(format!("{answer:?}"))
        })
        .await;
    let said = deployment
        .shell("head -c 30000000 /dev/urandom | tenure copies put one -", 1)
        .await;
    assert!(
        said.contains("No space left") && said.contains("needs 2 storage nodes"),
        "{said}"
    );
    assert_eq!(
        deployment.says(&["copies", "get", "one", "-"], 0).await,
        "1"
    );
    deployment
        .shell("echo 2 | tenure copies put one -", 0)
        .await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn of_writers_with_one_condition_one_wins_also_with_the_same_data() {
    let deployment = start(Wanted::THREE).await;
    for item in 0..5 {
        let writer = format!(
            "(echo held | tenure copies put lock-{item} - --new >/dev/null 2>&1 && echo won) &\n"
        );
        assert_eq!(
            deployment.shell(&(writer.repeat(6) + "wait"), 0).await,
            "won\n"
        );
    }
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_directory_that_is_gone_is_not_made_again() {
    let mut deployment = start_with_production_timing(Wanted::THREE).await;
    deployment
        .shell(
            "echo 1 | tenure copies put one -; for n in 1 2 3; do mv store-$n unmounted-$n; done",
            0,
        )
        .await;
    deployment.stores[0].process.kill().expect("it ran");
    deployment.stores[0].process.start().expect("it starts");
    deployment.joined(0).await;
    deployment
        .shell("echo 2 | tenure copies put one -", 3)
        .await;
    deployment
        .shell(
            "for n in 1 2 3; do test ! -e store-$n; mv unmounted-$n store-$n; done",
            0,
        )
        .await;
    deployment.joined(3).await;
    deployment.whole(FILES).await;
    assert_eq!(
        deployment.says(&["copies", "get", "one", "-"], 0).await,
        "1\n"
    );
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_last_sound_copy_is_not_dropped() {
    let deployment = start(Wanted::THREE).await;
    let items = ["a", "b", "c", "d", "e", "f"];
    deployment
        .shell(
            "for it in a b c d e f; do echo sound | tenure copies put $it -; done",
            0,
        )
        .await;
    deployment.whole(FILES).await;
    for item in items {
        assert_eq!(
            deployment.stores[0].rot(FILES, item) + deployment.stores[1].rot(FILES, item),
            2
        );
    }
    deployment
        .says(&["service", "set", FILES, "copies=1", "write_min=1"], 0)
        .await;
    deployment
        .wait("the rot is found", async || {
            let output = deployment
                .begin(&["copies", "list"])
                .await
                .expect("it ends");
            (output.status.code() == Some(2))
                .then_some(())
                .ok_or(format!("{output:?}"))
        })
        .await;
    for item in items {
        deployment
            .says(
                &[
                    "copies",
                    "accept",
                    item,
                    "--from",
                    "store-3",
                    "--accept-loss",
                ],
                0,
            )
            .await;
        assert_eq!(
            deployment.says(&["copies", "get", item, "-"], 0).await,
            "sound\n"
        );
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_late_disk_of_another_cluster_adds_its_items_and_replaces_no_write() {
    late_disk(false).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_late_disk_replaces_no_write_whose_storage_nodes_are_away() {
    late_disk(true).await;
}

async fn late_disk(others_are_away: bool) {
    let (old, mut new) = (
        start(Wanted::THREE).await,
        start_with_production_timing(Wanted::THREE).await,
    );
    old.shell("echo 1 | tenure copies put only -; for n in 1 2 3; do echo old | tenure copies put both -; done", 0).await;
    old.whole(FILES).await;
    new.shell("for it in both gone; do echo new | tenure copies put $it -; done; tenure copies remove gone", 0).await;
    new.whole(FILES).await;
    new.stores[2].process.kill().expect("it ran");
    old.shell(
        &format!(
            "rm -r {1:?}; cp -a {0:?} {1:?}",
            old.stores[2].disk, new.stores[2].disk
        ),
        0,
    )
    .await;
    new.stores[2].process.start().expect("it starts");
    new.wait("the storage node refuses the catalog", async || {
        let output = new.begin(&["copies", "status"]).await.expect("it ends");
        String::from_utf8_lossy(&output.stdout)
            .contains("tenure copies rebuild")
            .then_some(())
            .ok_or(format!("{output:?}"))
    })
    .await;
    let away = if others_are_away { 0..2 } else { 0..0 };
    new.stores[away.clone()]
        .iter_mut()
        .for_each(|store| store.process.kill().expect("it ran"));
    let output = new
        .begin(&["copies", "rebuild", "--accept-loss"])
        .await
        .expect("it ends");
    new.stores[away]
        .iter_mut()
        .for_each(|store| store.process.start().expect("it starts"));
    new.joined(3).await;
    if !others_are_away {
        assert!(
            String::from_utf8_lossy(&output.stdout).contains("trash: both"),
            "{output:?}"
        );
        assert_eq!(output.status.code(), Some(1));
    }
    new.whole(FILES).await;
    assert_eq!(new.says(&["copies", "get", "both", "-"], 0).await, "new\n");
    if others_are_away {
        return;
    }
    new.joined(3).await;
    new.whole(FILES).await;
    assert_eq!(new.shell("tenure copies get both -; tenure copies get only -; cat store-3/files/.tenure/trash/*/both/*", 0).await, "new\n1\nold\n");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_rebuild_names_an_item_whose_disks_are_all_behind_the_catalog() {
    let mut deployment = start(Wanted::THREE).await;
    deployment.shell("echo 1 | tenure copies put one -; for n in 1 2 3; do cp -a store-$n/files/items old-$n; done; echo 2 | tenure copies put one -", 0).await;
    deployment.whole(FILES).await;
    deployment
        .stores
        .iter_mut()
        .for_each(|store| store.process.kill().expect("it ran"));
    deployment
        .shell(
            "for n in 1 2 3; do rm -r store-$n/files/items; mv old-$n store-$n/files/items; done",
            0,
        )
        .await;
    deployment
        .stores
        .iter_mut()
        .for_each(|store| store.process.start().expect("it starts"));
    let output = deployment
        .wait("the storage nodes list their directories", async || {
            let output = deployment
                .begin(&["copies", "rebuild"])
                .await
                .expect("it ends");
            if output.status.code() == Some(3) {
                Err(format!("{output:?}"))
            } else {
                Ok(output)
            }
        })
        .await;
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.code() == Some(1) && said.contains("has 0 items"),
        "{said}"
    );
}

async fn four_storage_nodes_refuse_the_catalog(deployment: &Deployment) {
    deployment
        .wait("the storage nodes refuse the catalog", async || {
            let said = String::from_utf8_lossy(
                &deployment
                    .begin(&["copies", "status"])
                    .await
                    .expect("it ends")
                    .stdout,
            )
            .into_owned();
            (said.matches("tenure copies rebuild").count() == 4)
                .then_some(())
                .ok_or(said)
        })
        .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_write_to_a_disk_that_has_just_been_replaced_does_not_make_it_foreign() {
    let deployment = start_with_production_timing(Wanted::THREE).await;
    deployment
        .shell("echo 1 | tenure copies put old -", 0)
        .await;
    for number in 0..3 {
        deployment.whole(FILES).await;
        // The write only has to reach the new disk. Whether the other two take it is not tested.
        let replace = format!(
            "mkdir -p new/files; mv store-3 old-{number}; mv new store-3; echo 2 | tenure copies put new-{number} - || true"
        );
        deployment.shell(&replace, 0).await;
        deployment
            .succeeds_soon("ls store-3/files/items/*/old/*")
            .await;
    }
    deployment.stop().await;
}
