//! The faults of a run, drawn from its seed.

use std::fmt;
use std::time::Duration;

use tenure_dice::Dice;
use testkit::power_loss::{Fate, Treatment};

use crate::deployment::Move;
use crate::disasters::{self, Disaster, Kind};
use crate::links::State;
use crate::nodes::NODES;
use crate::servers::SERVERS;

/// One fault, with its start and duration.
#[derive(Clone, Debug)]
pub struct Fault {
    /// The fault's start time, from the start of the run.
    pub at: Duration,
    /// The fault's duration.
    pub lasts: Duration,
    /// The kind of fault.
    pub what: What,
}

/// The kinds of fault.
#[derive(Clone, Debug)]
pub enum What {
    /// A host's process is killed. Its writes survive.
    Killed(usize),
    /// A host loses power. Unsynced writes may be lost.
    PowerCut(usize, Treatment),
    /// The power of all servers is cut at once.
    AllPowerCut(Treatment),
    /// The server that leads is killed.
    LeaderKilled,
    /// The power of the server that leads is cut.
    LeaderPowerCut(Treatment),
    /// The server that leads is cut off from everybody.
    LeaderCutOff(State),
    /// The store that takes writes dies.
    PrimaryKilled,
    /// The agent of the node whose store takes writes is killed.
    PrimaryAgentKilled,
    /// The primary's store and agent are both killed.
    PrimaryLost,
    /// The node whose store takes writes is cut off from everybody.
    PrimaryCutOff(State),
    /// A node's store dies.
    StoreKilled(usize),
    /// A node's agent is killed.
    AgentKilled(usize),
    /// One host is cut off from everybody.
    CutOff(usize, State),
    /// A link between two hosts is cut.
    Cut(usize, usize, State),
    /// All links of a host are slow.
    Late(usize, Duration),
    /// An operator transfers the leadership.
    HandOver,
    /// An operator makes every server write a checkpoint.
    Checkpoint,
    /// The disks of all servers stall, and return one after another.
    Stall(Stall),
    /// A fault that puts backup and recovery to the test.
    Disaster(Disaster),
}

/// One stall of all disks. [`crate::stalls`] draws them.
#[derive(Clone, Debug)]
pub struct Stall {
    /// The change of primary that it waits for. Without one, it begins at once.
    pub aim: Option<Move>,
    /// When the disk of the leader returns, and when those of the servers after it do.
    pub returns: [Duration; SERVERS],
    pub other_faults: OtherFaults,
}

/// What becomes of the ordinary faults that are due during a stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherFaults {
    Inflicted,
    /// Few leaders would otherwise stay in office until the end of a long stall.
    Skipped,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (at, lasts) = (self.at.as_millis(), self.lasts.as_millis());
        write!(f, "at {at} ms for {lasts} ms: {:?}", self.what)
    }
}

/// In a run with disasters, one in this many faults is a disaster.
const DISASTERS: u64 = 3;

/// Draws the faults for a run with `hosts` hosts and these `kinds` of disaster, that lasts `over`.
pub fn draw(dice: &mut Dice, kinds: &[Kind], hosts: usize, over: Duration) -> Vec<Fault> {
    let mut faults = Vec::new();
    let (shortest, longest) = [(100, 1_500), (300, 4_000), (1_000, 8_000)][dice.up_to(2)];
    let mut at = millis(dice, 1, 3_000);
    while at < over {
        let what = if !kinds.is_empty() && dice.one_in(DISASTERS) {
            What::Disaster(disasters::draw(dice, kinds))
        } else {
            what(dice, hosts)
        };
        let lasts = if matches!(what, What::HandOver | What::Checkpoint) {
            Duration::ZERO
        } else if dice.one_in(8) {
            millis(dice, 4_000, 15_000)
        } else {
            millis(dice, 50, 3_000)
        };
        faults.push(Fault { at, lasts, what });
        at += millis(dice, shortest, longest);
    }
    if disasters::forbid_checkpoints(kinds) {
        faults.retain(|fault| !matches!(fault.what, What::Checkpoint));
    }
    faults
}

fn what(dice: &mut Dice, hosts: usize) -> What {
    let server = dice.up_to(SERVERS - 1);
    let node = dice.up_to(NODES - 1);
    let host = dice.up_to(hosts - 1);
    let other = (host + 1 + dice.up_to(hosts - 2)) % hosts;
    let peer = (server + 1 + dice.up_to(SERVERS - 2)) % SERVERS;
    match dice.below(23) {
        0 | 1 => What::Killed(server),
        2 | 3 => What::PowerCut(server, treatment(dice)),
        4 => What::AllPowerCut(treatment(dice)),
        5 => What::LeaderKilled,
        6 => What::LeaderPowerCut(treatment(dice)),
        7 | 8 => What::LeaderCutOff(both(dice)),
        9 => What::CutOff(host, both(dice)),
        10 => What::Cut(server, peer, any(dice)),
        11 => What::Cut(host, other, any(dice)),
        12 => What::Late(host, millis(dice, 20, 250)),
        13 => What::HandOver,
        14 => What::PrimaryKilled,
        15 => What::PrimaryAgentKilled,
        16 => What::PrimaryLost,
        17 | 18 => What::PrimaryCutOff(both(dice)),
        19 => What::StoreKilled(node),
        20 => What::AgentKilled(node),
        21 => What::Cut(SERVERS + node, server, any(dice)),
        _ => What::Checkpoint,
    }
}

fn treatment(dice: &mut Dice) -> Treatment {
    match dice.below(6) {
        0 => Treatment::DROPPED,
        1 => Treatment::EMPTY_FILES,
        2 => Treatment::LOST_NAMES,
        3 => Treatment {
            contents: Fate::Partial(dice.number()),
            names: Fate::Kept,
        },
        _ => Treatment::partial(dice.number()),
    }
}

fn both(dice: &mut Dice) -> State {
    if dice.one_in(2) {
        State::Held
    } else {
        State::Lost
    }
}

fn any(dice: &mut Dice) -> State {
    match dice.below(4) {
        0 => State::Held,
        1 => State::Lost,
        2 => State::LostForth,
        _ => State::LostBack,
    }
}

/// A random time from `least` to `most` milliseconds.
pub fn millis(dice: &mut Dice, least: u64, most: u64) -> Duration {
    Duration::from_millis(least + dice.below(most - least + 1))
}
