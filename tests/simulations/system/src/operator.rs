//! An operator who works on the nodes' service through the real admin client, whatever faults are
//! under way.
//!
//! The operator works in rounds, each of which has every kind of [`Act`] once. Any act may be
//! refused, but what the cluster says about it must be true:
//!
//! - A switchover that reports success has moved the primary to the node that it names, and its
//!   receipt admits no loss. So [`crate::receipts`] excuses none. A switchover that is reported to
//!   have no effect is never committed.
//! - Once the primary has left a drained node, that node's store is not promoted until the operator
//!   reactivates it. If the node is still draining when the faults end, the primary must leave it.
//! - A change of policy is in the state afterwards, and after the healing the primary's store waits
//!   for as many replicas as the last policy demands.
//!
//! When the faults are over, the operator repeats each kind of act that has not succeeded yet, and
//! it must succeed then. The service must recover without help, with one exception: if a failover
//! is blocked because the loss may exceed the bound of the asynchronous mode, the operator accepts
//! the loss.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tenure_client::{Client, Consistency, Error, MovedPrimary, Resolved};
use tenure_core::failover::decision::Blocker;
use tenure_core::records::{
    Completeness, Lifecycle, Mode, NodeRecord, NodeRef, Policy, PrimaryPolicy,
};
use tenure_core::state::Command;
use tenure_core::values::{Epoch, NodeId, Note};
use tenure_dice::Dice;
use tokio::time::{Instant, sleep};

use crate::acts::{self, Act, ActCounts};
use crate::faults::millis;
use crate::library;
use crate::nodes::{self, NODES, Stores};

/// The pause between two looks at something that the operator waits for.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// How long the operator waits for a drain before going on. The node then stays draining.
const DRAIN_WITHIN: Duration = Duration::from_secs(4);
/// The modes. A lagging replica exceeds the lower bound.
const MODES: [Mode; 5] = [
    Mode::STRICT,
    Mode::SYNCHRONOUS,
    Mode::Asynchronous { max_loss: Some(5) },
    Mode::Asynchronous {
        max_loss: Some(1_000),
    },
    Mode::ASYNCHRONOUS,
];

/// How far the operator's work has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shift {
    /// The cluster is still forming.
    #[default]
    Ahead,
    Working,
    /// The faults are over, and the operator finishes what was begun.
    Ending,
    Over,
}

/// What the operator and the run know of each other.
#[derive(Default)]
pub struct Desk {
    pub shift: Cell<Shift>,
    /// The latest policy that the operator has set.
    pub policy: Cell<Option<PrimaryPolicy>>,
    /// The reasons of the switchovers that were reported to have no effect.
    pub refused: RefCell<Vec<Note>>,
    pub counts: RefCell<ActCounts>,
    /// What the operator has done since the run last took these lines for its trace.
    pub diary: RefCell<Vec<String>>,
}

/// How an act has ended.
#[derive(Debug)]
enum Ended {
    Succeeded,
    /// It was refused, has not finished in time, or has an unknown outcome.
    Failed(String),
    /// There was no occasion for it.
    NotAsked,
}

/// The operator of one run.
struct Operator {
    client: Client,
    desk: Rc<Desk>,
    stores: Stores,
    dice: Dice,
    /// The id of each node.
    ids: Vec<NodeId>,
    drained: Option<usize>,
    switchovers: u64,
}

/// Does `acts` in rounds, from the beginning of the shift to its end.
pub async fn work(desk: Rc<Desk>, stores: Stores, seed: u64, acts: &[Act]) -> turmoil::Result {
    while desk.shift.get() == Shift::Ahead {
        sleep(LOOK_AGAIN).await;
    }
    let mut operator = Operator {
        client: library::client()?,
        desk: desk.clone(),
        stores,
        dice: Dice::new(seed),
        ids: Vec::new(),
        drained: None,
        switchovers: 0,
    };
    let service = operator.read().await;
    for node in 0..NODES {
        operator.ids.push(record_of(&service, node)?.id);
    }
    let longest_pause = [300, 1_000, 3_000][operator.dice.up_to(2)];
    while desk.shift.get() == Shift::Working {
        for act in acts::shuffled(&mut operator.dice, acts) {
            if desk.shift.get() == Shift::Working {
                operator.act(act).await?;
                sleep(millis(&mut operator.dice, 10, longest_pause)).await;
            }
        }
    }
    operator.finish(acts).await?;
    desk.shift.set(Shift::Over);
    Ok(())
}

fn record_of(service: &Resolved, node: usize) -> Result<&NodeRecord, String> {
    let host = nodes::host(node);
    let mut records = service.nodes.iter();
    let record = records.find(|record| record.name.as_str() == host);
    record.ok_or_else(|| format!("the service has no instance on {host}"))
}

