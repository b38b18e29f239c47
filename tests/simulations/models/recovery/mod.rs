//! The model of recovery: three nodes, the old servers, and restores by operators who may say false
//! things. It has no clocks.
//!
//! It calls the product for the rules R2, R3 and R7: [`Allegiance::admits`] and the decisions of
//! [`AgentCounts`](tenure_core::recovery::AgentCounts). The census, the survey, the roll call and
//! the failover are stand-ins.

mod steps;

use crate::rules::{Rule, Rules};
use crate::search::Readable;
use stateright::{Model, Property};
use std::fmt;
use tenure_core::records::Lineage;
use tenure_core::recovery::{Allegiance, HighWaterMark, LeaderContact};
use tenure_core::values::Era;

pub const STAYS_WITH_LEADER: &str = "no agent is taken from a living leader";
pub const SERVERS_GO_ON: &str = "no server stops while it leads an agent";
pub const NOTHING_DESTROYED: &str = "no write of a living cluster is overwritten";
pub const ONE_PRIMARY: &str = "one primary serves, if all words are true";
pub const EPOCHS_GROW: &str = "no epoch is given out twice, if all words are true";

const NODES: usize = 3;
/// The old servers, and the restores.
const LOGS: usize = 3;
const OLD: usize = 0;

#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    pub restores: usize,
    pub promotions: u8,
    /// Whether an operator may declare a running node gone.
    pub has_false_words: bool,
}

#[derive(Clone)]
pub struct Recovery {
    bounds: Bounds,
    rules: Rules,
    /// Whether the rules are those of Tenure 0.2, which lacked R2, R5, R7 and most of R3.
    is_former: bool,
    only: Option<&'static str>,
}

/// A primary in an epoch, which is an era and a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Primacy {
    epoch: (u8, u8),
    primary: usize,
}

