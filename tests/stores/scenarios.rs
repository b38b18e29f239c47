//! What Tenure promises for every store. Each scenario ends by reading back all acknowledged writes.

use tenure_core::{Cause, Completeness, Era, FenceProof, Millis, Phase};
use testkit::failover::moment::Moment;
use testkit::small_disk::SmallDisk;

use super::load::Load;
use super::site::{Kind, Plan, Site, rounds};

pub async fn a_killed_primary_is_replaced<S: Kind>(mut site: Site<S>) {
    let load = site.busy().await;
    for _ in 0..rounds(2) {
        let (primary, epoch) = site.primary().await;
        site.kill(primary);
        let receipt = site.moved(epoch, Cause::Exited).await;
        let proven = matches!(receipt.account.completeness, Completeness::Proven { .. });
        assert!(proven, "{receipt:?}");
        assert!(receipt.account.timeline.contains_key(&Phase::Committed));
        load.acknowledged(200).await;
        site.start_store(primary);
        site.rejoined(&receipt).await;
    }
    site.finish(load).await;
}

pub async fn a_frozen_primary_is_replaced_and_acknowledges_nothing_when_it_wakes<S: Kind>(
    mut site: Site<S>,
) {
    let load = site.busy().await;
    for _ in 0..rounds(1) {
        let (primary, _) = site.primary().await;
        let freeze = |site: &Site<S>| site.freeze(primary);
        hangs(&mut site, &load, freeze, async |site| site.thaw(primary)).await;
    }
    site.finish(load).await;
}

/// Makes the primary hang until it is replaced. A second writer stays with the old primary.
pub async fn hangs<S: Kind>(
    site: &mut Site<S>,
    load: &Load<S>,
    hang: impl FnOnce(&Site<S>),
    wake: impl AsyncFnOnce(&Site<S>),
) {
    let (primary, epoch) = site.primary().await;
    let beside = Load::at(site.address(primary));
    beside.acknowledged(50).await;
    hang(site);
    let receipt = site.moved(epoch, Cause::Stuck).await;
    let deposed = Moment::now();
    let proven = matches!(receipt.account.completeness, Completeness::Proven { .. });
    assert!(proven, "{receipt:?}");
    let evidence = receipt.account.evidence[0].to_string();
    assert!(evidence.contains("has made no progress"), "{evidence}");
    load.acknowledged(200).await;
    wake(site).await;
    site.rejoined(&receipt).await;
    assert_eq!(beside.accepted_since(deposed), 0, "after it woke");
    site.nothing_lost(beside).await;
}

pub async fn a_switchover_under_load_fails_no_write<S: Kind>(mut site: Site<S>) {
    let load = site.busy().await;
    let begun = Moment::now();
    for _ in 0..rounds(3) {
        let (_, epoch) = site.primary().await;
        site.switchover(None).await.expect("moved");
        let receipt = site.moved(epoch, Cause::Switchover).await;
        assert_eq!(receipt.account.completeness, Completeness::Equal);
        load.acknowledged(200).await;
        let said = site.rejoined(&receipt).await;
        let timeline = site.receipt(receipt.epoch).await.account.timeline;
        assert!(timeline.contains_key(&Phase::Confirmed), "{timeline:?}");
        let (verdict, rest) = said.split_once(": ").expect("a verdict");
        assert_eq!(rest, "it has no extra writes");
        assert!(S::AFTER_SWITCHOVER.contains(&verdict), "{said}");
    }
    assert!(S::CLOSES_AT_SWITCHOVER || load.unknown_since(begun) == 0);
    let mut unreplicated = load.seen().into_iter().flat_map(|it| it.unreplicated);
    assert!(unreplicated.all(|at| at < begun));
    site.finish(load).await;
}

pub async fn an_agent_that_is_back_within_its_grace_moves_nothing<S: Kind>(mut site: Site<S>) {
    let load = site.busy().await;
    let (primary, epoch) = site.primary().await;
    for _ in 0..rounds(1) {
        site.stop_agent(primary).await;
        site.start_agent(primary).await;
        site.outlast_leases(&load, 2).await;
        // The agent stays away for over a lease. But the replicas' agents see that the primary answers.
        site.drop_agent(primary);
        site.held(|hold| hold.why().contains("agent")).await;
        load.acknowledged(200).await;
        site.start_agent(primary).await;
        site.outlast_leases(&load, 2).await;
        site.whole().await;
        assert_eq!(site.primary().await, (primary, epoch));
    }
    site.finish(load).await;
}

