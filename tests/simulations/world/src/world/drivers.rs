//! The reconciler of each instance, in simulated time. The core's `Reconciliation` makes its
//! decisions, as it does in the agent. This module only carries them out, and here a step or its
//! answer may be lost, or come late.

use super::{
    Event, World,
    checks::Fence,
    model::{Answer, At, Failure, Model, OneStep, refused},
    queue::Order,
};
use crate::store::Process;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tenure_core::failover::agent::AgentInput;
use tenure_core::failover::store::{
    AdmittedStep, Conclusion, FenceKind, Goal, Halt, LoopTime, Maintenance, Observation, Proof,
    Pursuit, Reconciliation, RepairRound, RequestError, StepOutcome, StoreRequest, Turn,
};
use tenure_core::values::{Millis, Moment, Note, Position, ServiceName};

/// How often a driver observes its store.
const LOOK: Millis = Millis(40);
/// A driver reports a store as failed after this long without an answer.
const NO_ANSWER: Millis = Millis(200);
/// The longest delay of a step, in milliseconds.
const LATE_MOST: u64 = 3_000;

/// Makes the driver of a service.
pub type MakeDriver = fn(&World, usize) -> Box<dyn AnyDriver>;

/// The [`MakeDriver`] of a model.
pub fn driver_of<M: Model>(world: &World, service: usize) -> Box<dyn AnyDriver> {
    driver_with(M::new(world, service))
}

/// The driver of a model that a test has prepared.
pub fn driver_with<M: Model>(model: M) -> Box<dyn AnyDriver> {
    Box::new(Driver {
        model,
        instances: BTreeMap::new(),
    })
}

/// The driver that needs no store's crate.
pub const ONE_STEP: MakeDriver = driver_of::<OneStep>;

/// How far a request has come.
pub enum Progress {
    Ended(Result<Proof, RequestError>),
    /// A step or its answer is lost or late.
    Unanswered,
    /// Go on after this time.
    Pause(Millis),
}

/// The reconcilers of all instances of one service, with a model of any type.
pub trait AnyDriver {
    fn begin(&mut self, world: &mut World, order: &Order) -> Progress;
    fn go_on(&mut self, world: &mut World, order: &Order) -> Progress;
    /// Lets the abandoned step take effect.
    fn act_late(&mut self, world: &mut World, at: At);
    fn observe(&mut self, world: &mut World, at: At) -> Observation;
    fn agent_started(&mut self, at: At);
    fn tick(&mut self, world: &mut World);
    fn boxed_clone(&self) -> Box<dyn AnyDriver>;
}

impl Clone for Box<dyn AnyDriver> {
    fn clone(&self) -> Self {
        self.boxed_clone()
    }
}

#[derive(Clone)]
struct Driver<M: Model> {
    model: M,
    /// By node.
    instances: BTreeMap<u64, Instance<M>>,
}

#[derive(Clone)]
struct Instance<M: Model> {
    core: Reconciliation,
    pursuit: Option<Pursuit<M::Step>>,
    /// What the driver has given up, and the store may still get to.
    abandoned: Option<Sent<M>>,
}

enum Sent<M: Model> {
    Step(M::Step, Rc<M::Facts>),
    Fence(FenceKind),
}

impl<M: Model> Clone for Sent<M> {
    fn clone(&self) -> Self {
        match self {
            Self::Step(step, facts) => Self::Step(step.clone(), facts.clone()),
            Self::Fence(kind) => Self::Fence(*kind),
        }
    }
}

/// What becomes of something that is sent to a store.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Answered,
    Lost,
    AnswerLost,
    Late,
}

impl<M: Model> Driver<M> {
    fn instance(&mut self, at: At) -> &mut Instance<M> {
        self.instances.entry(at.node).or_insert_with(|| Instance {
            core: Reconciliation::default(),
            pursuit: None,
            abandoned: None,
        })
    }

