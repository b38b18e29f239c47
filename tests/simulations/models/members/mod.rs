//! Model 1: members, acknowledgements and promotion, without clocks. It checks P2 to P6.
//!
//! This file has the state and the properties, and [`steps`] has the steps.
//!
//! The model does not rely on the fence. The old primary goes on taking writes until its successor
//! is committed, so only the survey keeps it from acknowledging them.

mod data;
mod decisions;
mod lock;
mod steps;

use crate::log::{Cluster, Log, Proposal};
use crate::rules::Rules;
use crate::search::{Memo, Readable};
use crate::set::{Element, Node, PerNode, Set, Write};
use data::{Data, Instance, Origins};
use decisions::{Answers, Change, Promotion, Receipt, Reports};
use lock::{LOCKED, LockHarm};
use stateright::{Model, Property};
use steps::Step;
use tenure_core::records::{Mode, PrimaryPolicy};

/// Changes of the members and of the leader are not bounded, and neither are void proposals.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    pub mode: Mode,
    pub nodes: u8,
    pub writes: u8,
    /// Restarts, rollbacks and replaced machines together.
    pub restarts: u8,
    /// A history ends when the last successor serves.
    pub promotions: u8,
    pub subject: Subject,
}

/// What a search has besides the members. All of it at once would make too many states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// Nothing. A copy that is no member and gives no answer does not exist for the leader.
    Proof,
    /// The bounds of dropped copies, and machines that are replaced.
    AbsentCopies,
    /// One replica's machine has the lock for patching.
    PatchLock,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct State {
    log: Log,
    origins: Origins,
    /// What the receipt of the present epoch says.
    receipt: Receipt,
    leader: Leader,
    /// A proposal that can still commit, although no leader waits for it.
    stray: Option<Entry>,

    primary: Primary,
    instances: PerNode<Instance>,
    /// An image of each machine, from before its present boot.
    images: PerNode<Instance>,
    /// The writes on the machines that were replaced.
    on_former_machines: Set<Write>,

    written: u8,
    restarts: u8,
    /// The acknowledged writes, without those that a receipt has given up.
    acknowledged: Set<Write>,
    /// The writes that a best survivor lacked, although its receipt denied that.
    concealed: Set<Write>,
    /// The acknowledged writes that a best survivor lacked, although an absent copy had them.
    abandoned: Set<Write>,
}

/// What the leader remembers. A new one starts without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Leader {
    barrier: Option<Barrier>,
    survey: Option<Survey>,
    /// The open `SetMembers`.
    change: Option<Proposal>,
    /// The open `Promote`, with the data of its successor.
    promotion: Option<(Promotion, Data)>,
}

/// A proposal that the log may commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Entry {
    SetMembers(Proposal),
    Promote(Promotion, Data),
}

/// The primary's position, with the orders and the identities under which it was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Barrier {
    position: Data,
    acks: u8,
    detached: Option<Node>,
    identities: PerNode<u8>,
}

/// The answers so far.
type Survey = PerNode<Option<Instance>>;

/// The instance that the log names as primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Primary {
    /// Its agent has not promoted it yet.
    Chosen,
    /// It has the orders that it heard last.
    Serving { acks: u8, attached: Set<Node> },
    /// It needs a new epoch to serve again.
    Restarted,
}

pub const P5: &str = "P5: the primary has every acknowledged write that no receipt gives up";
pub const TRUE_RECEIPT: &str = "a best survivor has all that survived, if its receipt says so";
pub const P6: &str = "P6: a best survivor has every acknowledged write that any copy still has";
pub const LOCK_BLOCKS_NOTHING: &str = "the lock for patching blocks no failover that has a proof";
pub const LOCKED_IS_LAST: &str = "a locked machine takes over only if no other has a proof";

impl State {
    fn p2(&self) -> bool {
        let Primary::Serving { acks, attached } = self.primary else {
            return true;
        };
        acks >= self.log.acks && attached.is_subset(self.log.replicas())
    }

    fn p3(&self) -> bool {
        self.acknowledged.iter().all(|write| {
            let holders = self.log.members().filter(|node| {
                self.instances[node].data.writes.has(write) || !self.has_named_data(node)
            });
            self.log.in_sync.is_subset(holders)
                || (holders & self.log.replicas()).len() >= self.log.acks
        })
    }

