//! Tests of `choose`, as tables.

mod blockers;
mod enumeration;
mod restarted;

use super::*;
use crate::failover::decision::{BlockerKind, Missing, ProofGap, Unusable};
use crate::records::{Account, Cause, FenceProof, Health, Mode, Timeline};
use crate::values::position::tests::position;
use crate::values::{Epoch, HistoryId, Incarnation, Member, Note, Revision, ServiceName};

fn word<T, E: std::fmt::Debug>(new: impl FnOnce(&str) -> Result<T, E>, text: &str) -> T {
    new(text).expect("a valid name")
}

/// The identity with which each member has joined.
const DATA: DataId = DataId(1);
/// What an instance reports once its data may have lost something.
const OTHER_DATA: Option<DataId> = Some(DataId(2));

fn at_most(max_loss: u64) -> Mode {
    let max_loss = Some(max_loss);
    Mode::Asynchronous { max_loss }
}

const FAILING: PassedOver = PassedOver::Unhealthy {
    health: Health::Failing,
};

fn pinned() -> PassedOver {
    let reason = word(Note::new, "fan");
    PassedOver::PinnedDown { reason }
}

/// A default candidate: healthy, and at offset 100 of history `h`.
fn candidate(node: u64) -> Candidate {
    Candidate {
        node: NodeId(node),
        name: word(NodeName::new, &format!("n{node}")),
        zone: None,
        preference: 100,
        load: 0,
        leaves: false,
        lags: false,
        differs: false,
        release: (0, 0),
        position: at("h", 100),
        test_write: None,
        answered: true,
        data: Some(DATA),
        is_volatile: false,
        failed_in: None,
        unfit: None,
        is_cut_short: false,
        has_reported: true,
        is_locked: false,
    }
}

fn at(history: &str, offset: u64) -> Position {
    Position::at(word(HistoryId::new, history), offset)
}

fn set(of: &[u64]) -> BTreeSet<NodeId> {
    of.iter().copied().map(NodeId).collect()
}

/// An assignment with its primary on node 1. `in_sync` names the other in-sync nodes.
fn assignment(in_sync: &[u64], syncing: &[u64]) -> Assignment {
    let primary = Member {
        node: NodeId(1),
        incarnation: Incarnation(1),
    };
    let name = word(ServiceName::new, "db");
    Assignment {
        primary: Some(primary),
        epoch: Epoch(1),
        in_sync: set(in_sync).into_iter().chain([NodeId(1)]).collect(),
        syncing: set(syncing),
        identities: [&[1], in_sync, syncing]
            .concat()
            .into_iter()
            .map(|node| (NodeId(node), DATA.into()))
            .collect(),
        ..Assignment::vacant(name, Revision(1))
    }
}

/// The input of a decision. By default nodes 2, 3 and 4 are in sync, one must have each write, and
/// nothing may be lost.
struct Message {
    assignment: Assignment,
    mode: Mode,
    /// The acknowledgements in force, unless the mode is asynchronous.
    acks: u32,
    best_survivor: bool,
    primary: Position,
    bounds_loss: bool,
    primary_wrote_alone: bool,
    avoid: Option<&'static str>,
    only: Option<u64>,
    intended: Option<u64>,
    lossless: bool,
    candidates: Vec<Candidate>,
}

fn message() -> Message {
    Message {
        assignment: assignment(&[2, 3, 4], &[]),
        mode: Mode::STRICT,
        acks: 1,
        best_survivor: true,
        primary: at("h", 100),
        bounds_loss: true,
        primary_wrote_alone: false,
        avoid: None,
        only: None,
        intended: None,
        lossless: false,
        candidates: [2, 3, 4].map(candidate).into(),
    }
}

impl Message {
    fn of(&mut self, node: u64) -> &mut Candidate {
        let mut all = self.candidates.iter_mut();
        let found = all.find(|candidate| candidate.node == NodeId(node));
        found.expect("the node is a candidate")
    }

    fn choose(&self) -> Result<FailoverDecision, Blocker> {
        choose(&self.input(&self.logged()))
    }

    fn logged(&self) -> Assignment {
        let acks = if self.mode.acks() == 0 { 0 } else { self.acks };
        Assignment {
            acks,
            ..self.assignment.clone()
        }
    }

    /// What the receipt would say about these candidates.
    fn account(&self, considered: Vec<Considered>) -> Account {
        Account {
            cause: Cause::Exited,
            fence: FenceProof::Exited,
            completeness: Completeness::Unknown,
            evidence: Vec::new(),
            considered,
            timeline: Timeline::new(),
            old_primary: self.primary.clone(),
        }
    }