/// What an agent says about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Word {
    log: usize,
    era: u8,
    is_led: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Agent {
    is_alive: bool,
    word: Word,
    record: Primacy,
    /// Whether its data have a write that the old servers' primary has taken since the cut.
    has_old_write: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Life {
    Unborn,
    AwaitsAgents,
    Running,
    /// Its servers have died, or an operator has stopped them.
    Dead,
    /// Its servers have stopped by themselves.
    Out,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Log {
    life: Life,
    era: u8,
    gone: [bool; NODES],
    /// The agents that it has known to hear another leader.
    were_led: [bool; NODES],
    /// None during the roll call.
    primacy: Option<Primacy>,
    /// The latest word of each agent, which may be out of date.
    heard: [Option<Word>; NODES],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Network {
    Whole,
    /// The first nodes, this many, are with the restores. The others are with the old servers.
    Cut(usize),
    Healed(usize),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Site {
    agents: [Agent; NODES],
    logs: [Log; LOGS],
    network: Network,
    promoted: Vec<Primacy>,
    has_stalled: bool,
    has_recovered: bool,
    is_word_false: bool,
    harm: Option<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Cut(usize),
    Heal,
    /// The servers of a log die, and with them this many of the last nodes.
    Die {
        log: usize,
        nodes: usize,
    },
    /// The old leader grants nothing for a moment.
    Stall,
    Restore {
        declares_gone: bool,
        knows_era: bool,
    },
    Hear {
        log: usize,
        node: usize,
    },
    Grant {
        log: usize,
        node: usize,
    },
    TakeOver(usize),
    RollCall(usize),
    Promote {
        log: usize,
        node: usize,
    },
    Stop(usize),
    /// An operator keeps this log, once all others have stopped.
    Recover(usize),
}

impl Word {
    fn allegiance(self) -> Allegiance {
        Allegiance {
            mark: HighWaterMark {
                lineage: Lineage(self.log as u64),
                revision: Era(self.era.into()).first_revision(),
                term: 1,
                ..HighWaterMark::default()
            },
            contact: match self.is_led {
                true => LeaderContact::Present,
                false => LeaderContact::Lost,
            },
        }
    }
}

impl Log {
    fn runs(&self) -> bool {
        matches!(self.life, Life::AwaitsAgents | Life::Running)
    }
}

impl Site {
    fn reaches(&self, log: usize, node: usize) -> bool {
        let is_connected = match self.network {
            Network::Cut(with_restores) => (log != OLD) == (node < with_restores),
            Network::Whole | Network::Healed(_) => true,
        };
        is_connected && self.agents[node].is_alive && self.logs[log].runs()
    }

    /// Whether the old servers run, and have been in reach of this node all along.
    fn is_in_living_cluster(&self, node: usize) -> bool {
        let was_cut_off = match self.network {
            Network::Cut(with_restores) | Network::Healed(with_restores) => node < with_restores,
            Network::Whole => false,
        };
        self.reaches(OLD, node) && !was_cut_off
    }

    fn serving(&self) -> usize {
        let serves = |(node, agent): &(usize, &Agent)| {
            let log = &self.logs[agent.word.log];
            agent.word.is_led && agent.record.primary == *node && log.primacy == Some(agent.record)
        };
        self.agents.iter().enumerate().filter(serves).count()
    }

    fn has_epoch_twice(&self) -> bool {
        self.promoted
            .windows(2)
            .any(|pair| pair[0].epoch == pair[1].epoch)
    }
}

impl Recovery {
    pub fn new(bounds: Bounds, rules: Rules) -> Self {
        Self {
            bounds,
            rules,
            is_former: false,
            only: None,
        }
    }

    /// The model with the rules of Tenure 0.2.
    pub fn former(bounds: Bounds) -> Self {
        Self {
            is_former: true,
            ..Self::new(bounds, Rules::ALL)
        }
    }

    /// Whether a rule holds that Tenure 0.2 did not have.
    fn has_new(&self, rule: Rule) -> bool {
        self.rules.have(rule) && !self.is_former
    }
}

impl Model for Recovery {
    type State = Site;
    type Action = Step;

    fn init_states(&self) -> Vec<Site> {
        let word = Word {
            log: OLD,
            era: 0,
            is_led: true,
        };
        let unborn = Log {
            life: Life::Unborn,
            era: 0,
            gone: [false; NODES],
            were_led: [false; NODES],
            primacy: None,
            heard: [None; NODES],
        };
        // A cut takes the first nodes, and a fire the last ones, so each may be the primary.
        let with_primary = |primary| {
            let record = Primacy {
                epoch: (0, 1),
                primary,
            };
            let old = Log {
                life: Life::Running,
                primacy: Some(record),
                heard: [Some(word); NODES],
                ..unborn
            };
            let agent = Agent {
                is_alive: true,
                word,
                record,
                has_old_write: false,
            };
            Site {
                agents: [agent; NODES],
                logs: [old, unborn, unborn],
                network: Network::Whole,
                promoted: Vec::new(),
                has_stalled: false,
                has_recovered: false,
                is_word_false: false,
                harm: None,
            }
        };
        vec![with_primary(0), with_primary(NODES - 1)]
    }

    fn actions(&self, site: &Site, steps: &mut Vec<Step>) {
        if site
            .harm
            .is_none_or(|harm| self.only.is_some_and(|only| only != harm))
        {
            self.possible(site, steps);
        }
    }

    fn next_state(&self, site: &Site, step: Step) -> Option<Site> {
        let mut next = site.clone();
        self.take(&mut next, step);
        (next != *site).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = vec![
            Property::always(STAYS_WITH_LEADER, |_, site: &Site| {
                site.harm != Some(STAYS_WITH_LEADER)
            }),
            Property::always(SERVERS_GO_ON, |_, site: &Site| {
                site.harm != Some(SERVERS_GO_ON)
            }),
            Property::always(NOTHING_DESTROYED, |_, site: &Site| {
                site.harm != Some(NOTHING_DESTROYED)
            }),
            Property::always(ONE_PRIMARY, |_, site: &Site| {
                site.is_word_false || site.serving() < 2
            }),
            Property::always(EPOCHS_GROW, |_, site: &Site| {
                site.is_word_false || !site.has_epoch_twice()
            }),
            Property::sometimes("a restore promotes the only survivor", |_, site: &Site| {
                let alive = site.agents.iter().filter(|agent| agent.is_alive);
                alive.count() == 1 && site.serving() == 1 && site.agents[0].record.epoch.0 > 0
            }),
            Property::sometimes("servers stop by themselves", |_, site: &Site| {
                site.logs.iter().any(|log| log.life == Life::Out)
            }),
        ];
        if self.bounds.has_false_words {
            all.push(Property::sometimes(
                "the living cluster takes a node back",
                |_, site: &Site| {
                    let is_back = |agent: &Agent| {
                        agent.word.log == OLD && agent.word.era > 1 && agent.word.is_led
                    };
                    site.is_word_false && site.agents.iter().all(is_back)
                },
            ));
        }
        all.retain(|property| self.only.is_none_or(|only| only == property.name));
        all
    }
}

impl Readable for Recovery {
    fn only(&self, property: &'static str) -> Self {
        Self {
            only: Some(property),
            ..self.clone()
        }
    }

    fn describe(site: &Site) -> String {
        let logs = site
            .logs
            .iter()
            .enumerate()
            .filter(|(_, log)| log.life != Life::Unborn);
        let describe = |(number, log): (usize, &Log)| {
            let follows = |node: &usize| site.agents[*node].word.log == number;
            let nodes = String::from_iter((0..NODES).filter(follows).map(letter));
            let life = match log.life {
                Life::Unborn | Life::AwaitsAgents => "waits",
                Life::Running => "runs",
                Life::Dead => "is dead",
                Life::Out => "has stopped",
            };
            let primary = log
                .primacy
                .map(|primacy| format!(", primary {}", letter(primacy.primary)));
            format!(
                "{} {life}, agents {{{nodes}}}{}",
                name(number),
                primary.unwrap_or_default()
            )
        };
        Vec::from_iter(logs.map(describe)).join("; ")
    }
}

fn letter(node: usize) -> char {
    ['A', 'B', 'C'][node]
}

fn name(log: usize) -> &'static str {
    ["the old log", "the restore", "the second restore"][log]
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Cut(nodes) => {
                let nodes = String::from_iter((0..nodes).map(letter));
                write!(f, "{{{nodes}}} and the operator are cut off")
            }
            Self::Heal => write!(f, "the network heals"),
            Self::Die { log, nodes } => {
                write!(f, "the servers of {} die, with {nodes} nodes", name(log))
            }
            Self::Stall => write!(f, "the old leader stalls for a moment"),
            Self::Restore {
                declares_gone: true,
                ..
            } => {
                write!(
                    f,
                    "the operator restores, and says that the silent nodes are off"
                )
            }
            Self::Restore { .. } => write!(f, "the operator restores"),
            Self::Hear { log, node } => {
                write!(f, "{} updates what it knows of {}", name(log), letter(node))
            }
            Self::Grant { log, node } => {
                write!(f, "{} takes a grant of {}", letter(node), name(log))
            }
            Self::TakeOver(log) => write!(f, "{} takes over", name(log)),
            Self::RollCall(log) => write!(f, "the roll call of {} ends", name(log)),
            Self::Promote { log, node } => write!(f, "{} promotes {}", name(log), letter(node)),
            Self::Stop(log) => write!(f, "the servers of {} stop for good", name(log)),
            Self::Recover(log) => write!(f, "the operator keeps {}", name(log)),
        }
    }
}
