//! One run: a cluster forms, works under load, faults and an operator, and must recover afterwards.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_core::values::{Epoch, Millis};
use tenure_dice::Dice;
use testkit::watches::picture::Records;
use turmoil::Sim;

use crate::acts::Act;
use crate::backups::Backups;
use crate::deployment::Deployment;
use crate::disasters::{self, Kind};
use crate::faults::{self, Fault, What};
use crate::kernel;
use crate::liars::Liars;
use crate::library::{self, Message};
use crate::links::Links;
use crate::load::{self, Shared};
use crate::network;
use crate::nodes::{self, NODES, Stores};
use crate::operator::{self, Desk, Shift};
use crate::place::Place;
use crate::receipts::Receipts;
use crate::servers::{self, Elections, Keeping, Probe, SERVERS, host};
use crate::stalls;
use crate::tally::Tally;

mod inflict;
mod stall;
mod strike;

use inflict::GoingOn;
use stall::Disks;

/// The hosts on which clients run.
const CLIENTS: [&str; 5] = ["c1", "c2", "library", "oracle", "admin"];
/// The number of hosts that every run has, and at which ordinary faults aim.
const USUAL_HOSTS: usize = SERVERS + NODES + CLIENTS.len();
/// The host that fetches backups, and that of the nodes that lie.
const OPERATOR: &str = "operator";
const LIARS: &str = "liars";
/// The server on which drills are held.
const DRILL: usize = SERVERS;
/// The lags that a replica may have. Without one, a promotion on old evidence would rarely lose a
/// write.
const LAGS: [Millis; 4] = [Millis(0), Millis(0), Millis(20), Millis(60)];
/// The interval between two steps of the stores.
const DATA: u128 = 5;
/// The time limit for forming the cluster and taking the first writes, without faults.
const FORM_WITHIN: Duration = Duration::from_secs(30);
/// The time limit for recovery after the last fault.
const HEAL_WITHIN: Duration = Duration::from_secs(90);
/// The time limit for all clusters but one to stop after the last fault.
const SETTLE_WITHIN: Duration = Duration::from_secs(40);
/// The time limit for clients to stop.
const END_WITHIN: Duration = Duration::from_secs(30);

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed, which determines everything else.
    pub seed: u64,
    /// For how long there are faults.
    pub length: Duration,
    /// Makes disks forget synced data, which the checks must detect.
    pub lying_disk: bool,
    /// Shows what happens.
    pub message: bool,
    /// The kinds of disaster that are among the faults.
    pub disasters: Vec<Kind>,
}

impl Plan {
    fn has_disasters(&self) -> bool {
        !self.disasters.is_empty()
    }
}

/// The state of one simulation run.
pub struct Run<'a> {
    plan: Plan,
    sim: Sim<'a>,
    place: Place,
    links: Links,
    probes: Vec<Probe>,
    elections: Elections,
    shared: Arc<Shared>,
    message: Arc<Message>,
    nodes: Rc<RefCell<Option<Records>>>,
    stores: Stores,
    desk: Rc<Desk>,
    receipts: Receipts,
    /// The epochs that began with a loss which was excused.
    lossy_epochs: BTreeSet<Epoch>,
    disks: Disks,
    going_on: Vec<GoingOn>,
    backups: Rc<RefCell<Backups>>,
    liars: Rc<Liars>,
    /// The server of the drills. It is no part of the cluster, so it may run on or stop.
    drill: Probe,
    /// The servers on which an operator ends a recovery. Empty until the faults have ended.
    chosen: Rc<RefCell<Vec<String>>>,
    /// Which hosts do not run.
    down: Vec<bool>,
    dice: Dice,
    tally: Tally,
}

/// The description of a broken promise.
pub type Failure = String;

/// Runs a plan.
///
/// # Errors
/// Which promise was broken.
pub fn run(plan: &Plan) -> Result<Tally, Failure> {
    kernel::begin(plan.seed);
    let mut dice = Dice::new(plan.seed);
    // What is drawn from `apart` does not shift the other faults of a seed.
    let mut apart = Dice::new(plan.seed.rotate_left(32));
    let lags = [(); NODES].map(|()| LAGS[apart.up_to(LAGS.len() - 1)]);
    let mut run = Run::new(plan, &mut dice, Deployment::new(lags))?;
    run.add_operator(apart.number());
    let mut faults = faults::draw(&mut dice, &plan.disasters, USUAL_HOSTS, plan.length);
    faults.extend(stalls::draw(&mut apart, plan.length));
    faults.sort_by_key(|fault| fault.at);
    run.form()?;
    run.suffer(faults)?;
    run.heal()?;
    run.end()
}

