//! Mistakes of people, and the ways back.

use testkit::deployment::storage_nodes::{Deployment, FILES, GIT, Wanted};

use super::git::{NEW, THREE, url};
use super::start;

#[tokio::test]
#[ignore = "needs git"]
async fn a_forced_push_can_be_undone_on_new_disks_until_it_is_pruned() {
    let mut deployment = start(THREE).await;
    let to = url(&deployment, 0, "app");
    let force = format!("git -C work push -qf {to} main~:refs/heads/main");
    let script = format!(
        "{NEW}; git commit -q --allow-empty -m two; git push -q {to} main; cd ..; {force}; git -C work rev-parse main"
    );
    let lost = deployment.shell(&script, 0).await.trim().to_owned();
    for at in 0..3 {
        deployment.whole(GIT).await;
        let store = &mut deployment.stores[at];
        store.process.kill().expect("it ran");
        store.new_disk();
        store.process.start().expect("it starts");
        deployment
            .succeeds_soon(&format!("test -e store-{}/git/app.git/packed-refs", at + 1))
            .await;
    }
    deployment.whole(GIT).await;
    let log = deployment.says(&["copies", "log", "app"], 0).await;
    assert!(
        log.contains(&format!(
            "user/application  refs/heads/main {} ->",
            &lost[..12]
        )),
        "{log}"
    );
    deployment
        .shell(
            &format!("tenure copies undo app 2; git ls-remote {to} main | grep {lost}; {force}"),
            0,
        )
        .await;

    deployment.whole(GIT).await;
    deployment.succeeds_soon("tenure copies prune app").await;
    let is_gone = format!(
        "for n in 1 2 3; do git -C store-$n/git/app.git cat-file -e {lost} && exit 9; done; tenure copies verify"
    );
    deployment.shell(&is_gone, 0).await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn the_default_branch_is_set_by_a_command_and_no_push_deletes_it() {
    let deployment = start(THREE).await;
    let to = url(&deployment, 0, "app");
    let said = deployment
        .shell(
            &format!("{NEW}; git push -q {to} main main:develop; git push {to} :main"),
            1,
        )
        .await;
    assert!(said.contains("is the default branch"), "{said}");
    let script = format!(
        "tenure copies default-branch app develop; git -C work push -q {to} :main; git ls-remote --symref {to} HEAD"
    );
    let said = deployment.shell(&script, 0).await;
    assert!(said.contains("ref: refs/heads/develop"), "{said}");
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_removed_item_comes_back_from_the_trash_also_if_its_name_was_used_again() {
    let deployment = start(Wanted {
        services: &[FILES, GIT],
        ..Wanted::THREE
    })
    .await;
    let to = url(&deployment, 0, "team/app");
    deployment
        .shell(
            &format!("{NEW}; git push -q {to} main; tenure copies put team/app a --service files"),
            0,
        )
        .await;
    let writes_again = [
        (
            FILES,
            "echo other | copies put team/app -".to_owned(),
            "copies get team/app - | grep other".to_owned(),
        ),
        (
            GIT,
            format!("git -C work push -q {to} main:other"),
            format!("git ls-remote {to} | grep other"),
        ),
    ];
    for (service, write_again, is_second) in writes_again {
        let copies = format!("copies() {{ tenure copies \"$@\" --service {service}; }}");
        deployment.whole(service).await;
        deployment
            .shell(
                &format!("{copies}; copies remove team/app; {write_again}"),
                0,
            )
            .await;
        let said = deployment
            .shell(&format!("{copies}; ! copies restore team/app"), 0)
            .await;
        assert!(said.contains("already exists"), "{said}");
        deployment.shell(&format!("{copies}; copies remove team/app; copies restore team/app; {is_second}; copies remove team/app; copies restore team/app --version 1"), 0).await;
        deployment.whole(service).await;
        let said = deployment
            .shell(
                &format!("{copies}; copies trash --empty; copies trash; copies verify"),
                0,
            )
            .await;
        assert!(said.contains("\nnone\n"), "{said}");
    }
    deployment.shell(&format!("tenure copies get team/app - --service files | cmp - work/a; git clone -q -b main {to} back"), 0).await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_push_that_was_only_staged_keeps_no_repository_out_of_the_trash() {
    let deployment = start(THREE).await;
    let to = url(&deployment, 0, "app");
    deployment
        .shell(&format!("{NEW}; git push -q {to} main"), 0)
        .await;
    deployment.whole(GIT).await;
    let stage =
        "for it in store-*/git/app.git/tenure/1-*; do cp $it ${it%/*}/2-${it##*/1-}.staged; done";
    let script = format!(
        "{stage}; tenure copies remove app; tenure copies restore app; git clone -q {to} back; cmp back/a work/a"
    );
    deployment.shell(&script, 0).await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_has_missed_a_removal_puts_its_copy_into_the_trash_all_the_same() {
    let mut deployment = start(Wanted {
        services: &[FILES],
        ..Wanted::THREE
    })
    .await;
    deployment
        .shell("echo first | tenure copies put note -", 0)
        .await;
    deployment.whole(FILES).await;
    deployment.stores[2].process.kill().expect("it ran");
    deployment
        .shell(
            "tenure copies remove note; echo second | tenure copies put note -",
            0,
        )
        .await;
    deployment.stores[2].process.start().expect("it starts");
    deployment
        .succeeds_soon("grep -r second store-3/files/items")
        .await;
    deployment.whole(FILES).await;
    deployment
        .shell("grep -r first store-3/files/.tenure/trash", 0)
        .await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restore_beside_a_frozen_node_asks_for_the_version_and_blames_no_other_node() {
    let deployment = start(Wanted {
        services: &[FILES],
        ..Wanted::THREE
    })
    .await;
    deployment
        .shell("echo kept | tenure copies put note -", 0)
        .await;
    deployment.whole(FILES).await;
    deployment.stores[2].process.freeze().expect("a signal");
    let said = deployment
        .shell("tenure copies remove note; ! tenure copies restore note", 0)
        .await;
    assert!(said.contains("give it with --version"), "{said}");
    deployment
        .shell("tenure copies restore note --version 1", 0)
        .await;
    deployment.stores[2].process.thaw().expect("a signal");
    deployment.whole(FILES).await;
    deployment
        .shell("tenure copies get note - | grep kept", 0)
        .await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn an_operators_hook_refuses_a_push_and_another_hears_of_each_stored_one() {
    let mut deployment = start(THREE).await;
    let hooks = r#"printf '%s\n' '#!/bin/sh' 'read old new ref; git log -1 --format=%s $new | grep -v wip || { echo finish it first; exit 1; }' > pre
        printf '%s\n' '#!/bin/sh' 'read old new ref; echo $TENURE_REPOSITORY $TENURE_VERSION $TENURE_USER $(git log -1 --format=%s $ref) >> $0.out' > post
        chmod +x pre post
        sed -i "/^settings.directory/a settings.pre_receive = '$PWD/pre'\nsettings.post_receive = '$PWD/post'" $(grep -l ^settings.directory *.toml)"#;
    deployment.shell(hooks, 0).await;
    for store in &mut deployment.stores {
        store.process.kill().expect("it ran");
        store.process.start().expect("it starts");
    }
    let to = url(&deployment, 1, "app");
    deployment.shell(NEW, 0).await;
    deployment
        .succeeds_soon(&format!("git -C work push -q {to} main"))
        .await;
    let said = deployment
        .shell(
            &format!("cd work; git commit -q --allow-empty -m wip; git push {to} main"),
            1,
        )
        .await;
    assert!(said.contains("remote: finish it first"), "{said}");
    deployment
        .shell(
            &format!("cd work; git commit -q --amend --allow-empty -m two; git push -q {to} main"),
            0,
        )
        .await;
    deployment.succeeds_soon("test \"$(sort post.out | xargs)\" = 'app 1 user/application one app 2 user/application two'").await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn the_disk_of_another_service_is_named_and_not_used() {
    let services = &[FILES, GIT];
    let deployment = start(Wanted { services, ..THREE }).await;
    deployment.whole(FILES).await;
    deployment.whole(GIT).await;
    deployment
        .shell(
            "cp store-1/git/.tenure/service store-1/git/.tenure/directory store-1/files/.tenure",
            0,
        )
        .await;
    deployment
        .succeeds_soon("(tenure status || true) | grep 'belongs to the service git'")
        .await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn an_undo_keeps_what_was_pushed_since() {
    let deployment = start(THREE).await;
    let to = url(&deployment, 0, "app");
    let script = format!(
        "{NEW}; git commit -q --allow-empty -m two; git push -q {to} main main:topic
        git push -qf {to} main~:refs/heads/main :topic
        git checkout -q -b later main~; git commit -q --allow-empty -m later; git push -q {to} later:main
        tenure copies undo app 2 | grep before-2/main
        git fetch -q {to} '+refs/heads/*:refs/got/*'; git for-each-ref --format='%(refname:lstrip=2)=%(subject)' refs/got"
    );
    let said = deployment.shell(&script, 0).await;
    assert!(
        said.contains("before-2/main=two\nmain=later\ntopic=two"),
        "{said}"
    );
    deployment.stop().await;
}

/// Restarts the storage nodes with `post` as their `post_receive` program, except for the last
/// `without` of them.
async fn set_post_receive(deployment: &mut Deployment, without: usize) {
    let script = format!(
        r#"for file in $(grep -l ^settings.directory *.toml | head -n -{without}); do
            grep -q post_receive $file || sed -i "/^settings.directory/a settings.post_receive = '$PWD/post'" $file
        done"#
    );
    deployment.shell(&script, 0).await;
    for store in &mut deployment.stores {
        store.process.kill().expect("it ran");
        store.process.start().expect("it starts");
    }
}

#[tokio::test]
#[ignore = "needs git"]
async fn a_mirror_follows_a_race_of_two_nodes_and_a_hook_that_does_not_work_is_named() {
    let mut deployment = start(THREE).await;
    // A run for the branch `slow` mirrors its refs only after another node has mirrored newer ones.
    let hook = r#"git init -q --bare mirror.git
        printf '%s\n' '#!/bin/sh' "site=$PWD" 'if grep -q heads/slow; then
            touch $site/waits; until git --git-dir=$site/mirror.git rev-parse -q --verify quick; do sleep 0.05; done
            git push -q --mirror $site/mirror.git; touch $site/set-back; exit
        fi' 'git push -q --mirror $site/mirror.git' > post; chmod +x post"#;
    deployment.shell(hook, 0).await;
    let status_has = |words: &str| format!("(tenure status || true) | grep '{words}'");
    set_post_receive(&mut deployment, 1).await;
    deployment
        .succeeds_soon(&status_has("some pushes bypass it"))
        .await;
    set_post_receive(&mut deployment, 0).await;

    let [one, two] = [0, 1].map(|at| url(&deployment, at, "app"));
    deployment.shell(NEW, 0).await;
    deployment
        .succeeds_soon(&format!("git -C work push -q {one} main"))
        .await;
    deployment.whole(GIT).await;
    deployment
        .succeeds_soon(&format!("git -C work push -q {one} main:slow"))
        .await;
    deployment.succeeds_soon("test -e waits").await;
    let quick = format!(
        "git -C work commit -q --allow-empty -m quick; git -C work push -q {two} main:quick"
    );
    deployment.succeeds_soon(&quick).await;
    deployment
        .succeeds_soon("test -e set-back; git -C mirror.git rev-parse --verify quick")
        .await;

    let fail = format!("rm -r mirror.git; git -C work push -q {one} main");
    deployment.shell(&fail, 0).await;
    deployment
        .succeeds_soon(&status_has("did not work for app"))
        .await;
    deployment.shell("rm post", 0).await;
    deployment
        .succeeds_soon(&status_has("missing or not executable"))
        .await;
    deployment.stop().await;
}
