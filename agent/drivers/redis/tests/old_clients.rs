//! The clients of a former primary.

use std::cell::RefCell;

use super::client::Reply;
use super::setup::{Group, ORDERLY, PLAIN, following, lead, position, see, see_linked};

#[tokio::test]
#[ignore = "needs redis-server"]
async fn connections_end_at_a_former_primary_and_nowhere_else() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(3, PLAIN).await;
    let [mut idle, mut subscriber, mut reader] = [0, 0, 2].map(|at| servers[at].client());
    subscriber.ask(&["SUBSCRIBE", "news"]);
    position(drivers[0].carry_out(ORDERLY, None).await);
    drivers[0].observe().await;
    assert!(
        idle.ask(&["PING"]).is("PONG"),
        "the fence closes no connection"
    );

    lead(&mut drivers[1], 2, &servers).await;
    for at in [0, 2] {
        drivers[at]
            .carry_out(following(2, &servers[1]), None)
            .await
            .unwrap();
        see_linked(&mut drivers[at]).await;
    }
    assert_eq!(idle.ask(&["PING"]), Reply::Ended);
    assert_eq!(subscriber.answer(), Reply::Ended);
    assert!(reader.ask(&["PING"]).is("PONG"));

    let late = RefCell::new(servers[0].client());
    drivers[0]
        .carry_out(following(2, &servers[1]), None)
        .await
        .unwrap();
    drivers[0].observe().await;
    let write = || late.borrow_mut().ask(&["SET", "a", "1"]);
    assert!(write().error().starts_with("READONLY"));
    let ended = |_: &_| write() == Reply::Ended;
    see(&mut drivers[0], "the end of a writer that came back", ended).await;
}
