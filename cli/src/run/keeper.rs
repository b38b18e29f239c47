//! The keeper: it is the node, and runs the program during each lease.

use super::backstop::{Timer, Tripwire};
use super::{CANNOT_START, FRONT, RunArgs, Signals, Stop, asks_to_stop, evidence, tree};
use crate::{context::Context, exit::CommandError, home::Reach};
use rustix::process::{self, Pid, Signal};
use std::process::Command;
use std::time::{Duration, Instant};
use tenure_client::{Client, Consistency, Lease, Node};
use tenure_core::{Filter, NodeId, RecordKind, State, access::Principal};

/// `pkill tenure` does not match this name. So the keeper lives to hand the role over.
pub const NAME: &str = "run-keeper";

/// How often the keeper looks whether the front is stopped.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The program gets SIGKILL this long before the lease ends, or a sixteenth of a shorter lease. The
/// kernel's timer fires at half of it.
const MARGIN: Duration = Duration::from_millis(50);

/// How long a node whose program has failed its check stands back, so that another machine gets the
/// role if one can.
const STANDS_BACK_FOR: Duration = Duration::from_secs(1);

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

struct Keeper<'a> {
    args: &'a RunArgs,
    front: Pid,
    signals: Signals,
    /// Whether a signal has asked the wrapper to end.
    is_stopping: bool,
}

/// Returns the exit code of the wrapper.
pub async fn run(args: &RunArgs, context: &Context, front: Pid) -> Result<i32, Stop> {
    let signals = Signals::new()?;
    // Ctrl-Z, or a signal to the front's process group, would hit both processes.
    process::setsid()?;
    rustix::thread::set_name(&std::ffi::CString::new(NAME).unwrap_or_default())?;
    // Any signal would do that only wakes the keeper.
    process::set_parent_process_death_signal(Some(Signal::CHILD))?;
    tree::adopt_orphans()?;
    let mut keeper = Keeper {
        args,
        front,
        signals,
        is_stopping: false,
    };
    let node = tokio::select! {
        node = join(args, context) => node?,
        () = async { while !keeper.must_end() { keeper.wake(LOOK_EVERY).await; } } => return Ok(0),
    };
    let ended = keeper.serve(&node).await;
    node.leave().await;
    ended
}

async fn join(args: &RunArgs, context: &Context) -> Result<Node, Stop> {
    let reach = Reach::find(&context.global).await?;
    let client =
        Client::new(reach.servers.clone(), context.options(&reach)?).map_err(CommandError::from)?;
    let service = args.service.as_str();
    let name = match (
        &args.node,
        client
            .credentials()
            .map(|credentials| credentials.principal()),
    ) {
        (Some(name), _) => name.to_string(),
        (None, Some(Principal::Node(id))) => name_of(&client, id).await?,
        (None, _) => format!("{}-{service}", crate::home::host_name()?),
    };
    let mut node = match &args.endpoint {
        Some(endpoint) => client.node(&name).instance_at(service, endpoint.as_str()),
        None => client.node(&name).instance(service),
    };
    node = args
        .zone
        .iter()
        .fold(node, |node, zone| node.zone(zone.as_str()));
    node = args
        .preference
        .into_iter()
        .fold(node, |node, preference| node.preference(preference));
    node = args
        .pledges
        .into_iter()
        .fold(node, |node, address| node.pledges_at(address));
    if args.ephemeral {
        node = node.ephemeral();
    }
    Ok(node.join().await?)
}

