//! The findings about failover: primaries that move or are held, unacknowledged failovers, and pauses.

use super::{
    FindingShape,
    alert::Alert,
    served::unserved,
    weak::{primaries, unguarded, unheard},
};
use crate::{clock, cluster::Cluster, exit::Failure};
use futures::{StreamExt, stream};
use std::collections::BTreeMap;
use tenure_core::{
    NodeRef, Receipt, RecordKind, ServiceName, Severity, State, Subject, Timestamp,
    decision::{Activity, Hold, HoldCode},
};

/// The most services that `status` asks the leader to explain. Many services without a primary usually share a cause.
const EXPLAINED_MAX: usize = 20;

/// How many `explain` requests run at the same time.
const ASKED_AT_ONCE: usize = 4;

/// How many receipts are searched for unacknowledged failovers.
const RECEIPTS_MAX: u32 = 500;

const KINDS: &[RecordKind] = &[
    RecordKind::Node,
    RecordKind::Service,
    RecordKind::Assignment,
    RecordKind::Instance,
    RecordKind::Pause,
];

/// The findings. Empty without a leader, because only the leader can answer.
pub(super) async fn findings(cluster: &Cluster, has_leader: bool) -> Vec<FindingShape> {
    if !has_leader {
        return Vec::new();
    }
    match read(cluster).await {
        Ok(findings) => findings,
        Err(why) => vec![FindingShape {
            severity: Severity::Warning,
            subject: Subject::Automation,
            what: Alert::Unreadable(why.to_string()),
        }],
    }
}

async fn read(cluster: &Cluster) -> Result<Vec<FindingShape>, Failure> {
    let (state, receipts, heard) = tokio::try_join!(
        cluster.state(KINDS, &[]),
        async { Ok(cluster.admin().receipts(None, RECEIPTS_MAX).await?.1) },
        async { Ok(cluster.admin().hearing().await?.1) }
    )?;
    let unserved = unserved(&state);
    let asked = unserved.iter().take(EXPLAINED_MAX).map(|name| async move {
        let explained = cluster.admin().explain(name).await.map_err(Failure::from);
        of_service(name, explained.map(|(_, it)| it.decision))
    });
    let mut findings: Vec<FindingShape> = stream::iter(asked)
        .buffered(ASKED_AT_ONCE)
        .collect::<Vec<_>>()
        .await;
    if let Some(more @ 1..) = unserved.len().checked_sub(EXPLAINED_MAX) {
        findings.push(FindingShape {
            severity: Severity::Critical,
            subject: Subject::Services,
            what: Alert::MoreUnserved(more),
        });
    }
    let primaries = stream::iter(primaries(&state)).map(|node| async move {
        let node = NodeRef::Id(node);
        cluster.admin().what_if_lost(&node).await
    });
    let forecasts: Vec<_> = primaries.buffered(ASKED_AT_ONCE).collect().await;
    for forecasts in forecasts {
        match forecasts.map_err(Failure::from) {
            Ok((_, forecasts)) => findings.extend(unguarded(&state, &forecasts)),
            Err(why) => findings.push(FindingShape {
                severity: Severity::Warning,
                subject: Subject::Automation,
                what: Alert::NoForecast(why.to_string()),
            }),
        }
    }
    findings.extend(unheard(&state, &heard));
    findings.extend(unacknowledged(&state, &receipts));
    let now = u64::try_from(clock::now().as_millis()).unwrap_or(u64::MAX);
    findings.extend(pauses(&state, Timestamp(now)));
    Ok(findings)
}

fn of_service(
    name: &ServiceName,
    decision: Result<Result<Activity, Hold>, Failure>,
) -> FindingShape {
    let (severity, what) = match decision {
        // The replicated state lags behind the leader, which has already heard that the primary serves.
        Ok(Err(hold)) if hold.kind() == HoldCode::Nothing => (Severity::Warning, Alert::Held(hold)),
        Ok(Ok(doing)) => (Severity::Warning, Alert::Moving(doing)),
        Ok(Err(hold)) => (Severity::Critical, Alert::Held(hold)),
        Err(why) => (Severity::Warning, Alert::NoDecision(why.to_string())),
    };
    FindingShape {
        severity,
        subject: name.into(),
        what,
    }
}

/// The latest failover of each service, if it is unacknowledged.
fn unacknowledged(state: &State, receipts: &[Receipt]) -> Vec<FindingShape> {
    let mut latest: BTreeMap<&ServiceName, &Receipt> = BTreeMap::new();
    let failovers = receipts.iter().filter(|it| it.account.cause.is_failover());
    for receipt in failovers {
        let known = latest.entry(&receipt.service).or_insert(receipt);
        if known.epoch < receipt.epoch {
            *known = receipt;
        }
    }
    let open = latest.into_values().filter(|it| !it.acknowledged);
    open.map(|receipt| FindingShape {
        severity: Severity::Warning,
        subject: (&receipt.service).into(),
        what: Alert::FailedOver {
            service: receipt.service.clone(),
            to: state.named(receipt.to.node),
            epoch: receipt.epoch,
            at: receipt.stamp,
            cause: receipt.account.cause,
            completeness: receipt.account.completeness.clone(),
        },
    })
    .collect()
}

