//! The reconciler of each instance, in simulated time. It has the rules of the real one, and the
//! same pure code decides whether a step may be taken and what the report says. Here a step or its
//! answer may also be lost, or come late.

use super::{
    Event, World,
    checks::Fence,
    model::{At, Model, OneStep, refused},
    queue::Order,
};
use crate::store::Process;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tenure_core::agent::AgentInput;
use tenure_core::store::{
    Attempt, Conclusion, FenceKind, Goal, Intents, Maintenance, Next, Observation, Planned, Proof,
    RequestError, StepKind, StoreRequest, Upkeep,
};
use tenure_core::{Millis, Moment, Note, Position, ServiceName};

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
    Box::new(Driver {
        model: M::new(world, service),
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
    intents: Intents,
    maintenance: Maintenance,
    running: Option<Running<M::Step>>,
    /// What the driver has given up, and the store may still get to.
    abandoned: Option<Sent<M>>,
}

#[derive(Clone)]
struct Running<Step> {
    attempt: Attempt<Step>,
    began: Moment,
    stepped: Moment,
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
            intents: Intents::default(),
            maintenance: Maintenance::Off,
            running: None,
            abandoned: None,
        })
    }

    fn follow_lifecycle(&mut self, world: &World, at: At) {
        let agent = world.node(at.node).agent.as_ref();
        let maintenance = agent.map_or(Maintenance::Unknown, |agent| agent.maintenance());
        let instance = self.instance(at);
        let before = std::mem::replace(&mut instance.maintenance, maintenance);
        if before == Maintenance::On && maintenance == Maintenance::Off {
            instance.intents.reset();
        }
    }

    fn fence(&mut self, world: &mut World, order: &Order, kind: FenceKind) -> Progress {
        let at = order.at;
        let fate = world.fate(at);
        let obeys = world.store_at(at).refusal();
        if matches!(fate, Fate::Lost | Fate::Late) || obeys.is_err() {
            world.note_unfenced(at);
        }
        match (fate, obeys) {
            (Fate::Lost, _) | (Fate::AnswerLost, Err(_)) => Progress::Unanswered,
            (Fate::Late, _) => self.abandon(world, at, Sent::Fence(kind)),
            (Fate::Answered, Err(why)) => Progress::Ended(Err(refused(why))),
            (Fate::Answered | Fate::AnswerLost, Ok(())) => {
                world.store_at(at).abandoned = None;
                let position = self.model.fence(world, at, kind);
                if fate == Fate::AnswerLost {
                    return Progress::Unanswered;
                }
                self.model.fulfilled(at, &order.request, None);
                Progress::Ended(Ok(Proof::at(position)))
            }
        }
    }

    fn abandon(&mut self, world: &mut World, at: At, sent: Sent<M>) -> Progress {
        self.instance(at).abandoned = Some(sent);
        world.next_late += 1;
        let number = world.next_late;
        world.store_at(at).abandoned = Some(number);
        let delay = Millis(world.dice.below(LATE_MOST));
        world.later(delay, Event::Late { at, number });
        Progress::Unanswered
    }

    /// Reads, plans and takes steps until the request has ended or must wait.
    fn reach(
        &mut self,
        world: &mut World,
        order: &Order,
        goal: &Goal,
        running: &mut Running<M::Step>,
    ) -> Progress {
        let at = order.at;
        loop {
            if let Err(why) = world.store_at(at).refusal() {
                return Progress::Ended(Err(refused(why)));
            }
            // A frozen store is still read, as if it had frozen just after that. Its step then
            // comes late.
            let is_frozen = world.store_at(at).process == Process::Frozen;
            if !is_frozen {
                world.store_at(at).abandoned = None;
            }
            let attempt = &mut running.attempt;
            let facts = match self.model.read(world, at, goal, attempt.aspect) {
                Ok(facts) => facts,
                Err(_) if is_frozen => return Progress::Unanswered,
                Err(error) => return Progress::Ended(Err(error)),
            };
            attempt.waited = Duration::from_millis(world.now.since(running.began).0);
            attempt.since_step = Duration::from_millis(world.now.since(running.stepped).0);
            attempt.open_intent = self.instance(at).intents.open().cloned();
            let planned = match M::plan(&facts, goal, attempt) {
                Next::Take(planned) => planned,
                _ if is_frozen => return Progress::Unanswered,
                Next::Reached(_)
                    if attempt.taken.is_empty() && world.fate(at) != Fate::Answered =>
                {
                    return Progress::Unanswered;
                }
                Next::Reached(proof) => {
                    world.check_same_process(order);
                    self.model.fulfilled(at, &order.request, Some(&facts));
                    return Progress::Ended(Ok(proof));
                }
                Next::NotYet(why) => {
                    return Progress::Ended(Err(RequestError::NotYet(
                        tenure_core::Note::truncated(&why),
                    )));
                }
                Next::Blocked(why) => return Progress::Ended(Err(refused(&why))),
                Next::Wait(pause) => return Progress::Pause(Millis::from(pause).max(Millis(1))),
                Next::CloseIntent => {
                    self.instance(at).intents.close();
                    continue;
                }
            };
            let step_time = self.model.time_of(world, at, &planned.step);
            if let Some(progress) = self.take(world, at, planned, facts, attempt) {
                return progress;
            }
            running.stepped = world.now.after(step_time);
            if step_time > Millis(0) {
                return Progress::Pause(step_time);
            }
        }
    }

    /// Takes a step. None if the store has answered that it is done.
    fn take(
        &mut self,
        world: &mut World,
        at: At,
        planned: Planned<M::Step>,
        facts: M::Facts,
        attempt: &mut Attempt<M::Step>,
    ) -> Option<Progress> {
        if attempt.taken.len() == Attempt::<M::Step>::STEPS_MAX {
            return Some(Progress::Ended(Err(unknown("the steps have no effect"))));
        }
        let instance = self.instance(at);
        if let Err(why) = planned.admit(instance.maintenance, &mut instance.intents, world.wall()) {
            world.count("step withheld");
            return Some(Progress::Ended(Err(refused(&why.to_string()))));
        }
        Self::check_journalled(world, at, &planned);
        attempt.taken.push(planned.step.clone());
        match world.fate(at) {
            Fate::Lost => Some(Progress::Unanswered),
            Fate::Late => Some(self.abandon(world, at, Sent::Step(planned.step, Rc::new(facts)))),
            Fate::AnswerLost => {
                let _unheard = self.run(world, at, &planned.step, &facts);
                Some(Progress::Unanswered)
            }
            Fate::Answered => {
                let error = self.run(world, at, &planned.step, &facts).err()?;
                Some(Progress::Ended(Err(error)))
            }
        }
    }

    fn run(
        &mut self,
        world: &mut World,
        at: At,
        step: &M::Step,
        facts: &M::Facts,
    ) -> Result<(), RequestError> {
        if M::STEP_TIME > Millis(0) {
            let shown = format!("{step:?}");
            let kind = shown.split([' ', '{', '(']).next().unwrap_or_default();
            world.count(&format!("step: {kind}"));
            world.note(&format!("n{} takes the step {shown}", at.node));
        }
        let intents = self
            .instances
            .get(&at.node)
            .map(|instance| &instance.intents);
        self.model.before_step(at, intents.and_then(Intents::open));
        self.model.run(world, at, step, facts)
    }

    /// Promise 11. Only a step that calls itself destructive passes through the journal.
    fn check_journalled(world: &mut World, at: At, planned: &Planned<M::Step>) {
        if M::destroys(&planned.step) && !matches!(planned.kind, StepKind::Destructive(_)) {
            let step = &planned.step;
            world.broken(&format!(
                "n{} is {step} without a record in its journal",
                at.node
            ));
        }
    }

    fn repair(&mut self, world: &mut World, at: At) {
        let Some(facts) = self.model.read_for_repairs(world, at) else {
            return;
        };
        self.follow_lifecycle(world, at);
        let agent = world.node(at.node).agent.as_ref();
        let upkeep = Upkeep {
            maintenance: self.instance(at).maintenance,
            goal: agent.and_then(|agent| agent.goal_of(&world.services[at.service])),
            open_intent: self.instance(at).intents.open(),
        };
        let repairs = M::repairs(&facts, upkeep);
        if repairs.closes_intent {
            self.instance(at).intents.close();
        }
        for repair in repairs.steps {
            let instance = self.instance(at);
            let admitted = repair.admit(instance.maintenance, &mut instance.intents, world.wall());
            if admitted.is_ok() {
                Self::check_journalled(world, at, &repair.planned);
                let took_writes = world.store_at(at).is_open();
                let _planned_again = self.run(world, at, &repair.planned.step, &facts);
                if world.store_at(at).is_open() && !took_writes {
                    world.broken(&format!("a repair let writes in at n{}", at.node));
                }
            }
        }
    }
}