    fn input<'a>(&self, assignment: &'a Assignment) -> FailoverInput<'a> {
        let policy = PrimaryPolicy {
            mode: self.mode,
            best_survivor: self.best_survivor,
            replicas: 3,
            ..PrimaryPolicy::default()
        };
        FailoverInput {
            assignment,
            policy,
            primary: self.primary.clone(),
            bounds_loss: self.bounds_loss,
            primary_wrote_alone: self.primary_wrote_alone,
            chosen_at: Position::Unknown,
            avoid: self.avoid.map(|zone| word(Zone::new, zone)),
            only: self.only.map(NodeId),
            intended: self.intended.map(NodeId),
            permission: match self.lossless {
                true => Permission::None,
                false => self.mode.permission(),
            },
            candidates: self.candidates.clone(),
            removed: Default::default(),
        }
    }
}

type Change = fn(&mut Message);

fn changed(change: Change) -> Message {
    let mut message = message();
    change(&mut message);
    message
}

fn zones(message: &mut Message, of: [&str; 3]) {
    for (candidate, zone) in message.candidates.iter_mut().zip(of) {
        candidate.zone = Some(word(Zone::new, zone));
    }
}

#[test]
fn a_replica_with_other_rows_comes_last_among_those_with_the_latest_writes() {
    let mut message = changed(|message| {
        (message.of(2).differs, message.of(2).preference) = (true, 900);
        message.intended = Some(2);
    });
    assert_eq!(message.choose().expect("a successor").to, NodeId(3));
    message.of(2).position = at("h", 101);
    assert_eq!(message.choose().expect("a successor").to, NodeId(2));
}

/// Each row adds a difference of higher priority than the previous row's, and that difference
/// decides.
#[test]
fn the_order_is_data_then_fitness_zone_preference_load_and_name() {
    let rows: [(&str, u64, Change); 14] = [
        ("all alike: the name", 2, |_| ()),
        ("the load before the name", 3, |message| {
            (message.of(2).load, message.of(3).load, message.of(4).load) = (9, 1, 5);
        }),
        ("the oldest release before the load", 3, |message| {
            (
                message.of(2).release,
                message.of(3).release,
                message.of(4).release,
            ) = ((8, 4), (8, 0), (9, 0));
            message.of(3).load = 99;
        }),
        ("the preference before release and load", 4, |message| {
            message.of(4).release = (9, 0);
            (message.of(2).load, message.of(4).load) = (1, 99);
            message.of(4).preference = 101;
        }),
        ("no recent failure before the preference", 3, |message| {
            (message.of(2).failed_in, message.of(2).preference) = (Some(Epoch(1)), 900);
        }),
        ("the failure that is longest ago", 4, |message| {
            for (node, epoch) in [(2, 3), (3, 2), (4, 1)] {
                message.of(node).failed_in = Some(Epoch(epoch));
            }
        }),
        ("another zone before the preference", 3, |message| {
            zones(message, ["a", "b", "a"]);
            (message.avoid, message.of(4).preference) = (Some("a"), 900);
        }),
        ("no zone is avoided where none was lost", 4, |message| {
            zones(message, ["a", "b", "a"]);
            message.of(4).preference = 900;
        }),
        ("the target of a switchover before the zone", 4, |message| {
            zones(message, ["a", "b", "a"]);
            (message.avoid, message.intended) = (Some("a"), Some(4));
        }),
        ("fitness before the zone", 2, |message| {
            zones(message, ["a", "b", "a"]);
            message.avoid = Some("a");
            message.of(3).unfit = Some(pinned());
        }),
        ("data before the zone", 4, |message| {
            zones(message, ["b", "b", "a"]);
            (message.avoid, message.of(4).position) = (Some("a"), at("h", 101));
        }),
        ("data before the preference", 3, |message| {
            (message.of(2).preference, message.of(4).preference) = (900, 900);
            message.of(3).position = at("h", 101);
        }),
        (
            "among equals, a candidate that counts for the proof",
            3,
            |message| {
                (message.acks, message.of(2).data) = (2, OTHER_DATA);
            },
        ),
        ("the one that was named", 4, |message| {
            message.only = Some(4)
        }),
    ];
    for (label, wanted, change) in rows {
        let choice = changed(change).choose();
        let choice = choice.unwrap_or_else(|blocker| panic!("{label}: {blocker}"));
        assert_eq!(choice.to, NodeId(wanted), "{label}");
        let proven = matches!(choice.completeness, Completeness::Proven { .. });
        assert!(proven, "{label}: {}", choice.completeness);
    }
}

