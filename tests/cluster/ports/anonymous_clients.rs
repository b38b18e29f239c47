//! Passwords, TLS, and clients that misbehave.

use std::io::{ErrorKind, Write as _};
use std::time::Instant;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::NamedTempFile;
use testkit::cluster::Options;
use testkit::tools;

use super::rig::{ADDRESS, Raw, Rig, plain, shows};
use crate::simulated::in_process;

const SUBSCRIBERS: usize = 5_000;

fn file(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("a file");
    file.write_all(text.as_bytes()).expect("written");
    file
}

#[test]
fn a_anonymous_client_learns_nothing_without_the_current_password() {
    in_process(async || {
        let passwords = file("old\n\nnew\n");
        let rig = Rig::start(
            Options::servers(1),
            &format!("password_file = {:?}", passwords.path()),
        )
        .await;
        let open = || Raw::open(rig.sentinels[0]);
        let mut client = open();
        for login in [
            "AUTH wrong",
            "AUTH ",
            "AUTH other old",
            "HELLO 3 AUTH default wrong",
        ] {
            assert!(client.ask(login).starts_with("-WRONGPASS"), "{login}");
        }
        for request in ["PING", "HELLO 3", "INFO", "ROLE", "PSUBSCRIBE *", ADDRESS] {
            assert!(client.ask(request).starts_with("-NOAUTH"), "{request}");
        }
        assert_eq!(client.ask("AUTH old") + &client.ask("PING"), "+OK +PONG ");
        std::fs::write(&passwords, "new").expect("written");
        shows("-WRONGPASS", || open().ask("AUTH old")).await;
        assert!(open().ask("HELLO 3 AUTH default new").starts_with("%6"));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn tls_admits_only_the_certificates_of_its_ca() {
    let [own, foreign] = [(); 2].map(|()| {
        let made =
            rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        file(&(made.cert.pem() + &made.signing_key.serialize_pem()))
    });
    let pem = own.path();
    let rig = Rig::start(
        Options::servers(1),
        &format!("tls = {{ cert_file = {pem:?}, key_file = {pem:?}, ca_file = {pem:?} }}"),
    )
    .await;
    let answers = |shown: Option<&NamedTempFile>| {
        let mut cli = tools::command("redis-cli");
        cli.args([
            "-p",
            &rig.sentinels[0].port().to_string(),
            "--tls",
            "--cacert",
        ])
        .arg(pem);
        if let Some(shown) = shown {
            cli.arg("--cert")
                .arg(shown.path())
                .arg("--key")
                .arg(shown.path());
        }
        cli.arg("PING").output().expect("redis-cli").stdout == b"PONG\n"
    };
    assert_eq!(
        [Some(&own), Some(&foreign), None].map(answers),
        [true, false, false]
    );
}

fn memory_kb(rig: &Rig) -> usize {
    let status = std::fs::read_to_string(format!(
        "/proc/{}/status",
        rig.cluster.servers()[0].pid().expect("a process")
    ));
    let status = status.expect("its status");
    let mut words = status
        .split_whitespace()
        .skip_while(|word| *word != "VmRSS:");
    words
        .nth(1)
        .and_then(|word| word.parse().ok())
        .expect("a size")
}

fn send_garbage(rig: &Rig) {
    let endless = [b'x'; 4_096];
    let all: [&[u8]; 7] = [
        b"*2147483647\r\n",
        b"*-5\r\n",
        b"*1\r\n$99999999999999999999\r\n",
        b"*1\r\n*1\r\n*1\r\n",
        b"*1\r\n$1\r\n\xff\0\xff",
        b"POST / HTTP/1.1\r\n\r\nPING\r\n",
        &endless,
    ];
    for garbage in all {
        let mut anonymous_client = Raw::open(rig.sentinels[0]);
        anonymous_client.send(garbage);
        assert!(
            anonymous_client.reply().starts_with("-ERR Protocol error"),
            "{garbage:?}"
        );
        assert_eq!(anonymous_client.reply(), "");
    }
    let channels: Vec<String> = (0..65).map(|number| number.to_string()).collect();
    let refused = Raw::open(rig.sentinels[0]).ask(&format!("SUBSCRIBE {}", channels.join(" ")));
    assert!(
        refused.starts_with("-ERR a connection may have"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn five_thousand_subscribers_hear_a_switch_while_anonymous_clients_misbehave() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    assert!(
        maximum.is_none_or(|maximum| maximum >= 17_000),
        "this test needs `ulimit -Hn` of 17000"
    );
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )
    .expect("more files");
    let mut rig = Rig::start(Options::servers(1), "").await;
    rig.add_redis(&["10.0.0.1:1", "10.0.0.2:2"]).await;
    let (port, before_kb) = (rig.sentinels[0], memory_kb(&rig));
    let mut first = Raw::open(port);
    let subscribe = |_| {
        let mut subscriber = Raw::open(port);
        subscriber.ask("SUBSCRIBE +switch-master");
        subscriber
    };
    let mut subscribers: Vec<Raw> = (0..SUBSCRIBERS).map(subscribe).collect();
    let each_kb = memory_kb(&rig).saturating_sub(before_kb) / SUBSCRIBERS;
    assert!(each_kb < 16, "{each_kb} KB for each subscriber");

    let [mut half, mut deaf] = [0, 1].map(subscribe);
    half.send(b"*2\r\n$4\r\nPING\r\n$9\r\nab");
    // The echoes fill the buffers of a subscriber that never reads.
    let ping = format!("PING {}\r\n", "x".repeat(4_000));
    let deaf = std::thread::spawn(move || {
        std::iter::repeat_with(|| deaf.0.get_mut().write_all(ping.as_bytes())).find_map(Result::err)
    });
    let _silent: Vec<Raw> = (0..1_000).map(|_| Raw::open(port)).collect();
    send_garbage(&rig);

    let began = Instant::now();
    rig.promote(2).await;
    assert_eq!(plain(&Raw::open(port).ask(ADDRESS)), "10.0.0.2 2");
    let answered = began.elapsed();
    for subscriber in &mut subscribers {
        assert_eq!(
            plain(&subscriber.reply()),
            "message +switch-master mymaster 10.0.0.1 1 10.0.0.2 2"
        );
    }
    println!(
        "{each_kb} KB each; a new client knew after {answered:?}, all subscribers after {:?}",
        began.elapsed()
    );

    let ended = deaf.join().expect("no panic").expect("an error").kind();
    assert!(
        matches!(ended, ErrorKind::ConnectionReset | ErrorKind::BrokenPipe),
        "{ended}"
    );
    while !half.reply().is_empty() {}
    assert_eq!(first.reply(), "");
    assert_eq!(plain(&subscribers[0].ask("PING")), "pong");
}
