//! Runs the runner with the real state machine and the agent's state file. The tests control the
//! store and the servers.

mod rig;
mod store;

use std::time::Duration;

use rig::{Rig, Setup, member, primary, replica};
use store::service;
use tenure_client::pledge::{self, PledgeSender};
use tenure_core::failover::PledgeAnswer;
use tenure_core::failover::agent::{PersistentService, PersistentState};
use tenure_core::failover::store::{Goal, Observed, StoreRequest};
use tenure_core::failover::{PledgeRequest, Presence, PrimaryState};
use tenure_core::records::{ControlLoss, InstanceRole};
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId};

use tenure_client::clock;

const LEASE: Millis = Millis(1_000);
const BOUND: Duration = Duration::from_secs(30);

fn follows(request: &StoreRequest) -> bool {
    matches!(
        request,
        StoreRequest::Reach {
            goal: Goal::Replica { .. },
            ..
        }
    )
}

/// This one runs in real time, so that the kernel's timer ends the lease.
#[tokio::test]
async fn a_primary_is_promoted_by_a_grant_and_fenced_when_it_ends() {
    let mut rig = Rig::start(Setup::default());
    let idle = rig
        .beat(|status| status.presence == Presence::Running)
        .await;
    assert_eq!(idle.primary_state, PrimaryState::Idle(Epoch(0)));
    rig.grant(LEASE, primary(Epoch(1)));
    let holds = |kept: &PersistentService| kept.writes_in == Some(Epoch(1));
    rig.receives(|request| {
        request
            .promotion()
            .is_some_and(|goal| goal.epoch == Epoch(1))
    })
    .await;
    assert!(
        rig.kept_when_promoted().is_some_and(|kept| holds(&kept)),
        "the lease is saved before the promotion"
    );
    let serves = rig.beat(|status| status.report.role.is_some()).await;
    assert_eq!(serves.report.role, Some((InstanceRole::Primary, Epoch(1))));
    assert_eq!(serves.primary_state, PrimaryState::Primary(Epoch(1)));
    // No server sends grants any more.
    rig.receives(StoreRequest::is_fence).await;
    let fenced = rig
        .beat(|status| matches!(status.primary_state, PrimaryState::Idle(_)))
        .await;
    assert_eq!(fenced.primary_state, PrimaryState::Idle(Epoch(1)));
    assert_eq!(rig.store().role, Observed::Fenced);
    rig.stop().await;
}

#[test]
fn a_fence_cancels_a_request_that_hangs() {
    tenure_virtual_time::run(async || {
        let mut rig = Rig::start(Setup::default());
        rig.beat(|status| status.presence == Presence::Running)
            .await;
        rig.hang_steps();
        rig.grant(LEASE, primary(Epoch(1)));
        rig.receives(|request| request.promotion().is_some()).await;
        rig.receives(StoreRequest::is_fence).await;
        rig.beat(|status| status.primary_state == PrimaryState::Idle(Epoch(1)))
            .await;
        rig.stop().await;
    });
}

#[test]
fn a_hanging_observation_does_not_delay_a_fence() {
    tenure_virtual_time::run(async || {
        let mut rig = Rig::start(Setup::default());
        rig.beat(|status| status.presence == Presence::Running)
            .await;
        rig.promoted(LEASE, primary(Epoch(1))).await;
        rig.hang_looks();
        rig.receives(StoreRequest::is_fence).await;
        rig.beat(|status| status.primary_state == PrimaryState::Idle(Epoch(1)))
            .await;
        rig.stop().await;
    });
}

#[test]
fn an_exit_is_reported_at_once_during_any_request() {
    tenure_virtual_time::run(async || {
        let mut rig = Rig::start(Setup::default());
        rig.beat(|status| status.presence == Presence::Running)
            .await;
        rig.promoted(Millis(60_000), primary(Epoch(1))).await;
        rig.hang_looks();
        rig.exit();
        let gone = rig.beat(|status| status.presence == Presence::Exited).await;
        assert_eq!(gone.primary_state, PrimaryState::Idle(Epoch(1)));
        assert_eq!(gone.report.role, None);
        rig.stop().await;
    });
}

#[test]
fn a_restarted_agent_keeps_the_saved_lease() {
    tenure_virtual_time::run(async || {
        let held = PersistentService {
            epoch: Epoch(3),
            writes_in: Some(Epoch(3)),
            wrote_in: Some(Epoch(3)),
            run: 1,
            leased_until: clock::now().after(Millis(60_000)),
            ..PersistentService::default()
        };
        let kept = PersistentState {
            services: [(service(), held)].into(),
            ..PersistentState::default()
        };
        let mut rig = Rig::start(Setup {
            kept,
            ..Setup::default()
        });
        let goes_on = rig
            .beat(|status| status.presence == Presence::Running)
            .await;
        assert_eq!(goes_on.primary_state, PrimaryState::Primary(Epoch(3)));
        assert_eq!(rig.requests(), [], "the service was not touched");
        rig.stop().await;
    });
}

