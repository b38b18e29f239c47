//! The task of one instance. It turns the actions of the core's agent into goals, and facts into observations.

use super::{Facts, Goal, Mode, Validity, store::AnyStore};
use std::{future::pending, io, time::Duration};
use tenure_core::agent::{Action, ActionError, ActionResult, AgentInput, Observation, Observed};
use tenure_core::{
    BarrierKind, Health, InstanceFacts, Millis, Note, Position, Presence, Rejoin, ServiceName,
    Writes,
};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

const READ_WITHIN: Duration = Duration::from_secs(1);
const RUN_WITHIN: Duration = Duration::from_secs(5);
/// The pause before the node tries again to stop an instance.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

/// What the node wants of an instance. Each order interrupts the one before.
pub(super) enum Order {
    Act {
        id: u64,
        what: Action,
        /// The lease that the instance has now.
        lease: Option<Validity>,
    },
    /// Stop for good.
    End,
}

pub(super) struct Instance {
    service: ServiceName,
    store: Box<dyn AnyStore>,
    is_peer: bool,
    tell: mpsc::UnboundedSender<Vec<AgentInput>>,
    /// The latest goal that the store was given.
    goal: Goal,
    /// When a pause ends by itself.
    paused_until: Option<Instant>,
    seen: Observation,
    failing_since: Option<Instant>,
}

impl Instance {
    /// Promise 2: the leader takes a node's first heartbeat as proof that its earlier process has stopped. A store in
    /// another process would outlive that one. So it must be idle first.
    pub(super) async fn begin(
        service: ServiceName,
        store: Box<dyn AnyStore>,
        is_peer: bool,
        tell: mpsc::UnboundedSender<Vec<AgentInput>>,
    ) -> io::Result<Self> {
        let (goal, seen) = (idle(), Observation::nothing());
        let mut this = Self {
            service,
            store,
            is_peer,
            tell,
            goal,
            paused_until: None,
            seen,
            failing_since: None,
        };
        this.reach(idle()).await?;
        Ok(this)
    }

    /// Runs until the instance has stopped for good. `pace` is the time between two reads.
    pub(super) async fn run(
        mut self,
        mut orders: mpsc::UnboundedReceiver<Order>,
        pace: watch::Receiver<Duration>,
    ) {
        let mut order = None;
        self.tell(vec![self.observed()]);
        loop {
            let pace = *pace.borrow();
            let work = match order.take() {
                Some(Order::Act { id, what, lease }) => Some((id, what, lease)),
                Some(Order::End) => return self.end().await,
                None => None,
            };
            let step = async {
                match work {
                    Some((id, what, lease)) => self.act(id, what, lease).await,
                    None => self.watch(pace).await,
                }
            };
            tokio::select! {
                biased;
                next = orders.recv() => order = next.or(Some(Order::End)),
                () = step => {}
            }
        }
    }

    /// Waits for a reason to read the facts, and reads them. It first ends a lease or a pause that is over.
    async fn watch(&mut self, pace: Duration) {
        let lost = async {
            match &self.goal {
                Goal::Primary { lease, .. } => lease.lost().await,
                Goal::Replica { .. } | Goal::Idle { .. } => pending().await,
            }
        };
        let resume_at = self.paused_until.unwrap_or_else(Instant::now);
        let next = tokio::select! {
            biased;
            () = lost => Some(idle()),
            () = sleep_until(resume_at), if self.paused_until.is_some() => self.amended(&Action::Resume),
            () = self.store.changed() => None,
            () = sleep(pace) => None,
        };
        match next {
            // The observation shows a failure, and the core's agent acts on it.
            Some(goal) => drop(self.reach(goal).await),
            None => drop(self.read().await),
        }
        self.tell(vec![self.observed()]);
    }

    async fn act(&mut self, action: u64, what: Action, lease: Option<Validity>) {
        let result = self.carry_out(&what, lease).await;
        let result = result.map_err(|why| ActionError::Unknown(Note::truncated(&why.to_string())));
        if let Err(failure) = &result {
            let intention = crate::describe::intention(&self.service, &what);
            tracing::warn!(service = %self.service, why = %failure.why(), "could not {intention}");
        }
        let service = self.service.clone();
        // Before the result, the core must know of a new run. Otherwise it could promote that run in the old epoch.
        // The result then replaces a part of the observation by what the core assumes.
        self.tell(vec![
            self.observed(),
            AgentInput::Acted {
                service,
                action,
                result,
            },
            self.observed(),
        ]);
    }

