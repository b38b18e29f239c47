//! What Tenure promises for every store. Each scenario ends by reading back all acknowledged
//! writes.

use tenure_core::records::{Cause, Completeness, Evidence, FenceProof, Phase};
use tenure_core::values::{Era, Millis};
use testkit::failover::moment::Moment;
use testkit::small_disk::SmallDisk;

use super::deployment::{Deployment, Kind, Plan, rounds};
use super::load::Load;

pub async fn a_killed_primary_is_replaced<S: Kind>(mut deployment: Deployment<S>) {
    let load = deployment.busy().await;
    for _ in 0..rounds(2) {
        let (primary, epoch) = deployment.primary().await;
        deployment.kill(primary);
        let receipt = deployment.moved(epoch, Cause::Exited).await;
        let proven = matches!(receipt.account.completeness, Completeness::Proven { .. });
        assert!(proven, "{receipt:?}");
        assert!(receipt.account.timeline.contains_key(&Phase::Committed));
        load.acknowledged(200).await;
        deployment.start_store(primary);
        deployment.rejoined(&receipt).await;
    }
    deployment.finish(load).await;
}

pub async fn a_frozen_primary_is_replaced_and_acknowledges_nothing_when_it_wakes<S: Kind>(
    mut deployment: Deployment<S>,
) {
    let load = deployment.busy().await;
    for _ in 0..rounds(1) {
        let (primary, _) = deployment.primary().await;
        let freeze = |deployment: &Deployment<S>| deployment.freeze(primary);
        hangs(&mut deployment, &load, freeze, async |deployment| {
            deployment.thaw(primary)
        })
        .await;
    }
    deployment.finish(load).await;
}

/// Makes the primary hang until it is replaced. A second writer stays with the old primary.
pub async fn hangs<S: Kind>(
    deployment: &mut Deployment<S>,
    load: &Load<S>,
    hang: impl FnOnce(&Deployment<S>),
    wake: impl AsyncFnOnce(&Deployment<S>),
) {
    let (primary, epoch) = deployment.primary().await;
    let beside = Load::at(deployment.address(primary));
    beside.acknowledged(50).await;
    hang(deployment);
    let receipt = deployment.moved(epoch, Cause::Stuck).await;
    let deposed = Moment::now();
    let proven = matches!(receipt.account.completeness, Completeness::Proven { .. });
    assert!(proven, "{receipt:?}");
    let evidence = receipt.account.evidence[0].to_string();
    assert!(evidence.contains("made no progress"), "{evidence}");
    // With this evidence, the leader has tried no switchover and has let the lease run out.
    let is_missed = matches!(receipt.account.evidence[1], Evidence::DoesNotAnswer { .. });
    assert!(is_missed, "{receipt:?}");
    load.acknowledged(200).await;
    wake(deployment).await;
    deployment.rejoined(&receipt).await;
    assert_eq!(beside.accepted_since(deposed), 0, "after it woke");
    deployment.nothing_lost(beside).await;
}

pub async fn a_switchover_under_load_fails_no_write<S: Kind>(mut deployment: Deployment<S>) {
    let load = Load::start_with(S::PATIENT_PROTOCOL, &deployment.client, &deployment.service).await;
    load.acknowledged(300).await;
    let begun = Moment::now();
    for _ in 0..rounds(3) {
        let (_, epoch) = deployment.primary().await;
        deployment.switchover(None).await.expect("moved");
        let receipt = deployment.moved(epoch, Cause::Switchover).await;
        assert_eq!(receipt.account.completeness, Completeness::Equal);
        load.acknowledged(200).await;
        let said = deployment.rejoined(&receipt).await;
        let timeline = deployment.receipt(receipt.epoch).await.account.timeline;
        assert!(timeline.contains_key(&Phase::Confirmed), "{timeline:?}");
        assert_eq!(
            said.tail.as_str(),
            "the primary's history covers its position"
        );
        assert!(S::AFTER_SWITCHOVER.contains(&said.rejoin), "{said}");
    }
    assert!(S::CLOSES_AT_SWITCHOVER || load.unknown_since(begun) == 0);
    let mut unreplicated = load.seen().into_iter().flat_map(|trace| trace.unreplicated);
    assert!(unreplicated.all(|at| at < begun));
    deployment.finish(load).await;
}

