//! Runs the program of a service of peers. It needs no lease, and gets requests while it passes its
//! check.

use super::evidence::{self, ASKED_TO_STOP, CheckResult};
use super::keeper::{Keeper, LOOK_EVERY, STANDS_BACK_FOR, STARTING, WAS_KILLED, send};
use super::{Stop, asks_to_stop, tree};
use rustix::process::{Pid, Signal};
use std::{cell::Cell, ops::ControlFlow, time::Duration};
use tenure_client::{Client, Consistency, Node, NodeError};
use tokio::time::{Instant, sleep, timeout};

/// How long the drain waits for the cluster to know of it. The servers may be down.
const RECORDED_WITHIN: Duration = Duration::from_secs(2);
/// How long a program that is replaced may take to exit.
const REPLACED_WITHIN: Duration = Duration::from_secs(5);

/// Why a peer has stopped taking requests.
enum PeerEnd {
    /// The program has exited with this code.
    Exited(i32),
    /// This is no node any more, for example because the cluster has removed it.
    NodeEnded(NodeError),
    /// The program has failed its check for too long, in this way.
    Unhealthy(String),
    Orphaned,
}

impl Keeper<'_> {
    /// Returns the exit code of the wrapper. `name` is that of the node.
    pub async fn serve_as_peer(
        &mut self,
        node: &Node,
        client: &Client,
        name: &str,
    ) -> Result<i32, Stop> {
        let service = self.args.service.as_str();
        while !self.must_end() {
            let program = self.start(None)?;
            tracing::info!(pid = %program.pid, "the program has started");
            let (code, failure) = match self.serve_to_end(node, client, name, program.pid).await {
                PeerEnd::Exited(code) => (Some(code), self.failure_of_exit(code)),
                PeerEnd::NodeEnded(why) => {
                    send(program.pid, Signal::TERM);
                    self.until_exit(program.pid, REPLACED_WITHIN).await;
                    return Err(why.into());
                }
                PeerEnd::Unhealthy(why) => {
                    tracing::warn!("restarting the program, because {why}");
                    node.set_failing(service, Some(&why))?;
                    send(program.pid, Signal::TERM);
                    self.until_exit(program.pid, REPLACED_WITHIN).await;
                    program.kill().await;
                    sleep(STANDS_BACK_FOR).await;
                    continue;
                }
                PeerEnd::Orphaned => (None, Some(WAS_KILLED.to_owned())),
            };
            match failure {
                Some(why) => node.set_failing(service, Some(&why))?,
                None => node.set_not_ready(service, "the program has ended")?,
            }
            program.kill().await;
            let code = code.unwrap_or(128 + Signal::KILL.as_raw());
            tracing::info!(code, "the program has ended");
            return Ok(code);
        }
        Ok(0)
    }

    /// Takes requests, and drains the peer before it passes on a signal to stop.
    async fn serve_to_end(
        &mut self,
        node: &Node,
        client: &Client,
        name: &str,
        program: Pid,
    ) -> PeerEnd {
        loop {
            let signal = match self.take_requests(node, program).await {
                ControlFlow::Break(end) => return end,
                ControlFlow::Continue(signal) => signal,
            };
            let _has_the_instance = node.set_not_ready(self.args.service.as_str(), ASKED_TO_STOP);
            self.readiness.set_not_ready(ASKED_TO_STOP);
            self.drain(client, name).await;
            send(program, signal);
            // SIGQUIT makes nginx wind down, but Java only prints its threads. So the checks must
            // resume.
            let within = match signal {
                Signal::TERM => Duration::MAX,
                _ => self.args.start_timeout,
            };
            if let Some(code) = self.until_exit(program, within).await {
                return PeerEnd::Exited(code);
            }
        }
    }

    /// Checks the program, and tells the cluster each result. Continues with a signal to stop.
    async fn take_requests(&mut self, node: &Node, program: Pid) -> ControlFlow<PeerEnd, Signal> {
        let (args, readiness) = (self.args, self.readiness);
        let has_passed = Cell::new(false);
        let report = |outcome: &CheckResult| {
            let service = args.service.as_str();
            has_passed.set(has_passed.get() || outcome.doubt().is_none());
            let _has_the_instance = match outcome {
                CheckResult::Failed(why) if !has_passed.get() => {
                    node.set_not_ready(service, &format!("{STARTING}, and {why}"))
                }
                // A check that cannot be made is no evidence that the program serves.
                CheckResult::Passed | CheckResult::Failed(_) | CheckResult::Unknown(_) => {
                    node.set_failing(service, outcome.doubt())
                }
            };
            match outcome.doubt() {
                None => readiness.set_ready("the program takes requests"),
                Some(why) => readiness.set_not_ready(why),
            }
        };
        let checking = evidence::until_unhealthy(args, program, Duration::ZERO, report);
        let mut checking = std::pin::pin!(checking);
        loop {
            if let Some(status) = tree::reap(program) {
                return ControlFlow::Break(PeerEnd::Exited(tree::exit_code(status)));
            }
            if self.is_orphan() {
                return ControlFlow::Break(PeerEnd::Orphaned);
            }
            tokio::select! {
                signal = self.wake(LOOK_EVERY) => match signal {
                    Some(signal) if asks_to_stop(signal) => return ControlFlow::Continue(signal),
                    Some(signal) => send(program, signal),
                    None => {}
                },
                why = &mut checking => return ControlFlow::Break(PeerEnd::Unhealthy(why)),
                why = node.ended() => return ControlFlow::Break(PeerEnd::NodeEnded(why)),
            }
        }
    }

    /// Waits until clients have had the time to learn that this peer takes no more requests.
    /// Another signal to stop ends the wait.
    async fn drain(&mut self, client: &Client, name: &str) {
        let args = self.args;
        tracing::info!("draining: the program gets no new requests, and will then be stopped");
        let recorded = async {
            while is_listed(client, args, name).await {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let drained = async {
            let _is_unknown = timeout(RECORDED_WITHIN, recorded).await;
            sleep(args.drain).await;
        };
        let hurried = async {
            while !self.wake(LOOK_EVERY).await.is_some_and(asks_to_stop) && !self.is_orphan() {}
        };
        tokio::select! {
            () = drained => {}
            () = hurried => {}
        }
    }

    /// Returns the program's exit code. None if it is still running after this long, or if the
    /// front is gone.
    async fn until_exit(&mut self, program: Pid, within: Duration) -> Option<i32> {
        let began = Instant::now();
        loop {
            if let Some(status) = tree::reap(program) {
                return Some(tree::exit_code(status));
            }
            if self.is_orphan() || began.elapsed() >= within {
                return None;
            }
            if let Some(signal) = self.wake(LOOK_EVERY).await {
                send(program, signal);
            }
        }
    }
}

/// Whether the cluster may still give out the address of this node's peer.
async fn is_listed(client: &Client, args: &super::RunArgs, name: &str) -> bool {
    let discovery = client.discovery();
    let Ok(resolved) = discovery
        .resolve(&args.service, Consistency::Linearizable)
        .await
    else {
        return true;
    };
    let own = resolved
        .nodes
        .iter()
        .find(|node| node.name.as_str() == name);
    let mut instances = resolved.instances.iter();
    instances.any(|instance| {
        own.is_some_and(|own| own.id == instance.node) && instance.report.health.serves()
    })
}
