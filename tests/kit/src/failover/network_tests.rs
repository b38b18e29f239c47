//! Cuts, seen by datagrams.

use std::net::UdpSocket;

use super::*;

#[test]
fn a_process_starts_in_its_namespace() {
    let program = Path::new("redis-server");
    let args = vec!["--port".to_owned(), "1".to_owned()];
    let here = Host {
        ip: Ipv4Addr::LOCALHOST,
        holder: None,
    };
    assert_eq!(
        here.command(program, args.clone()),
        ("redis-server".into(), args.clone())
    );
    let there = Host {
        ip: Ipv4Addr::new(10, 77, 0, 1),
        holder: Some(42),
    };
    let (entering, entered) = there.command(program, args);
    assert_eq!(entering, "nsenter");
    assert_eq!(
        entered.join(" "),
        "--net=/proc/42/ns/net -- redis-server --port 1"
    );
}

/// A socket at a host.
fn socket_at(host: &Host) -> UdpSocket {
    let host = host.clone();
    let opened = std::thread::spawn(move || {
        host.enter().expect("entered");
        UdpSocket::bind((host.ip, 0)).expect("bound")
    });
    opened.join().expect("opened")
}

/// Whether a datagram from `from` reaches `to`. A later datagram from `other` ends the wait.
fn arrives(from: &UdpSocket, to: &UdpSocket, other: &UdpSocket) -> bool {
    let target = to.local_addr().expect("bound");
    from.send_to(b"?", target).expect("sent");
    other.send_to(b"!", target).expect("sent");
    to.set_read_timeout(Some(Duration::from_secs(10)))
        .expect("set");
    let mut seen = false;
    loop {
        let mut word = [0];
        to.recv_from(&mut word).expect("the other is heard");
        if &word == b"!" {
            return seen;
        }
        seen = true;
    }
}

#[test]
#[ignore = "needs root for namespaces"]
fn a_one_way_cut_leaves_the_other_direction_open() {
    let dir = tempfile::tempdir().expect("a directory");
    enter_new(dir.path()).expect("a namespace");
    let network = Network::namespaces(3, None, dir.path()).expect("three hosts");
    let sockets: Vec<UdpSocket> = network.hosts.iter().map(socket_at).collect();
    let [a, b, c] = [0, 1, 2].map(|at| &sockets[at]);
    assert!(arrives(a, b, c));
    network
        .silence(&[Place::Host(0)], &[Place::Host(1)])
        .expect("silenced");
    assert!(!arrives(a, b, c));
    assert!(arrives(b, a, c));
    assert!(arrives(a, c, b));
    network
        .let_hear(&[Place::Host(0)], &[Place::Host(1)])
        .expect("healed");
    assert!(arrives(a, b, c));
    network.cut(0).expect("cut");
    assert!(!arrives(a, b, c));
    network.heal(0).expect("healed");
    assert!(arrives(a, b, c));
}
