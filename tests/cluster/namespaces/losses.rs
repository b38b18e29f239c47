//! Processes that die: servers, agents, primaries, several at once.

use std::time::Duration;

use tenure_core::records::{Automation, Cause, ControlLoss};
use tenure_core::values::{Millis, ServiceName};
use testkit::failover::moment::Moment;
use testkit::seeded::number;
use testkit::store::Store as _;

use super::traffic::{Beside, NO_GAP_MS, Traffic};
use super::trial::{SERVERS, Trial, Wanted, run};

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn leader_and_primary_killed_in_the_same_moment() {
    run(Wanted::default(), async |mut trial| {
        let service = trial.service();
        let (old, epoch) = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let leader = trial.leader().await;
        let killed = Moment::now();
        trial.cluster.kill(leader).expect("killed");
        trial.nodes[old].stores[0].kill().expect("killed");
        let (served, _) = traffic.moved(trial.address(old, &service), killed).await;
        traffic.acknowledged(150).await;
        trial.nodes[old].stores[0].start().expect("started");
        trial.start_servers();
        let (_, next) = trial.settled(&service).await;
        let receipt = trial.receipt(&service, next).await;
        println!(
            "served again after {:.0} ms; {:?}",
            served.ms_since(killed),
            receipt.account
        );
        assert_eq!(next.0, epoch.0 + 1, "one failover");
        assert_eq!(receipt.account.cause, Cause::Exited);
        traffic.stop(&trial, &service).await;
        trial.stop();
    });
}

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn an_agent_that_restarts_within_its_lease_is_not_noticed() {
    // On a busy machine the start alone can take the default lease of one second. The agent must
    // then fence.
    let automation = Automation {
        fast_lease: Millis(4_000),
        ..Automation::default()
    };
    let wanted = Wanted {
        automation,
        ..Wanted::default()
    };
    run(wanted, async |mut trial| {
        let service = trial.service();
        let settled = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let killed = Moment::now();
        trial.nodes[settled.0].agent.kill().expect("killed");
        trial.nodes[settled.0].agent.start().expect("started");
        // Longer than the lease.
        tokio::time::sleep(Duration::from_secs(6)).await;
        traffic.acknowledged(150).await;
        assert_eq!(trial.settled(&service).await, settled);
        let seen = traffic.stop(&trial, &service).await;
        let gap = seen.longest_gap_ms(killed, Moment::now());
        let refused = seen.refusals_since(killed);
        println!("longest gap {gap:.0} ms, refused {refused:?}");
        assert!(gap < NO_GAP_MS, "{gap} ms without an acknowledgement");
        assert!(refused.is_empty(), "the service was disturbed: {refused:?}");
        trial.stop();
    });
}

/// For how many seconds all servers are away.
const AWAY: &str = "TENURE_AWAY_S";
const AWAY_S: u64 = 5;
/// The lease of one second, plus half a second for a late agent on a busy machine.
const LEASE_OVER: Duration = Duration::from_millis(1_500);

/// The longest allowed gap in writes when an agent returns: one lease, plus one second for a
/// replica to reconnect.
const AT_RETURN_MS: f64 = 2_000.0;

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn leader_and_primary_cut_off_in_the_same_moment() {
    run(Wanted::default(), async |trial| {
        let service = trial.service();
        let (old, epoch) = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let beside = Beside::start(&trial, old, &service).await;
        let leader = trial.leader().await;
        let cut = Moment::now();
        trial.network.cut(leader).expect("cut");
        trial.network.cut(SERVERS + old).expect("cut");
        let (served, _) = traffic.moved(trial.address(old, &service), cut).await;
        traffic.acknowledged(150).await;
        trial.network.heal(leader).expect("healed");
        trial.network.heal(SERVERS + old).expect("healed");
        let (_, next) = trial.settled(&service).await;
        let receipt = trial.receipt(&service, next).await;
        println!(
            "served again after {:.0} ms; {:?}",
            served.ms_since(cut),
            receipt.account
        );
        assert_eq!(next.0, epoch.0 + 1, "one failover");
        traffic.stop(&trial, &service).await;
        beside.stop(&trial, &service, Some(served)).await;
        trial.stop();
    });
}

