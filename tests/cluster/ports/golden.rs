//! Compares Tenure's answers with those of a real `redis-sentinel`, byte for byte.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use tenure_core::records::Health;
use testkit::cluster::Options;
use testkit::failover::network::Host;
use testkit::process::Process;
use testkit::redis::{PROGRAM, Redis};
use testkit::store::Store as _;

use super::rig::{ADDRESS, Raw, Rig, SERVICE, WAIT, dig, free, plain, shows};
use crate::simulated::in_process;

const REQUESTS: &str = "PING|ping x|PING a b|ROLE|ROLE x|AUTH x|AUTH default x|AUTH u x|AUTH a b c|AUTH|HELLO|HELLO 4|\
    HELLO x|HELLO 2 FOO|CLIENT|CLIENT GETNAME|CLIENT SETNAME app|CLIENT GETNAME|CLIENT SETNAME|\
    CLIENT MAINT_NOTIFICATIONS on|SELECT 0|GET a\nb|CONFIG GET *|INFO sentinel|INFO nothing|SENTINEL|SENTINEL nothing|\
    ACL WHOAMI|SENTINEL FLUSHCONFIG|SENTINEL PENDING-SCRIPTS|SENTINEL RESET other*|\
    SENTINEL MYID|SENTINEL CONFIG GET announce-*|SENTINEL MASTERS|sentinel master mymaster|SENTINEL MASTER|\
    SENTINEL MASTER other|SENTINEL REPLICAS mymaster|SENTINEL SLAVES mymaster|SENTINEL REPLICAS other|\
    SENTINEL SENTINELS mymaster|SENTINEL SENTINELS other|SENTINEL CKQUORUM other|SENTINEL FAILOVER other|\
    SENTINEL GET-MASTER-ADDR-BY-NAME mymaster|SENTINEL GET-MASTER-ADDR-BY-NAME redis-server|UNSUBSCRIBE|SUBSCRIBE a|\
    SUBSCRIBE a|PSUBSCRIBE b*|PING|PING x|ROLE|SENTINEL MYID|UNSUBSCRIBE c|UNSUBSCRIBE|PUNSUBSCRIBE|PING";

/// Fields whose values are not compared: they differ between any two Sentinels, or show a
/// Sentinel's own settings.
const VARYING: &str = "version id runid link-pending-commands last-ping-sent last-ok-ping-reply last-ping-reply \
    down-after-milliseconds info-refresh role-reported-time last-hello-message slave-repl-offset";

fn steady(reply: &str) -> String {
    let (mut words, mut kept) = (reply.split(' '), Vec::new());
    while let Some(word) = words.next() {
        kept.push(word);
        if !reply.starts_with('-') && VARYING.split(' ').any(|field| field == word) {
            let kind = &words.next().expect("a value")[..1];
            kept.push(kind);
            if kind == "$" {
                words.next();
            }
        }
    }
    kept.join(" ")
}

