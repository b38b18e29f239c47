//! Repositories, as a person uses them with the real `git`.

use testkit::deployment::storage_nodes::{Deployment, GIT, Wanted};
use testkit::tools::in_repository;

use super::{oracle, start, start_with_production_timing};

pub const THREE: Wanted = Wanted {
    services: &[GIT],
    ..Wanted::THREE
};
pub const NEW: &str =
    "git init -q -b main work; cd work; echo 1 > a; git add .; git commit -qm one";

pub fn url(deployment: &Deployment, at: usize, name: &str) -> String {
    format!(
        "{}/{name}",
        deployment.application.url(deployment.stores[at].port(GIT))
    )
}

/// What a day of work does. `remote` is the address of a repository that does not exist yet.
fn day(remote: &str) -> String {
    format!(
        "{NEW}; git tag -a v1 -m v1; git remote add origin {remote}; git push -q origin main v1 main:topic
        git clone -q {remote} ../other; git -c protocol.version=0 clone -q --depth 1 {remote} ../shallow
        head -c 3000000 /dev/urandom > big; git add .; git commit -qm two; git push -q origin main
        cd ../other; git commit -q --allow-empty -m rival; git push -q origin main && exit 9
        git pull -q --rebase; cmp big ../work/big; git push -q origin main :topic main:topic/deeper
        cd ../shallow; git -c protocol.version=0 pull -q; git commit -q --allow-empty -m four; git push -q
        cd ../work; git pull -q origin main; git push -q --force origin HEAD~1:refs/heads/main
        test \"$(git ls-remote origin | cut -f2 | xargs)\" = 'HEAD refs/heads/main refs/heads/topic/deeper refs/tags/v1 refs/tags/v1^{{}}'"
    )
}

