//! More network partitions between nodes and servers.

use std::time::Duration;

use testkit::failover::moment::Moment;
use testkit::failover::network::Place;

use crate::namespaces::cuts::{OneWay, all_others, one_way};
use crate::namespaces::traffic::{Beside, Traffic};
use crate::namespaces::trial::{NODES, SERVERS, Wanted, nodes, run, servers};

/// Twice the default lease, to allow for a late fence on a busy machine.
const FENCED_BY: Duration = Duration::from_secs(2);

#[test]
fn a_primary_cut_off_with_one_of_two_replicas_stops_in_time() {
    run(Wanted::default(), async |trial| {
        let service = trial.service();
        let (old, epoch) = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let beside = Beside::start(&trial, old, &service).await;
        let island = nodes([old, (old + 1) % NODES]);
        let mut mainland = servers(0..SERVERS);
        mainland.extend(nodes([(old + 2) % NODES]));
        mainland.push(Place::Hub);
        trial.network.silence(&island, &mainland).expect("cut");
        trial.network.silence(&mainland, &island).expect("cut");
        let cut = Moment::now();
        tokio::time::sleep(FENCED_BY).await;
        let stopped = beside.last();
        // How long the cut lasts.
        tokio::time::sleep(Duration::from_secs(6)).await;
        println!(
            "acknowledged for {:.0} ms in its partition; {}",
            stopped.ms_since(cut),
            trial.explained(&service).await
        );
        let (_, explained) = trial
            .client
            .admin()
            .explain(&service)
            .await
            .expect("explained");
        assert!(
            explained.decision.is_err(),
            "held under policy never: {explained:?}"
        );
        assert_eq!(
            beside.last(),
            stopped,
            "the primary stops when its lease expires"
        );
        trial.network.let_hear(&island, &mainland).expect("healed");
        trial.network.let_hear(&mainland, &island).expect("healed");
        let healed = Moment::now();
        traffic.acknowledged(150).await;
        let (_, next) = trial.settled(&service).await;
        let seen = traffic.stop(&trial, &service).await;
        let again = seen
            .acks
            .iter()
            .find(|ack| ack.at >= healed)
            .map(|ack| ack.at);
        let again = again.expect("writes resume").ms_since(healed);
        println!("epoch {epoch}, then {next}; acknowledged again {again:.0} ms after healing");
        beside.stop(&trial, &service, None).await;
        trial.stop();
    });
}

#[test]
fn a_primary_that_does_not_hear_the_servers_is_replaced() {
    run(Wanted::short_grace(), async |trial| {
        one_way(trial, OneWay::Deaf, &servers(0..SERVERS)).await;
    });
}

#[test]
fn a_primary_that_the_servers_do_not_hear_is_replaced() {
    run(Wanted::short_grace(), async |trial| {
        one_way(trial, OneWay::Mute, &servers(0..SERVERS)).await;
    });
}

#[test]
fn a_primary_that_nobody_hears_is_replaced() {
    run(Wanted::default(), async |trial| {
        one_way(trial, OneWay::Mute, &all_others()).await
    });
}
