//! A plain client on the local proxy of a node without instances.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tenure_core::values::Note;
use testkit::deployment::config::proxy;
use testkit::failover::follower::Follower;
use testkit::failover::network::Host;
use testkit::failover::writer::Protocol as _;
use testkit::failover::writers::Writers;
use testkit::redis::link;
use testkit::redis::writer::Set;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::deployment::{Deployment, ask, eventually, service};

const BOUND: Duration = Duration::from_secs(30);
/// The node of the application.
const APP: u64 = 4;

impl Deployment {
    /// Starts a proxy to the primary at `address`, and one to a replica at a Unix socket.
    async fn start_proxies(&mut self, address: SocketAddr) {
        let socket = self.directory.path().join("replica.sock");
        let tables = proxy(address, service().as_str(), "primary")
            + &proxy(socket.display(), service().as_str(), "replica");
        self.launch_agent(APP, &tables).await;
    }

    async fn warns_of(&self, words: &str) {
        let named = async || {
            let found = self.client.admin().findings(&service()).await.ok()?;
            let mut sentences = found.iter().map(|finding| finding.to_string());
            sentences.find(|sentence| sentence.contains(words))
        };
        self.until(words, named).await;
    }

    /// Waits until the Unix socket leads to an instance with this role.
    async fn socket_leads_to(&self, role: &str) {
        let url = format!("unix://{}/replica.sock", self.directory.path().display());
        let client = redis::Client::open(url).expect("a path");
        eventually(role, async || {
            let mut connection = client.get_multiplexed_async_connection().await.ok()?;
            let info: String = redis::cmd("INFO").query_async(&mut connection).await.ok()?;
            info.contains(role).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_plain_client_sees_no_refusal_and_loses_nothing() {
    let mut deployment = Deployment::with_production_timing().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    deployment.start_proxies(address).await;
    let (wait_ms, timeout, pace) = (None, BOUND, Duration::from_millis(1));
    let protocol = Set { wait_ms, timeout };
    let mut writers = Writers::start(protocol, Follower::fixed(address), ["plain"], pace).resting();
    writers.acknowledged(100, BOUND).await.expect("writes");
    for fault in ["switched", "killed", "stopped"] {
        let (old, epoch) = deployment.primary().await;
        deployment.whole().await;
        match fault {
            "killed" => deployment.kill(old),
            "stopped" => deployment.freeze(old),
            _ => {
                let admin = deployment.client.admin();
                admin
                    .switchover(&service(), None, Note::default())
                    .await
                    .expect("moved");
            }
        }
        deployment.serves_after(epoch).await;
        writers.acknowledged(100, BOUND).await.expect(fault);
        deployment.start_store(old);
    }
    let (name, trace) = writers.stop().await.remove(0);
    assert_eq!(trace.refused, []);
    let lost = Set::missing(address, &name, &trace.numbers()).await;
    assert_eq!(lost.expect("read back"), [].into());
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_proxy_serves_without_servers_and_reads_outlive_the_replicas() {
    let mut deployment = Deployment::with_production_timing().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    deployment.start_proxies(address).await;
    deployment.socket_leads_to("role:slave").await;
    let mut open = eventually("a connection", async || link::patient(address).await.ok()).await;
    deployment.servers.stop_all().await;
    // Redis answers after two leases.
    let waited = redis::cmd("BLPOP")
        .arg("nothing")
        .arg(2)
        .exec_async(&mut open)
        .await;
    waited.expect("the connection stays");

    deployment.stop_agent(APP).await;
    deployment.start_proxies(address).await;
    let write = async || link::ask::<String>(address, &["SET", "a", "1"]).await.ok();
    eventually("a write by the saved route", write).await;
    deployment.socket_leads_to("role:slave").await;

    deployment.servers.start_all().await;
    deployment.kill(2);
    deployment.kill(3);
    deployment.socket_leads_to("role:master").await;
    deployment.stop().await;
}

/// Increments a key until `is_over`, on one connection. Returns the number of answers.
async fn count(address: SocketAddr, key: String, is_over: Arc<AtomicBool>) -> u64 {
    let mut answers = 0;
    let mut open = eventually("a connection", async || link::patient(address).await.ok()).await;
    let increment = redis::cmd("INCR").arg(&key).clone();
    while !is_over.load(Relaxed) {
        increment.exec_async(&mut open).await.expect("an answer");
        answers += 1;
        // Without a rest all clients would fall into step with the barriers.
        tokio::time::sleep(Duration::from_millis(answers % 3)).await;
    }
    answers
}

/// A command that has run and got no answer is a job that `BRPOP` has lost, or a write that a retry
/// doubles.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_switchover_keeps_each_connection_and_runs_each_command_once() {
    let mut deployment = Deployment::start().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    deployment.start_proxies(address).await;
    let is_over = Arc::<AtomicBool>::default();
    let keys = Vec::from_iter((0..24).map(|number| format!("count-{number}")));
    let clients = keys
        .iter()
        .map(|key| count(address, key.clone(), is_over.clone()));
    let words = Vec::from_iter(["MGET"].into_iter().chain(keys.iter().map(String::as_str)));
    let counted = async || link::ask::<Vec<u64>>(address, &words).await;
    let moves = async {
        for _ in 0..20 {
            let before = eventually("counts", async || counted().await.ok()).await;
            let all_grow = async || {
                let now = counted().await.ok()?;
                (now.iter()
                    .zip(&before)
                    .all(|counts| *counts.0 > counts.1 + 20))
                .then_some(())
            };
            eventually("more answers", all_grow).await;
            deployment.switchover(None).await.expect("moved");
            deployment.whole().await;
            deployment.guarded().await;
        }
        is_over.store(true, Relaxed);
    };
    let (answers, ()) = tokio::join!(futures::future::join_all(clients), moves);
    assert_eq!(
        eventually("counts", async || counted().await.ok()).await,
        answers
    );
    deployment.stop().await;
}

/// A pool sends each step of a scan on any of its connections, including one that was moved.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn the_cursor_of_a_former_primary_gets_an_error_on_another_connection() {
    let mut deployment = Deployment::start().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    deployment.start_proxies(address).await;
    let mut moved = eventually("a connection", async || link::patient(address).await.ok()).await;
    let mut fill = redis::cmd("MSET");
    fill.arg(Vec::from_iter(0..400));
    fill.exec_async(&mut moved).await.expect("stored");
    let begin = async || {
        link::ask::<(String, Vec<String>)>(address, &["SCAN", "0"])
            .await
            .ok()
    };
    let (cursor, _) = eventually("a cursor", begin).await;
    deployment.guarded().await;
    deployment.switchover(None).await.expect("moved");
    let next = redis::cmd("SCAN").arg(&cursor).exec_async(&mut moved).await;
    let error = next.expect_err("a cursor of the former primary");
    assert_eq!(error.detail(), Some("invalid cursor"));
    deployment.stop().await;
}

/// A worker that waits for a job at the proxy. Returns once this many are blocked at the primary.
async fn worker(proxy: SocketAddr, primary: SocketAddr, queue: &str, blocked: usize) -> TcpStream {
    let mut worker = eventually("a connection", async || {
        TcpStream::connect(proxy).await.ok()
    })
    .await;
    let request = redis::cmd("BRPOP").arg(queue).arg(0).get_packed_command();
    worker.write_all(&request).await.expect("sent");
    let is_blocked = async || {
        let clients: String = link::ask(primary, &["CLIENT", "LIST"]).await.ok()?;
        (clients.matches("cmd=brpop").count() == blocked).then_some(())
    };
    eventually("a blocked worker", is_blocked).await;
    worker
}

/// Without the old primary's answer, the proxy cannot tell a waiting worker from one whose job is
/// on its way.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_waiting_worker_is_moved_only_if_the_old_primary_says_that_it_got_no_job() {
    let mut deployment = Deployment::start().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    deployment.start_proxies(address).await;
    for (right, outcome) in [
        ("+client|unblock", Ok("*2\r\n$4\r\njobs\r\n$3\r\njob\r\n")),
        ("-client|unblock", Err(ErrorKind::ConnectionReset)),
    ] {
        let (primary, _) = deployment.primary().await;
        let old = deployment.address(primary);
        let granted = link::ask::<()>(old, &["ACL", "SETUSER", "default", right]).await;
        granted.expect("a rule");
        deployment.guarded().await;
        // Before its first barrier, a new proxy would not hear of the switchover.
        let write = async || ask(address.port(), &["SET", "ready", "1"]).await.ok();
        eventually("a confirmed write", write).await;
        let mut waiting = worker(address, old, "jobs", 1).await;
        deployment.switchover(None).await.expect("moved");
        deployment.whole().await;
        let pushed = ask(address.port(), &["LPUSH", "jobs", "job"]).await;
        pushed.expect("pushed");
        let mut reply = Vec::new();
        let read = tokio::time::timeout(BOUND, waiting.read_buf(&mut reply)).await;
        let read = read.expect("a reply or a reset").map_err(|why| why.kind());
        assert_eq!(read.map(|_| &reply[..]), outcome.map(str::as_bytes));
    }
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_stall_of_the_replicas_loses_no_job_whether_its_worker_waits_or_gives_up() {
    let mut deployment = Deployment::with_production_timing().await;
    let (address, primary) = (
        Host::LOOPBACK.free_address().expect("a port"),
        deployment.address(1),
    );
    let table = proxy(address, service().as_str(), "primary") + "wait = '2s'\n";
    deployment.launch_agent(APP, &table).await;
    let mut patient = worker(address, primary, "first", 1).await;
    let hasty = worker(address, primary, "second", 2).await;
    deployment.freeze(2);
    deployment.freeze(3);
    for (queue, job) in [("first", "job"), ("second", &"large".repeat(100_000))] {
        link::ask::<u64>(primary, &["LPUSH", queue, job])
            .await
            .expect("pushed");
    }
    let mut reply = Vec::new();
    let stall = Duration::from_secs(2);
    let early = tokio::time::timeout(stall, patient.read_buf(&mut reply)).await;
    assert!(early.is_err(), "neither a reply nor a reset: {early:?}");
    let mut gone = TcpStream::connect(address).await.expect("connected");
    gone.write_all(b"SET given-up 1\r\n").await.expect("sent");
    let early = tokio::time::timeout(stall / 4, gone.read_u8()).await;
    assert!(early.is_err(), "neither a reply nor a reset: {early:?}");
    gone.write_all(b"QUIT\r\n").await.expect("sent");
    drop(gone);
    let early = tokio::time::timeout(stall, patient.read_buf(&mut reply)).await;
    assert!(early.is_err(), "neither a reply nor a reset: {early:?}");
    drop(hasty);
    deployment.thaw(2);
    deployment.thaw(3);
    patient.read_buf(&mut reply).await.expect("a reply");
    assert!(reply.ends_with(b"job\r\n"), "{}", reply.escape_ascii());
    // The proxy cannot repeat an inline command, so Redis must take writes again by now.
    patient.write_all(b"INCR done\r\n").await.expect("sent");
    assert_eq!(patient.read_u8().await.ok(), Some(b':'));
    let is_back = async || {
        link::ask::<u64>(primary, &["LLEN", "second"])
            .await
            .ok()
            .filter(|length| *length == 1)
    };
    eventually("the job back in its queue", is_back).await;
    let late = link::ask::<u64>(address, &["EXISTS", "given-up"]).await;
    assert_eq!(late.ok(), Some(0));
    deployment.stop().await;
}

/// Tools that migrate or capture data attach as replicas. No failover can promote them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_replica_that_is_no_instance_confirms_nothing() {
    let mut deployment = Deployment::with_production_timing().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    deployment.start_proxies(address).await;
    let write = async || link::ask::<String>(address, &["SET", "a", "1"]).await.ok();
    eventually("a write", write).await;
    let primary = deployment.address(1);
    // The agent detaches the tool again and again.
    let attach = async || {
        let info = link::Info::of(primary, "replication").await.ok()?;
        let (history, offset) = (info.get("master_replid"), info.get("master_repl_offset"));
        let mut link = TcpStream::connect(primary).await.ok()?;
        let asking = format!("PSYNC {history} {offset}\r\n");
        link.write_all(asking.as_bytes()).await.ok()?;
        while link.read(&mut [0; 4_096]).await.ok()? > 0 {
            link.write_all(b"REPLCONF ACK 999999999\r\n").await.ok()?;
        }
        None::<()>
    };
    deployment.freeze(2);
    deployment.freeze(3);
    tokio::select! {
        answer = tokio::time::timeout(Duration::from_secs(5), write()) => assert_eq!(answer.ok().flatten(), None, "only the primary and the tool have the write"),
        _ = eventually("the end of the write", attach) => {}
    }
    deployment.thaw(2);
    deployment.thaw(3);
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn clients_past_the_durable_proxy_are_named() {
    let mut deployment = Deployment::start().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    deployment.start_proxies(address).await;
    eventually("a write", async || {
        ask(address.port(), &["INCR", "a"]).await.ok()
    })
    .await;
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    let elsewhere = SocketAddr::from(([127, 0, 0, 9], 0));
    socket.bind(elsewhere).expect("bound");
    let mut direct = socket
        .connect(deployment.address(1))
        .await
        .expect("connected");
    direct.write_all(b"INCR a\r\n").await.expect("sent");
    deployment.warns_of("127.0.0.9").await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_proxy_that_cannot_log_in_is_named() {
    let mut deployment = Deployment::start().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    let table = proxy(address, service().as_str(), "primary");
    deployment.plan.agent = table + "settings = { username = 'nobody', password = 'wrong' }\n";
    deployment.restart_agents(&[2]).await;
    let _waits = eventually("a connection", async || {
        TcpStream::connect(address).await.ok()
    })
    .await;
    deployment.warns_of("cannot serve clients").await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn short_connections_past_a_busy_proxy_are_named() {
    let mut deployment = Deployment::start().await;
    let address = Host::LOOPBACK.free_address().expect("a port");
    deployment.start_proxies(address).await;
    let (wait_ms, timeout, pace) = (None, BOUND, Duration::from_millis(5));
    let mut writers = Writers::start(
        Set { wait_ms, timeout },
        Follower::fixed(address),
        ["plain"],
        pace,
    );
    let write_directly = async {
        loop {
            let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
            socket.bind(([127, 0, 0, 9], 0).into()).expect("bound");
            let mut direct = socket
                .connect(deployment.address(1))
                .await
                .expect("connected");
            direct.write_all(b"INCR a\r\n").await.expect("sent");
            direct.read_u8().await.expect("a reply");
            drop(direct);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = write_directly => {}
        () = deployment.warns_of("applications at 127.0.0.9 write") => {}
    }
    writers.stop().await;
    deployment.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn a_switchover_carries_a_state_or_says_that_it_has_not() {
    let mut deployment = Deployment::start().await;
    let [first, second] = [(); 2].map(|()| Host::LOOPBACK.free_address().expect("a port"));
    let tables = [first, second].map(|address| proxy(address, service().as_str(), "primary"));
    deployment.launch_agent(APP, &tables.concat()).await;
    let open = async |address| {
        eventually("a connection", async || link::patient(address).await.ok()).await
    };
    let mut pooled = open(first).await;
    let fill = "for key = 1, 2000 do redis.call('SET', 'key:' .. key, 1) end return 7";
    let loading = redis::cmd("SCRIPT").arg("LOAD").arg(fill).clone();
    let hash: String = loading
        .query_async(&mut open(first).await)
        .await
        .expect("loaded");
    let call = redis::cmd("EVALSHA").arg(hash).arg(0).clone();
    assert_eq!(call.query_async(&mut pooled).await, Ok(7));

    // A scan goes on through another proxy, and past the proxies.
    let step = async |address, cursor: u64| {
        let scan = redis::cmd("SCAN")
            .arg(cursor)
            .arg("MATCH")
            .arg("key:*")
            .arg("COUNT")
            .arg(100)
            .clone();
        scan.query_async::<(u64, Vec<String>)>(&mut open(address).await)
            .await
    };
    let (mut cursor, mut keys) = (0, std::collections::BTreeSet::new());
    for address in [first, second, deployment.address(1)].into_iter().cycle() {
        let found;
        (cursor, found) = step(address, cursor).await.expect("a step");
        keys.extend(found);
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(keys.len(), 2_000);
    let (cursor, _) = step(first, 0).await.expect("a step");
    let mut subscriber = TcpStream::connect(first).await.expect("connected");
    subscriber
        .write_all(b"*2\r\n$10\r\nPSUBSCRIBE\r\n$1\r\na\r\n")
        .await
        .expect("sent");
    subscriber.read_u8().await.expect("a reply");

    deployment.switchover_when_possible(None).await;
    assert_eq!(call.query_async(&mut pooled).await, Ok(7));
    let error = step(second, cursor).await.expect_err("refused");
    assert_eq!(error.detail(), Some("invalid cursor"));
    let ended = tokio::time::timeout(BOUND, subscriber.read_to_end(&mut Vec::new())).await;
    assert_eq!(
        ended.expect("it ends").map_err(|why| why.kind()),
        Err(ErrorKind::ConnectionReset)
    );
    deployment.stop().await;
}