fn pauses(state: &State, now: Timestamp) -> Vec<FindingShape> {
    let pauses = state.pauses().values();
    let stand = pauses.filter(|pause| pause.until.is_none_or(|until| until > now));
    stand
        .map(|pause| FindingShape {
            severity: Severity::Warning,
            subject: Subject::of_scope(state, &pause.scope),
            what: Alert::Paused {
                until: pause.until,
                reason: pause.reason.clone(),
            },
        })
        .collect()
}

#[cfg(test)]
pub(super) mod tests {
    use super::{super::super::receipts::wording::tests, *};
    use std::sync::Arc;
    use tenure_core::{
        Assignment, Attributes, Endpoint, Epoch, Health, Incarnation, Instance, Member, NodeId,
        Note, Pause, Policy, PrimaryPolicy, Record, Report, Revision, Role, Scope, Service,
    };

    pub fn redis() -> ServiceName {
        ServiceName::new("redis-server").unwrap()
    }

    /// A service whose primary is on db-1, by epoch 4.
    pub fn state(health: Health, role: Option<(Role, Epoch)>) -> State {
        let mut state = tests::nodes();
        state.put(Record::Service(Arc::new(Service {
            name: redis(),
            policy: Policy::Primary(PrimaryPolicy::default()),
            created: Revision(4),
            modified: Revision(4),
        })));
        let primary = Member {
            node: NodeId(1),
            incarnation: Incarnation(1),
        };
        state.put(Record::Assignment(Arc::new(Assignment {
            primary: Some(primary),
            epoch: Epoch(4),
            ..Assignment::vacant(redis(), Revision(5))
        })));
        state.put(Record::Instance(Arc::new(Instance {
            service: redis(),
            node: NodeId(1),
            endpoint: Endpoint::new("10.0.0.1:6379").unwrap(),
            preference: 100,
            report: Report {
                health,
                role,
                position: None,
                note: Note::default(),
                attributes: Attributes::default(),
            },
            reported_in: Incarnation(1),
            created: Revision(6),
            modified: Revision(6),
        })));
        state
    }

    pub fn told(findings: &[FindingShape]) -> Vec<String> {
        let told = findings
            .iter()
            .map(|it| format!("{} {}: {}", it.severity, it.subject, it.what));
        told.collect()
    }

    #[test]
    fn a_service_is_served_by_a_healthy_confirmed_primary() {
        let says = |role, epoch| Some((role, Epoch(epoch)));
        let table = [
            (Health::Healthy, says(Role::Primary, 4), true),
            (Health::Degraded, says(Role::Primary, 4), true),
            (Health::Healthy, None, true),
            (Health::Healthy, says(Role::Primary, 3), false),
            (Health::Healthy, says(Role::Replica, 4), false),
            (Health::Failing, says(Role::Primary, 4), false),
            (Health::Unknown, None, false),
        ];
        for (health, role, is_served) in table {
            let unserved = unserved(&state(health, role));
            assert_eq!(unserved.is_empty(), is_served, "{health}, {role:?}");
        }
        let mut vacant = state(Health::Healthy, None);
        let nobody = Assignment::vacant(redis(), Revision(9));
        vacant.put(Record::Assignment(Arc::new(nobody)));
        assert_eq!(unserved(&vacant), [redis()]);
    }

    #[test]
    fn a_hold_is_critical_and_a_move_a_warning() {
        let decisions = [
            Ok(Err(Hold::NoCandidate { excluded: vec![] })),
            Ok(Ok(Activity::Surveying {
                cause: tenure_core::Cause::NodeLost,
            })),
            Err(Failure::local("no leader")),
        ];
        let findings = decisions.map(|decision| of_service(&redis(), decision));
        let wanted = [
            "CRITICAL service redis-server: held: no candidate: there is no other instance",
            "WARNING service redis-server: moving: failover (node lost): asking the others for their positions",
            "WARNING service redis-server: no working primary; the leader's decision is unknown: no leader",
        ];
        assert_eq!(told(&findings), wanted);
    }

    #[test]
    fn the_latest_failover_is_to_be_acknowledged() {
        let earlier = Receipt {
            epoch: Epoch(3),
            ..tests::failover()
        };
        let findings = unacknowledged(&tests::nodes(), &[tests::failover(), earlier.clone()]);
        let wanted = "\
WARNING service redis-server: failed over to db-2, epoch 5, at 2000-02-28T23:59:59Z (node lost); \
nothing acknowledged was lost: most advanced of 2 heard from; check it, then run `tenure ack \
redis-server`";
        assert_eq!(told(&findings), [wanted]);
        let noted = Receipt {
            acknowledged: true,
            ..tests::failover()
        };
        assert!(unacknowledged(&tests::nodes(), &[noted, earlier]).is_empty());
    }

    #[test]
    fn a_pause_is_a_warning_while_it_lasts() {
        let mut state = tests::nodes();
        for (scope, until) in [
            (Scope::Cluster, None),
            (Scope::Node(NodeId(2)), Some(Timestamp(5))),
            (Scope::Service(redis()), Some(Timestamp(951_782_400_000))),
        ] {
            state.put(Record::Pause(Arc::new(Pause {
                scope,
                until,
                reason: Note::new("site test").unwrap(),
                modified: Revision(7),
            })));
        }
        let wanted = [
            "WARNING the cluster: automation is paused until an operator removes it: site test",
            "WARNING service redis-server: automation is paused until 2000-02-29T00:00:00Z: site test",
        ];
        assert_eq!(told(&pauses(&state, Timestamp(5))), wanted);
    }
}