fn away() -> Duration {
    Duration::from_secs(number(AWAY).unwrap_or(AWAY_S))
}

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn without_servers_a_primary_keeps_serving_on_pledges() {
    run(Wanted::default(), async |mut trial| {
        let service = trial.service();
        let settled = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let killed = Moment::now();
        trial.kill_servers();
        tokio::time::sleep(away()).await;
        trial.start_servers();
        let returned = Moment::now();
        assert_eq!(trial.settled(&service).await, settled);
        // Longer than a new leader waits before it declares a member dead.
        tokio::time::sleep(Duration::from_secs(5)).await;
        traffic.acknowledged(150).await;
        assert_eq!(trial.settled(&service).await, settled);
        let seen = traffic.stop(&trial, &service).await;
        let without = seen.longest_gap_ms(killed, returned);
        let after = seen.longest_gap_ms(returned, Moment::now());
        println!(
            "{:?} without servers: longest gap {without:.0} ms, {after:.0} ms after",
            away()
        );
        assert!(
            without.max(after) < NO_GAP_MS,
            "{without} ms and {after} ms without an acknowledgement"
        );
        trial.stop();
    });
}

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn without_servers_a_primary_that_must_not_pledge_stops_when_its_lease_expires() {
    let automation = Automation {
        control_loss: ControlLoss::Fence,
        ..Automation::default()
    };
    let wanted = Wanted {
        automation,
        ..Wanted::default()
    };
    run(wanted, async |mut trial| {
        let service = trial.service();
        let (_, epoch) = trial.settled(&service).await;
        // The agents learn the setting from grants, and get several meanwhile.
        let traffic = Traffic::start(&trial, &service).await;
        traffic.acknowledged(500).await;
        let killed = Moment::now();
        trial.kill_servers();
        tokio::time::sleep(away()).await;
        let returned = Moment::now();
        let seen = traffic.seen();
        trial.start_servers();
        traffic.acknowledged(150).await;
        let again = traffic.seen();
        let again = again
            .acks
            .iter()
            .find(|ack| ack.at > returned)
            .map(|ack| ack.at);
        let (_, next) = trial.settled(&service).await;
        let last = seen
            .acks
            .last()
            .expect("the writer got acknowledgements")
            .at;
        println!(
            "{:?} without servers: acknowledged for {:.0} ms, and again {:.0} ms after their return; epoch {epoch}, then {next}",
            away(),
            last.ms_since(killed),
            again.expect("writes resume").ms_since(returned)
        );
        assert!(
            last < killed.plus(LEASE_OVER),
            "acknowledged after the lease"
        );
        traffic.stop(&trial, &service).await;
        trial.stop();
    });
}

/// The lease has expired when the agent returns, so the agent fences first. The replicas then link
/// to the same primary again.
#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn an_agent_that_returns_within_its_grace_costs_no_failover() {
    run(Wanted::default(), async |mut trial| {
        let service = trial.service();
        let settled = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let killed = Moment::now();
        trial.nodes[settled.0].agent.kill().expect("killed");
        // Longer than any lease, shorter than the grace.
        tokio::time::sleep(Duration::from_secs(4)).await;
        let returned = Moment::now();
        traffic.acknowledged(1).await;
        trial.nodes[settled.0].agent.start().expect("started");
        // Longer than what is left of the grace.
        tokio::time::sleep(Duration::from_secs(8)).await;
        traffic.acknowledged(150).await;
        assert_eq!(trial.settled(&service).await, settled);
        let seen = traffic.stop(&trial, &service).await;
        let away = seen.longest_gap_ms(killed, returned);
        let after = seen.longest_gap_ms(returned, Moment::now());
        let refused = seen.refusals_since(killed);
        println!(
            "longest gap {away:.0} ms while away, {after:.0} ms at the return, refused {refused:?}"
        );
        assert!(away < NO_GAP_MS, "{away} ms without an acknowledgement");
        assert!(
            after < AT_RETURN_MS,
            "{after} ms without an acknowledgement"
        );
        trial.stop();
    });
}

#[test]
#[ignore = "needs root for namespaces, redis-server"]
fn ten_services_lose_the_node_of_their_primaries_together() {
    let wanted = Wanted {
        services: 10,
        ..Wanted::default()
    };
    run(wanted, async |trial| {
        let mut before = Vec::new();
        let mut writers = Vec::new();
        for service in &trial.services {
            let (primary, epoch) = trial.settled(service).await;
            assert_eq!(primary, 0, "all begin on one node");
            before.push((service.clone(), epoch));
            writers.push(Traffic::start(&trial, service).await);
        }
        let cut = Moment::now();
        trial.network.cut(SERVERS).expect("cut");
        let mut served = Vec::new();
        for (traffic, (service, _)) in writers.iter().zip(&before) {
            let (at, _) = traffic.moved(trial.address(0, service), cut).await;
            served.push(at.ms_since(cut));
        }
        served.sort_by(f64::total_cmp);
        println!("served again after, in ms: {served:.0?}");
        for traffic in &writers {
            traffic.acknowledged(100).await;
        }
        trial.network.heal(SERVERS).expect("healed");
        for (traffic, (service, epoch)) in writers.into_iter().zip(before) {
            one_receipt(&trial, &service, epoch).await;
            traffic.stop(&trial, &service).await;
        }
        trial.stop();
    });
}

/// One failover since `epoch`, proven lossless.
async fn one_receipt(trial: &Trial, service: &ServiceName, epoch: tenure_core::values::Epoch) {
    let (_, next) = trial.settled(service).await;
    let receipt = trial.receipt(service, next).await;
    println!("{service}: {:?}", receipt.account.timeline);
    assert_eq!(next.0, epoch.0 + 1, "one failover of {service}");
    assert_eq!(receipt.account.cause, Cause::NodeLost);
    assert!(receipt.account.completeness.is_lossless());
}
