//! A former primary becomes a replica: the driver compares the histories, and saves writes that
//! exist only there.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::task::Poll;
use std::time::Instant;

use tenure_client::store::{Observed, Proof, Reconciler, StoreError};
use tenure_core::failover::Writes;
use tenure_core::records::Rejoin;

use super::server::Server;
use super::setup::{
    BOUND, FENCE, Group, IDLE, PLAIN, endpoint, following, permission, position, see, see_linked,
    sees,
};

/// Makes probes rare, because a probe would count as a write of the successor.
pub fn quiet(more: &str) -> String {
    format!(
        "{}\n{more}",
        PLAIN.replace("probe_every = '20ms'", "probe_every = '60s'")
    )
}

/// A primary and its replica, which is promoted by hand.
pub struct Pair {
    pub old: Server,
    pub new: Server,
    pub driver: Reconciler,
    /// The driver of `new`.
    other: Reconciler,
}

impl Pair {
    pub async fn start(settings: &str, arguments: &[&str]) -> Self {
        let servers = vec![Server::with(arguments), Server::start()];
        let Group {
            mut servers,
            mut drivers,
        } = Group::of(servers, settings).await;
        Self {
            new: servers.remove(1),
            old: servers.remove(0),
            other: drivers.remove(1),
            driver: drivers.remove(0),
        }
    }

    /// Detaches the replica, so that it receives no further writes.
    pub async fn part(&mut self) {
        position(self.other.carry_out(IDLE, None).await);
    }

    pub async fn promote_by_hand(&mut self) {
        let mut client = self.new.client();
        assert!(client.ask(&["REPLICAOF", "NO", "ONE"]).is("OK"));
        // The instance has left its history, and gets no members before that is reported.
        self.other.observe().await;
        let set = ["CONFIG", "SET", "min-replicas-to-write", "0"];
        assert!(client.ask(&set).is("OK"));
        position(self.other.carry_out(permission([&self.old]), None).await);
    }

    pub async fn follow(&mut self) -> Result<Proof, StoreError> {
        self.driver.carry_out(following(2, &self.new), None).await
    }

    /// Repeats the request while a save or a comparison is under way, as the agent does.
    pub async fn follows(&mut self) -> (Rejoin, String) {
        let until = Instant::now() + BOUND;
        let mut outcome = self.follow().await;
        while matches!(outcome, Err(StoreError::UnderWay { .. })) && Instant::now() < until {
            outcome = self.follow().await;
        }
        match outcome {
            Ok(Proof {
                rejoin: Some((rejoin, note)),
                ..
            }) => (rejoin, note.to_string()),
            other => panic!("expected a health report, found {other:?}"),
        }
    }
}

pub fn set(server: &Server, key: &str, value: &str) {
    assert!(server.client().ask(&["SET", key, value]).is("OK"));
}

pub fn saved(server: &Server) -> Vec<PathBuf> {
    let directory = server.path().join("agent").join("tails");
    let Ok(files) = std::fs::read_dir(directory) else {
        return Vec::new();
    };
    files.map(|file| file.unwrap().path()).collect()
}

/// Feeds a saved tail to an empty server. Returns the server and its answers.
pub fn fed(path: &Path) -> (Server, String) {
    let server = Server::start();
    let mut stream = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
    stream.write_all(&std::fs::read(path).unwrap()).unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    let mut said = String::new();
    stream.read_to_string(&mut said).unwrap();
    (server, said)
}

