//! Network partitions between nodes and servers.

use std::time::Duration;

use tenure_core::records::{Cause, FenceProof};
use testkit::failover::moment::Moment;
use testkit::failover::network::Place;

use super::traffic::{Beside, NO_GAP_MS, Traffic};
use super::trial::{NODES, SERVERS, Trial, Wanted, nodes, run, servers};

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn a_primary_cut_off_from_everybody_is_replaced_and_acknowledges_nothing_more() {
    run(Wanted::default(), async |trial| {
        let service = trial.service();
        let (old, epoch) = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let beside = Beside::start(&trial, old, &service).await;
        let cut = Moment::now();
        trial.network.cut(SERVERS + old).expect("cut");
        let (served, _) = traffic.moved(trial.address(old, &service), cut).await;
        traffic.acknowledged(150).await;
        trial.network.heal(SERVERS + old).expect("healed");
        let (new, next) = trial.settled(&service).await;
        traffic.acknowledged(150).await;
        let receipt = trial.receipt(&service, next).await;
        println!(
            "served again after {:.0} ms, last ack by the old primary after {:.0} ms; {:?}",
            served.ms_since(cut),
            beside.last().ms_since(cut),
            receipt.account
        );
        assert!(
            new != old && next.0 == epoch.0 + 1,
            "one failover: {epoch} to {next}"
        );
        assert_eq!(receipt.account.cause, Cause::NodeLost);
        assert!(matches!(
            receipt.account.fence,
            FenceProof::LeaseOver { .. }
        ));
        assert!(receipt.account.completeness.is_lossless());
        traffic.stop(&trial, &service).await;
        beside.stop(&trial, &service, Some(served)).await;
        trial.stop();
    });
}

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn a_primary_cut_from_the_leader_alone_is_not_noticed() {
    run(Wanted::short_grace(), async |trial| {
        let service = trial.service();
        let (old, epoch) = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let leader = servers([trial.leader().await]);
        let cut = Moment::now();
        trial.network.silence(&leader, &nodes([old])).expect("cut");
        trial.network.silence(&nodes([old]), &leader).expect("cut");
        // The cut lasts longer than the lease and the agent's grace together.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(trial.settled(&service).await, (old, epoch));
        trial
            .network
            .let_hear(&leader, &nodes([old]))
            .expect("healed");
        trial
            .network
            .let_hear(&nodes([old]), &leader)
            .expect("healed");
        traffic.acknowledged(150).await;
        assert_eq!(trial.settled(&service).await, (old, epoch));
        let seen = traffic.stop(&trial, &service).await;
        let gap = seen.longest_gap_ms(cut, Moment::now());
        println!("longest gap {gap:.0} ms");
        assert!(gap < NO_GAP_MS, "{gap} ms without an acknowledgement");
        trial.stop();
    });
}

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn a_primary_cut_from_its_replicas_alone_is_replaced() {
    run(Wanted::default(), async |trial| {
        let service = trial.service();
        let (old, epoch) = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let (primary, replicas) = (nodes([old]), nodes((0..NODES).filter(|node| *node != old)));
        let cut = Moment::now();
        trial.network.silence(&primary, &replicas).expect("cut");
        let (served, _) = traffic.moved(trial.address(old, &service), cut).await;
        println!("served again after {:.0} ms", served.ms_since(cut));
        trial.network.let_hear(&primary, &replicas).expect("healed");
        let (_, next) = trial.settled(&service).await;
        assert_eq!(next.0, epoch.0 + 1);
        assert_eq!(
            trial.receipt(&service, next).await.account.cause,
            Cause::CutOff
        );
        traffic.stop(&trial, &service).await;
        trial.stop();
    });
}

/// The direction in which the primary's node is cut off.
#[derive(Clone, Copy)]
enum OneWay {
    /// The node can send but not receive.
    Deaf,
    /// The node can receive but not send.
    Mute,
}

async fn one_way(trial: Trial, way: OneWay, others: &[Place]) {
    let service = trial.service();
    let (old, epoch) = trial.settled(&service).await;
    let traffic = Traffic::start(&trial, &service).await;
    let beside = Beside::start(&trial, old, &service).await;
    let (from, to) = match way {
        OneWay::Deaf => (others.to_vec(), nodes([old])),
        OneWay::Mute => (nodes([old]), others.to_vec()),
    };
    let cut = Moment::now();
    trial.network.silence(&from, &to).expect("cut");
    let (served, _) = traffic.moved(trial.address(old, &service), cut).await;
    traffic.acknowledged(150).await;
    let last = beside.last();
    trial.network.let_hear(&from, &to).expect("healed");
    let (_, next) = trial.settled(&service).await;
    traffic.acknowledged(150).await;
    let receipt = trial.receipt(&service, next).await;
    let gap = traffic.seen().longest_gap_ms(cut, Moment::now());
    println!(
        "served again after {:.0} ms, longest gap {gap:.0} ms, last ack by the old primary after {:.0} ms; {:?}",
        served.ms_since(cut),
        last.ms_since(cut),
        receipt.account
    );
    assert_eq!(next.0, epoch.0 + 1, "one failover");
    traffic.stop(&trial, &service).await;
    beside.stop(&trial, &service, Some(served)).await;
    trial.stop();
}

/// All hosts except the first node, which holds the primary.
fn all_others() -> Vec<Place> {
    let mut others = servers(0..SERVERS);
    others.extend(nodes(1..NODES));
    others.push(Place::Hub);
    others
}

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn a_primary_that_hears_nobody_is_replaced() {
    run(Wanted::default(), async |trial| {
        one_way(trial, OneWay::Deaf, &all_others()).await
    });
}

/// Twice the default lease, to allow for a late fence on a busy machine.
const FENCED_BY: Duration = Duration::from_secs(2);

#[test]
#[ignore = "needs root for namespaces, redis-server"]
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
#[ignore = "needs root for namespaces, redis-server"]
fn a_primary_that_does_not_hear_the_servers_is_replaced() {
    run(Wanted::short_grace(), async |trial| {
        one_way(trial, OneWay::Deaf, &servers(0..SERVERS)).await;
    });
}

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn a_primary_that_the_servers_do_not_hear_is_replaced() {
    run(Wanted::short_grace(), async |trial| {
        one_way(trial, OneWay::Mute, &servers(0..SERVERS)).await;
    });
}

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn a_primary_that_nobody_hears_is_replaced() {
    run(Wanted::default(), async |trial| {
        one_way(trial, OneWay::Mute, &all_others()).await
    });
}
