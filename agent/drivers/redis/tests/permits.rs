//! Only members may acknowledge. The driver detaches other replicas and keeps them out.

use std::time::{Duration, Instant};

use tenure_client::store::{Observation, Proof, Reconciler};
use tenure_core::records::Health;

use super::server::Server;
use super::setup::{BOUND, Group, PLAIN, driver, following, permission, position, see, see_linked};

/// How many connections of replicas a server has lost.
fn lost(server: &Server, replica: &Server) -> usize {
    let lost = format!("Connection with replica 127.0.0.1:{} lost", replica.port);
    server.log().matches(lost.as_str()).count()
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn permitting_members_keeps_them_attached_and_returns_the_position() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(3, PLAIN).await;
    for _ in 0..2 {
        let at = position(drivers[0].carry_out(permission(&servers), None).await);
        assert!(at.offset().unwrap() <= servers[0].client().offset());
    }
    let lost = |index: usize| lost(&servers[0], &servers[index]);
    assert_eq!((lost(1), lost(2)), (0, 0));
    let seen = drivers[0].observe().await;
    assert_eq!(seen.health, Health::Healthy, "{seen:?}");
    let said = seen.note.as_str();
    assert!(
        !said.contains("member") && !said.contains("account") && !said.contains("ACL user"),
        "{said}"
    );
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_former_member_is_kept_out_and_acknowledges_nothing() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(3, PLAIN).await;
    let outcome = drivers[0].carry_out(permission([&servers[2]]), None).await;
    assert!(outcome.is_ok(), "{outcome:?}");
    // The replica retries. So does its agent, which has no new directive.
    let refused = |server: &Server| server.log().matches("Unable to AUTH to MASTER").count();
    let until = Instant::now() + BOUND;
    while refused(&servers[1]) < 2 {
        assert!(Instant::now() < until, "{}", servers[1].log());
        drivers[0].observe().await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    servers[2].freeze();
    let mut client = servers[0].client();
    assert!(client.ask(&["SET", "a", "1"]).is("OK"));
    assert_eq!(client.ask(&["WAIT", "1", "100"]).number(), 0);
    servers[2].thaw();
    // Once permitted again, the replica resumes where it stopped.
    position(drivers[0].carry_out(permission(&servers), None).await);
    let outcome = drivers[1].carry_out(following(1, &servers[0]), None).await;
    assert_eq!(outcome, Ok(Proof::following(None)));
    see_linked(&mut drivers[1]).await;
    assert!(
        servers[1]
            .log()
            .contains("Successful partial resynchronization")
    );
}

/// Attaches an unknown replica by hand, and returns the observation that reports it.
async fn a_non_member_comes(
    drivers: &mut [Reconciler],
    servers: &[Server],
    non_member: &Server,
) -> Observation {
    let permitted = drivers[0].carry_out(permission(servers), None).await;
    assert!(permitted.is_ok(), "{permitted:?}");
    let port = servers[0].port.to_string();
    assert!(
        non_member
            .client()
            .ask(&["REPLICAOF", "127.0.0.1", &port])
            .is("OK")
    );
    let said = |seen: &Observation| seen.note.as_str().contains("it is not a member");
    let seen = see(&mut drivers[0], "the non-member", said).await;
    let until = Instant::now() + BOUND;
    while lost(&servers[0], non_member) == 0 {
        assert!(Instant::now() < until, "{}", servers[0].log());
        drivers[0].observe().await;
    }
    for replica in &servers[1..] {
        assert_eq!(lost(&servers[0], replica), 0, "{}", servers[0].log());
    }
    seen
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_unknown_replica_is_detached_each_time_it_is_seen() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    let non_member = Server::start();
    let seen = a_non_member_comes(&mut drivers, &servers, &non_member).await;
    let port = non_member.port.to_string();
    assert!(seen.note.as_str().contains(&port), "{seen:?}");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn with_a_shared_login_non_members_are_recognised_by_address() {
    let shared = format!("{PLAIN}\nreplication_username = 'all'\nreplication_password = 'x'");
    let servers: Vec<Server> = (0..2).map(|_| Server::start()).collect();
    for server in &servers {
        let user = [
            "ACL",
            "SETUSER",
            "all",
            "on",
            ">x",
            "+psync",
            "+replconf",
            "+ping",
        ];
        assert!(server.client().ask(&user).is("OK"));
    }
    let Group {
        servers,
        mut drivers,
    } = Group::of(servers, &shared).await;
    let non_member = Server::start();
    a_non_member_comes(&mut drivers, &servers, &non_member).await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_replica_that_follows_before_it_is_let_in_is_linked_soon_after() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(1, PLAIN).await;
    let early = Server::start();
    let mut own = driver(&early, PLAIN);
    let mut first = drivers.remove(0);
    let (followed, ()) = tokio::join!(own.carry_out(following(1, &servers[0]), None), async {
        let until = Instant::now() + BOUND;
        // The replica's driver asks the primary whether its account exists.
        let mut client = servers[0].client();
        let mut asks = || client.ask(&["CLIENT", "LIST"]).text().contains("cmd=acl");
        while !asks() {
            assert!(
                Instant::now() < until,
                "the replica's driver never asked for its account"
            );
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        position(first.carry_out(permission([&early]), None).await);
    });
    assert!(followed.is_ok(), "{followed:?}");
    see_linked(&mut own).await;
}
