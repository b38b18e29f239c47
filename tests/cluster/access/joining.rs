//! Invites: each is for one key, for a short time, and for the servers of one CA.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use tenure_client::access::{Invitation, JoinDetails, TokenOptions};
use tenure_client::{Client, Consistency, Credentials, Target};
use tenure_core::access::AccessRole;
use tenure_host::secret;
use tenure_identity::{CredentialsFile, JoinToken};
use testkit::cluster::{Cluster, Options};

use super::identities::{
    Identities, WAIT, client, endpoint, findings, patient, refused, says, start,
};
use crate::simulated::simulate;

#[test]
fn a_join_token_admits_one_key() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        let line = cluster
            .invite(TokenOptions::new(AccessRole::Reader, "ann"))
            .await;
        let parsed = JoinToken::parse(&line).expect("a line");
        let join =
            async |line: &str, file: &str| cluster.join(line, JoinDetails::Invited, file).await;
        wrong_tokens_write_nothing(&cluster, &line).await;

        // The role in the join token is only a hint for `tenure join`. Editing the role gives no
        // more rights.
        let ann = join(
            &JoinToken {
                role: AccessRole::Admin,
                ..parsed
            }
            .text(),
            "ann",
        )
        .await
        .expect("it joins")
        .credentials;
        refused(client(&ann).access().who().await, "it has the role reader");
        refused(join(&line, "thief").await, "it has been used already");

        // The answer was lost, or the process died before it wrote the file.
        let key = CredentialsFile::read(ann.path()).expect("a file").key;
        secret::write(
            &secret::beside(&cluster.file("again"), "key"),
            key.pem().as_bytes(),
        )
        .expect("written");
        let again = join(&line, "again")
            .await
            .expect("the same key is answered again")
            .credentials;
        findings(&client(&again)).await.expect("a status");
    });
}

async fn wrong_tokens_write_nothing(cluster: &Cluster, line: &str) {
    let parsed = JoinToken::parse(line).expect("a line");
    let join = async |line: &str, file: &str| cluster.join(line, JoinDetails::Invited, file).await;
    let applied = async || {
        let status = cluster
            .client()
            .admin()
            .raft_status(Target::At(endpoint(cluster.apis()[0])))
            .await;
        status.expect("a status").applied
    };

    let before = applied().await;
    refused(join(&line[..line.len() - 4], "x").await, "miscopied");
    let guessed = JoinToken {
        secret: [7; 16],
        ..parsed.clone()
    };
    refused(
        join(&guessed.text(), "x").await,
        "unknown, withdrawn or expired",
    );
    let elsewhere = Invitation::parse(
        &JoinToken {
            pin: [7; 16],
            ..parsed.clone()
        }
        .text(),
    )
    .expect("a line");
    let short = patient(None).with_deadline(Duration::from_secs(2));
    refused(
        elsewhere
            .join(JoinDetails::Invited, &cluster.file("x"), short)
            .await,
        "has another CA",
    );
    assert_eq!(
        applied().await,
        before,
        "an anonymous client has written to the log"
    );
}

#[test]
fn an_expired_invite_admits_no_key() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        let late = cluster
            .invite(
                TokenOptions::new(AccessRole::Reader, "late").with_valid(Duration::from_millis(1)),
            )
            .await;
        findings(cluster.client()).await.expect("a status");
        refused(
            cluster.join(&late, JoinDetails::Invited, "late").await,
            "it expired at",
        );
    });
}

#[test]
fn a_renewal_that_fails_or_is_cut_off_locks_nobody_out() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        let credentials = cluster.enrol(AccessRole::Node, "db-1", &[]).await;
        let (path, old) = (credentials.path(), cluster.copy(&credentials, "old"));
        let restarted = || client(&Credentials::load(path).expect("a credentials file"));
        let chmod =
            |mode| std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).expect("a mode");
        chmod(0o644);
        refused(Credentials::load(path), "chmod 600");
        chmod(0o400);
        refused(restarted().access().renew(true).await, "read-only");
        chmod(0o600);

        // The cluster accepts the next key, but saving it to disk fails.
        std::fs::create_dir(secret::beside(path, "new")).expect("an obstacle");
        refused(restarted().access().renew(true).await, "exists");
        findings(&restarted()).await.expect("the old key counts");
        std::fs::remove_dir(secret::beside(path, "new")).expect("removed");

        // The process dies between the write and the confirmation.
        let (access, before) = (restarted().access(), std::fs::read(path).ok());
        let written = WAIT.eventually("the next key", async || {
            (std::fs::read(path).ok() != before).then_some(())
        });
        tokio::select! {
            biased;
            () = written => {}
            ended = access.renew(true) => panic!("{ended:?}"),
        }
        findings(&client(&old)).await.expect("the old key counts");
        assert_eq!(restarted().access().renew(false).await, Ok(true));
        refused(findings(&client(&old)).await, "its key was replaced");
    });
}

#[test]
fn a_server_that_has_missed_a_key_still_serves_its_reads() {
    simulate(async || {
        let mut cluster = start(Options::servers(3)).await;
        let line = cluster
            .invite(TokenOptions::new(AccessRole::Operator, "ann"))
            .await;
        cluster.kill(2).expect("killed");
        let ann = cluster
            .join(&line, JoinDetails::Invited, "ann")
            .await
            .expect("it joins")
            .credentials;
        (0..2).for_each(|at| cluster.kill(at).expect("killed"));
        cluster.launch(2).expect("started");

        let alone = Client::new([cluster.apis()[2].to_string()], patient(Some(ann.clone())))
            .expect("a client");
        alone
            .admin()
            .status(Consistency::ANY_AGE)
            .await
            .expect("a read without a quorum");
        let checkpoint = alone
            .admin()
            .checkpoint(Target::At(endpoint(cluster.apis()[2])))
            .await;
        let error = checkpoint.expect_err("nothing else");
        assert!(error.is_retryable(), "{error}");
        says(error, "does not know the caller's key yet");

        cluster.launch(0).expect("started");
        alone.access().who().await.expect("it has caught up");
    });
}
