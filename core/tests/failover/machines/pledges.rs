//! Pledges: when a primary outlives its lease, and when a member refuses to be promoted.

use super::member::{
    Bench, DETACH, one, other, primary, proof, replica, requests, running, standby, start,
    surveyed, unknown,
};
use crate::failover::world::service;
use tenure_core::failover::agent::{
    Agent, AgentInput, AgentOutput, PersistentRules, PersistentState, Start,
};
use tenure_core::failover::store::Observed;
use tenure_core::failover::{DesiredRole, Directive, PledgeAnswer};
use tenure_core::records::ControlLoss;
use tenure_core::values::{Incarnation, Member, Millis, Moment, NodeId, ServiceName};

/// The pledge requests among the outputs: request id and node.
fn asked(out: &[AgentOutput]) -> Vec<(u64, NodeId)> {
    let asked = out.iter().filter_map(|output| {
        if let AgentOutput::AskPledge { request, node, .. } = output {
            Some((*request, *node))
        } else {
            None
        }
    });
    asked.collect()
}

fn answers(bench: &mut Bench, request: u64, from: u64, pledged: bool) {
    let from = NodeId(from);
    bench.tell(AgentInput::PledgeAnswered {
        request,
        from,
        answer: match pledged {
            true => PledgeAnswer::Given(Some(Incarnation(1))),
            false => PledgeAnswer::Refused,
        },
    });
}

/// A primary that has had no grant for half its lease, and asks for pledges.
fn asking() -> (Bench, u64) {
    let mut bench = Bench::new();
    bench.promoted(1);
    let answers = bench.beats();
    bench.granted(answers, primary(1));
    assert_eq!(asked(&bench.pass(490)), []);
    let asked = asked(&bench.pass(20));
    let request = asked[0].0;
    assert_eq!(asked, [(request, NodeId(2)), (request, NodeId(3))]);
    (bench, request)
}

#[test]
fn a_primary_outlives_its_lease_while_all_members_pledge() {
    let (mut bench, request) = asking();
    answers(&mut bench, request, 2, true);
    answers(&mut bench, request, 3, true);
    bench.pass(700);
    assert_eq!(bench.believes(), Some(1), "the lease has expired");
}

#[test]
fn one_missing_pledge_stops_the_primary() {
    for missing in [2, 3] {
        let (mut bench, request) = asking();
        answers(&mut bench, request, 5 - missing, true);
        answers(&mut bench, request, 5 - missing, true);
        bench.pass(700);
        assert_eq!(bench.believes(), None, "{missing}");
    }
}

#[test]
fn one_refusal_stops_the_primary() {
    let (mut bench, request) = asking();
    answers(&mut bench, request, 2, true);
    answers(&mut bench, request, 3, false);
    answers(&mut bench, request, 3, true);
    bench.pass(700);
    assert_eq!(bench.believes(), None);
}

#[test]
fn pledges_count_from_when_they_were_asked_for() {
    let (mut bench, request) = asking();
    let sent = bench.now;
    bench.now = sent.after(Millis(60));
    answers(&mut bench, request, 2, true);
    answers(&mut bench, request, 3, true);
    bench.now = sent.after(Millis(970));
    assert_eq!(bench.believes(), Some(1));
    bench.now = sent.after(Millis(1_000));
    assert_eq!(bench.believes(), None);
}

/// The model of leases has found this history. Once the lease had ended, a member told a survey
/// that it had pledged nothing, and an instance that the primary does not ask was chosen. The
/// member then rebooted, forgot the survey, and answered a delayed request.
#[test]
fn pledges_that_arrive_after_the_lease_has_ended_are_void() {
    for (delay, believes) in [(489, Some(1)), (490, None)] {
        let (mut bench, request) = asking();
        answers(&mut bench, request, 2, true);
        bench.pass(delay);
        answers(&mut bench, request, 3, true);
        bench.pass(100);
        assert_eq!(bench.believes(), believes, "{delay}");
    }
}

