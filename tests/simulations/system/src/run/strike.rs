//! Injects disasters into a run, and checks that they do no more harm than they must.

use std::time::Duration;

use tenure_core::state::State;

use super::{DRILL, FORM_WITHIN, Failure, LIARS, OPERATOR, Run};
use crate::disasters::{Disaster, Restore};
use crate::disks::{self, Trouble};
use crate::hosts::NODES;
use crate::restores::{Order, Source};
use crate::servers::{self, Keeping, SERVERS, host};
use crate::{backups, faults, kernel, liars, links};

/// The most eras that one restore explains.
const ERAS_PER_RESTORE: u64 = 3;
/// How long an attempt to restore may wait for servers and nodes that do not answer.
const ATTEMPT: Duration = Duration::from_millis(2_100);
/// How long a restored server that expects no agent listens for them.
const TAKES_OVER: Duration = Duration::from_secs(4);
/// The host of the operator who ends a recovery.
const RECOVERER: &str = "recoverer";
/// How long the liars get to join and to connect.
const JOINING: Duration = Duration::from_secs(2);
/// How long a server that restarts after a drill hears of no agent.
const AGENTS_LATE: Duration = Duration::from_secs(4);
/// The time limit for a backup from a server that the operator reaches.
const BACKUP_WITHIN: Duration = Duration::from_secs(15);

