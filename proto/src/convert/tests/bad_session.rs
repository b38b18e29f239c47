//! Invalid heartbeats, grants and pledge requests, and the field that each refusal names.

use super::{
    refused,
    session::{beat, grant, pledge, quiet, telling},
    times,
};
use crate::v1;
use tenure_core::failover::{Directive, Heartbeat};
use tenure_core::records::ControlLoss;

#[test]
fn bad_heartbeats_are_refused_with_the_field() {
    let plain = Heartbeat {
        statuses: vec![quiet()],
        ..beat()
    };
    refused::<v1::Heartbeat, _>(
        &plain,
        vec![
            (|beat| beat.agent = "nowhere".to_owned(), "agent"),
            (
                |beat| beat.statuses = times(&beat.statuses, 2),
                "statuses[1]",
            ),
            (
                |beat| beat.statuses = times(&beat.statuses, 10_001),
                "statuses",
            ),
            (
                |beat| beat.statuses[0].service = "A".to_owned(),
                "statuses[0].service",
            ),
        ],
    );
}

#[test]
fn bad_statuses_are_refused_with_the_field() {
    refused::<v1::InstanceStatus, _>(
        &telling(),
        vec![
            (|status| status.service.clear(), "service"),
            (|status| status.report = None, "report"),
            (
                |status| status.report = Some(worse(v1::Report::default())),
                "report.health",
            ),
            (|status| status.presence = 0, "presence"),
            (|status| status.presence = 4, "presence"),
            (|status| status.primary_state = None, "primary_state"),
            (
                |status| status.primary_state = Some(v1::PrimaryState { kind: None }),
                "primary_state.kind",
            ),
            (|status| status.permits = vec![1, 2, 0], "permits[2]"),
            (|status| status.permits = vec![1; 1_025], "permits"),
            (
                |status| {
                    status.surveyed = Some(v1::Surveyed {
                        position: Some(v1::Position {
                            history: "\u{7}".to_owned(),
                            offset: 1,
                            ..v1::Position::default()
                        }),
                        ..v1::Surveyed::default()
                    });
                },
                "surveyed.position.history",
            ),
            (
                |status| status.returned = Some(v1::Returned::default()),
                "returned.rejoin",
            ),
            (
                |status| {
                    status.returned = Some(v1::Returned {
                        tail: "x".repeat(513),
                        rejoin: v1::Rejoin::Ahead.into(),
                        epoch: 1,
                    });
                },
                "returned.tail",
            ),
        ],
    );
}

fn worse(report: v1::Report) -> v1::Report {
    v1::Report {
        health: 99,
        ..report
    }
}

#[test]
fn bad_grants_are_refused_with_the_field() {
    refused::<v1::Grant, _>(
        &grant(ControlLoss::Pledge),
        vec![
            (|grant| grant.server = 0, "server"),
            (|grant| grant.member = None, "member"),
            (
                |grant| grant.member = Some(v1::Member::default()),
                "member.node",
            ),
            (|grant| grant.control_loss = 0, "control_loss"),
            (|grant| grant.control_loss = 3, "control_loss"),
            (
                |grant| grant.directives = times(&grant.directives, 2),
                "directives[5]",
            ),
            (
                |grant| grant.directives = times(&grant.directives, 2_001),
                "directives",
            ),
            (
                |grant| grant.directives[3].wanted = None,
                "directives[3].wanted",
            ),
            (
                |grant| grant.directives[4].service = "-".to_owned(),
                "directives[4].service",
            ),
        ],
    );
}

type Pledgers = Vec<v1::directive::Pledger>;

fn primary(change: fn(&mut v1::directive::Primary)) -> v1::directive::Wanted {
    let pledger = |node| v1::directive::Pledger {
        node,
        incarnation: 1,
        instance: "a:1".to_owned(),
        agent: String::new(),
    };
    let mut primary = v1::directive::Primary {
        acks: Some(v1::directive::primary::Acks::WaitFor(1)),
        members: (8..=9).map(pledger).collect::<Pledgers>(),
        detached: vec![9],
    };
    change(&mut primary);
    v1::directive::Wanted::Primary(primary)
}

#[test]
fn bad_wanted_roles_are_refused_with_the_field() {
    let replica = |primary, endpoint: &str| {
        v1::directive::Wanted::Replica(v1::directive::Replica {
            primary,
            endpoint: endpoint.to_owned(),
            is_reader: false,
        })
    };
    for (wanted, field) in [
        (
            primary(|m| m.members[1].node = 0),
            "primary.members[1].node",
        ),
        (primary(|m| m.members[1].node = 8), "primary.members[1]"),
        (
            primary(|m| m.members[0].instance.clear()),
            "primary.members[0].instance",
        ),
        (
            primary(|m| m.members[0].agent = "a".to_owned()),
            "primary.members[0].agent",
        ),
        (
            primary(|m| m.members = times(&m.members, 513)),
            "primary.members",
        ),
        (primary(|m| m.detached = vec![0]), "primary.detached[0]"),
        (primary(|m| m.detached = vec![9; 1_025]), "primary.detached"),
        (primary(|m| m.detached = vec![8, 10]), "primary.detached"),
        (replica(0, "a:1"), "replica.primary"),
        (replica(7, "a"), "replica.endpoint"),
    ] {
        let wire = v1::Directive {
            service: "s".to_owned(),
            epoch: 1,
            wanted: Some(wanted),
            ..v1::Directive::default()
        };
        let error = Directive::try_from(wire).unwrap_err();
        assert_eq!(error.field, field, "{error}");
    }
}

#[test]
fn bad_pledge_requests_are_refused_with_the_field() {
    refused::<v1::PledgeRequest, _>(
        &pledge(),
        vec![
            (|asked| asked.service.clear(), "service"),
            (|asked| asked.leaseholder = None, "leaseholder"),
            (
                |asked| asked.leaseholder = Some(v1::Member::default()),
                "leaseholder.node",
            ),
        ],
    );
}