    fn follow_lifecycle(&mut self, world: &World, at: At) {
        let agent = world.node(at.node).agent.as_ref();
        let maintenance = agent.map_or(Maintenance::Unknown, |agent| agent.maintenance());
        self.instance(at).core.set_maintenance(maintenance);
    }

    fn fence(&mut self, world: &mut World, at: At, kind: FenceKind) -> Result<Position, Failure> {
        let fate = world.fate(at);
        let obeys = world.store_at(at).refusal();
        if matches!(fate, Fate::Lost | Fate::Late) || obeys.is_err() {
            world.note_unfenced(at);
        }
        match (fate, obeys) {
            (Fate::Lost, _) | (Fate::AnswerLost, Err(_)) => Err(Failure::Unanswered),
            (Fate::Late, _) => {
                self.abandon(world, at, Sent::Fence(kind));
                Err(Failure::Unanswered)
            }
            (Fate::Answered, Err(why)) => Err(Failure::Failed(refused(why))),
            (Fate::AnswerLost, Ok(())) => {
                world.store_at(at).abandoned = None;
                self.model.fence(world, at, kind, Answer::IsLost);
                Err(Failure::Unanswered)
            }
            (Fate::Answered, Ok(())) => {
                world.store_at(at).abandoned = None;
                Ok(self.model.fence(world, at, kind, Answer::Arrives))
            }
        }
    }

    fn fulfilled(
        &mut self,
        world: &mut World,
        order: &Order,
        proof: Proof,
        facts: Option<&M::Facts>,
    ) -> Progress {
        self.model
            .concluded(world, order.at, &order.request, Ok(facts));
        let core = &mut self.instance(order.at).core;
        Progress::Ended(Ok(core.fulfilled(&order.request, proof)))
    }

    fn failed(&mut self, world: &mut World, order: &Order, failure: Failure) -> Progress {
        self.model
            .concluded(world, order.at, &order.request, Err(&failure));
        match failure {
            Failure::Halted(halt) => Progress::Ended(Err(RequestError::from(&halt))),
            Failure::Failed(error) => Progress::Ended(Err(error)),
            Failure::Unanswered => Progress::Unanswered,
        }
    }

    fn abandon(&mut self, world: &mut World, at: At, sent: Sent<M>) {
        self.instance(at).abandoned = Some(sent);
        world.next_late += 1;
        let number = world.next_late;
        world.store_at(at).abandoned = Some(number);
        let delay = Millis(world.dice.below(LATE_MOST));
        world.later(delay, Event::Late { at, number });
    }

    /// Reads, plans and takes steps until the request has ended or must wait.
    fn reach(
        &mut self,
        world: &mut World,
        order: &Order,
        goal: &Goal,
        pursuit: &mut Pursuit<M::Step>,
    ) -> Result<Progress, Failure> {
        let at = order.at;
        loop {
            if let Err(why) = world.store_at(at).refusal() {
                return Err(Failure::Failed(refused(why)));
            }
            // A frozen store is still read, as if it had frozen just after that. Its step then
            // comes late.
            let is_frozen = world.store_at(at).process == Process::Frozen;
            if !is_frozen {
                world.store_at(at).abandoned = None;
            }
            let facts = match self.model.read(world, at, goal, pursuit.aspect()) {
                Ok(facts) => facts,
                Err(_) if is_frozen => return Err(Failure::Unanswered),
                Err(error) => return Err(Failure::Failed(error)),
            };
            let run = self.model.run_number(world, at, &facts);
            let turn = pursuit.turn(
                &mut self.instance(at).core,
                goal,
                run,
                |attempt| M::plan(&facts, goal, attempt),
                world.loop_time(Millis(0)),
            );
            match turn {
                Ok(Turn::Take(step)) => match self.take(world, at, step, facts, pursuit)? {
                    Millis(0) => {}
                    step_time => return Ok(Progress::Pause(step_time)),
                },
                _ if is_frozen => return Err(Failure::Unanswered),
                Ok(Turn::Reached(_))
                    if !pursuit.has_stepped() && world.fate(at) != Fate::Answered =>
                {
                    return Err(Failure::Unanswered);
                }
                Ok(Turn::Reached(proof)) => {
                    world.check_same_process(order);
                    return Ok(self.fulfilled(world, order, proof, Some(&facts)));
                }
                Ok(Turn::ReadAgain(pause)) => {
                    return Ok(Progress::Pause(Millis::from(pause).max(Millis(1))));
                }
                Err(halt) => {
                    if matches!(halt, Halt::Withheld(_)) {
                        world.count("step withheld");
                    }
                    return Err(Failure::Halted(halt));
                }
            }
        }
    }

