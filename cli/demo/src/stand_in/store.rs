//! The stand-in as a [`Store`]. The instance is a process of its own, so that its node can tell of
//! its death at once.

use crate::line::{Answer, StoreConnection};
use std::{future::pending, io, time::Duration};
use tenure_client::store::{
    Attempt, Facts, FenceKind, FenceResult, Goal, InstanceMode, Next, Observation, Purpose, Store,
    StoreError, WriteAccess,
};
use tenure_client::{Endpoint, Epoch, Rejoin};

/// Timeout of an answer.
const ANSWER_WITHIN: Duration = Duration::from_millis(400);

/// The node's connections to one instance.
pub struct StandIn {
    address: String,
    line: Option<StoreConnection>,
    /// The instance never writes to this connection. It closes when the process ends.
    canary: Option<StoreConnection>,
    /// The replicas of the latest goal, as words. They stay attached during a switchover.
    replicas: String,
}

impl StandIn {
    /// The store whose instance listens at this address.
    pub fn new(address: String) -> Self {
        Self {
            address,
            line: None,
            canary: None,
            replicas: String::new(),
        }
    }

    /// Sends a command, and returns the instance's state. After an error the connection is dropped,
    /// because a late answer would be taken for that of the next command.
    async fn ask(&mut self, words: &str) -> io::Result<String> {
        let mut line = match self.line.take() {
            Some(line) => line,
            None => StoreConnection::connect(&self.address).await?,
        };
        match line.ask(words, ANSWER_WITHIN).await? {
            Answer::Done(reply) => {
                self.line = Some(line);
                Ok(reply)
            }
            other @ (Answer::Refused(_) | Answer::Number(_) | Answer::Value(_)) => {
                Err(io::Error::other(format!("{words}: {other:?}")))
            }
        }
    }
}

impl Store for StandIn {
    type Facts = Facts;
    type Step = Goal;

    async fn read(&mut self, _: Purpose<'_>) -> Result<Facts, StoreError> {
        let mut reply = self.ask("STATE").await;
        // Only a new connection tells whether the process is gone.
        if reply
            .as_ref()
            .is_err_and(|why| why.kind() != io::ErrorKind::TimedOut)
        {
            reply = self.ask("STATE").await;
        }
        let reply = match reply {
            Err(why) if why.kind() == io::ErrorKind::ConnectionRefused => {
                return Ok(Facts::new(InstanceMode::Gone).in_run(0).failing(why));
            }
            reply => reply?,
        };
        if self.canary.is_none() {
            self.canary = StoreConnection::connect(&self.address).await.ok();
        }
        let facts = facts(&reply).ok_or_else(|| io::Error::other(format!("no state: {reply:?}")));
        Ok(facts?)
    }

    fn plan(facts: &Facts, goal: &Goal, attempt: &Attempt<Goal>) -> Next<Goal> {
        facts.plan(goal, attempt)
    }

    async fn run(&mut self, goal: &Goal, _: &Facts, _: &WriteAccess) -> Result<(), StoreError> {
        self.replicas.clear();
        let command = match goal {
            Goal::Primary(goal) => {
                self.replicas =
                    Vec::from_iter(goal.members.values().map(Endpoint::as_str)).join(" ");
                let write_acks = goal.acks.replicas();
                let pause_ms = goal.pause.map_or(0, |pause| pause.0);
                format!(
                    "PROMOTE {} {write_acks} {pause_ms} {}",
                    goal.epoch, self.replicas
                )
            }
            Goal::Replica { primary, .. } => format!("FOLLOW {primary}"),
            Goal::Idle => "FENCE".to_owned(),
        };
        // The receipt needs the comparison of the histories, which comes with the link.
        if self.ask(&command).await?.starts_with("replica") {
            let what = "the link to the primary is not up yet".to_owned();
            return Err(StoreError::UnderWay { what });
        }
        Ok(())
    }

    async fn fence(&mut self, kind: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        if kind == FenceKind::Full {
            self.replicas.clear();
        }
        self.ask(&format!("FENCE {}", self.replicas)).await?;
        Ok(FenceResult::ReadBack)
    }

    fn run_number(&self, facts: &Facts) -> u64 {
        facts.run_number()
    }

    fn report(&mut self, facts: Facts) -> Observation {
        facts.report()
    }

    async fn changed(&mut self) {
        match &mut self.canary {
            Some(canary) => drop(canary.line().await),
            None => pending().await,
        }
        (self.line, self.canary) = (None, None);
    }

    async fn answers(&mut self, primary: &Endpoint) -> Result<Option<bool>, StoreError> {
        let reply = Self::new(primary.to_string()).ask("STATE").await;
        Ok(Some(reply.is_ok()))
    }
}

/// Parses what `State::reply` has written.
fn facts(reply: &str) -> Option<Facts> {
    let words: Vec<&str> = reply.split(' ').collect();
    let [role, run, history, offset, rejoin] = words[..] else {
        return None;
    };
    let mode = match role {
        "primary" | "lonely" => InstanceMode::Primary {
            confirms: role == "primary",
        },
        "linked" | "replica" => InstanceMode::Replica {
            linked: role == "linked",
        },
        "fenced" => InstanceMode::Idle,
        _ => return None,
    };
    let mut facts = Facts::new(mode).in_run(run.parse().ok()?);
    if let Some((epoch, _process)) = history.split_once('.') {
        facts = facts.at(Epoch(epoch.parse().ok()?), offset.parse().ok()?);
    }
    Some(match rejoin {
        "identical" => facts.rejoined(Rejoin::Identical),
        "behind" => facts.rejoined(Rejoin::Behind),
        "ahead" => facts.rejoined(Rejoin::Ahead),
        "diverged" => facts.rejoined(Rejoin::Diverged),
        _ => facts,
    })
}