fn hosts(plan: &Plan) -> Vec<String> {
    let servers = (0..SERVERS).map(host);
    let nodes = (0..NODES).map(nodes::host);
    let clients = CLIENTS.map(str::to_owned);
    let mut hosts = Vec::from_iter(servers.chain(nodes).chain(clients));
    if plan.has_disasters() {
        hosts.extend([OPERATOR.to_owned(), LIARS.to_owned(), host(DRILL)]);
    }
    hosts
}

impl<'a> Run<'a> {
    fn new(plan: &Plan, dice: &mut Dice, stores: Deployment) -> Result<Self, Failure> {
        let latency = faults::millis(dice, 1, 12);
        let sim = turmoil::Builder::new()
            .rng_seed(dice.number())
            .enable_random_order()
            .simulation_duration(Duration::MAX)
            .tick_duration(Duration::from_millis(1))
            .min_message_latency(Duration::ZERO)
            .max_message_latency(latency)
            .tcp_capacity(1 << 16)
            .build();
        let place = Place::new(plan.lying_disk).map_err(|why| format!("no directory: {why}"))?;
        let mut run = Self {
            plan: plan.clone(),
            sim,
            place,
            links: Links::new(hosts(plan), latency),
            probes: Vec::new(),
            elections: Elections::default(),
            shared: Arc::default(),
            message: Arc::default(),
            nodes: Rc::default(),
            stores: Stores::new(stores.into()),
            desk: Rc::default(),
            receipts: Receipts::default(),
            lossy_epochs: BTreeSet::new(),
            disks: Disks::Working,
            going_on: Vec::new(),
            backups: Rc::default(),
            liars: Rc::default(),
            drill: Probe::default(),
            chosen: Rc::default(),
            down: vec![false; USUAL_HOSTS],
            dice: Dice::new(dice.number()),
            tally: Tally::default(),
        };
        let keeping = if disasters::forbid_checkpoints(&plan.disasters) {
            Keeping::EVERYTHING
        } else {
            Keeping {
                checkpoint: [100, 100, 200, 1_000][dice.up_to(3)],
                log: [0, 20, 100][dice.up_to(2)],
            }
        };
        for server in 0..SERVERS {
            run.add_server(server, keeping, faults::millis(dice, 0, 1_500));
        }
        for node in 0..NODES {
            run.add_node(node);
        }
        run.add_clients(dice);
        if plan.has_disasters() {
            run.add_disaster_hosts(keeping);
        }
        Ok(run)
    }

    fn add_node(&mut self, node: usize) {
        let directory = self.place.of(&nodes::host(node));
        let config = nodes::config(node, &directory);
        let stores = self.stores.clone();
        self.sim.host(nodes::host(node), move || {
            kernel::boot(SERVERS + node);
            nodes::attend(config.clone(), stores.clone(), node)
        });
    }

    fn add_server(&mut self, server: usize, keeping: Keeping, delay: Duration) {
        let directory = self.place.of(&host(server));
        let config = servers::config(server, &directory, keeping);
        let probe = Probe::default();
        self.probes.push(probe.clone());
        self.sim.host(host(server), move || {
            kernel::boot(server);
            servers::serve(config.clone(), probe.clone(), delay)
        });
    }

    fn add_clients(&mut self, dice: &mut Dice) {
        let seed = dice.number();
        let pause = faults::millis(dice, 5, 60);
        for (at, host) in CLIENTS[..2].iter().enumerate() {
            let shared = self.shared.clone();
            self.sim.client(*host, async move {
                if at == 0 {
                    load::set_up(shared.clone(), 3).await?;
                }
                let first = at as u64 * 8;
                let working = (first + 1..first + 4)
                    .map(|client| tokio::spawn(load::work(shared.clone(), client, seed, pause)));
                for client in working.collect::<Vec<_>>() {
                    client.await?;
                }
                Ok(())
            });
        }
        let oracle = crate::oracle::compare(self.stores.clone(), self.message.clone());
        self.sim.client(CLIENTS[3], oracle);
        let (message, nodes) = (self.message.clone(), self.nodes.clone());
        self.sim.client(CLIENTS[2], async move {
            let records = library::use_it(message, pause * 3).await?;
            *nodes.borrow_mut() = Some(records);
            Ok(())
        });
    }

