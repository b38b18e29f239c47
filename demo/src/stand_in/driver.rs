//! The agent's driver for the stand-in.

use crate::line::{Answer, Line};
use std::{
    io,
    time::{Duration, Instant},
};
use tenure_agent::driver::{Driver, DriverError, DriverFuture, PresenceSender, PresenceWatch};
use tenure_client::core::{
    Endpoint, Health, Millis, Note, Position, Presence, Rejoin, Writes,
    agent::{Action, ActionResult, Observation, Observed},
};
use tokio::{task::JoinHandle, time::sleep};

/// Timeout of an answer.
const ANSWER_WITHIN: Duration = Duration::from_millis(400);
/// Poll interval for a process that has ended.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The driver of one instance.
pub struct StandIn {
    address: String,
    /// One connection for observations and one for actions. A fence never waits behind an observation.
    watching: Option<Line>,
    acting: Option<Line>,
    presence: PresenceSender,
    watch: Option<JoinHandle<()>>,
    last: Seen,
    answered: Instant,
}

/// The state that an instance reports.
#[derive(Debug, Clone)]
struct Seen {
    run: u64,
    role: Observed,
    position: Option<Position>,
    rejoin: Option<Rejoin>,
}

impl Default for Seen {
    fn default() -> Self {
        Self {
            run: 0,
            role: Observed::Nothing,
            position: None,
            rejoin: None,
        }
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        if let Some(watch) = &self.watch {
            watch.abort();
        }
    }
}

impl StandIn {
    /// The driver of the instance at this address.
    pub fn new(address: String) -> Self {
        Self {
            address,
            watching: None,
            acting: None,
            presence: PresenceSender::new(),
            watch: None,
            last: Seen::default(),
            answered: Instant::now(),
        }
    }

    async fn look(&mut self) -> Observation {
        let (presence, health, note) = match ask(&mut self.watching, &self.address, "STATE").await {
            Ok(seen) => {
                self.presence.say(Presence::Running);
                self.last = seen;
                self.answered = Instant::now();
                (Presence::Running, Health::Healthy, String::new())
            }
            Err(why) if why.kind() == io::ErrorKind::ConnectionRefused => {
                self.presence.say(Presence::Exited);
                self.last = Seen::default();
                (Presence::Exited, Health::Failing, why.to_string())
            }
            Err(why) => (self.presence.now(), Health::Failing, why.to_string()),
        };
        let silent = self.answered.elapsed().as_millis();
        let is_stalled = health == Health::Failing && self.last.role == Observed::Writable;
        let stalled = u64::try_from(silent).unwrap_or(u64::MAX);
        Observation {
            presence,
            run: self.last.run,
            health,
            role: if health == Health::Failing {
                Observed::Nothing
            } else {
                self.last.role
            },
            position: self.last.position.clone(),
            stalled: Millis(if is_stalled { stalled } else { 0 }),
            writes: if health == Health::Healthy {
                self.probe().await
            } else {
                Writes::Unknown
            },
            note: Note::new(&note).unwrap_or_default(),
            ..Observation::nothing()
        }
    }

    /// Asks whether a write would be taken. A real key would show as a lost write after each failover.
    async fn probe(&mut self) -> Writes {
        if self.last.role != Observed::Writable {
            return Writes::Unknown;
        }
        let asked = ask(&mut self.watching, &self.address, "TEST").await;
        asked.map_or(Writes::Failing, |_| Writes::Confirmed)
    }

    async fn carry_out(&mut self, action: Action) -> Result<ActionResult, DriverError> {
        if let Action::Probe { primary } = &action {
            let answers = ask(&mut None, primary.as_str(), "STATE").await.is_ok();
            return Ok(ActionResult::Sees(answers));
        }
        let command = command(&action);
        let asked = ask(&mut self.acting, &self.address, &command).await;
        // A process that does not run takes no writes, so it counts as fenced.
        let is_fence = matches!(action, Action::Fence { .. });
        if is_fence && asked.as_ref().is_err_and(is_refused) {
            return Ok(ActionResult::At(None));
        }
        let seen = asked.map_err(|why| DriverError::Unreachable {
            endpoint: self.address.clone(),
            why: why.to_string(),
        })?;
        action_result(&action, seen)
    }
}

fn is_refused(why: &io::Error) -> bool {
    why.kind() == io::ErrorKind::ConnectionRefused
}