/// A round trip longer than a heartbeat interval must not stop the primary.
#[test]
fn answers_to_an_earlier_request_count_from_when_it_was_sent() {
    let (mut bench, first) = asking();
    let second = asked(&bench.pass(110))[0].0;
    assert_ne!(first, second);
    answers(&mut bench, second, 3, true);
    answers(&mut bench, first, 2, true);
    bench.pass(800);
    assert_eq!(bench.believes(), Some(1), "the lease has expired");
    bench.pass(100);
    assert_eq!(bench.believes(), None, "one lease after the first request");
}

/// A directive to be primary, with node 4 as a third possible successor.
fn with_newcomer() -> Directive {
    let mut directive = primary(1);
    if let DesiredRole::Primary { members, .. } = &mut directive.wanted {
        members.insert(NodeId(4), members[&NodeId(3)].clone());
    }
    directive
}

/// Answers the latest heartbeat with a lease of this length.
fn grant_for(bench: &mut Bench, lease: Millis, directive: Directive) {
    let mut grant = bench.grant(bench.beat().sequence, directive);
    grant.lease = lease;
    bench.tell(AgentInput::Granted(grant));
}

#[test]
fn late_pledges_do_not_count_once_a_member_has_joined_that_was_not_asked() {
    for (directive, believes) in [(primary(1), Some(1)), (with_newcomer(), None)] {
        let (mut bench, request) = asking();
        grant_for(&mut bench, Millis(0), directive);
        answers(&mut bench, request, 2, true);
        answers(&mut bench, request, 3, true);
        bench.pass(700);
        assert_eq!(bench.believes(), believes);
    }
}

/// A program may rely on the time that it was told, so a new member must not shorten it.
#[test]
fn pledged_time_is_kept_and_reported_until_a_grant_covers_it() {
    for restarts_agent in [false, true] {
        let (mut bench, request) = asking();
        assert!(!bench.status().has_uncovered_pledges);
        answers(&mut bench, request, 2, true);
        answers(&mut bench, request, 3, true);
        if restarts_agent {
            let now = bench.now;
            bench = Bench::blind(Some(bench.kept()));
            bench.now = now;
            bench.tell(AgentInput::Tick);
        }
        grant_for(&mut bench, Millis(200), with_newcomer());
        assert!(bench.next_status().has_uncovered_pledges);
        bench.pass(700);
        assert_eq!(bench.believes(), Some(1));
        bench.beats();
        grant_for(&mut bench, Millis(500), with_newcomer());
        assert!(!bench.next_status().has_uncovered_pledges);
    }
}

/// Otherwise no replica would become in sync while grants are so slow that the primary always has
/// pledges.
#[test]
fn pledges_of_all_members_need_no_grant_to_cover_them() {
    let (mut bench, request) = asking();
    answers(&mut bench, request, 2, true);
    answers(&mut bench, request, 3, true);
    grant_for(&mut bench, Millis(200), primary(1));
    assert!(!bench.next_status().has_uncovered_pledges);
}

/// The primary asks again one heartbeat later, not in a tight loop.
#[test]
fn a_refused_request_is_not_repeated_at_once() {
    let (mut bench, request) = asking();
    answers(&mut bench, request, 2, false);
    let out = bench.pass(80);
    assert_eq!(asked(&out), []);
    assert_eq!(asked(&bench.pass(40)).len(), 2);
}

#[test]
fn a_member_without_a_known_agent_prevents_pledges() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let answers = bench.beats();
    let mut alone = primary(1);
    if let DesiredRole::Primary { members, .. } = &mut alone.wanted {
        let pledger = members.get_mut(&NodeId(3)).unwrap();
        pledger.agent = None;
        pledger.incarnation = Incarnation(2);
    }
    bench.granted(answers, alone);
    let out = bench.pass(1_010);
    assert_eq!(asked(&out), []);
    assert_eq!(bench.believes(), None);
}