    fn add_operator(&mut self, seed: u64) {
        // A restore may take back a drain or a policy, and the checks could not tell which holds.
        let acts: &[Act] = if disasters::include_restores(&self.plan.disasters) {
            &[Act::Switchover, Act::NamedSwitchover]
        } else {
            &Act::ALL
        };
        let working = operator::work(self.desk.clone(), self.stores.clone(), seed, acts);
        self.sim.client(CLIENTS[4], working);
    }

    fn step(&mut self) -> Result<bool, Failure> {
        let ended = self.sim.step().map_err(|why| why.to_string())?;
        kernel::set_elapsed(self.sim.elapsed());
        if let Some(why) = crate::panicked() {
            return Err(why);
        }
        self.elections.look(&self.probes)?;
        self.reap()?;
        self.check_eras()?;
        self.receipts.look(&self.probes);
        self.step_disks();
        for line in self.desk.diary.take() {
            self.say(&format!("operator: {line}"));
        }
        let mut stores = self.stores.lock();
        if self.sim.elapsed().as_millis().is_multiple_of(DATA) {
            stores.data();
        }
        for lost in stores.lost.drain(..) {
            self.receipts.excuse(&lost)?;
            self.lossy_epochs.insert(lost.by);
        }
        let broken = stores.broken.clone();
        drop(stores);
        match self.message.broken().or(broken) {
            Some(why) => Err(why),
            None => Ok(ended),
        }
    }

    /// Steps the simulation until `look` succeeds, for at most `within`.
    fn until(
        &mut self,
        what: &str,
        within: Duration,
        look: impl Fn(&Self) -> Result<(), String>,
    ) -> Result<(), Failure> {
        let until = self.sim.elapsed() + within;
        loop {
            self.step()?;
            match look(self) {
                Ok(()) => return Ok(()),
                Err(why) if self.sim.elapsed() > until => {
                    return Err(format!("not {what} within {within:?}: {why}"));
                }
                Err(why) if self.sim.elapsed().as_millis() % 5_000 == 0 => {
                    self.say(&format!("not {what} yet: {why}"));
                }
                Err(_) => {}
            }
        }
    }

    fn form(&mut self) -> Result<(), Failure> {
        self.until("formed", FORM_WITHIN, |run| {
            let registers = run.shared.registers();
            registers.ok_or_else(|| "no registers".to_owned())?;
            // Until then a server may have no directory to restore, and the loss of the primary
            // needs an operator.
            let in_sync = |state: &tenure_core::state::State| {
                Some(state.assignment(&nodes::service())?.in_sync.len())
            };
            if run
                .probes
                .iter()
                .any(|probe| probe.read(in_sync).flatten() != Some(NODES))
            {
                return Err("a server does not know that all replicas are in sync".to_owned());
            }
            run.stores.lock().is_whole()
        })?;
        self.say(&format!("formed, term {}", self.elections.count()));
        if self.plan.has_disasters() {
            self.take_first_backup()?;
        }
        Ok(())
    }

    fn suffer(&mut self, faults: Vec<Fault>) -> Result<(), Failure> {
        let began = self.sim.elapsed();
        self.desk.shift.set(Shift::Working);
        for fault in faults {
            while self.sim.elapsed() < began + fault.at {
                self.step()?;
                self.let_go(false)?;
            }
            if self.skips_ordinary_faults() && !matches!(fault.what, What::Disaster(_)) {
                continue;
            }
            self.say(&fault.to_string());
            self.inflict(&fault)?;
        }
        while self.sim.elapsed() < began + self.plan.length {
            self.step()?;
            self.let_go(false)?;
        }
        Ok(())
    }

    fn heal(&mut self) -> Result<(), Failure> {
        self.let_go(true)?;
        self.resume_disks(Duration::MAX);
        self.desk.shift.set(Shift::Ending);
        if self.plan.has_disasters() {
            self.sim.crash(LIARS);
        }
        self.say("all faults have ended");
        self.settle_servers()?;
        self.await_operator()?;
        self.resume_work()
    }

