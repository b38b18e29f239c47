//! Generated values of the failover types.

use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use tenure_core::records::{Evidence, PassedOver, *};
use tenure_core::state::*;
use tenure_core::values::*;

use super::any::{note, revision, service};

fn millis() -> impl Strategy<Value = Millis> {
    any::<u64>().prop_map(Millis)
}

fn epoch() -> impl Strategy<Value = Epoch> {
    any::<u64>().prop_map(Epoch)
}

fn node() -> impl Strategy<Value = NodeId> {
    any::<u64>().prop_map(NodeId)
}

fn member() -> impl Strategy<Value = Member> {
    any::<(u64, u64)>().prop_map(|(node, incarnation)| Member {
        node: NodeId(node),
        incarnation: Incarnation(incarnation),
    })
}

pub fn scope() -> impl Strategy<Value = Scope> {
    prop_oneof![
        Just(Scope::Cluster),
        service().prop_map(Scope::Service),
        node().prop_map(Scope::Node),
    ]
}

fn automation() -> impl Strategy<Value = Automation> {
    let times = (
        any::<[u64; 11]>(),
        any::<[u32; 2]>(),
        any::<bool>(),
        revision(),
    );
    times.prop_map(
        |(times, [drift_permille, storm_budget], pledge, modified)| {
            let [a, b, c, d, e, f, g, h, i, j, k] = times.map(Millis);
            Automation {
                fast_heartbeat: a,
                fast_lease: b,
                slow_heartbeat: c,
                slow_lease: d,
                drift_permille,
                control_loss: if pledge {
                    ControlLoss::Pledge
                } else {
                    ControlLoss::Fence
                },
                agent_grace: e,
                replica_grace: f,
                stuck_after: g,
                survey: h,
                switchover: i,
                storm_window: j,
                storm_budget,
                earlier_lease: k,
                away_max: f,
                modified,
            }
        },
    )
}

fn fence() -> impl Strategy<Value = FenceProof> {
    prop_oneof![
        Just(FenceProof::Nobody),
        Just(FenceProof::Confirmed),
        Just(FenceProof::Exited),
        millis().prop_map(|silent| FenceProof::LeaseOver { silent }),
        Just(FenceProof::Operator),
    ]
}

fn completeness() -> impl Strategy<Value = Completeness> {
    prop_oneof![
        Just(Completeness::First),
        Just(Completeness::Equal),
        Just(Completeness::Stateless),
        any::<bool>().prop_map(|has_all_that_survived| Completeness::BestSurvivor {
            has_all_that_survived
        }),
        Just(Completeness::Kept),
        btree_set(node(), 0..20).prop_map(|heard| Completeness::Proven { heard }),
        any::<u64>().prop_map(|lacks| Completeness::Bounded { lacks }),
        Just(Completeness::Unknown),
    ]
}

fn considered() -> impl Strategy<Value = Considered> {
    let position = super::any::position();
    let why = option::of(note().prop_map(|reason| PassedOver::PinnedDown { reason }));
    (node(), position, why).prop_map(|(node, position, passed_over)| Considered {
        node,
        position,
        passed_over,
        restarted: false,
    })
}

fn evidence() -> impl Strategy<Value = Evidence> {
    (millis(), note()).prop_map(|(stalled, said)| Evidence::Stalled {
        node: NodeName::new("db-1").expect("a name"),
        stalled,
        note: said,
    })
}

fn returned() -> impl Strategy<Value = Returned> {
    let all = vec![
        Rejoin::Identical,
        Rejoin::Behind,
        Rejoin::Ahead,
        Rejoin::Diverged,
    ];
    (epoch(), prop::sample::select(all), note()).prop_map(|(epoch, rejoin, tail)| Returned {
        epoch,
        rejoin,
        tail,
    })
}

fn timeline() -> impl Strategy<Value = Timeline> {
    btree_map(
        prop::sample::select(Phase::ALL.to_vec()),
        millis(),
        0..=Phase::ALL.len(),
    )
}

fn account() -> impl Strategy<Value = Account> {
    let cause = prop::sample::select(Cause::ALL.to_vec());
    let evidence = vec(evidence(), 0..4);
    let considered = vec(considered(), 0..4);
    (
        cause,
        fence(),
        completeness(),
        evidence,
        considered,
        timeline(),
    )
        .prop_map(
            |(cause, fence, completeness, evidence, considered, timeline)| Account {
                cause,
                fence,
                completeness,
                evidence,
                considered,
                timeline,
                old_primary: tenure_core::values::Position::Unknown,
            },
        )
}

pub fn receipt() -> impl Strategy<Value = Receipt> {
    let members = (option::of(member()), member());
    let later = (any::<u64>(), any::<bool>(), option::of(returned()));
    (service(), epoch(), members, account(), later).prop_map(
        |(service, epoch, (from, to), account, (stamp, reviewed, returned))| Receipt {
            service,
            epoch,
            from,
            to,
            account,
            stamp: Timestamp(stamp),
            reviewed,
            amended: returned.is_some(),
            returned,
            set_aside: None,
        },
    )
}

fn command_on_automation() -> impl Strategy<Value = Command> {
    let until = option::of(any::<u64>().prop_map(Timestamp));
    prop_oneof![
        (revision(), automation()).prop_map(|(expected, automation)| Command::SetAutomation {
            expected,
            automation
        }),
        (scope(), option::of(revision()), until, note()).prop_map(
            |(scope, expected, until, reason)| Command::SetPause {
                scope,
                expected,
                until,
                reason
            }
        ),
        (scope(), revision())
            .prop_map(|(scope, expected)| Command::RemovePause { scope, expected }),
    ]
}

fn members() -> impl Strategy<Value = Membership> {
    let identity = (any::<u64>(), option::of(epoch())).prop_map(|(data, epoch)| DataIdentity {
        data: DataId(data),
        foreign: epoch.map(HistoryId::of_epoch),
    });
    let nodes = || btree_set(node(), 0..20);
    (
        nodes(),
        nodes(),
        btree_map(node(), identity, 0..5),
        any::<u32>(),
    )
        .prop_map(|(in_sync, syncing, identities, acks)| Membership {
            in_sync,
            syncing,
            identities,
            acks,
            bounds: Default::default(),
        })
}

fn command_on_receipts() -> impl Strategy<Value = Command> {
    prop_oneof![
        (
            service(),
            member(),
            (epoch(), revision()),
            members(),
            account(),
            note()
        )
            .prop_map(
                |(service, to, (succeeds, expected), members, account, reason)| {
                    Command::Promote {
                        service,
                        to,
                        succeeds,
                        expected,
                        members,
                        account,
                        reason,
                    }
                }
            ),
        (service(), epoch(), revision(), members()).prop_map(
            |(service, epoch, expected, members)| Command::SetMembers {
                service,
                epoch,
                expected,
                members
            }
        ),
        (service(), epoch(), timeline()).prop_map(|(service, epoch, timeline)| {
            Command::CompleteReceipt {
                service,
                epoch,
                timeline,
            }
        }),
        (service(), revision())
            .prop_map(|(service, expected)| Command::VoidProposals { service, expected }),
        (service(), returned())
            .prop_map(|(service, returned)| Command::NoteReturn { service, returned }),
        (service(), epoch()).prop_map(|(service, epoch)| Command::Review { service, epoch }),
    ]
}

pub fn command() -> impl Strategy<Value = Command> {
    prop_oneof![command_on_automation(), command_on_receipts()]
}