pub async fn an_agent_that_is_back_within_its_grace_moves_nothing<S: Kind>(
    mut deployment: Deployment<S>,
) {
    let load = deployment.busy().await;
    let (primary, epoch) = deployment.primary().await;
    for _ in 0..rounds(1) {
        deployment.stop_agent(primary).await;
        deployment.start_agent(primary).await;
        deployment.outlast_leases(&load, 2).await;
        assert_eq!(deployment.primary().await, (primary, epoch));
        // The agent stays away for over a lease. But the replicas' agents see that the primary
        // answers.
        deployment.drop_agent(primary);
        deployment
            .blocked(|blocker| blocker.why().contains("agent"))
            .await;
        load.acknowledged(200).await;
        deployment.start_agent(primary).await;
        deployment.outlast_leases(&load, 2).await;
        deployment.whole().await;
        assert_eq!(deployment.primary().await, (primary, epoch));
    }
    deployment.finish(load).await;
}

/// This primary acknowledges nothing once its replicas have detached, even before anybody fences
/// it.
pub async fn a_primary_whose_agent_stays_away_is_replaced<S: Kind>(mut deployment: Deployment<S>) {
    const GRACE: Millis = Millis(3_000);
    deployment
        .decide_by(|automation| automation.agent_grace = GRACE)
        .await;
    let load = deployment.busy().await;
    for _ in 0..rounds(1) {
        let (primary, epoch) = deployment.primary().await;
        let beside = Load::at(deployment.address(primary));
        beside.acknowledged(50).await;
        deployment.drop_agent(primary);
        deployment
            .blocked(|blocker| blocker.why().contains("agent"))
            .await;
        let receipt = deployment.moved(epoch, Cause::AgentLost).await;
        let (deposed, account) = (Moment::now(), &receipt.account);
        assert_eq!(receipt.epoch.0, epoch.0 + 1, "one failover");
        assert!(account.timeline[&Phase::Detected] >= GRACE, "{account:?}");
        assert!(matches!(account.fence, FenceProof::LeaseOver { .. }));
        load.acknowledged(200).await;
        deployment.start_agent(primary).await;
        deployment.rejoined(&receipt).await;
        assert_eq!(beside.accepted_since(deposed), 0, "beside its successor");
        deployment.nothing_lost(beside).await;
    }
    deployment.finish(load).await;
}

pub async fn without_servers_a_primary_serves_on_pledges<S: Kind>(mut deployment: Deployment<S>) {
    let load = deployment.busy().await;
    let (begun, before) = (Moment::now(), deployment.primary().await);
    deployment.servers.stop_all().await;
    // Longer than any lease.
    deployment.outlast_leases(&load, 3).await;
    // A restarted agent remembers whom to ask for pledges.
    deployment.stop_agent(before.0).await;
    deployment.start_agent(before.0).await;
    deployment.outlast_leases(&load, 2).await;
    deployment.servers.start_all().await;
    deployment.outlast_leases(&load, 2).await;
    assert_eq!(deployment.primary().await, before);
    // A fenced primary would refuse writes. A late acknowledgement by a replica is not the
    // primary's fault.
    assert_eq!(load.refused_since(begun), 0);
    assert_eq!(load.unknown_since(begun), 0);
    deployment.finish(load).await;
}

pub async fn without_servers_a_primary_outlasts_a_late_pledge<S: Kind>(
    mut deployment: Deployment<S>,
) {
    deployment.fix_pledge_address(2).await;
    let load = deployment.busy().await;
    deployment.settled().await;
    let (begun, before) = (Moment::now(), deployment.primary().await);
    deployment.servers.stop_all().await;
    deployment.outlast_leases(&load, 2).await;
    deployment.drop_agent(2);
    deployment.outlast_leases(&load, 2).await;
    deployment.start_agent(2).await;
    // Longer than the wait for a late pledge.
    deployment.outlast_leases(&load, 6).await;
    deployment.servers.start_all().await;
    assert_eq!(deployment.primary().await, before);
    assert_eq!(
        (load.refused_since(begun), load.unknown_since(begun)),
        (0, 0)
    );
    deployment.finish(load).await;
}