/// Reads the node's own record, which is all that a node's credentials file may read about it. A
/// machine may boot before the servers, so this waits for them.
async fn name_of(client: &Client, id: NodeId) -> Result<String, Stop> {
    let nodes = Filter {
        kinds: [RecordKind::Node].into(),
        ..Filter::default()
    };
    loop {
        match client
            .discovery()
            .list(&nodes, Consistency::Linearizable)
            .await
        {
            Ok(listed) => {
                let mut state = State::default();
                for record in listed.records {
                    state.put(record);
                }
                let own = state.nodes().get(&id).map(|node| node.name.to_string());
                let gone = || {
                    CommandError::invalid(format!(
                        "the credentials file is for a node that is no longer in the cluster (id {id}). Create a \
                         new join token with `tenure invite node`, and join again"
                    ))
                };
                return Ok(own.ok_or_else(gone)?);
            }
            Err(why) if why.is_retryable() => {
                tracing::warn!(%why, "cannot join the cluster yet; retrying")
            }
            Err(why) => return Err(CommandError::from(why).into()),
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

impl Keeper<'_> {
    async fn serve(&mut self, node: &Node) -> Result<i32, Stop> {
        let service = self.args.service.as_str();
        tracing::info!(service, "waiting as a standby");
        while !self.must_end() {
            node.set_unproven(service, Some(evidence::STARTING))?;
            let is_stopped = tree::is_stopped(self.front);
            node.set_failing(
                service,
                is_stopped.then_some("`tenure run` is suspended; send it SIGCONT to continue"),
            )?;
            let lease = tokio::select! {
                biased;
                _ = self.wake(LOOK_EVERY) => continue,
                lease = node.next_lease(service), if !is_stopped => lease?,
            };
            if let Some(code) = self.run_with_lease(node, lease).await? {
                return Ok(code);
            }
        }
        Ok(0)
    }

    /// Runs the program, and drops the lease once all its processes are gone. Returns the program's
    /// exit code, or None if the wrapper goes on as a standby.
    async fn run_with_lease(&mut self, node: &Node, lease: Lease) -> Result<Option<i32>, Stop> {
        let (timer, margin) = (Timer::new()?, MARGIN.min(lease.remaining() / 16));
        let arm = || timer.set(|| lease.remaining().saturating_sub(margin / 2));
        arm()?;
        let (program, tripwire) = self.start(&lease)?;
        tracing::info!(epoch = lease.epoch().0, pid = %program, "the program has started");
        let RunEnd { status, cause } = self.supervise(node, &lease, program, margin, arm).await?;
        drop(tripwire);
        tree::kill_all(&[]).await;
        let code = status.map_or(128 + Signal::KILL.as_raw(), tree::exit_code);
        let failure = match &cause {
            _ if self.is_orphan() => Some("`tenure run` was killed".to_owned()),
            Some(StopCause::Unhealthy(why)) => Some(why.clone()),
            None if code != 0 && !self.is_stopping => {
                Some(format!("the program has exited with code {code}"))
            }
            Some(StopCause::LeaseLost) | None => None,
        };
        // Otherwise the leader would take a crash for a handover, and `status` would not show it.
        node.set_failing(self.args.service.as_str(), failure.as_deref())?;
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
            return Ok(Some(code));
        }
        tracing::info!(code, "the program was stopped; waiting as a standby");
        if failure.is_some() {
            tokio::time::sleep(STANDS_BACK_FOR).await;
        }
        Ok(None)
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
        let check_after = |pause| evidence::until_unhealthy(args, node, program, pause);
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

    fn start(&self, lease: &Lease) -> Result<(Pid, Tripwire), Stop> {
        let (program, arguments) = self
            .args
            .program
            .split_first()
            .ok_or_else(|| CommandError::invalid("no program was given. Put it after --"))?;
        let mut command = Command::new(program);
        command.args(arguments).env_remove(FRONT);
        command
            .env("TENURE_EPOCH", lease.epoch().to_string())
            .env("TENURE_SERVICE", self.args.service.as_str());
        let tripwire = Tripwire::around(&mut command)?;
        let failed = |why| {
            Stop(
                CANNOT_START,
                CommandError::local(format!("cannot start {}: {why}", program.display())),
            )
        };
        Ok((Pid::from_child(&command.spawn().map_err(failed)?), tripwire))
    }

    /// Waits at most this long. Returns a signal for the program. You may drop the future.
    async fn wake(&mut self, within: Duration) -> Option<Signal> {
        let signal = tokio::time::timeout(within, self.signals.next())
            .await
            .ok()?;
        self.is_stopping |= asks_to_stop(signal);
        (signal != Signal::CHILD).then_some(signal)
    }

    fn is_orphan(&self) -> bool {
        process::getppid() != Some(self.front)
    }

    fn must_end(&self) -> bool {
        self.is_stopping || self.is_orphan()
    }
}

/// A terminal sends its keys to the whole group, and a shell waits for its child to die of them.
fn send(program: Pid, signal: Signal) {
    let _has_ended = match [Signal::INT, Signal::QUIT, Signal::WINCH].contains(&signal) {
        true => process::kill_process_group(program, signal),
        false => process::kill_process(program, signal),
    };
}