#[tokio::test]
#[ignore = "needs git, curl"]
async fn git_works_over_http_and_bad_pushes_change_nothing() {
    let deployment = start(THREE).await;
    deployment
        .shell(&day(&url(&deployment, 0, "team/app.git")), 0)
        .await;
    deployment.whole(GIT).await;
    let refs = deployment
        .shell(
            &format!("git ls-remote {}", url(&deployment, 1, "team/app")),
            0,
        )
        .await;
    let disks = async || {
        for (_, directory) in oracle::fresh(&deployment, GIT, "team/app").await.1 {
            let directory = directory.expect("a fresh copy is on its disk");
            assert_eq!(deployment.shell(&format!("git -C {directory:?} fsck --no-dangling --no-progress; git ls-remote {directory:?}"), 0).await, refs);
        }
        deployment
            .shell(
                "find store-? -type f -not -path '*/.tenure/*' | sort; tenure copies list",
                0,
            )
            .await
    };
    let (before, tip, zero) = (disks().await, &refs[..40], "0".repeat(40));
    let credentials = deployment.application.curl_options();
    let tree = deployment
        .shell("git -C work rev-parse main^{tree}", 0)
        .await;
    let (absent, no_objects) = (
        "1".repeat(40),
        "git -C work pack-objects -q --stdout < /dev/null",
    );
    for (name, old, new, pack, why) in [
        (
            "refs/heads/x",
            zero.as_str(),
            tip,
            "echo this is not a pack",
            "unpacker error",
        ),
        (
            "refs/tags/x",
            &zero,
            &absent,
            no_objects,
            "missing necessary objects",
        ),
        (
            "refs/heads/x",
            &zero,
            tree.trim(),
            no_objects,
            "is not a commit",
        ),
        ("refs/heads/main", &absent, &zero, ":", "fetch first"),
        (
            "refs/heads/main/x",
            &zero,
            tip,
            no_objects,
            "cannot both exist",
        ),
        (
            "refs/../../config",
            &zero,
            tip,
            no_objects,
            "not a valid ref",
        ),
    ] {
        let command = format!("{old} {new} {name}\0report-status");
        let head = format!("{:04x}{command}0000", command.len() + 4).replace('\0', r"\0");
        let (kind, to) = (
            "content-type: application/x-git-receive-pack-request",
            url(&deployment, 2, "team/app.git/git-receive-pack"),
        );
        let said = deployment
            .shell(
                &format!("(printf '{head}'; {pack}) | curl -s {credentials} -H '{kind}' --data-binary @- {to}"),
                0,
            )
            .await;
        assert!(
            said.contains(&format!("ng {name}")) && said.contains(why),
            "{said}"
        );
    }
    assert!(
        deployment
            .shell(
                &format!("git -C work push {} main", url(&deployment, 0, "-rf")),
                128
            )
            .await
            .contains("it begins with `-`")
    );
    assert!(
        deployment
            .shell(&format!("git clone {}", url(&deployment, 0, "none")), 128)
            .await
            .contains("there is no item none")
    );
    assert_eq!(disks().await, before);
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs root for namespaces, git, sshd"]
async fn git_works_over_the_real_sshd_in_a_secure_cluster() {
    let deployment = start(THREE).await;
    let (_sshd, ssh) = deployment.sshd("sshd", true).await;
    deployment
        .shell(
            &format!(
                "export GIT_SSH_COMMAND='{ssh}'\n{}",
                day("127.0.0.1:team/app.git")
            ),
            0,
        )
        .await;
    assert!(
        deployment
            .shell(&format!("{ssh} 127.0.0.1 'cat /etc/passwd'"), 3)
            .await
            .contains("is not allowed")
    );
    assert!(
        deployment
            .shell(
                &format!("{ssh} 127.0.0.1 \"git-upload-pack '../../etc'\""),
                3
            )
            .await
            .contains("`..`")
    );
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn pushes_to_different_branches_all_win_and_to_one_branch_only_one() {
    let deployment = start(THREE).await;
    let push = |at: usize| {
        let to = url(&deployment, at % 3, "app");
        format!(
            "(for n in 1 2 3 4 5; do git push -q {to} $(git commit-tree -m {at}.$n main^{{tree}}):refs/heads/b-{at}-$n; done) &\n"
        )
    };
    let pushes: String = (0..6).map(push).collect();
    let said = deployment
        .shell(
            &format!(
                "{NEW}\n{pushes}wait; git ls-remote --heads {} | wc -l",
                url(&deployment, 0, "app")
            ),
            0,
        )
        .await;
    assert_eq!(said.trim(), "30");
    let rival = |at: usize| {
        format!(
            "(git push -q {} $(git commit-tree -m r{at} main^{{tree}}):refs/heads/one 2>/dev/null && echo won) &\n",
            url(&deployment, at % 3, "app")
        )
    };
    assert_eq!(
        deployment
            .shell(
                &format!("cd work\n{}wait", (0..6).map(rival).collect::<String>()),
                0
            )
            .await,
        "won\n"
    );
    deployment.whole(GIT).await;
    deployment.says(&["copies", "verify"], 0).await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn this_repository_outlives_a_storage_node_and_rot() {
    let mut deployment = start_with_production_timing(Wanted {
        services: &[GIT],
        ..Wanted::FIVE
    })
    .await;
    // The checkout may be shallow, so the history is this one commit of its files.
    let files = format!(
        "git -c safe.directory='*' -C {:?} archive HEAD | tar x",
        in_repository("")
    );
    let push = format!("git push -q --mirror {}", url(&deployment, 0, "tenure"));
    deployment
        .shell(
            &format!(
                "git init -q -b trunk work; cd work; {files}; git add .; git commit -qm all; {push}"
            ),
            0,
        )
        .await;
    deployment.whole(GIT).await;
    let storage_nodes = oracle::fresh(&deployment, GIT, "tenure").await.1;
    let (dead, rotten) = (storage_nodes[0].0, storage_nodes[1].0);
    assert_eq!(deployment.stores[rotten].rot(GIT, "tenure"), 1);
    deployment.stores[dead].process.kill().expect("it ran");
    std::fs::remove_dir_all(&deployment.stores[dead].disk).expect("it can be removed");
    deployment
        .wait("three sound copies", async || {
            let (mut sound, now) = (0, oracle::fresh(&deployment, GIT, "tenure").await.1);
            for directory in now.iter().filter_map(|copy| copy.1.as_ref()) {
                sound += usize::from(
                    deployment
                        .program("git")
                        .arg("--git-dir")
                        .arg(directory)
                        .arg("fsck")
                        .output()
                        .await
                        .expect("git runs")
                        .status
                        .success(),
                );
            }
            deployment
                .begin(&["copies", "verify"])
                .await
                .expect("it ends");
            (sound == 3).then_some(()).ok_or(format!("{now:?}"))
        })
        .await;
    for at in deployment.ports(GIT) {
        let storage_node = deployment.application.url(at);
        deployment.shell(&format!("git clone -q {storage_node}/tenure clone; diff -r -x .git work clone; test $(git -C clone rev-parse HEAD) = $(git -C work rev-parse HEAD); rm -rf clone"), 0).await;
    }
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn old_repositories_are_adopted_with_their_oddities() {
    let deployment = start(THREE).await;
    let odd = "printf 'tree %s\\nauthor nobody 1 +0000\\ncommitter nobody 1 +0000\\n\\nodd\\n' $(git rev-parse main^{tree}) | git hash-object -t commit -w --stdin --literally";
    let old = "mkdir -p old/team; git clone -q --mirror work old/team/app.git; git -C old/team/app.git symbolic-ref HEAD refs/heads/odd
        git init -q --bare old/empty.git; git clone -q work work/inner 2>/dev/null; mv work old/work; mkdir old/broken.git";
    let said = deployment
        .shell(
            &format!("{NEW}; git branch odd $({odd}); cd ..; {old}; tenure copies adopt old"),
            1,
        )
        .await;
    assert!(
        said.contains("4 items stored") && said.contains("broken.git"),
        "{said}"
    );
    assert!(
        deployment
            .says(&["copies", "adopt", "old"], 1)
            .await
            .contains("4 were there already")
    );
    deployment.whole(GIT).await;
    deployment.says(&["copies", "verify"], 0).await;
    let list = async |from: &str| {
        deployment
            .shell(&format!("git ls-remote --symref {from}"), 0)
            .await
    };
    assert_eq!(
        list(&url(&deployment, 1, "team/app.git")).await,
        list("old/team/app.git").await
    );

    // A push past Tenure makes that copy differ. It is replaced, and kept.
    deployment
        .shell(
            "git -C old/work push -q ../../store-1/git/work.git main:past",
            0,
        )
        .await;
    deployment.says(&["copies", "verify"], 1).await;
    deployment.whole(GIT).await;
    deployment.shell("git --git-dir store-1/git/.tenure/trash/*/work.git rev-parse past; ! git ls-remote store-1/git/work.git | grep past", 0).await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn whatever_is_done_to_a_copy_clones_work_again_without_an_operator() {
    let deployment = start(THREE).await;
    let harms = [
        "for it in objects/pack/*.pack; do chmod u+w $it; printf XXXX | dd of=$it bs=1 seek=9000 conv=notrunc status=none; done",
        "rm objects/pack/*.idx",
        "rm -r objects",
        "rm -r refs",
        "rm -r tenure",
        ": > packed-refs; : > HEAD",
        "echo garbage > config",
        "mkdir -p refs/heads; touch refs/heads/main.lock packed-refs.lock",
    ];
    deployment
        .shell(
            &format!("{NEW}; head -c 20000 /dev/urandom > big; git add .; git commit -qm two"),
            0,
        )
        .await;
    for (at, harm) in harms.iter().enumerate() {
        let to = url(&deployment, 0, &format!("app-{at}"));
        deployment
            .shell(&format!("git -C work push -q {to} main"), 0)
            .await;
        deployment.whole(GIT).await;
        deployment
            .shell(
                &format!("for n in 1 2; do (cd store-$n/git/app-{at}.git; {harm}); done"),
                0,
            )
            .await;
        deployment
            .succeeds_soon(&format!(
                "rm -rf clone; git clone -q {to} clone; cmp clone/big work/big"
            ))
            .await;
    }
    // The durable list of refs counts, and not what a power cut has left of `packed-refs`.
    deployment.shell(": > store-3/git/app-5.git/packed-refs; tenure copies accept app-5 --from store-3 --accept-loss", 0).await;
    assert!(
        deployment
            .shell(
                &format!("git ls-remote {}", url(&deployment, 2, "app-5")),
                0
            )
            .await
            .contains("refs/heads/main")
    );
    deployment.stop().await;
}
