//! Four implementations of Git do the same day of work (`tests/kit/apps/git/day.sh`), over HTTP and
//! over the real sshd.

use testkit::cluster::Options;
use testkit::deployment::storage_nodes::{Deployment, GIT, Wanted};
use testkit::tools::in_repository;

use super::start;

const THREE: Wanted = Wanted {
    services: &[GIT],
    ..Wanted::THREE
};

/// The script for the day, which runs in a new directory.
fn day(client: &str, directory: &str, url: &str) -> String {
    let script = in_repository("tests/kit/apps/git/day.sh");
    format!("mkdir {directory}; cd {directory}; sh {script:?} {client} {url}")
}

/// The same over the sshd with this name. libgit2 runs no `ssh`, so it needs the port and the key
/// by themselves.
fn day_over_ssh(client: &str, sshd: &str, ssh: &str, path: &str) -> String {
    let (_, port) = ssh.rsplit_once("-p ").expect("the port comes last");
    let day = day(client, sshd, &format!("ssh://root@127.0.0.1:{port}{path}"));
    format!("export SSH_COMMAND='{ssh}' SSH_KEY=\"$PWD/{sshd}.key\"; {day}")
}

async fn verify_and_stop(deployment: Deployment) {
    deployment.whole(GIT).await;
    deployment.says(&["copies", "verify", "team/app"], 0).await;
    deployment.stop().await;
}

async fn over_http(client: &str) {
    // The cluster is open, because libgit2 and JGit cannot be given a credentials file.
    let deployment = Deployment::start(Options::servers(1).open(), THREE).await;
    let gateway = deployment.application.url(deployment.stores[0].port(GIT));
    let script = day(client, "http", &format!("{gateway}/team/app.git"));
    deployment.shell(&script, 0).await;
    verify_and_stop(deployment).await;
}

async fn over_ssh(client: &str) {
    let deployment = start(THREE).await;

    // A plain repository comes first. If the day fails there, the fault is in the client or in this
    // test.
    let (_plain, ssh) = deployment.sshd("plain", false).await;
    deployment
        .shell("git init -q --bare -b main plain.git", 0)
        .await;
    let path = format!("{}/plain.git", deployment.dir().display());
    deployment
        .shell(&day_over_ssh(client, "plain", &ssh, &path), 0)
        .await;

    let (_gateway, ssh) = deployment.sshd("gateway", true).await;
    let script = day_over_ssh(client, "gateway", &ssh, "/team/app.git");
    deployment.shell(&script, 0).await;
    verify_and_stop(deployment).await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn stock_git_works_over_http() {
    over_http("git").await;
}

#[tokio::test]
#[ignore = "needs root for namespaces, git, sshd"]
async fn stock_git_works_over_ssh() {
    over_ssh("git").await;
}

#[tokio::test]
#[ignore = "needs git, jgit"]
async fn jgit_works_over_http() {
    over_http("jgit").await;
}

#[tokio::test]
#[ignore = "needs root for namespaces, git, sshd, jgit"]
async fn jgit_works_over_ssh() {
    over_ssh("jgit").await;
}

#[tokio::test]
#[ignore = "needs git, pygit2"]
async fn libgit2_works_over_http() {
    over_http("pygit2").await;
}

#[tokio::test]
#[ignore = "needs root for namespaces, git, sshd, pygit2"]
async fn libgit2_works_over_ssh() {
    over_ssh("pygit2").await;
}

#[tokio::test]
#[ignore = "needs git, dulwich"]
async fn dulwich_works_over_http() {
    over_http("dulwich").await;
}

#[tokio::test]
#[ignore = "needs root for namespaces, git, sshd, dulwich"]
async fn dulwich_works_over_ssh() {
    over_ssh("dulwich").await;
}
