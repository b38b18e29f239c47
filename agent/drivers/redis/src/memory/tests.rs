//! What the simulation cannot show: which questions a reading asks, and what it leaves out.

use tenure_agent::driver::LongStepState;
use tenure_agent::driver::health::ProbeStatus;
use tenure_agent::driver::runs::RunRecord;
use tenure_agent::driver::settings::OnDiverged;
use tenure_agent::driver::shell::DriverMemory as _;
use tenure_client::store::{Purpose, StoreError};
use tenure_core::failover::store::{Acks, PrimaryGoal, ReplicaKind};
use tenure_core::values::NodeId;

use super::*;
use crate::facts::answers::{Answers, Background, Findings, Question, Reply};
use crate::facts::info::Replication;
use crate::facts::notes::{Followed, Role};
use crate::facts::status::Status;
use crate::plan::Step;

const START: Moment = Moment(0);
const PRIMARY: &str = "role:master\nmaster_replid:a\nmaster_repl_offset:100\n";

fn endpoint(host: &str) -> Endpoint {
    Endpoint::new(&format!("{host}:1")).unwrap()
}

fn replica(link: &str, offset: u64) -> String {
    format!(
        "role:slave\nmaster_host:old\nmaster_port:1\nmaster_link_status:{link}\nmaster_replid:a\n\
         slave_repl_offset:{offset}\n"
    )
}

/// The first answers of the process `run`, with this section `replication` of `INFO`.
fn answers(run: &str, replication: &str) -> Answers {
    let replication = Replication::read(replication).unwrap();
    let count = match replication.upstream {
        Some(_) => crate::facts::FENCED,
        None => "1",
    };
    let config = [
        ("min-replicas-to-write", count),
        ("replica-read-only", "yes"),
    ];
    let own = Status {
        process: Process {
            run: run.to_owned(),
            ..Process::default()
        },
        replication,
        persistence: Default::default(),
        memory: Default::default(),
        keys: 5,
        rejected: 0,
        dropped_keys: 0,
        is_failing_over: false,
        is_probed: false,
        lacks_probe: false,
        test_write: None,
        link: String::new(),
        link_silent_s: 0,
        config: config.map(|(name, value)| (name, value.to_owned())).into(),
    };
    let background = Background {
        saving: LongStepState::Idle,
        comparing: LongStepState::Idle,
        to_depose: None,
        may_relink: true,
        probe: ProbeStatus::default(),
    };
    Answers::new(own, background)
}

/// A replica of `old` in epoch 1, which was observed at offset 100.
fn following() -> (Memory, Facts) {
    let settings = PlanSettings {
        endpoint: endpoint("own"),
        announced: ("own".to_owned(), 1),
        shared_user: None,
        max_lag_s: 3,
        link_within: Duration::from_millis(100),
        on_diverged: OnDiverged::SaveAndResync,
        save_dir: String::new(),
    };
    let mut runs = RunRecord::default();
    runs.see_process("1", true);
    let notes = Notes {
        runs,
        role: Some(Role::Replica),
        followed: Some(Followed {
            epoch: Epoch(1),
            primary: endpoint("old"),
            run: "p".to_owned(),
        }),
        ..Notes::default()
    };
    let mut memory = Memory::new(settings, notes);
    let first = answers("1", &replica("up", 100));
    let facts = memory.interpret(Purpose::Observation, first, START);
    (memory, facts.unwrap())
}

/// That replica after its promotion, while its writers wait for the member `other`.
fn promoted() -> Memory {
    let (mut memory, facts) = following();
    let (epoch, acks) = (Epoch(2), 1);
    memory.begin_step(&Step::Promote { epoch, acks }, &facts, START);
    let goal = Goal::Primary(PrimaryGoal {
        epoch,
        acks: Acks::WaitFor(acks),
        members: [(NodeId(2), endpoint("other"))].into(),
        pause: None,
    });
    memory.note_goal(&goal, Aspect::Members);
    memory
}

/// The round trips of an observation after its first.
fn further_questions(memory: &Memory, mut answers: Answers, now: Moment) -> Vec<&'static str> {
    let mut asked = Vec::new();
    while let Some(question) = memory.next_question(Purpose::Observation, &answers, now) {
        if let Question::Checks(order) = question {
            answers.findings = Some(Findings::default());
            asked.extend((!order.is_urgent).then_some("checks"));
        } else {
            assert_eq!(question, Question::Replicas);
            answers.replicas = Reply::Failed;
            asked.push("replicas");
        }
    }
    asked
}

#[test]
fn while_writers_wait_only_a_non_member_costs_another_round_trip() {
    let memory = promoted();
    let with = |host: &str| answers("1", &format!("{PRIMARY}slave0:ip={host},port=1,offset=1"));
    let late = START.after(Pause::WaitingForReplicas.time_limit().into());
    for (answers, now, expected) in [
        (answers("1", PRIMARY), START, &[][..]),
        (with("other"), START, &[]),
        (with("foreign"), START, &["replicas"]),
        (answers("1", PRIMARY), late, &["replicas", "checks"]),
    ] {
        assert_eq!(further_questions(&memory, answers, now), expected);
    }
}

#[test]
fn nothing_delays_the_fence_of_a_restarted_process() {
    let (mut memory, _) = following();
    let restarted = answers("2", PRIMARY);
    assert!(further_questions(&memory, restarted.clone(), START).is_empty());
    memory.take_effects();
    let facts = memory.interpret(Purpose::Observation, restarted, START);
    assert!(facts.unwrap().is_fence_due);
    assert_eq!(
        memory.take_effects(),
        [Effect::ForgetTail, Effect::WatchProcess]
    );
}

#[test]
fn a_loss_counts_although_the_primary_does_not_answer() {
    let (mut memory, _) = following();
    let before = memory.run_number();
    let goal = Goal::Replica {
        epoch: Epoch(1),
        primary: endpoint("old"),
        kind: ReplicaKind::Member,
    };
    let answers = Answers {
        primary: Some(Err(StoreError::Blocked("no answer".to_owned()))),
        ..answers("1", &replica("down", 50))
    };
    let facts = memory.interpret(Purpose::Goal(&goal, Aspect::Role), answers, START);
    assert!(facts.is_err());
    assert_eq!(memory.notes().runs.number(), before.wrapping_add(1));
}

#[test]
fn a_test_write_that_waits_in_the_agents_own_pause_is_no_stall() {
    let mut memory = promoted();
    let mut stalled = answers("1", PRIMARY);
    stalled.background.probe.stalled = Millis(300);
    for (now, expected) in [
        (START, Millis(0)),
        (START.after(Millis(5_000)), Millis(300)),
    ] {
        let facts = memory.interpret(Purpose::Observation, stalled.clone(), now);
        assert_eq!(
            memory.report_running(&facts.unwrap(), now).stalled,
            expected
        );
    }
}
