//! Counts the events of runs, to detect runs that tested nothing.

use std::fmt;
use std::time::Duration;

use crate::acts::{Act, ActCounts};

/// The prefix of a tally line.
const LINE: &str = "tally: ";

/// What happened in one run, or in several.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// The simulated time.
    pub simulated: Duration,
    /// Faults injected.
    pub faults: u64,
    /// Servers taken down.
    pub downs: u64,
    /// Servers that lost unsynced data when taken down.
    pub lossy: u64,
    /// Terms with a leader.
    pub elections: u64,
    /// Reads of registers that were answered.
    pub reads: u64,
    /// Writes that were acknowledged.
    pub writes: u64,
    /// Writes that were refused for the version that they named.
    pub refused: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
    /// Changes through the client library that were made.
    pub made: u64,
    /// Changes through the client library with an unknown outcome.
    pub unsure: u64,
    /// How often a store became the primary.
    pub promotions: u64,
    /// Writes to stores that were acknowledged.
    pub acked: u64,
    /// The operator's acts.
    pub acts: ActCounts,
    /// Stalls of the disks that began at a random time.
    pub unaimed_stalls: u64,
    /// Stalls that began at the fence of a switchover.
    pub stalled_switchovers: u64,
    /// Stalls that began at the survey of a failover.
    pub stalled_failovers: u64,
    /// Promotions that the log committed a second or more after they were proposed.
    pub late_promotions: u64,
    /// Promotions that lost acknowledged writes, as their policy and their receipt admit.
    pub excused_losses: u64,
    /// Restores of real servers that ran to their end.
    pub restored: u64,
    /// Times that several servers were to be restored at once.
    pub overlaps: u64,
    /// Attempts to restore that were killed.
    pub killed_restores: u64,
    /// Copies restored in a drill.
    pub drills: u64,
    /// Jumps of a wall clock.
    pub clock_jumps: u64,
    /// Heartbeats that contained a lie.
    pub lies: u64,
    /// Backups from a server with a full disk.
    pub full_disks: u64,
    /// Backups from a server with a hung disk.
    pub hung_disks: u64,
    /// Bytes sent.
    pub bytes: u64,
    /// A digest of all messages and their times. 0 for a sum of runs.
    pub trace: u64,
}

impl Tally {
    /// A server was taken down; `lossy` when its disk has less than it had written.
    pub fn took_down(&mut self, lossy: bool) {
        self.downs += 1;
        self.lossy += u64::from(lossy);
    }

    /// Formats all counts as one line, for [`Tally::parse`].
    pub fn line(&self) -> String {
        let millis = self.simulated.as_millis() as u64;
        let mut own = self.clone();
        let counts = Vec::from_iter(own.counts_mut().map(|count| count.to_string()));
        format!("{LINE}{millis} {} {}", self.trace, counts.join(" "))
    }

    /// Parses a tally line. Returns None for any other line.
    pub fn parse(line: &str) -> Option<Self> {
        let numbers = line.strip_prefix(LINE)?.split(' ');
        let mut numbers = numbers.map(|number| number.parse::<u64>());
        let mut next = || numbers.next().and_then(Result::ok);
        let mut tally = Self {
            simulated: Duration::from_millis(next()?),
            trace: next()?,
            ..Self::default()
        };
        for count in tally.counts_mut() {
            *count = next()?;
        }
        Some(tally)
    }

    /// Adds another run.
    pub fn add(&mut self, other: &Self) {
        self.simulated += other.simulated;
        self.trace = 0;
        for (sum, more) in self.counts_mut().zip(other.clone().counts_mut()) {
            *sum += *more;
        }
    }