fn command(action: &Action) -> String {
    match action {
        Action::Promote {
            epoch,
            write_acks,
            strict,
        } => {
            let least = if *strict { *write_acks } else { 0 };
            format!("PROMOTE {} {least}", epoch.0)
        }
        Action::Follow { primary, .. } => format!("FOLLOW {primary}"),
        Action::Fence { orderly: true } => "FENCE orderly".to_owned(),
        Action::Fence { orderly: false } => "FENCE at-once".to_owned(),
        Action::Detach => "DETACH".to_owned(),
        Action::Quiesce { lasting } => format!("HOLD {}", lasting.0),
        Action::Resume => "RESUME".to_owned(),
        Action::Permit { members } => {
            let members: Vec<&str> = members.values().map(Endpoint::as_str).collect();
            format!("PERMIT {}", members.join(" "))
        }
        Action::Measure | Action::Probe { .. } => "STATE".to_owned(),
    }
}

fn action_result(action: &Action, seen: Seen) -> Result<ActionResult, DriverError> {
    match action {
        Action::Promote { .. } | Action::Resume | Action::Probe { .. } => Ok(ActionResult::Done),
        Action::Fence { .. } | Action::Detach | Action::Quiesce { .. } | Action::Measure => {
            Ok(ActionResult::At(seen.position))
        }
        Action::Permit { .. } => Ok(ActionResult::Permits(seen.position)),
        Action::Follow { primary, .. } if seen.role != (Observed::Following { linked: true }) => {
            Err(DriverError::UnderWay {
                what: format!("the link to {primary}"),
            })
        }
        Action::Follow { .. } => Ok(ActionResult::Follows(seen.rejoin.map(|rejoin| {
            let tail = match rejoin {
                Rejoin::Identical | Rejoin::Behind => "",
                Rejoin::Ahead | Rejoin::Diverged => {
                    "writes that only this instance had are lost: the stand-in saves nothing"
                }
            };
            (rejoin, Note::new(tail).unwrap_or_default())
        }))),
    }
}

/// Sends a command over the kept connection, or over a new one. After an error the connection is dropped,
/// because a late answer would be taken for that of the next command.
async fn ask(kept: &mut Option<Line>, address: &str, words: &str) -> io::Result<Seen> {
    let mut line = match kept.take() {
        Some(line) => line,
        None => Line::connect(address).await?,
    };
    match line.ask(words, ANSWER_WITHIN).await? {
        Answer::Done(told) => {
            *kept = Some(line);
            read(&told).ok_or_else(|| io::Error::other(format!("no state: {told:?}")))
        }
        other @ (Answer::Refused(_) | Answer::Number(_) | Answer::Value(_)) => {
            Err(io::Error::other(format!("{words}: {other:?}")))
        }
    }
}

fn read(told: &str) -> Option<Seen> {
    let words: Vec<&str> = told.split(' ').collect();
    let [role, run, history, offset, rejoin] = words[..] else {
        return None;
    };
    let offset = offset.parse().ok()?;
    Some(Seen {
        run: run.parse().ok()?,
        role: match role {
            "primary" => Observed::Writable,
            "fenced" => Observed::Fenced,
            "linked" => Observed::Following { linked: true },
            "replica" => Observed::Following { linked: false },
            _ => return None,
        },
        position: (history != "-").then(|| Position {
            history: Note::new(history).unwrap_or_default(),
            offset,
        }),
        rejoin: match rejoin {
            "identical" => Some(Rejoin::Identical),
            "behind" => Some(Rejoin::Behind),
            "ahead" => Some(Rejoin::Ahead),
            "diverged" => Some(Rejoin::Diverged),
            _ => None,
        },
    })
}

impl Driver for StandIn {
    fn observe(&mut self) -> DriverFuture<'_, Observation> {
        Box::pin(self.look())
    }

    fn act(&mut self, action: Action) -> DriverFuture<'_, Result<ActionResult, DriverError>> {
        Box::pin(self.carry_out(action))
    }

    fn presence(&mut self) -> PresenceWatch {
        let (address, teller) = (self.address.clone(), self.presence.clone());
        self.watch
            .get_or_insert_with(|| tokio::spawn(watch(address, teller)));
        self.presence.watch()
    }
}

/// Watches the process of the instance through an idle connection, which closes when the process ends.
async fn watch(address: String, teller: PresenceSender) {
    loop {
        match Line::connect(&address).await {
            Ok(mut canary) => {
                teller.say(Presence::Running);
                // The instance never writes to this connection. The read returns when the process ends.
                let _ended = canary.line().await;
                continue;
            }
            Err(why) if is_refused(&why) => teller.say(Presence::Exited),
            Err(_) => teller.say(Presence::Unknown),
        }
        sleep(LOOK_EVERY).await;
    }
}