impl Run<'_> {
    /// Adds the hosts that only disasters need. Each is idle until a disaster restarts it.
    pub(super) fn add_disaster_hosts(&mut self, keeping: Keeping) {
        let (backups, directory) = (self.backups.clone(), self.place.unrecorded());
        self.sim.host(OPERATOR, move || {
            backups::fetch(backups.clone(), directory.clone())
        });
        let (liars, probes) = (self.liars.clone(), self.probes.clone());
        self.sim
            .host(LIARS, move || liars::lie(liars.clone(), probes.clone()));
        let apis = self.chosen.clone();
        self.sim
            .host(RECOVERER, move || crate::restores::recover(apis.clone()));
        let config = servers::config(DRILL, &self.place.unrecorded().join(host(DRILL)), keeping);
        let probe = self.drill.clone();
        self.sim.host(host(DRILL), move || {
            servers::serve(config.clone(), probe.clone(), Duration::ZERO)
        });
        self.sim.crash(host(DRILL));
    }

    /// Takes a backup before the first fault, so that every server has one to restore.
    pub(super) fn take_first_backup(&mut self) -> Result<(), Failure> {
        self.until("led", FORM_WITHIN, Self::has_leader)?;
        let leader = servers::leader(&self.probes).ok_or("nobody leads")?;
        let revision = self.probes[leader].read(State::revision);
        self.backups.borrow_mut().set_up = revision.unwrap_or_default();
        self.back_up(leader)
    }

    /// Asks a server for a backup, and gives up any earlier request.
    pub(super) fn begin_backup(&mut self, server: usize) {
        self.backups.borrow_mut().from = Some(server);
        self.backups.borrow_mut().outcome = None;
        self.sim.bounce(OPERATOR);
    }

    /// Takes a backup, which must succeed unless a restore puts the server out meanwhile.
    fn back_up(&mut self, server: usize) -> Result<(), Failure> {
        self.begin_backup(server);
        self.until("backed up", BACKUP_WITHIN, |run| {
            if !run.probes[server].runs() {
                return Ok(());
            }
            let outcome = run.backups.borrow().outcome.clone();
            outcome.unwrap_or_else(|| Err("no answer".to_owned()))
        })
    }

    pub(super) fn strike(&mut self, disaster: &Disaster, lasts: Duration) -> Result<(), Failure> {
        let until = self.sim.elapsed() + lasts;
        match disaster {
            Disaster::ClockJump { host, years } => self.jump(*host, *years),
            Disaster::Lie(lie) => {
                self.liars.next.set(Some((*lie, JOINING + lasts)));
                self.sim.bounce(LIARS);
            }
            Disaster::Restore(restores) => self.restore(restores, until)?,
            Disaster::Drill { restarted } => {
                self.begin_drill(*restarted, until + ATTEMPT + TAKES_OVER)?
            }
            Disaster::Backup { server, disk } => self.back_up_in_trouble(*server, *disk)?,
        }
        Ok(())
    }

    fn jump(&mut self, host: usize, years: i64) {
        self.tally.clock_jumps += 1;
        kernel::set_wall_clock(host, years);
    }

    fn order_for(&mut self, server: usize) -> Result<Order, Failure> {
        let backups = self.backups.borrow();
        let file = backups.any_for(server, &mut self.dice);
        Ok(Order {
            source: Source::File,
            file: file.ok_or("the first backup is older than the state of its server")?,
            oldest: backups.set_up,
            kills: Vec::new(),
            declares_silent_gone: false,
        })
    }

    fn restore(&mut self, restores: &[Restore], until: Duration) -> Result<(), Failure> {
        self.tally.overlaps += u64::from(restores.len() > 1);
        let mut others = Vec::from_iter(0..SERVERS);
        let mut others_until = until + faults::millis(&mut self.dice, 0, 3_000);
        for restore in restores {
            let server = restore.server;
            self.take_down(&[server], None, until)?;
            if let Some(years) = restore.years {
                self.jump(server, years);
            }
            let order = Order {
                source: restore.source,
                kills: restore.kills.clone(),
                ..self.order_for(server)?
            };
            self.probes[server].restores.order(order);
            others.retain(|other| *other != server);
            // Otherwise the old servers would usually be back in time to make the last attempt
            // needless.
            others_until += ATTEMPT * restore.kills.len() as u32;
        }
        self.take_down(&others, None, others_until)
    }

    fn begin_drill(&mut self, restarted: Option<usize>, until: Duration) -> Result<(), Failure> {
        let links = self.all_of(self.links.index(&host(DRILL)), links::State::Lost);
        self.cut(links, until)?;
        let order = Order {
            declares_silent_gone: true,
            ..self.order_for(DRILL)?
        };
        self.drill.restores.order(order);
        self.drill.clear();
        self.sim.bounce(host(DRILL));
        let Some(server) = restarted else {
            return Ok(());
        };
        let links = (0..NODES).map(|node| (server, SERVERS + node, links::State::Lost));
        self.cut(links.collect(), until + AGENTS_LATE)?;
        self.take_down(&[server], None, until)
    }

    /// Asks the first server, counting from `first`, that has a state to give and that the operator
    /// reaches.
    fn back_up_in_trouble(&mut self, first: usize, disk: Trouble) -> Result<(), Failure> {
        let (operator, set_up) = (self.links.index(OPERATOR), self.backups.borrow().set_up);
        let can_answer = |server: &usize| {
            let revision = self.probes[*server].read(State::revision);
            revision >= Some(set_up) && self.links.is_whole(*server, operator)
        };
        let mut servers = (first..first + SERVERS).map(|server| server % SERVERS);
        let Some(server) = servers.find(can_answer) else {
            return Ok(());
        };
        let (count, adjective) = match disk {
            Trouble::Full => (&mut self.tally.full_disks, "full"),
            Trouble::Hung => (&mut self.tally.hung_disks, "hung"),
        };
        *count += 1;
        let directory = self.place.of(&host(server));
        disks::afflict(&directory, disk);
        let mut taken = self.back_up(server);
        disks::repair(&directory);
        if disks::hangs() {
            taken = Err("it waits for the disk".to_owned());
        }
        taken.map_err(|why| {
            format!(
                "a backup from {} with a {adjective} disk: {why}",
                host(server)
            )
        })
    }

    /// How many attempts to restore have written to a real server. Drills do not count.
    pub(super) fn restores(&self) -> u64 {
        let all = self.probes.iter().map(|probe| &probe.restores);
        all.map(|restores| restores.finished.get() + restores.killed.get())
            .sum()
    }

    /// Ends the processes of servers that are out. Only a restore may put a real server out: no
    /// lie, drill or clock may.
    pub(super) fn reap(&mut self) -> Result<(), Failure> {
        if self.drill.take_last_words().is_some() {
            self.sim.crash(host(DRILL));
        }
        for server in 0..SERVERS {
            let Some(why) = self.probes[server].take_last_words() else {
                continue;
            };
            let host = host(server);
            if self.restores() == 0 {
                return Err(format!(
                    "{host} stopped, but no real server was restored: {why}"
                ));
            }
            self.say(&format!("{host} is out: {why}"));
            self.sim.crash(host);
        }
        Ok(())
    }

    /// Stops the servers of all logs but one, as the finding `two-clusters` asks. The latest era
    /// with a leader stays.
    pub(super) fn give_up_other_clusters(&mut self) {
        let rank = |server: &usize| {
            let probe = &self.probes[*server];
            let leads = probe.group().is_some_and(|group| group.leader.is_some());
            (
                leads,
                probe.read(|state| (!state.awaits_agents(), state.era())),
            )
        };
        let lineage = |server: usize| self.probes[server].read(|state| state.recovery().lineage);
        let chosen = (0..SERVERS).max_by_key(rank).and_then(lineage);
        let others = (0..SERVERS)
            .filter(|server| lineage(*server).is_some_and(|other| Some(other) != chosen));
        for server in Vec::from_iter(others) {
            self.say(&format!("the operator stops {}", host(server)));
            self.probes[server].give_up();
            self.sim.crash(host(server));
        }
    }

    /// From now on an operator runs `tenure recover` whenever the status asks for it.
    pub(super) fn begin_to_recover(&mut self) {
        let running = (0..SERVERS).filter(|server| self.probes[*server].runs());
        self.chosen.replace(running.map(servers::api).collect());
        self.sim.bounce(RECOVERER);
    }

    /// Checks that the restores explain the era of each server.
    pub(super) fn check_eras(&self) -> Result<(), Failure> {
        let restores = self.restores();
        for (server, probe) in self.probes.iter().enumerate() {
            let era = probe.read(State::era).unwrap_or_default().0;
            if era > restores * ERAS_PER_RESTORE {
                let host = host(server);
                return Err(format!("{host} is in era {era} after {restores} restores"));
            }
        }
        Ok(())
    }

    /// Adds what the hosts have counted to the tally.
    pub(super) fn count_disasters(&mut self) {
        for probe in &self.probes {
            self.tally.restored += probe.restores.finished.get();
            self.tally.killed_restores += probe.restores.killed.get();
        }
        self.tally.drills = self.drill.restores.finished.get();
        self.tally.lies = self.liars.told.get();
    }
}