/// Starts a Sentinel in the place of the first server.
async fn real_sentinel(rig: &Rig, primary: u16) -> (Process, SocketAddr) {
    let [own, other] = [0, 1].map(|at| plain(&Raw::open(rig.sentinels[at]).ask("SENTINEL MYID")));
    let address = free();
    let config = format!(
        "bind 127.0.0.1\nport {}\nsentinel myid {own}\nsentinel monitor mymaster 127.0.0.1 {primary} 2\n\
         sentinel config-epoch mymaster 1\nsentinel known-sentinel mymaster 127.0.0.1 {} {other}\n",
        address.port(),
        rig.sentinels[1].port()
    );
    let process = rig.cluster.launcher().start(
        &Host::LOOPBACK,
        "sentinel.conf",
        Path::new("redis-sentinel"),
        &[],
        &config,
    );
    let process = process.expect("a Sentinel");
    WAIT.eventually("the Sentinel", async || TcpStream::connect(address).ok())
        .await;
    let mut real = Raw::open(address);
    shows("master-link-status ok", || {
        plain(&real.ask("SENTINEL REPLICAS mymaster"))
    })
    .await;
    (process, address)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server, redis-sentinel"]
async fn the_answers_are_those_of_a_real_sentinel_and_go_on_without_a_quorum() {
    let mut rig = Rig::start(Options::servers(2).production_timing(), "").await;
    let hosts = [Host::LOOPBACK; 2];
    let stores = Redis::start_on(
        rig.cluster.launcher(),
        Path::new(PROGRAM),
        &hosts,
        SERVICE,
        "",
    )
    .await
    .expect("Redis");
    let [primary, replica] = [0, 1].map(|at| stores[at].address());
    Raw::open(replica).ask(&format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    WAIT.until("a replica", async || stores[1].replicates(primary).await)
        .await
        .expect("replication");
    rig.add_redis(&[&primary.to_string(), &replica.to_string()])
        .await;
    let (_sentinel, real) = real_sentinel(&rig, primary.port()).await;
    let (mut ours, mut real) = (Raw::open(rig.sentinels[0]), Raw::open(real));
    // A confirmed quorum also shows that the server has every change.
    let quorum = "SENTINEL CKQUORUM mymaster";
    shows(&real.ask(quorum), || ours.ask(quorum)).await;
    for request in format!("{REQUESTS}|HELLO 3 AUTH default x SETNAME y|{REQUESTS}").split('|') {
        assert_eq!(
            steady(&ours.ask(request)),
            steady(&real.ask(request)),
            "{request}"
        );
    }
    assert!(ours.ask("INFO").contains(" redis_mode:sentinel "));
    assert!(
        ours.ask("SENTINEL FAILOVER mymaster")
            .starts_with("-NOPERM")
    );
    assert!(
        ours.ask("SENTINEL REMOVE mymaster")
            .starts_with("-ERR unknown subcommand")
    );

    let primaries = ours.ask("SENTINEL MASTERS");
    rig.cluster.kill(1).expect("killed");
    shows("status: SERVFAIL", || dig(rig.dns[0], "new.service.tenure")).await;
    assert!(ours.ask(quorum).starts_with("-NOQUORUM"));
    shows("flags s_down,sentinel", || {
        plain(&ours.ask("SENTINEL SENTINELS mymaster"))
    })
    .await;
    assert_eq!(ours.ask(ADDRESS), real.ask(ADDRESS));
    assert_eq!(ours.ask("SENTINEL MASTERS"), primaries);
    assert_eq!(
        dig(rig.dns[0], "+short redis-server.service.tenure"),
        "127.0.0.1"
    );
}

#[test]
fn events_use_sentinels_format_and_follow_the_answers() {
    in_process(async || {
        let mut rig = Rig::start(Options::servers(1), "").await;
        rig.add_redis(&["10.0.0.1:1", "10.0.0.2:2", "[fd00::3]:3"])
            .await;
        let [mut events, mut asks] = [(); 2].map(|()| Raw::open(rig.sentinels[0]));
        events.ask("HELLO 3");
        events.ask("PSUBSCRIBE *");
        // Events of the set-up may still come in between.
        for (health, event) in [(Health::Failing, "+sdown"), (Health::Healthy, "-sdown")] {
            rig.report(SERVICE, 1, health).await;
            shows(&format!("{event} master mymaster 10.0.0.1 1"), || {
                plain(&events.reply())
            })
            .await;
        }
        let mut next =
            |wanted: &str| assert_eq!(plain(&events.reply()), format!("pmessage {wanted}"));
        next("-odown master mymaster 10.0.0.1 1");
        rig.report(SERVICE, 1, Health::Failing).await;
        next("+sdown master mymaster 10.0.0.1 1");
        next("+odown master mymaster 10.0.0.1 1 #quorum 1/1");
        assert!(plain(&asks.ask("SENTINEL MASTERS")).contains("flags s_down,o_down,master"));
        assert_eq!(plain(&asks.ask(ADDRESS)), "10.0.0.1 1");

        rig.promote(2).await;
        next("+switch-master mymaster 10.0.0.1 1 10.0.0.2 2");
        assert_eq!(plain(&asks.ask(ADDRESS)), "10.0.0.2 2");
        next("+slave slave 10.0.0.1:1 10.0.0.1 1 @ mymaster 10.0.0.2 2");
        next("+slave slave [fd00::3]:3 fd00::3 3 @ mymaster 10.0.0.2 2");
        next("+sdown slave 10.0.0.1:1 10.0.0.1 1 @ mymaster 10.0.0.2 2");
        assert_eq!(
            asks.ask("SENTINEL REPLICAS mymaster")
                .matches("s-down-time")
                .count(),
            1
        );

        rig.report(SERVICE, 1, Health::Healthy).await;
        next("-sdown slave 10.0.0.1:1 10.0.0.1 1 @ mymaster 10.0.0.2 2");
    });
}
