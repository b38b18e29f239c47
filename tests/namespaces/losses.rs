//! Processes that die: servers, agents, primaries, several at once.

use std::time::Duration;

use tenure_core::{Cause, FenceProof, Phase};
use testkit::failover::moment::Moment;
use testkit::store::Store as _;

use super::traffic::{Beside, NO_GAP_MS, Traffic};
use super::trial::{Wanted, run};

#[test]
fn leader_and_primary_killed_in_the_same_moment() {
    run(Wanted::default(), async |mut trial| {
        let service = trial.service();
        let (old, epoch) = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let leader = trial.leader().await;
        let killed = Moment::now();
        trial.servers[leader].kill().expect("killed");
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
fn an_agent_that_restarts_at_once_is_not_noticed() {
    run(Wanted::default(), async |mut trial| {
        let service = trial.service();
        let settled = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let killed = Moment::now();
        trial.nodes[settled.0].agent.kill().expect("killed");
        trial.nodes[settled.0].agent.start().expect("started");
        // Longer than any lease.
        tokio::time::sleep(Duration::from_secs(3)).await;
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

#[test]
fn a_primary_whose_agent_stays_away_is_replaced() {
    run(Wanted::short_grace(), async |mut trial| {
        let service = trial.service();
        let (old, epoch) = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let beside = Beside::start(&trial, old, &service).await;
        let killed = Moment::now();
        trial.nodes[old].agent.kill().expect("killed");
        let (served, _) = traffic.moved(trial.address(old, &service), killed).await;
        traffic.acknowledged(150).await;
        trial.nodes[old].agent.start().expect("started");
        let (_, next) = trial.settled(&service).await;
        let receipt = trial.receipt(&service, next).await;
        let gap = traffic.seen().longest_gap_ms(killed, Moment::now());
        println!(
            "served again after {:.0} ms, longest gap {gap:.0} ms; {:?}",
            served.ms_since(killed),
            receipt.account
        );
        let silent = receipt.account.timeline[&Phase::Detected];
        assert!(silent >= Wanted::GRACE, "it has its grace");
        assert_eq!(next.0, epoch.0 + 1, "one failover");
        assert_eq!(receipt.account.cause, Cause::AgentLost);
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
