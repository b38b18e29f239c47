//! The stand-in as a [`Store`]. The instance is a process of its own, so that its node can tell of its death at once.

use crate::line::{Answer, StoreConnection};
use std::{future::pending, io, time::Duration};
use tenure_client::{Endpoint, Epoch, Facts, Goal, Mode, Rejoin, Store};

/// Timeout of an answer.
const ANSWER_WITHIN: Duration = Duration::from_millis(400);

/// The node's connections to one instance.
pub struct StandIn {
    address: String,
    line: Option<StoreConnection>,
    /// The instance never writes to this connection. It closes when the process ends.
    canary: Option<StoreConnection>,
}

impl StandIn {
    /// The store whose instance listens at this address.
    pub fn new(address: String) -> Self {
        Self {
            address,
            line: None,
            canary: None,
        }
    }

    /// Sends a command, and returns the instance's state. After an error the connection is dropped, because a late
    /// answer would be taken for that of the next command.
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
    async fn read(&mut self) -> io::Result<Facts> {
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
                return Ok(Facts::new(Mode::Gone).in_run(0).failing(why));
            }
            reply => reply?,
        };
        if self.canary.is_none() {
            self.canary = StoreConnection::connect(&self.address).await.ok();
        }
        facts(&reply).ok_or_else(|| io::Error::other(format!("no state: {reply:?}")))
    }

    async fn run(&mut self, goal: &Goal) -> io::Result<()> {
        let list = |all: &[Endpoint]| {
            all.iter()
                .map(Endpoint::as_str)
                .collect::<Vec<_>>()
                .join(" ")
        };
        let command = match goal {
            Goal::Primary {
                lease,
                write_acks,
                replicas,
                paused,
                ..
            } => {
                format!(
                    "PROMOTE {} {write_acks} {paused} {}",
                    lease.epoch(),
                    list(replicas)
                )
            }
            Goal::Replica { primary, .. } => format!("FOLLOW {primary}"),
            Goal::Idle { replicas, .. } => format!("FENCE {}", list(replicas)),
            _ => return Err(io::ErrorKind::Unsupported.into()),
        };
        // The receipt needs the comparison of the histories, which comes with the link.
        match self.ask(&command).await?.starts_with("replica") {
            true => Err(io::Error::other("the link to the primary is not up yet")),
            false => Ok(()),
        }
    }

    async fn changed(&mut self) {
        match &mut self.canary {
            Some(canary) => drop(canary.line().await),
            None => pending().await,
        }
        (self.line, self.canary) = (None, None);
    }

    async fn answers(&mut self, primary: &Endpoint) -> Option<bool> {
        Some(Self::new(primary.to_string()).ask("STATE").await.is_ok())
    }
}

/// Parses what `State::reply` has written.
fn facts(reply: &str) -> Option<Facts> {
    let words: Vec<&str> = reply.split(' ').collect();
    let [role, run, history, offset, rejoin] = words[..] else {
        return None;
    };
    let mode = match role {
        "primary" | "lonely" => Mode::Primary {
            confirms: role == "primary",
        },
        "linked" | "replica" => Mode::Replica {
            linked: role == "linked",
        },
        "fenced" => Mode::Idle,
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
