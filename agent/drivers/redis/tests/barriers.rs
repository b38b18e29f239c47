//! A barrier is confirmed only by replicas, at a primary that serves, and that has kept its data.

use tenure_agent::driver::{Forward, PutBackError, Unconfirmed};
use tenure_client::store::Observation;
use tenure_core::failover::Writes;

use super::server::Server;
use super::setup::{
    FENCE, Group, ORDERLY, PLAIN, endpoint, following, pausing, permission, position, resuming,
    see, see_linked, strict_promotion,
};

#[tokio::test]
#[ignore = "needs redis-server"]
async fn only_a_primary_with_the_data_of_the_first_barrier_confirms_more() {
    let Group {
        mut servers,
        mut drivers,
    } = Group::protected_pair().await;
    let make = tenure_redis::KIND.barriers.maker().unwrap();
    let barriers = make(toml::Table::new()).unwrap();
    let [mut first, mut at_replica] = [0, 1].map(|at| barriers(&endpoint(&servers[at])));
    let all = &Vec::from_iter(servers.iter().map(endpoint));
    let refused = |why: &str| Err(Unconfirmed::Refused(why.to_owned()));
    assert_eq!(first.confirm(all).await, Ok(()));
    assert_eq!(
        at_replica.confirm(all).await,
        refused("the instance is a replica")
    );
    let no_instance = first.confirm(&all[..1]).await;
    assert!(
        matches!(&no_instance, Err(Unconfirmed::Lagging(why)) if why.starts_with("only 0 of 1 required replica acknowledged the write")),
        "{no_instance:?}"
    );

    // The replica has acknowledged all writes before. That must not count.
    servers[1].freeze();
    assert_eq!(
        first.confirm(all).await,
        Err(Unconfirmed::Lagging(
            "only 0 of 1 required replica acknowledged the write".to_owned()
        ))
    );
    servers[1].thaw();

    // The replica stays attached, as one without an agent would.
    position(drivers[0].carry_out(ORDERLY, None).await);
    assert!(servers[0].client().ask(&["CLIENT", "UNPAUSE"]).is("OK"));
    assert_eq!(first.confirm(all).await, refused("the instance is fenced"));

    position(drivers[0].carry_out(FENCE, None).await);
    for request in [strict_promotion(2, 1), permission(&servers)] {
        drivers[0].carry_out(request, None).await.unwrap();
    }
    drivers[1]
        .carry_out(following(2, &servers[0]), None)
        .await
        .unwrap();
    see_linked(&mut drivers[1]).await;
    see(&mut drivers[0], "writes", |seen| {
        seen.writes == Writes::Confirmed
    })
    .await;
    let changed = Unconfirmed::Lagging("the primary's replicas have changed".to_owned());
    assert_eq!(first.confirm(all).await, Err(changed));
    assert_eq!(first.confirm(all).await, Ok(()));

    servers[0].kill();
    servers[0].launch();
    assert!(first.confirm(all).await.is_err(), "its connection broke");
    assert_eq!(first.confirm(all).await, Err(Unconfirmed::Ended));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_rights_in_the_documentation_are_enough_for_a_proxy() {
    let Group {
        servers,
        mut drivers,
    } = Group::protected_pair().await;
    let page = include_str!("../../../../docs/guides/proxy.md");
    let line = page
        .lines()
        .find_map(|line| line.strip_prefix("redis-cli "));
    let words = line.unwrap().split(' ').map(|word| word.trim_matches('\''));
    assert!(servers[0].client().ask(&Vec::from_iter(words)).is("OK"));
    let login = toml::toml! {
        username = "tenure-proxy"
        password = "PASSWORD"
    };
    let barriers = tenure_redis::KIND.barriers.maker().unwrap()(login).unwrap();
    let all = Vec::from_iter(servers.iter().map(endpoint));
    let mut barrier = barriers(&all[0]);
    assert_eq!(barrier.confirm(&all).await, Ok(()));
    // The proxy hears only the announcements after its subscription.
    let pauses = async {
        for _ in 0..10_000 {
            position(drivers[0].carry_out(pausing(1), None).await);
            drivers[0].carry_out(resuming(), None).await.unwrap();
        }
    };
    tokio::select! {
        _ = barrier.pause_announced() => {}
        () = pauses => panic!("the proxy hears of no pause"),
    }
}

/// A Redis that replicates through a proxy shows the address of that proxy's machine, which may be
/// a member's.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_outsider_that_shows_the_address_of_a_member_confirms_nothing() {
    let Group {
        servers,
        drivers: _drivers,
    } = Group::protected_pair().await;
    let all = Vec::from_iter(servers.iter().map(endpoint));
    let (primary, member) = (servers[0].endpoint(), servers[1].endpoint());
    let (host, port) = primary.split_once(':').unwrap();
    let (_, announced) = member.split_once(':').unwrap();
    let outsider = Server::with(&[
        "--replicaof",
        host,
        port,
        "--replica-announce-port",
        announced,
    ]);
    let barriers = tenure_redis::KIND.barriers.maker().unwrap()(toml::Table::new()).unwrap();
    let mut barrier = barriers(&all[0]);
    let mut observer = super::setup::driver(&outsider, PLAIN);
    see_linked(&mut observer).await;
    // Without its member, nothing confirms, whether the barrier knows of the outsider already or
    // not.
    servers[1].freeze();
    for _ in 0..2 {
        let confirmed = barrier.confirm(&all).await;
        assert!(
            matches!(confirmed, Err(Unconfirmed::Lagging(_))),
            "{confirmed:?}"
        );
    }
    servers[1].thaw();
    assert_eq!(barrier.confirm(&all).await, Ok(()));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_barrier_waits_for_as_many_replicas_as_the_primary_demands_now() {
    let mut group = Group::start(2, PLAIN).await;
    let barriers = tenure_redis::KIND.barriers.maker().unwrap()(toml::Table::new()).unwrap();
    let all = Vec::from_iter(group.servers.iter().map(endpoint));
    let mut barrier = barriers(&all[0]);
    group.servers[1].freeze();
    // The second barrier of each round is a quick one, if the first was confirmed.
    for acks in [0, 1, 0] {
        group.demand(1, acks).await;
        let lowered = ["CONFIG", "SET", "min-replicas-to-write", "0"];
        assert!(group.servers[0].client().ask(&lowered).is("OK"));
        for _ in 0..2 {
            let confirmed = barrier.confirm(&all).await;
            assert_eq!(confirmed.is_ok(), acks == 0, "{acks}: {confirmed:?}");
        }
    }
}

/// Its `min-replicas-to-write` is 0, as that of a primary which waits for no replica.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_redis_that_no_agent_has_promoted_confirms_nothing() {
    let server = Server::start();
    let barriers = tenure_redis::KIND.barriers.maker().unwrap()(toml::Table::new()).unwrap();
    let all = [endpoint(&server)];
    let why = "no agent has made this Redis the primary".to_owned();
    let confirmed = barriers(&all[0]).confirm(&all).await;
    assert_eq!(confirmed, Err(Unconfirmed::Refused(why)));
}