/// Data also come first where completeness is not proven.
#[test]
fn data_come_first_where_loss_is_allowed() {
    let message = changed(|message| {
        (message.mode, message.assignment) = (Mode::ASYNCHRONOUS, assignment(&[5], &[2, 3, 4]));
        zones(message, ["a", "b", "b"]);
        message.avoid = Some("a");
        (message.of(3).preference, message.of(4).load) = (900, 0);
        (message.of(2).position, message.of(2).load) = (at("h", 101), 99);
    });
    let choice = message.choose().unwrap();
    assert_eq!(choice.to, NodeId(2));
    assert!(!choice.completeness.is_lossless());
}

#[test]
fn replicas_at_the_chosen_position_stay_in_sync() {
    let choice = changed(|message| {
        message.of(3).position = at("h", 99);
        message.of(4).unfit = Some(FAILING);
    });
    let choice = choice.choose().unwrap();
    assert_eq!((choice.to, choice.equals), (NodeId(2), set(&[2, 4])));
    let heard = set(&[2, 3, 4]);
    assert_eq!(choice.completeness, Completeness::Proven { heard });
}

/// The receipt says why each candidate was passed over, in the order of preference.
#[test]
fn every_candidate_gets_an_outcome() {
    let message = changed(|message| {
        message.mode = Mode::ASYNCHRONOUS;
        message.assignment = assignment(&[2, 3, 4], &[7]);
        message.candidates.extend([5, 6, 7, 8].map(candidate));
        message.of(2).position = at("h", 101);
        message.of(2).unfit = Some(FAILING);
        message.of(4).position = at("h", 93);
        message.of(5).answered = false;
        message.of(6).position = at("g", 500);
        message.of(7).data = OTHER_DATA;
        message.of(8).position = Position::Unknown;
    });
    let choice = message.choose().unwrap();
    let said = choice.considered.into_iter();
    let said: Vec<_> = said.map(|row| (row.node.0, row.passed_over)).collect();
    assert_eq!(
        said,
        [
            (2, Some(FAILING)),
            (3, None),
            (7, Some(PassedOver::Restarted)),
            (4, Some(PassedOver::Behind { by: 7 })),
            (8, Some(PassedOver::NoPosition)),
            (6, Some(PassedOver::OtherHistory)),
            (5, Some(PassedOver::NoAnswer))
        ]
    );
    let named = changed(|message| {
        (message.only, message.mode) = (Some(3), Mode::ASYNCHRONOUS);
        message.of(2).position = at("h", 104);
    });
    let choice = named.choose().unwrap();
    let said = choice.considered.into_iter();
    let said: Vec<_> = said.map(|row| row.passed_over).collect();
    let ahead = PassedOver::AheadButNotNamed { by: 4 };
    assert_eq!(said, [Some(ahead), None, Some(PassedOver::LessPreferred)]);
}

/// One case in each mode: only n2 answered, and it lacks 7 of the last known position.
#[test]
fn a_permitted_loss_says_how_much() {
    let heard_from_one: Change = |message| {
        message.of(3).answered = false;
        message.of(4).answered = false;
        message.of(2).position = at("h", 93);
    };
    type Row = (Mode, Change, Option<Completeness>);
    let rows: [Row; 10] = [
        (Mode::STRICT, |_| (), None),
        (at_most(6), |_| (), None),
        (at_most(7), |_| (), Some(Completeness::Bounded { lacks: 7 })),
        (
            Mode::ASYNCHRONOUS,
            |_| (),
            Some(Completeness::Bounded { lacks: 7 }),
        ),
        (at_most(7), |message| message.bounds_loss = false, None),
        (
            at_most(7),
            |message| message.primary_wrote_alone = true,
            None,
        ),
        (
            Mode::ASYNCHRONOUS,
            |message| message.bounds_loss = false,
            Some(Completeness::Unknown),
        ),
        (at_most(7), |message| message.lossless = true, None),
        (Mode::ASYNCHRONOUS, |message| message.lossless = true, None),
        // A position in another history gives no bound.
        (
            Mode::ASYNCHRONOUS,
            |message| message.primary = at("g", 100),
            Some(Completeness::Unknown),
        ),
    ];
    for (mode, change, wanted) in rows {
        let mut message = changed(heard_from_one);
        message.mode = mode;
        change(&mut message);
        let decided = message.choose();
        assert_eq!(
            decided.as_ref().err().map(|blocker| blocker.kind()),
            match wanted {
                Some(_) => None,
                None => Some(BlockerKind::NotProven),
            }
        );
        assert_eq!(
            decided.ok().map(|choice| choice.completeness),
            wanted,
            "{mode}"
        );
    }
}

