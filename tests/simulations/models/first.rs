//! Model 4: the first primary, and what the other instances do with the data that they bring.
//!
//! The product's `check_first` decides whether the service starts. The operator accepts no loss.

use crate::log::name;
use crate::rules::{Rule, Rules};
use crate::search::Readable;
use crate::set::{Element, Node, PerNode, Set, Write};
use stateright::{Model, Property};
use std::fmt;
use tenure_core::failover::protocol::{Holding, check_first};
use tenure_core::values::{HistoryId, Position};

/// What an instance has before the service starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Data {
    Empty,
    /// The write X.
    Older,
    /// X and Y.
    Newer,
    /// Z, of another application.
    Unrelated,
}

impl Data {
    const ALL: [Self; 4] = [Self::Empty, Self::Older, Self::Newer, Self::Unrelated];

    fn writes(self) -> Set<Write> {
        match self {
            Self::Empty => Set::EMPTY,
            Self::Older => Set::first(1),
            Self::Newer => Set::first(2),
            Self::Unrelated => Set::of(Write::Z),
        }
    }

    fn position(self) -> Position {
        let history = match self {
            Self::Empty => return Position::Empty,
            Self::Older | Self::Newer => "shop",
            Self::Unrelated => "wiki",
        };
        let history = HistoryId::new(history).expect("a history");
        Position::at(history, self.writes().len().into())
    }

    fn holding(self) -> Holding {
        match self == Self::Empty {
            true => Holding::Empty,
            false => Holding::Data {
                position: self.position(),
                follows: false,
            },
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct State {
    data: PerNode<Data>,
    /// The instances that an agent has ever reported.
    reported: Set<Node>,
    /// Those whose agent the leader hears now.
    heard: Set<Node>,
    primary: Option<Node>,
    /// The writes of reported instances that the first primary lacked.
    left_behind: Set<Write>,
    /// The writes that a copy of unrelated data has replaced.
    overwritten: Set<Write>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Report(Node),
    FallSilent(Node),
    Start(Node),
    Copy(Node),
}

pub const STARTS_WITH_DATA: &str = "the first primary has the data of every reported instance";
pub const KEEPS_FOREIGN_DATA: &str = "no instance loses data that are unrelated to the primary's";

pub struct First {
    rules: Rules,
    only: Option<&'static str>,
}

impl First {
    pub fn new(rules: Rules) -> Self {
        Self { rules, only: None }
    }

    fn holding(&self, state: &State, node: Node) -> Holding {
        match (state.heard.has(node), state.reported.has(node)) {
            (true, _) => state.data[node].holding(),
            (false, _) if self.rules.lack(Rule::SilenceIsNotEmpty) => Holding::Empty,
            (false, true) => Holding::Unknown,
            (false, false) => Holding::Unreported,
        }
    }

    fn may_start(&self, state: &State, first: Node) -> bool {
        let own = self.holding(state, first);
        let is_compared = self.rules.have(Rule::FirstCoversOthers) || own == Holding::Empty;
        let allows = |other| {
            let theirs = self.holding(state, other);
            (!is_compared && state.heard.has(other))
                || check_first((&name(first), &own), (&name(other), &theirs)).is_ok()
        };
        (Set::first(3) - Set::of(first)).iter().all(allows)
    }

    /// Stands in for the agent's check in `agent/src/driver/rejoin`.
    fn may_copy(&self, own: Data, primary: Data) -> bool {
        self.rules.lack(Rule::KeepForeignData) || !own.holding().is_foreign_to(&primary.holding())
    }
}

impl Model for First {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let state = |data| State {
            data,
            reported: Set::EMPTY,
            heard: Set::EMPTY,
            primary: None,
            left_behind: Set::EMPTY,
            overwritten: Set::EMPTY,
        };
        let pairs = Data::ALL.iter().flat_map(|a| Data::ALL.map(|b| (*a, b)));
        let all = pairs.flat_map(|(a, b)| Data::ALL.map(|c| [a, b, c]));
        all.map(state).collect()
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for node in Node::ALL {
            if !state.heard.has(node) {
                steps.push(Step::Report(node));
                continue;
            }
            steps.push(Step::FallSilent(node));
            let step = match state.primary.map(|primary| state.data[primary]) {
                None => self.may_start(state, node).then_some(Step::Start(node)),
                Some(primary) => self
                    .may_copy(state.data[node], primary)
                    .then_some(Step::Copy(node)),
            };
            steps.extend(step);
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = *state;
        match step {
            Step::Report(node) => {
                next.heard = state.heard | Set::of(node);
                next.reported = state.reported | Set::of(node);
            }
            Step::FallSilent(node) => next.heard = state.heard - Set::of(node),
            Step::Start(node) => {
                let known = state
                    .reported
                    .iter()
                    .flat_map(|one| state.data[one].writes().iter());
                next.left_behind = known.collect::<Set<Write>>() - state.data[node].writes();
                next.primary = Some(node);
            }
            Step::Copy(node) => {
                let (own, primary) = (state.data[node], state.data[state.primary?]);
                if (own.writes() & primary.writes()).is_empty() {
                    next.overwritten = state.overwritten | own.writes();
                }
                next.data[node] = primary;
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![
            Property::<Self>::always(STARTS_WITH_DATA, |_, state| state.left_behind.is_empty()),
            Property::<Self>::always(KEEPS_FOREIGN_DATA, |_, state| state.overwritten.is_empty()),
            Property::<Self>::sometimes("data are adopted before all agents run", |_, state| {
                state.primary.is_some() && state.reported.len() == 1
            }),
            Property::<Self>::sometimes("empty instances start", |_, state| {
                state.primary.is_some() && state.data == [Data::Empty; 3]
            }),
        ];
        all.retain(|property| self.only.is_none_or(|only| only == property.name));
        all
    }
}

impl Readable for First {
    fn only(&self, property: &'static str) -> Self {
        Self {
            only: Some(property),
            ..Self::new(self.rules)
        }
    }

    fn describe(state: &State) -> String {
        let has = Node::ALL.map(|node| format!("{node:?} has {:?}", state.data[node].writes()));
        has.join(", ")
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Report(node) => write!(f, "the agent of {node:?} reports"),
            Self::FallSilent(node) => write!(f, "the agent of {node:?} falls silent"),
            Self::Start(node) => write!(f, "an operator starts the service on {node:?}"),
            Self::Copy(node) => write!(f, "{node:?} copies the primary"),
        }
    }
}
