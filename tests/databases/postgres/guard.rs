//! The commit guard: no client ends a commit's wait for the standbys, and no login depends on it.

use std::time::Duration;

use tenure_core::health::Severity;
use testkit::postgres::config::{OPERATOR, Version};
use testkit::postgres::link;
use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;
use tokio_postgres::{CancelToken, Client};

use super::clients::{cancel, writer_at};
use super::deployment::{ALL, Deployment, Plan};

/// Without the guard, an answer comes within milliseconds.
const UNANSWERED_FOR: Duration = Duration::from_millis(500);
const ROWS: &str = "SELECT count(*) FROM writes";
const LOADS_GUARD: &str =
    "SELECT (current_setting('session_preload_libraries') LIKE '%tenure_guard%')::text";

type Answer = JoinHandle<Result<(), tokio_postgres::Error>>;

fn send(client: Client, statement: &str) -> (Answer, CancelToken) {
    let (token, statement) = (client.cancel_token(), statement.to_owned());
    let answer = tokio::spawn(async move { client.batch_execute(&statement).await });
    (answer, token)
}

fn insert(number: u64) -> String {
    format!("INSERT INTO writes VALUES ('guarded', {number})")
}

/// The guard must not use up a timeout in a commit that never waits.
async fn times_out_between_commits(session: &Client) {
    let tell = |statement| session.batch_execute(statement);
    tell("SET statement_timeout = 200").await.expect("set");
    let commits = "DO $$BEGIN FOR n IN 1..1000000 LOOP \
        PERFORM pg_logical_emit_message(true, '', ''); COMMIT; END LOOP; END$$";
    for _ in 0..3 {
        let error = tell(commits).await.expect_err("too slow");
        assert_eq!(error.code(), Some(&SqlState::QUERY_CANCELED));
    }
    tell("RESET statement_timeout").await.expect("reset");
}

