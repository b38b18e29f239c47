//! The faults that put backup and recovery to the test, drawn from the seed.

use clap::ValueEnum;
use tenure_dice::Dice;

use crate::disks::Trouble;
use crate::liars::Lie;
use crate::nodes::NODES;
use crate::restores::Source;
use crate::servers::SERVERS;

/// The most years by which a wall clock is wrong.
const YEARS_MAX: u64 = 20;
/// A little more than the number of steps in a restore, so that some kills come after the last
/// step.
const RESTORE_STEPS: u64 = 32;

/// The kinds of disaster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Wall clocks jump by years.
    Clocks,
    /// Two nodes lie in their heartbeats.
    Lies,
    /// One server is restored.
    Restores,
    /// Two or three servers are restored at once.
    OverlappingRestores,
    /// A restore is killed and run again.
    KilledRestores,
    /// A copy is restored on a host that is cut off, and connected later.
    Drills,
    /// A disk is full during a backup.
    FullDisks,
    /// A disk hangs during a backup.
    HungDisks,
}

/// One disaster.
#[derive(Clone, Debug)]
pub enum Disaster {
    /// The wall clock of a server or a node is wrong by `years` until its next jump.
    ClockJump { host: usize, years: i64 },
    /// Two nodes without any service tell this lie.
    Lie(Lie),
    /// All servers are killed, and operators restore some of them. The others come back too.
    Restore(Vec<Restore>),
    /// A backup is restored on a fourth host, which is cut off until the fault ends. Then a real
    /// server may restart, and hear of the copy before it hears of any agent.
    Drill { restarted: Option<usize> },
    /// An operator takes a backup from a server whose disk is in trouble.
    Backup { server: usize, disk: Trouble },
}

/// The restore of one server.
#[derive(Clone, Debug)]
pub struct Restore {
    /// The server that is restored.
    pub server: usize,
    /// Where the state comes from.
    pub source: Source,
    /// For each attempt that is killed, the number of steps that it completes.
    pub kills: Vec<u64>,
    /// If the host's wall clock jumps first, the years by which it is wrong then.
    pub years: Option<i64>,
}

/// The kinds of disaster in the run of `seed`. Odd seeds have none. Only every fourth seed has
/// restores, because a restore excuses lost changes and new eras.
pub fn kinds_of(seed: u64) -> Vec<Kind> {
    if !seed.is_multiple_of(2) {
        return Vec::new();
    }
    let mut dice = Dice::new(!seed);
    let restores = seed.is_multiple_of(4);
    let has_bad_disks = dice.one_in(3);
    let mut kinds = Kind::value_variants().to_vec();
    kinds.retain(|kind| match kind {
        Kind::Restores | Kind::OverlappingRestores | Kind::KilledRestores => restores,
        Kind::Clocks | Kind::Lies | Kind::Drills => !dice.one_in(3),
        Kind::FullDisks | Kind::HungDisks => has_bad_disks,
    });
    kinds
}

/// Whether a run with these kinds may restore a real server.
pub fn include_restores(kinds: &[Kind]) -> bool {
    let restores = [
        Kind::Restores,
        Kind::OverlappingRestores,
        Kind::KilledRestores,
    ];
    restores.iter().any(|kind| kinds.contains(kind))
}

/// Whether a run with these kinds must do without checkpoints. [`crate::disks`] explains why.
pub fn forbid_checkpoints(kinds: &[Kind]) -> bool {
    kinds.contains(&Kind::FullDisks) || kinds.contains(&Kind::HungDisks)
}

/// Draws a disaster of one of `kinds`, which must not be empty.
pub fn draw(dice: &mut Dice, kinds: &[Kind]) -> Disaster {
    let server = dice.up_to(SERVERS - 1);
    let backup = |disk| Disaster::Backup { server, disk };
    match kinds[dice.up_to(kinds.len() - 1)] {
        Kind::Clocks => Disaster::ClockJump {
            host: dice.up_to(SERVERS + NODES - 1),
            years: years(dice),
        },
        Kind::Lies => Disaster::Lie(Lie::draw(dice)),
        Kind::Restores => Disaster::Restore(vec![restore(dice, server, kinds)]),
        Kind::OverlappingRestores => {
            let servers = (server..).take(2 + dice.up_to(SERVERS - 2));
            let restores = servers.map(|server| restore(dice, server % SERVERS, kinds));
            Disaster::Restore(restores.collect())
        }
        Kind::KilledRestores => {
            let kills = (0..=dice.up_to(2)).map(|_| dice.below(RESTORE_STEPS));
            Disaster::Restore(vec![Restore {
                kills: kills.collect(),
                ..restore(dice, server, kinds)
            }])
        }
        Kind::Drills => Disaster::Drill {
            restarted: dice.one_in(2).then_some(server),
        },
        Kind::FullDisks => backup(Trouble::Full),
        Kind::HungDisks => backup(Trouble::Hung),
    }
}

fn restore(dice: &mut Dice, server: usize, kinds: &[Kind]) -> Restore {
    let jumps = kinds.contains(&Kind::Clocks) && dice.one_in(2);
    Restore {
        server,
        source: [Source::File, Source::Directory][dice.up_to(1)],
        kills: Vec::new(),
        years: jumps.then(|| years(dice)),
    }
}

fn years(dice: &mut Dice) -> i64 {
    dice.below(2 * YEARS_MAX + 1).cast_signed() - YEARS_MAX.cast_signed()
}