/// A restarted candidate proves nothing, even if it is ahead. If the others prove that they have
/// everything, its extra writes were never acknowledged.
#[test]
fn a_restarted_replica_proves_nothing_and_blocks_nothing() {
    let message = changed(|message| {
        message.acks = 2;
        message.of(2).data = OTHER_DATA;
        message.of(2).position = at("h", 107);
    });
    let choice = message.choose().unwrap();
    assert_eq!(choice.to, NodeId(3));
    let heard = set(&[3, 4]);
    assert_eq!(choice.completeness, Completeness::Proven { heard });
    let alone = changed(|message| {
        message.assignment = assignment(&[2], &[]);
        message.candidates.truncate(1);
        message.of(2).data = OTHER_DATA;
    });
    let blocker = alone.choose().unwrap_err();
    let gap = blockers::one_too_few(0, "n2", Unusable::Restarted);
    assert_eq!(blocker, blockers::unproven(gap, Mode::STRICT));
}

#[test]
fn offsets_of_other_histories_do_not_compare() {
    let stale = changed(|message| (message.acks, message.of(4).position) = (2, at("g", 900)));
    let choice = stale.choose().unwrap();
    assert_eq!((choice.to, choice.equals), (NodeId(2), set(&[2, 3])));
    // If the old primary's history is unknown, candidates that agree on one history are compared.
    let agreed = changed(|message| {
        message.primary = Position::Unknown;
        message.of(3).position = at("h", 103);
    });
    assert_eq!(agreed.choose().unwrap().to, NodeId(3));
    // Candidates that agree prove nothing if their history is not an ancestor of the old primary's.
    let foreign = changed(|message| message.primary = at("later", 200));
    assert_eq!(foreign.choose().unwrap_err().kind(), BlockerKind::NotProven);
    let ancestor = changed(|message| message.primary = position("later:200 h:100"));
    assert!(ancestor.choose().unwrap().completeness.is_lossless());
}

/// A Redis replica names its new primary's history as soon as it attaches, however far behind it
/// is.
#[test]
fn a_replica_in_the_newer_history_may_have_less() {
    let input = changed(|message| {
        message.primary = position("b:426999 a:426912");
        message.of(2).position = position("b:472 a:472");
        message.of(3).position = position("a:426912");
        message.of(4).position = position("a:300");
    });
    let choice = input.choose().unwrap();
    assert_eq!(choice.to, NodeId(3));
    assert!(choice.completeness.is_lossless());
}

/// After a power cut, each instance is in a history of its own, at offset 0. Only a dead node still
/// has a high offset.
#[test]
fn where_positions_do_not_compare_the_latest_test_write_wins() {
    let input = changed(|message| {
        (message.mode, message.primary) = (Mode::ASYNCHRONOUS, Position::Unknown);
        for (node, at, epoch) in [(2, "a:9000", 1), (3, "x:0", 2), (4, "y:0", 2)] {
            let candidate = message.of(node);
            (candidate.position, candidate.data) = (position(at), OTHER_DATA);
            candidate.test_write = Some(TestWrite {
                epoch: Epoch(epoch),
                number: node,
            });
        }
    });
    assert_eq!(input.choose().unwrap().to, NodeId(4));
}

#[test]
fn an_instance_that_was_dropped_comes_after_a_member_without_a_position() {
    let input = changed(|message| {
        (message.mode, message.assignment) = (Mode::ASYNCHRONOUS, assignment(&[3], &[]));
        message.candidates.truncate(2);
        (message.of(2).position, message.of(3).position) = (at("h", 5), Position::Unknown);
    });
    assert_eq!(input.choose().unwrap().to, NodeId(3));
}