fn policy_of(service: &Resolved) -> Result<PrimaryPolicy, String> {
    match service.service.policy {
        Policy::Primary(policy) => Ok(policy),
        other @ (Policy::Peers(_) | Policy::Copies(_)) => Err(format!("the policy is {other:?}")),
    }
}

impl Operator {
    async fn act(&mut self, act: Act) -> turmoil::Result {
        let ended = match act {
            Act::Switchover => self.switch_over(None).await?,
            Act::NamedSwitchover => {
                let primary = self.stores.lock().primary().unwrap_or_default();
                let to = (primary + 1 + self.dice.up_to(NODES - 2)) % NODES;
                self.switch_over(Some(to)).await?
            }
            Act::Drain => self.drain().await?,
            Act::Reactivation => self.reactivate().await?,
            Act::Acks => self.change_policy(other_acks).await?,
            Act::Mode => self.change_policy(other_mode).await?,
        };
        let attempts = &mut self.desk.counts.borrow_mut()[act as usize];
        match ended {
            Ended::Succeeded => {
                attempts.asked += 1;
                attempts.succeeded += 1;
                self.note(format!("{act:?} has succeeded"));
            }
            Ended::Failed(why) => {
                attempts.asked += 1;
                self.note(format!("{act:?} has failed: {why}"));
            }
            Ended::NotAsked => {}
        }
        Ok(())
    }

    fn note(&self, line: String) {
        self.desk.diary.borrow_mut().push(line);
    }

    /// Reads the service, for as long as that takes. The run limits the time.
    async fn read(&self) -> Resolved {
        let (discovery, name) = (self.client.discovery(), nodes::service());
        loop {
            match discovery.resolve(&name, Consistency::Linearizable).await {
                Ok(service) => return service,
                Err(_) => sleep(LOOK_AGAIN).await,
            }
        }
    }

    /// Sends a conditional command until the log has decided it. Its condition keeps it from taking
    /// effect twice.
    ///
    /// # Errors
    /// Its rejection. After an unknown outcome, an earlier attempt may have been the cause.
    async fn decide(&self, command: Command) -> Result<(), Error> {
        loop {
            match self.client.admin().execute(command.clone()).await {
                Ok(_) => return Ok(()),
                Err(error @ (Error::Rejected(_) | Error::Invalid(_))) => return Err(error),
                Err(_) => sleep(LOOK_AGAIN).await,
            }
        }
    }

    async fn switch_over(&mut self, to: Option<usize>) -> turmoil::Result<Ended> {
        self.switchovers += 1;
        let reason = Note::new(&format!("switchover {}", self.switchovers))?;
        self.note(format!("asks for {reason}, to {:?}", to.map(nodes::host)));
        let before = self.stores.lock().epoch();
        let target = to.map(|node| NodeRef::Id(self.ids[node]));
        let (admin, name) = (self.client.admin(), nodes::service());
        match admin.switchover(&name, target, reason.clone()).await {
            Ok(moved) => match self.check_moved(&moved, to, before) {
                Ok(()) => Ok(Ended::Succeeded),
                Err(why) => Err(format!("{reason} reports success, but {why}: {moved:?}").into()),
            },
            Err(error) => {
                if !error.may_have_happened() {
                    self.desk.refused.borrow_mut().push(reason);
                }
                Ok(Ended::Failed(error.to_string()))
            }
        }
    }