    async fn carry_out(
        &mut self,
        what: &Action,
        lease: Option<Validity>,
    ) -> io::Result<ActionResult> {
        let not_primary = || io::Error::other("the primary's lease has expired");
        Ok(match what {
            Action::Promote {
                write_acks, strict, ..
            } => {
                let chosen = self.seen.run;
                // Promise 3: a restarted store may lack the writes for which the leader chose it.
                if self.read().await?.run != chosen {
                    return Err(io::Error::other(
                        "the promotion was refused, because this instance restarted after it was chosen as primary, so it may \
                         lack writes. Tenure decides again by itself; `tenure explain` shows the outcome",
                    ));
                }
                let lease = lease.filter(Validity::is_valid).ok_or_else(not_primary)?;
                let write_acks = if *strict { *write_acks as usize } else { 0 };
                self.reach(Goal::Primary {
                    lease,
                    write_acks,
                    replicas: Vec::new(),
                    paused: false,
                })
                .await?;
                ActionResult::Done
            }
            Action::Permit { .. } | Action::Quiesce { .. } | Action::Resume => {
                let goal = self.amended(what).ok_or_else(not_primary)?;
                if let Action::Quiesce { lasting } = what {
                    self.paused_until = Some(Instant::now() + Duration::from_millis(lasting.0));
                }
                ActionResult::At(self.reach(goal).await?.position)
            }
            Action::Follow { epoch, primary } => {
                let facts = self
                    .reach(Goal::Replica {
                        primary: primary.clone(),
                        epoch: *epoch,
                    })
                    .await?;
                ActionResult::Follows(facts.rejoin.map(|it| (it, fate_of_tail(it))))
            }
            Action::Fence { orderly: true } => {
                let replicas = match &self.goal {
                    Goal::Primary { replicas, .. } | Goal::Idle { replicas } => replicas.clone(),
                    Goal::Replica { .. } => Vec::new(),
                };
                ActionResult::At(self.reach(Goal::Idle { replicas }).await?.position)
            }
            Action::Fence { orderly: false } | Action::Detach => {
                ActionResult::At(self.reach(idle()).await?.position)
            }
            Action::Measure => ActionResult::At(self.read().await?.position),
            Action::Probe { primary } => {
                let answers = timeout(READ_WITHIN, self.store.answers(primary))
                    .await
                    .unwrap_or(Some(false));
                self.read().await?;
                answers.map_or(ActionResult::Done, ActionResult::Sees)
            }
        })
    }

    /// The primary's goal after an action that keeps it primary. None if the instance is no primary.
    fn amended(&self, what: &Action) -> Option<Goal> {
        let mut goal = self.goal.clone();
        let Goal::Primary {
            replicas, paused, ..
        } = &mut goal
        else {
            return None;
        };
        if let Action::Permit { members } = what {
            *replicas = members.values().cloned().collect();
        } else {
            *paused = matches!(what, Action::Quiesce { .. });
        }
        Some(goal)
    }

    async fn reach(&mut self, goal: Goal) -> io::Result<Facts> {
        self.paused_until
            .take_if(|_| !matches!(goal, Goal::Primary { paused: true, .. }));
        self.goal = goal;
        let ran = within(RUN_WITHIN, self.store.run(&self.goal)).await;
        let facts = self.read().await?;
        match (&self.goal, facts.mode) {
            (Goal::Idle { .. }, Mode::Gone) => Ok(facts),
            (Goal::Primary { .. }, Mode::Primary { .. })
            | (Goal::Replica { .. }, Mode::Replica { .. })
            | (Goal::Idle { .. }, Mode::Idle) => ran.map(|()| facts),
            (_, mode) => ran.and(Err(io::Error::other(format!(
                "this instance's store accepted its new role, but reports that it is {}. Check the store's log",
                name_of(mode)
            )))),
        }
    }

