//! A barrier is confirmed only by replicas, at a primary that serves, and in one reign.

use tenure_agent::driver::Unconfirmed;

use super::setup::{FENCE, Group, ORDERLY, PLAIN, endpoint, following, lead, position, see_linked};

#[tokio::test]
#[ignore = "needs redis-server"]
async fn only_the_reign_of_the_first_barrier_confirms_more() {
    let Group {
        servers,
        mut drivers,
    } = Group::start(2, PLAIN).await;
    let make = tenure_redis::KIND.barriers.unwrap();
    let barriers = make(toml::Table::new()).unwrap();
    let [mut first, mut at_replica] = [0, 1].map(|at| barriers(&endpoint(&servers[at])));
    let not_yet = |why: &str| Err(Unconfirmed::NotYet(why.to_owned()));
    assert_eq!(first.confirm(1).await, Ok(()));
    assert_eq!(at_replica.confirm(1).await, not_yet("it is a replica"));

    // The replica has acknowledged all writes before. That must not count.
    servers[1].freeze();
    assert_eq!(first.confirm(1).await, not_yet("0 of 1 replica(s) confirm"));
    servers[1].thaw();

    // The replica stays attached, as one without an agent would.
    position(drivers[0].act(ORDERLY).await);
    assert!(servers[0].client().ask(&["CLIENT", "UNPAUSE"]).is("OK"));
    assert_eq!(first.confirm(1).await, not_yet("it is fenced"));

    position(drivers[0].act(FENCE).await);
    lead(&mut *drivers[0], 2, &servers).await;
    drivers[1].act(following(2, &servers[0])).await.unwrap();
    see_linked(&mut *drivers[1]).await;
    assert_eq!(first.confirm(1).await, Err(Unconfirmed::Ended));
}