    /// Compares the answer to a switchover with the stores, whose latest epoch was `before`.
    fn check_moved(
        &self,
        moved: &MovedPrimary,
        named: Option<usize>,
        before: Epoch,
    ) -> Result<(), &'static str> {
        let promoted = self.stores.lock().promoted_in(moved.epoch);
        let is_other = |node: usize| self.ids[node] != moved.node;
        if moved.epoch <= before {
            return Err("its epoch is not new");
        }
        if named.is_some_and(is_other) {
            return Err("another node was named");
        }
        if promoted.is_some_and(is_other) {
            return Err("another store was promoted");
        }
        // Without a receipt, the new primary has yet to confirm.
        let Some(receipt) = &moved.receipt else {
            return Ok(());
        };
        if promoted.is_none() {
            return Err("no store was promoted");
        }
        if receipt.from.is_none_or(|from| from.node == moved.node) {
            return Err("the primary has not moved");
        }
        if receipt.account.completeness != Completeness::Equal {
            return Err("the successor had not caught up");
        }
        Ok(())
    }

    async fn set_lifecycle(&self, node: usize, to: Lifecycle) -> turmoil::Result {
        self.note(format!("makes {} {to}", nodes::host(node)));
        let mut is_done = false;
        loop {
            let service = self.read().await;
            let record = record_of(&service, node)?;
            if record.lifecycle == to {
                return Ok(());
            }
            if is_done {
                return Err(format!("a node was made {to}, but is {record:?}").into());
            }
            // An agent that joins meanwhile changes the record, and the command is rejected.
            let command = Command::SetLifecycle {
                node: NodeRef::Id(record.id),
                expected: record.modified,
                to,
                reason: Note::default(),
                accept_loss: false,
            };
            is_done = self.decide(command).await.is_ok();
        }
    }

    async fn drain(&mut self) -> turmoil::Result<Ended> {
        let Some(node) = self.drained.or(self.stores.lock().primary()) else {
            return Ok(Ended::NotAsked);
        };
        self.set_lifecycle(node, Lifecycle::Draining).await?;
        self.drained = Some(node);
        let until = Instant::now() + DRAIN_WITHIN;
        while !self.has_left(node).await {
            if Instant::now() > until {
                return Ok(Ended::Failed("the primary has not moved".to_owned()));
            }
            sleep(LOOK_AGAIN).await;
        }
        Ok(Ended::Succeeded)
    }

    /// Whether the primary has left a draining node. If so, the stores check that it stays away.
    async fn has_left(&self, node: usize) -> bool {
        let assignment = self.read().await.assignment;
        let elsewhere = assignment.filter(|assignment| {
            let primary = assignment.primary;
            primary.is_some_and(|primary| primary.node != self.ids[node])
        });
        let since = elsewhere.map(|assignment| assignment.epoch);
        self.stores.lock().drained_since[node] = since;
        since.is_some()
    }

    async fn reactivate(&mut self) -> turmoil::Result<Ended> {
        let Some(node) = self.drained.take() else {
            return Ok(Ended::NotAsked);
        };
        self.stores.lock().drained_since[node] = None;
        self.set_lifecycle(node, Lifecycle::Active).await?;
        Ok(Ended::Succeeded)
    }

    async fn change_policy(
        &mut self,
        change: fn(&mut Dice, PrimaryPolicy) -> PrimaryPolicy,
    ) -> turmoil::Result<Ended> {
        let service = self.read().await;
        let before = policy_of(&service)?;
        let policy = change(&mut self.dice, before);
        self.note(format!("asks for mode={}", policy.mode));
        let command = Command::UpdateService {
            name: nodes::service(),
            expected: service.service.modified,
            policy: Policy::Primary(policy),
        };
        let decided = self.decide(command).await;
        let after = policy_of(&self.read().await)?;
        self.desk.policy.set(Some(after));
        match decided {
            _ if after == policy => Ok(Ended::Succeeded),
            Err(why) if after == before => Ok(Ended::Failed(why.to_string())),
            _ => Err(format!("{policy:?} was answered {decided:?}, but {after:?} holds").into()),
        }
    }

    /// Ends the drain that is under way, waits for the service, and makes up for the acts that have
    /// never succeeded.
    async fn finish(&mut self, acts: &[Act]) -> turmoil::Result {
        while let Some(node) = self.drained
            && !self.has_left(node).await
        {
            self.unblock().await?;
        }
        self.act(Act::Reactivation).await?;
        while self.stores.lock().is_whole().is_err() {
            self.unblock().await?;
        }
        for act in acts {
            while self.desk.counts.borrow()[*act as usize].succeeded == 0 {
                self.act(*act).await?;
                sleep(LOOK_AGAIN).await;
            }
        }
        self.act(Act::Reactivation).await
    }

    /// Waits a moment, and allows any loss if the policy's bound blocks a failover.
    async fn unblock(&mut self) -> turmoil::Result {
        sleep(LOOK_AGAIN).await;
        let explained = self.client.admin().explain(&nodes::service()).await;
        let blocker = explained.ok().and_then(|(_, said)| said.decision.err());
        if let Some(
            blocker @ Blocker::NotProven {
                mode: Mode::Asynchronous { max_loss: Some(_) },
                ..
            },
        ) = blocker
        {
            self.note(format!("accepts a loss: {blocker}"));
            self.change_policy(any_loss).await?;
        }
        Ok(())
    }
}

fn any_loss(_: &mut Dice, policy: PrimaryPolicy) -> PrimaryPolicy {
    PrimaryPolicy {
        mode: Mode::ASYNCHRONOUS,
        ..policy
    }
}

fn other_acks(_: &mut Dice, policy: PrimaryPolicy) -> PrimaryPolicy {
    let acks = if policy.mode.acks() == 2 { 1 } else { 2 };
    let mode = match policy.mode {
        Mode::Synchronous { .. } => Mode::Synchronous { acks },
        Mode::Strict { .. } | Mode::Asynchronous { .. } => Mode::Strict { acks },
    };
    PrimaryPolicy { mode, ..policy }
}

/// Mostly returns to the strict mode, in which the most is promised.
fn other_mode(dice: &mut Dice, policy: PrimaryPolicy) -> PrimaryPolicy {
    let others = Vec::from_iter(MODES.into_iter().filter(|mode| *mode != policy.mode));
    let mode = if policy.mode.goes_on_alone() && !dice.one_in(4) {
        Mode::STRICT
    } else {
        others[dice.up_to(others.len() - 1)]
    };
    PrimaryPolicy { mode, ..policy }
}