/// Fills the primary's disk of `mib` MiB. The failover must have one of the `causes`.
pub async fn the_disk_fills<S: Kind>(plan: Plan, mib: u32, causes: &[Cause]) {
    let place = tempfile::tempdir().expect("a directory");
    let disk = SmallDisk::mount(&place.path().join("disk"), mib);
    let first = Some(place.path().join("disk/store"));
    let mut deployment = Deployment::<S>::of(Plan {
        first,
        ..plan.production_timing()
    })
    .await;
    let (primary, epoch) = deployment.primary().await;
    assert_eq!(primary, 1, "the node with the small disk");
    let load = deployment.busy().await;
    // The last block of a file has room for a while. A slow writer would take long to fill it.
    load.hurry();
    let filler = disk.fill(0);
    let (_, next) = deployment.serves_after(epoch).await;
    let receipt = deployment.receipt(next).await;
    assert!(causes.contains(&receipt.account.cause), "{receipt:?}");
    assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
    load.acknowledged(300).await;
    std::fs::remove_file(filler).expect("removed");
    // Some stores exit when their disk is full. Restart those, as a supervisor would.
    // Redis may still be writing its crash report.
    let is_up = async || {
        let _exited = deployment.store(primary).check();
        deployment.start_store(primary);
        deployment.store(primary).is_up().await.then_some(())
    };
    S::WAIT.eventually("the store answers", is_up).await;
    deployment.rejoined(&receipt).await;
    load.acknowledged(300).await;
    deployment.finish(load).await;
}

/// Node 1 is the primary, and comes first.
pub async fn a_released_service_goes_on_without_tenure<S: Kind>(mut deployment: Deployment<S>) {
    let (primary, _) = deployment.primary().await;
    let load = Load::<S>::at(deployment.address(primary));
    load.acknowledged(100).await;
    deployment
        .decide_by(|automation| automation.agent_grace = Millis(600_000))
        .await;
    for node in super::deployment::ALL {
        deployment.stop_agent(node).await;
        deployment.release(node).await;
    }
    deployment.servers.stop_all().await;
    load.acknowledged(200).await;
    assert_eq!(load.lost_at(deployment.address(primary)).await, [].into());
    deployment.all_alike().await;
}

pub async fn a_restore_from_before_a_move_disturbs_no_writer<S: Kind>(
    mut deployment: Deployment<S>,
) {
    let (file, mut bytes) = (deployment.directory.path().join("backup"), Vec::new());
    let keep = |more: &[u8]| {
        bytes.extend_from_slice(more);
        Ok::<_, tenure_client::Error>(())
    };
    deployment
        .client
        .admin()
        .backup(None, keep)
        .await
        .expect("a backup");
    std::fs::write(&file, bytes).expect("written");
    deployment.whole().await;
    let moved = deployment.switchover(Some(2)).await.expect("moved");
    deployment.whole().await;
    // A writer that follows the primary would pause while the servers name none.
    let load = Load::<S>::at(deployment.address(2));
    load.acknowledged(20).await;
    let begun = Moment::now();
    // The second restore meets agents that know its era already.
    for era in [Era(1), Era(2)] {
        deployment.servers.stop_all().await;
        deployment.servers.restore(0, &file).await;
        let adopted = async || {
            let now = deployment.resolved().await?.assignment?;
            (now.primary.is_some() && now.modified.era() == era).then_some(now.epoch)
        };
        assert_eq!(deployment.until("the roll call", adopted).await, moved);
        deployment.outlast_leases(&load, 2).await;
    }
    assert_eq!(
        (load.refused_since(begun), load.unknown_since(begun)),
        (0, 0)
    );
    deployment.guarded().await;
    deployment.kill(2);
    let (primary, epoch) = deployment.serves_after(moved).await;
    assert_eq!(epoch, Era(2).first_epoch());
    assert_eq!(load.lost_at(deployment.address(primary)).await, [].into());
    deployment.stop().await;
}