    /// Takes a step, and returns how long it takes.
    fn take(
        &mut self,
        world: &mut World,
        at: At,
        step: AdmittedStep<M::Step>,
        facts: M::Facts,
        pursuit: &mut Pursuit<M::Step>,
    ) -> Result<Millis, Failure> {
        Self::check_journalled(world, at, &step);
        let step_time = self.model.time_of(world, at, step.step());
        let silent = || StepOutcome::Silent("no answer".to_owned());
        let (outcome, taken) = match world.fate(at) {
            Fate::Lost => (silent(), Err(Failure::Unanswered)),
            Fate::Late => {
                self.abandon(world, at, Sent::Step(step.step().clone(), Rc::new(facts)));
                (silent(), Err(Failure::Unanswered))
            }
            Fate::AnswerLost => {
                let _unheard = self.run(world, at, step.step(), &facts, Answer::IsLost);
                (silent(), Err(Failure::Unanswered))
            }
            Fate::Answered => match self.run(world, at, step.step(), &facts, Answer::Arrives) {
                Ok(()) => (StepOutcome::Done, Ok(step_time)),
                Err(error) => (failed(&error), Err(Failure::Failed(error))),
            },
        };
        let core = &mut self.instance(at).core;
        pursuit.took(core, step, &outcome, world.loop_time(step_time));
        taken
    }

    fn run(
        &mut self,
        world: &mut World,
        at: At,
        step: &M::Step,
        facts: &M::Facts,
        answer: Answer,
    ) -> Result<(), RequestError> {
        if M::STEP_TIME > Millis(0) {
            let shown = format!("{step:?}");
            let kind = shown.split([' ', '{', '(']).next().unwrap_or_default();
            world.count(&format!("step: {kind}"));
            world.note(&format!("n{} takes the step {shown}", at.node));
        }
        let instance = self.instances.get(&at.node);
        let open_intent = instance.and_then(|instance| instance.core.intents().open());
        self.model.before_step(at, open_intent);
        self.model.run(world, at, step, facts, answer)
    }

    /// Promise 11. Only a step that calls itself destructive passes through the journal.
    fn check_journalled(world: &mut World, at: At, admitted: &AdmittedStep<M::Step>) {
        let step = admitted.step();
        if M::destroys(step) && !admitted.is_journalled() {
            world.broken(&format!(
                "n{} is {step} without a record in its journal",
                at.node
            ));
        }
    }

    fn repair(&mut self, world: &mut World, at: At) -> Option<RepairRound<M::Step>> {
        let facts = self.model.read_for_repairs(world, at)?;
        self.follow_lifecycle(world, at);
        let now = world.loop_time(Millis(0));
        let agent = world.node(at.node).agent.as_ref();
        let goal = agent.and_then(|agent| agent.goal_of(&world.services[at.service]));
        let core = &mut self.instance(at).core;
        let mut round = RepairRound::new(core, goal, |upkeep| M::repairs(&facts, upkeep));
        while let Some(repair) = round.admit_next(&mut self.instance(at).core, now) {
            Self::check_journalled(world, at, &repair.step);
            let took_writes = world.store_at(at).is_open();
            let ran = self.run(world, at, repair.step.step(), &facts, Answer::Arrives);
            if world.store_at(at).is_open() && !took_writes {
                world.broken(&format!("a repair let writes in at n{}", at.node));
            }
            let outcome = ran.map_or_else(|error| failed(&error), |()| StepOutcome::Done);
            round.took(&mut self.instance(at).core, repair, &outcome, now);
        }
        Some(round)
    }
}