#[test]
fn a_surveyed_member_pledges_nothing_more() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    bench.granted(answers, replica(1));
    let (id, _) = requests(&bench.out).pop().unwrap();
    bench.conclude(id, Ok(proof()));
    bench.see(running(1, Observed::Following { linked: true }));
    assert!(bench.pledges(1));
    let answers = bench.beats();
    let out = bench.granted(answers, surveyed(1, 9));
    let (id, what) = one(&out);
    assert_eq!(what, DETACH);
    bench.conclude(id, Ok(proof()));
    assert!(!bench.pledges(1), "it has reported its position");
    let said = bench.status().surveyed.clone().unwrap();
    assert_eq!(said.survey_id, 9);
    assert!(said.pledged > Millis(900), "its earlier pledge still holds");
    // The leader keeps the primary after all.
    let answers = bench.beats();
    bench.granted(answers, replica(1));
    assert!(bench.pledges(1));
}

/// To attach the instance, the driver may discard data. Only the next observation shows that.
#[test]
fn an_instance_answers_no_survey_before_its_next_observation() {
    for attached in [Ok(proof()), Err(unknown("not yet"))] {
        let mut bench = Bench::new();
        let answers = bench.beats();
        let begun = bench.granted(answers, replica(1));
        let answers = bench.beats();
        let before = bench.status().data;
        bench.conclude(one(&begun).0, attached);
        let mut out = bench.granted(answers, surveyed(1, 9));
        out.extend(bench.pass(300));
        assert_eq!(requests(&out), []);
        let mut looked = bench.see(running(2, Observed::Following { linked: true }));
        looked.extend(bench.pass(1_000));
        assert_eq!(one(&looked).1, DETACH);
        bench.beats();
        assert_ne!(bench.status().data, before, "it is another store");
    }
}

/// An answer to one survey does not count for another.
#[test]
fn each_survey_needs_its_own_answer() {
    let mut bench = Bench::new();
    for survey_id in [9, 11] {
        let answers = bench.beats();
        let out = bench.granted(answers, surveyed(1, survey_id));
        let (id, what) = one(&out);
        assert_eq!(what, DETACH);
        bench.conclude(id, Ok(proof()));
        assert_eq!(
            bench.status().surveyed.as_ref().unwrap().survey_id,
            survey_id
        );
    }
}

#[test]
fn a_pledge_is_kept_for_longer_than_it_was_asked_for() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    bench.granted(answers, standby(1));
    assert!(bench.pledges(1));
    let pledged = bench.now;
    let promotes = |bench: &Bench| {
        let mut begun = requests(&bench.out).into_iter();
        begun.any(|(_, what)| what.promotion().is_some())
    };
    let answers = bench.beats();
    bench.granted(answers, primary(2));
    while !promotes(&bench) {
        bench.now = bench.now.after(Millis(1));
        bench.tell(AgentInput::Tick);
        if bench.now == bench.beaten_at {
            let answers = bench.beat().sequence;
            bench.granted(answers, primary(2));
        }
        assert!(bench.now.since(pledged) < Millis(1_200));
    }
    // The agent adds 1% for clock drift, and rounds up.
    let waited = bench.now.since(pledged);
    assert!(waited >= Millis(1_012), "{waited}");
}

/// Otherwise a non-member could block every failover with two small messages.
#[test]
fn an_agent_pledges_only_to_the_primary_of_the_latest_directive() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    let (id, _) = one(&bench.granted(answers, replica(4)));
    bench.conclude(id, Ok(proof()));
    let non_member = Member {
        node: NodeId(999),
        incarnation: Incarnation(1),
    };
    let earlier_life = Member {
        incarnation: Incarnation(0),
        ..other()
    };
    let lease = Millis(1_000);
    for (epoch, leaseholder, lasting) in [
        (4, non_member, lease),
        (4, earlier_life, lease),
        (3, other(), lease),
        (5, other(), lease),
        (1_004, non_member, Millis(60_000)),
        (4, other(), Millis(1_001)),
    ] {
        let pledged = bench.pledges_for(epoch, leaseholder, lasting);
        assert!(!pledged, "epoch {epoch}, {leaseholder}, {lasting}");
    }
    let answers = bench.beats();
    let out = bench.granted(answers, primary(5));
    assert!(one(&out).1.promotion().is_some(), "it is free");
}