/// The value of each key after a saved tail was fed to a server that has nothing.
pub fn replayed(path: &Path, database: &str, keys: &[&str]) -> Vec<String> {
    let (server, said) = fed(path);
    assert!(!said.contains('-'), "{said}");
    let mut client = server.client();
    assert!(client.ask(&["SELECT", database]).is("OK"));
    keys.iter()
        .map(|key| client.ask(&["GET", key]).short())
        .collect()
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn identical_and_behind_resume_where_they_were() {
    for (more, expected) in [(false, Rejoin::Identical), (true, Rejoin::Behind)] {
        let mut pair = Pair::start(&quiet(""), &["--save", ""]).await;
        position(pair.driver.carry_out(FENCE, None).await);
        pair.part().await;
        pair.promote_by_hand().await;
        if more {
            set(&pair.new, "more", "1");
        }
        let (rejoin, note) = pair.follows().await;
        assert_eq!(
            (rejoin, note.as_str()),
            (expected, "the primary's history covers its position")
        );
        see_linked(&mut pair.driver).await;
        assert!(
            pair.old
                .log()
                .contains("Successful partial resynchronization")
        );
        assert!(saved(&pair.old).is_empty());
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn ahead_and_diverged_are_saved_and_can_be_replayed() {
    for (more, expected) in [(false, Rejoin::Ahead), (true, Rejoin::Diverged)] {
        let mut pair = Pair::start(&quiet(""), &["--save", ""]).await;
        let mut client = pair.old.client();
        // The tail begins in this database, but has no `SELECT` for it.
        assert!(client.ask(&["SELECT", "3"]).is("OK"));
        assert!(client.ask(&["SET", "before", "1"]).is("OK"));
        assert_eq!(client.ask(&["WAIT", "1", "20000"]).number(), 1);
        pair.part().await;
        let fork = client.offset();
        for (key, value) in [("a", "1"), ("b", "two"), ("c", "3")] {
            assert!(client.ask(&["SET", key, value]).is("OK"));
        }
        pair.promote_by_hand().await;
        if more {
            set(&pair.new, "more", "1");
        }
        let end = client.offset();
        let history = client.info("master_replid");
        let (rejoin, note) = pair.follows().await;
        assert_eq!(rejoin, expected, "{note}");
        see_linked(&mut pair.driver).await;
        assert!(
            pair.old.client().ask(&["GET", "a"]).short() == "nil",
            "discarded"
        );
        let [path] = &saved(&pair.old)[..] else {
            panic!("{:?}", saved(&pair.old));
        };
        let name = format!("redis-server.epoch-2.{history}.{}-{end}.resp", fork + 1);
        assert_eq!(path.file_name().unwrap().to_str(), Some(name.as_str()));
        assert!(
            note.contains(&format!(
                "3 changes ({}) saved to",
                tenure_core::values::grammar::size(end - fork)
            )),
            "{note}"
        );
        assert!(note.contains(&name), "{note}");
        assert_eq!(
            replayed(path, "3", &["a", "b", "c", "before"]),
            ["1", "two", "3", "nil"]
        );
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_deletion_shows_a_lost_write_only_if_no_key_has_expired() {
    for (ending, expected) in [("PEXPIRE", false), ("DEL", true)] {
        let mut pair =
            Pair::start(&quiet(""), &["--save", "", "--enable-debug-command", "yes"]).await;
        let mut client = pair.old.client();
        assert!(client.ask(&["DEBUG", "SET-ACTIVE-EXPIRE", "0"]).is("OK"));
        set(&pair.old, "session", "1");
        if ending == "PEXPIRE" {
            client.ask(&["PEXPIRE", "session", "1"]);
        }
        assert_eq!(client.ask(&["WAIT", "1", "0"]).number(), 1);
        pair.part().await;
        let read_or_delete = if ending == "DEL" { "DEL" } else { "EXISTS" };
        let until = Instant::now() + BOUND;
        while client.ask(&[read_or_delete, "session"]).number() == 1 {
            assert!(Instant::now() < until, "the key stays");
        }
        pair.promote_by_hand().await;
        let (rejoin, note) = pair.follows().await;
        assert_eq!(rejoin.shows_lost_writes(), expected, "{note}");
        assert_eq!(saved(&pair.old).len(), 1, "{note}");
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn pings_and_probes_are_not_saved() {
    let mut pair = Pair::start(&quiet(""), &["--save", ""]).await;
    pair.part().await;
    set(&pair.old, "tenure:probe:redis-server", "1:77");
    pair.promote_by_hand().await;
    let (rejoin, note) = pair.follows().await;
    assert_eq!(rejoin, Rejoin::Identical);
    assert_eq!(note, "its extra writes changed no data");
    assert!(saved(&pair.old).is_empty());
    see_linked(&mut pair.driver).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn all_data_are_saved_if_the_backlog_is_too_short() {
    let small = ["--save", "", "--repl-backlog-size", "16kb"];
    let mut pair = Pair::start(&quiet(""), &small).await;
    pair.part().await;
    for count in 0..40 {
        set(&pair.old, &format!("k{count}"), &"v".repeat(1_000));
    }
    pair.promote_by_hand().await;
    set(&pair.new, "more", "1");
    let (rejoin, note) = pair.follows().await;
    assert_eq!(rejoin, Rejoin::Diverged);
    assert!(note.contains("all its data"), "{note}");
    let [path] = &saved(&pair.old)[..] else {
        panic!("{:?}", saved(&pair.old));
    };
    let mut copy = Server::stopped(&["--save", ""]);
    std::fs::copy(path, copy.path().join("dump.rdb")).unwrap();
    copy.launch();
    assert_eq!(copy.client().ask(&["GET", "k39"]).short(), "v".repeat(60));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_restarted_primary_with_an_unknown_history_is_saved_whole() {
    let mut pair = Pair::start(&quiet(""), &["--appendonly", "yes", "--save", ""]).await;
    pair.part().await;
    set(&pair.old, "only", "here");
    pair.promote_by_hand().await;
    pair.old.kill();
    pair.old.launch();
    assert_eq!(pair.driver.observe().await.role, Observed::Fenced);
    let (rejoin, note) = pair.follows().await;
    assert_eq!(rejoin, Rejoin::NotCompared, "{note}");
    let [path] = &saved(&pair.old)[..] else {
        panic!("{:?}", saved(&pair.old));
    };
    let mut copy = Server::stopped(&["--save", ""]);
    std::fs::copy(path, copy.path().join("dump.rdb")).unwrap();
    copy.launch();
    assert!(copy.client().ask(&["GET", "only"]).is("here"));
    see_linked(&mut pair.driver).await;
    assert!(pair.old.client().ask(&["GET", "only"]).short() == "nil");
}

/// The agent knows that the file had a test write, so these data were put there by somebody else.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_former_primary_that_restarts_without_its_test_write_keeps_its_data() {
    let mut pair = Pair::start(PLAIN, &["--appendonly", "yes", "--save", ""]).await;
    see(&mut pair.driver, "a test write", |seen| {
        seen.writes == Writes::Confirmed
    })
    .await;
    pair.driver.observe().await;
    pair.part().await;
    pair.promote_by_hand().await;
    pair.old.kill();
    std::fs::remove_dir_all(pair.old.path().join("appendonlydir")).unwrap();
    let other = "*3\r\n$3\r\nSET\r\n$6\r\ntheirs\r\n$1\r\n1\r\n";
    std::fs::write(pair.old.path().join("appendonly.aof"), other).unwrap();
    pair.old.launch();
    assert_eq!(pair.driver.observe().await.role, Observed::Fenced);
    let until = Instant::now() + BOUND;
    let refusal = loop {
        match pair.follow().await {
            Err(StoreError::UnderWay { .. }) if Instant::now() < until => {}
            other => break format!("{other:?}"),
        }
    };
    assert!(refusal.contains("keeps its data"), "{refusal}");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_data_of_another_application_are_kept_until_an_operator_decides() {
    let pair = Pair::start(&quiet(""), &["--save", ""]).await;
    set(&pair.old, "ours", "1");
    let unrelated = Server::start();
    set(&unrelated, "theirs", "1");
    let mut driver = super::setup::driver(&unrelated, &quiet(""));
    let until = Instant::now() + BOUND;
    let refusal = loop {
        match driver.carry_out(following(1, &pair.old), None).await {
            Err(StoreError::UnderWay { .. }) if Instant::now() < until => {}
            other => break format!("{other:?}"),
        }
    };
    assert!(refusal.contains("keeps its data"), "{refusal}");
    assert!(unrelated.client().ask(&["GET", "theirs"]).is("1"));
}

/// An append-only file has no replication id, so only the keys can show that nothing would be lost.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_primary_that_restarts_with_the_keys_of_its_successor_is_not_saved() {
    let differences: [&[&str]; 4] = [
        &["PING"],
        &["SET", "k7", "another value"],
        &["EXPIRE", "k7", "3600"],
        &["RENAME", "k7", "another key"],
    ];
    for (index, difference) in differences.into_iter().enumerate() {
        let durable = [
            "--appendonly",
            "yes",
            "--appendfsync",
            "always",
            "--save",
            "",
        ];
        let mut pair = Pair::start(&quiet(""), &durable).await;
        let probe = ["EXISTS", "tenure:probe:redis-server"];
        see(&mut pair.driver, "the only write of the probe", |_| {
            pair.old.client().ask(&probe).number() == 1
        })
        .await;
        let mut client = pair.old.client();
        let fill = "for i = 1, 500 do redis.call('SET', 'k' .. i, i) end";
        assert!(client.ask(&["SELECT", "3"]).is("OK"));
        assert_eq!(client.ask(&["EVAL", fill, "0"]).error(), "");
        assert_eq!(client.ask(&["WAIT", "1", "20000"]).number(), 1);
        pair.part().await;
        assert_eq!(client.ask(difference).error(), "");
        pair.promote_by_hand().await;
        pair.old.kill();
        pair.old.launch();
        pair.driver.observe().await;
        let (rejoin, note) = pair.follows().await;
        if index == 0 {
            assert_eq!(rejoin, Rejoin::Identical, "{note}");
            assert!(saved(&pair.old).is_empty());
        } else {
            assert!(
                note.contains("could not be compared"),
                "{difference:?}: {note}"
            );
            assert_eq!(saved(&pair.old).len(), 1, "{difference:?}");
        }
        see_linked(&mut pair.driver).await;
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_primary_that_restarts_empty_has_nothing_to_save() {
    let mut pair = Pair::start(&quiet(""), &["--save", ""]).await;
    pair.part().await;
    set(&pair.old, "only", "here");
    pair.promote_by_hand().await;
    pair.old.kill();
    pair.old.launch();
    assert_eq!(pair.driver.observe().await.role, Observed::Fenced);
    let (rejoin, note) = pair.follows().await;
    assert_eq!((rejoin, note.as_str()), (Rejoin::Behind, "it has no data"));
    see_linked(&mut pair.driver).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_restarted_primary_is_compared_by_its_saved_position() {
    let mut pair = Pair::start(&quiet(""), &["--save", "3600 1000000"]).await;
    assert!(pair.old.client().ask(&["SAVE"]).is("OK"));
    pair.part().await;
    set(&pair.old, "lost", "with the process");
    pair.promote_by_hand().await;
    set(&pair.new, "more", "1");
    pair.old.kill();
    pair.old.launch();
    assert_eq!(pair.driver.observe().await.role, Observed::Fenced);
    let (rejoin, note) = pair.follows().await;
    assert_eq!(
        (rejoin, note.as_str()),
        (Rejoin::Behind, "the primary's history covers its position")
    );
    see_linked(&mut pair.driver).await;
}

/// Runs a future one step at a time, and drops it as soon as it has taken effect. None if it was
/// dropped.
async fn interrupted<T>(
    doing: impl Future<Output = T>,
    has_effect: impl AsyncFn() -> bool,
) -> Option<T> {
    let mut doing = std::pin::pin!(doing);
    while !has_effect().await {
        let mut is_woken = false;
        let step = std::future::poll_fn(|context| match std::mem::replace(&mut is_woken, true) {
            true => Poll::Ready(None),
            false => doing.as_mut().poll(context).map(Some),
        });
        if let Some(ended) = step.await {
            return Some(ended);
        }
    }
    None
}

/// Redis carries out the attach, but the driver does not see the answer. A timeout has the same
/// result.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_interrupted_follow_forgets_neither_the_saved_writes_nor_its_primary() {
    let mut pair = Pair::start(&quiet(""), &["--save", ""]).await;
    pair.part().await;
    set(&pair.old, "alone", "1");
    pair.promote_by_hand().await;
    // The retry must find the link still down.
    let delay = ["CONFIG", "SET", "repl-diskless-sync-delay", "600"];
    assert!(pair.new.client().ask(&delay).is("OK"));
    let is_attached = async || pair.old.client().info("role") == "slave";
    let follow = following(2, &pair.new);
    while let Some(ended) =
        interrupted(pair.driver.carry_out(follow.clone(), None), is_attached).await
    {
        assert!(
            matches!(ended, Err(StoreError::UnderWay { .. })),
            "{ended:?}"
        );
    }

    let (rejoin, note) = pair.follows().await;
    assert_eq!(rejoin, Rejoin::Ahead, "{note}");
    assert!(note.contains("1 change ("), "{note}");
    pair.new.kill();
    pair.new.launch();
    let primary = endpoint(&pair.new);
    assert!(!sees(&mut pair.driver, primary).await, "it was restarted");
}