    fn counts_mut(&mut self) -> impl Iterator<Item = &mut u64> {
        let acts = self.acts.iter_mut();
        let acts = acts.flat_map(|attempts| [&mut attempts.asked, &mut attempts.succeeded]);
        let others = [
            &mut self.faults,
            &mut self.downs,
            &mut self.lossy,
            &mut self.elections,
            &mut self.reads,
            &mut self.writes,
            &mut self.refused,
            &mut self.unknown,
            &mut self.made,
            &mut self.unsure,
            &mut self.promotions,
            &mut self.acked,
            &mut self.restored,
            &mut self.overlaps,
            &mut self.killed_restores,
            &mut self.drills,
            &mut self.clock_jumps,
            &mut self.lies,
            &mut self.full_disks,
            &mut self.hung_disks,
            &mut self.unaimed_stalls,
            &mut self.stalled_switchovers,
            &mut self.stalled_failovers,
            &mut self.late_promotions,
            &mut self.excused_losses,
            &mut self.bytes,
        ];
        others.into_iter().chain(acts)
    }

    /// The expected events that never occurred.
    pub fn never(&self) -> Vec<&'static str> {
        let wanted = [
            (self.downs, "no server was taken down"),
            (self.lossy, "no power cut lost anything"),
            (self.elections, "no leader was elected"),
            (self.reads, "no read was answered"),
            (self.writes, "no write was acknowledged"),
            (self.refused, "no write was refused"),
            (self.unknown, "no outcome was unknown"),
            (self.promotions, "no store became the primary"),
            (self.acked, "no write to a store was acknowledged"),
            (self.made, "no change was made through the client library"),
            (self.stalled_switchovers, "no stall hit a switchover"),
            (self.stalled_failovers, "no stall hit a failover"),
            (self.late_promotions, "no promotion was committed late"),
        ];
        uncounted(&wanted)
    }

    /// The kinds of disaster that never occurred.
    pub fn missing_disasters(&self) -> Vec<&'static str> {
        uncounted(&[
            (self.restored, "no server was restored"),
            (self.overlaps, "no restores overlapped"),
            (self.killed_restores, "no restore was killed"),
            (self.drills, "no drill was held"),
            (self.clock_jumps, "no clock jumped"),
            (self.lies, "no node lied"),
            (self.full_disks, "no disk was full"),
            (self.hung_disks, "no disk hung"),
        ])
    }
}

fn uncounted(wanted: &[(u64, &'static str)]) -> Vec<&'static str> {
    let never = wanted.iter().filter(|(count, _)| *count == 0);
    never.map(|(_, what)| *what).collect()
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            faults,
            downs,
            lossy,
            elections,
            reads,
            writes,
            refused,
            unknown,
            overlaps,
            killed_restores,
            drills,
            clock_jumps,
            lies,
            full_disks,
            hung_disks,
            ..
        } = self;
        write!(
            f,
            "{:.0} s simulated, {faults} faults, {downs} servers taken down ({lossy} lost unsynced data), {elections} \
             elections, {reads} reads, {writes} writes, {refused} refused, {unknown} unknown, {} changes, {} unsure, \
             {} promotions, {} writes to stores, {} restored, {overlaps} overlaps, {killed_restores} killed restores, \
             {drills} drills, {clock_jumps} clock jumps, {lies} lies, {full_disks} full disks, {hung_disks} hung disks, \
             {} kB sent",
            self.simulated.as_secs_f64(),
            self.made,
            self.unsure,
            self.promotions,
            self.acked,
            self.restored,
            self.bytes / 1_000,
        )?;
        for (act, attempts) in Act::ALL.iter().zip(self.acts) {
            write!(
                f,
                ", {} of {} {}",
                attempts.succeeded,
                attempts.asked,
                act.plural()
            )?;
        }
        write!(
            f,
            ", {} unaimed stalls, {} stalled switchovers, {} stalled failovers, {} late promotions, \
             {} excused losses",
            self.unaimed_stalls,
            self.stalled_switchovers,
            self.stalled_failovers,
            self.late_promotions,
            self.excused_losses,
        )?;
        match self.trace {
            0 => Ok(()),
            trace => write!(f, ", trace {trace:016x}"),
        }
    }
}