async fn nobody_ends_a_wait(version: Version) {
    // An answer that is logged must not turn into the error of a late cancel.
    let settings = "max_prepared_transactions = 5\nlog_min_duration_statement = 100";
    let deployment = Deployment::of(Plan {
        settings,
        ..Plan::on_postgres(version)
    })
    .await;
    let address = deployment.address(1);
    let local = writer_at(address).await;
    let prepare = |number| format!("BEGIN; {}; PREPARE TRANSACTION 'p{number}'", insert(number));
    local.batch_execute(&prepare(1)).await.expect("prepared");
    let in_block = format!(
        "DO $do$BEGIN {}; COMMIT; END$do$ LANGUAGE plpgsql",
        insert(4)
    );
    let statements = [
        "COMMIT PREPARED 'p1'".to_owned(),
        prepare(2),
        insert(3),
        in_block,
    ];

    let frozen = deployment.freeze_senders(1).await;
    let mut answers = Vec::new();
    for statement in &statements {
        let (answer, token) = send(writer_at(address).await, statement);
        deployment.waits_for_standbys(1, statement).await;
        cancel(&token, address).await;
        answers.push(answer);
    }
    let (ended, _) = send(writer_at(address).await, &insert(5));
    deployment.waits_for_standbys(1, &insert(5)).await;
    let end = format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query = $${}$$",
        insert(5)
    );
    deployment.tell(1, &[&end]).await;
    for number in [3, 5] {
        let retry = format!("{} ON CONFLICT DO NOTHING", insert(number));
        answers.push(send(writer_at(address).await, &retry).0);
    }
    tokio::time::sleep(UNANSWERED_FOR).await;
    assert!(!ended.is_finished() && !answers.iter().any(Answer::is_finished));
    assert_eq!(deployment.ask(1, ROWS).await, "0");

    let chosen = format!("SET synchronous_commit = local; {}", insert(6));
    local
        .batch_execute(&chosen)
        .await
        .expect("it does not wait");
    times_out_between_commits(&local).await;
    let (slow, token) = send(local, "SELECT pg_sleep(60)");
    let sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    deployment.shows(1, sleeping, "1").await;
    cancel(&token, address).await;
    let error = slow.await.expect("no panic").expect_err("cancelled");
    assert_eq!(error.code(), Some(&SqlState::QUERY_CANCELED));

    drop(frozen);
    for answer in answers {
        answer.await.expect("no panic").expect("it succeeds now");
    }
    let _may_have_got_its_answer = ended.await.expect("no panic");
    deployment.shows(2, ROWS, "5").await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn nobody_ends_a_wait_on_15() {
    nobody_ends_a_wait(Version::V15).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgresql-18"]
async fn nobody_ends_a_wait_on_18() {
    nobody_ends_a_wait(Version::V18).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn the_agent_loads_the_guard_names_older_sessions_and_takes_it_away_again() {
    let mut deployment = Deployment::unattended(Plan::default()).await;
    let (file, guard) = (
        deployment.data(1).join("postgresql.conf"),
        deployment.stores[&1].files.guard(),
    );
    let written = std::fs::read_to_string(&file).expect("read");
    let (_, rest) = written.split_once('\n').expect("two lines");
    let own = [b"# caf\xe9\r\n", rest.trim_end().as_bytes()].concat();
    std::fs::write(&file, &own).expect("written");
    deployment.tell(1, &["SELECT pg_reload_conf()"]).await;
    deployment.shows(1, LOADS_GUARD, "false").await;
    let older = link::connect(deployment.address(1), OPERATOR)
        .await
        .expect("a session");

    deployment.plan.agent = format!("guard_dir = {guard:?}\n");
    deployment.restart_agents(&ALL).await;
    deployment.serving().await;
    deployment.shows(1, LOADS_GUARD, "true").await;
    let _newer = writer_at(deployment.address(1)).await;
    deployment.named("1 session of postgres@127.0.0.1").await;
    drop(older);
    deployment.judged(Severity::Ok).await;

    ALL.iter().for_each(|node| deployment.drop_agent(*node));
    deployment.release(1).await;
    deployment.shows(1, LOADS_GUARD, "false").await;
    assert_eq!(std::fs::read(&file).expect("read"), own);

    // As on a machine without Tenure, to which a backup is restored.
    std::fs::remove_dir_all(deployment.stores[&2].files.guard()).expect("removed");
    deployment.restart_store(2);
    deployment.shows(2, LOADS_GUARD, "false").await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_setting_that_displaces_the_guard_is_named_without_any_session() {
    let deployment = Deployment::of(Plan::default()).await;
    for (place, words) in [
        ("ROLE app", "the role app sets"),
        ("DATABASE template1", "the database template1 sets"),
        ("SYSTEM", "postgresql.auto.conf sets"),
    ] {
        let set = format!("ALTER {place} SET session_preload_libraries = auto_explain");
        deployment.tell(1, &[&set, "SELECT pg_reload_conf()"]).await;
        deployment.named(words).await;
        let reset = format!("ALTER {place} RESET session_preload_libraries");
        deployment
            .tell(1, &[&reset, "SELECT pg_reload_conf()"])
            .await;
        deployment.judged(Severity::Ok).await;
    }
    deployment.stop().await;
}

/// An operator stops all three, the standbys first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs postgres"]
async fn a_fast_shutdown_ends_a_commit_that_waits_and_confirms_nothing() {
    let mut deployment = Deployment::start().await;
    deployment.shows(1, LOADS_GUARD, "true").await;
    let session = writer_at(deployment.address(1)).await;
    for node in ALL {
        deployment.stop_agent(node).await;
    }
    deployment.kill(2);
    deployment.kill(3);
    let (answer, _) = send(session, &insert(1));
    deployment.waits_for_standbys(1, &insert(1)).await;
    let primary = &deployment.stores[&1];
    primary.terminate();
    let has_exited = async || primary.pid().is_none().then_some(());
    deployment.until("the exit", has_exited).await;
    assert!(primary.log().contains("database system is shut down"));
    answer.await.expect("no panic").expect_err("no success");
    deployment.stop().await;
}