fn failed(error: &RequestError) -> StepOutcome {
    StepOutcome::Failed(error.why().to_string())
}

impl<M: Model> AnyDriver for Driver<M> {
    fn begin(&mut self, world: &mut World, order: &Order) -> Progress {
        self.instance(order.at).pursuit = None;
        let shown = world.store_at(order.at).shown;
        if order.only_run.is_some_and(|run| run != shown) {
            return Progress::Ended(Err(refused("restarted since the request was made")));
        }
        let at = order.at;
        self.model.accept(world, at, &order.request);
        let proven = match &order.request {
            StoreRequest::Fence(kind) => self.fence(world, at, *kind).map(Proof::at),
            StoreRequest::Probe(primary) => Ok(Proof {
                sees_primary: Some(world.sees(at, primary)),
                ..Proof::at(Position::Unknown)
            }),
            StoreRequest::Restart => Err(Failure::Failed(refused("no model restarts on order"))),
            StoreRequest::Verify => Err(Failure::Failed(refused("no model has rows"))),
            StoreRequest::Rebuild(epoch) => match self.model.rebuild(world, at, *epoch) {
                Ok(()) => Ok(Proof::at(Position::Unknown)),
                Err(error) => Err(Failure::Failed(error)),
            },
            StoreRequest::Reach { aspect, .. } => {
                self.follow_lifecycle(world, at);
                let pursuit = Pursuit::new(*aspect, world.loop_time(Millis(0)));
                self.instance(at).pursuit = Some(pursuit);
                return self.go_on(world, order);
            }
        };
        match proven {
            Ok(proof) => self.fulfilled(world, order, proof, None),
            Err(failure) => self.failed(world, order, failure),
        }
    }

    fn go_on(&mut self, world: &mut World, order: &Order) -> Progress {
        let pursuit = self.instance(order.at).pursuit.take();
        let (StoreRequest::Reach { goal, .. }, Some(mut pursuit)) = (&order.request, pursuit)
        else {
            unreachable!("only a request for a goal pauses");
        };
        let reached = self.reach(world, order, goal, &mut pursuit);
        match reached.unwrap_or_else(|failure| self.failed(world, order, failure)) {
            pause @ Progress::Pause(_) => {
                self.instance(order.at).pursuit = Some(pursuit);
                pause
            }
            Progress::Ended(Err(RequestError::Refused(why))) if pursuit.has_stepped() => {
                Progress::Ended(Err(RequestError::Unknown(why)))
            }
            ended @ (Progress::Ended(_) | Progress::Unanswered) => ended,
        }
    }

    fn act_late(&mut self, world: &mut World, at: At) {
        match self.instance(at).abandoned.take() {
            Some(Sent::Step(step, facts)) => {
                drop(self.run(world, at, &step, &facts, Answer::IsLost))
            }
            Some(Sent::Fence(kind)) => drop(self.model.fence(world, at, kind, Answer::IsLost)),
            None => {}
        }
    }

    fn observe(&mut self, world: &mut World, at: At) -> Observation {
        let store = world.store_at(at);
        let obeys = store.process == Process::Running && store.refusal().is_ok();
        let is_free = obeys && self.instance(at).pursuit.is_none();
        let round = is_free.then(|| self.repair(world, at)).flatten();
        let mut seen = self.model.observe(world, at);
        if let Some(round) = round {
            round.finish(&mut seen);
        }
        let core = &mut self.instance(at).core;
        // A scenario may stand in for a destructive act that its model cannot take.
        let staged = seen.facts.destroyed.take();
        core.observed(&mut seen, world.loop_time(Millis(0)));
        seen.facts.destroyed = seen.facts.destroyed.take().or(staged);
        // Nobody reads the log of a simulated agent.
        core.take_news();
        seen
    }