#[test]
fn a_restarted_agent_pledges_to_the_saved_primary() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    bench.granted(answers, standby(1));
    let mut next = Bench::with(Some(bench.kept()));
    assert!(next.pledges(1), "the servers may be gone");
    let non_member = Member {
        node: NodeId(999),
        ..other()
    };
    assert!(!next.pledges_for(1, non_member, Millis(1_000)));
}

#[test]
fn a_pledge_outlives_the_agent() {
    let mut bench = Bench::new();
    let answers = bench.beats();
    bench.granted(answers, standby(1));
    assert!(bench.pledges(1));
    let mut next = Bench::with(Some(bench.kept()));
    next.now = bench.now;
    let answers = next.beats();
    let out = next.granted(answers, primary(2));
    assert_eq!(requests(&out), []);
}

/// What an agent saves that is started at `now`, and no longer has the service.
fn saved_without_the_service(start: Start, now: Moment) -> PersistentState {
    let start = Start {
        services: vec![ServiceName::new("another").expect("a valid name")],
        ..start
    };
    let mut out = Vec::new();
    Agent::new(start, now).handle(now, AgentInput::Tick, &mut out);
    let Some(AgentOutput::Persist(kept)) = out.into_iter().next() else {
        panic!("the agent must save its state first");
    };
    kept
}

#[test]
fn a_pledge_outlives_an_agent_that_ran_without_the_service() {
    let mut bench = Bench::new();
    bench.direct(standby(1));
    assert!(bench.pledges(1));
    let restarted = start(Some(bench.kept()), PersistentState::default());
    let booted = start(None, bench.kept());
    for between in [restarted, booted] {
        let mut next = Bench::with(Some(saved_without_the_service(between, bench.now)));
        next.now = bench.now;
        assert_eq!(requests(&next.direct(primary(2))), []);
        next.pass(1_050);
        next.beats();
        assert!(one(&next.direct(primary(2))).1.promotion().is_some());
    }
}

/// A running primary would be fenced at its adoption if its agent had to wait.
#[test]
fn a_service_whose_pledge_has_ended_is_forgotten_and_may_be_promoted_at_once() {
    let mut bench = Bench::new();
    bench.direct(standby(1));
    assert!(bench.pledges(1));
    let ended = bench.kept().services[&service()].pledged_until;
    let between = start(Some(bench.kept()), PersistentState::default());
    let kept = saved_without_the_service(between, ended);
    assert!(!kept.services.contains_key(&service()));
    Bench::with(Some(kept)).promoted(1);
}

#[test]
fn a_long_pledge_can_be_renewed_only_while_it_runs() {
    let long = Millis(3_000);
    for (micros_left, is_renewed) in [(1_000_000, true), (1, true), (0, false)] {
        let mut bench = Bench::new();
        let mut grant = bench.grant(bench.beat().sequence, standby(1));
        grant.pledge_max = long;
        bench.tell(AgentInput::Granted(grant));
        assert!(bench.pledges_for(1, other(), long));
        let end = bench.kept().services[&service()].pledged_until;
        bench.now = Moment(end.0 - micros_left);
        grant_for(&mut bench, Millis(1_000), standby(1));
        assert_eq!(bench.pledges_for(1, other(), long), is_renewed);
    }
}

/// The restarted agent asks the saved members, under the saved rules.
#[test]
fn a_restarted_agent_keeps_serving_on_pledges() {
    let mut bench = Bench::new();
    bench.promoted(1);
    let kept = bench.kept();
    for (control_loss, goes_on) in [(ControlLoss::Pledge, true), (ControlLoss::Fence, false)] {
        let rules = kept.rules.map(|rules| PersistentRules {
            control_loss,
            ..rules
        });
        assert!(rules.is_some());
        let mut next = Bench::blind(Some(PersistentState {
            rules,
            ..kept.clone()
        }));
        next.now = bench.now;
        let asked = asked(&next.pass(550));
        let whom: Vec<NodeId> = asked.iter().map(|(_, node)| *node).take(2).collect();
        for (request, node) in asked {
            answers(&mut next, request, node.0, true);
        }
        next.pass(600);
        let both = [NodeId(2), NodeId(3)];
        assert_eq!(whom, if goes_on { both.to_vec() } else { vec![] });
        assert_eq!(next.believes(), goes_on.then_some(1));
    }
}