/// This primary acknowledges nothing once its replicas have detached, even before anybody fences it.
pub async fn a_primary_whose_agent_stays_away_is_replaced<S: Kind>(mut site: Site<S>) {
    const GRACE: Millis = Millis(3_000);
    site.decide_by(|it| it.agent_grace = GRACE).await;
    let load = site.busy().await;
    for _ in 0..rounds(1) {
        let (primary, epoch) = site.primary().await;
        let beside = Load::at(site.address(primary));
        beside.acknowledged(50).await;
        site.drop_agent(primary);
        site.held(|hold| hold.why().contains("agent")).await;
        let receipt = site.moved(epoch, Cause::AgentLost).await;
        let (deposed, account) = (Moment::now(), &receipt.account);
        assert_eq!(receipt.epoch.0, epoch.0 + 1, "one failover");
        assert!(account.timeline[&Phase::Detected] >= GRACE, "{account:?}");
        assert!(matches!(account.fence, FenceProof::LeaseOver { .. }));
        load.acknowledged(200).await;
        site.start_agent(primary).await;
        site.rejoined(&receipt).await;
        assert_eq!(beside.accepted_since(deposed), 0, "beside its successor");
        site.nothing_lost(beside).await;
    }
    site.finish(load).await;
}

pub async fn without_servers_a_primary_serves_on_pledges<S: Kind>(mut site: Site<S>) {
    let load = site.busy().await;
    let (begun, before) = (Moment::now(), site.primary().await);
    site.servers.stop_all().await;
    // Longer than any lease.
    site.outlast_leases(&load, 3).await;
    // A restarted agent remembers whom to ask for pledges.
    site.stop_agent(before.0).await;
    site.start_agent(before.0).await;
    site.outlast_leases(&load, 2).await;
    site.servers.start_all().await;
    site.outlast_leases(&load, 2).await;
    assert_eq!(site.primary().await, before);
    // A fenced primary would refuse writes. A late acknowledgement by a replica is not the primary's fault.
    assert_eq!(load.refused_since(begun), 0);
    assert_eq!(load.unknown_since(begun), 0);
    site.finish(load).await;
}

/// Fills the primary's disk of `mib` MiB. The failover must have one of the `causes`.
pub async fn the_disk_fills<S: Kind>(plan: Plan, mib: u32, causes: &[Cause]) {
    let place = tempfile::tempdir().expect("a directory");
    let disk = SmallDisk::mount(&place.path().join("disk"), mib);
    let first = Some(place.path().join("disk/store"));
    let mut site = Site::<S>::of(Plan {
        first,
        ..plan.production_timing()
    })
    .await;
    let (primary, epoch) = site.primary().await;
    assert_eq!(primary, 1, "the node with the small disk");
    let load = site.busy().await;
    // The last block of a file has room for a while. A slow writer would take long to fill it.
    load.hurry();
    let filler = disk.fill(0);
    let (_, next) = site.serves_after(epoch).await;
    let receipt = site.receipt(next).await;
    assert!(causes.contains(&receipt.account.cause), "{receipt:?}");
    assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
    load.acknowledged(300).await;
    std::fs::remove_file(filler).expect("removed");
    // Some stores exit when their disk is full. Restart those, as a supervisor would.
    let _exited = site.store(primary).check();
    site.start_store(primary);
    site.rejoined(&receipt).await;
    load.acknowledged(300).await;
    site.finish(load).await;
}

/// Node 1 is the primary, and comes first.
pub async fn a_released_service_goes_on_without_tenure<S: Kind>(mut site: Site<S>) {
    let (primary, _) = site.primary().await;
    let load = Load::<S>::at(site.address(primary));
    load.acknowledged(100).await;
    site.decide_by(|it| it.agent_grace = Millis(600_000)).await;
    for node in super::site::ALL {
        site.stop_agent(node).await;
        site.release(node).await;
    }
    site.servers.stop_all().await;
    load.acknowledged(200).await;
    assert_eq!(load.lost_at(site.address(primary)).await, [].into());
    site.all_alike().await;
}

pub async fn a_restore_from_before_a_move_disturbs_no_writer<S: Kind>(mut site: Site<S>) {
    let (file, mut bytes) = (site.directory.path().join("backup"), Vec::new());
    let keep = |more: &[u8]| {
        bytes.extend_from_slice(more);
        Ok::<_, tenure_client::Error>(())
    };
    site.client
        .admin()
        .backup(None, keep)
        .await
        .expect("a backup");
    std::fs::write(&file, bytes).expect("written");
    site.whole().await;
    let moved = site.switchover(Some(2)).await.expect("moved");
    site.whole().await;
    // A writer that follows the primary would pause while the servers name none.
    let load = Load::<S>::at(site.address(2));
    load.acknowledged(20).await;
    let begun = Moment::now();
    // The second restore meets agents that know its era already.
    for era in [Era(1), Era(2)] {
        site.servers.stop_all().await;
        site.servers.restore(0, &file).await;
        let adopted = async || {
            let now = site.resolved().await?.assignment?;
            (now.primary.is_some() && now.modified.era() == era).then_some(now.epoch)
        };
        assert_eq!(site.until("the roll call", adopted).await, moved);
        site.outlast_leases(&load, 2).await;
    }
    assert_eq!(
        (load.refused_since(begun), load.unknown_since(begun)),
        (0, 0)
    );
    site.guarded().await;
    site.kill(2);
    let (primary, epoch) = site.serves_after(moved).await;
    assert_eq!(epoch.0, Era(2).floor());
    assert_eq!(load.lost_at(site.address(primary)).await, [].into());
    site.stop().await;
}