    /// Reads the facts, and keeps them as the observation.
    async fn read(&mut self) -> io::Result<Facts> {
        let began = Instant::now();
        let facts = within(READ_WITHIN, self.store.read()).await;
        self.seen = match &facts {
            Ok(facts) => observation(facts, self.is_peer),
            Err(why) => Observation {
                presence: Presence::Unknown,
                health: Health::Failing,
                role: Observed::Nothing,
                writes: Writes::Unknown,
                note: Note::truncated(&why.to_string()),
                ..self.seen.clone()
            },
        };
        let is_stalled =
            self.seen.health == Health::Failing && matches!(self.goal, Goal::Primary { .. });
        self.failing_since = is_stalled.then(|| self.failing_since.unwrap_or(began));
        let stalled = self
            .failing_since
            .map_or(0, |since| since.elapsed().as_millis());
        self.seen.stalled = Millis(u64::try_from(stalled).unwrap_or(u64::MAX));
        facts
    }

    async fn end(mut self) {
        let mut facts = loop {
            match self.reach(idle()).await {
                Ok(facts) => break facts,
                Err(_) => self.tell(vec![self.observed()]),
            }
            sleep(AGAIN_AFTER).await;
        };
        let why = facts
            .error
            .as_ref()
            .filter(|_| !facts.has_resigned)
            .map(|it| format!(": {it}"));
        (facts.mode, facts.position) = (Mode::Gone, Position::Unknown);
        let facts = facts.failing(format!("the node has stopped{}", why.unwrap_or_default()));
        self.seen = observation(&facts, false);
        self.seen.facts.ended = true;
        self.tell(vec![self.observed()]);
    }

    fn observed(&self) -> AgentInput {
        AgentInput::Observed {
            service: self.service.clone(),
            seen: self.seen.clone(),
        }
    }

    fn tell(&self, inputs: Vec<AgentInput>) {
        // The receiver is gone when the node has ended.
        let _ended = self.tell.send(inputs);
    }
}

fn idle() -> Goal {
    Goal::Idle {
        replicas: Vec::new(),
    }
}

/// A mode as the words that follow "it is".
fn name_of(mode: Mode) -> &'static str {
    match mode {
        Mode::Primary { .. } => "primary",
        Mode::Replica { .. } => "a replica",
        Mode::Idle => "idle",
        Mode::Gone => "not running",
    }
}

async fn within<T>(bound: Duration, call: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| {
        io::Error::other(format!(
            "the store did not answer within {}",
            Millis::from(bound)
        ))
    };
    timeout(bound, call).await.map_err(late)?
}

fn fate_of_tail(rejoin: Rejoin) -> Note {
    match rejoin {
        Rejoin::Identical | Rejoin::Behind => Note::default(),
        Rejoin::Ahead | Rejoin::Diverged => Note::truncated(
            "Tenure kept no copy of the writes that only this instance had, so they are lost unless your program saved them",
        ),
    }
}

fn observation(facts: &Facts, is_peer: bool) -> Observation {
    let (role, writes) = match facts.mode {
        Mode::Gone => (Observed::Nothing, Writes::Unknown),
        _ if is_peer => (Observed::Peer, Writes::Unknown),
        Mode::Primary { confirms: true } => (Observed::Writable, Writes::Confirmed),
        Mode::Primary { confirms: false } => (Observed::Writable, Writes::Failing),
        Mode::Replica { linked } => (Observed::Following { linked }, Writes::Unknown),
        Mode::Idle => (Observed::Fenced, Writes::Unknown),
    };
    let is_gone = facts.mode == Mode::Gone;
    Observation {
        presence: if is_gone {
            Presence::Exited
        } else {
            Presence::Running
        },
        run: facts.run,
        health: if is_gone || facts.error.is_some() {
            Health::Failing
        } else {
            Health::Healthy
        },
        role,
        position: facts.position.clone(),
        writes,
        note: Note::truncated(facts.error.as_deref().unwrap_or_default()),
        facts: InstanceFacts {
            resigned: facts.has_resigned,
            // A store acknowledges a write only after `write_acks` replicas have it.
            barrier: BarrierKind::None,
            ..InstanceFacts::default()
        },
        ..Observation::nothing()
    }
}