    fn agent_started(&mut self, at: At) {
        let instance = self.instance(at);
        let (intents, run) = (instance.core.intents(), instance.core.reported_run());
        instance.core = Reconciliation::resumed(intents.clone(), run);
        instance.pursuit = None;
        self.model.agent_started(at);
    }

    fn tick(&mut self, world: &mut World) {
        self.model.tick(world);
    }

    fn boxed_clone(&self) -> Box<dyn AnyDriver> {
        Box::new(self.clone())
    }
}

fn unknown(why: &str) -> RequestError {
    RequestError::Unknown(Note::truncated(why))
}

impl World {
    pub(super) fn with_driver<T>(
        &mut self,
        service: usize,
        work: impl FnOnce(&mut dyn AnyDriver, &mut Self) -> T,
    ) -> T {
        let mut driver = self.drivers[service].take().expect("drivers do not nest");
        let result = work(&mut *driver, self);
        self.drivers[service] = Some(driver);
        result
    }

    /// The loop's time once `after` has passed.
    fn loop_time(&self, after: Millis) -> LoopTime {
        LoopTime {
            elapsed: Duration::from_micros(self.now.after(after).0),
            wall: self.wall(),
        }
    }

    fn fate(&mut self, at: At) -> Fate {
        let chance = self.net.weather.unanswered;
        if self.store_at(at).process == Process::Frozen {
            return Fate::Late;
        }
        if chance == 0 || !self.dice.percent(chance) {
            return Fate::Answered;
        }
        match self.dice.below(3) {
            0 => {
                self.count("unknown outcome: no effect");
                Fate::Lost
            }
            1 => {
                self.count("unknown outcome: effect");
                Fate::AnswerLost
            }
            _ => Fate::Late,
        }
    }

    /// Promise 3: a primary's request is fulfilled only by the process for which the agent has made
    /// it.
    fn check_same_process(&mut self, order: &Order) {
        let is_restarted = order.run != 0 && order.run != self.store_at(order.at).run;
        if let Some((_, aspect)) = order.request.of_primary().filter(|_| is_restarted) {
            let node = order.at.node;
            self.broken(&format!(
                "n{node} has restarted, and obeys an earlier request for a primary's {aspect:?}"
            ));
        }
    }

    fn note_unfenced(&mut self, at: At) {
        let epoch = self.store_at(at).epoch;
        self.prober.unfenced.insert((at.node, at.service, epoch));
    }

    pub(super) fn observe(&mut self, node: u64, session: u64, again: bool) {
        if self.node(node).session != session || self.node(node).agent.is_none() {
            return;
        }
        if self.runs(node) {
            for service in 0..self.services.len() {
                if self.store_of(node, service).is_none() {
                    continue;
                }
                let at = At { node, service };
                let seen = self.with_driver(service, |driver, world| driver.observe(world, at));
                if seen.run != 0 {
                    self.store_at(at).shown = seen.run;
                }
                self.shapes.insert(seen.shape());
                self.node_mut(node).reporter(service).observed(seen);
                self.report(at, None);
            }
            self.say_stored(node);
        }
        if again {
            let look = Event::Observe {
                node,
                session,
                again,
            };
            self.later(LOOK, look);
        }
    }

    fn report(&mut self, at: At, conclusion: Option<Conclusion>) {
        let input = AgentInput::Reported {
            service: self.services[at.service].clone(),
            report: self.node_mut(at.node).reporter(at.service).report().clone(),
            conclusion,
        };
        self.tell_agent(at.node, input);
    }

