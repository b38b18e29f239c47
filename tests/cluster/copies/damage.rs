//! Damage is a wrong hash or a missing object, and nothing else.

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use testkit::deployment::storage_nodes::{Deployment, FILES, GIT, Wanted};

use super::git::{NEW, THREE, url};
use super::{oracle, start};

/// `rot NODE FILE` spoils the blob of that file in that node's copy of `app`.
const ROT: &str = r#"rot() {
    for index in store-$1/git/app.git/objects/pack/*.idx; do
        at=$(git -C work show-index < $index | grep $(git hash-object work/$2) | cut -d' ' -f1)
        test -n "$at" || continue
        chmod u+w ${index%idx}pack
        printf XXXXXXXX | dd of=${index%idx}pack bs=1 seek=$((at + 999)) conv=notrunc status=none
    done
}"#;
const COMMIT: &str = "commit() { head -c 20000 /dev/urandom > $1; git add .; git commit -qm $1; }";
/// Leaves store-3's copy of `app` as if it had never heard that its version took effect.
const MISS_COMMIT: &str =
    "cd store-3/git/app.git/tenure; ls | grep -v staged | xargs -I V mv V V.staged";

/// `main` gets the files x, y and z in one push, and w in the next. The branch `early` has none of
/// them.
async fn filled() -> (Deployment, String) {
    let deployment = start(THREE).await;
    let to = url(&deployment, 0, "app");
    let pushes = format!(
        "{COMMIT}; {NEW}; git branch early; commit x; commit y; commit z; git push -q {to} main early"
    );
    deployment.shell(&pushes, 0).await;
    deployment.whole(GIT).await;
    deployment
        .shell(
            &format!("{COMMIT}; cd work; commit w; git push -q {to} main"),
            0,
        )
        .await;
    deployment.whole(GIT).await;
    (deployment, to)
}

#[tokio::test]
#[ignore = "needs git"]
async fn copies_that_are_damaged_in_different_places_are_joined() {
    let (deployment, to) = filled().await;
    deployment
        .shell(
            &format!("{ROT}; rot 1 x; rot 2 y; rot 3 z; rot 1 w; rot 2 w"),
            0,
        )
        .await;
    deployment.says(&["copies", "verify"], 1).await;
    deployment.whole(GIT).await;
    let check = format!(
        "for n in 1 2 3; do git -C store-$n/git/app.git fsck; done; git clone -q {to} back; diff -r -x .git back work"
    );
    deployment.shell(&check, 0).await;
    deployment.stop().await;
}

/// Pauses the repair, and gives store-3 a repository where the catalog expects no data yet.
///
/// A restore of the servers leaves such repositories behind. This one has missed `missed_pushes`.
async fn with_a_leftover(missed_pushes: usize) -> (Deployment, String) {
    let (mut deployment, to) = filled().await;
    let pause = "tenure pause git --reason test --for 1h";
    deployment.shell(pause, 0).await;
    deployment.stores[2].process.kill().expect("it ran");
    let new_disk = "mv store-3/git old; mkdir store-3/git";
    deployment.shell(new_disk, 0).await;
    deployment.stores[2].process.start().expect("it starts");
    deployment
        .succeeds_soon("tenure copies list app | grep syncing")
        .await;
    deployment.joined(3).await;
    for _ in 0..missed_pushes {
        push_once_more(&deployment, &to).await;
    }
    deployment.shell("mv old/app.git store-3/git", 0).await;
    (deployment, to)
}

async fn with_a_damaged_leftover(missed_pushes: usize) -> (Deployment, String) {
    let (deployment, to) = with_a_leftover(missed_pushes).await;
    deployment.shell(&format!("{ROT}; rot 3 x"), 0).await;
    (deployment, to)
}

async fn push_once_more(deployment: &Deployment, to: &str) {
    let push = format!("{COMMIT}; cd work; commit more; git push -q {to} main");
    deployment.shell(&push, 0).await;
}

/// Resumes the repair, and checks the copies that count both before and after it.
async fn only_sound_copies_count(deployment: Deployment) {
    let check = async || {
        for (_, directory) in oracle::fresh(&deployment, GIT, "app").await.1 {
            let directory = directory.expect("a fresh copy is on its disk");
            let fsck = format!("git -C {directory:?} fsck");
            deployment.shell(&fsck, 0).await;
        }
    };
    check().await;
    deployment.says(&["resume", GIT], 0).await;
    deployment.whole(GIT).await;
    check().await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_repair_does_not_build_on_a_damaged_leftover() {
    let (deployment, _) = with_a_damaged_leftover(1).await;
    only_sound_copies_count(deployment).await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_repair_keeps_nothing_of_a_leftover_that_was_only_staged() {
    let (deployment, _) = with_a_damaged_leftover(1).await;
    deployment.shell(MISS_COMMIT, 0).await;
    only_sound_copies_count(deployment).await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_repair_keeps_no_damaged_leftover_for_a_write_that_may_still_win() {
    let (deployment, _) = with_a_damaged_leftover(0).await;
    let stage_next = "cd store-3/git/app.git/tenure; for it in *; do id=${it%.staged}; mv $it 3-${id#*-}.staged; done";
    deployment.shell(stage_next, 0).await;
    only_sound_copies_count(deployment).await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_push_treats_a_surplus_stale_copy_as_a_leftover() {
    let (mut deployment, to) = filled().await;
    let pause = "tenure pause git --reason test --for 1h";
    deployment.shell(pause, 0).await;
    deployment.stores[2].process.kill().expect("it ran");
    push_once_more(&deployment, &to).await;
    let make_surplus = format!("{ROT}; rot 3 x; tenure service set git copies=2");
    deployment.shell(&make_surplus, 0).await;
    deployment.stores[2].process.start().expect("it starts");
    deployment.joined(3).await;
    push_once_more(&deployment, &to).await;
    let (_, fresh) = oracle::fresh(&deployment, GIT, "app").await;
    assert_eq!(fresh.len(), 2, "{fresh:?}");
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_repair_reuses_a_sound_leftover() {
    let (deployment, _) = with_a_leftover(1).await;
    deployment.shell("touch store-3/git/app.git/mark", 0).await;
    deployment.says(&["resume", GIT], 0).await;
    deployment.whole(GIT).await;
    let is_reused = "cd store-3/git/app.git; git fsck; test -e mark";
    deployment.shell(is_reused, 0).await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_leftover_is_read_again_although_an_earlier_repair_found_it_sound() {
    let (deployment, to) = with_a_leftover(1).await;
    deployment.says(&["resume", GIT], 0).await;
    deployment.whole(GIT).await;
    // The agent must keep running, or it would forget the first repair anyway.
    let new_disk =
        "tenure pause git --reason test --for 1h; mv store-3/git older; mkdir store-3/git";
    deployment.shell(new_disk, 0).await;
    deployment
        .succeeds_soon("tenure copies list app | grep syncing")
        .await;
    deployment.joined(3).await;
    push_once_more(&deployment, &to).await;
    let leave = format!("{ROT}; mv older/app.git store-3/git; rot 3 x");
    deployment.shell(&leave, 0).await;
    only_sound_copies_count(deployment).await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_restore_from_the_trash_keeps_nothing_of_a_staged_leftover() {
    let (deployment, _) = filled().await;
    let remove = "cp -a store-3/git/app.git old; tenure copies remove app";
    deployment.shell(remove, 0).await;
    let is_dropped = "! ls -d store-*/git/app.git";
    deployment.succeeds_soon(is_dropped).await;
    let leave = format!("{ROT}; mv old store-3/git/app.git; rot 3 x; {MISS_COMMIT}");
    deployment.shell(&leave, 0).await;
    deployment.says(&["copies", "restore", "app"], 0).await;
    deployment.whole(GIT).await;
    deployment.shell("git -C store-3/git/app.git fsck", 0).await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_damaged_copy_that_a_rebuild_has_counted_is_replaced() {
    // A rebuild reads no data. It relies on the leader, which verifies the copies of each node that
    // serves again.
    let ((old, _), mut new) = (filled().await, start(THREE).await);
    old.shell(&format!("{ROT}; rot 3 x"), 0).await;
    for (from, to) in old.stores.iter().zip(&mut new.stores) {
        to.process.kill().expect("it ran");
        let move_disk = format!("rm -r {1:?}; cp -a {0:?} {1:?}", from.disk, to.disk);
        old.shell(&move_disk, 0).await;
        to.process.start().expect("it starts");
    }
    old.stop().await;
    let all_refuse = "test $(tenure copies status | grep -c 'copies rebuild') = 3";
    new.succeeds_soon(all_refuse).await;
    let is_sound = "git -C store-3/git/app.git fsck";
    new.shell(&format!("! {is_sound}"), 0).await;

    new.says(&["copies", "rebuild"], 0).await;
    new.succeeds_soon(is_sound).await;
    new.whole(GIT).await;
    new.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_push_does_not_build_on_a_damaged_leftover() {
    let (deployment, to) = with_a_damaged_leftover(0).await;
    push_once_more(&deployment, &to).await;
    only_sound_copies_count(deployment).await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_push_does_not_bring_a_damaged_leftover_up_to_date() {
    let (deployment, to) = with_a_damaged_leftover(1).await;
    push_once_more(&deployment, &to).await;
    only_sound_copies_count(deployment).await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_repository_without_a_sound_copy_is_served_and_can_be_accepted() {
    let (deployment, to) = filled().await;
    deployment
        .shell(&format!("{ROT}; rot 1 w; rot 2 w; rot 3 w; rot 2 z"), 0)
        .await;
    deployment.says(&["copies", "verify"], 1).await;
    deployment
        .succeeds_soon("tenure copies list app | grep '0 of 3'")
        .await;
    deployment
        .shell(
            &format!("git clone -q --single-branch -b early {to} early"),
            0,
        )
        .await;

    let said = deployment
        .shell("tenure copies accept app --from store-2", 0)
        .await;
    assert!(
        said.contains("lost to the damage: refs/heads/main"),
        "{said}"
    );
    deployment.whole(GIT).await;
    let again = format!(
        "git clone -q {to} back; cmp back/z work/z; test ! -e back/w; git -C work push -q {to} main; tenure copies verify"
    );
    deployment.shell(&again, 0).await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn no_ref_is_given_up_for_a_node_that_is_only_silent() {
    let (mut deployment, to) = filled().await;
    deployment
        .shell(&format!("{ROT}; rot 1 w; rot 2 w; rot 3 w"), 0)
        .await;
    deployment.says(&["copies", "verify"], 1).await;
    deployment
        .succeeds_soon("tenure copies list app | grep '0 of 3'")
        .await;
    deployment.stores[2].process.kill().expect("it ran");
    let accept = "tenure copies accept app --from store-1";
    let said = deployment.shell(&format!("! {accept}"), 0).await;
    assert!(
        said.contains("store-3") && said.contains("--accept-loss"),
        "{said}"
    );
    deployment
        .shell(
            &format!("{accept} --accept-loss; git clone -q {to} back; cmp back/z work/z"),
            0,
        )
        .await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_machine_that_is_out_of_file_descriptors_quarantines_nothing() {
    let deployment = start(Wanted {
        services: &[FILES, GIT],
        ..Wanted::THREE
    })
    .await;
    let to = url(&deployment, 0, "app");
    deployment
        .shell(
            &format!("{NEW}; git push -q {to} main; tenure copies put a a --service files"),
            0,
        )
        .await;
    let agent = deployment.stores[0].process.pid().expect("it runs");
    let pid = Pid::from_raw(agent.cast_signed());
    let usual = rustix::process::getrlimit(Resource::Nofile);
    let mut outputs = String::new();
    for service in [FILES, GIT] {
        deployment.whole(service).await;
        // Each limit makes another call fail.
        for spare in [0, 1, 2, 4, 6] {
            let is_free =
                |fd: &u64| !std::path::Path::new(&format!("/proc/{agent}/fd/{fd}")).is_symlink();
            let current = (0..).filter(is_free).nth(spare);
            prlimit(pid, Resource::Nofile, Rlimit { current, ..usual }).expect("a limit");
            outputs += &deployment
                .shell(
                    &format!("tenure --deadline 3s copies verify --service {service} || true"),
                    0,
                )
                .await;
            prlimit(pid, Resource::Nofile, usual).expect("a limit");
            deployment.joined(3).await;
            deployment
                .says(&["copies", "verify", "--cancel", "--service", service], 0)
                .await;
        }
    }
    let log = deployment.stores[0].process.log();
    assert!(
        log.contains("Too many open files"),
        "no call has failed: {outputs}"
    );
    assert!(!log.contains("is damaged"), "{log}");
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn two_pushes_cannot_nest_directories_deeper_than_a_client_reads() {
    let deployment = start(THREE).await;
    let to = url(&deployment, 0, "app");
    let nest = format!(
        "printf 'commit refs/heads/main\\ncommitter a <a@a> 1 +0000\\ndata 0\\nfrom refs/heads/main^0\\ndeleteall\\nM 040000 %s {}d\\n' \
         $(git rev-parse main:) | git fast-import --quiet; git -c core.maxTreeDepth=9999 push -q {to} main",
        "d/".repeat(1_200)
    );
    deployment.shell(&format!("{NEW}; {nest}"), 0).await;
    let said = deployment.shell(&format!("cd work; {nest}"), 1).await;
    assert!(
        said.contains("remote rejected") && said.contains("tree depth"),
        "{said}"
    );
    deployment
        .shell(&format!("git clone -q --bare {to} back"), 0)
        .await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_port_that_the_others_cannot_reach_is_a_warning() {
    let mut deployment = start(Wanted::THREE).await;
    let elsewhere = "sed -i '/^settings.directory/a settings.listen = \"127.0.0.1:0\"' $(grep -l store-1/files *.toml)";
    deployment.shell(elsewhere, 0).await;
    deployment.stores[0].process.kill().expect("it ran");
    deployment.stores[0].process.start().expect("it starts");
    deployment
        .succeeds_soon("tenure --json status | grep 'store-1 cannot be reached'")
        .await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn the_oracle_does_not_take_a_vanished_copy_for_a_dropped_one() {
    let (deployment, _) = filled().await;
    let vanish = "tenure pause git --reason test --for 1h; mv store-3/git/app.git gone";
    deployment.shell(vanish, 0).await;
    assert_eq!(deployment.stores[2].directory_of(GIT, "app"), None);
    assert!(!oracle::was_dropped(&deployment, GIT, "app", 2).await);
    deployment.stop().await;
}