impl<M: Model> AnyDriver for Driver<M> {
    fn begin(&mut self, world: &mut World, order: &Order) -> Progress {
        self.instance(order.at).running = None;
        let shown = world.store_at(order.at).shown;
        if order.only_run.is_some_and(|run| run != shown) {
            return Progress::Ended(Err(refused("restarted since the request was made")));
        }
        match &order.request {
            StoreRequest::Fence(kind) => self.fence(world, order, *kind),
            StoreRequest::Probe(primary) => Progress::Ended(Ok(Proof {
                sees_primary: Some(world.sees(order.at, primary)),
                ..Proof::at(Position::Unknown)
            })),
            StoreRequest::Rebuild(epoch) => {
                let noted = self.model.rebuild(world, order.at, *epoch);
                Progress::Ended(noted.map(|()| Proof::at(Position::Unknown)))
            }
            StoreRequest::Reach { aspect, .. } => {
                self.follow_lifecycle(world, order.at);
                self.instance(order.at).running = Some(Running {
                    attempt: Attempt::new(*aspect),
                    began: world.now,
                    stepped: world.now,
                });
                self.go_on(world, order)
            }
        }
    }

    fn go_on(&mut self, world: &mut World, order: &Order) -> Progress {
        let running = self.instance(order.at).running.take();
        let (StoreRequest::Reach { goal, .. }, Some(mut running)) = (&order.request, running)
        else {
            unreachable!("only a request for a goal pauses");
        };
        match self.reach(world, order, goal, &mut running) {
            pause @ Progress::Pause(_) => {
                self.instance(order.at).running = Some(running);
                pause
            }
            Progress::Ended(Err(RequestError::Refused(why)))
                if !running.attempt.taken.is_empty() =>
            {
                Progress::Ended(Err(RequestError::Unknown(why)))
            }
            ended @ (Progress::Ended(_) | Progress::Unanswered) => ended,
        }
    }

    fn act_late(&mut self, world: &mut World, at: At) {
        match self.instance(at).abandoned.take() {
            Some(Sent::Step(step, facts)) => drop(self.run(world, at, &step, &facts)),
            Some(Sent::Fence(kind)) => drop(self.model.fence(world, at, kind)),
            None => {}
        }
    }

    fn observe(&mut self, world: &mut World, at: At) -> Observation {
        let store = world.store_at(at);
        let obeys = store.process == Process::Running && store.refusal().is_ok();
        if obeys && self.instance(at).running.is_none() {
            self.repair(world, at);
        }
        self.model.observe(world, at)
    }

    fn agent_started(&mut self, at: At) {
        self.instance(at).running = None;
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