#[test]
fn a_candidate_without_a_bound_does_not_block_one_within_the_bound() {
    let input = changed(|message| {
        message.mode = at_most(10);
        for (node, at, number) in [(2, "x:0", 9), (3, "h:95", 8), (4, "h:50", 4)] {
            let candidate = message.of(node);
            candidate.position = position(at);
            candidate.data = if node == 2 { OTHER_DATA } else { Some(DATA) };
            candidate.test_write = Some(TestWrite {
                epoch: Epoch(1),
                number,
            });
        }
    });
    let choice = input.choose().unwrap();
    assert_eq!(
        (choice.to, choice.completeness),
        (NodeId(3), Completeness::Bounded { lacks: 5 })
    );
}

/// The primary has loaded its append-only file, which has writes after the test write that the
/// replica never got.
#[test]
fn with_the_same_test_write_a_restarted_primary_comes_before_a_replica_that_is_catching_up() {
    let input = changed(|message| {
        (message.mode, message.assignment) = (Mode::ASYNCHRONOUS, assignment(&[], &[2]));
        message.candidates = [1, 2].map(candidate).into();
        (message.of(1).position, message.of(1).data) = (at("x", 0), OTHER_DATA);
        message.of(2).position = at("h", 90);
        for candidate in &mut message.candidates {
            let (epoch, number) = (Epoch(1), 7);
            candidate.test_write = Some(TestWrite { epoch, number });
        }
    });
    assert_eq!(input.choose().unwrap().to, NodeId(1));
}

/// If loss is allowed and positions do not compare, a candidate that was in sync comes first.
#[test]
fn in_the_asynchronous_mode_the_best_history_is_followed() {
    let message = |change: Change| {
        let mut message = changed(|message| message.primary = Position::Unknown);
        message.mode = Mode::ASYNCHRONOUS;
        change(&mut message);
        message.choose().unwrap().to
    };
    // An offset in one history says nothing about another. Two replicas agree on `h`.
    let alone = message(|message| message.of(4).position = at("g", 101));
    assert_eq!(alone, NodeId(2));
    let in_sync = message(|message| {
        message.assignment = assignment(&[3], &[2, 4]);
        message.of(2).position = at("g", 900);
        message.of(4).position = at("g", 900);
    });
    assert_eq!(in_sync, NodeId(3));
    let restarted = message(|message| {
        message.assignment = assignment(&[3], &[2, 4]);
        message.of(3).data = OTHER_DATA;
        message.of(3).position = at("h", 0);
        message.of(4).position = at("g", 900);
    });
    assert_eq!(restarted, NodeId(2), "n2 has all that n3 has, and more");
}

#[test]
fn the_receipt_marks_restarted_candidates_and_has_room_for_the_last_of_many() {
    let mut message = Message {
        mode: Mode::ASYNCHRONOUS,
        assignment: assignment(&[2, 3, 99], &[]),
        only: Some(99),
        candidates: (2..=99).map(candidate).collect(),
        ..message()
    };
    message.of(99).data = OTHER_DATA;
    let rows = message.choose().unwrap().considered;
    assert_eq!(rows.len(), crate::values::limits::CONSIDERED_MAX);
    let restarted = rows.iter().filter(|row| row.restarted).map(|row| row.node);
    assert_eq!(Vec::from_iter(restarted), [NodeId(99)]);
}

#[test]
fn after_a_removal_without_a_barrier_no_replica_is_proven_complete() {
    let message = changed(|message| message.assignment = assignment(&[2, 3], &[4]).restated());
    assert_eq!(message.assignment, assignment(&[], &[2, 3, 4]));
    assert!(message.choose().is_err());
}

/// Until a copy has replaced its history, a newcomer has acknowledged nothing.
#[test]
fn a_newcomer_that_is_still_in_the_history_in_which_it_joined_blocks_no_proof() {
    for (joined_in, is_proven) in [("x:5", true), ("y:5", false), ("h:5", false)] {
        let mut message = changed(|message| message.assignment = assignment(&[2, 3], &[4]));
        let identity =
            crate::records::DataIdentity::joining(DATA, &position(joined_in), &message.primary);
        message.assignment.identities.insert(NodeId(4), identity);
        message.of(4).position = at("x", 9);
        assert_eq!(message.choose().is_ok(), is_proven, "{joined_in}");

        message.mode = Mode::ASYNCHRONOUS;
        let account = message.account(message.choose().unwrap().considered);
        let logged = Assignment {
            acks: 1,
            ..message.assignment
        };
        let is_accepted = crate::state::apply::proof::has_every_acknowledged_write(
            &logged,
            &Position::Unknown,
            &account,
            &set(&[2, 3, 4]),
            NodeId(2),
        );
        assert_eq!(is_accepted, is_proven, "{joined_in}");
    }
}