/// Redis takes a new replication id for its first replica.
#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_first_replica_of_a_primary_ends_no_barrier() {
    let mut group = Group::start(1, PLAIN).await;
    group.servers.push(Server::start());
    let barriers = tenure_redis::KIND.barriers.maker().unwrap()(toml::Table::new()).unwrap();
    let all = Vec::from_iter(group.servers.iter().map(endpoint));
    let mut barrier = barriers(&all[0]);
    assert_eq!(barrier.confirm(&all).await, Ok(()));
    group.demand(1, 1).await;
    let mut replica = super::setup::driver(&group.servers[1], PLAIN);
    let follow = following(1, &group.servers[0]);
    replica.carry_out(follow, None).await.unwrap();
    let is_confirmed = |seen: &Observation| seen.writes == Writes::Confirmed;
    see(&mut group.drivers[0], "writes", is_confirmed).await;
    see_linked(&mut replica).await;
    assert_eq!(barrier.confirm(&all).await, Ok(()));
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_barrier_that_needs_no_replica_sends_a_message_only_before_a_pause() {
    let group = Group::start(1, PLAIN).await;
    let barriers = tenure_redis::KIND.barriers.maker().unwrap()(toml::Table::new()).unwrap();
    let all = [endpoint(&group.servers[0])];
    let mut barrier = barriers(&all[0]);
    for (is_announced, messages) in [(false, 1), (false, 1), (true, 2)] {
        barrier.expect_pause(is_announced);
        assert_eq!(barrier.confirm(&all).await, Ok(()));
        let counts = group.servers[0].client().ask(&["INFO", "commandstats"]);
        let expected = format!("cmdstat_publish:calls={messages},");
        assert!(counts.text().contains(&expected), "{counts:?}");
    }
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_job_is_put_back_although_memory_is_full() {
    let server = Server::start();
    let mut client = server.client();
    client.ask(&["RPUSH", "q", "other"]);
    assert!(client.ask(&["CONFIG", "SET", "maxmemory", "1"]).is("OK"));
    let barriers = tenure_redis::KIND.barriers.maker().unwrap()(toml::Table::new()).unwrap();
    let mut session = barriers(&endpoint(&server)).sessions()();
    let mut request = *b"*3\r\n$5\r\nBRPOP\r\n$1\r\nq\r\n$1\r\n0\r\n";
    session.forward(&mut request, Forward::All);
    for (right, queue) in [("-eval", "[other]"), ("+eval", "[other, job]")] {
        assert!(client.ask(&["ACL", "SETUSER", "default", right]).is("OK"));
        let mut stream = tokio::net::TcpStream::connect(server.endpoint())
            .await
            .unwrap();
        let job = b"*2\r\n$1\r\nq\r\n$3\r\njob\r\n";
        match session.put_back(job, &mut stream).await {
            Err(PutBackError::Refused(_)) => assert_eq!(right, "-eval"),
            result => assert!(result.is_ok() && right == "+eval", "{result:?}"),
        }
        assert_eq!(client.ask(&["LRANGE", "q", "0", "-1"]).short(), queue);
    }
}
