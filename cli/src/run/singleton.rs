//! Runs the program of a stateless service during each lease.
//!
//! A cold standby starts the program when the lease comes. A warm one has started it already, and
//! the program waits at its [gate](super::gate). From then on the two are the same.

use super::backstop::Timer;
use super::evidence::{self, CheckResult};
use super::gate::Gate;
use super::keeper::{EPOCH, GATE, Keeper, LOOK_EVERY, Program, STANDS_BACK_FOR, WAS_KILLED, send};
use super::{Stop, asks_to_stop, tree};
use rustix::process::{self, Pid, Signal};
use std::time::{Duration, Instant};
use tenure_client::{Lease, Node, Role};
use tenure_core::values::Millis;

/// The program gets SIGKILL this long before the lease ends, or a sixteenth of a shorter lease. The
/// kernel's timer fires at half of it.
const MARGIN: Duration = Duration::from_millis(50);

/// How often the keeper looks whether a warm program waits at its gate.
const GATE_EVERY: Duration = Duration::from_millis(25);

/// How long a warm standby may take to exit. It has done no work that it would have to finish.
const WARM_STOPS_WITHIN: Duration = Duration::from_secs(2);

/// A standby stays ready for this long after the leader's last answer. An election fits in.
const IN_TOUCH_FOR: Duration = Duration::from_secs(2);

const WARMING_UP: &str = "the program has not opened $TENURE_GATE yet";

/// Why the keeper has asked the program to stop.
enum StopCause {
    /// The role moves, or the lease is not renewed.
    LeaseLost,
    /// The program has failed its check, in this way.
    Unhealthy(String),
}

/// How one run of the program has ended.
struct RunEnd {
    /// None if the program is out of time, and must be killed.
    status: Option<process::WaitStatus>,
    /// None if the keeper has not asked it to stop.
    cause: Option<StopCause>,
}

/// What the wrapper does next.
enum Next {
    StandBy,
    Exit(i32),
}

/// A program that was started before its lease.
struct Warm {
    /// This comes first, so that a drop kills the program before it closes the gate.
    program: Program,
    gate: Gate,
}

/// How the time as a standby has ended.
enum Turn {
    Lease(Lease),
    /// The warm program has exited with this code.
    Exited(i32),
    /// The warm program has not come to its gate in time.
    Late,
    /// The wrapper must end.
    Over,
}