/// All servers may die just after a new leader has begun, before that leader has heard all agents.
#[test]
fn a_new_leader_that_has_not_heard_an_agent_yet_does_not_stop_the_primary() {
    let unheard = |incarnation| {
        let mut directive = primary(1);
        if let DesiredRole::Primary { members, .. } = &mut directive.wanted {
            let pledger = members.get_mut(&NodeId(3)).unwrap();
            pledger.agent = None;
            pledger.incarnation = Incarnation(incarnation);
        }
        directive
    };
    for (incarnation, whom) in [(1, vec![NodeId(2), NodeId(3)]), (2, vec![])] {
        let mut bench = Bench::new();
        bench.promoted(1);
        let answers = bench.beats();
        bench.granted(answers, unheard(incarnation));
        let asked = asked(&bench.pass(550));
        let asked: Vec<NodeId> = asked.iter().map(|(_, node)| *node).take(2).collect();
        assert_eq!(asked, whom, "incarnation {incarnation}");
    }
}

/// Only a primary's agent saves the possible successors, and only if it can ask all of them.
#[test]
fn only_the_agent_of_a_primary_saves_whom_to_ask_for_pledges() {
    let mut bench = Bench::new();
    bench.promoted(1);
    assert_eq!(bench.kept().pledgers.len(), 1);
    let answers = bench.beats();
    let mut alone = primary(1);
    if let DesiredRole::Primary { members, .. } = &mut alone.wanted {
        let pledger = members.get_mut(&NodeId(3)).unwrap();
        pledger.agent = None;
        pledger.incarnation = Incarnation(2);
    }
    bench.granted(answers, alone);
    assert_eq!(bench.kept().pledgers.len(), 0);
    let answers = bench.beats();
    bench.granted(answers, primary(1));
    assert_eq!(bench.kept().pledgers.len(), 1);
    let answers = bench.beats();
    bench.granted(answers, standby(1));
    assert_eq!(bench.kept().pledgers.len(), 0);
}

/// A machine that was just booted does not know what it pledged before.
#[test]
fn after_a_boot_the_agent_refuses_promotion_while_a_pledge_may_last() {
    let mut bench = Bench::with(None);
    for _ in 0..10 {
        let answers = bench.beats();
        let out = bench.granted(answers, primary(2));
        assert_eq!(requests(&out), []);
    }
    bench.pass(150);
    let answers = bench.beats();
    let out = bench.granted(answers, primary(2));
    assert!(one(&out).1.promotion().is_some());
}

/// Servers that were restored from an older backup tell the booted node a shorter lease.
#[test]
fn after_a_boot_the_agent_waits_for_the_longest_pledge_that_it_may_have_given() {
    let mut before = Bench::new();
    let answers = before.beats();
    let mut grant = before.grant(answers, standby(1));
    grant.pledge_max = Millis(3_000);
    before.tell(tenure_core::failover::agent::AgentInput::Granted(grant));
    let mut bench = Bench::booted(before.kept());
    for (span, promotions) in [(2_900, 0), (600, 1)] {
        bench.pass(span);
        let answers = bench.beats();
        let out = bench.granted(answers, primary(2));
        assert_eq!(requests(&out).len(), promotions);
    }
}

#[test]
fn an_agent_refuses_a_pledge_that_its_directive_does_not_allow() {
    let mut bench = Bench::new();
    assert!(!bench.pledges(1), "no directive named the service");
    let answers = bench.beats();
    bench.granted(answers, standby(2));
    assert!(!bench.pledges(1), "it knows of a later epoch");
    assert!(bench.pledges(2));
    bench.see(running(1, Observed::Following { linked: false }));
    bench.pass(1_100);
    bench.promoted(3);
    assert!(!bench.pledges(3), "it is primary itself");
}