    /// A restart may take data away, but the identity then shows that.
    fn p4(&self) -> bool {
        let Some(survey) = self.leader.survey else {
            let is_stray = matches!(self.stray, Some(Entry::Promote(..)));
            return self.leader.promotion.is_none() && !is_stray;
        };
        let is_final = |(answer, now): (&Option<Instance>, &Instance)| {
            answer.is_none_or(|answer| answer == *now || answer.identity != now.identity)
        };
        survey.iter().zip(&self.instances).all(is_final)
    }

    fn p5(&self) -> bool {
        !self.is_serving() || self.acknowledged.is_subset(self.data_of_primary().writes)
    }

    fn is_serving(&self) -> bool {
        matches!(self.primary, Primary::Serving { .. })
    }

    fn data_of_primary(&self) -> Data {
        self.instances[self.log.primary].data
    }

    fn has_named_data(&self, node: Node) -> bool {
        self.log.identities[node] == Some(self.instances[node].identity)
    }

    /// Whether `apply` would accept the open `SetMembers`, and it makes such a change.
    fn is_changing(&self, is_such: fn(&Log, &Log) -> bool) -> bool {
        self.leader
            .change
            .is_some_and(|change| is_such(&self.log, &change.next))
    }

    /// Whether a successor serves with such a receipt, and has an acknowledged write.
    fn has_succeeded(&self, receipt: Receipt) -> bool {
        let inherited = self.origins[usize::from(self.log.epoch)].writes & self.acknowledged;
        self.is_serving() && self.receipt == receipt && !inherited.is_empty()
    }
}

pub struct Members {
    bounds: Bounds,
    rules: Rules,
    only: Option<&'static str>,
    cluster: Cluster,
    changes: Memo<Reports, (Change, Proposal)>,
    promotions: Memo<Answers, Promotion>,
    replacements: Memo<(Log, Node), Log>,
    lock_harms: Memo<Answers, LockHarm>,
}

impl Members {
    pub fn new(bounds: Bounds, rules: Rules) -> Self {
        let policy = PrimaryPolicy {
            mode: bounds.mode,
            replicas: (bounds.nodes - 1).into(),
            ..PrimaryPolicy::default()
        };
        let cluster = Cluster::new(policy, rules);
        Self {
            bounds,
            rules,
            only: None,
            cluster: match bounds.subject {
                Subject::PatchLock => cluster.with_lock(LOCKED),
                Subject::Proof | Subject::AbsentCopies => cluster,
            },
            changes: Memo::new(),
            promotions: Memo::new(),
            replacements: Memo::new(),
            lock_harms: Memo::new(),
        }
    }

    fn has_absent_copies(&self) -> bool {
        self.bounds.subject == Subject::AbsentCopies
    }

    /// What the leader has heard in its survey, if one runs.
    fn answers(&self, state: &State) -> Option<Answers> {
        Some(Answers {
            log: state.log,
            origins: state.origins,
            survey: state.leader.survey?,
            has_served: state.primary != Primary::Chosen,
        })
    }

    /// Whether the lock does this harm to the choice that the leader would make now.
    fn does_harm(&self, state: &State, harm: LockHarm) -> bool {
        let find = |answers: &Answers| lock::harms(answers, &self.cluster, self.bounds, self.rules);
        let answers = self.answers(state);
        answers.is_some_and(|answers| self.lock_harms.get(answers, find).contains(&harm))
    }

    fn nodes(&self) -> Set<Node> {
        Set::first(self.bounds.nodes)
    }

    fn wanted_acks(&self) -> u8 {
        self.bounds.mode.acks() as u8
    }