    /// Waits until the operator has finished, and the primary obeys the last policy.
    fn await_operator(&mut self) -> Result<(), Failure> {
        self.until("done with the operator", HEAL_WITHIN, |run| {
            let is_over = run.desk.shift.get() == Shift::Over;
            run.stores.lock().is_whole()?;
            let why = "an act does not succeed, or does not end";
            is_over.then_some(()).ok_or_else(|| why.to_owned())
        })?;
        let Some(policy) = self.desk.policy.get() else {
            return Ok(());
        };
        self.until("under the last policy", HEAL_WITHIN, |run| {
            match run.stores.lock().acks_needed() {
                Some(needed) if needed == policy.wanted_acks() as usize => Ok(()),
                needed => Err(format!("writes wait for {needed:?} under {policy:?}")),
            }
        })
    }

    /// Waits until exactly one cluster is left, and has a leader. Any of the logs may be the one
    /// that survives.
    fn settle_servers(&mut self) -> Result<(), Failure> {
        let is_one = |run: &Self| servers::are_one_cluster(&run.probes);
        let mut settled = self.until("one cluster", SETTLE_WITHIN, is_one);
        // Only a restore of a real server may need an operator.
        if self.restores() > 0 {
            if settled
                .as_ref()
                .is_err_and(|why| why.contains("clusters run"))
            {
                self.give_up_other_clusters();
                settled = is_one(self);
            }
            self.begin_to_recover();
        }
        settled?;
        self.until("in agreement on a leader", HEAL_WITHIN, Self::has_leader)
    }

    fn has_leader(&self) -> Result<(), String> {
        let leader = servers::leader(&self.probes);
        leader.map(drop).ok_or_else(|| "nobody leads".to_owned())
    }

    /// Waits until the service takes writes, and the cluster takes changes.
    fn resume_work(&mut self) -> Result<(), Failure> {
        self.until("recovered", HEAL_WITHIN, |run| run.stores.lock().is_whole())?;
        let acked = self.stores.lock().acked;
        self.until("taking writes of the service", HEAL_WITHIN, |run| {
            let now = run.stores.lock().acked;
            if now > acked {
                Ok(())
            } else {
                Err(format!("{now} were acknowledged"))
            }
        })?;
        let [made, ..] = self.message.counts();
        self.until("taking changes", HEAL_WITHIN, |run| {
            let now = run.message.counts()[0];
            if now > made + 3 {
                Ok(())
            } else {
                Err(format!("{now} after {made}"))
            }
        })
    }

    fn end(mut self) -> Result<Tally, Failure> {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.message.stop.store(true, Ordering::Relaxed);
        let until = self.sim.elapsed() + END_WITHIN;
        while !self.step()? {
            if self.sim.elapsed() > until {
                return Err(format!("the clients did not stop within {END_WITHIN:?}"));
            }
        }
        self.until("equal", HEAL_WITHIN, |run| servers::agree(&run.probes))?;
        for (server, probe) in self.probes.iter().enumerate() {
            if let Some(broken) = probe.violations().first() {
                return Err(format!(
                    "the state of {} breaks a rule: {broken}",
                    host(server)
                ));
            }
        }
        let nodes = self
            .nodes
            .borrow_mut()
            .take()
            .ok_or("the nodes were not listed")?;
        // A restore takes acknowledged changes of the log back. It must take back no write of a
        // store.
        let is_restored = self.restores() > 0;
        self.message.judge(&nodes, is_restored)?;
        let [reads, writes, refused, unknown] = if is_restored {
            [0; 4]
        } else {
            self.shared.judge()?
        };
        self.receipts.check_refused(&self.desk.refused.borrow())?;
        self.count_disasters();
        self.tally.acts = *self.desk.counts.borrow();
        self.tally.late_promotions = self.receipts.late();
        self.tally.excused_losses = self.lossy_epochs.len() as u64;
        self.tally.elections = self.elections.count();
        self.tally.simulated = self.sim.elapsed();
        self.tally.reads = reads;
        self.tally.writes = writes;
        self.tally.refused = refused;
        self.tally.unknown = unknown;
        let [made, unsure, _] = self.message.counts();
        let stores = self.stores.lock();
        (self.tally.promotions, self.tally.acked) = (stores.promotions(), stores.acked);
        drop(stores);
        self.tally.made = made;
        self.tally.unsure = unsure;
        (self.tally.trace, self.tally.bytes) = network::trace();
        Ok(self.tally)
    }

    fn say(&self, what: &str) {
        if self.plan.message {
            println!("{:>8} ms  {what}", self.sim.elapsed().as_millis());
        }
    }
}
