//! DNS, as `dig` sees it.

use std::net::UdpSocket;

use tenure_core::records::{Health, PeersPolicy, Policy};
use testkit::cluster::Options;

use super::rig::{Raw, Rig, SERVICE, dig, shows};

const EMPTY: &str = "NOERROR|ANSWER: 0, AUTHORITY: 1|tenure. 0 IN SOA|86400 0 ";

/// The arguments of `dig`, and parts of its output.
#[rustfmt::skip]
const ANSWERS: &[(&str, &str)] = &[
    ("Redis-Server.service.TENURE", "flags: qr aa rd;|ANSWER: 1,|Redis-Server.service.TENURE. 0 IN A 10.0.0.1"),
    ("+tcp primary.redis-server.service.tenure", "ANSWER: 1,|A 10.0.0.1"),
    ("replicas.redis-server.service.tenure", "ANSWER: 1,|A 10.0.0.2"),
    ("replicas.redis-server.service.tenure AAAA", "ANSWER: 1,|AAAA fd00::3"),
    ("_redis._tcp.redis-server.service.tenure SRV", "SRV 0 100 1 db-1.redis-server.instance.tenure.|instance.tenure. 0 IN A 10.0.0.1"),
    ("db-2.redis-server.instance.tenure", "ANSWER: 1,|A 10.0.0.2"),
    ("named.service.tenure", "CNAME web.example."),
    ("named.service.tenure SRV", "SRV 0 100 80 web.example."),
    ("web.service.tenure", "ANSWER: 14,"),
    ("+noedns +ignore web.service.tenure SRV", "flags: qr aa tc rd;|ANSWER: 10,"),
    ("+bufsize=8192 +ignore many.service.tenure SRV", "flags: qr aa tc rd;|ANSWER: 17|(UDP)"),
    ("+bufsize=8192 +ignore many.service.tenure", "flags: qr aa rd;|ANSWER: 400,|(UDP)"),
    ("+tcp many.service.tenure SRV", "ANSWER: 400,|ADDITIONAL: 401|db-419.many.instance.tenure. 0 IN A 10.1.1.143"),
    ("+edns=1 +noednsneg web.service.tenure", "BADVERS|ANSWER: 0,|EDNS: version: 0"),
    ("+dnssec +ednsflags=0x40 +ednsopt=100 web.service.tenure", "ANSWER: 14,|EDNS: version: 0, flags: do; udp: 1232 ;;"),
    ("web.service.tenure TYPE1000", EMPTY),
    ("+noedns web.service.tenure SRV", "ANSWER: 14,|ADDITIONAL: 14|(TCP)"),
    ("tenure SOA", "ANSWER: 1,"),
    ("redis-server.service.tenure AAAA", EMPTY),
    ("redis-server.service.tenure HTTPS", EMPTY),
    ("primary.web.service.tenure", EMPTY),
    ("service.tenure", EMPTY),
    ("nothing.service.tenure", "NXDOMAIN|AUTHORITY: 1"),
    ("example.com", "REFUSED"),
    ("+opcode=update tenure", "NOTIMP|EDNS: version: 0"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs dig"]
async fn names_have_the_records_of_usable_instances() {
    let mut rig = Rig::start(Options::servers(1), "").await;
    rig.add_redis(&["10.0.0.1:1", "10.0.0.2:2", "[fd00::3]:3"])
        .await;
    let peers = Policy::Peers(PeersPolicy::default());
    let web: Vec<String> = (1..=15)
        .map(|number| format!("10.0.1.{number}:80"))
        .collect();
    rig.add(
        "web",
        peers,
        &Vec::from_iter(web.iter().map(String::as_str)),
    )
    .await;
    rig.add("named", peers, &["web.example:80"]).await;
    let many =
        Vec::from_iter((0..400).map(|number| format!("10.1.{}.{}:80", number / 256, number % 256)));
    rig.add(
        "many",
        peers,
        &Vec::from_iter(many.iter().map(String::as_str)),
    )
    .await;
    rig.report("web", 4, Health::Failing).await;
    let server = rig.dns[0];

    let _silent: Vec<Raw> = (0..200).map(|_| Raw::open(server)).collect();
    let anonymous_client = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    for garbage in [&[][..], &[0xff; 9], &[1; 9_000]] {
        anonymous_client.send_to(garbage, server).expect("sent");
    }
    let check = |arguments: &str, wanted: &str| {
        let output = dig(server, arguments);
        assert!(
            wanted.split('|').all(|part| output.contains(part)),
            "{wanted} in {output}"
        );
    };
    for (arguments, wanted) in ANSWERS {
        check(arguments, wanted);
    }

    let primary = "primary.redis-server.service.tenure";
    rig.report(SERVICE, 1, Health::Failing).await;
    shows("ANSWER: 0", || dig(server, primary)).await;
    check(primary, EMPTY);
    rig.promote(2).await;
    check(primary, "ANSWER: 1,|A 10.0.0.2");
}
