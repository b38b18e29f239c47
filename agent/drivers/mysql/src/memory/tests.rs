//! Each test gives the memory the answers of a MariaDB, and checks what it concludes.

use tenure_agent::driver::rejoin::{COPY, RejoinPermission};
use tenure_agent::driver::{InstanceAt, LongStepState};
use tenure_core::failover::store::Intent;

use super::*;
use crate::answers::{Answers, CopyFiles, ObservedAnswers, Question, ServerAnswers};
use crate::facts::{Aside, Reading, Role};

fn endpoint() -> Endpoint {
    Endpoint::new("db-1:1").unwrap()
}

/// The memory of a replica, after one observation at this position.
fn replica(done: &str) -> (Memory, Facts) {
    let instance = InstanceAt {
        service: "sql".parse().unwrap(),
        endpoint: endpoint(),
        directory: "/nowhere".into(),
    };
    let table = "password = 'a'\nreclone = ['copy']".parse().unwrap();
    let settings = Arc::new(Settings::parse(&instance, table).unwrap());
    let notes = Notes {
        role: Some(Role::Replica),
        ..Notes::default()
    };
    let mut memory = Memory::new(settings, &endpoint(), notes);
    let (facts, _) = observe(&mut memory, done, LongStepState::Idle, Moment(0));
    (memory, facts)
}

/// The facts of a read-only server at this position, and the questions that they raise.
fn observe(
    memory: &mut Memory,
    done: &str,
    copier: LongStepState<Endpoint, ()>,
    now: Moment,
) -> (Facts, Vec<Question>) {
    let values = Row::of(&[("read_only", "1"), ("done", done)]);
    let epoch = Row::of(&[("epoch", "1"), ("began", "0"), ("gtids", "")]);
    let rows = vec![vec![], vec![values], vec![], vec![epoch]];
    let server = ServerAnswers::Observed(Box::new(ObservedAnswers {
        own: Status::read(Dialect::MariaDb, &rows).unwrap(),
        new_process: memory
            .notes
            .runs
            .process()
            .is_none()
            .then(|| "first".to_owned()),
        is_log_closed: false,
        primary_gtids: None,
        copy_files: CopyFiles::default(),
        overdue_write: None,
        write_waits_for_replicas: false,
        since_cut_off: None,
    }));
    let mut inquiry = memory.interpret(Answers { copier, server }, now);
    let asked = std::iter::from_fn(|| Some(inquiry.next_question()?.0)).collect();
    let Reading::Running(facts) = inquiry.into_reading() else {
        panic!("the server has answered");
    };
    (*facts, asked)
}

#[test]
fn gtids_that_shrink_begin_a_new_run_unless_the_agents_copy_has_dropped_them() {
    let (mut memory, before) = replica("0-1-9");
    let (after, _) = observe(&mut memory, "", LongStepState::Idle, Moment(1));
    assert_eq!(after.notes.suspicion, Some(Suspicion::Shrunk));
    assert_ne!(after.notes.runs.number(), before.notes.runs.number());

    let (mut memory, facts) = replica("0-1-9");
    let begun = Intent {
        what: COPY.to_owned(),
        why: String::new(),
        detail: String::new(),
    };
    let permit = RejoinPermission::to_finish(&begun)
        .plan(|permit| permit)
        .step;
    memory.prepare_copy(facts.copy_note(&facts.own, Aside::Old), &permit, None);
    memory.copy_began(&facts, &endpoint(), Moment(1));
    let failed = LongStepState::Failed {
        key: endpoint(),
        error: StoreError::Blocked("the donor is gone".to_owned()),
        is_retry_due: false,
    };
    let (after, _) = observe(&mut memory, "", failed, Moment(2));
    assert_eq!(after.notes.suspicion, None);
    assert!(after.has_unfinished_copy());
}

#[test]
fn periodic_checks_wait_for_a_new_role_but_not_for_a_repeated_request() {
    let (mut memory, _) = replica("0-1-9");
    let mut checks_at = |ms| {
        let now = Moment(0).after(Millis(ms));
        memory.note_goal(&Goal::Idle, Aspect::Role, now);
        let (_, asked) = observe(&mut memory, "0-1-9", LongStepState::Idle, now);
        let is_periodic = |question: &&Question| {
            matches!(
                question,
                Question::Accounts | Question::ConnectionUse | Question::Logins
            )
        };
        asked.iter().filter(is_periodic).count()
    };
    assert_eq!([5_000, 5_200, 5_300].map(&mut checks_at), [0, 0, 3]);
}