#[test]
fn another_agent_is_answered() {
    tenure_virtual_time::run(async || {
        let questions = pledge::serve("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let there = Endpoint::new(&questions.address().to_string()).unwrap();
        let mut rig = Rig::start(Setup {
            questions: Some(questions),
            ..Setup::default()
        });
        rig.beat(|status| status.presence == Presence::Running)
            .await;
        let asker = PledgeSender::new();
        let request = |epoch| PledgeRequest {
            service: service(),
            of: NodeId(1),
            leaseholder: member(9),
            epoch: Epoch(epoch),
            lasting: Millis(500),
        };
        assert!(
            !asker.ask(&there, &request(2), BOUND).await.is_given(),
            "the agent does not know the service's epoch"
        );
        let mut directive = replica(Epoch(2), NodeId(9));
        directive.leaseholder = Some(member(9));
        rig.grant(LEASE, directive);
        rig.receives(follows).await;
        assert!(asker.ask(&there, &request(2), BOUND).await.is_given());
        let kept = rig.kept().unwrap();
        assert!(
            kept.pledged_until > clock::now(),
            "the pledge is saved: {kept:?}"
        );
        rig.stop().await;
    });
}

#[test]
fn a_primary_asks_for_pledges_when_no_grant_arrives() {
    tenure_virtual_time::run(async || {
        let mut questions = pledge::serve("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let there = Endpoint::new(&questions.address().to_string()).unwrap();
        let mut rig = Rig::start(Setup::default());
        rig.beat(|status| status.presence == Presence::Running)
            .await;
        rig.control_loss = ControlLoss::Pledge;
        let mut directive = primary(Epoch(1));
        rig::with_pledger(&mut directive, NodeId(2), &there);
        rig.promoted(LEASE, directive).await;
        let pledging = tokio::spawn(async move {
            while let Some(question) = questions.next().await {
                assert_eq!(question.request.leaseholder, member(1));
                question.answer(PledgeAnswer::Given(None));
            }
        });
        // Wait until long after the lease has expired.
        let late = clock::now().after(Millis(LEASE.0 * 3));
        while clock::now() < late {
            rig.beat(|_| true).await;
            assert!(rig.primary_now(), "the primary has pledges");
        }
        pledging.abort();
        rig.receives(StoreRequest::is_fence).await;
        rig.stop().await;
    });
}

#[test]
fn roles_are_handed_over_before_the_node_leaves() {
    tenure_virtual_time::run(async || {
        let mut rig = Rig::start(Setup::default());
        rig.beat(|status| status.presence == Presence::Running)
            .await;
        rig.promoted(Millis(60_000), primary(Epoch(1))).await;
        rig.leave().await;
        rig.leaving_beat().await;
        assert!(!rig.has_left(), "it still holds the role");
        rig.grant(Millis(60_000), replica(Epoch(2), NodeId(9)));
        rig.left().await;
        rig.stop().await;
    });
}

#[test]
fn a_full_disk_prevents_pledges_but_not_fences() {
    tenure_virtual_time::run(async || {
        let questions = pledge::serve("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let there = Endpoint::new(&questions.address().to_string()).unwrap();
        let mut rig = Rig::start(Setup {
            questions: Some(questions),
            full_disk: true,
            ..Setup::default()
        });
        rig.show(Observed::Writable);
        rig.grant(LEASE, replica(Epoch(2), NodeId(9)));
        rig.receives(StoreRequest::is_fence).await;
        let request = PledgeRequest {
            service: service(),
            of: NodeId(1),
            leaseholder: member(9),
            epoch: Epoch(2),
            lasting: Millis(500),
        };
        let asker = PledgeSender::new();
        assert!(!asker.ask(&there, &request, BOUND).await.is_given());

        assert!(!rig.requests().iter().any(follows), "{:?}", rig.requests());
        assert!(rig.error().is_some_and(|why| why.contains("full")));
        rig.stop().await;
    });
}

#[test]
fn a_full_disk_stops_no_primary_that_gets_grants() {
    tenure_virtual_time::run(async || {
        let mut rig = Rig::start(Setup::default());
        rig.beat(|status| status.presence == Presence::Running)
            .await;
        rig.promoted(LEASE, primary(Epoch(1))).await;
        rig.fill_disk();
        let late = clock::now().after(Millis(LEASE.0 * 3));
        while clock::now() < late {
            rig.grant(LEASE, primary(Epoch(1)));
            let status = rig.beat(|_| true).await;
            assert_eq!(status.primary_state, PrimaryState::Primary(Epoch(1)));
        }
        assert!(rig.error().is_some_and(|why| why.contains("full")));
        rig.receives(StoreRequest::is_fence).await;
        assert_eq!(rig.store().role, Observed::Fenced);
        rig.stop().await;
    });
}