impl Keeper<'_> {
    /// Returns the exit code of the wrapper.
    pub async fn serve_as_singleton(&mut self, node: &Node) -> Result<i32, Stop> {
        let service = self.args.service.as_str();
        tracing::info!(service, "waiting as a standby");
        while !self.must_end() {
            node.set_unproven(service, Some(evidence::UNCHECKED))?;
            let mut warm = self.args.warm.then(|| self.warm_up()).transpose()?;
            let (failure, next) = match self.stand_by(node, warm.as_mut()).await? {
                Turn::Lease(lease) => match self.run_with_lease(node, lease, warm).await? {
                    Next::StandBy => continue,
                    Next::Exit(code) => return Ok(code),
                },
                Turn::Exited(code) => (self.failure_of_exit(code), Next::Exit(code)),
                Turn::Late => {
                    let limit = Millis::from(self.args.start_timeout);
                    let why = format!("the program has not opened $TENURE_GATE within {limit}");
                    (Some(why), Next::StandBy)
                }
                Turn::Over => (None, Next::Exit(0)),
            };
            if let Some(why) = &failure {
                tracing::warn!("this standby cannot take over, because {why}");
                node.set_failing(service, Some(why))?;
                self.readiness.set_not_ready(why);
            }
            if let Some(Warm { program, gate }) = warm {
                program.kill().await;
                drop(gate);
            }
            match next {
                Next::Exit(code) => return Ok(code),
                Next::StandBy => tokio::time::sleep(STANDS_BACK_FOR).await,
            }
        }
        Ok(0)
    }

    fn warm_up(&self) -> Result<Warm, Stop> {
        let gate = Gate::new()?;
        let program = self.start(Some((GATE, gate.path().as_os_str())))?;
        tracing::info!(pid = %program.pid, "the program is warming up");
        Ok(Warm { program, gate })
    }

    /// Waits for a lease, and tells the cluster meanwhile whether this node could use one.
    async fn stand_by(&mut self, node: &Node, mut warm: Option<&mut Warm>) -> Result<Turn, Stop> {
        let service = self.args.service.as_str();
        let mut at_gate_at = Instant::now();
        // When a warm program got the signal to stop.
        let mut asked_at = None;
        loop {
            let mut is_at_gate = true;
            if let Some(Warm { program, gate }) = &mut warm {
                if let Some(status) = tree::reap(program.pid) {
                    return Ok(match self.is_stopping {
                        true => Turn::Over,
                        false => Turn::Exited(tree::exit_code(status)),
                    });
                }
                is_at_gate =
                    gate.is_awaited(&mut program.tripwire)? && !tree::is_stopped(program.pid);
            }
            if self.must_end() {
                // A program that blocks at its gate may never get to handle a signal.
                let waited = asked_at.get_or_insert_with(Instant::now).elapsed();
                if warm.is_none() || self.is_orphan() || waited >= WARM_STOPS_WITHIN {
                    return Ok(Turn::Over);
                }
            }
            if is_at_gate {
                at_gate_at = Instant::now();
            } else if at_gate_at.elapsed() >= self.args.start_timeout {
                return Ok(Turn::Late);
            }

            let is_ready = self.report_standby(node, is_at_gate)?;
            let pause = if is_at_gate { LOOK_EVERY } else { GATE_EVERY };
            tokio::select! {
                biased;
                signal = self.wake(pause) => {
                    if let Some((signal, warm)) = signal.zip(warm.as_ref()) {
                        send(warm.program.pid, signal);
                    }
                }
                role = node.next_role(service), if is_ready => match role? {
                    Role::Primary(lease) => return Ok(Turn::Lease(lease)),
                    Role::Replica { .. } => self.is_known_as_standby = true,
                    Role::Peer | Role::Idle | _ => {}
                },
                why = node.ended(), if !is_ready => return Err(why.into()),
            }
        }
    }

    /// Tells the node and the probe whether this standby could take over, and returns that.
    fn report_standby(&self, node: &Node, is_at_gate: bool) -> Result<bool, Stop> {
        let service = self.args.service.as_str();
        let obstacle = if tree::is_stopped(self.front) {
            let why = "`tenure run` is suspended; send it SIGCONT to continue";
            node.set_failing(service, Some(why))?;
            why
        } else if self.is_stopping || !is_at_gate {
            let why = match self.is_stopping {
                true => evidence::ASKED_TO_STOP,
                false => WARMING_UP,
            };
            node.set_not_ready(service, why)?;
            why
        } else {
            node.set_failing(service, None)?;
            let silence = node.since_last_contact();
            if silence.is_none_or(|silence| silence > IN_TOUCH_FOR) {
                self.readiness
                    .set_not_ready("Tenure's leader does not answer this node");
            } else if self.is_known_as_standby {
                self.readiness
                    .set_ready("this standby is waiting for its turn");
            } else {
                self.readiness
                    .set_not_ready("the cluster has given this node no role yet");
            }
            return Ok(true);
        };
        self.readiness.set_not_ready(obstacle);
        Ok(false)
    }

    /// Lets the program work, and drops the lease once all its processes are gone.
    async fn run_with_lease(
        &mut self,
        node: &Node,
        lease: Lease,
        warm: Option<Warm>,
    ) -> Result<Next, Stop> {
        let (timer, margin) = (Timer::new()?, MARGIN.min(lease.remaining() / 16));
        let arm = || timer.set(|| lease.remaining().saturating_sub(margin / 2));
        arm()?;
        let (program, refused) = self.admit(&lease, warm)?;
        let ended = match refused {
            None => self.supervise(node, &lease, program.pid, margin, arm).await,
            Some(why) => Ok(RunEnd {
                status: None,
                cause: Some(StopCause::Unhealthy(why)),
            }),
        };
        program.kill().await;
        let RunEnd { status, cause } = ended?;
        let code = status.map_or(128 + Signal::KILL.as_raw(), tree::exit_code);
        let failure = match &cause {
            _ if self.is_orphan() => Some(WAS_KILLED.to_owned()),
            Some(StopCause::Unhealthy(why)) => Some(why.clone()),
            None => self.failure_of_exit(code),
            Some(StopCause::LeaseLost) => None,
        };
        let service = self.args.service.as_str();
        match &failure {
            // Otherwise the leader would take a crash for a handover, and `status` would not show
            // it.
            Some(why) => node.set_failing(service, Some(why))?,
            None if self.args.warm => node.set_not_ready(service, WARMING_UP)?,
            None => {}
        }
        self.readiness.set_not_ready("the program has stopped");
        drop(timer);
        if status.is_none() && failure.is_none() {
            tracing::warn!(
                "the program was killed, because its lease ran out before it had stopped"
            );
            lease.cut_short();
        } else {
            drop(lease);
        }
        if self.must_end() || (cause.is_none() && status.is_some()) {
            tracing::info!(code, "the program has ended");
            return Ok(Next::Exit(code));
        }
        tracing::info!(code, "the program was stopped; waiting as a standby");
        if failure.is_some() {
            tokio::time::sleep(STANDS_BACK_FOR).await;
        }
        Ok(Next::StandBy)
    }

    /// Starts the program, or lets a warm one through its gate. Also returns why a warm one has not
    /// taken its epoch.
    fn admit(&self, lease: &Lease, warm: Option<Warm>) -> Result<(Program, Option<String>), Stop> {
        let epoch = lease.epoch();
        let Some(Warm { program, gate }) = warm else {
            let program = self.start(Some((EPOCH, epoch.to_string().as_ref())))?;
            tracing::info!(epoch = epoch.0, pid = %program.pid, "the program has started");
            return Ok((program, None));
        };
        match gate.admit(epoch) {
            Ok(()) => {
                tracing::info!(epoch = epoch.0, pid = %program.pid, "the program has passed its gate");
                Ok((program, None))
            }
            Err(why) => {
                // It may open the pipe again, and must not take its end for its turn.
                let _has_ended = process::kill_process_group(program.pid, Signal::KILL);
                let why = format!("the program has left its gate before the epoch came ({why})");
                Ok((program, Some(why)))
            }
        }
    }

    /// Waits until the program has exited or is out of time. `arm` sets the kernel's timer to the
    /// end of the lease.
    async fn supervise(
        &mut self,
        node: &Node,
        lease: &Lease,
        program: Pid,
        margin: Duration,
        arm: impl Fn() -> std::io::Result<()>,
    ) -> Result<RunEnd, Stop> {
        let mut cause = None;
        // Only a planned move bounds the renewals. In any other stop, they must not keep a program
        // that got SIGTERM.
        let mut kill_at: Option<Instant> = None;
        let mut unhealthy = None;
        let mut has_got_sigterm = false;
        let args = self.args;
        let readiness = self.readiness;
        let report = |outcome: &CheckResult| {
            let _has_the_instance = node.set_unproven(args.service.as_str(), outcome.doubt());
            // Without a check, a probe can learn only that the program was started.
            match outcome.doubt().filter(|_| evidence::has_check(args)) {
                None => readiness.set_ready("the program is running"),
                Some(why) => readiness.set_not_ready(why),
            }
        };
        let check_after = |pause| evidence::until_unhealthy(args, program, pause, &report);
        let mut checking = Box::pin(check_after(Duration::ZERO));
        loop {
            arm()?;
            let status = tree::reap(program);
            let rest = kill_at.map_or(Duration::MAX, |deadline| {
                deadline.saturating_duration_since(Instant::now())
            });
            let left = lease.remaining().min(rest);
            if status.is_some() || left <= margin || self.is_orphan() {
                return Ok(RunEnd { status, cause });
            }
            if cause.is_none()
                && (unhealthy.is_some()
                    || !lease.is_valid()
                    || left <= margin * 2
                    || tree::is_stopped(self.front))
            {
                kill_at = lease.is_valid().then(|| Instant::now() + left);
                cause = Some(
                    unhealthy
                        .take()
                        .map_or(StopCause::LeaseLost, StopCause::Unhealthy),
                );
                // Many programs take a second signal as the order to quit at once.
                if !std::mem::replace(&mut has_got_sigterm, true) {
                    send(program, Signal::TERM);
                }
            }
            // The timer must be set again well before it fires.
            let next = LOOK_EVERY.min(left / 4).min(left - margin);
            // A program that winds down may well fail its check.
            let is_checked = !has_got_sigterm;
            if !is_checked {
                node.set_unproven(self.args.service.as_str(), Some(evidence::ASKED_TO_STOP))?;
                readiness.set_not_ready(evidence::ASKED_TO_STOP);
            }
            tokio::select! {
                signal = self.wake(next) => {
                    let is_repeat = cause.is_some() && signal == Some(Signal::TERM);
                    has_got_sigterm |= signal == Some(Signal::TERM);
                    // SIGQUIT makes nginx wind down, but Java only prints its threads. So the
                    // checks must resume.
                    if signal.is_some_and(asks_to_stop) {
                        checking.set(check_after(args.start_timeout));
                    }
                    signal.into_iter().filter(|_| !is_repeat).for_each(|signal| send(program, signal));
                }
                () = lease.lost(), if cause.is_none() => {}
                why = &mut checking, if is_checked => {
                    tracing::warn!("stopping the program, because {why}");
                    unhealthy = Some(why);
                }
            }
        }
    }
}