    /// What must happen in some history, so that the invariants are not true for want of steps.
    fn examples(&self) -> Vec<Property<Self>> {
        let Bounds {
            mode,
            nodes,
            restarts,
            ..
        } = self.bounds;
        let waits = self.wanted_acks() > 0;
        let example = |applies: bool, name, holds: fn(&Self, &State) -> bool| {
            applies.then(|| Property::sometimes(name, holds))
        };
        let examples = [
            example(waits, "a replica takes over with proof", |_, state| {
                state.has_succeeded(Receipt::HasAll) && state.log.primary != Node::A
            }),
            example(
                restarts > 0,
                "the old primary goes on with proof",
                |_, state| {
                    let is_same = state.log.primary == Node::A && state.log.epoch == 2;
                    state.has_succeeded(Receipt::HasAll) && is_same
                },
            ),
            example(restarts > 0, "a best survivor takes over", |_, state| {
                state.has_succeeded(Receipt::HasAllThatSurvived)
            }),
            example(!waits, "a replica takes over by permission", |_, state| {
                state.has_succeeded(Receipt::MayLackAny) && state.restarts == 0
            }),
            example(
                restarts > 0,
                "a member is in sync under a new identity",
                |_, state| {
                    let is_new = state.log.identities[Node::B] > Some(0);
                    is_new && state.log.in_sync.has(Node::B) && state.log.epoch == 1
                },
            ),
            example(
                self.has_absent_copies(),
                "a best survivor takes over beside a bounded copy that gives no answer",
                |_, state| {
                    let is_absent = |node: Node| state.log.bounds[node].is_some();
                    state.has_succeeded(Receipt::SurvivedBest)
                        && Node::ALL.into_iter().any(is_absent)
                },
            ),
            example(
                self.bounds.subject == Subject::PatchLock,
                "the locked machine takes over with proof",
                |_, state| state.has_succeeded(Receipt::HasAll) && state.log.primary == LOCKED,
            ),
            example(waits, "`acks` rises", |_, state| {
                state.is_changing(|now, next| next.acks > now.acks)
            }),
            example(waits && mode.goes_on_alone(), "`acks` falls", |_, state| {
                state.is_changing(|now, next| next.acks < now.acks)
            }),
            example(
                nodes > self.wanted_acks() + 1,
                "a member is removed",
                |_, state| state.is_changing(|now, next| !now.members().is_subset(next.members())),
            ),
        ];
        examples.into_iter().flatten().collect()
    }
}

impl Model for Members {
    type State = State;
    type Action = Step;

    /// A service that is protected, and one that was just adopted.
    fn init_states(&self) -> Vec<State> {
        let instances = [Instance {
            data: Data::start_of(1),
            identity: 0,
        }; 3];
        let protected = Log::first(self.nodes(), self.wanted_acks());
        let state = |log: Log| State {
            log,
            origins: [Data::EMPTY; 4],
            receipt: Receipt::HasAll,
            leader: Leader::default(),
            stray: None,
            primary: Primary::Serving {
                acks: log.acks,
                attached: log.replicas(),
            },
            instances,
            images: instances,
            on_former_machines: Set::EMPTY,
            written: 0,
            restarts: 0,
            acknowledged: Set::EMPTY,
            concealed: Set::EMPTY,
            abandoned: Set::EMPTY,
        };
        vec![state(protected), state(Log::first(Set::of(Node::A), 0))]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        self.possible_steps(state, steps);
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = *state;
        self.take(&mut next, step);
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![
            Property::<Self>::always("P2", |_, state| state.p2()),
            Property::<Self>::always("P3", |_, state| state.p3()),
            Property::<Self>::always("P4", |_, state| state.p4()),
            Property::<Self>::always(P5, |_, state| state.p5()),
            Property::<Self>::always(TRUE_RECEIPT, |_, state| state.concealed.is_empty()),
        ];
        match self.bounds.subject {
            Subject::Proof => {}
            Subject::AbsentCopies => {
                all.push(Property::always(P6, |_, state: &State| {
                    state.abandoned.is_empty()
                }));
            }
            Subject::PatchLock => all.extend([
                Property::<Self>::always(LOCK_BLOCKS_NOTHING, |model, state| {
                    !model.does_harm(state, LockHarm::Blocks)
                }),
                Property::<Self>::always(LOCKED_IS_LAST, |model, state| {
                    !model.does_harm(state, LockHarm::ChoosesLocked)
                }),
            ]),
        }
        all.extend(self.examples());
        all.retain(|property| self.only.is_none_or(|only| only == property.name));
        all
    }
}

impl Readable for Members {
    fn only(&self, property: &'static str) -> Self {
        Self {
            only: Some(property),
            ..Self::new(self.bounds, self.rules)
        }
    }

    fn describe(state: &State) -> String {
        let (log, has) = (state.log, state.data_of_primary().writes);
        let acknowledged = state.acknowledged | state.concealed | state.abandoned;
        format!("{log}; acknowledged are {acknowledged:?}, and the primary has {has:?}")
    }
}