    /// Gives a driver a request, which replaces any request that has not begun.
    pub(super) fn order(
        &mut self,
        node: u64,
        service: &ServiceName,
        id: u64,
        request: StoreRequest,
        only_run: Option<u64>,
    ) {
        let service = self.index(service);
        let begins = self.lasts(400, self.net.weather.slow_driver);
        if request.is_fence() {
            self.checks
                .fences
                .insert((node, service), Fence::Running(id));
        }
        let run = self.store_of(node, service).map_or(0, |store| store.shown);
        let machine = self.node_mut(node);
        machine.latest[service] = id;
        machine.latest_by[service] = machine.session;
        let order = Order {
            at: At { node, service },
            session: machine.session,
            id,
            request,
            only_run,
            run,
        };
        self.at(begins, Event::Begin(Rc::new(order)));
    }

    pub(super) fn begin(&mut self, order: &Rc<Order>) {
        let At { node, service } = order.at;
        // A request may still take effect after its agent was killed.
        let is_orphan = self.node(node).session != order.session;
        if self.node(node).latest[service] != order.id || (is_orphan && self.dice.percent(50)) {
            return;
        }
        if !self.runs(node) {
            return self.after_stall(node, Event::Begin(order.clone()));
        }
        if !is_orphan {
            let now = self.clock(node);
            let machine = self.node_mut(node);
            machine.begun[service] = order.id;
            machine.reporter(service).begin(now, order.request.clone());
        } else if self.node(node).begun[service] != 0 && self.node(node).agent.is_some() {
            // The next agent has ended all that its predecessor had sent.
            return;
        }
        let progress = self.with_driver(service, |driver, world| driver.begin(world, order));
        if is_orphan && matches!(progress, Progress::Pause(_)) {
            return self.with_driver(service, |driver, _| driver.agent_started(order.at));
        }
        self.progressed(order, progress);
    }

    /// Whether the agent that gave the order still runs, and has begun no other request since.
    fn is_current(&self, order: &Order) -> bool {
        let machine = self.node(order.at.node);
        machine.session == order.session && machine.begun[order.at.service] == order.id
    }

    pub(super) fn go_on(&mut self, order: &Rc<Order>) {
        if !self.is_current(order) {
            return;
        }
        if !self.runs(order.at.node) {
            return self.after_stall(order.at.node, Event::GoOn(order.clone()));
        }
        let progress =
            self.with_driver(order.at.service, |driver, world| driver.go_on(world, order));
        self.progressed(order, progress);
    }

    fn progressed(&mut self, order: &Rc<Order>, progress: Progress) {
        let (outcome, arrives) = match progress {
            Progress::Pause(pause) => return self.later(pause, Event::GoOn(order.clone())),
            Progress::Unanswered => (Err(unknown("no answer")), self.now.after(NO_ANSWER)),
            Progress::Ended(outcome) => (outcome, self.lasts(200, self.net.weather.slow_driver)),
        };
        self.tell_request(order.at.node, &order.request, &outcome);
        self.at(arrives, Event::Conclude(order.clone(), Rc::new(outcome)));
    }

    pub(super) fn conclude(&mut self, order: &Order, outcome: &Result<Proof, RequestError>) {
        if self.is_current(order) {
            let reporter = self.node_mut(order.at.node).reporter(order.at.service);
            reporter.conclude(outcome);
            let conclusion = Conclusion {
                id: order.id,
                outcome: outcome.clone(),
            };
            self.report(order.at, Some(conclusion));
        }
    }

    pub(super) fn act_late(&mut self, at: At, number: u64) {
        let runs = self.runs(at.node);
        let store = self.store_at(at);
        if store.abandoned != Some(number) || store.refusal().is_err() {
            return;
        }
        if !runs || store.process == Process::Frozen {
            return self.later(LOOK, Event::Late { at, number });
        }
        store.abandoned = None;
        self.count("unknown outcome: late effect");
        self.tell(&format!("n{}", at.node), "an abandoned step takes effect");
        self.with_driver(at.service, |driver, world| driver.act_late(world, at));
    }

    fn after_stall(&mut self, node: u64, event: Event) {
        self.at(Moment(self.node(node).stalled_until.0 + 1), event);
    }
}
